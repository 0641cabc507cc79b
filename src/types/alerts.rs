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
use crate::task::ID_PATTERN;

mod notification;

pub use notification::{AlertNotification, NotifiedCount, NotifiedEvent};

// The ordinals are stored: append only.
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
    }
}

/// Where alerts are sent. Responses show `url`, `secret` and `password` as `***`; send `***` back to keep a stored value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ChannelDefinition {
    /// The service.
    pub kind: ChannelKind,
    /// The webhook URL that the service gave you. For `email`, the server: `smtp://host:587` with STARTTLS, or `smtps://host:465`
    /// with implicit TLS.
    #[schemars(length(max = URL_BYTES_MAX))]
    pub url: String,
    /// For `dingtalk` and `feishu`: the robot's signing secret. Default: unsigned.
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

/// Leaves out the secrets.
impl fmt::Debug for ChannelDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("ChannelDefinition");
        shown.field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// A channel, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::alerts::open)]
pub struct Channel {
    /// Unique in its namespace.
    pub name: String,
    /// Its fields, as they were set.
    #[serde(flatten)]
    pub definition: ChannelDefinition,
    /// The scheme, host and port of `url`.
    pub target: String,
    /// The alert rules that send to it.
    pub used_by: Vec<String>,
    /// Null unless the latest attempt to send an alert to it failed.
    pub failing: Option<ChannelFailure>,
    /// The number of events that it has not received yet. Null if that cannot be read right now; `failing` is then unknown too.
    pub waiting: Option<u64>,
    /// When it last received an alert of one of these rules.
    pub last_sent_at: Option<Timestamp>,
    /// In a dry run: whether the write would change anything, including a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
}

/// Why a channel takes no messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelFailure {
    /// When the first of the consecutive failures happened.
    pub since: Timestamp,
    /// The cause of the latest one.
    pub error: String,
}

/// The channels of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelList {
    /// Sorted by name.
    pub channels: Vec<Channel>,
}

/// The result of sending a test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelTest {
    /// Whether the service accepted the message.
    pub sent: bool,
    /// The start of the service's reply, if it accepted the message.
    pub reply: Option<String>,
    /// Otherwise the cause, with the service's reply if there was one.
    pub error: Option<String>,
}

/// The response to deleting a channel or an alert rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Removed {
    /// Its name.
    pub name: String,
    /// Always `true`.
    pub deleted: bool,
    /// Groups that have not confirmed the change of a rule, and use the old rules until they have a leader. Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed_groups: Vec<u16>,
}

/// Which events of which tasks are sent to which channels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields, rename = "AlertDefinition")]
pub struct AlertDefinition<W = AlertWhen> {
    /// The tasks that it watches. Default: all tasks of the namespace.
    #[serde(rename = "match", default, skip_serializing_if = "is_default")]
    pub matches: AlertMatch,
    /// The names of 1 to 8 channels of the namespace.
    #[schemars(length(min = 1, max = RULE_CHANNELS_MAX))]
    pub channels: Vec<String>,
    /// The events that it reports. Default: `{"failed":{},"lost":true}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<W>,
    /// The shortest time between two of its messages, from `1s` to `24h`. The events in between go into one digest. Default: `1m`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub digest: Option<Duration>,
}

impl Default for AlertDefinition {
    fn default() -> Self {
        Self {
            matches: AlertMatch::default(),
            channels: Vec::new(),
            when: None,
            digest: None,
        }
    }
}

impl<W> AlertDefinition<W> {
    /// The same with another type of conditions.
    pub fn convert<T: From<W>>(self) -> AlertDefinition<T> {
        AlertDefinition {
            matches: self.matches,
            channels: self.channels,
            when: self.when.map(T::from),
            digest: self.digest,
        }
    }
}

/// A definition that can have every condition.
pub type AlertRuleDefinition = AlertDefinition<AlertConditions>;
/// A rule that can have every condition.
pub type AlertRule = Alert<AlertConditions>;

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

/// The events that an alert rule reports: at least one. It also reports the recovery of each task that it has alerted for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields, rename = "AlertWhen")]
#[non_exhaustive]
pub struct AlertConditions {
    /// A run has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed: Option<WhenFailed>,
    /// A run was skipped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: bool,
    /// A run starts more than this after its due time, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: Option<Duration>,
    /// A job or a request has been running for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub running_longer_than: Option<Duration>,
    /// A recurring task has had no delivered run for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_success_for: Option<Duration>,
    /// A run was skipped although neither a client nor the task's own policy asked for that, or an edit has cancelled it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: bool,
    /// A run or period is unfinished after its task's `overdue_after`. Default: `true` if the rule has `failed`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overdue: Option<bool>,
}

impl AlertConditions {
    /// `when` with the conditions that it lacks.
    pub fn new(when: AlertWhen, lost: bool) -> Self {
        let AlertWhen {
            failed,
            skipped,
            late,
            running_longer_than,
            no_success_for,
        } = when;
        Self {
            failed,
            skipped,
            late,
            running_longer_than,
            no_success_for,
            lost,
            overdue: None,
        }
    }
}

impl From<AlertWhen> for AlertConditions {
    fn from(when: AlertWhen) -> Self {
        Self::new(when, false)
    }
}

/// The [`AlertConditions`] that release 0.2.0 has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct AlertWhen {
    /// A run has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed: Option<WhenFailed>,
    /// A run was skipped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: bool,
    /// A run starts more than this after its due time, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: Option<Duration>,
    /// A job or a request has been running for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub running_longer_than: Option<Duration>,
    /// A recurring task has had no delivered run for this long, from `1s` to `365d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_success_for: Option<Duration>,
}

/// Which failed runs are reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct WhenFailed {
    /// The number of consecutive failed runs of a task from which each one is reported. Default: 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub after: Option<Bounded<1, ALERT_AFTER_MAX>>,
}

/// An alert rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::alerts::open)]
#[schemars(rename = "Alert")]
pub struct Alert<W = AlertWhen> {
    /// Unique in its namespace.
    pub name: String,
    /// Its fields, with their defaults.
    #[serde(flatten)]
    pub definition: AlertDefinition<W>,
    /// When it was created.
    pub created_at: Timestamp,
    /// Groups that have not confirmed the change of a rule, and use the old rules until they have a leader. Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed_groups: Vec<u16>,
}

/// The alert rules of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AlertList")]
pub struct AlertList<W = AlertWhen> {
    /// Sorted by name.
    pub alerts: Vec<Alert<W>>,
}

impl Default for AlertList {
    fn default() -> Self {
        Self { alerts: Vec::new() }
    }
}

/// The latest messages of an alert rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertMessageList {
    /// Those that a channel has not accepted yet, and the latest 20 that were sent. Newest first.
    pub messages: Vec<ListedMessage>,
}

/// A message of an alert rule to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedMessage {
    /// The channel's name.
    pub channel: String,
    /// When the channel accepted it; null if it has not yet.
    pub sent_at: Option<Timestamp>,
    /// Why the latest attempt to send it failed; null if none did.
    pub error: Option<String>,
    /// Its content, with exact `totals` and up to 3 of its `events` and `counts`. Excerpts require the scope `write`.
    pub message: AlertNotification,
}

/// A response may gain fields, even if it contains those of a request.
fn open(schema: &mut schemars::Schema) {
    schema.remove("additionalProperties");
}

/// The parameters of a write of a channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelQuery {
    /// Only validate the channel, and compare it with the stored one. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
}
