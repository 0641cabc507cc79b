//! An alert rule: which events of which tasks go to which channels.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use xcron_types::alerts::ChannelKind;
use xcron_types::id::DEFAULT;

/// An alert rule as stored in the directory. The encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The rule matches only tasks that have all of these labels. Also stores the [`RuleOption`]s, so read the labels
    /// with `task_labels`.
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
}

/// The conditions on which a rule alerts. Stored, so the encoding is frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredConditions", into = "StoredConditions")]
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

    /// Whether a rule with these conditions and `channels` takes its tasks away from a fallback rule that has
    /// `fallback_channels`. A rule without channels ignores its tasks.
    pub fn overrides_fallback(&self, channels: &[String], fallback_channels: &[String]) -> bool {
        let has_same_channels = fallback_channels.iter().all(|name| channels.contains(name));
        channels.is_empty() || (self.failed_after.is_some() && has_same_channels && !self.is_fallback)
    }
}

/// The stored form of [`Conditions`]. The `u8` holds bit flags, of which the lowest is `skipped`.
type StoredConditions = (Option<u32>, u8, Option<u64>, Option<u64>, Option<u64>);

impl From<Conditions> for StoredConditions {
    fn from(when: Conditions) -> Self {
        let flags = u8::from(when.skipped)
            | u8::from(when.lost) << 1
            | u8::from(when.reports_overdue() != when.failed_after.is_some()) << 2
            | u8::from(when.is_fallback) << 3;
        (
            when.failed_after,
            flags,
            when.late_ms,
            when.running_longer_than_ms,
            when.no_success_for_ms,
        )
    }
}

impl From<StoredConditions> for Conditions {
    fn from((failed_after, flags, late_ms, running_longer_than_ms, no_success_for_ms): StoredConditions) -> Self {
        Self {
            failed_after,
            skipped: flags & 1 != 0,
            late_ms,
            running_longer_than_ms,
            no_success_for_ms,
            lost: flags & 2 != 0,
            overdue: (flags & 4 != 0).then_some(failed_after.is_none()),
            is_fallback: flags & 8 != 0,
        }
    }
}

/// A setting that rules have gained after their encoding was frozen. Each is stored among the rule's labels, under a
/// name that no task's label can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RuleOption {
    Cluster,
    Incidents,
    /// The rule was written with a token that is confined to its namespace.
    OfTeam,
}

const OPTION_PREFIX: char = '=';

impl RuleOption {
    fn label(self) -> &'static str {
        match self {
            Self::Cluster => "=cluster",
            Self::Incidents => "=incidents",
            Self::OfTeam => "=team",
        }
    }
}

impl Rule {
    /// The labels that a task must have.
    pub(crate) fn task_labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.labels.iter().filter(|(name, _)| !name.starts_with(OPTION_PREFIX))
    }

    pub fn option(&self, option: RuleOption) -> Option<bool> {
        self.labels.get(option.label()).map(|value| value == "true")
    }

    pub fn set_option(&mut self, option: RuleOption, value: bool) {
        self.labels.insert(option.label().to_owned(), value.to_string());
    }

    /// Whether the rule matches every task of its namespace.
    pub fn matches_all(&self) -> bool {
        self.tasks.is_empty() && self.task_labels().next().is_none()
    }

    /// Whether the rule, which is in `namespace`, reports the problems of the cluster and its nodes.
    pub fn covers_cluster(&self, namespace: &str) -> bool {
        let is_general = namespace == DEFAULT && self.matches_all() && self.when.failed_after.is_some();
        let is_operators = self.option(RuleOption::OfTeam).is_none();
        self.option(RuleOption::Cluster).unwrap_or(is_general && is_operators)
    }

    /// Whether a channel of this kind gets incidents from the rule, instead of digests of events.
    pub fn sends_incidents(&self, kind: ChannelKind) -> bool {
        match kind {
            // An alert about single events could never be resolved.
            ChannelKind::Pagerduty => true,
            ChannelKind::Webhook => self.option(RuleOption::Incidents).unwrap_or(false),
            _ => self.option(RuleOption::Incidents).unwrap_or(true),
        }
    }

    /// Whether the rule applies to the task with this id and these labels. The task must be in the rule's namespace.
    pub fn matches(&self, id: &str, labels: &[(String, String)]) -> bool {
        let has = |(name, value): (&String, &String)| labels.iter().any(|label| (&label.0, &label.1) == (name, value));
        let is_listed = || self.tasks.binary_search_by(|task| task.as_str().cmp(id)).is_ok();
        self.task_labels().all(has) && (self.tasks.is_empty() || is_listed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_fallback_rule_are_frozen() {
        let when = Conditions {
            failed_after: Some(1),
            lost: true,
            is_fallback: true,
            ..Conditions::default()
        };
        let bytes = [1, 1, 10, 0, 0, 0];

        assert_eq!(postcard::to_vec(&when).expect("it encodes"), bytes);
        assert_eq!(postcard::from_bytes::<Conditions>(&bytes).ok(), Some(when));
    }
}
