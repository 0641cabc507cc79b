//! Computes which attempts of a task are due at an instant, from its state and its definition.
//!
//! A task with `jitter` has a delay: each fire starts so long after its due time. So its schedule is judged by a clock that is
//! behind by this delay: a due time has come when its fire may start, and was missed if its fire could not start in time.
//!
//! Pure: the caller passes the time. After downtime a one-shot fires late. A periodic task fires once, for its latest missed
//! due time, and skips the earlier ones, unless its policies say otherwise.

use crate::op::Skipped;
use crate::reason::Reason;
use crate::spent::{is_spent, skip_spent_due_times};
use crate::task::tracking::Execution;
use crate::task::{
    Admission, FireKey, Life, LiveFire, Misfire, MisfirePolicy, Outcome, Overlap, Task, TaskState, Trigger,
};
use xcron_schedule::{CronError, Timetable};
use xcron_types::limits::{LIVE_FIRES_MAX, MISFIRE_MS_MIN, MISFIRES_FIRED_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueAttempt {
    pub fire: FireKey,
    /// Earliest start of the attempt: the due time with the delay of the task, or the time of the retry.
    pub not_before_ms: u64,
    /// The schedule's next due time as stored: that of this fire, or the first one that this fire skips.
    pub expected_ms: u64,
    /// The due times from `expected_ms` on that are skipped.
    pub skipped: Skipped,
    /// This fire is skipped too, for this reason.
    pub skip: Option<Reason>,
    /// Number of the attempt, from 1.
    pub attempt: u16,
    /// Number of the due time in the task, from 1; 0 for a fire that the schedule has not started.
    pub run: u64,
    /// The due time after this one.
    pub next_due_ms: Option<u64>,
}

impl DueAttempt {
    /// When the fire should have begun: its lateness and its age are counted from then. Replays have no age, because their due time
    /// is old on purpose.
    pub fn since_ms(&self, state: &TaskState, now_ms: u64) -> u64 {
        if self.fire.trigger.is_replay() {
            now_ms
        } else {
            state.start_ms(self.fire)
        }
    }

    pub fn of(live: &LiveFire, state: &TaskState) -> Self {
        Self {
            fire: live.fire,
            not_before_ms: live.at_ms(),
            expected_ms: live.fire.due_ms,
            skipped: Skipped::default(),
            skip: None,
            attempt: live.attempts.saturating_add(1),
            run: live.run,
            next_due_ms: state.next_due_ms,
        }
    }
}

/// The parts of a definition that decide what is due.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// `None` for a one-shot.
    pub timetable: Option<Timetable>,
    pub misfire: Misfire,
    pub overlap: Overlap,
}

impl Rules {
    pub fn of(task: &Task) -> Result<Self, CronError> {
        let definition = &task.definition;
        Ok(Self {
            timetable: task.timetable()?,
            misfire: definition.misfire,
            overlap: definition.overlap,
        })
    }
}

/// The attempts that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueNow {
    /// Sorted by their earliest start, replays last.
    pub attempts: Vec<DueAttempt>,
    /// The next due time has come, and waits for an earlier fire. That one has something to do at this instant.
    pub waits_until_ms: Option<u64>,
}

