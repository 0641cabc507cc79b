//! `client.tasks()`: creates, reads, changes and deletes tasks.

use http::Method;
use http::header::CONTENT_TYPE;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::request::Request;
use crate::sender::Repeat;
use crate::stream::Stream;
use xcron_types::imports::{UndeleteQuery, Undeleted};
use xcron_types::json::{Duration, Patch, RawJson};
use xcron_types::periods::RunPeriod;
use xcron_types::revisions::{RevisionList, RollbackRequest};
use xcron_types::v1::{
    BatchItem, BatchResponse, BatchResult, Explanation, Health, KNOWN_FIELDS_HEADER, LATER_FIELDS, PauseRequest,
    Preview, PreviewRequest, READ_FROM_HEADER, READ_REVISION_HEADER, StatusFilter, TaskCounts, TaskDeleted, TaskInfo,
    TaskPage, TaskPatch, TaskRevision, TaskSpec, TestCallRequest, TestCallResult, TouchRequest,
};

/// The calls on the tasks of a client's namespace. Their types are in [`xcron_types::v1`].
#[derive(Clone, Copy, Debug)]
pub struct Tasks<'a> {
    client: &'a Client,
}

impl Client {
    /// Creates, reads, changes and deletes tasks, as in `client.tasks().get("order-1")`.
    pub fn tasks(&self) -> Tasks<'_> {
        Tasks { client: self }
    }
}

impl Tasks<'_> {
    /// Creates a task. If an identical task has this id, the request succeeds with status 200 instead of 201.
    /// If that task has finished, it does not run again, and [`TaskRevision::finished`] says how it ended.
    pub fn create(self, task: &TaskSpec) -> Request<TaskRevision> {
        let request = self
            .client
            .scoped(Method::POST, "/v1/tasks")
            .body(task)
            .repeat(Repeat::WithKey);
        match &self.client.sharing {
            Some(sharing) if task.id.is_some() => request.shared_through(sharing.clone()),
            _ => request,
        }
    }

    /// Reads a task: its definition, its next run and its latest outcomes.
    pub fn get(self, id: &str) -> Request<TaskInfo> {
        self.client.task(Method::GET, id, "").repeat(Repeat::Always)
    }

    /// Creates the task with this id, or replaces its whole definition. Fields that this SDK does not
    /// know keep their stored values.
    ///
    /// If `task` was read from this task and has the same schedule, the task keeps its due time and does not run again.
    /// If the task was edited since that read, the request fails with `outdated`.
    pub fn put(self, id: &str, task: &TaskSpec) -> Request<TaskRevision> {
        let mut task = task.clone();
        // The API takes the id from the path. A conflicting id stays in the body, so that the node rejects the request.
        task.id.take_if(|own| own == id);
        let request = self.client.task(Method::PUT, id, "").body(&task);
        let mut request = request.header(KNOWN_FIELDS_HEADER, &LATER_FIELDS.join(","));
        if let Some(source) = &task.read_from.id {
            request = request.header(READ_FROM_HEADER, source);
            request = request.header(READ_REVISION_HEADER, &task.read_from.revision.to_string());
        }
        request
    }

    /// Changes the fields that `patch` sets or resets. A JSON `callback.body` is merged into the existing one.
    pub fn update(self, id: &str, patch: &TaskPatch) -> Request<TaskRevision> {
        self.client.task(Method::PATCH, id, "").body(patch)
    }

    /// Deletes a task. No callback of the task starts after the response, and the response's `fired` field says whether
    /// one was sent before.
    pub fn delete(self, id: &str) -> Request<TaskDeleted> {
        self.client.task(Method::DELETE, id, "").repeat(Repeat::Always)
    }

    /// Deletes a task only if its callback was not sent. Otherwise it fails with `already_sent`, and the task goes on.
    pub fn delete_if_unsent(self, id: &str) -> Request<TaskDeleted> {
        self.delete(id).param("if_unsent", true)
    }

    /// Undoes the delete of a task, given its exported definition. An existing task is never changed.
    pub fn undelete(self, id: &str, task: &TaskSpec, query: &UndeleteQuery) -> Request<Undeleted> {
        self.client
            .task(Method::POST, id, "/undelete")
            .query(query)
            .body(task)
            .repeat(Repeat::Always)
    }

    /// Pauses a task.
    pub fn pause(self, id: &str, pause: &PauseRequest) -> Request<TaskRevision> {
        self.client.task(Method::POST, id, "/pause").body(pause)
    }

    /// Ends the pause of a task.
    pub fn resume(self, id: &str) -> Request<TaskRevision> {
        self.client.task(Method::POST, id, "/resume")
    }

    /// Runs a task now, in addition to its schedule.
    pub fn run(self, id: &str) -> Request<TaskRevision> {
        self.client.task(Method::POST, id, "/run")
    }

    /// Runs a task once with another body. Every attempt and retry of that run has it. The task stays as it is.
    pub fn run_with_body(self, id: &str, body: impl Into<RawJson>, note: Option<&str>) -> Request<TaskRevision> {
        let mut run = RunPeriod::default();
        run.body = Patch::Set(body.into());
        run.note = note.map(str::to_owned);
        self.run(id).body(&run)
    }

    /// Lists the last 20 edits of a recurring task, newest first.
    pub fn revisions(self, id: &str) -> Request<RevisionList> {
        self.client.task(Method::GET, id, "/revisions").repeat(Repeat::Always)
    }

    /// Gives a task the definition of an earlier revision, with its present secrets.
    pub fn rollback(self, id: &str, revision: u32) -> Request<TaskRevision> {
        let mut rollback = RollbackRequest::default();
        rollback.revision = revision;
        self.client.task(Method::POST, id, "/rollback").body(&rollback)
    }

    /// Skips the next run.
    pub fn skip_next(self, id: &str) -> Request<TaskRevision> {
        self.client.task(Method::POST, id, "/skip-next")
    }

    /// Reschedules the next run.
    pub fn touch(self, id: &str, touch: &TouchRequest) -> Request<TaskRevision> {
        self.client.task(Method::POST, id, "/touch").body(touch)
    }

    /// Says in plain language when a task runs, what it is waiting for, and how its latest runs ended.
    pub fn explain(self, id: &str) -> Request<Explanation> {
        self.client.task(Method::GET, id, "/explain").repeat(Repeat::Always)
    }

    /// Shows the next runs of a schedule, without creating a task.
    pub fn preview_schedule(self, preview: &PreviewRequest) -> Request<Preview> {
        self.client
            .scoped(Method::POST, "/v1/schedules:preview")
            .body(preview)
            .read_only()
    }

    /// Sends a callback once, without a task. The request succeeds even if the callback fails, so check `delivered` in
    /// the response.
    pub fn test_callback(self, test: &TestCallRequest) -> Request<TestCallResult> {
        self.client
            .scoped(Method::POST, "/v1/callbacks:test")
            .body(test)
            .repeat(Repeat::Never)
    }

    /// Lists tasks. Add filters such as `label`, then await it for one page, or use [`items`](Request::items) for all.
    pub fn list(self) -> Request<TaskPage> {
        self.client.scoped(Method::GET, "/v1/tasks")
    }

    /// Counts tasks by health. Takes the same filters as [`list`](Self::list).
    pub fn count(self) -> Request<TaskCounts> {
        self.client.scoped(Method::GET, "/v1/tasks:count")
    }

    /// Creates and deletes many tasks. Each item has its own result, and is not retried: check `problem`.
    ///
    /// If the client has retried the request, an item's `certainty` describes only the last attempt, and an earlier
    /// attempt may have applied the item. Give items ids, so that sending one again is safe.
    pub fn batch(self, items: &[BatchItem]) -> Request<BatchResponse> {
        let request = self.client.scoped::<()>(Method::POST, "/v1/tasks:batch").body(items);
        request
            .repeat(Repeat::WithKey)
            .decode_with(|body| BatchResponse::from_json(body))
    }

    /// Like [`batch`](Self::batch), but as NDJSON: there is no size limit, and results arrive while the node works.
    ///
    /// The items are encoded in memory first. If the stream fails, items without a result may or may not have been applied.
    pub async fn batch_stream(self, items: impl IntoIterator<Item = BatchItem>) -> Result<Stream<BatchResult>> {
        let mut body = Vec::new();
        let mut item_count = 0;
        for item in items {
            serde_json::to_writer(&mut body, &item)
                .map_err(|error| Error::Invalid(format!("invalid item: {error}")))?;
            body.push(b'\n');
            item_count += 1;
        }

        // Start from a request for an empty batch, to reuse its route and retry rules. `json` replaces the body with
        // these exact bytes, but also sets a content type, which `header` then overrides.
        let request = self.batch(&[]).json(body).header(CONTENT_TYPE, "application/x-ndjson");
        Ok(request.open().await?.values(item_count))
    }
}

