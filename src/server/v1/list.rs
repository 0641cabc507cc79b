//! `GET /v1/tasks`: pages of tasks from the whole cluster, in stored order, by next run, by creation time or by name.

use std::fmt;
use std::time::Duration;

use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::Uri;

use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, JsonBytes, Operation, Page, Query, READS, Routes, next_page};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{due_text, incomplete, read_due, target};
use crate::{ApiState, Shared};
use xcron_cluster::router::{self, CallResult, Consistency, Cursor, DueCursor, Failed, Missing, NotDone, task_bytes};
use xcron_core::flow::{is_timers_flow, timers_flow_of};
use xcron_core::secondary_index::{self, FoundBy, IndexTerm, label as label_hash};
use xcron_core::target::Target;
use xcron_core::task::{Definition, Life, TaskView};
use xcron_types::common::PageQuery;
use xcron_types::id::{GroupId, Namespace, TaskId, TaskKey};
use xcron_types::json::{Timestamp, one_of};
use xcron_types::limits::{DETAILED_TASKS_MAX, LIST_PAGE_BYTES_MAX, NAME_CHARS_MAX, SORTED_TASKS_MAX};
use xcron_types::periods::PeriodFilter;
use xcron_types::tasks::{self, KindFilter, ListDetails, ListOrder};
use xcron_types::v1::{Health, StatusFilter, TaskInfo, TaskPage};

mod count;
mod details;
mod matching;
mod scan;
mod sorted;

pub(super) use matching::Matching;

/// After this time a page is sent with the tasks that it has. Few tasks may match, or some groups may not respond.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// Up to this many tasks of an index are sorted in memory without a look at the due index.
const FEW_INDEXED_TASKS: usize = 1_000;

pub(super) fn routes() -> Routes {
    Routes::default().route(&LIST, list).merge(count::routes())
}

static LIST: Operation = Operation {
    id: "listTasks",
    summary: "List tasks",
    description: "A page may be short or empty before the last one: the list ends when `next_page_token` is null. A list may miss \
                  very recent writes.",
    problems: &[READS],
    ..Operation::get("/v1/tasks")
};

/// A checked filter with its order.
struct Filter {
    namespace: Namespace,
    status: Option<StatusFilter>,
    /// `true` for recurring tasks, `false` for timers.
    is_periodic: Option<bool>,
    has_failed: bool,
    has_period: bool,
    target: Option<Target>,
    flow: Option<String>,
    id_prefix: String,
    /// A task must have all of them.
    labels: Vec<(String, String)>,
    order: ListOrder,
    due_after_ms: Option<u64>,
    due_before_ms: Option<u64>,
    health: Option<Health>,
    owner: Option<String>,
    /// In lower case.
    search: Option<String>,
}

/// Page tokens depend on this text, so it is frozen. A newer field appears only if it is set.
impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Filter");
        text.field("namespace", &self.namespace)
            .field("status", &self.status)
            .field("is_periodic", &self.is_periodic)
            .field("has_failed", &self.has_failed)
            .field("target", &self.target)
            .field("flow", &self.flow)
            .field("id_prefix", &self.id_prefix)
            .field("labels", &self.labels)
            .field("order", &self.order)
            .field("due_after_ms", &self.due_after_ms)
            .field("due_before_ms", &self.due_before_ms);
        if let Some(health) = &self.health {
            text.field("health", health);
        }
        if let Some(owner) = &self.owner {
            text.field("owner", owner);
        }
        if let Some(search) = &self.search {
            text.field("search", search);
        }
        if self.has_period {
            text.field("has_period", &true);
        }
        text.finish()
    }
}

/// The position where a page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Position {
    Stored(Cursor),
    Due(DueCursor),
    Created(DueCursor),
    /// A name in lower case, and a task.
    Name(String, TaskKey),
}

/// The tasks of one page, as they are stored.
#[derive(Default)]
struct StoredPage {
    /// Each with the position of a page that begins with it.
    tasks: Vec<(Position, TaskView)>,
    next: Option<Position>,
    missing: Vec<Missing>,
}

