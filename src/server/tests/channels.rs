//! Channels and alert rules for the fake API. `tests/it/long/channels.rs` tests the routes on a real node.

use super::*;
use xcron_core::features::alerts::channel::{Channel, ChannelKind, Sent};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::form::{channel, rule};
use xcron_outbound::channels::Messenger;
use xcron_types::alerts::{AlertDefinition, ChannelDefinition};

/// Accepts every message.
#[derive(Debug)]
struct FakeMessenger;

impl Messenger for FakeMessenger {
    fn send(&self, _: &str, _: &Channel, _: &AlertMessage) -> BoxFuture<'static, Sent> {
        Box::pin(std::future::ready(Ok("HTTP 200: ok".to_owned())))
    }
}

pub(super) fn parts() -> crate::ChannelParts {
    crate::ChannelParts {
        messenger: Arc::new(FakeMessenger),
        header_keys: xcron_storage::header_keys::HeaderKeys::default(),
    }
}

/// A directory with what the examples of the OpenAPI document refer to.
pub(super) fn directory() -> Directory {
    let slack = ChannelDefinition::new(ChannelKind::Slack, "https://chat.example/hook");
    let mut to_ops = AlertDefinition::default();
    to_ops.channels.push("ops".to_owned());
    let mut directory = Directory::default();
    for namespace in ["default", "billing"] {
        for name in ["chat", "ops"] {
            let channel = channel::read(slack.clone(), None).expect("valid");
            directory.channels.insert(format!("{namespace}/{name}"), channel);
        }
        let rule = rule::read_rule(to_ops.clone(), NOW_MS).expect("valid");
        directory.rules.insert(format!("{namespace}/billing-failures"), rule);
    }
    directory
}
