//! Checks whether the next due time of a task matches its schedule. It may not if a wrong clock computed it, or if the rules of
//! its time zone have changed since.
//!
//! Pure: the caller passes the time, which must come from a trusted clock. Called by `fire/scrub.rs`.

use std::iter::successors;

use crate::spent::is_spent;
use crate::task::{Delivery, FireKey, Life, Task, TaskState};
use xcron_schedule::{CronError, Timetable};

/// A due time that is nearer than this, in milliseconds, is never moved: it may be firing already, and the clocks of two leaders
/// differ by less.
pub const MARGIN_MS: u64 = 2_000;
/// A clock that was ahead by up to this, in milliseconds, has given the due times before the next one their outcomes: it fired or
/// skipped them.
const AHEAD_MS: u64 = 10_000;
const QUARTER_HOUR_MS: u64 = 15 * 60_000;

/// The due time that the schedule gives, if it differs from the stored one. `None` if nothing must be moved.
pub fn corrected(task: &Task, state: &TaskState, now_ms: u64) -> Result<Option<u64>, CronError> {
    if !task.definition.schedule.is_periodic() {
        // The due time of a one-shot is its schedule.
        return Ok(None);
    }
    let near_ms = now_ms.saturating_add(MARGIN_MS);
    let is_far = |due_ms: &u64| *due_ms > near_ms;
    let Some(stored_ms) = state.next_due_ms.filter(is_far) else {
        return Ok(None);
    };
    // A client has moved the due time, or has paused the task: both are intended.
    let is_as_wanted = state.is_touched || state.pause.is_some();
    if state.life != Life::Pending || is_as_wanted || state.claimed().is_some() || task.revision != state.revision {
        return Ok(None);
    }
    if let Some(delay_ms) = task.definition.schedule.fixed_delay_ms() {
        // Any time within one delay from now can be right. Only a clock that was ahead gives a later one.
        let latest_ms = near_ms
            .saturating_add(delay_ms)
            .max(task.definition.bounds.start_ms.unwrap_or(0));
        return Ok((stored_ms > latest_ms.saturating_add(AHEAD_MS)).then_some(latest_ms));
    }
    // A due time that had its only attempt must not get another, even if a wrong clock made that attempt too early.
    let tried_ms = match task.definition.delivery {
        Delivery::AtMostOnce => state
            .outcomes
            .iter()
            .filter(|outcome| outcome.attempts > 0)
            .map(|outcome| outcome.fire.due_ms)
            .max(),
        Delivery::AtLeastOnce => None,
    };
    let from_ms = near_ms.max(tried_ms.unwrap_or(0));
    // One that is behind its calendar is moved by `core/features/calendars.rs`.
    let is_current =
        |timetable: &Timetable| (timetable.business()).is_none_or(|by| by.calendar.since_ms == state.calendar_ms);
    let timetable = task.timetable()?.filter(is_current);
    let ahead_ms = now_ms.saturating_add(AHEAD_MS).min(stored_ms - 1);
    let due_ms = timetable.and_then(|timetable| {
        if timetable.next_after(ahead_ms) == Some(stored_ms) {
            return None;
        }
        let dues = successors(timetable.next_after(from_ms), |due_ms| timetable.next_after(*due_ms));
        // A clock that was a few seconds ahead has already fired the next one. Its id would be the same again.
        dues.into_iter()
            .find(|due_ms| !has_begun(state, *due_ms) && !is_spent(&timetable, state, *due_ms))
    });

    // An edit may have left a run ahead of the new schedule: at its old time, or in the last second of its date.
    // Midnight is on a quarter of an hour in every zone.
    let was_kept = state.tracking.due_time_kept_by_edit.is_some();
    let may_end_its_date = state.revision > 1 && (stored_ms + 1_000).is_multiple_of(QUARTER_HOUR_MS);
    if (was_kept || may_end_its_date) && due_ms > Some(stored_ms) {
        return Ok(None);
    }
    Ok(due_ms.filter(|due_ms| *due_ms != stored_ms))
}