/// The options of a write to a task.
impl Request<TaskRevision> {
    /// Validates a create, replace or update, and explains its result without applying it. Nodes reject it on other actions.
    pub fn dry_run(self) -> Request<Explanation> {
        self.param("dry_run", true).read_only().decode_as()
    }

    /// Gives the reason for a replace, an update or a rollback, which a recurring task keeps with its new revision.
    pub fn note(self, note: &str) -> Self {
        self.param("note", note)
    }

    /// Allows a replace to reuse the id of a deleted task. Nodes reject this option on other actions.
    pub fn revive(self) -> Self {
        self.param("revive", true)
    }

    /// When replacing or updating a task, restarts the countdown of its `after` schedule from now, even if the task is
    /// unchanged, running or finished. An edit needs it to give a new run to a timer that has been sent.
    pub fn restart(self) -> Self {
        self.param("restart", true)
    }

    /// Limits how long repeated [`restart`](Self::restart)s can postpone the task: it is due at most `max_wait` after
    /// the first restart since its last run.
    pub fn max_wait(self, max_wait: impl Into<Duration>) -> Self {
        self.param("max_wait", max_wait.into())
    }
}

macro_rules! filters {
    ($($response:ty),*) => {$(
        /// The common filters of tasks. A task must match all of them. [`param`](Self::param) sets any other.
        impl Request<$response> {
            /// Only tasks with this label. Can be repeated.
            pub fn label(self, name: &str, value: &str) -> Self {
                self.param("label", format_args!("{name}={value}"))
            }

            /// Only tasks whose id starts with `prefix`.
            pub fn id_prefix(self, prefix: &str) -> Self {
                self.param("id_prefix", prefix)
            }

            /// Only tasks with this status.
            pub fn status(self, status: StatusFilter) -> Self {
                self.param("status", status)
            }

            /// Only tasks with this health.
            pub fn health(self, health: Health) -> Self {
                self.param("health", health)
            }
        }
    )*};
}

filters!(TaskPage, TaskCounts);
