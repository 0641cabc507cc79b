//! Counts a task's runs in a few minutes, without sampling.
//!
//! A run counts in the minute in which it starts, so after its jitter. Retries do not count. A run that waits for an
//! earlier one counts as if that had ended in time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::forecast::{Forecast, MINUTE_MS, TargetForecast};
use crate::task::{Life, TaskState, Trigger};
use xcron_schedule::{Rhythm, Series, Timetable};
use xcron_types::id::TaskKey;

/// The time whose runs are counted, in milliseconds since the Unix epoch. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountedMinutes {
    pub from_ms: u64,
    /// The first instant that is not counted.
    pub end_ms: u64,
}

impl CountedMinutes {
    /// Adds the task's runs to `forecast`, whose minute 0 contains `from_ms`. A one-shot has no `timetable`.
    pub fn count(self, forecast: &mut Forecast, key: TaskKey, state: &TaskState, timetable: Option<Timetable>) {
        let (Life::Pending, Some(next_due_ms)) = (state.life, state.next_due_ms) else {
            return;
        };
        let resume_ms = match &state.pause {
            Some(pause) => pause.until_ms.unwrap_or(u64::MAX),
            None => 0,
        };
        let mut add = |start_ms: u64, runs: u64| {
            if (self.from_ms..self.end_ms).contains(&start_ms) && runs > 0 {
                self.add_runs(forecast, key, state, start_ms, runs);
            }
        };

        // A one-shot waits for the end of its pause, whereas a recurring task skips the due times before it.
        let next_start_ms = next_due_ms.saturating_add(state.delay_ms);
        if !state.is_recurring() {
            return add(next_start_ms.max(resume_ms), 1);
        }
        if next_due_ms >= resume_ms {
            add(next_start_ms, 1);
        }

        let Some(mut timetable) = timetable else { return };
        let fixed_delay_ms = timetable.fixed_delay_ms();
        if let Some(interval_ms) = fixed_delay_ms {
            let anchor_ms = next_due_ms;
            timetable.rhythm = Rhythm::Single(Series::Every { interval_ms, anchor_ms });
        }
        for (start_ms, runs) in self.later_runs(state, &timetable, next_due_ms, resume_ms) {
            add(start_ms, runs);
        }

        // The later runs of a fixed delay depend on how long the earlier ones take.
        if let Some(interval_ms) = fixed_delay_ms {
            forecast.is_estimate |= next_start_ms.saturating_add(interval_ms).max(resume_ms) < self.end_ms;
        }
    }

    /// For each minute with runs after the task's next one: the start of the first, and their number.
    fn later_runs(self, state: &TaskState, timetable: &Timetable, next_due_ms: u64, resume_ms: u64) -> Vec<(u64, u64)> {
        let delay_ms = state.delay_ms;
        let end_due_ms = self.end_ms.saturating_sub(delay_ms);
        let known_to_ms = next_due_ms.max(state.moved_from_ms).max(resume_ms.saturating_sub(1));
        let mut counted_to_ms = known_to_ms.max(self.from_ms.saturating_sub(delay_ms + 1));
        if counted_to_ms >= end_due_ms {
            return Vec::new();
        }

        let mut runs_left = u64::MAX;
        if timetable.runs_max != 0 {
            let mut earlier_runs = state.begun + u64::from(next_due_ms >= resume_ms);
            if let Some(first_ms) = timetable.next_between(known_to_ms, counted_to_ms + 1) {
                earlier_runs += timetable.missed(first_ms, counted_to_ms).skipped + 1;
            }
            runs_left = u64::from(timetable.runs_max).saturating_sub(earlier_runs);
        }

        let mut minutes = Vec::new();
        while let Some(due_ms) = timetable.next_between(counted_to_ms, end_due_ms) {
            let start_ms = due_ms + delay_ms;
            counted_to_ms = (start_ms / MINUTE_MS + 1) * MINUTE_MS - 1 - delay_ms;

            let runs = runs_left.min(timetable.missed(due_ms, counted_to_ms).skipped + 1);
            runs_left -= runs;
            minutes.push((start_ms, runs));
        }
        minutes
    }

    fn add_runs(self, forecast: &mut Forecast, task: TaskKey, state: &TaskState, start_ms: u64, runs: u64) {
        let minute = u16::try_from(start_ms / MINUTE_MS - self.from_ms / MINUTE_MS).unwrap_or(u16::MAX);
        *forecast.minutes.entry(minute).or_default() += runs;

        let target = forecast.targets.entry(state.lane(Trigger::Schedule));
        let target = target.or_insert(TargetForecast {
            task,
            minutes: BTreeMap::new(),
        });
        *target.minutes.entry(minute).or_default() += runs;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::PauseState;
    use crate::task::testing::{cron, once, task, view};

    const URL: &str = "http://shop/";
    const SPAN: CountedMinutes = CountedMinutes {
        from_ms: 100 * MINUTE_MS,
        end_ms: 102 * MINUTE_MS,
    };

    fn every(interval_ms: u64) -> Timetable {
        Timetable::new(Rhythm::Single(Series::Every {
            interval_ms,
            anchor_ms: 0,
        }))
    }

    /// The state of a recurring task whose next run is due in minute 1.
    fn recurring() -> TaskState {
        view(task("t", cron("* * * * *", URL)), MINUTE_MS).state
    }

    fn pause_until(until_ms: Option<u64>) -> PauseState {
        PauseState {
            at_ms: 0,
            until_ms,
            note: String::new(),
        }
    }

    fn runs(state: &TaskState, timetable: Option<Timetable>) -> [u64; 2] {
        let mut forecast = Forecast::default();
        SPAN.count(&mut forecast, TaskKey([0; 16]), state, timetable);
        [0, 1].map(|minute| forecast.minutes.get(&minute).copied().unwrap_or(0))
    }

    #[test]
    fn every_due_time_of_a_minute_counts() {
        assert_eq!(runs(&recurring(), Some(every(10_000))), [6, 6]);
    }

    #[test]
    fn a_run_counts_where_its_jitter_puts_it() {
        let mut state = recurring();
        state.delay_ms = 51 * MINUTE_MS;
        assert_eq!(runs(&state, Some(every(50 * MINUTE_MS))), [0, 1]);
    }

    #[test]
    fn runs_beyond_the_maximum_do_not_count() {
        let mut timetable = every(MINUTE_MS);
        timetable.runs_max = 100;
        assert_eq!(runs(&recurring(), Some(timetable)), [1, 0]);
    }

    #[test]
    fn a_recurring_task_skips_the_runs_of_its_pause() {
        for (until_ms, expected) in [(None, [0, 0]), (Some(101 * MINUTE_MS), [0, 1])] {
            let mut state = recurring();
            state.pause = Some(pause_until(until_ms));
            assert_eq!(runs(&state, Some(every(MINUTE_MS))), expected);
        }
    }

    #[test]
    fn a_one_shot_runs_at_the_end_of_its_pause() {
        let mut state = view(task("t", once(MINUTE_MS, URL)), MINUTE_MS).state;
        state.pause = Some(pause_until(Some(101 * MINUTE_MS)));
        assert_eq!(runs(&state, None), [0, 1]);
    }
}
