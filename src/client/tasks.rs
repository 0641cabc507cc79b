//! The operations on tasks and their runs.

use http::Method;
use http::header::CONTENT_TYPE;
use serde::de::DeserializeOwned;

use crate::client::{Client, segment};
use crate::error::{Error, Result};
use crate::request::Request;
use crate::sender::Repeat;
use crate::stream::Stream;
use xcron_types::events::{Event, EventsQuery};
use xcron_types::explain::{ExplainQuery, Explanation, Preview, PreviewRequest, RenderedRequest};
use xcron_types::failures::{RequestQuery, ResolveRequest, ResolveResponse, TrackedOutcome};
use xcron_types::fires::{FailedFilter, FailedPage, FirePage, RedriveRequest, RedriveResponse};
use xcron_types::forecast::Forecast;
use xcron_types::imports::{RaisedGenerations, TaskPosition, UndeleteQuery, Undeleted};
use xcron_types::json::Duration;
use xcron_types::ledgers::{LedgerContent, LedgerPage, LedgerPreview, PurgeLedger};
use xcron_types::operations::{BulkPreview, BulkRequest, Operation, OperationList};
use xcron_types::periods::{
    BackfillRange, Backfilled, PeriodFields, PeriodList, PeriodQuery, ResolvePeriod, RunPeriod,
};
use xcron_types::task::{BatchItem, Definition, DefinitionPatch, NewTask, TaskSpec};
use xcron_types::tasks::{
    BackfillRequest, BackfillResponse, BatchResponse, BatchResult, Filter, PauseRequest, Task, TaskCounts, TaskDeleted,
    TaskDeletion, TaskInfo, TaskInfoPage, TaskPage, TaskRevision, TouchRequest,
};
use xcron_types::test_call::{TestCallRequest, TestCallResult};
use xcron_types::widened::Widened;

/// Requests that act on a single task.
impl Client {
    /// Creates a task. If an identical task has this id, the request succeeds with status 200 instead of 201.
    pub fn submit_task(&self, task: &TaskSpec) -> Request<TaskRevision> {
        (self.scoped(Method::POST, "/v1/tasks").body(task)).repeat(Repeat::WithKey)
    }

    /// Reads a task: its definition, its next run and its latest outcomes.
    pub fn read_task(&self, id: &str) -> Request<TaskInfo> {
        self.get_task(id).decode_as()
    }

    /// Creates the task with this id, or replaces its whole definition.
    pub fn put_task(&self, id: &str, task: &TaskSpec) -> Request<TaskRevision> {
        let mut task = task.clone();
        // The API takes the id from the path. A conflicting id stays in the body, so that the node rejects the request.
        task.id.take_if(|own| own == id);
        let request = self.task(Method::PUT, id, "").body(&task);
        request.removing_period_if(task.period.is_none() && task.schedule.is_recurring())
    }

    /// Like [`submit_task`](Self::submit_task), but only with the fields of release 0.2.0.
    pub fn create_task(&self, task: &NewTask) -> Request<TaskRevision> {
        (self.scoped(Method::POST, "/v1/tasks").body(task)).repeat(Repeat::WithKey)
    }

    /// Like [`read_task`](Self::read_task), but only with the fields of release 0.2.0.
    pub fn get_task(&self, id: &str) -> Request<Task> {
        self.task(Method::GET, id, "").repeat(Repeat::Always)
    }

    /// Like [`put_task`](Self::put_task), but only with the fields of release 0.2.0. The task keeps its `period` and `needs`.
    pub fn replace_task(&self, id: &str, definition: &Definition) -> Request<TaskRevision> {
        self.task(Method::PUT, id, "").body(definition)
    }

    /// Changes the fields that `patch` sets or resets. A JSON `callback.body` is merged into the existing one.
    pub fn update_task(&self, id: &str, patch: &DefinitionPatch) -> Request<TaskRevision> {
        self.task(Method::PATCH, id, "").body(patch)
    }

