//! Several series as one, without the instants that are excluded. An instant of two series is one due time.
//!
//! Searches and counts go from window to window (`window.rs`), so their cost depends on the number of months, and not on that of
//! the due times. Every due time is a whole second; `core/form/schedule.rs` refuses others.

use crate::series::Series;
use crate::shape::Wanted;
use crate::window::Window;
use crate::{Cron, Missed, steps};
use xcron_types::limits::CRON_MS_MAX;

/// Steps to ask a series or an exclusion about one instant.
const PART_STEPS: u64 = 10;
/// How far ahead the end of an exclusion is searched for: a week.
const EXCLUSION_SEARCH_MS_MAX: u64 = 7 * 24 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mixed {
    pub series: Vec<Series>,
    pub excluded: Vec<Excluded>,
}

/// Instants at which nothing is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Excluded {
    /// Whenever the clocks of its zone show a time that matches. Made by [`Cron::covering_in`].
    Cron(Cron),
    Span {
        /// Milliseconds since the Unix epoch.
        from_ms: u64,
        /// The first instant after the span.
        end_ms: u64,
    },
}

impl Mixed {
    /// The first due time after `after_ms` and before `end_ms`. `None` also if the budget of steps is used up.
    pub(super) fn next_between(&self, mut after_ms: u64, end_ms: u64) -> Option<u64> {
        loop {
            let next_ms = self.next_of_series(after_ms).filter(|next_ms| *next_ms < end_ms)?;
            if let Some(end_ms) = self.excluded.iter().find_map(|excluded| excluded.end_of_span(next_ms)) {
                after_ms = end_ms - 1;
                continue;
            }
            let next = i64::try_from(next_ms / 1_000).ok()?;
            if !self.is_excluded(next) {
                return Some(next_ms);
            }
            let (found, end) = self.window(next, i64::MAX).find(Wanted::First);
            // A search that was cut short may have missed an earlier one.
            steps::try_charge_search_budget(0)?;
            match found {
                Some(found) => return Some(in_ms(found.first)).filter(|found_ms| *found_ms < end_ms),
                None => after_ms = in_ms(end) - 1,
            }
        }
    }

    /// Counts like [`Cron::missed`].
    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let (mut after_ms, mut latest_ms, mut skipped) = (due_ms, due_ms, 0);
        while let Some(next_ms) = self.next_of_series(after_ms).filter(|next_ms| *next_ms <= now_ms) {
            let second = |ms: u64| i64::try_from(ms / 1_000).expect("a thousandth of any u64 fits");
            let (found, end) = self.window(second(next_ms), second(now_ms) + 1).find(Wanted::All);
            if let Some(found) = found {
                (latest_ms, skipped) = (in_ms(found.last), skipped + found.count);
            }
            after_ms = in_ms(end) - 1;
        }
        Missed { latest_ms, skipped }
    }

    /// The first instant of a series after `after_ms`, excluded or not. `None` also if the budget of steps is used up.
    pub(super) fn next_of_series(&self, after_ms: u64) -> Option<u64> {
        steps::try_charge_search_budget((self.series.len() + self.excluded.len()) as u64 * PART_STEPS)?;
        self.series
            .iter()
            .filter_map(|series| series.next_after(after_ms))
            .min()
            .filter(|next_ms| *next_ms <= CRON_MS_MAX)
    }

    /// Whether a crontab line excludes this second.
    pub(super) fn is_excluded(&self, second: i64) -> bool {
        self.excluded.iter().any(|excluded| match excluded {
            Excluded::Cron(cron) => cron.pattern.matches(second + cron.zone.offset(second)),
            Excluded::Span { .. } => false,
        })
    }

    fn window(&self, from: i64, end: i64) -> Window {
        let line = self.excluded.iter().find_map(|excluded| match excluded {
            Excluded::Cron(cron) => Some(cron),
            Excluded::Span { .. } => None,
        });
        let mut window = Window::new(from, end, line);
        for series in &self.series {
            window.add(series);
        }
        for excluded in &self.excluded {
            match excluded {
                Excluded::Cron(cron) => window.exclude_line(cron),
                Excluded::Span { from_ms, end_ms } => window.exclude_span(*from_ms, *end_ms),
            }
        }
        window
    }
}

impl Excluded {
    pub fn contains(&self, at_ms: u64) -> bool {
        let second = (at_ms / 1_000).cast_signed();
        match self {
            Self::Cron(cron) => cron.pattern.matches(second + cron.zone.offset(second)),
            Self::Span { .. } => self.end_of_span(at_ms).is_some(),
        }
    }

    /// Its end, if it is a span that contains this instant.
    pub(super) fn end_of_span(&self, at_ms: u64) -> Option<u64> {
        match self {
            Self::Span { from_ms, end_ms } => (*from_ms..*end_ms).contains(&at_ms).then_some(*end_ms),
            Self::Cron(_) => None,
        }
    }
}

/// See [`crate::Timetable::excluded_until_ms`].
pub(super) fn end_of_exclusions(excluded: &[Excluded], from_ms: u64) -> Option<u64> {
    let mut at_ms = from_ms;
    while at_ms - from_ms <= EXCLUSION_SEARCH_MS_MAX
        && let Some(covering) = excluded.iter().find(|one| one.contains(at_ms))
    {
        // A line that covers a whole minute has no field of seconds, or needs none.
        let step_ms = if at_ms - from_ms < 60_000 { 1_000 } else { 60_000 };
        at_ms = covering
            .end_of_span(at_ms)
            .unwrap_or((at_ms + 1).next_multiple_of(step_ms));
    }
    (at_ms > from_ms).then_some(at_ms)
}

fn in_ms(second: i64) -> u64 {
    second.unsigned_abs() * 1_000
}
