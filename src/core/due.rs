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
    /// Whether `overlap` is `allow` because a client has asked for it, and not as the original API's policy.
    pub is_concurrent: bool,
}

impl Rules {
    pub fn of(task: &Task) -> Result<Self, CronError> {
        let definition = &task.definition;
        Ok(Self {
            timetable: task.timetable()?,
            misfire: definition.misfire,
            overlap: definition.overlap,
            is_concurrent: definition.allows_concurrent_runs(),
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
        firing_since_ms: firing_since_ms.max(state.imported_ms).saturating_sub(state.delay_ms),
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
            Some(at_ms) if must_wait(state, rules, admission, expected_ms, clock) => due.waits_until_ms = Some(at_ms),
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

/// Whether the schedule runs each due time, and cannot start another fire beside those that are unfinished. The due time
/// then waits instead of being skipped.
fn must_wait(state: &TaskState, rules: &Rules, admission: Admission, expected_ms: u64, clock: Clock) -> bool {
    let must_run = rules.is_concurrent || is_each(state, rules, expected_ms, clock);
    let would_overlap = rules.overlap == Overlap::Skip && admission == Admission::Overlaps;
    must_run && (would_overlap || state.waiting() >= LIVE_FIRES_MAX)
}

/// Whether this due time runs even if later ones have come.
fn is_each(state: &TaskState, rules: &Rules, due_ms: u64, clock: Clock) -> bool {
    let was_missed = due_ms < clock.firing_since_ms;
    let is_asked_for = match rules.misfire.policy {
        MisfirePolicy::All => was_missed || rules.overlap != Overlap::Skip,
        MisfirePolicy::Latest | MisfirePolicy::Skip => !was_missed && rules.is_concurrent,
    };
    is_asked_for || was_behind_replay(state, due_ms)
}

/// Whether the job of a backfill or a redrive has held up this due time.
fn was_behind_replay(state: &TaskState, due_ms: u64) -> bool {
    let mut replays = state
        .outcomes
        .iter()
        .filter(|ended| ended.fire.trigger.is_replay() && ended.attempts > 0);
    state.definition_summary.has_exclusive_jobs && replays.any(|ended| ended.at_ms >= due_ms)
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
            let mut missed = table.missed(last_ms, now_ms.max(last_ms));
            // Misfires give way only to the latest misfire, because each due time after them runs by itself.
            if rules.is_concurrent && last_ms < firing_since_ms && firing_since_ms <= missed.latest_ms {
                missed = table.missed(last_ms, firing_since_ms - 1);
            }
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
    let is_misfire =
        rules.misfire.policy == MisfirePolicy::Skip && clock.now_ms > due_ms.saturating_add(MISFIRE_MS_MIN);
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
mod tests;