    /// Deletes a task. No callback of the task starts after the response, and the response's `fired` field says whether
    /// one was sent before.
    pub fn delete_task(&self, id: &str) -> Request<TaskDeleted> {
        self.task(Method::DELETE, id, "").repeat(Repeat::Always)
    }

    /// Deletes a task only if its callback was not sent. Otherwise it fails with `already_sent`, and the task goes on.
    pub fn delete_task_if_unsent(&self, id: &str) -> Request<TaskDeleted> {
        self.delete_task(id).param("if_unsent", true)
    }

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

    /// Sets an imported task's next due time, so that its schedule continues where the exported task left off.
    pub fn position_task(&self, id: &str, position: &TaskPosition) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/position")
            .body(position)
            .repeat(Repeat::Always)
    }

    /// Undoes the delete of a task, given its exported definition. An existing task is never changed.
    pub fn undelete_task(&self, id: &str, task: &NewTask, query: &UndeleteQuery) -> Request<Undeleted> {
        self.task(Method::POST, id, "/undelete")
            .query(query)
            .body(task)
            .repeat(Repeat::Always)
    }

    /// Raises the `xcron-generation` header (a fencing token) of future callbacks above that of any older cluster, so
    /// that receivers do not reject the callbacks of imported tasks as stale.
    pub fn raise_generations(&self) -> Request<RaisedGenerations> {
        self.request(Method::POST, "/v1/cluster/generations:raise")
            .repeat(Repeat::Always)
    }

    /// Pauses a task.
    pub fn pause_task(&self, id: &str, pause: &PauseRequest) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/pause").body(pause)
    }

    /// Ends the pause of a task.
    pub fn resume_task(&self, id: &str) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/resume")
    }

    /// Runs a task now, in addition to its schedule.
    pub fn run_task(&self, id: &str) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/run")
    }

    /// Runs a task for one period (the day, week or month that a run processes). The task must have the `period`
    /// setting.
    pub fn run_period(&self, id: &str, run: &RunPeriod) -> Request<TaskRevision> {
        self.run_task(id).body(run)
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
        self.delete_task(id).param("dry_run", true).read_only().decode_as()
    }

    /// Skips the next run.
    pub fn skip_next(&self, id: &str) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/skip-next")
    }

    /// Reschedules the next run.
    pub fn touch_task(&self, id: &str, touch: &TouchRequest) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/touch").body(touch)
    }

    /// Queues the runs of a past time range. If the response has `next_from`, repeat the request from there.
    pub fn backfill(&self, id: &str, range: &BackfillRequest) -> Request<BackfillResponse> {
        self.task(Method::POST, id, "/backfill").body(range)
    }

    /// Like [`backfill`](Self::backfill), but also accepts dates in the task's time zone, and returns the periods that
    /// will run.
    pub fn backfill_range(&self, id: &str, range: &BackfillRange) -> Request<Widened<BackfillResponse, Backfilled>> {
        self.task(Method::POST, id, "/backfill").body(range)
    }

    /// Explains in sentences when a task runs, or what happened to one of its runs.
    pub fn explain_task(&self, id: &str, query: &ExplainQuery) -> Request<Explanation> {
        (self.task(Method::GET, id, "/explain").query(query)).repeat(Repeat::Always)
    }

    /// Lists the past runs of a task, with their attempts.
    pub fn list_fires(&self, id: &str) -> Request<FirePage> {
        self.task(Method::GET, id, "/fires").repeat(Repeat::Always)
    }

    /// Shows the next runs of a schedule, without creating a task.
    pub fn preview_schedule(&self, preview: &PreviewRequest) -> Request<Preview> {
        (self.scoped(Method::POST, "/v1/schedules:preview").body(preview)).read_only()
    }

    /// Sends a callback once, without a task. The request succeeds even if the callback fails, so check `delivered` in
    /// the response.
    pub fn test_callback(&self, test: &TestCallRequest) -> Request<TestCallResult> {
        (self.scoped(Method::POST, "/v1/callbacks:test").body(test)).repeat(Repeat::Never)
    }

    fn task<T: DeserializeOwned>(&self, method: Method, id: &str, action: &str) -> Request<T> {
        let path = format!("/v1/tasks/{}{action}", segment(id));
        self.scoped(method, &path).repeat(Repeat::WithKey)
    }
}

