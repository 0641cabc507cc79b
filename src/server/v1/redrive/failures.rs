//! Finds the open failures that match a filter, oldest first.

use std::time::Duration;

use crate::ApiState;
use crate::v1::fires::Wanted;
use crate::v1::paging::{due_text, read_due};
use xcron_cluster::router::{DueCursor, FailedFire, Failures, Missing};
use xcron_core::task::PeriodRun;

/// After this time, a search returns the runs found so far, and the position of the rest.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(1);

/// A position in the order of failures.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailurePosition {
    time_and_task: DueCursor,
    /// Orders the failures that share one `time_and_task`: the label of a period, the due time of a run in a range of
    /// failures, or else empty.
    rank: String,
}

impl FailurePosition {
    pub(super) fn first(filter: &Wanted) -> Self {
        Self::at(DueCursor::at(filter.since_ms))
    }

    fn at(time_and_task: DueCursor) -> Self {
        Self {
            time_and_task,
            rank: String::new(),
        }
    }

    pub(super) fn of(failure: &FailedFire) -> Self {
        let outcome = &failure.outcome;
        let rank = match failure.range_ms {
            Some(_) => format!("{:020}", outcome.fire.due_ms),
            None => outcome.fire.trigger.period().map_or_default(PeriodRun::label),
        };
        Self {
            time_and_task: DueCursor {
                at_ms: failure.range_ms.unwrap_or(outcome.at_ms),
                key: failure.task.key(),
            },
            rank,
        }
    }

    /// The position as page tokens have it. Frozen, because the next request may reach a node of another release.
    pub(super) fn text(&self) -> String {
        let cursor = due_text(self.time_and_task);
        if self.rank.is_empty() {
            cursor
        } else {
            format!("{cursor}~{}", self.rank)
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (cursor, rank) = text.split_once('~').unwrap_or((text, ""));
        Some(Self {
            time_and_task: read_due(cursor)?,
            rank: rank.to_owned(),
        })
    }
}

pub(super) struct FailurePage {
    pub(super) failures: Vec<FailedFire>,
    pub(super) next: Option<FailurePosition>,
    pub(super) unreadable_groups: Vec<Missing>,
}

impl FailurePage {
    #[inline]
    fn starting_at(start: FailurePosition) -> Self {
        Self {
            failures: Vec::new(),
            next: Some(start),
            unreadable_groups: Vec::new(),
        }
    }

    /// Appends about `room` of the failures that one read has `found`, in order, and advances `next` past them.
    #[inline]
    fn append(&mut self, found: Failures, room: usize) {
        let mut failures = found.fires;
        failures.sort_by_cached_key(FailurePosition::of);
        let left_over = failures.split_off(count_for_page(&failures, room));
        self.failures.extend(failures);

        self.next = match left_over.first() {
            Some(first_left_over) => Some(FailurePosition::of(first_left_over)),
            // All of them fit, so continue where the read has stopped.
            None => found.next.map(FailurePosition::at),
        };
        self.unreadable_groups = found.missing;
    }
}

/// Returns the current time, as the cutoff between past and future failures. A test clock stands still, so its current
/// millisecond counts as past.
pub(super) fn now_as_cutoff_ms(api: &ApiState) -> u64 {
    api.clock.wall_ms() + u64::from(api.test_clock.is_some())
}

/// Reads about `page_size` unresolved failed runs, from `start` until `before_ms`. A run must match both `filter` and
/// `accepts`, and must not be in a retry already. Stops early after `SEARCH_TIME`, or if a group cannot be read.
pub(super) async fn search(
    api: &ApiState,
    filter: &Wanted,
    start: &FailurePosition,
    before_ms: u64,
    page_size: usize,
    accepts: &(dyn Fn(&FailedFire) -> bool + Sync),
) -> FailurePage {
    let began = api.clock.monotonic();
    let is_wanted = |failure: &FailedFire| {
        let is_being_retried = failure.is_redriven;
        let is_selected = filter.includes(failure) && !is_being_retried && accepts(failure);
        // A read starts at a time and a task, but several failures can share both. The previous page may have ended
        // among them, so skip those before `start`.
        is_selected && FailurePosition::of(failure) >= *start
    };

    // Each read returns failures of the whole namespace, so filling a page with wanted ones can take several.
    let mut page = FailurePage::starting_at(start.clone());
    while let Some(from) = &page.next
        && page.failures.len() < page_size
        && page.unreadable_groups.is_empty()
        && api.clock.monotonic().saturating_sub(began) < SEARCH_TIME
    {
        let room = page_size - page.failures.len();
        let reading = api
            .tasks
            .failures_of(&filter.namespace, from.time_and_task, before_ms, room);
        let mut found = reading.await;
        found.fires.retain(is_wanted);
        // This also advances `page.next`, and records the groups that could not be read.
        page.append(found, room);
    }
    page
}

/// Returns how many of the sorted `failures` go on a page that has `room` for at least one more.
///
/// The result exceeds `room` if that keeps failures with the same position together. The next page starts at a
/// position, so splitting them would put some of them on both pages.
#[inline]
fn count_for_page(failures: &[FailedFire], room: usize) -> usize {
    let starts_new_position =
        |&index: &usize| FailurePosition::of(&failures[index]) != FailurePosition::of(&failures[index - 1]);
    (room..failures.len())
        .find(starts_new_position)
        .unwrap_or(failures.len())
}
