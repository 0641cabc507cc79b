//! `GET /v1/tasks`: the tasks of the whole cluster in pages, in stored order, or in the order of their next due times or creation.
//!
//! This file owns the filters, the pages and the page tokens. `router` reads the tasks, `task.rs` renders them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::auth::url_visibility::{Sight, sight_of};
use crate::compat::envelope::respond;
use crate::http::call::{namespace, timed_out, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, read_error};
use crate::openapi::{Answer, Call, LABEL, NAMESPACE, NEXT_PAGE, PAGE_SIZE, PAGE_TOKEN, Parameter, READS, TARGET};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{
    Incomplete, due_text, instant, label, link_next, malformed, page_size, parameters, read_due, target, unknown,
};
use crate::v1::{answer, task};
use xcron_cluster::router::{CallResult, Consistency, Cursor, DueCursor, Failed, Missing, NotDone, Page, task_bytes};
use xcron_core::form::table::FieldKind;
use xcron_core::form::task::ID;
use xcron_core::secondary_index;
use xcron_core::secondary_index::{Facet, FoundBy, label as label_hash};
use xcron_core::target::Target;
use xcron_core::task::{Definition, Life, TaskView};
use xcron_types::id::{GroupId, Namespace, TaskId};
use xcron_types::limits::{LIST_PAGE_BYTES_MAX, LIST_TASKS_DEFAULT, TASK_ID_BYTES_MAX};

mod created;

/// After this time a page is sent with the tasks that it has. Few tasks may match, or some groups may not answer.
const PAGE_TIME: Duration = Duration::from_secs(1);

pub(super) static LIST: Call = Call {
    id: "listTasks",
    title: "Lists the tasks of the whole cluster",
    about: "A page may be short, or empty, while there are more: the list ends where `next_page_token` is null. A list may lack a change \
            that was acknowledged a moment ago.",
    parameters: &[
        NAMESPACE,
        Parameter::query(
            "status",
            FieldKind::Choice(|| vec!["pending", "paused", "finished"]),
            "`paused`: pending tasks that are paused",
            "pending",
        ),
        Parameter::query(
            "id_prefix",
            FieldKind::Text(TASK_ID_BYTES_MAX),
            "Ids that begin like this",
            "order-",
        ),
        LABEL,
        TARGET,
        Parameter::query("flow", ID, "The task's `flow`", "billing-api"),
        Parameter::query(
            "kind",
            FieldKind::Choice(|| vec!["periodic", "one_shot"]),
            "Periodic tasks, or all others",
            "periodic",
        ),
        Parameter::query(
            "failed",
            FieldKind::Boolean,
            "With `true`: tasks with failed fires",
            "true",
        ),
        Parameter::query(
            "order",
            FieldKind::Choice(|| vec!["id", "due", "created"]),
            "`id` (default): in a fixed order. `due`: by the next due time; finished and paused tasks are left out. `created`: by the time of \
             creation",
            "due",
        ),
        Parameter::query(
            "due_after",
            FieldKind::Instant,
            "Due at this instant or later",
            "2027-01-01T08:00:00Z",
        ),
        Parameter::query(
            "due_before",
            FieldKind::Instant,
            "Due before this instant",
            "2027-01-01T08:00:00Z",
        ),
        PAGE_SIZE,
        PAGE_TOKEN,
    ],
    answers: &[Answer::json::<PageFields<'_>>(200, "A page of tasks").with_headers(&[NEXT_PAGE])],
    problems: &[READS],
    ..Call::get("/v1/tasks")
};

/// Most tasks that work on all matching ones reads at once.
const MATCHING_PAGE: usize = 250;

/// The parameters of the query string.
#[derive(Debug, Default, PartialEq, Eq)]
struct Parameters {
    filter: Filter,
    page_size: Option<usize>,
    page_token: Option<String>,
}

/// The filter and the order of a list. They are the same for all its pages. Page tokens depend on its `Debug` form, so that is frozen.
#[derive(Debug, Default, PartialEq, Eq)]
struct Filter {
    namespace: Namespace,
    status: Option<Status>,
    /// `true` for periodic tasks, `false` for one-shots.
    is_periodic: Option<bool>,
    has_failed: bool,
    target: Option<Target>,
    flow: Option<String>,
    id_prefix: String,
    /// A task must have all of them.
    labels: Vec<(String, String)>,
    order: Order,
    due_after_ms: Option<u64>,
    due_before_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Order {
    /// By a hash of the id, as the tasks are stored.
    #[default]
    Id,
    /// By the next due time.
    Due,
    /// By the time of creation.
    Created,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Pending,
    Paused,
    Finished,
}

/// The position where a page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Position {
    Stored(Cursor),
    Due(DueCursor),
    Created(DueCursor),
}

/// One page.
#[derive(Default)]
struct TaskPage {
    /// Each with the position of a page that begins with it.
    tasks: Vec<(Position, TaskView)>,
    next: Option<Position>,
    missing: Vec<Missing>,
}

/// The whole answer.
#[derive(JsonSchema)]
#[schemars(rename = "TaskPage")]
#[expect(dead_code, reason = "the tasks are written one by one, and then the rest")]
struct PageFields<'a> {
    tasks: Vec<task::TaskFields<'a>>,
    #[serde(flatten)]
    rest: Rest<'a>,
}

