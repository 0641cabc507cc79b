//! Sends one alert message to one channel. It neither paces nor retries: the caller does.

use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::deliver::HttpDeliver;
use xcron_core::features::alerts::channel::{Channel, Mail, NotSent, PARTLY_SENT, Sent, render};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::features::alerts::pacing::SlotRequest;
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

    /// The request with which the caller must get a rate-limit slot before it sends to the channel.
    fn slot_request(&self, key: &str, channel: &Channel) -> SlotRequest {
        SlotRequest::new(key, channel)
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
    /// Reads a reply that has passed through another node, which forwards only its text.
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

    /// One URL is encrypted differently for each channel, so only the decrypted one identifies the destination.
    fn slot_request(&self, key: &str, channel: &Channel) -> SlotRequest {
        SlotRequest::new(key, &self.header_keys.open_channel(key, channel.clone()))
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
        // The keys that encrypt secret callback headers also encrypt the channels' secrets. "Open" means decrypt.
        let decrypted_channel = self.header_keys.open_channel(storage_key, channel.clone());

        Box::pin(async move {
            // A secret stays encrypted ("sealed") if this node lacks its key.
            if decrypted_channel.has_sealed() {
                return Err(NotSent::transient(
                    "the channel's secrets are encrypted with a key that this node's header_key_file lacks",
                ));
            }
            // Boxed separately to keep the enclosing future small.
            Box::pin(messenger.send_decrypted(&decrypted_channel, &message)).await
        })
    }
}

impl NetworkMessenger {
    /// Sends the message by mail or by HTTP, according to the channel, whose secrets must already be decrypted.
    async fn send_decrypted(&self, channel: &Channel, message: &AlertMessage) -> Result<Receipt, NotSent> {
        match &channel.mail {
            Some(settings) => self.send_by_mail(channel, settings, message).await,
            None => self.send_by_http(channel, message).await,
        }
    }

    /// Sends the message by SMTP. The channel's secrets are redacted from the server's reply or the error.
    async fn send_by_mail(
        &self,
        channel: &Channel,
        settings: &Mail,
        message: &AlertMessage,
    ) -> Result<Receipt, NotSent> {
        let rendered = render(message, channel.kind, self.dashboard.as_deref());
        let result = mail::send(&self.deliver, channel, settings, message.id, rendered).await;

        let mut receipt = result.map_err(|failure| redact_failure(channel, &failure))?;
        let redacted_reply = channel.shown(&receipt.reply);
        receipt.reply = redacted_reply;
        Ok(receipt)
    }

    /// Posts the message to a chat service or a webhook. The channel's secrets are redacted from the service's reply or
    /// the connection's error.
    async fn send_by_http(&self, channel: &Channel, message: &AlertMessage) -> Result<Receipt, NotSent> {
        let now_ms = self.clock.real_ms();
        let Some(post) = post::compose(channel, message, self.dashboard.as_deref(), &self.secret, now_ms)? else {
            return Ok(Receipt::from_untyped_reply(String::new()));
        };
        let result = self.deliver.post(post.url, post.headers, post.json).await;
        let response = result.map_err(|failure| redact_failure(channel, &failure))?;

        // Each service signals a refusal in its own way, which `judge` turns into an error.
        let redacted_reply = channel.judge(&response)?;
        Ok(Receipt {
            reply: redacted_reply,
            is_partial: false,
        })
    }
}

/// Removes the channel's secrets from a failure's text. A server or a library may quote the secret URL or the login.
fn redact_failure(channel: &Channel, failure: &NotSent) -> NotSent {
    NotSent {
        cause: channel.shown(&failure.cause),
        ..*failure
    }
}
