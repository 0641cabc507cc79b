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
    place: DueCursor,
    /// The label of a period, or else empty. Thousands of missed periods can share one `place`.
    period: String,
}

impl Position {
    pub(super) fn first(wanted: &Wanted) -> Self {
        Self::at(DueCursor::at(wanted.since_ms))
    }

    fn at(place: DueCursor) -> Self {
        Self {
            place,
            period: String::new(),
        }
    }

    pub(super) fn of(FailedFire { task, outcome, .. }: &FailedFire) -> Self {
        Self {
            place: DueCursor {
                at_ms: outcome.at_ms,
                key: task.key(),
            },
            period: outcome.fire.trigger.period().map(PeriodRun::label).unwrap_or_default(),
        }
    }

    /// The position as page tokens have it. Frozen, because the next request may reach a node of another release.
    pub(super) fn text(&self) -> String {
        let place = due_text(self.place);
        if self.period.is_empty() {
            place
        } else {
            format!("{place}~{}", self.period)
        }
    }

    pub(super) fn read(text: &str) -> Option<Self> {
        let (place, period) = text.split_once('~').unwrap_or((text, ""));
        Some(Self {
            place: read_due(place)?,
            period: period.to_owned(),
        })
    }
}

pub(super) struct FailurePage {
    pub(super) fires: Vec<FailedFire>,
    pub(super) next: Option<Position>,
    pub(super) missing: Vec<Missing>,
}

/// The time that separates past failures from future ones. A test clock stands still, so its current millisecond counts
/// as past.
pub(super) fn cutoff_ms(api: &ApiState) -> u64 {
    api.clock.wall_ms() + u64::from(api.test_clock.is_some())
}

/// Reads about `limit` failures that `takes` accepts, between `start` and `before_ms`. Leaves out those that are being
/// redriven.
pub(super) async fn search(
    api: &ApiState,
    wanted: &Wanted,
    start: &Position,
    before_ms: u64,
    limit: usize,
    takes: &(dyn Fn(&Outcome) -> bool + Sync),
) -> FailurePage {
    let began = api.clock.monotonic();
    let mut result = FailurePage {
        fires: Vec::new(),
        next: Some(start.clone()),
        missing: Vec::new(),
    };

    // Other tasks may have failed more often than the wanted ones.
    while let Some(from) = &result.next
        && result.fires.len() < limit
        && result.missing.is_empty()
        && api.clock.monotonic().saturating_sub(began) < SEARCH_TIME
    {
        let remaining = limit - result.fires.len();
        let page = api
            .tasks
            .failures_of(&wanted.namespace, from.place, before_ms, remaining)
            .await;

        let mut fires = page.fires;
        fires.retain(|fire| {
            wanted.includes(fire) && !fire.is_redriven && takes(&fire.outcome) && Position::of(fire) >= *start
        });
        fires.sort_by_cached_key(Position::of);

        // A page cannot end between two failures that have the same position.
        let end =
            (remaining..fires.len()).find(|&index| Position::of(&fires[index]) != Position::of(&fires[index - 1]));
        let rest = fires.split_off(end.unwrap_or(fires.len()));

        result.fires.extend(fires);
        result.next = rest.first().map(Position::of).or(page.next.map(Position::at));
        result.missing = page.missing;
    }
    result
}