/// What is due at `now_ms`. There is nothing while a fire is claimed: its attempt must end first. Fires that a pause holds are left
/// out.
///
/// `firing_since_ms` is the time since which this node could fire the group's tasks. Skipped due times before it are misfires,
/// later ones are overlaps.
pub fn due_attempts(state: &TaskState, rules: &Rules, firing_since_ms: u64, now_ms: u64) -> DueNow {
    if state.life != Life::Pending || state.claimed().is_some() {
        return DueNow::default();
    }
    let is_ready =
        |live: &&LiveFire| live.at_ms() <= now_ms && live.fire.trigger != Trigger::Result && !state.must_stay(live);
    let mut due = DueNow {
        attempts: state
            .live
            .iter()
            .filter(is_ready)
            .filter(|live| !live.is_running())
            .map(|live| DueAttempt::of(live, state))
            .collect(),
        waits_until_ms: None,
    };
    let clock = Clock {
        firing_since_ms: firing_since_ms.saturating_sub(state.delay_ms),
        now_ms: now_ms.saturating_sub(state.delay_ms),
    };
    let admission = state.admission(None);
    // The entry of one that waits comes into the index when its wait is over.
    let next = state
        .next_due_ms
        .filter(|_| !admission.waits() && state.next_start_ms() <= Some(now_ms));
    if let Some(expected_ms) = next {
        let earlier = (state.live.iter())
            .filter(|live| live.is_running() || (live.fire.trigger == Trigger::Schedule && !state.must_stay(live)));
        let holds = state.tracking.executions.iter().filter_map(Execution::holds_until_ms);
        match earlier.map(LiveFire::at_ms).chain(holds).min() {
            Some(at_ms) if must_wait(state, rules, expected_ms, clock) => due.waits_until_ms = Some(at_ms),
            _ => {
                let mut first = first_attempt(state, rules, expected_ms, clock);
                first.skip = why_skip(state, rules, &first, admission == Admission::Overlaps, clock);
                // Only a fire with an attempt counts as a run.
                let begun = state.begun + u64::from(first.skip.is_none());
                let table = rules.timetable.as_ref();
                let after_ms = first.fire.due_ms.max(state.moved_from_ms);
                first.next_due_ms =
                    table.and_then(|table| skip_spent_due_times(table, state, table.following(after_ms, begun)));
                due.attempts.push(first);
            }
        }
    }
    // A due time does not wait for those of the past that are repeated.
    due.attempts
        .sort_by_key(|attempt| (attempt.fire.trigger.is_aside(), attempt.not_before_ms));
    due
}

/// The calls to `on_result` that are due. They wait for no fire, and no fire waits for them.
pub fn due_results(state: &TaskState, now_ms: u64) -> DueNow {
    let is_due = |live: &&LiveFire| live.fire.trigger == Trigger::Result && live.at_ms() <= now_ms;
    let live = state.live.iter().filter(is_due);
    DueNow {
        attempts: live.map(|live| DueAttempt::of(live, state)).collect(),
        waits_until_ms: None,
    }
}

/// Whether the schedule is making up for each missed due time, and cannot start another fire beside those that wait for a retry. A due
/// time that was missed is not skipped for them.
fn must_wait(state: &TaskState, rules: &Rules, expected_ms: u64, clock: Clock) -> bool {
    is_each(state, rules, expected_ms, clock) && (rules.overlap == Overlap::Skip || state.waiting() >= LIVE_FIRES_MAX)
}

/// Whether this due time runs even if later ones have come.
fn is_each(state: &TaskState, rules: &Rules, due_ms: u64, clock: Clock) -> bool {
    (rules.misfire.policy == MisfirePolicy::All && due_ms < clock.firing_since_ms) || was_behind_replay(state, due_ms)
}

/// Whether the job of a backfill or a redrive has held up this due time.
fn was_behind_replay(state: &TaskState, due_ms: u64) -> bool {
    let mut replays = state
        .outcomes
        .iter()
        .filter(|ended| ended.fire.trigger.is_replay() && ended.attempts > 0);
    state.extract.has_exclusive_jobs && replays.any(|ended| ended.at_ms >= due_ms)
}

/// The time by which due times are judged: the wall clock without the delay of the task.
#[derive(Clone, Copy)]
struct Clock {
    firing_since_ms: u64,
    now_ms: u64,
}

