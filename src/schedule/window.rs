//! Converts a schedule's cron expressions, intervals, one-off times and exclusions into the sets of seconds that
//! `shape.rs` searches, for a window of up to two months without a clock change.

use crate::days::{Month, months};
use crate::series::Series;
use crate::shape::{DueSummary, Role, Shapes, WINDOW_DAYS, Wanted};
use crate::times::DAY;
use crate::zone::{LAST_SECOND, OffsetSpan};
use crate::{Cron, OFFSETS_APART_MAX, steps};

/// The cost of setting up a search window, in steps (the units of the budget that limits a due-time search).
/// `LINE_STEPS` is the cost of adding one cron expression.
const WINDOW_STEPS: u64 = 60;
const LINE_STEPS: u64 = 30;

/// A span of up to two months without a clock change, in which due times are searched. Times are in seconds since the
/// Unix epoch.
pub(super) struct Window {
    /// The local midnight that is second 0 for `shapes`.
    origin: i64,
    from: i64,
    end: i64,
    months: Vec<Month>,
    shapes: Shapes,
}

impl Window {
    /// Creates a search window for the Unix seconds `from..end`, shortened to at most `WINDOW_DAYS` days. The caller
    /// then adds the due times and exclusions to search.
    ///
    /// The window's days begin at midnight in the time zone of `zone_source`, or else in UTC. Cron expressions in that
    /// zone then need no conversion.
    pub(super) fn new(from: i64, end: i64, zone_source: Option<&Cron>) -> Self {
        // Count this work towards the limit that keeps a search from taking too long.
        steps::charge_search_budget(WINDOW_STEPS);

        let utc_offset = zone_source.map_or(0, |cron| cron.zone.offset(from));
        let first_day = (from + utc_offset).div_euclid(DAY);
        let first_midnight = first_day * DAY - utc_offset;

        let no_due_times_or_exclusions = Shapes::default();
        Self {
            origin: first_midnight,
            from,
            end: end.min(first_midnight + WINDOW_DAYS * DAY).min(LAST_SECOND + 1),
            // The date fields of cron expressions are matched month by month.
            months: months_overlapping_window(first_day),
            shapes: no_due_times_or_exclusions,
        }
    }

    pub(super) fn add(&mut self, series: &Series) {
        let origin = self.origin;
        match series {
            Series::Cron(cron) => self.add_due_times(cron),
            Series::Every { interval_ms, anchor_ms } => {
                let interval = second(*interval_ms).max(1);
                self.shapes.add_every(interval, second(*anchor_ms) - origin);
            }
            Series::Local(interval) => {
                let before_ms = (self.from.unsigned_abs() * 1_000).saturating_sub(1);
                let Some(due_ms) = interval.next_after(before_ms) else {
                    return;
                };
                self.add_due_second(second(due_ms));

                // The due times are not evenly spaced, so each gets a window of its own.
                if let Some(next_ms) = interval.next_after(due_ms) {
                    self.end = self.end.min(second(next_ms));
                }
            }
            Series::Once { at_ms } => self.add_due_second(second(*at_ms)),
        }
    }

    pub(super) fn exclude_line(&mut self, cron: &Cron) {
        let offset_span = self.truncate_at_next_clock_change(cron);
        self.add_matching_seconds(Role::Excluded, cron, offset_span);
    }

    pub(super) fn exclude_span(&mut self, from_ms: u64, end_ms: u64) {
        self.add_span(Role::Excluded, second(from_ms), second(end_ms));
    }

    /// Searches the window. Returns the due times found, and the first second after the window.
    pub(super) fn find(mut self, wanted: Wanted) -> (Option<DueSummary>, i64) {
        // Shapes cover whole days, counted from the origin, so exclude the seconds outside the window.
        let origin = self.origin;
        self.shapes.add_span(Role::Excluded, 0, self.from - origin);
        self.shapes
            .add_span(Role::Excluded, self.end - origin, WINDOW_DAYS * DAY);

        let due = self.shapes.find(wanted).map(|relative| DueSummary {
            first: origin + relative.first,
            last: origin + relative.last,
            ..relative
        });
        (due, self.end)
    }

    /// Adds the due times of a cron expression to this search window.
    ///
    /// The search needs one UTC offset for the whole window. If the clocks change within it, as for daylight saving
    /// time, this ends the window there. The next window then begins with that change.
    fn add_due_times(&mut self, cron: &Cron) {
        let first_second = self.from;

        // End the window at the next clock change. `offset_span` holds the UTC offset that applies until then.
        let offset_span = self.truncate_at_next_clock_change(cron);

        // If the clocks have just jumped from 02:00 to 03:00, a run for 02:30 is due at once.
        if cron.is_due_for_skipped_time(&offset_span, first_second) {
            self.add_due_second(first_second);
        }

        // If the clocks have gone back from 03:00 to 02:00, a run for 02:30 must not happen again. Add nothing, and
        // end the window where the repeated hour ends.
        if let Some(repetition_end) = end_of_repeated_local_time(cron, first_second) {
            self.end = self.end.min(repetition_end);
            return;
        }

        // Add the expression's times as due times, rather than as exclusions.
        self.add_matching_seconds(Role::Due, cron, offset_span);
    }

    fn add_due_second(&mut self, unix_second: i64) {
        self.add_span(Role::Due, unix_second, unix_second + 1);
    }

    /// Ends the window no later than the next clock change in the time zone of `cron`. Returns the zone's UTC offset
    /// until then.
    fn truncate_at_next_clock_change(&mut self, cron: &Cron) -> OffsetSpan {
        steps::charge_search_budget(LINE_STEPS);

        let offset_span = cron.zone.offset_span_at(self.from);
        self.end = self.end.min(offset_span.end);
        offset_span
    }

    fn add_matching_seconds(&mut self, role: Role, cron: &Cron, offset_span: OffsetSpan) {
        let local_origin = self.origin + offset_span.offset;
        let times = cron.pattern.times();
        let days = cron.days_from(local_origin.div_euclid(DAY), &self.months);

        let bits = [days, times.hours, times.minutes, times.seconds];
        self.shapes.add_fields(role, bits, local_origin.rem_euclid(DAY));
    }

    fn add_span(&mut self, role: Role, from: i64, end: i64) {
        let from = from.max(self.from);
        let end = end.min(self.end);
        self.shapes.add_span(role, from - self.origin, end - self.origin);
    }
}

/// The calendar months that overlap the window which begins on `first_day`, in any time zone.
fn months_overlapping_window(first_day: i64) -> Vec<Month> {
    // Another time zone may be on another date, so add the largest difference between two zones at both ends.
    let margin_days = OFFSETS_APART_MAX / DAY;
    months(first_day - margin_days, first_day + WINDOW_DAYS + margin_days)
}

/// If `cron` has fixed times of day, and the clocks show the local time of `second` for the second time, returns the
/// first second whose local time is new again.
fn end_of_repeated_local_time(cron: &Cron, second: i64) -> Option<i64> {
    let end = cron.start_of_first_pass(second);
    (end > second).then_some(end)
}

/// Converts milliseconds to seconds, rounding up.
fn second(ms: u64) -> i64 {
    i64::try_from(ms.div_ceil(1_000)).expect("a thousandth of any u64 fits")
}
