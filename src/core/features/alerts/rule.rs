//! An alert rule: which events of which tasks go to which channels.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A rule as the directory stores it. Frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// A task must have all of them.
    pub labels: BTreeMap<String, String>,
    /// Ids without their namespace, sorted. Unless it is empty, a task must be one of them.
    pub tasks: Vec<String>,
    /// Names of channels in the rule's namespace.
    pub channels: Vec<String>,
    pub when: Conditions,
    /// The shortest time between two messages.
    pub digest_ms: u64,
    /// When the first rule of this name was made, in milliseconds since the Unix epoch. A change keeps it.
    pub created_ms: u64,
    /// The revision of the directory in which the rule was last changed. The directory sets it.
    pub revision: u64,
}

/// The events that a rule reports. Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Conditions {
    /// A failed run, from this number of consecutive failures on: at least 1.
    pub failed_after: Option<u32>,
    pub skipped: bool,
    pub late_ms: Option<u64>,
    pub running_longer_than_ms: Option<u64>,
    pub no_success_for_ms: Option<u64>,
    /// A run that was skipped or cancelled although nobody asked for that.
    pub lost: bool,
    /// `None` unless the rule departs from the default, which is to report overdue work together with failures.
    pub overdue: Option<bool>,
}

impl Conditions {
    pub fn reports_overdue(&self) -> bool {
        self.overdue.unwrap_or(self.failed_after.is_some())
    }
}

/// Release 0.2.0 has the `bool` of `skipped` for the flags.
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
    /// Whether it watches the task of its namespace that has this id and these labels.
    pub fn matches(&self, id: &str, labels: &[(String, String)]) -> bool {
        let has = |(name, value): (&String, &String)| labels.iter().any(|label| (&label.0, &label.1) == (name, value));
        let is_listed = || self.tasks.binary_search_by(|task| task.as_str().cmp(id)).is_ok();
        self.labels.iter().all(has) && (self.tasks.is_empty() || is_listed())
    }
}
