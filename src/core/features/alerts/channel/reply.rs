//! Interprets a service's reply to an alert message, and redacts it for display. Chat bots report errors in the body of
//! an HTTP 200, so the status alone is not enough.
//!
//! An error is permanent only if its service documents it as one that somebody must fix. Any other may come from a
//! proxy, or from a passing fault.

use std::time::Duration;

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
/// The errors of Slack's incoming webhooks that are about the webhook, its channel or the message.
const SLACK_PERMANENT_ERRORS: [&str; 13] = [
    "action_prohibited",
    "channel_is_archived",
    "channel_not_found",
    "invalid_payload",
    "invalid_token",
    "no_active_hooks",
    "no_service",
    "no_service_id",
    "no_team",
    "no_text",
    "posting_to_general_channel_denied",
    "team_disabled",
    "user_not_found",
];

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

        match (status, classify_reply(self.kind, status, body.trim())) {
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
            (300..=399, _) => Err(NotSent::transient(format!("HTTP {status}: redirects are not followed"))),
            // 408 Request Timeout, 425 Too Early, 429 Too Many Requests, 5xx.
            (408 | 425 | 429 | 500.., _) => Err(retry_later(None)),
            (_, ReplyKind::PermanentError) => Err(NotSent::permanent(summary)),
            _ => Err(NotSent {
                is_refused: true,
                ..retry_later(None)
            }),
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
fn classify_reply(kind: ChannelKind, status: u16, body: &str) -> ReplyKind {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    match kind {
        // The body of these has no fixed format, so only the status counts.
        ChannelKind::Webhook | ChannelKind::Email => ReplyKind::Accepted,
        ChannelKind::Slack => classify_slack_reply(body, &json),
        ChannelKind::Pagerduty => match status {
            202 => ReplyKind::Accepted,
            400 => ReplyKind::PermanentError,
            _ => ReplyKind::Unrecognized,
        },
        ChannelKind::Teams => match body {
            // A workflow replies with nothing, and a connector with `1`. A connector reports errors with status 200.
            "" | "1" => ReplyKind::Accepted,
            _ if body.contains("HTTP error 429") => ReplyKind::RetryLater(None),
            _ if body.contains("HTTP error") => ReplyKind::RetryableError,
            _ => ReplyKind::Unrecognized,
        },
        ChannelKind::Discord => classify_discord_reply(status, &json),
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
    } else if SLACK_PERMANENT_ERRORS.contains(&body) {
        ReplyKind::PermanentError
    } else if json["ok"] == false || json["success"] == false {
        // These servers have no common error codes, so assume that the error is temporary.
        ReplyKind::RetryableError
    } else {
        ReplyKind::Unrecognized
    }
}

/// Discord replies with the message that it has saved, or with an error that has a numeric `code`.
fn classify_discord_reply(status: u16, json: &Value) -> ReplyKind {
    const UNKNOWN_WEBHOOK: i64 = 10_015;
    const INVALID_TOKEN: i64 = 50_027;
    const INVALID_BODY: i64 = 50_035;
    const FORUM_NEEDS_THREAD: i64 = 220_001;

    if let Some(seconds) = json["retry_after"].as_f64() {
        let wait = Duration::try_from_secs_f64(seconds).ok();
        return ReplyKind::RetryLater(wait.and_then(|wait| wait.as_millis().try_into().ok()));
    }
    match json["code"].as_i64() {
        Some(UNKNOWN_WEBHOOK | INVALID_TOKEN | INVALID_BODY | FORUM_NEEDS_THREAD) => ReplyKind::PermanentError,
        None if status == 204 || json["id"].is_string() => ReplyKind::Accepted,
        _ => ReplyKind::Unrecognized,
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
        // These codes mean that the service's rate limit is exceeded. DingTalk then blocks a bot for ten
        // minutes.
        (ChannelKind::Dingtalk, 130_101 | 410_100 | 660_026) => ReplyKind::RetryLater(Some(10 * MINUTE_MS)),
        (ChannelKind::Wecom, 45_009 | 45_033) | (ChannelKind::Feishu, 11_232) => ReplyKind::RetryLater(Some(MINUTE_MS)),
        // Feishu also uses this code for malformed requests, so check the message text too.
        (ChannelKind::Feishu, 9_499) if says_too_many() => ReplyKind::RetryLater(Some(MINUTE_MS)),
        // The robot does not exist or is disabled, a security setting refuses the message, or the message is invalid.
        (ChannelKind::Dingtalk, 310_000 | 400_101 | 400_102 | 460_101)
        | (ChannelKind::Wecom, 40_058 | 93_000)
        | (ChannelKind::Feishu, 9_499 | 19_001 | 19_021 | 19_022 | 19_024) => ReplyKind::PermanentError,
        _ => ReplyKind::RetryableError,
    }
}
