//! A channel: where the messages of alert rules go, and how fast.

use std::fmt;

use serde::{Deserialize, Serialize};

mod notification;
mod reply;
mod text;

pub use notification::notification;
pub use reply::ServiceReply;
pub use text::{Rendered, render, text_bytes_max};
pub use xcron_types::alerts::ChannelKind;

/// A channel as the directory stores it. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    pub kind: ChannelKind,
    /// The scheme, host and port of `url`, which are not secret.
    pub target: String,
    pub url: Secret,
    /// The signing secret of a robot, or the password for a mail server.
    pub secret: Option<Secret>,
    /// The name of the secret that signs the requests of a webhook.
    pub sign_with: Option<String>,
    /// Only for email.
    pub mail: Option<Mail>,
}

/// The fields of an email channel. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mail {
    pub from: String,
    pub to: Vec<String>,
    pub username: Option<String>,
    pub security: Security,
}

/// How the connection to a mail server is encrypted. The ordinals are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Security {
    Implicit,
    StartTls,
    Plain,
}

/// A value that no log shows. If it is encrypted, it begins with [`SEALED`](crate::task::SEALED).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::task::secret::HIDDEN)
    }
}

/// How many messages a service takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessagePace {
    /// At most so many messages in any span of `per_ms`.
    pub messages: u32,
    pub per_ms: u64,
    /// The shortest time between two messages.
    pub gap_ms: u64,
}

/// Why a message was not sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotSent {
    /// One short line without secrets or control characters.
    pub cause: String,
    /// The same message will fail again, until somebody changes the channel or its service.
    pub is_permanent: bool,
    /// How long the service wants no message, in milliseconds.
    pub retry_after_ms: Option<u64>,
}

/// The start of the service's reply, on one line and without secrets, or why the message was not sent.
pub type Sent = Result<String, NotSent>;

/// Begins the reply for a mail that some of its recipients have not got.
pub const PARTLY_SENT: &str = "refused for";

/// The cause of a failure without what the service has said, which follows the first colon.
pub fn without_reply(cause: &str) -> &str {
    cause.split(": ").next().unwrap_or_default()
}

impl Channel {
    /// The rate limit that its service documents. Webhooks and mail servers have none, and get that of Slack.
    pub fn pace(&self) -> MessagePace {
        let (messages, gap_ms) = match self.kind {
            ChannelKind::Slack | ChannelKind::Webhook | ChannelKind::Email => (60, 1_000),
            ChannelKind::Dingtalk | ChannelKind::Wecom => (20, 0),
            ChannelKind::Feishu => (100, 200),
        };
        MessagePace {
            messages,
            per_ms: 60_000,
            gap_ms,
        }
    }

    /// The values that are encrypted at rest.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut Secret> {
        std::iter::once(&mut self.url).chain(&mut self.secret)
    }

    /// Whether a secret is encrypted.
    pub fn has_sealed(&self) -> bool {
        let mut secrets = std::iter::once(&self.url).chain(&self.secret);
        secrets.any(|secret| secret.0.starts_with(crate::task::SEALED))
    }
}

/// Begins the cause of a failure after which the service may have the message. The stored form has no other place for that.
pub(crate) const UNCONFIRMED: &str = "not confirmed";

impl NotSent {
    /// The message has left, and no reply has confirmed or refused it.
    pub fn unconfirmed(cause: impl std::fmt::Display) -> Self {
        Self::transient(format!("{UNCONFIRMED}: {cause}"))
    }

    /// A failure that may pass by itself.
    pub fn transient(cause: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            is_permanent: false,
            retry_after_ms: None,
        }
    }

    pub fn permanent(cause: impl Into<String>) -> Self {
        Self {
            is_permanent: true,
            ..Self::transient(cause)
        }
    }
}

#[cfg(test)]
mod tests;
