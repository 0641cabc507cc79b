//! The calls on tasks of releases up to 0.4.0, whose types cannot gain fields. New code uses [`Client::tasks`].

use http::Method;

use crate::client::Client;
use crate::error::Result;
use crate::request::Request;
use crate::stream::Stream;
use xcron_types::explain::{Explanation, Preview, PreviewRequest};
use xcron_types::imports::{UndeleteQuery, Undeleted};
use xcron_types::periods::PeriodFields;
use xcron_types::task::{BatchItem, Definition, DefinitionPatch, NewTask, TaskSpec};
use xcron_types::tasks::{
    BatchResponse, BatchResult, Filter, PauseRequest, Task, TaskCounts, TaskDeleted, TaskInfo, TaskInfoPage, TaskPage,
    TaskRevision, TouchRequest,
};
use xcron_types::test_call::{TestCallRequest, TestCallResult};
use xcron_types::v1::{self, KNOWN_FIELDS_HEADER};

/// The calls on tasks of releases up to 0.4.0. Their types lack the fields that later releases have added, so new code
/// uses [`Client::tasks`].
impl Client {
    /// New code uses [`Tasks::create`](crate::Tasks::create).
    pub fn submit_task(&self, task: &TaskSpec) -> Request<TaskRevision> {
        self.tasks().create(&v1::TaskSpec::default()).body(task).decode_as()
    }

    /// New code uses [`Tasks::get`](crate::Tasks::get).
    pub fn read_task(&self, id: &str) -> Request<TaskInfo> {
        self.get_task(id).decode_as()
    }

    /// New code uses [`Tasks::put`](crate::Tasks::put).
    pub fn put_task(&self, id: &str, task: &TaskSpec) -> Request<TaskRevision> {
        let mut task = task.clone();
        // The API takes the id from the path. A conflicting id stays in the body, so that the node rejects the request.
        task.id.take_if(|own| own == id);
        let request = self.task(Method::PUT, id, "").body(&task);
        let request = request.header(KNOWN_FIELDS_HEADER, &TaskSpec::LATER_FIELDS.join(","));
        request.removing_period_if(task.period.is_none() && task.schedule.is_recurring())
    }

    /// New code uses [`Tasks::create`](crate::Tasks::create).
    pub fn create_task(&self, task: &NewTask) -> Request<TaskRevision> {
        self.tasks().create(&v1::TaskSpec::default()).body(task).decode_as()
    }

    /// New code uses [`Tasks::get`](crate::Tasks::get).
    pub fn get_task(&self, id: &str) -> Request<Task> {
        self.tasks().get(id).decode_as()
    }

    /// New code uses [`Tasks::put`](crate::Tasks::put).
    pub fn replace_task(&self, id: &str, definition: &Definition) -> Request<TaskRevision> {
        self.task(Method::PUT, id, "")
            .body(definition)
            .header(KNOWN_FIELDS_HEADER, "none")
    }

    /// New code uses [`Tasks::update`](crate::Tasks::update).
    pub fn update_task(&self, id: &str, patch: &DefinitionPatch) -> Request<TaskRevision> {
        self.task(Method::PATCH, id, "").body(patch)
    }

    /// New code uses [`Tasks::delete`](crate::Tasks::delete).
    pub fn delete_task(&self, id: &str) -> Request<TaskDeleted> {
        self.tasks().delete(id).decode_as()
    }

    /// New code uses [`Tasks::delete_if_unsent`](crate::Tasks::delete_if_unsent).
    pub fn delete_task_if_unsent(&self, id: &str) -> Request<TaskDeleted> {
        self.tasks().delete_if_unsent(id).decode_as()
    }

    /// New code uses [`Tasks::undelete`](crate::Tasks::undelete).
    pub fn undelete_task(&self, id: &str, task: &NewTask, query: &UndeleteQuery) -> Request<Undeleted> {
        self.tasks().undelete(id, &v1::TaskSpec::default(), query).body(task)
    }

    /// New code uses [`Tasks::pause`](crate::Tasks::pause).
    pub fn pause_task(&self, id: &str, pause: &PauseRequest) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/pause").body(pause)
    }

    /// New code uses [`Tasks::resume`](crate::Tasks::resume).
    pub fn resume_task(&self, id: &str) -> Request<TaskRevision> {
        self.tasks().resume(id).decode_as()
    }

    /// New code uses [`Tasks::run`](crate::Tasks::run).
    pub fn run_task(&self, id: &str) -> Request<TaskRevision> {
        self.tasks().run(id).decode_as()
    }

    /// New code uses [`Tasks::skip_next`](crate::Tasks::skip_next).
    pub fn skip_next(&self, id: &str) -> Request<TaskRevision> {
        self.tasks().skip_next(id).decode_as()
    }

    /// New code uses [`Tasks::touch`](crate::Tasks::touch).
    pub fn touch_task(&self, id: &str, touch: &TouchRequest) -> Request<TaskRevision> {
        self.task(Method::POST, id, "/touch").body(touch)
    }

    /// New code uses [`Tasks::preview_schedule`](crate::Tasks::preview_schedule).
    pub fn preview_schedule(&self, preview: &PreviewRequest) -> Request<Preview> {
        self.tasks()
            .preview_schedule(&v1::PreviewRequest::default())
            .body(preview)
            .decode_as()
    }

    /// New code uses [`Tasks::test_callback`](crate::Tasks::test_callback).
    pub fn test_callback(&self, test: &TestCallRequest) -> Request<TestCallResult> {
        self.tasks()
            .test_callback(&v1::TestCallRequest::default())
            .body(test)
            .decode_as()
    }

    /// New code uses [`Tasks::list`](crate::Tasks::list).
    pub fn list_task_infos(&self, filter: &Filter) -> Request<TaskInfoPage> {
        self.list_tasks(filter).decode_as()
    }

    /// New code uses [`Tasks::list`](crate::Tasks::list).
    pub fn list_tasks(&self, filter: &Filter) -> Request<TaskPage> {
        self.tasks().list().query(filter).decode_as()
    }

    /// New code uses [`Tasks::count`](crate::Tasks::count).
    pub fn count_tasks(&self, filter: &Filter) -> Request<TaskCounts> {
        self.tasks().count().query(filter).decode_as()
    }

    /// New code uses [`Tasks::batch`](crate::Tasks::batch).
    pub fn batch(&self, items: &[BatchItem]) -> Request<BatchResponse> {
        self.tasks()
            .batch(&[])
            .body(items)
            .decode_with(|body| BatchResponse::from_json(body))
    }

    /// New code uses [`Tasks::batch_stream`](crate::Tasks::batch_stream).
    pub async fn batch_stream(&self, items: impl IntoIterator<Item = BatchItem>) -> Result<Stream<BatchResult>> {
        self.tasks().batch_lines(items).await
    }
}

/// Options for the calls on tasks of releases up to 0.4.0.
impl Request<TaskRevision> {
    /// Explains what the write would do, and changes nothing.
    pub fn dry_run(self) -> Request<Explanation> {
        self.decode_as::<v1::TaskRevision>().dry_run().decode_as()
    }

    /// Adds the settings `period` and `needs` to a request that creates, replaces or updates a task. A [`TaskSpec`] has
    /// them already. When replacing a task, `fields` without a `period` removes the stored one.
    pub fn with_period(self, fields: &PeriodFields) -> Self {
        self.with_fields(fields).removing_period_if(fields.period.is_none())
    }
}
