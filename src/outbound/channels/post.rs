//! The HTTP request that carries a message to each service, with its signature.

use http::{HeaderMap, HeaderValue};
use serde_json::json;
use url::Url;

use xcron_core::features::alerts::channel::{Channel, ChannelKind, NotSent, notification, render};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::signature::hmac_sha256_base64;
use xcron_types::webhook;

pub(super) struct Post {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) json: Vec<u8>,
}

/// Builds and signs the request for a channel, whose secrets must already be decrypted. `now_ms` is the wall-clock time
/// to sign.
pub(super) fn compose(
    channel: &Channel,
    message: &AlertMessage,
    dashboard: Option<&str>,
    cluster_secret: &ClusterSecret,
    now_ms: u64,
) -> Result<Post, NotSent> {
    let mut url = Url::parse(&channel.url.0).map_err(|error| NotSent::permanent(format!("invalid URL: {error}")))?;
    let text = || render(message, channel.kind, dashboard).text;
    let (secret, now_secs) = (channel.secret.as_ref().map(|secret| &secret.0), now_ms / 1_000);
    let body = match channel.kind {
        ChannelKind::Slack => json!({"text": text(), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}),
        ChannelKind::Dingtalk | ChannelKind::Wecom => {
            // Of these two services, only DingTalk signs requests, so a WeCom channel never has a secret.
            if let Some(secret) = secret {
                let sign = hmac_sha256_base64(secret.as_bytes(), format!("{now_ms}\n{secret}").as_bytes());
                let signed = [("timestamp", now_ms.to_string()), ("sign", sign)];
                url.query_pairs_mut().extend_pairs(signed);
            }
            json!({"msgtype": "text", "text": {"content": text()}})
        }
        ChannelKind::Feishu => {
            let mut body = json!({"msg_type": "text", "content": {"text": text()}});
            if let Some(secret) = secret {
                // Unlike DingTalk, Feishu uses this text as the HMAC key, and signs an empty message.
                body["sign"] = hmac_sha256_base64(format!("{now_secs}\n{secret}").as_bytes(), b"").into();
                body["timestamp"] = now_secs.to_string().into();
            }
            body
        }
        ChannelKind::Webhook | ChannelKind::Email => json!(notification(message, dashboard)),
    };
    let (json, mut headers) = (body.to_string().into_bytes(), HeaderMap::new());
    if channel.kind == ChannelKind::Webhook {
        let (id, timestamp) = (message.id.to_string(), now_secs.to_string());
        let signature = channel.sign_with.as_ref().map(|name| {
            let secrets = cluster_secret.signing_secrets(&message.namespace, name);
            let signatures: Vec<_> = secrets
                .iter()
                .map(|secret| secret.sign(&id, &timestamp, &json))
                .collect();
            (webhook::SIGNATURE, signatures.join(" "))
        });
        let namespace = (webhook::NAMESPACE, message.namespace.clone());
        let always = [(webhook::ID, id), (webhook::TIMESTAMP, timestamp), namespace];
        for (name, value) in always.into_iter().chain(signature) {
            headers.insert(
                name,
                HeaderValue::try_from(value).expect("names, numbers and base64 are valid"),
            );
        }
    }
    Ok(Post { url, headers, json })
}
