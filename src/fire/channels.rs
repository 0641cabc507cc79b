//! Sends one alert message to one channel. It neither paces nor retries: the caller does.

use std::fmt::Debug;

use futures_util::future::BoxFuture;

use xcron_core::alert::message::AlertMessage;
use xcron_core::channel::{Channel, Sent};

/// Sends the messages of alert rules. The simulation has its own implementation.
pub trait Messenger: Debug + Send + Sync {
    /// Makes one attempt, which ends within the timeout of a callback. `key` and `channel` are as the directory has them, so the
    /// channel's secrets may be encrypted. After a failure the service may have the message all the same.
    fn send(&self, key: &str, channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent>;
}
