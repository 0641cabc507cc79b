//! Channels and alert rules: the requests and responses of `/v1/channels` and `/v1/alerts`.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Bounded, Duration, Timestamp, is_default};
use crate::limits::{
    ALERT_AFTER_MAX, CHANNEL_SECRET_BYTES_MAX, LABELS_MAX, MAIL_RECIPIENTS_MAX, RULE_CHANNELS_MAX, RULE_TASKS_MAX,
    URL_BYTES_MAX,
};
use crate::named_enum;
use crate::v1::ID_PATTERN;

mod notification;

pub use notification::{AlertNotification, NotifiedCount, NotifiedEvent, NotifiedIncident};

/// The name of the alert rule that is created with a namespace's first channel.
pub const FALLBACK_RULE: &str = "fallback";

// Variants are stored by position, so add new ones only at the end.
named_enum! {
    /// The service that a channel sends to.
    pub enum ChannelKind {
        /// An incoming webhook of Slack.
        Slack = "slack",
        /// A custom robot of a `DingTalk` group.
        Dingtalk = "dingtalk",
        /// A custom bot of a Feishu or Lark group.
        Feishu = "feishu",
        /// A robot of a `WeCom` group.
        Wecom = "wecom",
        /// Your own URL, which receives each message as JSON.
        Webhook = "webhook",
        /// An SMTP server.
        Email = "email",
        /// A `PagerDuty` service, which gets one alert for each incident.
        Pagerduty = "pagerduty",
        /// A workflow of Microsoft Teams that is triggered by a webhook.
        Teams = "teams",
        /// A webhook of a Discord channel.
        Discord = "discord",
    }
}

/// Where alerts are sent. Responses show `url`, `secret` and `password` as `***`; send `***` back to keep a stored value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ChannelDefinition {
    /// The service that receives the alerts.
    pub kind: ChannelKind,
    /// The webhook URL that the service gave you. For `email`, the server: `smtp://host:587` with STARTTLS, or `smtps://host:465`
    /// with implicit TLS. For `pagerduty`: `https://events.pagerduty.com/v2/enqueue`, or that of your region.
    #[schemars(length(max = URL_BYTES_MAX))]
    pub url: String,
    /// For `dingtalk` and `feishu`: the robot's signing secret. Default: unsigned. Required for `pagerduty`: the
    /// integration key.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = CHANNEL_SECRET_BYTES_MAX))]
    pub secret: Option<String>,
    /// For `webhook`: the name of the secret that signs each request, as for a callback. Default: unsigned.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(pattern(ID_PATTERN))]
    pub sign_with: Option<String>,
    /// Required for `email`: the sender's address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub from: Option<String>,
    /// Required for `email`: up to 20 recipients' addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = MAIL_RECIPIENTS_MAX))]
    pub to: Vec<String>,
    /// For `email`: the user to log in as. Default: no login.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = CHANNEL_SECRET_BYTES_MAX))]
    pub username: Option<String>,
    /// For `email`: the password of `username`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = CHANNEL_SECRET_BYTES_MAX))]
    pub password: Option<String>,
    /// For `email` with `smtp://`: `false` sends without encryption. By default, nothing is sent to a server that lacks STARTTLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub starttls: Option<bool>,
}

impl ChannelDefinition {
    /// A channel with the defaults for everything else.
    pub fn new(kind: ChannelKind, url: impl Into<String>) -> Self {
        Self {
            kind,
            url: url.into(),
            secret: None,
            sign_with: None,
            from: None,
            to: Vec::new(),
            username: None,
            password: None,
            starttls: None,
        }
    }
}

/// Written by hand to keep the URL, secret and password out of logs.
impl fmt::Debug for ChannelDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("ChannelDefinition");
        shown.field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// A channel, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::alerts::allow_unknown_fields)]
#[non_exhaustive]
pub struct Channel {
    /// The channel's name, unique in its namespace.
    pub name: String,
    /// The channel's settings.
    #[serde(flatten)]
    pub definition: ChannelDefinition,
    /// The scheme, host and port of `url`.
    pub target: String,
    /// The names of the alert rules that send to this channel.
    pub used_by: Vec<String>,
    /// The channel's current failure. Null unless the latest attempt to send an alert failed.
    pub failing: Option<ChannelFailure>,
    /// The number of events waiting to be sent to this channel. Null if that cannot be read right now; `failing` is
    /// then unknown too.
    pub waiting: Option<u64>,
    /// When the channel last accepted an alert from one of the rules in `used_by`.
    pub last_sent_at: Option<Timestamp>,
    /// In a dry run: whether the write would change anything, including a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
    /// The `--owner` of the `xcron apply` that manages it. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub owner: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl Channel {
    /// A channel that no rule uses, and whose status is unknown.
    pub fn new(name: String, definition: ChannelDefinition, target: String) -> Self {
        Self {
            name,
            definition,
            target,
            used_by: Vec::new(),
            failing: None,
            waiting: None,
            last_sent_at: None,
            changed: None,
            owner: None,
            notes: Vec::new(),
        }
    }
}

/// Why sending alerts to a channel is failing, and since when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelFailure {
    /// When the first of the consecutive failures happened.
    pub since: Timestamp,
    /// The error of the latest failed attempt.
    pub error: String,
}

/// The channels of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelList {
    /// The channels, sorted by name.
    pub channels: Vec<Channel>,
}

