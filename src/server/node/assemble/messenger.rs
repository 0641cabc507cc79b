//! Sends alerts from this node, or through a peer if only this node cannot reach the channel's service.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use xcron_cluster::admin::Cluster;
use xcron_core::features::alerts::channel::{Channel, NotSent, Sent};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::features::alerts::pacing::SlotRequest;
use xcron_outbound::channels::{Messenger, Receipt};

pub(super) struct ClusterMessenger {
    pub own: Arc<dyn Messenger>,
    pub cluster: Cluster,
}

impl fmt::Debug for ClusterMessenger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.own.fmt(f)
    }
}

impl Messenger for ClusterMessenger {
    fn send(&self, key: &str, channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent> {
        let sending = self.send_with_receipt(key, channel, message);
        Box::pin(async move { sending.await.map(|receipt| receipt.reply) })
    }

    fn slot_request(&self, key: &str, channel: &Channel) -> SlotRequest {
        self.own.slot_request(key, channel)
    }

    /// Sends the message from this node and, if that fails, through a peer. If both fail, returns this node's error.
    fn send_with_receipt(
        &self,
        key: &str,
        channel: &Channel,
        message: &AlertMessage,
    ) -> BoxFuture<'static, Result<Receipt, NotSent>> {
        let sending = self.own.send_with_receipt(key, channel, message);

        let cluster = self.cluster.clone();
        let key = key.to_owned();
        let channel = channel.clone();
        let message = message.clone();
        Box::pin(async move {
            let own_failure = match sending.await {
                Ok(receipt) => return Ok(receipt),
                Err(failure) => failure,
            };

            match cluster.send_alert_through_peer(key, channel, message).await {
                // A peer passes on only the text of the channel's reply.
                Some(reply_text) => Ok(Receipt::from_untyped_reply(reply_text)),
                None => Err(own_failure),
            }
        })
    }
}
