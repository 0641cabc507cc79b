//! Recognises an edit that has made a task's schedule coarser than its period, such as a daily clearing whose cron
//! expression became monthly by a typo. No period is lost, but each waits for weeks without being due.

use std::iter::successors;

use crate::features::periods::dates::Dates;
use crate::task::{Life, Outcome, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_schedule::steps;

/// The number of gaps between due times whose median is judged, so that weekends and holidays do not count.
const SAMPLED_GAPS: usize = 7;

/// Runs that end less than this far apart were started by one due time.
fn same_due_ms(unit: Unit) -> u64 {
    if unit == Unit::Hour {
        30 * 60_000
    } else {
        12 * 3_600_000
    }
}

/// Detects an edit that has made the task due less often than once per period, probably by mistake.
///
/// Returns the usual number of periods for each due time: for example 7, if a task with daily periods now has a weekly
/// schedule. Returns `None` if there is no sign of such an edit.
pub fn coarsened(task: &Task, state: &TaskState) -> Option<usize> {
    let unit = state.ledger.as_ref()?.unit;
    let is_unedited = state.revision == 1;
    if state.life != Life::Pending || is_unedited || is_schedule_probably_intended(state, unit) {
        return None;
    }

    // Searching the schedule can be expensive, so give up after a few steps.
    let next_due_ms = state.next_due_ms?;
    let periods_per_due_time = steps::quickly(|| median_periods_per_due_time(task, next_due_ms)).flatten()?;

    (periods_per_due_time > 1).then_some(periods_per_due_time)
}

/// Whether the task's history suggests that its schedule is no mistake. That is so if the task has already run on this
/// schedule, or if its earlier schedule was coarse too.
fn is_schedule_probably_intended(state: &TaskState, unit: Unit) -> bool {
    let is_period_run = |run: &&Outcome| run.attempts > 0 && run.fire.trigger.period().is_some();
    let period_runs = state.outcomes.iter().filter(is_period_run);
    let scheduled_runs: Vec<&Outcome> = period_runs.filter(|run| run.fire.trigger.is_scheduled()).collect();

    let has_run_since_edit = scheduled_runs.last().is_some_and(|run| run.revision == state.revision);
    has_run_since_edit || usually_ran_several_periods_at_once(&scheduled_runs, unit)
}

/// Whether `runs` show that the schedule was coarse already, so that each due time started several periods in a row.
///
/// Outcomes do not record which due time started them, so the test is whether at least half of the gaps between them
/// are short.
fn usually_ran_several_periods_at_once(runs: &[&Outcome], unit: Unit) -> bool {
    let gaps_ms = runs.windows(2).map(|pair| pair[0].at_ms.abs_diff(pair[1].at_ms));
    let short_gaps = gaps_ms.filter(|gap_ms| *gap_ms < same_due_ms(unit)).count();
    short_gaps > 0 && 2 * short_gaps >= runs.len() - 1
}

/// The median number of periods between consecutive due times, over the next few due times from `first_due_ms` on.
fn median_periods_per_due_time(task: &Task, first_due_ms: u64) -> Option<usize> {
    let dates = Dates::of(task)?;
    let timetable = dates.timetable.as_ref()?;
    let due_times = successors(Some(first_due_ms), |due_ms| timetable.next_after(*due_ms)).take(SAMPLED_GAPS + 1);
    let period_indexes: Vec<u32> = due_times.map(|due_ms| dates.period_at(due_ms)).collect();

    // Periods that the task's calendar excludes, such as holidays, do not count.
    let count_periods = |after: u32, last: u32| (after + 1..=last).filter(|index| dates.is_in_calendar(*index)).count();
    let mut counts: Vec<usize> = period_indexes
        .windows(2)
        .map(|pair| count_periods(pair[0], pair[1]))
        .collect();

    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}
