//! A series of due times that are a number of calendar days or months apart, at one local time of day.
//!
//! Each due time is computed from the anchor, and not from the previous one. So a series that begins on 31 January has
//! 28 February, and then 31 March. When clocks change, the rule is that of [`LocalClock::instant_ms`].

use jiff::Span;
use jiff::civil::DateTime;

use crate::{CronError, LocalClock, Missed, steps};
use xcron_types::limits::CRON_MS_MAX;

const DAY_MS: i64 = 86_400_000;
/// The mean length of a month in the Gregorian calendar.
const MONTH_MS: i64 = 2_629_746_000;
/// The steps of a search budget that one due time costs.
const DUE_STEPS: u64 = 10;

/// The distance between two due times. The count is at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalStep {
    Days(u32),
    Months(u32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalInterval {
    pub(super) step: LocalStep,
    pub(super) clock: LocalClock,
    /// The due time with the index 0, in milliseconds since the Unix epoch.
    pub(super) anchor_ms: u64,
}

impl LocalInterval {
    pub fn new(step: LocalStep, anchor_ms: u64, timezone: &str) -> Result<Self, CronError> {
        Ok(Self {
            step,
            clock: LocalClock::new(timezone)?,
            anchor_ms,
        })
    }

    /// Rounds all due times down to whole seconds.
    pub fn round_down(&mut self) {
        self.anchor_ms -= self.anchor_ms % 1_000;
    }

    /// The due time before the anchor, or 0 if that is before 1970.
    pub fn before_anchor_ms(&self) -> u64 {
        self.due_ms(-1)
    }

    pub(super) fn next_after(&self, after_ms: u64) -> Option<u64> {
        let next_ms = self.due_ms(self.index_after(after_ms));
        (after_ms < next_ms && next_ms <= CRON_MS_MAX).then_some(next_ms)
    }

    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let first = self.index_after(due_ms);
        let end = self.index_after(now_ms).max(first);
        Missed {
            latest_ms: if end == first { due_ms } else { self.due_ms(end - 1) },
            skipped: end.abs_diff(first),
        }
    }

    pub(super) fn local_anchor(&self) -> DateTime {
        self.clock.zoned(self.anchor_ms).datetime()
    }

    /// The index of the first due time after `after_ms`.
    fn index_after(&self, after_ms: u64) -> i64 {
        let after_ms = after_ms.min(CRON_MS_MAX);
        let mean_step_ms = match self.step {
            LocalStep::Days(days) => i64::from(days) * DAY_MS,
            LocalStep::Months(months) => i64::from(months).saturating_mul(MONTH_MS),
        };

        // Clock changes and the lengths of months put the estimate off by less than two steps.
        let elapsed_ms = after_ms.cast_signed() - self.anchor_ms.cast_signed();
        let mut index = elapsed_ms.div_euclid(mean_step_ms.max(DAY_MS)) - 1;
        while self.due_ms(index) <= after_ms {
            index += 1;
        }
        index
    }

    /// The due time `index` steps after the anchor. It is 0 before 1970, and `u64::MAX` after the year 9999.
    fn due_ms(&self, index: i64) -> u64 {
        // The anchor may be the second occurrence of a repeated local time.
        if index == 0 {
            return self.anchor_ms;
        }
        steps::charge_search_budget(DUE_STEPS);

        let span = match self.step {
            LocalStep::Days(days) => Span::new().try_days(index.saturating_mul(days.max(1).into())),
            LocalStep::Months(months) => Span::new().try_months(index.saturating_mul(months.max(1).into())),
        };
        let Ok(local) = span.and_then(|span| self.local_anchor().checked_add(span)) else {
            return if index < 0 { 0 } else { u64::MAX };
        };

        let since_epoch = local.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
        u64::try_from(since_epoch.as_millis()).map_or(0, |local_ms| self.clock.instant_ms(local_ms))
    }
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use proptest::prelude::*;

    use super::*;
    use crate::{Cron, Excluded, Mixed, Rhythm, Seed, Series, Timetable};
    use xcron_types::instant::instant_ms;
    use xcron_types::task::Dialect;

    fn local_dues(step: LocalStep, anchor: &str, zone: &str) -> Vec<String> {
        let anchor_ms = instant_ms(anchor).expect("an instant");
        let interval = LocalInterval::new(step, anchor_ms, zone).expect("a zone");
        let dues = successors(interval.next_after(anchor_ms), |due_ms| interval.next_after(*due_ms));
        dues.take(2).map(|due_ms| interval.clock.text(due_ms)).collect()
    }

    #[test]
    fn a_shorter_month_does_not_move_later_runs() {
        assert_eq!(
            local_dues(LocalStep::Months(1), "2027-01-31T09:00:00+01:00", "Europe/Berlin"),
            ["2027-02-28 09:00:00 +01:00 Sun", "2027-03-31 09:00:00 +02:00 Wed"]
        );
    }

    #[test]
    fn a_skipped_time_runs_when_the_gap_ends() {
        assert_eq!(
            local_dues(LocalStep::Days(1), "2027-03-27T02:30:00+01:00", "Europe/Berlin"),
            ["2027-03-28 03:00:00 +02:00 Sun", "2027-03-29 02:30:00 +02:00 Mon"]
        );
    }

    #[test]
    fn a_repeated_time_runs_once() {
        assert_eq!(
            local_dues(LocalStep::Days(1), "2027-10-30T02:30:00+02:00", "Europe/Berlin"),
            ["2027-10-31 02:30:00 +02:00 Sun", "2027-11-01 02:30:00 +01:00 Mon"]
        );
    }

    #[test]
    fn the_series_ends_with_the_year_9999() {
        let interval = LocalInterval::new(LocalStep::Months(960), 0, "Pacific/Kiritimati").expect("a zone");
        assert_eq!([CRON_MS_MAX, u64::MAX].map(|ms| interval.next_after(ms)), [None; 2]);
    }

    proptest! {
        #[test]
        fn missed_runs_are_counted_as_by_steps(
            step in prop_oneof![(1..20_u32).prop_map(LocalStep::Days), (1..4_u32).prop_map(LocalStep::Months)],
            anchor_secs in 1_700_000_000..1_900_000_000_u64,
            span_days in 0..400_u64,
            has_exclusion: bool,
        ) {
            let zone = "Australia/Lord_Howe";
            let series = Series::Local(LocalInterval::new(step, anchor_secs * 1_000, zone).expect("a zone"));
            let sundays = Cron::covering_in("* * * * SUN", zone, Dialect::Linux, Seed::default()).expect("valid");
            let sundays = Excluded::Cron(sundays);

            let due_ms = 1_800_000_000_000;
            let now_ms = due_ms + span_days * 86_400_000;
            let wanted: Vec<u64> = successors(series.next_after(due_ms), |ms| series.next_after(*ms))
                .take_while(|ms| *ms <= now_ms)
                .filter(|ms| !(has_exclusion && sundays.contains(*ms)))
                .collect();

            let rhythm = if has_exclusion {
                Rhythm::Mixed(Mixed { series: vec![series], excluded: vec![sundays] })
            } else {
                Rhythm::Single(series)
            };
            let table = Timetable::new(rhythm);
            prop_assert_eq!(table.next_between(due_ms, now_ms + 1), wanted.first().copied());
            let missed = table.missed(due_ms, now_ms);
            prop_assert_eq!(missed.skipped, wanted.len() as u64);
            prop_assert_eq!(missed.latest_ms, wanted.last().copied().unwrap_or(due_ms));
        }
    }
}
