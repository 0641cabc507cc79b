//! Searches a schedule with exclusions day by day, as 0.1.0 does, with each day as a set of seconds.
//!
//! Only for a stored schedule on which the search by windows has used up its steps. Whatever 0.1.0 finds is found here too, so
//! such a task keeps firing; and where 0.1.0 gives up, the task ends.

use std::ops::Range;

use crate::mixed::{Excluded, Mixed};
use crate::seconds::Seconds;
use crate::times::DAY;
use crate::{Cron, steps};
use xcron_types::limits::EXCLUDED_WORK_MAX;

/// Steps for one line on one day.
const WORK_STEPS: u64 = 500;

impl Mixed {
    /// The first due time after `after_ms`. `None` if there is none, or if crontab lines exclude everything for years: the search
    /// ends after [`EXCLUDED_WORK_MAX`].
    pub(super) fn next_by_days(&self, after_ms: u64) -> Option<u64> {
        let (mut after_ms, mut work) = (after_ms, 0);
        while work < EXCLUDED_WORK_MAX {
            let next_ms = self.next_of_series(after_ms)?;
            if let Some(end_ms) = self.end_of_exclusion(next_ms) {
                work += 1;
                after_ms = end_ms - 1;
                continue;
            }
            let next = i64::try_from(next_ms / 1_000).ok()?;
            if !self.is_excluded(next) {
                return Some(next_ms);
            }
            let day = next.div_euclid(DAY);
            let (dues, day_work) = self.day(day);
            if let Some(found) = dues.first_from(next - day * DAY) {
                return u64::try_from(day * DAY + found).ok().map(|found| found * 1_000);
            }
            work += day_work;
            after_ms = u64::try_from((day + 1) * DAY).ok()? * 1_000 - 1;
        }
        None
    }

    /// The end of a span, or of a whole day, that is excluded and contains this instant.
    fn end_of_exclusion(&self, at_ms: u64) -> Option<u64> {
        self.excluded.iter().find_map(|excluded| match excluded {
            Excluded::Span { .. } => excluded.end_of_span(at_ms),
            Excluded::Cron(cron) => {
                let end = cron.end_of_day(i64::try_from(at_ms / 1_000).ok()?)?;
                Some(u64::try_from(end).ok()? * 1_000)
            }
        })
    }

    /// The due times of a day, and the work that they took.
    pub(super) fn day(&self, day: i64) -> (Seconds, usize) {
        let midnight = day * DAY;
        let mut dues = Seconds::default();
        let mut work = 1;
        for series in &self.series {
            work += series.put_day(day, &mut dues);
        }
        for excluded in &self.excluded {
            match excluded {
                Excluded::Cron(cron) => work += cron.remove_shown(midnight, &mut dues),
                Excluded::Span { from_ms, end_ms } => dues.remove(seconds_of(*from_ms, *end_ms, midnight)),
            }
        }
        steps::charge_search_budget(work as u64 * WORK_STEPS);
        (dues, work)
    }
}

/// The whole seconds of a span, counted from `midnight`.
fn seconds_of(from_ms: u64, end_ms: u64, midnight: i64) -> Range<i64> {
    let second = |ms: u64| {
        i64::try_from(ms.div_ceil(1_000))
            .unwrap_or(i64::MAX)
            .saturating_sub(midnight)
    };
    second(from_ms)..second(end_ms)
}

impl Cron {
    /// Adds the due times of the UTC day that begins at `midnight`. Returns the work: the number of local days that match.
    pub(super) fn put_dues(&self, midnight: i64, dues: &mut Seconds) -> usize {
        let (mut at, end, mut work) = (midnight, midnight + DAY, 0);
        while at < end {
            let stretch = self.zone.offset_span_at(at);
            let (start, until) = (self.start_of_first_pass(at), stretch.end.min(end));
            work += self.put_stretch(start..until, stretch.offset, midnight, dues, true);
            if self.is_due_for_skipped_time(&stretch, at) {
                dues.put(at - midnight, true);
            }
            at = stretch.end;
        }
        work
    }

    /// Removes the seconds of the UTC day that begins at `midnight` if the clocks show a time that matches. Returns the work.
    fn remove_shown(&self, midnight: i64, dues: &mut Seconds) -> usize {
        let (mut at, end, mut work) = (midnight, midnight + DAY, 0);
        while at < end {
            let stretch = self.zone.offset_span_at(at);
            work += self.put_stretch(at..stretch.end.min(end), stretch.offset, midnight, dues, false);
            at = stretch.end;
        }
        work
    }

    /// The end of the local day that contains this second, if the whole day matches.
    fn end_of_day(&self, second: i64) -> Option<i64> {
        if self.pattern.times().per_day() < DAY.unsigned_abs() {
            return None;
        }
        let stretch = self.zone.offset_span_at(second);
        let day = (second + stretch.offset).div_euclid(DAY);
        let end = ((day + 1) * DAY - stretch.offset).min(stretch.end);
        self.pattern.has_day(day).then_some(end)
    }

    /// Adds the matches between two clock changes to the set, or removes them.
    fn put_stretch(&self, range: Range<i64>, offset: i64, midnight: i64, dues: &mut Seconds, is_in: bool) -> usize {
        if range.is_empty() {
            return 0;
        }
        let local_days = (range.start + offset).div_euclid(DAY)..=(range.end - 1 + offset).div_euclid(DAY);
        let of_day = range.start - midnight..range.end - midnight;
        let mut work = 0;
        for day in local_days.filter(|day| self.pattern.has_day(*day)) {
            dues.put_times(self.pattern.times(), day * DAY - offset - midnight, &of_day, is_in);
            work += 1;
        }
        work
    }
}
