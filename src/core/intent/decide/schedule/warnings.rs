//! Warns the client about the runs that a schedule edit cancels, adds or drops.

use crate::features::periods::notes;
use crate::intent::decide::schedule::{NextDuePlan, ScheduleEdit};
use crate::op::tracking::NextDue;
use crate::task::{Definition, FireKey, TaskState};
use xcron_schedule::local_time;

const HOUR_MS: u64 = 3_600_000;
/// The shortest day, when the clocks go forward.
const DAY_MS_MIN: u64 = 23 * HOUR_MS;
/// The longest day, when the clocks go back.
const DAY_HOURS_MAX: u64 = 25;
/// Maximum number of cancelled runs that a note lists.
const RUNS_NAMED: usize = 5;

impl ScheduleEdit<'_> {
    /// Collects the warnings for the client about runs that this edit cancels, adds or drops.
    pub(super) fn warnings(&self, plan: NextDuePlan, cancelled: &[FireKey], definition: &Definition) -> Vec<String> {
        let add_advice = |note: String| with_advice(note, definition);
        let warnings = [
            self.warn_of_cancelled_runs(cancelled),
            self.warn_of_two_runs_on_one_date(plan).map(add_advice),
            self.warn_of_dropped_run(plan).map(add_advice),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Builds the warning that lists the due times of the first few `cancelled` runs. `None` if there are none.
    fn warn_of_cancelled_runs(&self, cancelled: &[FireKey]) -> Option<String> {
        let runs = match cancelled.len() {
            0 => return None,
            1 => "the open run".to_owned(),
            count => format!("{count} open runs"),
        };

        let named = cancelled.iter().take(RUNS_NAMED);
        let times: Vec<_> = named.map(|fire| self.time(fire.due_ms)).collect();
        let more = if cancelled.len() > RUNS_NAMED { ", ..." } else { "" };
        Some(format!(
            "This edit cancels {runs} due at {}{more}. A cancelled run is an open failure until you retry or resolve it.",
            times.join(", ")
        ))
    }

    /// Warns if a task that ran at most daily gets a second run on the date of its next due time.
    ///
    /// For example, moving a daily task from 02:00 to 23:00 at noon runs it twice that day.
    fn warn_of_two_runs_on_one_date(&self, plan: NextDuePlan) -> Option<String> {
        let due_ms = plan.new_due_ms;
        let other_ms = self.other_due_on_same_date(due_ms, self.queued_due_ms(plan))?;
        if !self.was_daily_or_rarer() {
            return None;
        }

        let first = self.time(other_ms.min(due_ms));
        let second = self.time(other_ms.max(due_ms));
        Some(format!(
            "This edit gives one date two runs: at {first} and at {second}. If one is enough, skip the next run."
        ))
    }

    /// Finds another due time on the same date as `due_ms`, the task's next due time after the edit. `queued_ms` is an
    /// old due time that the edit turns into a run.
    fn other_due_on_same_date(&self, due_ms: u64, queued_ms: Option<u64>) -> Option<u64> {
        let previous_ms = self.latest_past_due_ms().max(queued_ms);
        let skipped_or_run_early = self.state.tracking.spent_due_times.iter().copied();
        let following_ms = match &self.new_timetable {
            Some(new) if due_ms != TaskState::NO_DUE => new.next_after(self.later_of_due_and_original_ms(due_ms)),
            _ => None,
        };

        let mut candidates_ms = previous_ms.into_iter().chain(skipped_or_run_early).chain(following_ms);
        candidates_ms.find(|&other_ms| other_ms != due_ms && self.date(other_ms) == self.date(due_ms))
    }

    /// The task's latest due time that has come, if it has had any.
    fn latest_past_due_ms(&self) -> Option<u64> {
        // The state remembers only the latest outcomes, so ask the old schedule too.
        let was_ever_due = self.state.dues_past > 0;
        let from_schedule_ms = match &self.old_timetable {
            Some(old) if was_ever_due => old.previous(self.now_ms + 1),
            _ => None,
        };
        self.state.latest_due_ms().max(from_schedule_ms)
    }

    /// Warns if the edit cancels the next run, and that run was moved by a client or was the only one on its date.
    fn warn_of_dropped_run(&self, plan: NextDuePlan) -> Option<String> {
        if plan.old_due_treatment != NextDue::Cancel {
            return None;
        }
        let dropped_ms = self.old_position.next_due_ms?;

        if self.old_position.is_next_run_moved() {
            let time = self.time(dropped_ms);
            return Some(format!("This edit drops the run that was moved to {time}."));
        }
        self.warn_of_date_without_run(dropped_ms, plan.new_due_ms)
    }

    /// Warns if a task that ran at most daily has no run left on the date of `dropped_ms`, a due time that the edit
    /// drops. `new_due_ms` is the task's next due time after the edit.
    fn warn_of_date_without_run(&self, dropped_ms: u64, new_due_ms: u64) -> Option<String> {
        let date = self.date(dropped_ms);
        if !self.was_daily_or_rarer() {
            return None;
        }

        let mut new_due_times = self.sample_new_due_times_around(dropped_ms).chain([new_due_ms]);
        if new_due_times.any(|due_ms| self.date(due_ms) == date) {
            return None;
        }
        Some(format!(
            "This edit leaves {date} without a run: one was due at {}. If it is needed, run the task that day.",
            self.time(dropped_ms)
        ))
    }

    /// The new schedule's future due times from a day before `at_ms` until at least a day after it, one per hour at
    /// most. That finds every date that has a run, however frequent the schedule is.
    fn sample_new_due_times_around(&self, at_ms: u64) -> impl Iterator<Item = u64> {
        let from_ms = self.now_ms.max(at_ms.saturating_sub(DAY_HOURS_MAX * HOUR_MS));

        (0..2 * DAY_HOURS_MAX).filter_map(move |hour| {
            let start_ms = from_ms + hour * HOUR_MS;
            let timetable = self.new_timetable.as_ref()?;
            timetable.next_between(start_ms, start_ms + HOUR_MS + 1)
        })
    }

    fn was_daily_or_rarer(&self) -> bool {
        let Some(old) = &self.old_timetable else { return false };
        if self.has_fixed_delay {
            return false;
        }

        let next_ms = old.next_after(self.now_ms);
        let gap_ms = next_ms.and_then(|due_ms| old.shortest_gap_ms(due_ms));
        gap_ms.is_none_or(|gap_ms| gap_ms >= DAY_MS_MIN)
    }

    fn time(&self, at_ms: u64) -> String {
        local_time(at_ms, self.timezone)
    }

    fn date(&self, at_ms: u64) -> String {
        self.time(at_ms).chars().take("2000-01-01".len()).collect()
    }
}

/// Adds the advice to use `period` to a note about dates, if the task's callback names a date.
fn with_advice(note: String, definition: &Definition) -> String {
    if notes::sends_formatted_due_date(definition) {
        format!("{note} {}", notes::ADVICE)
    } else {
        note
    }
}
