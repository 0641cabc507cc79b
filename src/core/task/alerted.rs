//! A task's record of which alert rules have alerted on it. These types are stored, so their encoding is frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::task::fire::FireKey;

/// Identifies an alert rule. The id survives edits, but a rule that is deleted and created again gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleId(pub [u8; 8]);

/// A time-based alert condition, which is reported only once however long it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DurationCondition {
    Late(FireKey),
    Running(FireKey),
    NoSuccess,
}

impl DurationCondition {
    pub fn fire(self) -> Option<FireKey> {
        match self {
            Self::Late(fire) | Self::Running(fire) => Some(fire),
            Self::NoSuccess => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMarks {
    /// The rules that have alerted and must still report a recovery, each with the time-based conditions that it has
    /// reported.
    pub rules: BTreeMap<RuleId, Vec<DurationCondition>>,
    /// The time of the task's last success. Saved when a run does not succeed, because the state keeps only a few
    /// outcomes.
    pub no_success_since_ms: Option<u64>,
}

/// A task's record of the alerts raised for it. Empty for a healthy task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerted(Option<Box<AlertMarks>>);

impl Alerted {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The time-based conditions that `rule` has reported for this task. `None` if the rule has not alerted since the
    /// last recovery.
    pub fn by(&self, rule: RuleId) -> Option<&[DurationCondition]> {
        self.0.as_ref()?.rules.get(&rule).map(Vec::as_slice)
    }

    pub(crate) fn no_success_since_ms(&self) -> Option<u64> {
        self.0.as_ref()?.no_success_since_ms
    }

    pub fn edit(&mut self, edit: impl FnOnce(&mut AlertMarks)) {
        let mut marks = self.0.take().map_or_else(AlertMarks::default, |marks| *marks);
        edit(&mut marks);
        self.0 = (marks != AlertMarks::default()).then(|| Box::new(marks));
    }
}
