//! An alert rule: which events of which tasks go to which channels.

mod stored;

use std::collections::BTreeMap;

use xcron_types::alerts::ChannelKind;
use xcron_types::id::DEFAULT;

/// An alert rule of the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The rule matches only tasks that have all of these labels.
    pub labels: BTreeMap<String, String>,
    /// If not empty, the rule matches only these tasks. The ids are sorted and have no namespace prefix.
    pub tasks: Vec<String>,
    /// Names of channels in the rule's namespace.
    pub channels: Vec<String>,
    pub when: Conditions,
    /// The shortest time between two messages of this rule. Events in between are combined into one message.
    pub digest_ms: u64,
    /// When the rule was created, in milliseconds since the Unix epoch. Editing the rule does not change this.
    pub created_ms: u64,
    /// The revision of the directory in which the rule was last changed. The directory sets it.
    pub revision: u64,
    /// Whether the rule reports the problems of the cluster. `None` leaves that to [`Self::covers_cluster`].
    pub cluster: Option<bool>,
    /// Whether the rule sends incidents instead of digests. `None` leaves that to the kind of each channel.
    pub incidents: Option<bool>,
    /// Whether the rule was written with a token that is confined to its namespace.
    pub is_of_team: bool,
}

/// The conditions on which a rule alerts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// Alert on a failed run once the task has this many consecutive failures (at least 1). `None` disables these
    /// alerts.
    pub failed_after: Option<u32>,
    pub skipped: bool,
    pub late_ms: Option<u64>,
    pub running_longer_than_ms: Option<u64>,
    pub no_success_for_ms: Option<u64>,
    /// Whether to alert on runs that were skipped or cancelled although nobody asked for that.
    pub lost: bool,
    /// Whether to alert on overdue work. `None` is the default: alert on it if the rule alerts on failures.
    pub overdue: Option<bool>,
    /// Whether the rule leaves out the tasks that another rule ignores, or whose failures it sends to the same channels.
    pub is_fallback: bool,
}

impl Conditions {
    pub fn reports_overdue(&self) -> bool {
        self.overdue.unwrap_or(self.failed_after.is_some())
    }

    /// Whether `overdue` is stated, with the value that it would have by default.
    pub fn states_default_overdue(&self) -> bool {
        self.overdue == Some(self.failed_after.is_some())
    }

    /// Whether a rule with these conditions and `channels` takes its tasks away from a fallback rule that has
    /// `fallback_channels`. A rule without channels ignores its tasks.
    pub fn overrides_fallback(&self, channels: &[String], fallback_channels: &[String]) -> bool {
        let has_same_channels = fallback_channels.iter().all(|name| channels.contains(name));
        channels.is_empty() || (self.failed_after.is_some() && has_same_channels && !self.is_fallback)
    }
}

impl Rule {
    /// Whether the rule matches every task of its namespace.
    pub fn matches_all(&self) -> bool {
        self.tasks.is_empty() && self.labels.is_empty()
    }

    /// Whether the rule, which is in `namespace`, reports the problems of the cluster and its nodes.
    pub fn covers_cluster(&self, namespace: &str) -> bool {
        let is_general = namespace == DEFAULT && self.matches_all() && self.when.failed_after.is_some();
        self.cluster.unwrap_or(is_general && !self.is_of_team)
    }

    /// Whether a channel of this kind gets incidents from the rule, instead of digests of events.
    pub fn sends_incidents(&self, kind: ChannelKind) -> bool {
        match kind {
            // An alert about single events could never be resolved.
            ChannelKind::Pagerduty => true,
            ChannelKind::Webhook => self.incidents.unwrap_or(false),
            _ => self.incidents.unwrap_or(true),
        }
    }

    /// Whether the rule applies to the task with this id and these labels. The task must be in the rule's namespace.
    pub fn matches(&self, id: &str, labels: &[(String, String)]) -> bool {
        let has = |(name, value): (&String, &String)| labels.iter().any(|label| (&label.0, &label.1) == (name, value));
        let is_listed = || self.tasks.binary_search_by(|task| task.as_str().cmp(id)).is_ok();
        self.labels.iter().all(has) && (self.tasks.is_empty() || is_listed())
    }
}