#[expect(
    clippy::too_many_arguments,
    reason = "each is an extractor, from which the OpenAPI document is made"
)]
async fn list(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    visibility: UrlVisibility,
    namespace: Namespace,
    Query(filter): Query<tasks::Filter>,
    Query(page): Query<PageQuery>,
    (Query(details), Query(periods)): (Query<ListDetails>, Query<PeriodFilter>),
) -> Result<Page<JsonBytes<TaskPage>>, ApiError> {
    let filter = Filter {
        has_period: periods.with_period == Some(true),
        ..Filter::new(namespace, filter)?
    };
    let tokens = PageTokens::new(&api, format!("{:x} {filter:?}", api.cluster.id()));
    let from = match page.token() {
        Some(token) => tokens.read(token, Position::read)?,
        None => filter.first(),
    };
    let is_detailed = details != ListDetails::default();
    let page_size = page
        .size()
        .min(if is_detailed { DETAILED_TASKS_MAX } else { usize::MAX });
    let page = within(timeout, find(&api, &filter, from, page_size)).await;
    let page = page.ok_or_else(|| timed_out(timeout, "could not read the tasks", "retry"))??;
    let views = page.tasks.iter().map(|(_, view)| view).collect();
    let mut outcomes = details::read_outcomes(&api, views, details).await.into_iter();
    let show = |view: &TaskView| details::list_entry(&api, view, outcomes.next().flatten(), details, visibility);
    let (json, token) = encode(page, &tokens, show)?;
    Ok(Page(JsonBytes::new(json), token.map(|token| next_page(&uri, &token))))
}

async fn find(api: &ApiState, filter: &Filter, from: Position, page_size: usize) -> Result<StoredPage, ApiError> {
    match from {
        Position::Stored(from) => stored(api, filter, from, page_size).await,
        Position::Created(from) => sorted::by_creation(api, filter, from, page_size).await,
        Position::Name(name, key) => sorted::by_name(api, filter, (name, key), page_size).await,
        Position::Due(from) if filter.index().is_some() => Ok(indexed_by_due(api, filter, from, page_size).await),
        Position::Due(from) => Ok(due(api, filter, from, page_size).await),
    }
}

