//! Asks all groups for their runs or their counts, and combines the responses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::peer::BoxFuture;
use crate::router::CallResult;
use crate::router::call::Router;
use crate::router::runs::{
    FoundRuns, Period, RunCalls, RunCounts, RunList, RunSelection, RunsCall, RunsOf, RunsReply, add_counts,
};
use crate::router::scatter::{GROUPS_AT_ONCE, PLACES_SPARE};
use crate::router::wire::{GroupCall, GroupReply};
use xcron_core::release::Feature;
use xcron_types::id::GroupId;
use xcron_types::limits::{RUN_LIST_ROUNDS_MAX, RUN_LIST_ROWS_MAX};

/// After this time no further round begins, and the page has the runs that were found.
const PAGE_TIME: Duration = Duration::from_millis(300);

impl Router {
    /// Each round asks only the groups that may still have a run for this page, and each from where it has stopped.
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
                (group, GroupCall::Runs(RunsCall::List(group, Box::new(of_group))))
            };
            let gathered = self.scatter(std::mem::take(&mut open).into_iter().map(call).collect());
            let gathered = gathered.await;
            list.missing.extend(gathered.missing);
            for (group, reply) in gathered.replies {
                if let GroupReply::Runs(RunsReply::Runs(FoundRuns {
                    runs,
                    next,
                    truncated_ms,
                })) = reply
                {
                    list.found.runs.extend(runs);
                    list.found.truncated_ms = list.found.truncated_ms.max(truncated_ms);
                    open.extend(next.map(|next| (group, next)));
                }
            }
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
        let (mut all, groups) = (RunCounts::default(), self.groups().count().iter().collect::<Vec<_>>());
        // A response may have 10,080 buckets, so only a few are kept at a time.
        for groups in groups.chunks(GROUPS_AT_ONCE) {
            let call = |group: &GroupId| (*group, GroupCall::Runs(RunsCall::Count(*group, period.clone())));
            let gathered = self.scatter(groups.iter().map(call).collect()).await;
            all.missing.extend(gathered.missing);
            for (_, reply) in gathered.replies {
                if let GroupReply::Runs(RunsReply::Counts(buckets)) = reply {
                    for (at_ms, counts) in buckets {
                        add_counts(&mut all.buckets, at_ms, counts);
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(all)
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
