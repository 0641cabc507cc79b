//! Implements the API's [`Tasks`] interface by routing each call to the right groups.

use std::slice;
use std::time::Duration;

use crate::peer::BoxFuture;
use crate::router::call::{NOT_FOUND, Router, unavailable};
use crate::router::details::requests::{ReadBindingLimit, ReadDeletion, ReadRevisions, ReadUnreachable};
use crate::router::details::{DeletedAt, History};
use crate::router::fires::Fires;
use crate::router::pages::Rows;
use crate::router::periods::must_check_parents;
use crate::router::reads::{self, ListNamespaceTasks};
use crate::router::rpc::GroupRequest;
use crate::router::selection::TaskPageQuery;
use crate::router::{
    BackupCursor, BackupPage, CallResult, Consistency, Cursor, DueCursor, Failed, Failures, NotDone, Outlook, Page,
    PendingTasks, Tasks, Upcoming, calendars,
};
use xcron_core::apply::View;
use xcron_core::forecast::exact::CountedMinutes;
use xcron_core::intent::{Request, Written};
use xcron_core::reason::Reason;
use xcron_core::secondary_index::{FoundBy, IndexTerm};
use xcron_core::target::Target;
use xcron_core::task::revisions::Revisions;
use xcron_core::task::{TaskState, TaskView};
use xcron_runtime::boxed::pin_in_place;
use xcron_types::id::{GroupId, Namespace, TaskId};
use xcron_types::ledgers::RetiredLedger;
use xcron_types::periods::{PeriodList, PeriodQuery};

impl Tasks for Router {
    fn is_firing(&self) -> bool {
        self.0.replicas.groups().with_tasks().any(|group| group.has_fires())
    }

    fn lacks_leader(&self) -> bool {
        !(0..self.0.replicas.groups().count().get()).all(|group| self.is_led(GroupId(group)))
    }

    fn pause_per_write(&self) -> Duration {
        // The pause doubles with each unit of the storage engine's backlog, so the write rate settles at what the store
        // can sustain, on any disk.
        Duration::from_micros((1 << self.0.replicas.groups().kv().backlog()) / 2)
    }

