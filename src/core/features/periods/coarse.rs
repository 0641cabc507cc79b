//! Recognises an edit that has made a task's schedule coarser than its period, such as a daily clearing whose cron
//! expression became monthly by a typo. No period is lost, but each waits for weeks without being due.

use std::iter::successors;

use crate::features::periods::dates::Dates;
use crate::task::{Life, Outcome, Task, TaskState};
use xcron_schedule::steps;

/// The number of gaps between due times whose median is judged, so that weekends and holidays do not count.
const SAMPLED_GAPS: usize = 7;
/// Runs that end this close together were started by one due time.
const SAME_DUE_MS: u64 = 12 * 3_600_000;

/// Detects an edit that has made the task due less often than once per period. Returns the usual number of periods for
/// each due time: for example 7, if a task with daily periods now has a weekly schedule.
///
/// `None` if the schedule keeps up with the periods. Also `None` if the coarse schedule looks intended, because the
/// task has run since the edit, or ran several periods at once before it.
pub fn coarsened(task: &Task, state: &TaskState) -> Option<usize> {
    let is_unedited = state.revision == 1;
    if state.life != Life::Pending || state.ledger.is_none() || is_unedited {
        return None;
    }

    let is_period_run = |run: &&Outcome| run.attempts > 0 && run.fire.trigger.period().is_some();
    let runs = state.outcomes.iter().filter(is_period_run);
    let scheduled: Vec<&Outcome> = runs.filter(|run| run.fire.trigger.is_scheduled()).collect();
    let has_run_since_edit = scheduled.last().is_some_and(|run| run.revision == state.revision);

    if has_run_since_edit || usually_ran_several_periods_at_once(&scheduled) {
        return None;
    }

    // Give up if the schedule takes too many steps to search.
    let median = steps::quickly(|| median_periods_per_due_time(task, state.next_due_ms?))?;
    median.filter(|periods| *periods > 1)
}

/// Whether `runs` show that the schedule was coarse already, so that each due time started several periods in a row.
///
/// Outcomes do not record which due time started them, so the test is whether at least half of the gaps between them
/// are short.
fn usually_ran_several_periods_at_once(runs: &[&Outcome]) -> bool {
    let gaps_ms = runs.windows(2).map(|pair| pair[0].at_ms.abs_diff(pair[1].at_ms));
    let short_gaps = gaps_ms.filter(|gap_ms| *gap_ms < SAME_DUE_MS).count();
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
