//! Sends one alert message to one channel. It neither paces nor retries: the caller does.

use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::deliver::HttpDeliver;
use xcron_core::features::alerts::channel::{Channel, NotSent, PARTLY_SENT, Sent, render};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_runtime::clock::Clock;
use xcron_runtime::secret::ClusterSecret;
use xcron_storage::header_keys::HeaderKeys;

mod mail;
mod post;

/// Sends the messages of alert rules. The simulation has its own implementation.
pub trait Messenger: Debug + Send + Sync {
    /// Tries once to send a message, within the callback timeout or the SMTP timeouts. `channel` and its `key` are
    /// passed as stored in the cluster settings, so the channel's secrets may still be encrypted. The service may have
    /// received the message even if this fails.
    fn send(&self, key: &str, channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent>;

    /// Like [`Self::send`], but also says whether some recipients were refused. The default serves implementations that
    /// have only `send`.
    fn send_with_receipt(
        &self,
        key: &str,
        channel: &Channel,
        message: &AlertMessage,
    ) -> BoxFuture<'static, Result<Receipt, NotSent>> {
        let sending = self.send(key, channel, message);
        Box::pin(async move { sending.await.map(Receipt::from_untyped_reply) })
    }
}

/// A service's confirmation that it has accepted an alert message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The service's reply, for people to read.
    pub reply: String,
    /// Whether a mail server has refused some of the recipients.
    pub is_partial: bool,
}

impl Receipt {
    /// For compatibility: the messengers and the peer protocol of release 0.4.0 report refused recipients only in the
    /// text of the reply.
    pub fn from_untyped_reply(reply: String) -> Self {
        let is_partial = reply.starts_with(PARTLY_SENT);
        Self { reply, is_partial }
    }
}

/// Sends alerts over the network, to chat services, webhooks and mail servers.
#[derive(Clone, Debug)]
pub struct NetworkMessenger {
    /// The callback client, which also opens the connections for alerts.
    pub deliver: HttpDeliver,
    /// The keys that decrypt the secrets of alert channels.
    pub header_keys: HeaderKeys,
    /// Signs the requests of webhooks.
    pub secret: ClusterSecret,
    pub clock: Arc<dyn Clock>,
    /// Dashboard origin for links in messages. `None` means that messages have no links.
    pub dashboard: Option<String>,
}

impl Messenger for NetworkMessenger {
    fn send(&self, key: &str, channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent> {
        let sending = self.send_with_receipt(key, channel, message);
        Box::pin(async move { sending.await.map(|receipt| receipt.reply) })
    }

    /// Decrypts the channel's secrets, and tries once to send the message. `storage_key` is the name under which the
    /// cluster's settings store the channel.
    fn send_with_receipt(
        &self,
        storage_key: &str,
        channel: &Channel,
        message: &AlertMessage,
    ) -> BoxFuture<'static, Result<Receipt, NotSent>> {
        let messenger = self.clone();
        let message = message.clone();
        let decrypted_channel = self.header_keys.open_channel(storage_key, channel.clone());

        Box::pin(async move {
            let has_encrypted_secrets_left = decrypted_channel.has_sealed();
            if has_encrypted_secrets_left {
                return Err(NotSent::transient(
                    "the channel's secrets are encrypted with a key that this node's header_key_file lacks",
                ));
            }
            Box::pin(messenger.attempt(&decrypted_channel, &message)).await
        })
    }
}

impl NetworkMessenger {
    /// Sends the message by mail or by HTTP, according to the channel, whose secrets must already be decrypted.
    async fn attempt(&self, channel: &Channel, message: &AlertMessage) -> Result<Receipt, NotSent> {
        let dashboard = self.dashboard.as_deref();

        // A server's reply or a library's error may quote the channel's secret URL or login.
        let redact = |text: &str| channel.shown(text);
        let redact_failure = |failure: NotSent| NotSent {
            cause: redact(&failure.cause),
            ..failure
        };

        if let Some(settings) = &channel.mail {
            let rendered = render(message, channel.kind, dashboard);
            let result = mail::send(&self.deliver, channel, settings, message.id, rendered).await;
            let mut receipt = result.map_err(redact_failure)?;
            receipt.reply = redact(&receipt.reply);
            return Ok(receipt);
        }

        let now_ms = self.clock.real_ms();
        let post = post::compose(channel, message, dashboard, &self.secret, now_ms)?;
        let response = self.deliver.post(post.url, post.headers, post.json).await;

        // Each service signals a refusal in its own way, which `judge` turns into an error.
        let redacted_reply = channel.judge(&response.map_err(redact_failure)?)?;
        Ok(Receipt {
            reply: redacted_reply,
            is_partial: false,
        })
    }
}
