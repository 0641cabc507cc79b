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

impl Router {
    /// Collects one page of runs from the groups, in rounds. Each round asks only the groups that may still have a run
    /// for this page, and each continues from its own cursor.
    async fn list_runs(&self, selection: &RunSelection, from: Vec<u8>, limit: usize) -> CallResult<RunList> {
        self.require(Feature::Runs)?;
        let only = (selection.task.as_ref()).map(|task| self.group_of(task));
        let groups = self.groups().count().iter();
        let groups = groups.filter(|group| only.is_none_or(|only| only == *group));
        let mut open: BTreeMap<GroupId, Vec<u8>> = groups.map(|group| (group, from.clone())).collect();
        let (mut list, began) = (RunList::default(), self.0.clock.monotonic());
        for _ in 0..RUN_LIST_ROUNDS_MAX {
            let asked = open.len();
            let call = |(group, from)| {
                let of_group = RunsOf {
                    selection: selection.clone(),
                    from,
                    limit: limit.min(2 * limit / asked + PLACES_SPARE),
                    rows: RUN_LIST_ROWS_MAX / asked,
                };
                ListRuns(group, of_group)
            };
            let requests = std::mem::take(&mut open).into_iter().map(call);
            let gather = |group, found: FoundRuns| {
                list.found.runs.extend(found.runs);
                list.found.truncated_ms = list.found.truncated_ms.max(found.truncated_ms);
                open.extend(found.next.map(|next| (group, next)));
            };
            let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
            list.missing.extend(missing);
            list.found.cut(limit);
            open.retain(|_, from| list.found.next.as_ref().is_none_or(|end| *from < *end));
            if open.is_empty() || self.0.clock.monotonic().saturating_sub(began) >= PAGE_TIME {
                break;
            }
        }
        list.found.stop_at(open.into_values().min());
        list.found.cut(limit);
        Ok(list)
    }

    async fn count_runs(&self, period: &Period) -> CallResult<RunCounts> {
        self.require(Feature::Runs)?;
        let (mut buckets, groups) = (Buckets::new(), self.groups().count().iter());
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