fn first_attempt(state: &TaskState, rules: &Rules, expected_ms: u64, clock: Clock) -> DueAttempt {
    let Clock {
        firing_since_ms,
        now_ms,
    } = clock;
    let (due_ms, skipped) = match &rules.timetable {
        None => (expected_ms, Skipped::default()),
        Some(table) => {
            // A run that was brought forward stands for the due times up to the one that it replaces.
            let last_ms = expected_ms.max(state.moved_from_ms);
            let missed = table.missed(last_ms, now_ms.max(last_ms));
            if missed.skipped == 0
                || (is_each(state, rules, expected_ms, clock) && missed.skipped <= MISFIRES_FIRED_MAX)
            {
                (expected_ms, Skipped::default())
            } else {
                let skipped = split_skipped(table, expected_ms, missed.skipped, firing_since_ms);
                (missed.latest_ms, skipped)
            }
        }
    };
    let fire = FireKey::scheduled(due_ms);
    DueAttempt {
        fire,
        not_before_ms: state.start_ms(fire),
        expected_ms,
        skipped,
        skip: None,
        attempt: 1,
        run: state.dues_past + skipped.count() + 1,
        next_due_ms: None,
    }
}

/// Why a due time is skipped that has come. `has_earlier`: an earlier fire waits for another attempt, or a job is running.
fn why_skip(state: &TaskState, rules: &Rules, first: &DueAttempt, has_earlier: bool, clock: Clock) -> Option<Reason> {
    let due_ms = first.fire.due_ms;
    if due_ms != first.expected_ms
        && rules
            .timetable
            .as_ref()
            .is_some_and(|table| is_spent(table, state, due_ms))
    {
        return Some(Reason::Asked);
    }
    // The attempt of the earlier fire may have ended after this one was to start.
    let had_attempt = |outcome: &&Outcome| outcome.attempts > 0 && !outcome.fire.trigger.is_aside();
    let ended = state.outcomes.iter().rev().find(had_attempt);
    // While no node could fire, there was no other fire either.
    let was_missed = due_ms < clock.firing_since_ms || was_behind_replay(state, due_ms);
    let has_met = |ended: &Outcome| ended.fire.due_ms < due_ms && first.not_before_ms <= ended.at_ms;
    let is_overlap = has_earlier || (!was_missed && ended.is_some_and(has_met));
    let is_misfire = rules.misfire.policy == MisfirePolicy::Skip
        && due_ms < clock.firing_since_ms
        && clock.now_ms > due_ms.saturating_add(MISFIRE_MS_MIN);
    let is_late = rules
        .misfire
        .grace_ms
        .is_some_and(|grace_ms| clock.now_ms > due_ms.saturating_add(grace_ms));
    // A stored due time may be one that jitter delays beyond the end.
    let is_late =
        is_late || (!state.is_touched && rules.timetable.as_ref().is_some_and(|table| due_ms >= table.end_ms));
    if state.waiting() >= LIVE_FIRES_MAX || (rules.overlap == Overlap::Skip && is_overlap) {
        Some(Reason::Overlap)
    } else if is_misfire && rules.timetable.is_some() {
        Some(Reason::Misfire)
    } else {
        is_late.then_some(Reason::Grace)
    }
}

