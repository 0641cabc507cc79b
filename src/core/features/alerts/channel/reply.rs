//! What a service's reply means, and how it is shown. The robots report their errors in the body of a 200.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use url::{Position, Url};

use crate::features::alerts::channel::{Channel, ChannelKind, NotSent, Sent};
use crate::task::HIDDEN;
use xcron_types::limits::CHANNEL_REPLY_SHOWN_BYTES_MAX;
use xcron_types::text::escaped;

const MINUTE_MS: u64 = 60_000;
/// A part of a URL from this length on may be its key.
const KEY_BYTES_MIN: usize = 8;

/// The response of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceReply {
    pub status: u16,
    pub retry_after_ms: Option<u64>,
    /// Its start.
    pub body: Vec<u8>,
}

/// What the body of a reply says.
enum Said {
    Accepted,
    /// Try again, not before so many milliseconds.
    Later(Option<u64>),
    Refused,
    /// The message was not posted, for a reason that may pass.
    Failed,
    /// It is not a reply of this service.
    Nothing,
}

impl Channel {
    /// Whether the service has accepted a message. The channel's secrets must be in plain text, to be hidden.
    pub fn judge(&self, reply: &ServiceReply) -> Sent {
        let (status, body) = (reply.status, String::from_utf8_lossy(&reply.body));
        let told = match self.shown(&body) {
            shown if shown.is_empty() => format!("HTTP {status}"),
            shown => format!("HTTP {status}: {shown}"),
        };
        let later = |wait_ms: Option<u64>| NotSent {
            retry_after_ms: reply.retry_after_ms.max(wait_ms),
            ..NotSent::transient(&told)
        };
        match (status, said(self.kind, body.trim())) {
            (200..=299, Said::Accepted) => Ok(told),
            (_, Said::Later(wait_ms)) => Err(later(wait_ms)),
            // A compatible chat may have posted the message, whereas a login page has not.
            (200..=299, Said::Nothing) => Err(NotSent::unconfirmed(format!("not a reply of {}: {told}", self.kind))),
            (300..=399, _) => Err(NotSent::permanent(format!("HTTP {status}: redirects are not followed"))),
            (200..=299, Said::Failed) | (408 | 425 | 429 | 500.., _) => Err(later(None)),
            _ => Err(NotSent::permanent(told)),
        }
    }

    /// The start of a service's text, on one line. Services quote the URL or the login that they refuse, so the secrets are hidden.
    pub fn shown(&self, text: &str) -> String {
        let mut secrets = vec![self.url.0.clone()];
        if let Ok(url) = Url::parse(&self.url.0) {
            let rest = &url[Position::BeforePath..];
            secrets.extend((rest.len() > 1).then(|| rest.to_owned()));
            let values = url.query_pairs().map(|(_, value)| value.into_owned());
            let parts = rest.split(['/', '?', '&', '=', '#']).map(str::to_owned);
            secrets.extend(parts.chain(values).filter(|part| part.len() >= KEY_BYTES_MIN));
        }
        if let Some(secret) = &self.secret {
            let user = self.mail.as_ref().and_then(|mail| mail.username.as_deref());
            let plain_login = format!("\0{}\0{}", user.unwrap_or_default(), secret.0);
            secrets.extend([
                secret.0.clone(),
                STANDARD.encode(&secret.0),
                STANDARD.encode(plain_login),
            ]);
        }
        // A short one may be a part of a long one.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let hidden = secrets
            .iter()
            .fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN));
        let mut shown = escaped(&hidden.split_ascii_whitespace().collect::<Vec<_>>().join(" ")).into_owned();
        if shown.len() > CHANNEL_REPLY_SHOWN_BYTES_MAX {
            shown.truncate(shown.floor_char_boundary(CHANNEL_REPLY_SHOWN_BYTES_MAX));
            shown.push('…');
        }
        shown
    }
}

fn said(kind: ChannelKind, body: &str) -> Said {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let code = match kind {
        ChannelKind::Webhook | ChannelKind::Email => return Said::Accepted,
        // Servers that imitate Slack reply with nothing, or with JSON.
        ChannelKind::Slack if body.is_empty() || body == "ok" || json["ok"] == true || json["success"] == true => {
            return Said::Accepted;
        }
        ChannelKind::Slack if json["ok"] == false || json["success"] == false => return Said::Failed,
        ChannelKind::Slack => return Said::Nothing,
        ChannelKind::Dingtalk | ChannelKind::Wecom => json["errcode"].as_i64(),
        ChannelKind::Feishu => json["code"].as_i64().or(json["StatusCode"].as_i64()),
    };
    let says_too_many = || {
        json["msg"]
            .as_str()
            .is_some_and(|text| text.to_ascii_lowercase().contains("too many"))
    };
    match (kind, code) {
        (_, None) => Said::Nothing,
        (_, Some(0)) => Said::Accepted,
        // "System busy".
        (_, Some(-1)) => Said::Later(None),
        // DingTalk blocks a robot that was too fast for ten minutes.
        (ChannelKind::Dingtalk, Some(130_101 | 410_100 | 660_026)) => Said::Later(Some(10 * MINUTE_MS)),
        (ChannelKind::Wecom, Some(45_009 | 45_033)) | (ChannelKind::Feishu, Some(11_232)) => {
            Said::Later(Some(MINUTE_MS))
        }
        // This code also stands for a malformed request.
        (ChannelKind::Feishu, Some(9_499)) if says_too_many() => Said::Later(Some(MINUTE_MS)),
        _ => Said::Refused,
    }
}
