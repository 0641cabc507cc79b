//! An alert rule: which events of which tasks go to which channels.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An alert rule as stored in the directory. The encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// The conditions on which a rule alerts. Stored, so the encoding is frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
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
}

impl Conditions {
    pub fn reports_overdue(&self) -> bool {
        self.overdue.unwrap_or(self.failed_after.is_some())
    }
}

/// The stored form of [`Conditions`]. The `u8` holds bit flags, in the byte where release 0.2.0 stores the `bool`
/// `skipped`.
type Stored = (Option<u32>, u8, Option<u64>, Option<u64>, Option<u64>);

impl From<Conditions> for Stored {
    fn from(when: Conditions) -> Self {
        let flags = u8::from(when.skipped)
            | u8::from(when.lost) << 1
            | u8::from(when.reports_overdue() != when.failed_after.is_some()) << 2;
        (
            when.failed_after,
            flags,
            when.late_ms,
            when.running_longer_than_ms,
            when.no_success_for_ms,
        )
    }
}

impl From<Stored> for Conditions {
    fn from((failed_after, flags, late_ms, running_longer_than_ms, no_success_for_ms): Stored) -> Self {
        Self {
            failed_after,
            skipped: flags & 1 != 0,
            late_ms,
            running_longer_than_ms,
            no_success_for_ms,
            lost: flags & 2 != 0,
            overdue: (flags & 4 != 0).then_some(failed_after.is_none()),
        }
    }
}

impl Rule {
    /// Whether the rule applies to the task with this id and these labels. The task must be in the rule's namespace.
    pub fn matches(&self, id: &str, labels: &[(String, String)]) -> bool {
        let has = |(name, value): (&String, &String)| labels.iter().any(|label| (&label.0, &label.1) == (name, value));
        let is_listed = || self.tasks.binary_search_by(|task| task.as_str().cmp(id)).is_ok();
        self.labels.iter().all(has) && (self.tasks.is_empty() || is_listed())
    }
}
