//! What a task remembers for the alert rules that match it. All types in here are stored: frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::task::fire::FireKey;

/// Identifies a rule. A change keeps it; a new rule with the name of a deleted one has another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleId(pub [u8; 8]);

/// A condition that lasts, and is reported only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lasting {
    Late(FireKey),
    Running(FireKey),
    NoSuccess,
}

impl Lasting {
    pub fn fire(self) -> Option<FireKey> {
        match self {
            Self::Late(fire) | Self::Running(fire) => Some(fire),
            Self::NoSuccess => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMarks {
    /// The rules that owe a recovery, each with the lasting conditions that it has reported.
    pub rules: BTreeMap<RuleId, Vec<Lasting>>,
    /// The time of the last success, kept when a run ends without one: the state has only a few outcomes.
    pub no_success_since_ms: Option<u64>,
}

/// Empty for a task in good health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerted(Option<Box<AlertMarks>>);

impl Alerted {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The lasting conditions that the rule has reported. `None` if it owes no recovery.
    pub fn by(&self, rule: RuleId) -> Option<&[Lasting]> {
        self.0.as_ref()?.rules.get(&rule).map(Vec::as_slice)
    }

    pub fn no_success_since_ms(&self) -> Option<u64> {
        self.0.as_ref()?.no_success_since_ms
    }

    pub fn edit(&mut self, edit: impl FnOnce(&mut AlertMarks)) {
        let mut marks = self.0.take().map_or_else(AlertMarks::default, |marks| *marks);
        edit(&mut marks);
        self.0 = (marks != AlertMarks::default()).then(|| Box::new(marks));
    }
}
