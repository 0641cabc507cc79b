//! Interprets a service's reply to an alert message, and redacts it for display. Chat bots report errors in the body of
//! an HTTP 200, so the status alone is not enough.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use url::{Position, Url};

use crate::features::alerts::channel::{Channel, ChannelKind, NotSent, Sent, UNKNOWN_REPLY};
use crate::task::HIDDEN;
use xcron_types::limits::CHANNEL_REPLY_SHOWN_BYTES_MAX;
use xcron_types::text::escaped;

const MINUTE_MS: u64 = 60_000;
/// A path segment or query value of at least this length may be an access key, and is redacted from replies.
const KEY_BYTES_MIN: usize = 8;

/// The response of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceReply {
    pub status: u16,
    pub retry_after_ms: Option<u64>,
    /// The first bytes of the response body.
    pub body: Vec<u8>,
}

/// The result that a service reports in the body of its reply.
enum ReplyKind {
    Accepted,
    /// The service is busy or rate-limited. Retry later, after at least this many milliseconds if given.
    RetryLater(Option<u64>),
    PermanentError,
    /// The message was not posted, but a retry may succeed.
    RetryableError,
    /// The body is not in this service's reply format.
    Unrecognized,
}

impl Channel {
    /// Decides from `reply` whether the service accepted a message. The channel's secrets must be decrypted, so that
    /// they can be redacted from the result.
    ///
    /// [`Sent`] is a `Result`: `Ok` with a one-line summary of the reply, or an error that says whether to retry.
    pub fn judge(&self, reply: &ServiceReply) -> Sent {
        let status = reply.status;
        let body = String::from_utf8_lossy(&reply.body);
        // The summary is shown to users, so it must not contain the channel's secrets.
        let redacted_body = self.shown(&body);
        let summary = if redacted_body.is_empty() {
            format!("HTTP {status}")
        } else {
            format!("HTTP {status}: {redacted_body}")
        };

        let retry_later = |wait_ms: Option<u64>| NotSent {
            retry_after_ms: reply.retry_after_ms.max(wait_ms),
            ..NotSent::transient(&summary)
        };

        match (status, classify_reply(self.kind, body.trim())) {
            (200..=299, ReplyKind::Accepted) => Ok(summary),
            // The service is busy, and may say how long to wait. Chat services put this in the body, even with status
            // 200.
            (_, ReplyKind::RetryLater(wait_ms)) => Err(retry_later(wait_ms)),
            // The result is unknown: an unrecognised body may come from a compatible chat server that posted the
            // message, or from a login page.
            (200..=299, ReplyKind::Unrecognized) => Err(NotSent::unconfirmed(format!(
                "{UNKNOWN_REPLY} {}: {summary}",
                self.kind
            ))),
            (300..=399, _) => Err(NotSent::permanent(format!("HTTP {status}: redirects are not followed"))),
            // Other temporary errors: one in the body, 408 Request Timeout, 425 Too Early, 429 Too Many Requests, 5xx.
            (200..=299, ReplyKind::RetryableError) | (408 | 425 | 429 | 500.., _) => Err(retry_later(None)),
            _ => Err(NotSent::permanent(summary)),
        }
    }

    /// Makes a service's reply safe to display: redacts the channel's secrets, and shortens the text to one line.
    ///
    /// Services often quote the URL or login that they refuse.
    pub fn shown(&self, text: &str) -> String {
        // Replace longer secrets first, because a short secret may be a substring of a long one.
        let mut secrets = self.secret_texts();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let mut redacted = text.to_owned();
        for secret in &secrets {
            redacted = redacted.replace(secret, HIDDEN);
        }

        let words: Vec<&str> = redacted.split_ascii_whitespace().collect();
        let mut line = escaped(&words.join(" ")).into_owned();
        if line.len() > CHANNEL_REPLY_SHOWN_BYTES_MAX {
            line.truncate(line.floor_char_boundary(CHANNEL_REPLY_SHOWN_BYTES_MAX));
            line.push('…');
        }
        line
    }