/// Divides `count` skipped due times, from `expected_ms` on, into misfires (before `firing_since_ms`) and overlaps.
fn split_skipped(table: &Timetable, expected_ms: u64, count: u64, firing_since_ms: u64) -> Skipped {
    if count == 0 || expected_ms >= firing_since_ms {
        let overlaps_from_ms = if count == 0 { 0 } else { expected_ms };
        return Skipped {
            misfires: 0,
            overlaps: count,
            overlaps_from_ms,
        };
    }
    let before = table.missed(expected_ms, firing_since_ms - 1);
    let misfires = (before.skipped + 1).min(count);
    let overlaps = count - misfires;
    let first_later = table.next_after(before.latest_ms).filter(|_| overlaps > 0);
    Skipped {
        misfires,
        overlaps,
        overlaps_from_ms: first_later.unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;
    use crate::task::{PauseState, Phase, Trigger};
    use xcron_schedule::{Cron, Rhythm, Series};

    const MINUTE: u64 = 60_000;

    /// Every five minutes.
    fn cron() -> Rules {
        let line = Cron::parse("*/5 * * * *", "UTC").expect("a good line");
        Rules {
            timetable: Some(Timetable::new(Rhythm::Single(Series::Cron(line)))),
            ..Rules::default()
        }
    }

    /// All due times passed while a node could fire.
    fn due(state: &TaskState, now_ms: u64) -> Vec<DueAttempt> {
        due_attempts(state, &cron(), 0, now_ms).attempts
    }

    fn live(due_ms: u64, retry_ms: u64) -> LiveFire {
        let phase = Phase::Retrying {
            at_ms: retry_ms,
            reason: Reason::Http(500),
            is_sent: true,
        };
        LiveFire {
            fire: FireKey::scheduled(due_ms),
            run: 1,
            attempts: 2,
            phase,
        }
    }

    #[test]
    fn no_attempt_is_early() {
        let state = TaskState::new(5 * MINUTE, Target([0; 16]));
        assert_eq!(due(&state, 5 * MINUTE - 1), vec![]);
    }

    #[test]
    fn a_one_shot_fires_late() {
        let state = TaskState::new(5 * MINUTE, Target([0; 16]));
        let attempts = due_attempts(&state, &Rules::default(), 400 * MINUTE, 500 * MINUTE).attempts;
        let only = attempts[0];
        assert_eq!(
            (
                only.fire.due_ms,
                only.skipped.count(),
                only.attempt,
                only.run,
                only.next_due_ms
            ),
            (5 * MINUTE, 0, 1, 1, None)
        );
    }

    #[test]
    fn a_cron_task_fires_its_latest_missed_due_and_skips_the_rest() {
        let state = TaskState {
            dues_past: 7,
            ..TaskState::new(5 * MINUTE, Target([0; 16]))
        };
        let only = due(&state, 22 * MINUTE)[0];
        assert_eq!(
            (only.expected_ms, only.fire.due_ms, only.skipped.count(), only.run),
            (5 * MINUTE, 20 * MINUTE, 3, 11)
        );
        assert_eq!(only.next_due_ms, Some(25 * MINUTE));
    }

    #[test]
    fn the_schedule_goes_on_after_the_due_that_a_client_has_moved() {
        // From 10 to 5:30 and a second.
        let state = TaskState {
            is_touched: true,
            moved_from_ms: 10 * MINUTE,
            ..TaskState::new(331_000, Target([0; 16]))
        };
        assert_eq!(due(&state, 6 * MINUTE)[0].next_due_ms, Some(15 * MINUTE));
    }

    #[test]
    fn missed_dues_are_divided_into_misfires_and_overlaps() {
        let state = TaskState::new(5 * MINUTE, Target([0; 16]));
        // 5, 10 and 15 are skipped, 20 is fired. The node could fire from `since` on.
        let skipped = |since| due_attempts(&state, &cron(), since, 22 * MINUTE).attempts[0].skipped;
        let expected = |misfires, overlaps, overlaps_from_ms| Skipped {
            misfires,
            overlaps,
            overlaps_from_ms,
        };
        assert_eq!(skipped(0), expected(0, 3, 5 * MINUTE));
        assert_eq!(skipped(5 * MINUTE), expected(0, 3, 5 * MINUTE));
        assert_eq!(skipped(5 * MINUTE + 1), expected(1, 2, 10 * MINUTE));
        assert_eq!(skipped(10 * MINUTE), expected(1, 2, 10 * MINUTE));
        assert_eq!(skipped(15 * MINUTE), expected(2, 1, 15 * MINUTE));
        assert_eq!(skipped(15 * MINUTE + 1), expected(3, 0, 0));
        assert_eq!(skipped(21 * MINUTE), expected(3, 0, 0));
        let nothing = due_attempts(&state, &cron(), 5 * MINUTE, 6 * MINUTE).attempts[0].skipped;
        assert_eq!(nothing, Skipped::default());
    }

    #[test]
    fn retries_and_the_next_due_are_independent() {
        let state = TaskState {
            live: vec![live(5 * MINUTE, 6 * MINUTE)],
            dues_past: 1,
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        assert_eq!(due(&state, 6 * MINUTE - 1), vec![]);
        let seen = |state: &TaskState, now_ms| -> Vec<_> {
            let due = due(state, now_ms);
            due.iter()
                .map(|a| (a.fire.due_ms, a.attempt, a.not_before_ms))
                .collect()
        };
        assert_eq!(
            seen(&state, 10 * MINUTE),
            [(5 * MINUTE, 3, 6 * MINUTE), (10 * MINUTE, 1, 10 * MINUTE)]
        );
        let state = TaskState {
            live: vec![live(MINUTE, 6 * MINUTE), live(5 * MINUTE, 11 * MINUTE)],
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        let attempts = seen(&state, 12 * MINUTE);
        let order: Vec<_> = attempts.into_iter().map(|(due_ms, ..)| due_ms / MINUTE).collect();
        assert_eq!(
            order,
            [1, 10, 5],
            "a due does not wait behind retries that come after it"
        );
    }

    #[test]
    fn at_the_limit_of_waiting_fires_the_next_due_is_skipped() {
        let live: Vec<_> = (0..LIVE_FIRES_MAX as u64)
            .map(|n| live(n * MINUTE, 60 * MINUTE))
            .collect();
        let state = TaskState {
            live,
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        let only = due(&state, 10 * MINUTE)[0];
        assert_eq!((only.fire.due_ms, only.skip), (10 * MINUTE, Some(Reason::Overlap)));
        let state = TaskState {
            live: state.live[1..].to_vec(),
            ..state
        };
        assert_eq!(due(&state, 10 * MINUTE)[0].skip, None);
    }

    #[test]
    fn each_missed_due_time_is_made_up_for_even_if_the_target_fails() {
        let live: Vec<_> = (0..LIVE_FIRES_MAX as u64)
            .map(|n| live(n * MINUTE, (60 + n) * MINUTE))
            .collect();
        let state = TaskState {
            live,
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        let mut rules = cron();
        rules.misfire.policy = MisfirePolicy::All;
        let due = |since| due_attempts(&state, &rules, since, 31 * MINUTE);
        assert_eq!(
            (due(30 * MINUTE).attempts, due(30 * MINUTE).waits_until_ms),
            (vec![], Some(60 * MINUTE))
        );
        assert_eq!(due(0).attempts[0].skip, Some(Reason::Overlap), "it was not missed");
    }

    #[test]
    fn missed_dues_follow_the_policy() {
        let state = TaskState::new(5 * MINUTE, Target([0; 16]));
        let first = |misfire: Misfire, since: u64| {
            let rules = Rules { misfire, ..cron() };
            let first = due_attempts(&state, &rules, since, 22 * MINUTE).attempts[0];
            (
                first.fire.due_ms / MINUTE,
                first.skipped.count(),
                first.next_due_ms.map(|at| at / MINUTE),
                first.skip,
            )
        };
        let with = |policy| Misfire { policy, grace_ms: None };
        assert_eq!(first(with(MisfirePolicy::All), 21 * MINUTE), (5, 0, Some(10), None));
        assert_eq!(
            first(with(MisfirePolicy::Skip), 21 * MINUTE),
            (20, 3, Some(25), Some(Reason::Misfire))
        );
        assert_eq!(
            first(with(MisfirePolicy::Skip), 20 * MINUTE),
            (20, 3, Some(25), None),
            "it was not missed"
        );
        let rules = Rules {
            misfire: with(MisfirePolicy::Skip),
            ..cron()
        };
        let moved = |late_ms| due_attempts(&state, &rules, 5 * MINUTE + 1, 5 * MINUTE + late_ms).attempts[0].skip;
        assert_eq!(moved(MISFIRE_MS_MIN), None, "the leadership has only moved");
        assert_eq!(moved(MISFIRE_MS_MIN + 1), Some(Reason::Misfire));
        let grace = |grace_ms| Misfire {
            grace_ms: Some(grace_ms),
            ..Misfire::default()
        };
        assert_eq!(first(grace(2 * MINUTE), 0).3, None);
        assert_eq!(first(grace(2 * MINUTE - 1), 0).3, Some(Reason::Grace));
        let once = Rules {
            misfire: grace(MINUTE),
            ..Rules::default()
        };
        assert_eq!(
            due_attempts(&state, &once, 0, 7 * MINUTE).attempts[0].skip,
            Some(Reason::Grace)
        );
    }

    #[test]
    fn a_due_beside_an_earlier_fire_follows_the_policy() {
        let state = TaskState {
            live: vec![live(5 * MINUTE, 12 * MINUTE)],
            dues_past: 1,
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        let with = |overlap| {
            let mut state = state.clone();
            state.extract.is_queued = overlap == Overlap::QueueOne;
            due_attempts(&state, &Rules { overlap, ..cron() }, 0, 10 * MINUTE)
        };
        assert_eq!(with(Overlap::Allow).attempts[0].skip, None);
        assert_eq!(with(Overlap::Skip).attempts[0].skip, Some(Reason::Overlap));
        assert_eq!(
            with(Overlap::QueueOne),
            DueNow::default(),
            "it comes when that one has ended"
        );
    }

    #[test]
    fn the_last_run_has_no_next_due() {
        let mut rules = cron();
        rules.timetable.as_mut().expect("periodic").runs_max = 2;
        let next = |begun| {
            let state = TaskState {
                begun,
                ..TaskState::new(5 * MINUTE, Target([0; 16]))
            };
            due_attempts(&state, &rules, 0, 5 * MINUTE).attempts[0].next_due_ms
        };
        assert_eq!([0, 1].map(next), [Some(10 * MINUTE), None]);
        rules.misfire.grace_ms = Some(1);
        let state = TaskState {
            begun: 1,
            ..TaskState::new(5 * MINUTE, Target([0; 16]))
        };
        let skipped = due_attempts(&state, &rules, 0, 6 * MINUTE).attempts[0];
        assert_eq!(
            (skipped.skip, skipped.next_due_ms),
            (Some(Reason::Grace), Some(10 * MINUTE)),
            "it was no run"
        );
    }

    /// A delay moves the starts, and nothing else: what happens is what would happen that much earlier without it.
    #[test]
    fn a_delayed_task_is_judged_by_the_start_of_its_fires() {
        let delay_ms = 3 * MINUTE;
        let state = TaskState::new(5 * MINUTE, Target([0; 16]));
        let delayed = TaskState {
            delay_ms,
            ..state.clone()
        };
        let policies = MisfirePolicy::ALL.map(|(_, policy)| policy);
        for (since, now, policy) in
            (0..30).flat_map(|since| (since..40).map(move |now| (since, now, policies[now % 3])))
        {
            let (since, now) = (since as u64 * MINUTE, now as u64 * MINUTE);
            let misfire = Misfire {
                policy,
                grace_ms: Some(4 * MINUTE),
            };
            let rules = Rules { misfire, ..cron() };
            let mut expected = due_attempts(&state, &rules, since, now);
            for attempt in &mut expected.attempts {
                attempt.not_before_ms += delay_ms;
            }
            let found = due_attempts(&delayed, &rules, since + delay_ms, now + delay_ms);
            assert_eq!(found, expected, "{since} {now}");
        }
        assert_eq!(due(&delayed, 8 * MINUTE - 1), vec![]);
        assert_eq!(due(&delayed, 8 * MINUTE)[0].fire.due_ms, 5 * MINUTE);
    }

    #[test]
    fn a_pause_holds_all_but_manual_fires() {
        let fire = FireKey {
            due_ms: 7 * MINUTE,
            trigger: Trigger::Manual,
            number: 1,
        };
        let manual = LiveFire {
            fire,
            run: 0,
            attempts: 0,
            phase: Phase::Queued { at_ms: 7 * MINUTE },
        };
        let pause = PauseState {
            at_ms: 0,
            until_ms: None,
            note: String::new(),
        };
        let state = TaskState {
            live: vec![live(5 * MINUTE, 6 * MINUTE), manual],
            pause: Some(pause),
            ..TaskState::new(10 * MINUTE, Target([0; 16]))
        };
        let due = due(&state, 12 * MINUTE);
        assert_eq!(due.iter().map(|attempt| attempt.fire).collect::<Vec<_>>(), [fire]);
    }
}