#[derive(Serialize, JsonSchema)]
struct Rest<'a> {
    next_page_token: Option<&'a str>,
    /// The groups whose tasks are missing on this page.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    incomplete: Vec<Incomplete<'a>>,
}

/// `GET /v1/tasks`.
pub(super) async fn tasks(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let query = request.uri().query().unwrap_or_default().to_owned();
    let sight = sight_of(&request);
    drop(request);
    answer(&api, &LIST, page(&api, limit, &query, sight)).await
}

async fn page(api: &ApiState, limit: Option<Duration>, query: &str, sight: Sight) -> Result<Response, ApiError> {
    let parameters = Parameters::read(query)?;
    let tokens = PageTokens::new(api, format!("{:x} {:?}", api.cluster.id(), parameters.filter));
    let from = match &parameters.page_token {
        Some(token) => tokens.read(token, Position::read)?,
        None => parameters.filter.first(),
    };
    let page_size = parameters.page_size.unwrap_or(LIST_TASKS_DEFAULT);
    let page = within(limit, find(api, &parameters.filter, from, page_size)).await;
    let page = page.unwrap_or_else(|| Err(timed_out(limit, "the tasks were not read", "try again")))?;
    let (json, token) = json(page, &tokens, sight)?;
    let mut response = respond(StatusCode::OK, json);
    if let Some(token) = &token {
        link_next(&mut response, "/v1/tasks", query, token);
    }
    Ok(response)
}

async fn find(api: &ApiState, filter: &Filter, from: Position, page_size: usize) -> Result<TaskPage, ApiError> {
    match from {
        Position::Stored(from) => stored(api, filter, from, page_size).await,
        Position::Created(from) => created::created(api, filter, from, page_size).await,
        Position::Due(from) => {
            let before_ms = filter.due_before_ms.unwrap_or(u64::MAX);
            let found = (api.tasks)
                .next_dues_of(&filter.namespace, from, before_ms, page_size)
                .await;
            let matching = found.tasks.into_iter().filter(|task| filter.matches(task));
            let placed = |view: TaskView| {
                let (at_ms, key) = (view.state.next_start_ms()?, view.task.id.key());
                Some((Position::Due(DueCursor { at_ms, key }), view))
            };
            Ok(TaskPage {
                tasks: matching.filter_map(placed).collect(),
                next: found.next.map(Position::Due),
                missing: found.missing,
            })
        }
    }
}

/// Reads group after group until the page is full.
async fn stored(api: &ApiState, filter: &Filter, mut from: Cursor, page_size: usize) -> Result<TaskPage, ApiError> {
    let began = api.clock.monotonic();
    let (mut listed, mut bytes) = (TaskPage::default(), 0);
    loop {
        let group = from.group;
        let next = match filter.read(api, from.clone()).await {
            Ok(page) => {
                for task in page.tasks {
                    let behind = filter.behind(group, &task.task.id);
                    if filter.matches(&task) {
                        bytes += task_bytes(&task);
                        if listed.tasks.len() == page_size || bytes > LIST_PAGE_BYTES_MAX {
                            listed.next = Some(Position::Stored(from));
                            return Ok(listed);
                        }
                        listed.tasks.push((Position::Stored(from), task));
                    }
                    from = behind;
                }
                page.next
            }
            Err(Failed::NotDone(NotDone::Unavailable(reason))) => {
                // The search for a replica has taken its time.
                listed.missing.push(Missing { group, reason });
                listed.next = Some(Position::Stored(from.next_group()));
                return Ok(listed);
            }
            Err(failed) => return Err(read_error(failed, "id")),
        };
        let Some(next) = next else { return Ok(listed) };
        if api.clock.monotonic().saturating_sub(began) >= PAGE_TIME {
            listed.next = Some(Position::Stored(next));
            return Ok(listed);
        }
        // A group on this node answers without a wait.
        tokio::task::yield_now().await;
        from = next;
    }
}

