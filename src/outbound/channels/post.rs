//! The HTTP request that carries a message to each service, with its signature.

use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};
use url::Url;

use xcron_core::features::alerts::channel::{
    Channel, ChannelKind, NotSent, discord_message, notification, pagerduty_event, render, teams_message,
};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::signature::hmac_sha256_base64;
use xcron_types::webhook;

pub(super) struct Post {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) json: Vec<u8>,
}

/// Builds the HTTP request that carries `message`, in the format of the channel's service, and signs it if the channel
/// asks for that. The channel's secrets must already be decrypted. `now_ms` is the signature's Unix time.
///
/// `None` means that the message has nothing for this service.
pub(super) fn compose(
    channel: &Channel,
    message: &AlertMessage,
    dashboard: Option<&str>,
    cluster_secret: &ClusterSecret,
    now_ms: u64,
) -> Result<Option<Post>, NotSent> {
    let mut url = Url::parse(&channel.url.0).map_err(|error| NotSent::permanent(format!("invalid URL: {error}")))?;
    let text = || render(message, channel.kind, dashboard).text;
    let secret = channel.secret.as_ref().map(|secret| &secret.0);
    let now_secs = now_ms / 1_000;

    let body = match channel.kind {
        ChannelKind::Slack => json!({"text": text(), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}),
        ChannelKind::Dingtalk | ChannelKind::Wecom => {
            // Of these two services, only DingTalk signs requests, so a WeCom channel never has a secret.
            if let Some(secret) = secret {
                sign_dingtalk_url(&mut url, secret, now_ms);
            }
            json!({"msgtype": "text", "text": {"content": text()}})
        }
        ChannelKind::Feishu => {
            let mut body = json!({"msg_type": "text", "content": {"text": text()}});
            if let Some(secret) = secret {
                sign_feishu_body(&mut body, secret, now_secs);
            }
            body
        }
        ChannelKind::Teams => teams_message(message, dashboard),
        ChannelKind::Discord => {
            // Without `wait`, Discord reports success even for a message that it does not save.
            if url.query_pairs().all(|(name, _)| name != "wait") {
                url.query_pairs_mut().append_pair("wait", "true");
            }
            discord_message(message, dashboard)
        }
        ChannelKind::Pagerduty => match pagerduty_event(message, secret.map_or("", String::as_str), dashboard) {
            Some(event) => event,
            None => return Ok(None),
        },
        // An email channel never gets here, because mail is sent by SMTP.
        ChannelKind::Webhook | ChannelKind::Email => json!(notification(message, dashboard)),
    };
    let json = body.to_string().into_bytes();

    let headers = if channel.kind == ChannelKind::Webhook {
        webhook_headers(channel, message, &json, cluster_secret, now_secs)
    } else {
        HeaderMap::new()
    };
    Ok(Some(Post { url, headers, json }))
}

/// Adds the timestamp and the signature that a `DingTalk` bot expects to the URL's query.
fn sign_dingtalk_url(url: &mut Url, secret: &str, now_ms: u64) {
    let signed_text = format!("{now_ms}\n{secret}");
    let signature = hmac_sha256_base64(secret.as_bytes(), signed_text.as_bytes());
    let parameters = [("timestamp", now_ms.to_string()), ("sign", signature)];
    url.query_pairs_mut().extend_pairs(parameters);
}

/// Adds the timestamp and the signature that a Feishu bot expects to the JSON body.
fn sign_feishu_body(body: &mut Value, secret: &str, now_secs: u64) {
    // Feishu puts the timestamp into the HMAC key, and signs an empty message.
    let key = format!("{now_secs}\n{secret}");
    body["sign"] = hmac_sha256_base64(key.as_bytes(), b"").into();
    body["timestamp"] = now_secs.to_string().into();
}

/// Builds a webhook's headers: the message's id, time and namespace, and a signature if the channel names a signing
/// secret.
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

    if let Some(secret_name) = &channel.sign_with {
        // During a key rotation there are several secrets. Sign with all, because the receiver may know only one.
        let secrets = cluster_secret.signing_secrets(&message.namespace, secret_name);
        let signatures: Vec<_> = secrets
            .iter()
            .map(|secret| secret.sign(&id, &timestamp, body))
            .collect();
        headers.insert(webhook::SIGNATURE, header_value(&signatures.join(" ")));
    }
    headers
}