impl Request<TaskRevision> {
    /// Validates a create, replace or update, and explains its result without applying it. Nodes reject it on other actions.
    pub fn dry_run(self) -> Request<Explanation> {
        self.param("dry_run", true).read_only().decode_as()
    }

    /// Adds the settings `period` and `needs` to a request that creates, replaces or updates a task. A [`TaskSpec`] has
    /// them already. When replacing a task, `fields` without a `period` removes the stored one.
    pub fn with_period(self, fields: &PeriodFields) -> Self {
        self.with_fields(fields).removing_period_if(fields.period.is_none())
    }

    /// Allows a replace to reuse the id of a deleted task. Nodes reject this option on other actions.
    pub fn revive(self) -> Self {
        self.param("revive", true)
    }

    /// When replacing a task, restarts the countdown of its `after` schedule from now, even if the task is unchanged,
    /// running or finished. Nodes reject this option on other actions.
    pub fn restart(self) -> Self {
        self.param("restart", true)
    }

    /// Limits how long repeated [`restart`](Self::restart)s can postpone the task: it is due at most `max_wait` after
    /// the first restart since its last run.
    pub fn max_wait(self, max_wait: impl Into<Duration>) -> Self {
        self.param("max_wait", max_wait.into())
    }
}

/// Requests that list, count or change many tasks at once.
impl Client {
    /// Lists the tasks that match. Await it for one page, or use [`items`](Request::items) for all.
    pub fn list_task_infos(&self, filter: &Filter) -> Request<TaskInfoPage> {
        self.list_tasks(filter).decode_as()
    }

    /// Like [`list_task_infos`](Self::list_task_infos), but only with the fields of release 0.2.0.
    pub fn list_tasks(&self, filter: &Filter) -> Request<TaskPage> {
        self.scoped(Method::GET, "/v1/tasks").query(filter)
    }

    /// Counts the tasks that match, by health.
    pub fn count_tasks(&self, filter: &Filter) -> Request<TaskCounts> {
        self.scoped(Method::GET, "/v1/tasks:count").query(filter)
    }

    /// Creates and deletes many tasks. Each item has its own result, and is not retried: check `problem`.
    ///
    /// If the client has retried the request, an item's `certainty` describes only the last attempt, and an earlier
    /// attempt may have applied the item. Give items ids, so that sending one again is safe.
    pub fn batch(&self, items: &[BatchItem]) -> Request<BatchResponse> {
        let request = self.scoped::<()>(Method::POST, "/v1/tasks:batch").body(items);
        request
            .repeat(Repeat::WithKey)
            .decode_with(|body| BatchResponse::from_json(body))
    }

    /// Like [`batch`](Self::batch), but as NDJSON: there is no size limit, and results arrive while the node works.
    ///
    /// The items are encoded in memory first. If the stream fails, items without a result may or may not have been applied.
    pub async fn batch_stream(&self, items: impl IntoIterator<Item = BatchItem>) -> Result<Stream<BatchResult>> {
        let (mut body, mut count) = (Vec::new(), 0);
        for item in items {
            serde_json::to_writer(&mut body, &item)
                .map_err(|error| Error::Invalid(format!("invalid item: {error}")))?;
            body.push(b'\n');
            count += 1;
        }
        let request = self.batch(&[]).json(body).header(CONTENT_TYPE, "application/x-ndjson");
        Ok(request.open().await?.values(count))
    }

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

    /// Reads the progress of a bulk operation on the current node.
    pub fn get_operation(&self, id: &str) -> Request<Operation> {
        self.operation(Method::GET, id)
    }

    /// Cancels a bulk operation on the current node. Changes that were already made are not undone.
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
    pub fn list_open_failures(&self, filter: &FailedFilter) -> Request<FailedPage<TrackedOutcome>> {
        self.list_failed(filter).param("open", true).decode_as()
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
