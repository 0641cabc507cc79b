//! The operations on the runs and periods of tasks, and bulk operations.

use http::Method;

use crate::client::{Client, segment};
use crate::error::Result;
use crate::request::Request;
use crate::sender::Repeat;
use crate::stream::Stream;
use xcron_types::events::{Event, EventsQuery};
use xcron_types::explain::ExplainQuery;
use xcron_types::failures::{RequestQuery, ResolveRequest, ResolveResponse};
use xcron_types::fires::{FailedFilter, FailedPage, FirePage, RedriveRequest, RedriveResponse};
use xcron_types::forecast::Forecast;
use xcron_types::imports::{RaisedGenerations, TaskPosition};
use xcron_types::ledgers::{LedgerContent, LedgerPage, LedgerPreview, PurgeLedger};
use xcron_types::operations::{BulkPreview, BulkRequest, Operation, OperationList};
use xcron_types::periods::{PeriodList, PeriodQuery, ResolvePeriod, RunPeriod};
use xcron_types::tasks::{BackfillRequest, BackfillResponse, TaskDeletion};
use xcron_types::v1::{Explanation, RenderedRequest, TaskRevision};

/// Requests that act on a single task.
impl Client {
    /// Reads when a task was deleted, and whether its callback had been sent by then.
    pub fn get_deletion(&self, id: &str) -> Request<TaskDeletion> {
        self.task(Method::GET, id, "/deletion").repeat(Repeat::Always)
    }

    /// Shows a run's HTTP request with its placeholders replaced. Without `fire_id`, shows the request that a manual
    /// run would send now.
    pub fn get_request(&self, id: &str, fire_id: Option<&str>) -> Request<RenderedRequest> {
        let mut query = RequestQuery::default();
        query.fire_id = fire_id.map(str::to_owned);
        self.task(Method::GET, id, "/request")
            .query(&query)
            .repeat(Repeat::Always)
    }

    /// Creates a task from its line in an export, with its pause and its unfinished runs.
    pub fn import_task(&self, id: &str, line: impl Into<String>) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/import")
            .json(line.into())
            .repeat(Repeat::Always)
    }

    /// Sets an imported task's next due time, so that its schedule continues where the exported task left off.
    pub fn position_task(&self, id: &str, position: &TaskPosition) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/position")
            .body(position)
            .repeat(Repeat::Always)
    }

    /// Raises the `xcron-generation` header (a fencing token) of future callbacks above that of any older cluster, so
    /// that receivers do not reject the callbacks of imported tasks as stale.
    pub fn raise_generations(&self) -> Request<RaisedGenerations> {
        self.request(Method::POST, "/v1/cluster/generations:raise")
            .repeat(Repeat::Always)
    }

    /// Runs a task for one period (the day, week or month that a run processes). The task must have the `period`
    /// setting.
    pub fn run_period(&self, id: &str, run: &RunPeriod) -> Request<TaskRevision> {
        self.tasks().run(id).body(run)
    }

    /// Lists a task's periods (the days, weeks or months that its runs process), newest first. The task must have the
    /// `period` setting.
    pub fn list_periods(&self, id: &str, query: &PeriodQuery) -> Request<PeriodList> {
        self.task(Method::GET, id, "/periods")
            .query(query)
            .repeat(Repeat::Always)
    }

    /// Marks one of a task's periods (a day, week or month to process) as resolved, so that it needs no run. `note`
    /// records the reason.
    pub fn resolve_period(&self, id: &str, label: &str, note: &str) -> Request<TaskRevision> {
        self.task(Method::POST, id, &format!("/periods/{}/resolve", segment(label)))
            .body(&ResolvePeriod { note: note.to_owned() })
    }

    /// Lists the retired ledgers: the period records of tasks that were deleted, or whose `period` was removed.
    pub fn list_ledgers(&self) -> Request<LedgerPage> {
        self.scoped(Method::GET, "/v1/ledgers")
    }

    /// Imports an exported ledger (a task's record of which periods are done). An existing task takes it over only if
    /// its own ledger is still unused. If the task does not exist, the ledger is kept under its id.
    pub fn import_ledger(&self, id: &str, content: &LedgerContent) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/import-ledger").body(content)
    }

    /// Discards the ledger (the record of which periods are done) of a task that was deleted, or whose `period` setting
    /// was removed. The note goes into the audit log.
    pub fn purge_ledger(&self, id: &str, note: &str) -> Request<TaskRevision> {
        let mut request = PurgeLedger::default();
        note.clone_into(&mut request.note);
        self.task(Method::POST, id, "/purge-ledger").body(&request)
    }

    /// Lists the periods (days, weeks or months to process) that deleting the task would leave unfinished, and deletes
    /// nothing.
    pub fn preview_delete(&self, id: &str) -> Request<LedgerPreview> {
        self.tasks().delete(id).param("dry_run", true).read_only().decode_as()
    }

    /// Queues the runs of a past time range. If the response has `next_from`, repeat the request from there.
    pub fn backfill(&self, id: &str, range: &BackfillRequest) -> Request<BackfillResponse> {
        self.task(Method::POST, id, "/backfill").body(range)
    }

    /// Explains in sentences when a task runs, or what happened to one of its runs.
    pub fn explain_task(&self, id: &str, query: &ExplainQuery) -> Request<Explanation> {
        self.tasks().explain(id).query(query)
    }

    /// Lists the past runs of a task, with their attempts.
    pub fn list_fires(&self, id: &str) -> Request<FirePage> {
        self.task(Method::GET, id, "/fires").repeat(Repeat::Always)
    }
}

