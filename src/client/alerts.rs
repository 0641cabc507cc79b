//! The operations on channels and alert rules.

use http::Method;
use serde_json::Value;

use crate::client::{Client, segment};
use crate::request::Request;
use crate::sender::Repeat;
use xcron_types::alerts::{
    Alert, AlertDefinition, AlertList, AlertMessageList, Channel, ChannelDefinition, ChannelList, ChannelTest, Removed,
};

/// Channels: where alerts are sent.
impl Client {
    /// Lists the channels, without their secrets.
    pub fn list_channels(&self) -> Request<ChannelList> {
        self.scoped(Method::GET, "/v1/channels")
    }

    /// Reads a channel, without its secrets.
    pub fn get_channel(&self, name: &str) -> Request<Channel> {
        self.resource(Method::GET, "channel", Some(name))
    }

    /// Creates or replaces an alert channel. A secret that is given as `***` keeps its stored value.
    pub fn put_channel(&self, name: &str, definition: &ChannelDefinition) -> Request<Channel> {
        self.resource(Method::PUT, "channel", Some(name)).body(definition)
    }

    /// Changes some fields of a channel by a JSON merge patch: omitted fields stay, and `null` removes one.
    pub fn update_channel(&self, name: &str, patch: &Value) -> Request<Channel> {
        self.resource(Method::PATCH, "channel", Some(name)).body(patch)
    }

    /// Validates a channel without storing it. The response's `changed` says whether [`Self::put_channel`] would change
    /// anything.
    pub fn preview_channel(&self, name: &str, definition: &ChannelDefinition) -> Request<Channel> {
        self.put_channel(name, definition).param("dry_run", true).read_only()
    }

    /// Deletes a channel. Fails if an alert rule still uses the channel.
    pub fn delete_channel(&self, name: &str) -> Request<Removed> {
        self.resource(Method::DELETE, "channel", Some(name))
    }

    /// Sends one test message to an alert channel. The request succeeds even if the channel's service refuses the
    /// message, so check `sent` in the response.
    pub fn test_channel(&self, name: &str) -> Request<ChannelTest> {
        let request = self.scoped(Method::POST, &format!("/v1/channels/{}/test", segment(name)));
        request.repeat(Repeat::Never)
    }
}

/// Alert rules: which events go to which channels.
impl Client {
    /// Lists the alert rules.
    pub fn list_alerts(&self) -> Request<AlertList> {
        self.scoped(Method::GET, "/v1/alerts")
    }

    /// Reads an alert rule.
    pub fn get_alert(&self, name: &str) -> Request<Alert> {
        self.resource(Method::GET, "alert", Some(name))
    }

    /// Creates or replaces an alert rule. Its channels must exist.
    pub fn put_alert(&self, name: &str, definition: &AlertDefinition) -> Request<Alert> {
        self.resource(Method::PUT, "alert", Some(name)).body(definition)
    }

    /// Changes some fields of an alert rule by a JSON merge patch: omitted fields stay, and `null` removes one.
    pub fn update_alert(&self, name: &str, patch: &Value) -> Request<Alert> {
        self.resource(Method::PATCH, "alert", Some(name)).body(patch)
    }

    /// Lists the latest messages of an alert rule, sent or not.
    pub fn list_alert_messages(&self, name: &str) -> Request<AlertMessageList> {
        self.scoped(Method::GET, &format!("/v1/alerts/{}/messages", segment(name)))
    }

    /// Deletes an alert rule.
    pub fn delete_alert(&self, name: &str) -> Request<Removed> {
        self.resource(Method::DELETE, "alert", Some(name))
    }
}
