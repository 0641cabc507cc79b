//! Asks all groups for their runs or their counts, and combines the responses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::peer::BoxFuture;
use crate::router::CallResult;
use crate::router::call::{GROUPS_AT_ONCE, Router};
use crate::router::rpc::{Route, requests};
use crate::router::runs::{
    Buckets, FoundRuns, Period, RunCalls, RunCounts, RunList, RunSelection, RunStage, RunsOf, StateChanges, add_counts,
    read, states,
};
use crate::router::timeline::PLACES_SPARE;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::RunRow;
use xcron_core::task::RunStanding;
use xcron_types::id::GroupId;
use xcron_types::limits::{RUN_LIST_ROUNDS_MAX, RUN_LIST_ROWS_MAX};

/// Time budget for one page of runs. After it, no further round of requests starts, and the page has the runs found so
/// far.
const PAGE_TIME: Duration = Duration::from_millis(300);
/// How many rows of each verdict, in all groups together, a count compares with their tasks.
const STATE_ROWS_MAX: usize = 16_384;

requests! { |replicas, group|
    ListRuns(id: GroupId, asked: RunsOf) -> FoundRuns {
        wire: ([27, 0], [17, 0]),
        to: (Route::Newest, id),
        serve: read::runs(group.store(), asked).await?,
    }
    CountRuns(id: GroupId, period: Period) -> Buckets {
        wire: ([27, 1], [17, 1]),
        to: (Route::Newest, id),
        serve: read::counts(group.store(), period).await?,
    }
    ReadStandings(id: GroupId, rows: Vec<(usize, AuxKey)>) -> Vec<(usize, RunStanding)> {
        wire: ([27, 2], [17, 2]),
        to: (Route::Newest, id),
        serve: states::standings(group.store(), rows).await?,
    }
    CountStateChanges(id: GroupId, period: Period, rows_max: usize) -> StateChanges {
        wire: ([27, 3], [17, 3]),
        to: (Route::Newest, id),
        serve: states::changes(group.store(), period, *rows_max).await?,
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

/// The groups that may have more runs for a page, each with the position at which it continues.
type GroupCursors = BTreeMap<GroupId, Vec<u8>>;

/// Removes the cursors of the groups that can add nothing to `page`, because their next runs lie beyond its end.
fn drop_groups_beyond_page(cursors: &mut GroupCursors, page: &FoundRuns) {
    if let Some(page_end) = &page.next {
        cursors.retain(|_, cursor| *cursor < *page_end);
    }
}

/// Shortens `page` so that it has no gaps. The groups in `unread` may have more runs, so the page must end at the
/// earliest of their cursors.
fn end_page_before_unread_runs(page: &mut FoundRuns, unread: GroupCursors, page_size: usize) {
    let first_unread = unread.into_values().min();
    page.end_no_later_than(first_unread);
    // This drops the runs that now lie beyond the page's end.
    page.sort_and_trim(page_size);
}

impl Router {
    /// Collects one page of runs from the groups, in rounds. Each round asks only the groups that may still have a run
    /// for this page, and each continues from its own cursor.
    async fn list_runs(&self, selection: &RunSelection, from: Vec<u8>, page_size: usize) -> CallResult<RunList> {
        let mut cursors = self.initial_cursors(selection, from);
        let mut list = RunList::default();
        let began = self.0.clock.monotonic();

        for _ in 0..RUN_LIST_ROUNDS_MAX {
            cursors = self.fetch_more_runs(selection, cursors, page_size, &mut list).await;
            list.found.sort_and_trim(page_size);
            drop_groups_beyond_page(&mut cursors, &list.found);

            if cursors.is_empty() || self.0.clock.monotonic().saturating_sub(began) >= PAGE_TIME {
                break;
            }
        }

        // Some cursors remain if the rounds or the time have run out.
        end_page_before_unread_runs(&mut list.found, cursors, page_size);
        self.add_standings(&mut list).await;
        Ok(list)
    }

    /// Asks the groups what has become of the listed runs that were not delivered.
    async fn add_standings(&self, list: &mut RunList) {
        let mut rows_by_group = BTreeMap::<GroupId, Vec<_>>::new();
        for (index, run) in list.found.runs.iter().enumerate() {
            if let RunStage::Finished(outcome) = &run.stage
                && outcome.is_undone()
            {
                let task = &run.summary.task;
                let rows = rows_by_group.entry(self.group_of(task)).or_default();
                rows.push((index, RunRow::key_of(task, outcome)));
            }
        }

        let requests = rows_by_group
            .into_iter()
            .map(|(group, rows)| ReadStandings(group, rows));
        let gather = |_, found: Vec<(usize, RunStanding)>| list.standings.extend(found);
        let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
        list.missing.extend(missing);
    }

    /// Returns a cursor at `from` for each group that can have selected runs: the selected task's group, or all groups.
    fn initial_cursors(&self, selection: &RunSelection, from: Vec<u8>) -> GroupCursors {
        if let Some(task) = &selection.task {
            return BTreeMap::from([(self.group_of(task), from)]);
        }

        self.task_group_ids().map(|group| (group, from.clone())).collect()
    }

    /// Asks each group in `cursors` for its share of a page, and adds the replies to `list`. Returns the new cursors of
    /// the groups that have more runs.
    async fn fetch_more_runs(
        &self,
        selection: &RunSelection,
        cursors: GroupCursors,
        page_size: usize,
        list: &mut RunList,
    ) -> GroupCursors {
        let group_count = cursors.len();
        let requests = cursors
            .into_iter()
            .map(|(group, from)| ListRuns(group, share_of_page(selection, from, page_size, group_count)));

        let mut next_cursors = GroupCursors::new();
        let on_reply = |group, reply: FoundRuns| {
            list.found.runs.extend(reply.runs);
            // Runs that ended before this time have been pruned from at least one group.
            list.found.truncated_ms = list.found.truncated_ms.max(reply.truncated_ms);
            if let Some(next) = reply.next {
                next_cursors.insert(group, next);
            }
        };
        let unresponsive_groups = self.scatter(requests, GROUPS_AT_ONCE, on_reply).await;

        list.missing.extend(unresponsive_groups);
        next_cursors
    }

    async fn count_runs(&self, period: &Period) -> CallResult<RunCounts> {
        let mut buckets = Buckets::new();
        let groups = self.groups().count().iter();
        let requests = groups.map(|group| CountRuns(group, period.clone()));
        let gather = |_, found: Buckets| {
            for (at_ms, counts) in found {
                add_counts(&mut buckets, at_ms, counts);
            }
        };
        let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;

        let mut counts = RunCounts {
            buckets,
            missing,
            ..RunCounts::default()
        };
        let has_undone_runs = counts
            .buckets
            .values()
            .any(|[_delivered, others @ ..]| *others != [0; 3]);
        if has_undone_runs {
            self.add_state_changes(period, &mut counts).await;
        }
        Ok(counts)
    }

    /// Asks the groups that have contributed to `counts` which of their outcomes no longer describe their runs.
    async fn add_state_changes(&self, period: &Period, counts: &mut RunCounts) {
        let mut groups: Vec<GroupId> = self.task_group_ids().collect();
        let rows_max = STATE_ROWS_MAX / groups.len().max(1);
        groups.retain(|group| counts.missing.iter().all(|missing| missing.group != *group));

        let requests = groups
            .into_iter()
            .map(|group| CountStateChanges(group, period.clone(), rows_max));
        let gather = |_, found: StateChanges| {
            counts.changes.changes.extend(found.changes);
            counts.changes.is_partial |= found.is_partial;
        };
        let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
        counts.missing.extend(missing);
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