    /// Validates the parent tasks that a write names in `needs`, and sends the write to its Raft group.
    ///
    /// The rare steps are boxed, so that the future of an ordinary write stays small.
    fn write(&self, request: Request) -> BoxFuture<'_, CallResult<Written>> {
        pin_in_place(|| async move {
            if must_check_parents(&request) {
                Box::pin(self.check_needs(&request)).await?;
            }

            let mut result = self.route_write(&request).await;

            // A new calendar takes a moment to reach every group, so "unknown calendar" may be a temporary error.
            if calendars::lacks_calendar(&result) {
                let requests = slice::from_ref(&request);
                let results = slice::from_mut(&mut result);
                Box::pin(self.make_calendar_errors_retryable(requests, results)).await;
            }
            result
        })
    }

    /// Sends each write to its Raft group, and returns one result per write. A write that names invalid parent tasks is
    /// rejected instead.
    ///
    /// The rare steps are boxed, so that the future of an ordinary batch stays small.
    fn write_all<'r>(&'r self, requests: &'r [Request]) -> BoxFuture<'r, Vec<CallResult<Written>>> {
        Box::pin(async move {
            let mut results = if requests.iter().any(must_check_parents) {
                Box::pin(self.route_writes_with_valid_parents(requests)).await
            } else {
                // `route_writes` skips each write that has an error at its index in this list. So an empty list sends
                // all.
                let parent_checks: &[CallResult<()>] = &[];
                self.route_writes(requests, parent_checks).await
            };

            // A new calendar takes a moment to reach every group, so "unknown calendar" may be a temporary error.
            if results.iter().any(calendars::lacks_calendar) {
                Box::pin(self.make_calendar_errors_retryable(requests, &mut results)).await;
            }
            results
        })
    }

    fn read(&self, id: TaskId, consistency: Consistency) -> BoxFuture<'_, CallResult<TaskView>> {
        Box::pin(async move {
            let task = match consistency {
                Consistency::Linearizable => self.call(reads::ReadTask(id)).await?,
                Consistency::Stale => self.call(reads::ReadStaleTask(id)).await?,
            };
            Ok(task.ok_or(NOT_FOUND)?.0)
        })
    }

    fn page(&self, Cursor { group, row }: Cursor, consistency: Consistency) -> BoxFuture<'_, CallResult<Page>> {
        match consistency {
            Consistency::Linearizable => Box::pin(self.fetch_task_page(group, reads::ReadPage(group, row))),
            Consistency::Stale => Box::pin(self.fetch_task_page(group, reads::ReadStalePage(group, row))),
        }
    }

    fn find(&self, index: FoundBy, Cursor { group, row }: Cursor) -> BoxFuture<'_, CallResult<Page>> {
        match index {
            FoundBy::IndexTerm(index_term) => {
                Box::pin(self.fetch_task_page(group, reads::FindByIndexTerm(group, index_term, row)))
            }
            FoundBy::Ids(start) => Box::pin(self.fetch_task_page(group, reads::FindByIds(group, start, row))),
        }
    }

    fn fires(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<Fires>> {
        Box::pin(async move { self.call(reads::ReadFires(id, before, limit)).await?.ok_or(NOT_FOUND) })
    }

    fn history(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<History>> {
        Box::pin(self.history(id, before, limit))
    }

    fn failures(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Failures> {
        Box::pin(self.failures(None, from, before_ms, limit))
    }

    fn next_dues(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Upcoming> {
        Box::pin(self.next_dues(None, from, before_ms, limit))
    }

    /// Lists a page of a namespace's tasks. `index_term` limits the list to tasks with an indexed property, such as a label.
    ///
    /// A page comes from one Raft group. The cursor `from` names that group, and the row at which to continue.
    fn page_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        index_term: Option<IndexTerm>,
        from: Cursor,
        consistency: Consistency,
    ) -> BoxFuture<'r, CallResult<Page>> {
        let query = TaskPageQuery {
            group: from.group,
            namespace: namespace.to_string(),
            index_term,
            from: from.row,
            is_linearizable: consistency == Consistency::Linearizable,
        };
        Box::pin(self.fetch_task_page(from.group, ListNamespaceTasks(query)))
    }

    fn failures_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Failures> {
        Box::pin(self.failures(Some(namespace), from, before_ms, limit))
    }

    fn next_dues_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Upcoming> {
        Box::pin(self.next_dues(Some(namespace), from, before_ms, limit))
    }

    fn unreachable(&self, id: TaskId, flow: Target) -> BoxFuture<'_, Option<(u64, Reason)>> {
        Box::pin(async move { self.call(ReadUnreachable(id, flow)).await.ok()? })
    }

    fn binding_limit(&self, id: TaskId, flow: Target) -> BoxFuture<'_, Option<usize>> {
        Box::pin(async move { self.call(ReadBindingLimit(id, flow)).await.ok()? })
    }

    fn deletion(&self, id: TaskId) -> BoxFuture<'_, CallResult<Option<DeletedAt>>> {
        Box::pin(self.call(ReadDeletion(id)))
    }

    fn revisions(&self, id: TaskId) -> BoxFuture<'_, CallResult<Revisions>> {
        Box::pin(self.call(ReadRevisions(id)))
    }

    fn stored_state(&self, id: TaskId) -> BoxFuture<'_, CallResult<Option<TaskState>>> {
        Box::pin(self.stored_state(id))
    }

    fn is_recurring_here(&self, id: &TaskId) -> Option<bool> {
        let group = self.groups().get(self.group_of(id))?;
        group.store().is_recurring(id.key()).ok()
    }

    fn may_lag_behind_create(&self, id: &TaskId) -> bool {
        let follower = self
            .groups()
            .get(self.group_of(id))
            .filter(|group| group.leads().is_none());
        follower.is_some_and(|group| matches!(group.store().state(id.key()), Ok(None)))
    }

    fn deleted_with_ledger(&self, id: TaskId) -> BoxFuture<'_, CallResult<Option<TaskState>>> {
        Box::pin(self.deleted_with_ledger(id))
    }

    fn retired_ledgers(
        &self,
        namespace: Option<Namespace>,
        from: Cursor,
        limit: usize,
    ) -> BoxFuture<'_, CallResult<(Vec<RetiredLedger>, Option<Cursor>)>> {
        Box::pin(self.retired_ledgers(namespace, from, limit))
    }

    fn periods(&self, id: TaskId, query: PeriodQuery) -> BoxFuture<'_, CallResult<PeriodList>> {
        Box::pin(self.periods(id, query))
    }

    fn check_needs<'r>(&'r self, request: &'r Request) -> BoxFuture<'r, CallResult<()>> {
        Box::pin(async { self.check_parents_of_all(slice::from_ref(request)).await.remove(0) })
    }

    fn group_count(&self) -> u16 {
        self.groups().count().get()
    }

    fn backup(&self, group: GroupId, cursor: Option<BackupCursor>) -> BoxFuture<'_, CallResult<Option<BackupPage>>> {
        Box::pin(self.backup(group, cursor))
    }

    fn pending_of(&self, namespace: &str) -> Option<u64> {
        self.0.replicas.quotas().pending(namespace)
    }

    fn count_pending(&self, only: Option<Namespace>) -> BoxFuture<'_, CallResult<PendingTasks>> {
        Box::pin(self.count_pending(only.map(|name| name.to_string())))
    }

    fn count_runs(&self, only: Option<Namespace>, span: CountedMinutes) -> BoxFuture<'_, Outlook> {
        let only = only.map(|name| name.to_string());
        Box::pin(async move { self.outlook(self.count_span(only, span).await).await })
    }

    fn forecast(&self, from_ms: u64) -> BoxFuture<'_, Outlook> {
        Box::pin(async move { self.outlook(self.sample_day(from_ms).await).await })
    }

    fn forecast_of(&self, namespace: Namespace, from_ms: u64) -> BoxFuture<'_, Outlook> {
        Box::pin(self.forecast(move |group| reads::CountDayOf(group, namespace.to_string(), from_ms)))
    }
}

impl Router {
    /// Validates the parent tasks of each write, and sends the writes that pass to their Raft groups. Returns one
    /// result per write, which is the validation's error for a write that has not passed.
    async fn route_writes_with_valid_parents(&self, requests: &[Request]) -> Vec<CallResult<Written>> {
        let validation_results = self.check_parents_of_all(requests).await;
        self.route_writes(requests, &validation_results).await
    }

    /// Fetches a page of tasks from one group. The page's cursor continues in the same group, or in the next one.
    async fn fetch_task_page(&self, group: GroupId, request: impl GroupRequest<Reply = Rows>) -> CallResult<Page> {
        let groups = self.groups().count();
        if group.0 >= groups.get() {
            return Ok(Page::default());
        }

        match self.call(request).await {
            Err(Failed::NotDone(NotDone::Unavailable(reason))) => {
                Err(unavailable(&format!("group {}: {reason}", group.0)))
            }
            rows => Ok(rows?.page(group, groups)),
        }
    }
}
