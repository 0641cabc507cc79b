//! Alert channels: the destinations of alert messages.

use std::fmt;

use serde::{Deserialize, Serialize};

mod bodies;
mod escape;
mod notice;
mod notification;
mod reply;
mod text;

pub use bodies::{discord_message, pagerduty_event, teams_message};
pub(crate) use notice::{FURTHER_TASKS_PREFIX, LIST_IS_CUT, NEW_TASKS_PREFIX};
pub use notification::notification;
pub use reply::ServiceReply;
pub use text::{Rendered, render, text_bytes_max};
pub(crate) use text::{headline, word};
pub use xcron_types::alerts::ChannelKind;

/// An alert channel (a chat, pager, webhook or email address) as stored in the directory, the replicated cluster settings. The
/// encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    pub kind: ChannelKind,
    /// The scheme, host and port of `url`, which are not secret.
    pub target: String,
    pub url: Secret,
    /// The signing secret of a chat bot, the routing key of a pager, or the password for a mail server.
    pub secret: Option<Secret>,
    /// The name of the secret that signs the requests of a webhook.
    pub sign_with: Option<String>,
    /// The mail settings. `None` unless this is an email channel.
    pub mail: Option<Mail>,
}

/// The settings of an email channel. Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mail {
    pub from: String,
    pub to: Vec<String>,
    pub username: Option<String>,
    pub security: Security,
}

/// How the connection to a mail server is encrypted. Variants are stored by position, so do not reorder them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Security {
    Implicit,
    StartTls,
    Plain,
}

/// A secret string that `Debug` output hides. An encrypted value begins with [`SEALED`](crate::task::SEALED).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::task::secret::HIDDEN)
    }
}

/// Why a message was not sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotSent {
    /// The error as one short line, without secrets or control characters.
    pub cause: String,
    /// Whether retrying the message will keep failing until somebody changes the channel or its service.
    pub is_permanent: bool,
    /// Whether the service has turned the request down without being busy, so that the message itself may be the cause.
    pub is_refused: bool,
    /// How long the service asked us to wait before sending any further message, in milliseconds.
    pub retry_after_ms: Option<u64>,
}

/// The result of sending an alert message. `Ok` has the start of the service's reply, on one line and without secrets.
pub type Sent = Result<String, NotSent>;

/// Prefix of the reply text for an email that the server refused for some of its recipients.
pub const PARTLY_SENT: &str = "refused for";

/// Strips the service's reply, which follows the first colon, from the cause of a failure.
pub fn without_reply(cause: &str) -> &str {
    cause.split(": ").next().unwrap_or_default()
}

impl Channel {
    /// Whether the receiver recognises a message that it gets twice, by its id or by the keys of its incidents.
    pub(super) fn drops_repeats(&self) -> bool {
        matches!(self.kind, ChannelKind::Webhook | ChannelKind::Pagerduty)
    }

    /// The values that are encrypted at rest.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut Secret> {
        std::iter::once(&mut self.url).chain(&mut self.secret)
    }

    /// Whether any of the channel's secrets is in encrypted form.
    pub fn has_sealed(&self) -> bool {
        let mut secrets = std::iter::once(&self.url).chain(&self.secret);
        secrets.any(|secret| secret.0.starts_with(crate::task::SEALED))
    }
}

/// Prefix of a failure's cause when the message may have arrived anyway. A prefix is used because the stored format has
/// no field for this.
pub(crate) const UNCONFIRMED: &str = "not confirmed";

/// Follows [`UNCONFIRMED`] if the service has replied with a success status, but with a body that xcron does not know.
pub(crate) const UNKNOWN_REPLY: &str = "not a reply of";

impl NotSent {
    /// A retryable failure for a message that was transmitted, but that no reply has confirmed or refused.
    pub fn unconfirmed(cause: impl std::fmt::Display) -> Self {
        Self::transient(format!("{UNCONFIRMED}: {cause}"))
    }

    /// A temporary failure, after which a retry may succeed.
    pub fn transient(cause: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            is_permanent: false,
            is_refused: false,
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