/// `{"tasks": [...], "next_page_token": ..., "incomplete": [...]}`, and that token. Escapes can make the text of a task six times as large
/// as the task, so the page may end earlier here.
fn json(mut page: TaskPage, tokens: &PageTokens<'_>, sight: Sight) -> Result<(Vec<u8>, Option<String>), ApiError> {
    let mut texts = Vec::new();
    let mut bytes = 0;
    for (position, view) in page.tasks {
        let text = task::json(&view, sight)?;
        bytes += text.len() + 1;
        if bytes > LIST_PAGE_BYTES_MAX && !texts.is_empty() {
            page.next = Some(position);
            break;
        }
        texts.push(text);
    }
    let token = page.next.map(|next| tokens.token(&next.text()));
    let rest = Rest {
        next_page_token: token.as_deref(),
        incomplete: page.missing.iter().map(Incomplete::from).collect(),
    };
    let rest = serde_json::to_vec(&rest).expect("plain structs always encode");
    let tasks = texts.join(&b',');
    drop(texts);
    // The fields of `Rest` come without their opening brace. The buffer has no spare room, which nobody would count.
    Ok(([&br#"{"tasks":["#[..], &tasks, b"],", &rest[1..]].concat(), token))
}

impl Parameters {
    fn read(query: &str) -> Result<Self, ApiError> {
        let mut found = Self::default();
        let filter = &mut found.filter;
        let mut order = None;
        for (name, value) in parameters(query, &LIST)? {
            match name.as_str() {
                "namespace" => filter.namespace = namespace(query)?,
                "status" => filter.status = Some(Status::read(&value)?),
                "kind" => filter.is_periodic = Some(is_periodic(&value)?),
                "failed" => filter.has_failed = is_failed(&value)?,
                "target" => filter.target = Some(target(&namespace(query)?, &value)?),
                "flow" => filter.flow = Some(value),
                "id_prefix" => filter.id_prefix = value,
                "label" => filter.labels.push(label(&value)?),
                "order" => order = Some(Order::read(&value)?),
                "due_after" => filter.due_after_ms = Some(instant(&name, &value)?),
                "due_before" => filter.due_before_ms = Some(instant(&name, &value)?),
                "page_size" => found.page_size = Some(page_size(&value)?),
                "page_token" => found.page_token = Some(value).filter(|token| !token.is_empty()),
                other => return Err(unknown(other, &LIST)),
            }
        }
        let has_span = filter.due_after_ms.or(filter.due_before_ms).is_some();
        filter.order = order.unwrap_or(if has_span { Order::Due } else { Order::Id });
        let is_by_due = filter.order == Order::Due;
        if has_span && !is_by_due {
            return Err(malformed(
                "`due_after` and `due_before` go with `order=due`: leave `order` out",
            ));
        }
        if is_by_due && matches!(filter.status, Some(Status::Paused | Status::Finished)) {
            return Err(malformed(
                "a paused or finished task has no next due to be ordered by: leave out `status`, or `order` and the dues",
            ));
        }
        Ok(found)
    }
}

fn is_periodic(value: &str) -> Result<bool, ApiError> {
    match value {
        "periodic" => Ok(true),
        "one_shot" => Ok(false),
        _ => Err(malformed(format!(
            "`kind` is {value:?}: give \"periodic\" or \"one_shot\""
        ))),
    }
}

fn is_failed(value: &str) -> Result<bool, ApiError> {
    match value {
        "true" => Ok(true),
        _ => Err(malformed(format!(
            "`failed` is {value:?}: give \"true\" for tasks with failed fires, or leave it out"
        ))),
    }
}

impl Order {
    fn read(value: &str) -> Result<Self, ApiError> {
        match value {
            "due" => Ok(Self::Due),
            "created" => Ok(Self::Created),
            "id" => Ok(Self::Id),
            _ => Err(malformed(format!(
                "`order` is {value:?}: give \"due\", \"created\" or \"id\" (the default)"
            ))),
        }
    }
}

impl Status {
    fn read(value: &str) -> Result<Self, ApiError> {
        match value {
            "pending" => Ok(Self::Pending),
            "paused" => Ok(Self::Paused),
            "finished" => Ok(Self::Finished),
            _ => Err(malformed(format!(
                "`status` is {value:?}: give \"pending\", \"paused\" or \"finished\""
            ))),
        }
    }
}

impl Filter {
    fn matches(&self, view: &TaskView) -> bool {
        let state = &view.state;
        let has_status = match self.status {
            None => true,
            Some(Status::Pending) => state.life == Life::Pending,
            Some(Status::Paused) => state.life == Life::Pending && state.pause.is_some(),
            Some(Status::Finished) => state.life == Life::Finished,
        };
        let Definition {
            labels, schedule, flow, ..
        } = &view.task.definition;
        has_status
            && view.task.id.namespace() == self.namespace.as_str()
            && self.is_periodic.is_none_or(|wanted| schedule.is_periodic() == wanted)
            && (!self.has_failed || !state.failed.is_empty())
            && self.target.is_none_or(|target| target == state.target)
            && (self.flow.is_none() || self.flow == *flow)
            && view.task.id.id().starts_with(&self.id_prefix)
            && self.labels.iter().all(|wanted| labels.contains(wanted))
    }

    /// What is read instead of all tasks. `None`: all tasks of the namespace. Of several filters the one with the fewest tasks is
    /// best. That is not known, so the order is: what few tasks of a healthy cluster have, then ids, then what many tasks may share.
    fn index(&self) -> Option<FoundBy> {
        let label = self
            .labels
            .first()
            .map(|(name, value)| Facet::Label(label_hash(name, value)));
        let failed = self.has_failed.then_some(Facet::Failed);
        let paused = (self.status == Some(Status::Paused)).then_some(Facet::Paused);
        let namespace = Some(self.namespace.as_str()).filter(|_| !self.namespace.is_default());
        let flow = (self.flow.as_deref()).map(|name| Facet::Label(secondary_index::flow(name)));
        let periodic = (self.is_periodic == Some(true)).then(|| Facet::Label(secondary_index::periodic()));
        let rare = failed.or(paused);
        if rare.is_none() && !self.id_prefix.is_empty() {
            return Some(FoundBy::Ids(secondary_index::id_text(namespace, &self.id_prefix)));
        }
        rare.or(label)
            .or(flow)
            .or(self.target.map(Facet::target))
            .or(periodic)
            .map(FoundBy::Facet)
    }

    /// The position after this task in its group.
    fn behind(&self, group: GroupId, id: &TaskId) -> Cursor {
        match self.index() {
            Some(FoundBy::Ids(_)) => Cursor::behind_id(group, id),
            _ => Cursor::behind(group, id.key()),
        }
    }

    /// Reads some tasks of one group: those in the index, or all. Not all of them match.
    async fn read(&self, api: &ApiState, from: Cursor) -> CallResult<Page> {
        let facet = match self.index() {
            Some(ids @ FoundBy::Ids(_)) => return api.tasks.find(ids, from).await,
            Some(FoundBy::Facet(facet)) => Some(facet),
            None => None,
        };
        (api.tasks)
            .page_of(&self.namespace, facet, from, Consistency::Stale)
            .await
    }

    fn first(&self) -> Position {
        match self.order {
            Order::Id => Position::Stored(Cursor::default()),
            Order::Due => Position::Due(DueCursor::at(self.due_after_ms.unwrap_or(0))),
            Order::Created => Position::Created(DueCursor::at(0)),
        }
    }
}

impl Position {
    fn text(&self) -> String {
        match self {
            Self::Stored(cursor) => format!("i.{cursor}"),
            Self::Due(due) => format!("d.{}", due_text(*due)),
            Self::Created(place) => format!("c.{}", due_text(*place)),
        }
    }

    fn read(text: &str) -> Option<Self> {
        match text.split_once('.')? {
            ("i", cursor) => Some(Self::Stored(cursor.parse().ok()?)),
            ("d", due) => read_due(due).map(Self::Due),
            ("c", place) => read_due(place).map(Self::Created),
            _ => None,
        }
    }
}

/// The tasks that match the parameters of a list, for work on all of them. Each page is read when it is its turn.
pub(super) struct Matching {
    filter: Filter,
    /// Where the next page begins; `None` at the end.
    next: Option<Position>,
}

impl Matching {
    pub(super) fn new(query: &str) -> Result<Self, ApiError> {
        let parameters = Parameters::read(query)?;
        if parameters.page_size.is_some() || parameters.page_token.is_some() {
            return Err(malformed("a filter has neither `page_size` nor `page_token`"));
        }
        Ok(Self {
            next: Some(parameters.filter.first()),
            filter: parameters.filter,
        })
    }

    pub(super) fn is_over(&self) -> bool {
        self.next.is_none()
    }

    /// The next tasks; `None` at the end. After an error the same tasks can be read again.
    pub(super) async fn next(&mut self, api: &ApiState) -> Result<Option<Vec<TaskView>>, ApiError> {
        let Some(from) = self.next.clone() else {
            return Ok(None);
        };
        let page = find(api, &self.filter, from, MATCHING_PAGE).await?;
        if let Some(Missing { group, reason }) = page.missing.first() {
            let message = format!("the tasks of group {} cannot be read: {reason}", group.0);
            return Err(ApiError::new(Kind::Unavailable, message));
        }
        self.next = page.next;
        Ok(Some(page.tasks.into_iter().map(|(_, view)| view).collect()))
    }
}
