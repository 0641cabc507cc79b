//! Computes when a periodic task is due: a cron expression in a time zone, an interval, or business days of a calendar.
//!
//! Owns the dialects (doc/reference/schedules.md) and the behaviour when clocks change. It reads no clock: a result depends only on the
//! schedule, its calendar and the release. Called by the API (checks), `core/due.rs` (next and missed due times) and `cli/cron.rs`.

mod business;
mod calendar;
mod daily;
mod days;
mod dialect;
mod error;
mod field;
mod line;
mod local;
mod local_interval;
mod missed;
mod mistakes;
mod mixed;
mod notes;
mod pattern;
pub mod period;
mod seconds;
mod seed;
mod series;
mod shape;
pub mod steps;
#[cfg(test)]
mod tests;
mod times;
mod timetable;
mod window;
mod words;
mod years;
mod zone;
mod zone_hint;

pub use business::{Business, DayChoice};
pub use calendar::{BusinessDays, Calendar, CalendarVersion, Day, TooManyVersions};
pub use dialect::{is_classic, other_meanings};
pub use error::{CronError, Field, Problem};
pub use line::split_timezone;
pub use local::{LocalClock, Shift, local_time, zone_of_offset};
pub use local_interval::{LocalInterval, LocalStep};
pub use missed::Missed;
pub use mistakes::{CronMistake, cron_mistake, without_mistakes};
pub use mixed::{Excluded, Mixed};
pub use seed::Seed;
pub use series::Series;
pub use timetable::{Rhythm, Timetable};

use line::{Fields, Line};
use pattern::Pattern;
use times::DAY;
use xcron_types::task::Dialect;
use zone::{Change, LAST_SECOND, OffsetSpan, Zone};

/// More than the difference between any two offsets, in seconds. A local time that has passed cannot occur again after this span.
const OFFSETS_APART_MAX: i64 = 3 * DAY;

/// Steps to read a line, and to find its next due time. A far one costs a step more for each of so many seconds.
const READ_STEPS: u64 = 100;
const NEXT_STEPS: u64 = 40;
const SECONDS_PER_STEP: u64 = 64 * DAY.unsigned_abs();

/// A parsed crontab line. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    pattern: Pattern,
    zone: Zone,
    /// The parsed fields. Some rules depend on whether the text of a field begins with `*`.
    fields: Fields,
}

impl Cron {
    /// Reads a crontab line. `timezone` is an IANA name. A `TZ=` or `CRON_TZ=` in front of the line takes precedence over it.
    ///
    /// A valid line that never fires (`0 0 30 2 *`) is accepted: [`Cron::next_after`] returns `None` for it. `~` stands for some
    /// value: [`Cron::of_task`] knows that of a task.
    pub fn parse(expression: &str, timezone: &str) -> Result<Self, CronError> {
        Self::of_task(expression, timezone, Seed::default())
    }

    /// Reads the crontab line of a task.
    pub fn of_task(expression: &str, timezone: &str, seed: Seed) -> Result<Self, CronError> {
        Self::in_dialect(expression, timezone, Dialect::Linux, seed)
    }

    pub fn in_dialect(expression: &str, timezone: &str, dialect: Dialect, seed: Seed) -> Result<Self, CronError> {
        Self::of_line(&dialect::parse(expression, dialect, seed)?, timezone)
    }

    /// Reads a crontab line whose times are excluded from a schedule. A line without a seconds field covers whole minutes.
    pub fn covering_in(expression: &str, timezone: &str, dialect: Dialect, seed: Seed) -> Result<Self, CronError> {
        let mut line = dialect::parse(expression, dialect, seed)?;
        if !line.has_seconds {
            line.fields.second.bits = Field::Second.full();
        }
        Self::of_line(&line, timezone)
    }

    fn of_line(line: &Line, timezone: &str) -> Result<Self, CronError> {
        steps::charge_search_budget(READ_STEPS);
        Ok(Self {
            pattern: Pattern::new(&line.fields, line.years.clone())?,
            zone: Zone::named(line.timezone.as_deref().unwrap_or(timezone))?,
            fields: line.fields,
        })
    }

    /// The first due time after `after_ms`, in milliseconds since the Unix epoch. `None` if there is none before the end of the
    /// year 9999.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        let after = i64::try_from(after_ms / 1_000).ok()?;
        steps::charge_search_budget(NEXT_STEPS);
        let next = self.first_from(after + 1)?;
        steps::charge_search_budget(next.abs_diff(after) / SECONDS_PER_STEP);
        debug_assert!(next > after, "the next due time is after the given instant");
        u64::try_from(next).ok()?.checked_mul(1_000)
    }

    /// Whether the line names hours of the day, as `0 1 * * *`, `*/5 9-17 * * *` and `@daily` do. A step such as `*/6`
    /// names an interval instead.
    pub fn has_fixed_hour(&self) -> bool {
        let hour = self.fields.hour;
        !hour.starred && hour.bits != Field::Hour.full()
    }

    /// The IANA name of the line's time zone.
    pub fn timezone(&self) -> &str {
        self.zone.name()
    }

    /// The instant as local time of the line's time zone, as `2026-03-08 03:00:00 -04:00 Sun`.
    pub fn local_text(&self, at_ms: u64) -> String {
        self.zone.text(i64::try_from(at_ms / 1_000).unwrap_or(i64::MAX))
    }

    /// The first due time at or after the second `from`.
    fn first_from(&self, mut from: i64) -> Option<i64> {
        while from <= LAST_SECOND {
            let stretch = self.zone.offset_span_at(from);
            if self.is_due_for_skipped_time(&stretch, from) {
                return Some(from);
            }
            let start = self.start_of_first_pass(from);
            let found = self.pattern.first_from(start + stretch.offset)? - stretch.offset;
            if found < stretch.end {
                return Some(found);
            }
            // Far from a clock change, another offset gives no match before `found` either. So the search jumps over many changes
            // at once. Near a change it goes from one stretch to the next.
            let near = found - OFFSETS_APART_MAX;
            from = if stretch.end > from + OFFSETS_APART_MAX {
                near.max(stretch.end)
            } else {
                stretch.end
            };
        }
        None
    }

    /// Whether `from` is the end of a gap in local time that contains a due time of a fixed-time task. That due time fires then.
    fn is_due_for_skipped_time(&self, stretch: &OffsetSpan, from: i64) -> bool {
        let Some(change) = self.relevant_change(from) else {
            return false;
        };
        let gap_end = from + stretch.offset;
        change.at == from && self.pattern.count(gap_end - change.shift, gap_end).0 > 0
    }

    /// For a fixed-time task: the first second from `from` on that is not repeated local time. For other tasks: `from`.
    fn start_of_first_pass(&self, from: i64) -> i64 {
        self.relevant_change(from)
            .map_or(from, |change| from.max(change.at - change.shift))
    }

    /// The last clock change up to `from`, for a fixed-time task. Other tasks ignore clock changes.
    fn relevant_change(&self, from: i64) -> Option<Change> {
        if self.fields.is_fixed_time() {
            self.zone.change_before(from)
        } else {
            None
        }
    }
}
