//! I42: while a calendar changes, no run of its tasks is lost, doubled or put into the past.
//!
//! A run is its task's date and a time of day. From the writes follow the days on which it can be due, without code of the product.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::task::TaskState;

use crate::history::calendars::{Choice, MINUTES, STEP_SECS, TASKS, Write};
use crate::history::{Attempt, START_WALL_MS, Violation, task_id};
use crate::invariants::facts::{Run, broken, describe_attempt, due, wall_ms};

/// The invariant.
pub const NAME: &str = "I42 calendar runs";

const DAY_MS: u64 = 86_400_000;
/// A group applies a change this long after it has got it.
const DELAY_US: u64 = 1_000_000;
/// A due time is overdue after this long.
const LATE_MS: u64 = 30_000;

/// Checks each task of the calendar.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = TASKS.iter().filter_map(|(id, date, choice)| {
        let (spec, state) = run.stored.get(&task_id(id)?.key().0)?;
        let attempts: Vec<&Attempt> = run
            .history
            .attempts
            .iter()
            .filter(|attempt| attempt.task == *id)
            .collect();
        let days = |time_ms| possible_days(run, (*date, *choice), time_ms);
        let what = wrong(run, &attempts, spec.as_ref()?.created_ms, state, days)?;
        Some(broken(
            NAME,
            id,
            format!("{what}; the writes: {:?}", run.history.calendar),
        ))
    });
    wrong.collect()
}

fn wrong(
    run: &Run<'_>,
    attempts: &[&Attempt],
    created_ms: u64,
    state: &TaskState,
    days: impl Fn(u64) -> BTreeSet<Option<i64>>,
) -> Option<String> {
    let split = |due_ms: u64| (((due_ms - START_WALL_MS) / DAY_MS).cast_signed(), due_ms % DAY_MS);
    let mut first_attempts: BTreeMap<u64, &Attempt> = BTreeMap::new();
    for attempt in attempts {
        let (day, time_ms) = split(attempt.due_ms);
        let first = first_attempts.entry(time_ms).or_insert(attempt);
        if first.fire_id != attempt.fire_id {
            return Some(format!(
                "one run has two ids: {}, and {}",
                describe_attempt(first),
                describe_attempt(attempt)
            ));
        }
        if !days(time_ms).contains(&Some(day)) {
            return Some(format!(
                "it is due on one of the days {:?}: {}",
                days(time_ms),
                describe_attempt(attempt)
            ));
        }
    }
    let next_ms = state.next_due_ms.unwrap_or(u64::MAX);
    // The run may end before the last outcome is recorded.
    let is_recorded = |first: &&Attempt| first.due_ms != next_ms || first.at_us + 1_000_000 < run.history.ended_us;
    // Later ones belong to another month.
    if let (day @ 0..=3, time_ms) = split(next_ms)
        && (!days(time_ms).contains(&Some(day)) || first_attempts.get(&time_ms).is_some_and(is_recorded))
    {
        return Some(format!(
            "the next run is {}, but it has run or is due on one of the days {:?}",
            due(next_ms),
            days(time_ms)
        ));
    }
    if next_ms.saturating_add(LATE_MS + run.history.skew_ms_max) < wall_ms(run.history.ended_us) {
        return Some(format!("{} still waits", due(next_ms)));
    }
    let is_missing = |time_ms: &u64| {
        let due_ms = |day: Option<i64>| Some(START_WALL_MS + u64::try_from(day?).ok()? * DAY_MS + time_ms);
        let is_passed = |day| due_ms(day).is_some_and(|due_ms| created_ms < due_ms && due_ms < next_ms);
        let is_open = state.live.iter().any(|live| live.fire.due_ms % DAY_MS == *time_ms);
        days(*time_ms).into_iter().all(is_passed) && !first_attempts.contains_key(time_ms) && !is_open
    };
    let missing: Vec<u64> = (0..MINUTES * 60 / STEP_SECS)
        .map(|step| step * STEP_SECS * 1_000)
        .filter(is_missing)
        .collect();
    // A run that was too late is recorded as skipped.
    (missing.len() as u64 > state.counts.skipped)
        .then(|| format!("the runs at {missing:?} ms after midnight are lost: {state:?}"))
}

/// The days on which the run at this time of day may be due after all writes. `None` stands for not at all.
fn possible_days(run: &Run<'_>, task: (i64, Choice), time_ms: u64) -> BTreeSet<Option<i64>> {
    let (writes, error_us, at_us) = (&run.history.calendar, run.clock_error_us(), time_ms * 1_000);
    let mut days = BTreeSet::from([writes.first().and_then(|write| day_under(write, task))]);
    // A write without a response may wait in a paused node, and land after the next one.
    let overtaken =
        |index: usize| Some((index + 1, &writes[index - 1])).filter(|(_, write)| write.confirmed_us.is_none());
    for (index, write) in (1..writes.len())
        .flat_map(|index| [Some((index, &writes[index])), overtaken(index)])
        .flatten()
    {
        let settled_us = writes[index..].iter().find_map(|later| later.confirmed_us);
        // The last day that has passed for this run when the write takes effect: yesterday, or today.
        let may_precede = write.from_us < at_us + error_us;
        let may_follow = settled_us.is_none_or(|settled_us| settled_us + DELAY_US + error_us >= at_us);
        let passed = [may_precede.then_some(-1), may_follow.then_some(0)];
        let new = day_under(write, task);
        let after = |old: Option<i64>, passed: i64| {
            if [old, new].iter().flatten().any(|day| *day <= passed) {
                old
            } else {
                new
            }
        };
        let changed = days
            .iter()
            .flat_map(|old| passed.into_iter().flatten().map(|passed| after(*old, passed)));
        // A group may never get a version that it has not confirmed.
        days = changed
            .chain(days.iter().copied().filter(|_| write.confirmed_us.is_none()))
            .collect();
    }
    days
}

fn day_under(write: &Write, (date, choice): (i64, Choice)) -> Option<i64> {
    let is_business = |day: &i64| !write.holidays.contains(day);
    match choice {
        Choice::Skip => Some(date).filter(is_business),
        Choice::Next | Choice::First => (date..=2).find(is_business),
        Choice::Previous => (-2..=date).rev().find(is_business),
    }
}
