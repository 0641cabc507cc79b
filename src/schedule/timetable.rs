//! The due times of a periodic task: one series or several, within a start and an end.

use crate::mixed::{Mixed, end_of_exclusions};
use crate::series::Series;
use crate::{Business, Cron, Missed, steps};
use xcron_types::limits::SCHEDULE_STEPS_MAX;

/// The rhythm and its bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timetable {
    pub rhythm: Rhythm,
    /// No due time before this instant, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// No due time at this instant or after it, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// Most fires with an attempt; 0: no limit.
    pub runs_max: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rhythm {
    Single(Series),
    Mixed(Mixed),
    Business(Box<Business>),
}

impl Timetable {
    /// Without bounds.
    pub fn new(rhythm: Rhythm) -> Self {
        Self {
            rhythm,
            start_ms: 0,
            end_ms: u64::MAX,
            runs_max: 0,
        }
    }

    /// The first due time after `after_ms`. `None` if there is none.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        self.next_between(after_ms, u64::MAX)
    }

    /// The first due time after `after_ms` and before `end_ms`. The search ends there.
    pub fn next_between(&self, after_ms: u64, end_ms: u64) -> Option<u64> {
        if after_ms < self.start_ms && self.fixed_delay_ms().is_some() {
            return (self.start_ms < end_ms).then_some(self.start_ms);
        }
        let (after_ms, end_ms) = (after_ms.max(self.start_ms.saturating_sub(1)), end_ms.min(self.end_ms));
        let next_ms = match &self.rhythm {
            Rhythm::Single(series) => series.next_after(after_ms),
            Rhythm::Mixed(mixed) => steps::within(SCHEDULE_STEPS_MAX, || mixed.next_between(after_ms, end_ms))
                .unwrap_or_else(|| mixed.next_by_days(after_ms)),
            Rhythm::Business(business) => business.next_between(after_ms, end_ms),
        };
        next_ms.filter(|next_ms| *next_ms < end_ms)
    }

    /// The time from the end of a run to the next due time, if the schedule is a fixed delay.
    pub fn fixed_delay_ms(&self) -> Option<u64> {
        match &self.rhythm {
            Rhythm::Single(series) => series.fixed_delay_ms(),
            Rhythm::Mixed(_) | Rhythm::Business(_) => None,
        }
    }

    pub fn has(&self, due_ms: u64) -> bool {
        self.next_between(due_ms.saturating_sub(1), due_ms.saturating_add(1))
            .is_some()
    }

    /// The last due time before `due_ms`.
    pub fn previous(&self, due_ms: u64) -> Option<u64> {
        let mut span_ms: u64 = 60_000;
        loop {
            if let Some(first_ms) = self.next_between(due_ms.saturating_sub(span_ms), due_ms) {
                return Some(self.missed(first_ms, due_ms - 1).latest_ms);
            }
            span_ms = span_ms.checked_mul(2).filter(|_| span_ms < due_ms)?;
        }
    }

    /// The part that follows a calendar.
    pub fn business(&self) -> Option<&Business> {
        match &self.rhythm {
            Rhythm::Business(business) => Some(business),
            Rhythm::Single(_) | Rhythm::Mixed(_) => None,
        }
    }

    /// When the exclusions that cover `at_ms` end, or a time within them if that is over a week away. `None` if none covers it.
    pub fn excluded_until_ms(&self, at_ms: u64) -> Option<u64> {
        match &self.rhythm {
            Rhythm::Single(_) => None,
            Rhythm::Mixed(mixed) => end_of_exclusions(&mixed.excluded, at_ms),
            Rhythm::Business(business) => end_of_exclusions(&business.excluded, at_ms),
        }
    }

    /// Whether `at_ms` is not after the last of `count` due times that begin with `due_ms`. The cost depends on the span of these
    /// due times, however far away `at_ms` is.
    pub fn is_among(&self, at_ms: u64, due_ms: u64, count: u64) -> bool {
        let mut span_ms: u64 = 60_000;
        loop {
            let until_ms = at_ms.min(due_ms.saturating_add(span_ms));
            let is_among = self.missed(due_ms, until_ms).skipped < count;
            if !is_among || until_ms == at_ms {
                return is_among;
            }
            span_ms = span_ms.saturating_mul(2);
        }
    }

    /// Counts from `due_ms`, a due time, to `now_ms`, which is not before it.
    pub fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        self.rhythm.missed(due_ms, now_ms.min(self.end_ms - 1).max(due_ms))
    }

    /// The due time after this one, if a task with so many fires may have another.
    pub fn following(&self, due_ms: u64, begun: u64) -> Option<u64> {
        let is_over = self.runs_max != 0 && begun >= self.runs_max.into();
        self.next_after(due_ms).filter(|_| !is_over)
    }

    /// The shortest distance between the next due times from `due_ms` on, in milliseconds. `None` if that is the last one.
    pub fn shortest_gap_ms(&self, mut due_ms: u64) -> Option<u64> {
        let mut shortest_ms = None;
        for seen in 0..GAPS_SEEN {
            let Some(next_ms) = self.next_after(due_ms) else { break };
            let gap_ms = next_ms - due_ms;
            shortest_ms = Some(shortest_ms.map_or(gap_ms, |shortest_ms: u64| shortest_ms.min(gap_ms)));
            if seen > 0 && gap_ms > GAP_MS_MAX {
                break;
            }
            due_ms = next_ms;
        }
        shortest_ms
    }

    /// The instant on the clocks of the first series that has a time zone, if there is one.
    pub fn local_text(&self, at_ms: u64) -> Option<String> {
        if let Some(cron) = self.rhythm.cron() {
            return Some(cron.local_text(at_ms));
        }
        self.rhythm.series().iter().find_map(|series| match series {
            Series::Local(interval) => Some(interval.clock.text(at_ms)),
            _ => None,
        })
    }
}

