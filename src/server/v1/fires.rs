//! Past runs: the history of one task, and the failed runs of all tasks.

use axum::extract::State;
use hyper::Uri;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{self, timed_out, within};
use crate::http::error::read_error;
use crate::http::{
    ApiError, Context, Incoming, Input, Json, Operation, Page, Query, READS, Routes, Signature, TaskInPath, next_page,
};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{due_text, incomplete, read_due, target};
use crate::v1::writes::task_id;
use crate::{ApiState, Shared};
use xcron_cluster::router::details::{NEWEST, OpenFire};
use xcron_cluster::router::{self, Consistency, DueCursor, EndedFire};
use xcron_core::form::{details, show};
use xcron_core::secondary_index;
use xcron_core::target::Target;
use xcron_core::task::{AttemptRecord, Phase, TaskState, TaskView, Verdict};
use xcron_types::common::{Label, PageQuery};
use xcron_types::failures::OpenQuery;
use xcron_types::fires::{Attempt, FailedFilter, FailedFire, FailedPage, Fire, FireInProgress, FirePage};
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::json::{Timestamp, must_be};
use xcron_types::problem::Code;
use xcron_types::runs::RunStatus;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&HISTORY, history).route(&FAILED, failed)
}

static HISTORY: Operation = Operation {
    id: "listFires",
    summary: "List a task's past runs",
    description: "Newest first, with their attempts, and on the first page the runs in progress. The bodies of responses, the \
                  messages of errors and jobs, and the output of jobs require the scope `write`.",
    problems: &[READS, &[Code::TaskNotFound]],
    ..Operation::get("/v1/tasks/{id}/fires")
};

#[derive(Deserialize, JsonSchema)]
struct HistoryFilter {
    /// Only the open failure with this `fire_id`, and its last attempt. It is found even if the history no longer has it.
    #[schemars(example = &"5dc5206f0c511f4c61d8151760b1e501")]
    open_failure: Option<String>,
}