    /// Every form in which a service may quote one of the channel's secrets.
    fn secret_texts(&self) -> Vec<String> {
        let mut secrets = vec![self.url.0.clone()];

        if let Ok(url) = Url::parse(&self.url.0) {
            let path_and_query = &url[Position::BeforePath..];
            // A bare `/` is no secret.
            if path_and_query.len() > 1 {
                secrets.push(path_and_query.to_owned());
            }

            // Any long part of the URL may be an access key.
            let parts = path_and_query.split(['/', '?', '&', '=', '#']).map(str::to_owned);
            let decoded_values = url.query_pairs().map(|(_, value)| value.into_owned());
            secrets.extend(parts.chain(decoded_values).filter(|part| part.len() >= KEY_BYTES_MIN));
        }

        if let Some(secret) = &self.secret {
            secrets.push(secret.0.clone());

            // SMTP sends the password in base64: alone for AUTH LOGIN, and after the user's name for AUTH PLAIN.
            let user = self.mail.as_ref().and_then(|mail| mail.username.as_deref());
            let plain_login = format!("\0{}\0{}", user.unwrap_or_default(), secret.0);
            secrets.push(STANDARD.encode(&secret.0));
            secrets.push(STANDARD.encode(plain_login));
        }
        secrets
    }
}

/// Reads the result from a reply's body, in the format of the channel's service.
fn classify_reply(kind: ChannelKind, body: &str) -> ReplyKind {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    match kind {
        // The body of these has no fixed format, so only the status counts.
        ChannelKind::Webhook | ChannelKind::Email => ReplyKind::Accepted,
        ChannelKind::Slack => classify_slack_reply(body, &json),
        ChannelKind::Dingtalk | ChannelKind::Wecom => classify_result_code(kind, json["errcode"].as_i64(), &json),
        ChannelKind::Feishu => {
            let code = json["code"].as_i64().or(json["StatusCode"].as_i64());
            classify_result_code(kind, code, &json)
        }
    }
}

/// Interprets the reply of Slack or of a Slack-compatible server. `json` is the parsed `body`, or null.
fn classify_slack_reply(body: &str, json: &Value) -> ReplyKind {
    // Slack replies with `ok`. Compatible servers reply with nothing, or with JSON.
    if body.is_empty() || body == "ok" || json["ok"] == true || json["success"] == true {
        ReplyKind::Accepted
    } else if json["ok"] == false || json["success"] == false {
        // These servers have no common error codes, so assume that the error is temporary.
        ReplyKind::RetryableError
    } else {
        ReplyKind::Unrecognized
    }
}

/// Interprets the numeric result `code` in the `json` reply of a chat service. `code` is `None` if the reply has none.
fn classify_result_code(kind: ChannelKind, code: Option<i64>, json: &Value) -> ReplyKind {
    const SUCCESS: i64 = 0;
    const SYSTEM_BUSY: i64 = -1;

    let Some(code) = code else {
        return ReplyKind::Unrecognized;
    };
    let says_too_many = || {
        json["msg"]
            .as_str()
            .is_some_and(|text| text.to_ascii_lowercase().contains("too many"))
    };

    match (kind, code) {
        (_, SUCCESS) => ReplyKind::Accepted,
        (_, SYSTEM_BUSY) => ReplyKind::RetryLater(None),
        // The remaining codes mean that the service's rate limit is exceeded. DingTalk then blocks a bot for ten
        // minutes.
        (ChannelKind::Dingtalk, 130_101 | 410_100 | 660_026) => ReplyKind::RetryLater(Some(10 * MINUTE_MS)),
        (ChannelKind::Wecom, 45_009 | 45_033) | (ChannelKind::Feishu, 11_232) => ReplyKind::RetryLater(Some(MINUTE_MS)),
        // Feishu also uses this code for malformed requests, so check the message text too.
        (ChannelKind::Feishu, 9_499) if says_too_many() => ReplyKind::RetryLater(Some(MINUTE_MS)),
        _ => ReplyKind::PermanentError,
    }
}
