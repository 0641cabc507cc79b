//! Finds the open failures that match a filter, oldest first.

use std::time::Duration;

use crate::ApiState;
use crate::v1::fires::Wanted;
use crate::v1::paging::{due_text, read_due};
use xcron_cluster::router::{DueCursor, FailedFire, Missing};
use xcron_core::task::{Outcome, PeriodRun};

/// After this time, a search returns the runs found so far, and the position of the rest.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(1);

/// A position in the order of failures.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    cursor: DueCursor,
    /// The label of a period, or else empty. Thousands of missed periods can share one `cursor`.
    period: String,
}

impl Position {
    pub(super) fn first(filter: &Wanted) -> Self {
        Self::at(DueCursor::at(filter.since_ms))
    }

    fn at(cursor: DueCursor) -> Self {
        Self {
            cursor,
            period: String::new(),
        }
    }

    pub(super) fn of(FailedFire { task, outcome, .. }: &FailedFire) -> Self {
        Self {
            cursor: DueCursor {
                at_ms: outcome.at_ms,
                key: task.key(),
            },
            period: outcome.fire.trigger.period().map(PeriodRun::label).unwrap_or_default(),
        }
    }

    /// The position as page tokens have it. Frozen, because the next request may reach a node of another release.
    pub(super) fn text(&self) -> String {
        let cursor = due_text(self.cursor);
        if self.period.is_empty() {
            cursor
        } else {
            format!("{cursor}~{}", self.period)
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (cursor, period) = text.split_once('~').unwrap_or((text, ""));
        Some(Self {
            cursor: read_due(cursor)?,
            period: period.to_owned(),
        })
    }
}

pub(super) struct FailurePage {
    pub(super) fires: Vec<FailedFire>,
    pub(super) next: Option<Position>,
    pub(super) unreadable_groups: Vec<Missing>,
}

/// The time that separates past failures from future ones. A test clock stands still, so its current millisecond counts
/// as past.
pub(super) fn end_of_past_ms(api: &ApiState) -> u64 {
    api.clock.wall_ms() + u64::from(api.test_clock.is_some())
}

/// Reads about `page_size` unresolved failed runs, from `start` until `before_ms`. A run must match both `filter` and
/// `accepts`, and must not be in a retry already. Stops early after `SEARCH_TIME`, or if a group cannot be read.
pub(super) async fn search(
    api: &ApiState,
    filter: &Wanted,
    start: &Position,
    before_ms: u64,
    page_size: usize,
    accepts: &(dyn Fn(&Outcome) -> bool + Sync),
) -> FailurePage {
    let began = api.clock.monotonic();
    let mut result = FailurePage {
        fires: Vec::new(),
        next: Some(start.clone()),
        unreadable_groups: Vec::new(),
    };

    // Each read returns failures of the whole namespace, so filling a page with matching ones can take several.
    while let Some(from) = &result.next
        && result.fires.len() < page_size
        && result.unreadable_groups.is_empty()
        && api.clock.monotonic().saturating_sub(began) < SEARCH_TIME
    {
        let remaining = page_size - result.fires.len();
        let page = api
            .tasks
            .failures_of(&filter.namespace, from.cursor, before_ms, remaining)
            .await;

        // One task can have many failures at the same cursor, so the read can return some that lie before `start`.
        let mut fires = page.fires;
        fires.retain(|fire| {
            filter.includes(fire) && !fire.is_redriven && accepts(&fire.outcome) && Position::of(fire) >= *start
        });
        fires.sort_by_cached_key(Position::of);
        let rest = fires.split_off(page_end(&fires, remaining));

        result.fires.extend(fires);
        result.next = rest.first().map(Position::of).or(page.next.map(Position::at));
        result.unreadable_groups = page.missing;
    }
    result
}

/// Returns how many of the sorted `failures` go on a page that has `room` for at least one more.
///
/// The result exceeds `room` if that keeps failures with the same position together. The next page starts at a
/// position, so splitting them would put some of them on both pages.
#[inline]
fn page_end(failures: &[FailedFire], room: usize) -> usize {
    let starts_new_position = |&index: &usize| Position::of(&failures[index]) != Position::of(&failures[index - 1]);
    (room..failures.len())
        .find(starts_new_position)
        .unwrap_or(failures.len())
}