async fn history(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    visibility: UrlVisibility,
    TaskInPath(id): TaskInPath,
    Query(page): Query<PageQuery>,
    Query(filter): Query<HistoryFilter>,
) -> Result<Page<Json<FirePage>>, ApiError> {
    let tokens = PageTokens::new(&api, format!("{:x} {id}", api.cluster.id()));
    let before = match page.token() {
        Some(token) => tokens.read(token, |before| before.parse().ok())?,
        None => NEWEST,
    };
    let reading = match filter.open_failure.as_deref().map(FireId::parse) {
        None => api.tasks.history(id.clone(), before, page.size()),
        Some(Some(run)) => api.jobs.calls().open_failure(id.clone(), run),
        Some(None) => return Err(must_be("open_failure", "32 hexadecimal digits").into()),
    };
    let found = within(timeout, reading).await;
    let found = found.ok_or_else(|| timed_out(timeout, "could not read the history", "retry"))?;
    let found = found.map_err(|failed| read_error(failed, "id"))?;
    let state = call::show(&api, timeout, id.clone(), Consistency::Linearizable, "id")
        .await?
        .state;
    let log = |attempts: &[AttemptRecord], run_reason| {
        details::attempts(
            attempts,
            |attempt| found.detail(attempt),
            &state,
            run_reason,
            visibility,
        )
    };
    let open = |fire: &OpenFire| in_progress(fire, &id, &state, log(&fire.attempts, None));
    let fire = |fire: &EndedFire| {
        Fire::new(
            show::tracked_outcome(&fire.outcome, id.key(), &state),
            log(&fire.attempts, Some(fire.outcome.reason)),
        )
    };

    let mut page = FirePage::default();
    page.fires = found.ended.fires.iter().map(fire).collect();
    page.in_progress = found.open.iter().map(open).collect();
    if let Some(run) = filter.open_failure.as_deref().and_then(FireId::parse) {
        let mut resolutions = state.tracking.resolutions.iter();
        page.resolution = resolutions
            .rfind(|known| known.run.id(id.key()) == run)
            .map(show::resolution);
    }
    page.next_page_token = found.ended.next.map(|before| tokens.token(&before.to_string()));
    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

fn in_progress(
    OpenFire { live, revision, .. }: &OpenFire,
    id: &TaskId,
    state: &TaskState,
    log: Vec<Attempt>,
) -> FireInProgress {
    let own_body = state.own_body(live.fire);
    FireInProgress {
        body: own_body.map(|body| body.json.clone()),
        note: own_body.and_then(|body| body.note.clone()),
        fire_id: live.fire.id(id.key(), *revision).to_string(),
        due_at: Timestamp::from_millis(live.fire.due_ms),
        trigger: live.fire.trigger.into(),
        status: if live.is_running() {
            RunStatus::Running
        } else {
            RunStatus::Retrying
        },
        attempts: live.attempts,
        retry_at: matches!(live.phase, Phase::Retrying { .. })
            .then(|| Timestamp::from_millis(state.expected_retry_ms(live))),
        log,
    }
}

static FAILED: Operation = Operation {
    id: "listFailed",
    summary: "List failed runs",
    description: "The failed runs of all tasks that are neither retried nor resolved, in the order in which they failed.",
    problems: &[READS],
    ..Operation::get("/v1/fires")
};

async fn failed(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    Namespaces(namespace, may_see_all): Namespaces,
    Query(filter): Query<FailedFilter>,
    Query(open): Query<OpenQuery>,
    Query(page): Query<PageQuery>,
) -> Result<Page<Json<FailedPage>>, ApiError> {
    let wanted = Wanted::new(namespace, &filter)?;
    let tokens = wanted.tokens(&api);
    let from = match page.token() {
        Some(token) => tokens.read(token, read_due)?,
        None => DueCursor::at(wanted.since_ms),
    };
    let is_everywhere = may_see_all && open.all_namespaces == Some(true);
    let found = if let Some(task) = &open.task {
        match call::show(
            &api,
            timeout,
            task_id("task", task, &wanted.namespace)?,
            Consistency::Linearizable,
            "task",
        )
        .await
        {
            Err(error) if error.code == Code::TaskNotFound => router::Failures::default(),
            view => router::Failures::of_task(&view?, from.at_ms),
        }
    } else {
        let reading = if is_everywhere {
            api.tasks.failures(from, u64::MAX, page.size())
        } else {
            api.tasks.failures_of(&wanted.namespace, from, u64::MAX, page.size())
        };
        let found = within(timeout, reading).await;
        found.ok_or_else(|| timed_out(timeout, "could not read the failed runs", "retry"))?
    };
    let is_listed = |fire: &router::FailedFire| {
        open.open == Some(true)
            || (fire.outcome.verdict == Verdict::Failed && !fire.outcome.is_count() && !fire.is_redriven)
    };
    let fires = found
        .fires
        .iter()
        .filter(|fire| (wanted.includes(fire) || (is_everywhere && wanted.matches(fire))) && is_listed(fire));
    let fires = fires.map(|fire| {
        let (task, namespace) = (fire.task.id().to_owned(), fire.task.namespace().to_owned());
        let outcome = show::open_failure(&fire.outcome, fire.task.key(), fire.is_redriven);
        let mut shown = FailedFire::new(task, namespace, fire.origin.clone(), outcome);
        shown.omission = fire.retry_rules.omission(&fire.outcome, false, api.clock.wall_ms());
        shown
    });

    let mut page = FailedPage::default();
    page.fires = fires.collect();
    page.next_page_token = found.next.map(|next| tokens.token(&due_text(next)));
    page.incomplete = incomplete(&found.missing);
    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

/// The request's namespace, and whether that is only the default of a request that may see all.
struct Namespaces(Namespace, bool);

impl Input for Namespaces {
    fn describe(signature: &mut Signature) {
        Namespace::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(
            Namespace::extract(request).await?,
            Option::<Namespace>::extract(request).await?.is_none(),
        ))
    }
}

/// A checked filter of failed runs. Page tokens depend on its `Debug` output, so its name and fields are frozen.
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) namespace: Namespace,
    pub(super) since_ms: u64,
    /// The hashes of the labels that the task must have.
    labels: Vec<u64>,
    target: Option<Target>,
}

impl Wanted {
    pub(super) fn new(namespace: Namespace, filter: &FailedFilter) -> Result<Self, ApiError> {
        let hash = |Label { name, value }: &Label| secondary_index::label(name, value);
        Ok(Self {
            since_ms: filter.since.map_or(0, Timestamp::as_millis),
            labels: filter.label.iter().map(hash).collect(),
            target: target(&namespace, filter.target.as_deref())?,
            namespace,
        })
    }

    pub(super) fn includes(&self, fire: &router::FailedFire) -> bool {
        self.namespace.as_str() == fire.task.namespace() && self.matches(fire)
    }

    pub(super) fn includes_task(&self, TaskView { task, state }: &TaskView) -> bool {
        self.namespace.as_str() == task.id.namespace() && self.accepts(&state.definition_summary.labels, state.target)
    }

    fn matches(&self, fire: &router::FailedFire) -> bool {
        // A range of failures may begin before `since`.
        fire.outcome.at_ms >= self.since_ms && self.accepts(&fire.labels, fire.target)
    }

    fn accepts(&self, labels: &[u64], target: Target) -> bool {
        self.labels.iter().all(|label| labels.contains(label)) && self.target.is_none_or(|wanted| wanted == target)
    }

    pub(super) fn tokens<'a>(&self, api: &'a ApiState) -> PageTokens<'a> {
        PageTokens::new(api, format!("fires {:x} {self:?}", api.cluster.id()))
    }
}
