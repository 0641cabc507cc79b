//! Tells which of a trouble's *members* are new. A member is a recurring task that has no trouble of its own, because
//! the log is full, and is counted with its target.
//!
//! The health report lists the tasks that began to fail last, so an old one can enter the list as others recover. A
//! member is therefore new only if the trouble does not know it, and it has also begun to fail recently.

use std::collections::BTreeMap;

use crate::features::alerts::incidents::observation::Observation;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::trouble::{MINUTE_MS, STABLE_MS, Trouble};

const MEMBERS_MAX: usize = 256;
/// The value of a member that the next notice must name. Any other value is the minute in which it began to fail.
const UNNAMED: &str = "";

fn began_minute(task: &Observation) -> String {
    (task.began_ms / MINUTE_MS).to_string()
}

/// Until when a further failure of a named member belongs to the one that was named. `None` for an unnamed member.
fn known_until_ms(value: &str) -> Option<u64> {
    let minute: u64 = value.parse().ok()?;
    Some(minute * MINUTE_MS + STABLE_MS)
}

impl Trouble {
    pub(in super::super) fn has_member(&self, task: &Subject) -> bool {
        self.members.contains_key(&task.digest())
    }

    pub(in super::super) fn is_unnamed_member(&self, task: &Subject) -> bool {
        self.members.get(&task.digest()).is_some_and(|value| value == UNNAMED)
    }

    /// Records the members that `observation` has. Returns whether the next notice must name any of them.
    pub(super) fn observe_members(&mut self, observation: &Observation, new_after_ms: u64, now_ms: u64) -> bool {
        let mut members = BTreeMap::new();
        for (subject, task) in observation.members.iter().take(MEMBERS_MAX) {
            let digest = subject.digest();
            let is_new = match self.members.remove(&digest).map(|value| known_until_ms(&value)) {
                // While runs are on hold, a failure opens no incident, but its task is new all the same.
                None => task.is_new(new_after_ms) || task.began_ms > new_after_ms,
                Some(None) => true,
                Some(Some(known_until_ms)) => task.began_ms > known_until_ms.max(new_after_ms),
            };
            members.insert(digest, if is_new { UNNAMED.to_owned() } else { began_minute(task) });
        }

        // A task that comes and goes is named only once.
        for (digest, value) in &self.members {
            if members.len() < MEMBERS_MAX && known_until_ms(value).is_some_and(|until_ms| now_ms < until_ms) {
                members.insert(digest.clone(), value.clone());
            }
        }

        self.members = members;
        self.members.values().any(|value| value == UNNAMED)
    }

    pub(in super::super) fn mark_members_named(&mut self, observation: &Observation) {
        for (subject, task) in &observation.members {
            if let Some(value) = self.members.get_mut(&subject.digest()) {
                *value = began_minute(task);
            }
        }
    }
}
