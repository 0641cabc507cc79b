//! Distinguishes an unreachable parent task from a brief loss of quorum in its group, which must not raise an alert.

use std::collections::BTreeMap;

use xcron_types::id::TaskKey;

/// How long a parent may be silent before it counts as unreachable.
const SILENCE_MS: u64 = 5 * 60_000;

/// The parents that do not respond, with the times of the first and the latest unanswered question.
#[derive(Default)]
pub(super) struct SilentParents(BTreeMap<TaskKey, (u64, u64)>);

impl SilentParents {
    /// Records the result of one question, and returns whether the parent now counts as unreachable.
    pub(super) fn record(&mut self, parent: TaskKey, has_responded: bool, now_ms: u64) -> bool {
        if has_responded {
            self.0.remove(&parent);
            return false;
        }
        let (first_ms, latest_ms) = self.0.entry(parent).or_insert((now_ms, now_ms));
        *latest_ms = now_ms;
        *first_ms + SILENCE_MS <= now_ms
    }

    /// Forgets the parent tasks that have not been queried for `SILENCE_MS`, because no child task waits for them any
    /// more.
    pub(super) fn forget_unasked(&mut self, now_ms: u64) {
        self.0.retain(|_, (_, latest_ms)| now_ms < *latest_ms + SILENCE_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks once a minute, and returns the first minute in which the parent counts as unreachable.
    fn first_unreachable(responds_in: impl Fn(u64) -> bool) -> Option<u64> {
        let mut silent = SilentParents::default();
        (0..60).find(|minute| {
            silent.forget_unasked(minute * 60_000);
            silent.record(TaskKey([1; 16]), responds_in(*minute), minute * 60_000)
        })
    }

    #[test]
    fn brief_outages_do_not_add_up() {
        assert_eq!(first_unreachable(|minute| minute.is_multiple_of(4)), None);
    }

    #[test]
    fn a_parent_is_unreachable_after_five_silent_minutes() {
        assert_eq!(first_unreachable(|minute| minute < 10), Some(15));
    }
}
