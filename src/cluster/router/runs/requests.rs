//! Asks all groups for their runs or their counts, and combines the responses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::peer::BoxFuture;
use crate::router::CallResult;
use crate::router::call::{GROUPS_AT_ONCE, Router};
use crate::router::rpc::{Route, requests};
use crate::router::runs::{
    Buckets, FoundRuns, Period, RunCalls, RunCounts, RunList, RunSelection, RunsOf, add_counts, read,
};
use crate::router::timeline::PLACES_SPARE;
use xcron_core::release::Feature;
use xcron_types::id::GroupId;
use xcron_types::limits::{RUN_LIST_ROUNDS_MAX, RUN_LIST_ROWS_MAX};

/// Time budget for one page of runs. After it, no further round of requests starts, and the page has the runs found so
/// far.
const PAGE_TIME: Duration = Duration::from_millis(300);

requests! { |replicas, group|
    ListRuns(id: GroupId, asked: RunsOf) -> FoundRuns {
        wire: ([27, 0], [17, 0], Feature::Runs),
        to: (Route::Newest, id),
        serve: read::runs(group.store(), asked).await?,
    }
    CountRuns(id: GroupId, period: Period) -> Buckets {
        wire: ([27, 1], [17, 1], Feature::Runs),
        to: (Route::Newest, id),
        serve: read::counts(group.store(), period).await?,
    }
}

/// Builds the request to one of `group_count` groups, which together fill a page of `page_size` runs.
fn share_of_page(selection: &RunSelection, from: Vec<u8>, page_size: usize, group_count: usize) -> RunsOf {
    // Ask for twice the group's share and a few more, so that one round is usually enough.
    let runs_to_return = page_size.min(2 * page_size / group_count + PLACES_SPARE);
    let rows_to_scan = RUN_LIST_ROWS_MAX / group_count;
    RunsOf {
        selection: selection.clone(),
        from,
        limit: runs_to_return,
        rows: rows_to_scan,
    }
}

impl Router {
    /// Collects one page of runs from the groups, in rounds. Each round asks only the groups that may still have a run
    /// for this page, and each continues from its own cursor.
    async fn list_runs(&self, selection: &RunSelection, from: Vec<u8>, limit: usize) -> CallResult<RunList> {
        self.require(Feature::Runs)?;

        // The groups that may have more runs for this page, each with the position at which it continues.
        let mut cursors: BTreeMap<GroupId, Vec<u8>> = if let Some(task) = &selection.task {
            BTreeMap::from([(self.group_of(task), from)])
        } else {
            let all_group_ids = self.groups().count().iter();
            all_group_ids.map(|group| (group, from.clone())).collect()
        };
        let mut list = RunList::default();
        let began = self.0.clock.monotonic();

        for _ in 0..RUN_LIST_ROUNDS_MAX {
            let group_count = cursors.len();
            let requests = std::mem::take(&mut cursors)
                .into_iter()
                .map(|(group, from)| ListRuns(group, share_of_page(selection, from, limit, group_count)));

            let gather = |group, page: FoundRuns| {
                list.found.runs.extend(page.runs);
                // Runs that ended before this time have been pruned from at least one group.
                list.found.truncated_ms = list.found.truncated_ms.max(page.truncated_ms);
                if let Some(next) = page.next {
                    cursors.insert(group, next);
                }
            };
            let unresponsive_groups = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
            list.missing.extend(unresponsive_groups);

            // Trim to one page. A group whose cursor is past the page's end has nothing more to add.
            list.found.trim_and_set_cursor(limit);
            if let Some(page_end) = &list.found.next {
                cursors.retain(|_, cursor| *cursor < *page_end);
            }
            if cursors.is_empty() || self.0.clock.monotonic().saturating_sub(began) >= PAGE_TIME {
                break;
            }
        }

        // End the page where the first unfinished group has stopped, so that it has no gaps.
        list.found.cap_next_cursor(cursors.into_values().min());
        list.found.trim_and_set_cursor(limit);
        Ok(list)
    }

    async fn count_runs(&self, period: &Period) -> CallResult<RunCounts> {
        self.require(Feature::Runs)?;

        let mut buckets = Buckets::new();
        let groups = self.groups().count().iter();
        let requests = groups.map(|group| CountRuns(group, period.clone()));
        let gather = |_, found: Buckets| {
            for (at_ms, counts) in found {
                add_counts(&mut buckets, at_ms, counts);
            }
        };
        let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
        Ok(RunCounts { buckets, missing })
    }
}

impl RunCalls for Router {
    fn list_runs<'r>(
        &'r self,
        selection: &'r RunSelection,
        from: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'r, CallResult<RunList>> {
        Box::pin(self.list_runs(selection, from, limit))
    }

    fn count_runs<'r>(&'r self, period: &'r Period) -> BoxFuture<'r, CallResult<RunCounts>> {
        Box::pin(self.count_runs(period))
    }
}