/// The result of sending a test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelTest {
    /// Whether the service accepted the message.
    pub sent: bool,
    /// The start of the service's reply, if it accepted the message.
    pub reply: Option<String>,
    /// Why the message was not accepted, with the service's reply if there was one. Null on success.
    pub error: Option<String>,
}

/// The response to deleting a channel or an alert rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Removed {
    /// The name of the deleted resource.
    pub name: String,
    /// Always `true`.
    pub deleted: bool,
    /// The groups that have not confirmed the rule change yet. They keep using the old rules until they have a leader.
    /// Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed_groups: Vec<u16>,
}

/// Which events of which tasks are sent to which channels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct AlertDefinition {
    /// The tasks that the rule watches. Default: all tasks of the namespace.
    #[serde(rename = "match", default, skip_serializing_if = "is_default")]
    pub matches: AlertMatch,
    /// The names of 1 to 8 channels of the namespace. Empty only with `when.ignore`.
    #[schemars(length(max = RULE_CHANNELS_MAX))]
    pub channels: Vec<String>,
    /// The events that the rule reports. Default: `{"failed":{},"lost":true}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<AlertConditions>,
    /// The minimum time between two messages of this rule, from `1s` to `24h`. Events in between are combined into one
    /// digest. Default: `1m`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub digest: Option<Duration>,
}

/// Selects tasks, either by labels or by ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct AlertMatch {
    /// A task must have all of these labels.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(extend("maxProperties" = LABELS_MAX))]
    pub labels: BTreeMap<String, String>,
    /// The ids of 1 to 100 tasks, instead of `labels`. They need not exist yet.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(min = 1, max = RULE_TASKS_MAX))]
    pub tasks: Option<Vec<String>>,
}

/// The events that an alert rule reports. Set at least one. The rule also reports when a task that it alerted on
/// recovers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields, rename = "AlertWhen")]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the JSON")]
pub struct AlertConditions {
    /// Alert when a run fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed: Option<WhenFailed>,
    /// Alert when a run is skipped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: bool,
    /// Alert when a run starts more than this long after its due time, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: Option<Duration>,
    /// Alert when a job or a request has been running for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub running_longer_than: Option<Duration>,
    /// Alert when a recurring task has had no successful run for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_success_for: Option<Duration>,
    /// Alert when an edit cancels a run, or when a run is skipped although neither a client nor the task's own policy
    /// asked for that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: bool,
    /// Alert when a run or period is unfinished after its task's `overdue_after`. Default: `true` if the rule has
    /// `failed`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overdue: Option<bool>,
    /// Also report the problems of the cluster and its nodes, and all work that no other working rule reports. A webhook
    /// gets these only with `incidents`. Needs a token for all namespaces. Default: `true` if the rule is in the
    /// namespace `default`, has `failed` but no `match`, and was not written with a team's token.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster: Option<bool>,
    /// Send a few messages for each incident, including the health report's findings, instead of a digest of all
    /// events. Default: `true` for chats and mail, and `false` for webhooks. `pagerduty` always gets incidents.
    #[serde(default, skip_serializing_if = "is_default")]
    pub incidents: Option<bool>,
    /// Report nothing, and keep the matching tasks out of the rule that covers the cluster. Needs a token for all
    /// namespaces, and no channel or other condition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore: bool,
    /// Leave out the tasks that another rule ignores, or whose failures it sends to the same channels. A namespace's
    /// first channel gets such a rule, named `fallback`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fallback: bool,
}

/// Which failed runs are reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct WhenFailed {
    /// Start alerting once this many runs of a task have failed in a row. Each further failure is reported too.
    /// Default: 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub after: Option<Bounded<1, ALERT_AFTER_MAX>>,
}

/// An alert rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::alerts::allow_unknown_fields)]
#[non_exhaustive]
pub struct Alert {
    /// The rule's name, unique in its namespace.
    pub name: String,
    /// The rule's settings, with defaults filled in.
    #[serde(flatten)]
    pub definition: AlertDefinition,
    /// When the rule was created.
    pub created_at: Timestamp,
    /// The groups that have not confirmed the rule change yet. They keep using the old rules until they have a leader.
    /// Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed_groups: Vec<u16>,
    /// The `--owner` of the `xcron apply` that manages it. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub owner: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The alert rules of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertList {
    /// The alert rules, sorted by name.
    pub alerts: Vec<Alert>,
}

/// The latest messages of an alert rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertMessageList {
    /// The messages that a channel has not accepted yet, and the latest 20 that were sent. Newest first.
    pub messages: Vec<ListedMessage>,
}

/// A message of an alert rule to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedMessage {
    /// The channel's name.
    pub channel: String,
    /// When the channel accepted the message; null if it has not yet.
    pub sent_at: Option<Timestamp>,
    /// Why the latest attempt to send the message failed; null if no attempt failed.
    pub error: Option<String>,
    /// The message's content, with exact `totals` and up to 3 of its `events` and `counts`. Excerpts require the scope
    /// `write`.
    pub message: AlertNotification,
}

/// Allows unknown fields in a response's schema. A flattened request type would forbid them, but a response may gain
/// fields.
fn allow_unknown_fields(schema: &mut schemars::Schema) {
    schema.remove("additionalProperties");
}

/// The query parameters for creating or replacing a channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelQuery {
    /// Only validate the channel, and compare it with the stored one. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
}
