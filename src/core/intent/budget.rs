//! Refuses schedules and requests for which finding the due times takes too many search steps.

use crate::form::schedule::{ScheduleError, find_first_due};
use crate::task::{Bounds, Task};
use xcron_schedule::{Rhythm, Timetable, steps};
use xcron_types::limits::{REPLAYS_MAX, REQUEST_STEPS_MAX, SCHEDULE_STEPS_MAX};

/// Like [`find_first_due`], for a schedule that is not stored yet. Rejects the schedule if validating it and finding its
/// first two due times exceeds one budget of search steps.
pub fn first_due_of_new(timetable: Option<&Timetable>, bounds: &Bounds, after_ms: u64) -> Result<u64, String> {
    find_first_due_of_new(timetable, bounds, after_ms).map_err(|error| error.to_string())
}

/// Finds the first due time after `after_ms` of a schedule that a client has just submitted. Rejects a schedule whose
/// due times are too expensive to compute, meaning that the search takes more than [`SCHEDULE_STEPS_MAX`] steps.
pub(super) fn find_first_due_of_new(
    timetable: Option<&Timetable>,
    bounds: &Bounds,
    after_ms: u64,
) -> Result<u64, ScheduleError> {
    let result = steps::within(SCHEDULE_STEPS_MAX, || {
        let due_ms = find_first_due(timetable, bounds, after_ms)?;

        // If the schedule is more than a single expression or interval, its first due time may be cheap to find and
        // later ones expensive. Search for the second one too, only to count its steps.
        if let Some(timetable) = timetable
            && !matches!(timetable.rhythm, Rhythm::Single(_))
        {
            let runs_begun = 1;
            let _second_due_ms = timetable.following(due_ms, runs_begun);
        }
        Ok(due_ms)
    });

    // `steps::within` returns `None` if the search ran out of steps.
    result.unwrap_or(Err(ScheduleError::TooManySteps))
}

/// The due times that a backfill of this range would run. Returns up to one more than the limit, so that the caller can
/// detect an oversized range.
pub fn dues_to_backfill(task: &Task, from_ms: u64, to_ms: u64) -> Result<Vec<u64>, String> {
    if task.definition.schedule.is_fixed_delay() {
        return Err("a backfill cannot be combined with `schedule.fixed_delay`, whose runs have no set times: run the task instead".to_owned());
    }

    match steps::within(REQUEST_STEPS_MAX, || search_past_dues(task, from_ms, to_ms)) {
        Some(result) => result,
        None => Err(too_many_steps("use a shorter time range")),
    }
}

fn search_past_dues(task: &Task, from_ms: u64, to_ms: u64) -> Result<Vec<u64>, String> {
    let mut dues = task
        .dues_between(from_ms, to_ms, REPLAYS_MAX + 1)
        .map_err(|error| error.to_string())?;
    dues.extend(in_hindsight(task, from_ms, to_ms).unwrap_or_default());

    dues.sort_unstable();
    dues.dedup();
    dues.truncate(REPLAYS_MAX + 1);
    Ok(dues)
}

/// The due times in the range as if the current calendar had always applied. This lets a backfill run a day whose
/// holiday was removed too late. `None` if that cannot add any run.
fn in_hindsight(task: &Task, from_ms: u64, to_ms: u64) -> Option<Vec<u64>> {
    let mut table = task.timetable().ok()??;
    table.rhythm = Rhythm::Business(Box::new(table.business()?.in_hindsight()?));
    let dues = std::iter::successors(table.next_between(from_ms.saturating_sub(1), to_ms), |due_ms| {
        table.next_between(*due_ms, to_ms)
    });
    Some(dues.take(REPLAYS_MAX + 1).collect())
}

/// The error message for a request whose schedule searches exceed [`REQUEST_STEPS_MAX`].
pub fn too_many_steps(advice: &str) -> String {
    format!("finding these runs takes more than {REQUEST_STEPS_MAX} steps: {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::Exclusion;
    use crate::task::testing::{cron, task};
    use xcron_types::instant::instant_ms;

    #[test]
    fn a_backfill_has_one_budget_for_all_its_due_times() {
        let mut leap_days = cron("0 9 * * *", "http://h/");
        let lines = ["* * * 1,3-12 *", "* * 1-28 * *", "* * L-1 * *"];
        let exclusion = |line: &&str| Exclusion::Cron {
            expression: (*line).to_owned(),
            timezone: "Europe/Berlin".to_owned(),
        };
        leap_days.bounds.exclude = lines.iter().cycle().take(30).map(exclusion).collect();
        let at = |year: u32| instant_ms(&format!("{year}-01-01T00:00:00Z")).expect("an instant");
        let until = |year| dues_to_backfill(&task("t", leap_days.clone()), at(2000), at(year));
        assert_eq!(until(2010).map(|dues| dues.len()), Ok(3));
        assert_eq!(until(2400), Err(too_many_steps("use a shorter time range")));
    }
}
