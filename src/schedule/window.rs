//! Converts a schedule's cron expressions, intervals, one-off times and exclusions into the sets of seconds that
//! `shape.rs` searches, for a window of up to two months without a clock change.

use crate::days::{Month, months};
use crate::series::Series;
use crate::shape::{DueSummary, Role, Shapes, WINDOW_DAYS, Wanted};
use crate::times::DAY;
use crate::zone::{LAST_SECOND, Stretch};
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
    /// Prepares a search for due times from the Unix second `from` until `end`, or for `WINDOW_DAYS` days if that is
    /// shorter. The caller then adds the sets of due and excluded seconds (`shapes`).
    ///
    /// Days begin at midnight in the time zone of `cron`, or else in UTC, so that expressions in that zone need no
    /// shifting.
    pub(super) fn new(from: i64, end: i64, cron: Option<&Cron>) -> Self {
        // Searches have a per-thread limit on their work, towards which this setup counts.
        steps::charge_search_budget(WINDOW_STEPS);

        let offset = cron.map_or(0, |cron| cron.zone.offset(from));
        let day = (from + offset).div_euclid(DAY);
        let origin = day * DAY - offset;

        // List the calendar months that the window overlaps, for matching the date fields of cron expressions. Add a
        // margin, because expressions in other time zones may be on another date.
        let margin_days = OFFSETS_APART_MAX / DAY;

        Self {
            origin,
            from,
            end: end.min(origin + WINDOW_DAYS * DAY).min(LAST_SECOND + 1),
            months: months(day - margin_days, day + WINDOW_DAYS + margin_days),
            shapes: Shapes::default(),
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
            Series::Once { at_ms } => self.add_span(Role::Due, second(*at_ms), second(*at_ms) + 1),
        }
    }

    pub(super) fn exclude_line(&mut self, cron: &Cron) {
        let fixed_offset_span = self.span_between_clock_changes(cron);
        self.end = self.end.min(fixed_offset_span.end);
        self.add_matching_seconds(Role::Excluded, cron, fixed_offset_span);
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

    /// Adds the due times that a cron expression has in the searched time range, `self.from..self.end`. The range is
    /// cut at the next clock change, so only a change at or before its start needs care.
    fn add_due_times(&mut self, cron: &Cron) {
        let from = self.from;
        let fixed_offset_span = self.span_between_clock_changes(cron);
        self.end = self.end.min(fixed_offset_span.end);

        // A time that the clocks have skipped is due as soon as they have jumped.
        if cron.is_due_for_gap(&fixed_offset_span, from) {
            self.add_span(Role::Due, from, from + 1);
        }

        // After the clocks go back, a fixed time of day must not run twice. So add nothing while local times repeat,
        // and leave the rest to the next search.
        if let Some(repetition_end) = end_of_repeated_local_time(cron, from) {
            self.end = self.end.min(repetition_end);
        } else {
            self.add_matching_seconds(Role::Due, cron, fixed_offset_span);
        }
    }

    /// Returns the span around the window's start in which the expression's time zone keeps the same UTC offset.
    fn span_between_clock_changes(&self, cron: &Cron) -> Stretch {
        steps::charge_search_budget(LINE_STEPS);
        cron.zone.stretch(self.from)
    }

    fn add_matching_seconds(&mut self, role: Role, cron: &Cron, fixed_offset_span: Stretch) {
        let local_origin = self.origin + fixed_offset_span.offset;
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