/// Requests that change many tasks at once.
impl Client {
    /// Counts the tasks that a bulk action would change. The response has the `confirm` value for [`bulk`](Self::bulk).
    pub fn bulk_preview(&self, bulk: &BulkRequest) -> Request<BulkPreview> {
        let mut bulk = bulk.clone();
        bulk.dry_run = Some(true);
        self.scoped(Method::POST, "/v1/tasks:bulk").body(&bulk).read_only()
    }

    /// Starts one action on all tasks that match a filter. The operation runs on the node that accepts it.
    pub fn bulk(&self, bulk: &BulkRequest) -> Request<Operation> {
        self.scoped(Method::POST, "/v1/tasks:bulk").body(bulk)
    }

    /// Lists the bulk operations of the current node.
    pub fn list_operations(&self) -> Request<OperationList> {
        self.scoped(Method::GET, "/v1/operations").node_local()
    }

    /// Reads the progress of a bulk operation.
    pub fn get_operation(&self, id: &str) -> Request<Operation> {
        self.operation(Method::GET, id)
    }

    /// Cancels a bulk operation. Changes that were already made are not undone.
    pub fn cancel_operation(&self, id: &str) -> Request<Operation> {
        self.operation(Method::DELETE, id)
    }

    fn operation(&self, method: Method, id: &str) -> Request<Operation> {
        let request = self.scoped(method, &format!("/v1/operations/{}", segment(id)));
        request.repeat(Repeat::Always).node_local()
    }
}

/// Requests about runs across all tasks: failures, the forecast and live events.
impl Client {
    /// Lists the failed runs that `redrive` can send again.
    pub fn list_failed(&self, filter: &FailedFilter) -> Request<FailedPage> {
        self.scoped(Method::GET, "/v1/fires").query(filter)
    }

    /// Lists the open failures: runs that still need attention because they failed, or because an edit of their task
    /// cancelled them.
    pub fn list_open_failures(&self, filter: &FailedFilter) -> Request<FailedPage> {
        self.list_failed(filter).param("open", true)
    }

    /// Marks failed runs as resolved, so that they no longer need attention. No callback is sent.
    pub fn resolve_fires(&self, resolve: &ResolveRequest) -> Request<ResolveResponse> {
        let request = self.scoped(Method::POST, "/v1/fires:resolve").body(resolve);
        with_retry_rule(request, resolve.dry_run, resolve.fires.is_some())
    }

    /// Sends failed runs again.
    pub fn redrive(&self, redrive: &RedriveRequest) -> Request<RedriveResponse> {
        let request = self.scoped(Method::POST, "/v1/fires:redrive").body(redrive);
        with_retry_rule(request, redrive.dry_run, redrive.fires.is_some())
    }

    /// Counts the runs of the next 24 hours, by minute.
    pub fn forecast(&self) -> Request<Forecast> {
        self.scoped(Method::GET, "/v1/forecast")
    }

    /// Subscribes to the events of one node. Events of a kind that this release does not know are skipped.
    ///
    /// A node reports only the runs of the Raft groups that it leads, so to see all runs, use one client for each node.
    /// The stream ends when the node stops, and does not reconnect.
    pub async fn events(&self, query: &EventsQuery) -> Result<Stream<Event>> {
        let request = self.scoped::<()>(Method::GET, "/v1/events").query(query);
        Ok(request.open().await?.events(Event::parse))
    }
}

/// Sets whether the client may retry a request that sends failed runs again (redrive) or marks them as resolved. Only
/// dry runs and requests with explicit run ids are safe to repeat.
fn with_retry_rule<T>(request: Request<T>, dry_run: Option<bool>, has_ids: bool) -> Request<T> {
    match (dry_run, has_ids) {
        (Some(true), _) => request.read_only(),
        (_, true) => request.repeat(Repeat::WithKey),
        // Do not retry a request that selects runs by a filter, because the repeat would act on further runs.
        (_, false) => request,
    }
}
