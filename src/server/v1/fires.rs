//! Past runs: the history of one task, and the failed runs of all tasks.

use axum::extract::State;
use hyper::Uri;

use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Json, Operation, Page, Query, READS, Routes, TaskInPath, next_page};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{due_text, incomplete, read_due, target};
use crate::{ApiState, Shared};
use xcron_cluster::router::{self, DueCursor, EndedFire};
use xcron_core::form::show;
use xcron_core::secondary_index;
use xcron_core::target::Target;
use xcron_core::task::AttemptRecord;
use xcron_types::common::{Label, PageQuery};
use xcron_types::fires::{Attempt, FailedFilter, FailedFire, FailedPage, Fire, FirePage};
use xcron_types::id::{Namespace, NodeHex};
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;

pub(super) fn routes() -> Routes {
    Routes::default().route(&HISTORY, history).route(&FAILED, failed)
}

static HISTORY: Operation = Operation {
    id: "listFires",
    summary: "List a task's past runs",
    description: "Newest first, with their attempts.",
    problems: &[READS, &[Code::TaskNotFound]],
    ..Operation::get("/v1/tasks/{id}/fires")
};

async fn history(
    State(api): Shared,
    Context { limit, .. }: Context,
    uri: Uri,
    TaskInPath(id): TaskInPath,
    Query(page): Query<PageQuery>,
) -> Result<Page<Json<FirePage>>, ApiError> {
    let tokens = PageTokens::new(&api, format!("{:x} {id}", api.cluster.id()));
    let before = match page.token() {
        Some(token) => tokens.read(token, |before| before.parse().ok())?,
        None => u64::MAX,
    };
    let found = within(limit, api.tasks.fires(id.clone(), before, page.size())).await;
    let found = found.ok_or_else(|| timed_out(limit, "could not read the history", "retry"))?;
    let found = found.map_err(|failed| read_error(failed, "id"))?;
    let fire = |fire: &EndedFire| Fire {
        outcome: show::outcome(&fire.outcome, id.key()),
        log: fire.attempts.iter().map(attempt).collect(),
    };
    let page = FirePage {
        fires: found.fires.iter().map(fire).collect(),
        next_page_token: found.next.map(|before| tokens.token(&before.to_string())),
    };
    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

fn attempt(attempt: &AttemptRecord) -> Attempt {
    Attempt {
        attempt: attempt.number,
        started_at: Timestamp::from_millis(attempt.at_ms.saturating_sub(attempt.took_ms)),
        took_ms: attempt.took_ms,
        reason: attempt.reason.name().into_owned(),
        cause: attempt.reason.cause().map(str::to_owned),
        sent: attempt.is_sent,
        node: NodeHex(attempt.node).to_string(),
        generation: attempt.generation,
        log_index: attempt.log_index,
        response: None,
        error: None,
        report: None,
        late_report: None,
    }
}

static FAILED: Operation = Operation {
    id: "listFailed",
    summary: "List failed runs",
    description: "The failed runs of all tasks, in the order in which they failed.",
    problems: &[READS],
    ..Operation::get("/v1/fires")
};

async fn failed(
    State(api): Shared,
    Context { limit, .. }: Context,
    uri: Uri,
    namespace: Namespace,
    Query(filter): Query<FailedFilter>,
    Query(page): Query<PageQuery>,
) -> Result<Page<Json<FailedPage>>, ApiError> {
    let wanted = Wanted::new(namespace, &filter)?;
    let tokens = wanted.tokens(&api);
    let from = match page.token() {
        Some(token) => tokens.read(token, read_due)?,
        None => DueCursor::at(wanted.since_ms),
    };
    let found = within(
        limit,
        api.tasks.failures_of(&wanted.namespace, from, u64::MAX, page.size()),
    )
    .await;
    let found = found.ok_or_else(|| timed_out(limit, "could not read the failed runs", "retry"))?;
    let fires = found.fires.iter().filter(|fire| wanted.includes(fire));
    let fires = fires.map(|fire| FailedFire {
        task: fire.task.id().to_owned(),
        namespace: fire.task.namespace().to_owned(),
        outcome: show::outcome(&fire.outcome, fire.task.key()),
    });
    let page = FailedPage {
        fires: fires.collect(),
        next_page_token: found.next.map(|next| tokens.token(&due_text(next))),
        incomplete: incomplete(&found.missing),
    };
    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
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
        self.namespace.as_str() == fire.task.namespace()
            && self.labels.iter().all(|label| fire.labels.contains(label))
            && self.target.is_none_or(|target| target == fire.target)
    }

    pub(super) fn tokens<'a>(&self, api: &'a ApiState) -> PageTokens<'a> {
        PageTokens::new(api, format!("fires {:x} {self:?}", api.cluster.id()))
    }
}