/// Distances that are looked at: those of several days for most schedules.
const GAPS_SEEN: usize = 50;
/// After a longer distance, in milliseconds, no further ones are looked at: each may cost a long search.
const GAP_MS_MAX: u64 = 40 * 24 * 60 * 60 * 1_000;

impl Rhythm {
    fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        match self {
            Self::Single(series) => series.missed(due_ms, now_ms),
            Self::Mixed(mixed) => mixed.missed(due_ms, now_ms),
            Self::Business(business) => business.missed(due_ms, now_ms),
        }
    }

    /// The first crontab line.
    pub fn cron(&self) -> Option<&Cron> {
        if let Self::Business(business) = self {
            return business.first_line();
        }
        self.series().iter().find_map(|series| match series {
            Series::Cron(cron) => Some(cron),
            Series::Every { .. } | Series::Local(_) | Series::Once { .. } => None,
        })
    }

    /// Returns the timetable's series, unless the timetable follows a calendar.
    fn series(&self) -> &[Series] {
        match self {
            Self::Single(series) => std::slice::from_ref(series),
            Self::Mixed(mixed) => &mixed.series,
            Self::Business(_) => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn every(interval_ms: u64, anchor_ms: u64) -> Timetable {
        Timetable::new(Rhythm::Single(Series::Every { interval_ms, anchor_ms }))
    }

    #[test]
    fn a_series_has_a_start_an_end_and_a_last_run() {
        let bounded = Timetable {
            start_ms: 25,
            end_ms: 50,
            runs_max: 3,
            ..every(10, 0)
        };
        assert_eq!(
            [0, 25, 30, 40].map(|at| bounded.next_after(at)),
            [Some(30), Some(30), Some(40), None]
        );
        assert_eq!([2, 3].map(|begun| bounded.following(30, begun)), [Some(40), None]);
        let missed = bounded.missed(30, 1_000);
        assert_eq!((missed.latest_ms, missed.skipped), (40, 1), "nothing is due at the end");
    }

    proptest! {
        /// The arithmetic gives what stepping from due to due gives.
        #[test]
        fn intervals_are_counted_as_by_steps(
            interval in 1..50_u64, anchor in 0..500_u64, after in 0..500_u64, moved in 0..50_u64, span in 0..500_u64,
        ) {
            let table = every(interval, anchor);
            let first = table.next_after(after).expect("it never ends");
            prop_assert!(first > after && first <= after + interval);
            prop_assert_eq!((first + 500 * interval - anchor) % interval, 0);
            let due = first + moved;
            let (now, mut latest, mut skipped) = (due + span, due, 0);
            while let Some(next) = table.next_after(latest).filter(|next| *next <= now) {
                (latest, skipped) = (next, skipped + 1);
            }
            prop_assert_eq!(table.missed(due, now), Missed { latest_ms: latest, skipped });
        }
    }
}