/// Whether this due time has had an attempt, as far as the state still has its outcome, or waits for another one.
fn has_begun(state: &TaskState, due_ms: u64) -> bool {
    let fire = FireKey::scheduled(due_ms);
    let mut ended = state.outcomes.iter();
    ended.any(|outcome| outcome.fire == fire && outcome.attempts > 0) || state.live.iter().any(|live| live.fire == fire)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reason::Reason;
    use crate::target::Target;
    use crate::task::testing::{cron, once, task};
    use crate::task::tracking::KeptDueTime;
    use crate::task::{Definition, Outcome, Verdict};

    const MINUTE: u64 = 60_000;
    const NOW: u64 = 1_000 * MINUTE + 30_000;

    fn every_five(delivery: Delivery) -> Task {
        let definition = Definition {
            delivery,
            ..cron("*/5 * * * *", "")
        };
        task("t", definition)
    }

    fn moved(state: &TaskState, delivery: Delivery) -> Option<u64> {
        corrected(&every_five(delivery), state, NOW).expect("a good line")
    }

    #[test]
    fn a_due_that_a_wrong_clock_computed_is_corrected() {
        let month = 30 * 24 * 60 * MINUTE;
        let moved = |due_ms| moved(&TaskState::new(due_ms, Target([0; 16])), Delivery::AtLeastOnce);
        assert_eq!(moved(1_005 * MINUTE), None, "it matches the schedule");
        assert_eq!(moved(1_005 * MINUTE + month), Some(1_005 * MINUTE));
        assert_eq!(
            moved(1_002 * MINUTE),
            Some(1_005 * MINUTE),
            "not an instant of the schedule"
        );
        assert_eq!(moved(990 * MINUTE), None, "it is due");
        assert_eq!(moved(NOW + MARGIN_MS), None, "it is due soon");
    }

    #[test]
    fn a_leader_whose_clock_is_slightly_behind_corrects_nothing() {
        // Fired at 1000:00 by the previous leader, whose clock is half a second ahead.
        let state = TaskState::new(1_005 * MINUTE, Target([0; 16]));
        for behind_ms in [0, 500, 1_999] {
            let now_ms = 1_000 * MINUTE - behind_ms;
            let moved = corrected(&every_five(Delivery::AtLeastOnce), &state, now_ms);
            assert_eq!(moved, Ok(None), "{behind_ms}");
        }
    }

    #[test]
    fn a_due_that_a_clock_slightly_ahead_has_skipped_is_not_skipped_again() {
        // 1000:00 was skipped by a clock that was nine seconds ahead.
        let state = TaskState::new(1_005 * MINUTE, Target([0; 16]));
        let corrected = |behind_ms| {
            let task = every_five(Delivery::AtLeastOnce);
            corrected(&task, &state, 1_000 * MINUTE - behind_ms).expect("a good line")
        };
        assert_eq!(corrected(9_000), None);
        assert_eq!(corrected(60_000), Some(1_000 * MINUTE), "that clock was wrong");
    }

    fn tried(due_ms: u64) -> Outcome {
        Outcome {
            revision: 1,
            fire: FireKey::scheduled(due_ms),
            count: 1,
            attempts: 1,
            verdict: Verdict::Delivered,
            reason: Reason::Http(200),
            is_sent: true,
            at_ms: 0,
            edits: 0,
            has_reported_doubt: false,
        }
    }

    #[test]
    fn a_fire_that_had_its_only_attempt_gets_no_other() {
        let mut state = TaskState::new(2_000 * MINUTE, Target([0; 16]));
        state.outcomes.push(tried(1_010 * MINUTE));
        assert_eq!(moved(&state, Delivery::AtMostOnce), Some(1_015 * MINUTE));
        assert_eq!(moved(&state, Delivery::AtLeastOnce), Some(1_005 * MINUTE));
    }

    #[test]
    fn a_due_that_a_clock_ahead_has_fired_is_not_fired_again() {
        let mut state = TaskState::new(1_010 * MINUTE, Target([0; 16]));
        assert_eq!(moved(&state, Delivery::AtLeastOnce), Some(1_005 * MINUTE));
        state.outcomes.push(tried(1_005 * MINUTE));
        assert_eq!(moved(&state, Delivery::AtLeastOnce), None);
    }

    #[test]
    fn a_due_that_waits_for_its_delay_is_not_corrected() {
        let state = TaskState {
            delay_ms: 4 * MINUTE,
            ..TaskState::new(1_000 * MINUTE, Target([0; 16]))
        };
        assert_eq!(moved(&state, Delivery::AtLeastOnce), None);
    }

    #[test]
    fn one_shots_and_finished_tasks_are_not_corrected() {
        let once = task("t", once(2_000 * MINUTE, ""));
        let state = TaskState::new(2_000 * MINUTE, Target([0; 16]));
        assert_eq!(corrected(&once, &state, NOW), Ok(None));
        let over = TaskState {
            life: Life::Deleted,
            ..TaskState::new(2_000 * MINUTE, Target([0; 16]))
        };
        assert_eq!(moved(&over, Delivery::AtLeastOnce), None);
    }

    #[test]
    fn a_due_that_an_edit_has_kept_is_not_corrected() {
        let mut state = TaskState::new(1_002 * MINUTE, Target([0; 16]));
        let kept = KeptDueTime {
            revision: 2,
            following_ms: Some(1_005 * MINUTE),
        };
        state
            .tracking
            .edit(|tracked| tracked.due_time_kept_by_edit = Some(kept));
        assert_eq!(moved(&state, Delivery::AtLeastOnce), None);
    }

    #[test]
    fn a_run_that_an_edit_has_put_at_the_end_of_its_date_is_not_corrected() {
        let mut task = every_five(Delivery::AtLeastOnce);
        let mut state = TaskState::new(1_005 * MINUTE - 1_000, Target([0; 16]));
        assert_eq!(
            corrected(&task, &state, NOW).expect("a good line"),
            Some(1_005 * MINUTE)
        );

        (task.revision, state.revision) = (2, 2);
        assert_eq!(corrected(&task, &state, NOW).expect("a good line"), None);
    }

    #[test]
    fn a_due_that_a_client_has_moved_is_not_corrected() {
        let state = TaskState {
            is_touched: true,
            ..TaskState::new(2_000 * MINUTE, Target([0; 16]))
        };
        assert_eq!(moved(&state, Delivery::AtLeastOnce), None);
    }
}
