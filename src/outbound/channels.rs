//! Sends one alert message to one channel. It neither paces nor retries: the caller does.

use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::deliver::HttpDeliver;
use xcron_core::features::alerts::channel::{Channel, NotSent, Sent, render};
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
        let (own, message) = (self.clone(), message.clone());
        let channel = self.header_keys.open_channel(key, channel.clone());
        Box::pin(async move {
            if channel.has_sealed() {
                return Err(NotSent::transient(
                    "the channel's secrets are encrypted with a key that this node's header_key_file lacks",
                ));
            }
            Box::pin(own.attempt(&channel, &message)).await
        })
    }
}

impl NetworkMessenger {
    async fn attempt(&self, channel: &Channel, message: &AlertMessage) -> Sent {
        let dashboard = self.dashboard.as_deref();
        // Redact the channel's secrets from errors, because a library's error may quote the URL or the server's reply.
        let shown = |failure: NotSent| NotSent {
            cause: channel.shown(&failure.cause),
            ..failure
        };
        if let Some(fields) = &channel.mail {
            let rendered = render(message, channel.kind, dashboard);
            let sent = mail::send(&self.deliver, channel, fields, message.id, rendered).await;
            return sent.map(|reply| channel.shown(&reply)).map_err(shown);
        }
        let now_ms = self.clock.real_ms();
        let post = post::compose(channel, message, dashboard, &self.secret, now_ms)?;
        let reply = self.deliver.post(post.url, post.headers, post.json).await;
        channel.judge(&reply.map_err(shown)?)
    }
}
