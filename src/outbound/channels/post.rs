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
    let secret = channel.secret.as_ref().map(|secret| &secret.0);
    let now_secs = now_ms / 1_000;

    let body = match channel.kind {
        ChannelKind::Slack => json!({"text": text(), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}),
        ChannelKind::Dingtalk | ChannelKind::Wecom => {
            // Of these two services, only DingTalk signs requests, so a WeCom channel never has a secret.
            if let Some(secret) = secret {
                let signature = hmac_sha256_base64(secret.as_bytes(), format!("{now_ms}\n{secret}").as_bytes());
                let parameters = [("timestamp", now_ms.to_string()), ("sign", signature)];
                url.query_pairs_mut().extend_pairs(parameters);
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
        // `Email` only completes the match: the caller sends mail by SMTP instead.
        ChannelKind::Webhook | ChannelKind::Email => json!(notification(message, dashboard)),
    };
    let json = body.to_string().into_bytes();

    let headers = if channel.kind == ChannelKind::Webhook {
        webhook_headers(channel, message, &json, cluster_secret, now_secs)
    } else {
        HeaderMap::new()
    };
    Ok(Post { url, headers, json })
}

/// Builds the headers that identify a webhook's message, and that sign it if the channel has `sign_with`.
fn webhook_headers(
    channel: &Channel,
    message: &AlertMessage,
    body: &[u8],
    cluster_secret: &ClusterSecret,
    now_secs: u64,
) -> HeaderMap {
    let id = message.id.to_string();
    let timestamp = now_secs.to_string();
    let header_value = |text: &str| HeaderValue::try_from(text).expect("names, numbers and base64 are valid");

    let mut headers = HeaderMap::new();
    headers.insert(webhook::ID, header_value(&id));
    headers.insert(webhook::TIMESTAMP, header_value(&timestamp));
    headers.insert(webhook::NAMESPACE, header_value(&message.namespace));

    if let Some(name) = &channel.sign_with {
        // During a key rotation there are several secrets, and the receiver may know any of them.
        let secrets = cluster_secret.signing_secrets(&message.namespace, name);
        let signatures: Vec<_> = secrets
            .iter()
            .map(|secret| secret.sign(&id, &timestamp, body))
            .collect();
        headers.insert(webhook::SIGNATURE, header_value(&signatures.join(" ")));
    }
    headers
}