/// In the due index, the few tasks that are recurring or have a label can lie among millions of others. Reading them
/// from their own index and sorting them is then much cheaper.
async fn indexed_by_due(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> StoredPage {
    // Only the first page tries this, so that paging through many tasks pays for the failed try once.
    if filter.first() == Position::Due(from) {
        let sorting = sorted::by_start(api, filter, from, page_size, FEW_INDEXED_TASKS);
        if let Some(Ok(page)) = within(Some(PAGE_TIME), sorting).await {
            return page;
        }
    }

    let page = due(api, filter, from, page_size).await;
    let is_sparse = page.next.is_some() && page.tasks.len() < page_size.div_ceil(2);
    if !is_sparse {
        return page;
    }
    let sorted = sorted::by_start(api, filter, from, page_size, SORTED_TASKS_MAX).await;
    sorted.unwrap_or(page)
}

async fn due(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> StoredPage {
    let before_ms = filter.due_before_ms.unwrap_or(u64::MAX);
    let found = (api.tasks)
        .next_dues_of(&filter.namespace, from, before_ms, page_size)
        .await;
    let matching = found.tasks.into_iter().filter(|task| filter.matches(task));
    let placed = |view: TaskView| {
        let (at_ms, key) = (view.state.next_start_ms()?, view.task.id.key());
        Some((Position::Due(DueCursor { at_ms, key }), view))
    };
    StoredPage {
        tasks: matching.filter_map(placed).collect(),
        next: found.next.map(Position::Due),
        missing: found.missing,
    }
}

/// Reads group after group until the page is full.
async fn stored(api: &ApiState, filter: &Filter, mut from: Cursor, page_size: usize) -> Result<StoredPage, ApiError> {
    let began = api.clock.monotonic();
    let (mut listed, mut bytes) = (StoredPage::default(), 0);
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
        // A group on this node responds without yielding.
        tokio::task::yield_now().await;
        from = next;
    }
}

/// Encodes a [`TaskPage`] task by task, and returns its token. Escapes can make a task's JSON six times as large as the task, so the
/// page may end earlier here.
fn encode(
    mut page: StoredPage,
    tokens: &PageTokens<'_>,
    mut show: impl FnMut(&TaskView) -> Result<TaskInfo, ApiError>,
) -> Result<(Vec<u8>, Option<String>), ApiError> {
    const START: &[u8] = br#"{"tasks":["#;
    let mut json = START.to_vec();
    for (index, (position, stored)) in page.tasks.into_iter().enumerate() {
        let before = json.len();
        json.extend((index > 0).then_some(b','));
        serde_json::to_writer(&mut json, &show(&stored)?).expect("a task always encodes");
        if index > 0 && json.len() - START.len() >= LIST_PAGE_BYTES_MAX {
            json.truncate(before);
            page.next = Some(position);
            break;
        }
    }

    let mut rest = TaskPage::default();
    rest.next_page_token = page.next.map(|next| tokens.token(&next.text()));
    rest.incomplete = incomplete(&page.missing);

    let end = serde_json::to_vec(&rest).expect("plain structs always encode");
    // A new buffer has no spare capacity, which the memory of responses would not count.
    Ok(([&json, &end[START.len()..]].concat(), rest.next_page_token))
}

impl Filter {
    fn new(namespace: Namespace, given: tasks::Filter) -> Result<Self, ApiError> {
        let has_range = given.due_after.or(given.due_before).is_some();
        let order = given
            .order
            .unwrap_or(if has_range { ListOrder::Due } else { ListOrder::Id });
        if has_range && order != ListOrder::Due {
            return Err(ApiError::malformed("`due_after` and `due_before` require `order=due`"));
        }
        if order == ListOrder::Due && matches!(given.status, Some(StatusFilter::Paused | StatusFilter::Finished)) {
            return Err(ApiError::malformed(
                "paused and finished tasks have no next run, so this `status` cannot be combined with `order=due`, `due_after` or \
                 `due_before`",
            ));
        }
        if given.failed == Some(false) {
            return Err(ApiError::malformed("`failed` must be true, or omitted"));
        }
        if given.health == Some(Health::Unknown) {
            let names = one_of(&Health::ALL.map(|(name, _)| name));
            return Err(ApiError::malformed(format!("invalid `health`: must be {names}")));
        }
        if (given.search.as_ref()).is_some_and(|text| text.chars().count() > NAME_CHARS_MAX) {
            let message = format!("`search` must have at most {NAME_CHARS_MAX} characters");
            return Err(ApiError::malformed(message));
        }
        Ok(Self {
            health: given.health,
            status: given.status,
            is_periodic: given.kind.map(|kind| kind == KindFilter::Periodic),
            has_failed: given.failed.is_some(),
            has_period: false,
            target: target(&namespace, given.target.as_deref())?,
            flow: given.flow,
            owner: given.owner,
            search: given.search.map(|text| text.to_lowercase()),
            id_prefix: given.id_prefix.unwrap_or_default(),
            labels: given.label.into_iter().map(|label| (label.name, label.value)).collect(),
            order,
            due_after_ms: given.due_after.map(Timestamp::as_millis),
            due_before_ms: given.due_before.map(Timestamp::as_millis),
            namespace,
        })
    }

    fn matches(&self, view: &TaskView) -> bool {
        let state = &view.state;
        let has_status = match self.status {
            None => true,
            Some(StatusFilter::Pending) => state.life == Life::Pending,
            Some(StatusFilter::Paused) => state.life == Life::Pending && state.pause.is_some(),
            Some(StatusFilter::Finished) => state.life == Life::Finished,
            Some(_) => false,
        };
        let Definition {
            name,
            labels,
            schedule,
            flow,
            owner,
            ..
        } = &view.task.definition;
        has_status
            && self.health.is_none_or(|wanted| state.health() == wanted)
            && view.task.id.namespace() == self.namespace.as_str()
            && self.is_periodic.is_none_or(|wanted| schedule.is_periodic() == wanted)
            && (!self.has_period || state.ledger.is_some())
            && (!self.has_failed || state.open_failures().any_besides_retries())
            && self.target.is_none_or(|target| target == state.target)
            && self.matches_flow(flow.as_deref())
            && (self.owner.is_none() || self.owner.as_deref() == owner.as_deref())
            && view.task.id.id().starts_with(&self.id_prefix)
            && self.labels.iter().all(|wanted| labels.contains(wanted))
            && (self.search.as_ref()).is_none_or(|text| {
                [view.task.id.id(), name]
                    .iter()
                    .any(|own| own.to_lowercase().contains(text))
            })
    }

    /// Whether a list shows the task. One by due time omits the tasks that have no place in that order, such as paused ones.
    fn lists(&self, view: &TaskView) -> bool {
        self.matches(view) && (self.order != ListOrder::Due || self.position_in_due_order(view).is_some())
    }

    /// A filter on `timers-HASH` includes the flows of its handlers.
    fn matches_flow(&self, flow: Option<&str>) -> bool {
        let wanted = self.flow.as_deref();
        wanted.is_none() || wanted == flow || wanted == flow.and_then(timers_flow_of)
    }

    /// The task's place in the order of `due`, if that has it in the filter's range.
    fn position_in_due_order(&self, view: &TaskView) -> Option<DueCursor> {
        let range = self.due_after_ms.unwrap_or(0)..self.due_before_ms.unwrap_or(u64::MAX);
        let is_listed = view.state.life == Life::Pending && view.state.pause.is_none();
        let at_ms = (view.state.next_start_ms()).filter(|at_ms| is_listed && range.contains(at_ms))?;
        let key = view.task.id.key();
        Some(DueCursor { at_ms, key })
    }

    /// What is read instead of all tasks. `None`: all tasks of the namespace. Of several filters the one with the fewest tasks is
    /// best. That is not known, so the order is: what few tasks of a healthy cluster have, then ids, then what many tasks may share.
    fn index(&self) -> Option<FoundBy> {
        let label = self
            .labels
            .first()
            .map(|(name, value)| IndexTerm::Label(label_hash(name, value)));
        let failed = self.has_failed.then_some(IndexTerm::Failed);
        let paused = (self.status == Some(StatusFilter::Paused)).then_some(IndexTerm::Paused);
        let namespace = (!self.namespace.is_default()).then_some(self.namespace.as_str());
        // The index of `timers-HASH` lacks the tasks in the flows of its handlers.
        let indexed_flow = self.flow.as_deref().filter(|name| !is_timers_flow(name));
        let flow = indexed_flow.map(|name| IndexTerm::Label(secondary_index::flow(name)));
        let periodic = (self.is_periodic == Some(true)).then(|| IndexTerm::Label(secondary_index::periodic()));
        let by_health = self.health.and_then(|health| match health {
            Health::Running => Some(IndexTerm::Running),
            Health::Retrying => Some(IndexTerm::Retrying),
            Health::Failing => Some(IndexTerm::Label(secondary_index::periodic())),
            Health::Paused => Some(IndexTerm::Paused),
            Health::Failed => Some(IndexTerm::Failed),
            _ => None,
        });
        let rare = by_health.or(failed).or(paused);
        if rare.is_none() && !self.id_prefix.is_empty() {
            return Some(FoundBy::Ids(secondary_index::id_text(namespace, &self.id_prefix)));
        }
        rare.or(self
            .owner
            .as_deref()
            .map(|name| IndexTerm::Label(secondary_index::owner(name))))
            .or(label)
            .or(self
                .has_period
                .then_some(IndexTerm::Label(secondary_index::WITH_PERIOD)))
            .or(flow)
            .or(self.target.map(IndexTerm::target))
            .or(periodic)
            .map(FoundBy::IndexTerm)
    }

    /// The position after this task in its group.
    fn behind(&self, group: GroupId, id: &TaskId) -> Cursor {
        match self.index() {
            Some(FoundBy::Ids(_)) => Cursor::behind_id(group, id),
            _ => Cursor::behind(group, id.key()),
        }
    }

    /// Reads some tasks of one group: those in the index, or all. Not all of them match.
    async fn read(&self, api: &ApiState, from: Cursor) -> CallResult<router::Page> {
        let index_term = match self.index() {
            Some(ids @ FoundBy::Ids(_)) => return api.tasks.find(ids, from).await,
            Some(FoundBy::IndexTerm(index_term)) => Some(index_term),
            None => None,
        };
        (api.tasks)
            .page_of(&self.namespace, index_term, from, Consistency::Stale)
            .await
    }

    fn first(&self) -> Position {
        match self.order {
            ListOrder::Id => Position::Stored(Cursor::default()),
            ListOrder::Due => Position::Due(DueCursor::at(self.due_after_ms.unwrap_or(0))),
            ListOrder::Created => Position::Created(DueCursor::at(0)),
            ListOrder::Name => Position::Name(String::new(), TaskKey([0; 16])),
        }
    }
}

impl Position {
    fn text(&self) -> String {
        match self {
            Self::Stored(cursor) => format!("i.{cursor}"),
            Self::Due(due) => format!("d.{}", due_text(*due)),
            Self::Created(place) => format!("c.{}", due_text(*place)),
            Self::Name(name, key) => format!("n.{}", URL_SAFE_NO_PAD.encode([&key.0, name.as_bytes()].concat())),
        }
    }

    fn read(text: &str) -> Option<Self> {
        match text.split_once('.')? {
            ("i", cursor) => Some(Self::Stored(cursor.parse().ok()?)),
            ("d", due) => read_due(due).map(Self::Due),
            ("c", place) => read_due(place).map(Self::Created),
            ("n", place) => {
                let bytes = URL_SAFE_NO_PAD.decode(place).ok()?;
                let (key, name) = bytes.split_first_chunk()?;
                Some(Self::Name(str::from_utf8(name).ok()?.to_owned(), TaskKey(*key)))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::query;

    #[test]
    fn the_text_that_page_tokens_depend_on_is_frozen() {
        let given = query::parse("status=pending&kind=one_shot&label=a%3Db&due_after=1970-01-01T00:00:01Z");
        let filter = Filter::new(Namespace::default(), given.expect("a filter")).expect("valid");
        assert_eq!(
            format!("{filter:?}"),
            concat!(
                r#"Filter { namespace: Namespace("default"), status: Some(Pending), is_periodic: Some(false), has_failed: false, "#,
                r#"target: None, flow: None, id_prefix: "", labels: [("a", "b")], order: Due, due_after_ms: Some(1000), "#,
                "due_before_ms: None }",
            )
        );
    }
}
