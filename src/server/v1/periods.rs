//! `/v1/tasks/{id}/periods`: the routes for a task's ledger, which records the periods (days, weeks or months) that its
//! runs have processed. This module also has the routes that import a ledger, and those that list and purge retired
//! ledgers, which remain after a task is deleted or loses its `period`.

use axum::extract::State;
use axum::http::Uri;

use crate::auth::audit::Change;
use crate::http::Routes;
use crate::http::call::{timed_out, within};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::input::{Path, PathParameter, Query, TaskInPath};
use crate::http::operation::{Operation, READS, WRITES};
use crate::http::output::{Json, Page, WithEtag, WithExtension, next_page};
use crate::v1::actions::{Action, BODY_REQUIRED};
use crate::v1::page_tokens::PageTokens;
use crate::v1::reads::failed_read_error;
use crate::v1::writes::{check_note, error_wording};
use crate::{ApiState, Shared};
use xcron_cluster::router::{Cursor, Failed};
use xcron_core::features::periods::form::read_ledger;
use xcron_core::intent::Intent;
use xcron_types::common::PageQuery;
use xcron_types::id::Namespace;
use xcron_types::json::one_of;
use xcron_types::ledgers::{LedgerContent, LedgerPage, PurgeLedger};
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, ResolvePeriod};
use xcron_types::problem::Code;
use xcron_types::v1::TaskRevision;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&RESOLVE, resolve)
        .route(&LEDGERS, ledgers)
        .route(&IMPORT, import)
        .route(&PURGE, purge)
}

static LIST: Operation = Operation {
    id: "listPeriods",
    summary: "List a task's periods",
    description: "Newest first: every period whose due time has come, or that a client has run. It also works after the task was deleted or has lost its `period`.",
    problems: &[READS, &[Code::TaskNotFound, Code::PeriodConflict]],
    ..Operation::get("/v1/tasks/{id}/periods")
};

/// Lists one page of a task's periods (the days, weeks or months that its runs process), newest first.
async fn list(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    TaskInPath(id): TaskInPath,
    Query(query): Query<PeriodQuery>,
) -> Result<Page<Json<PeriodList>>, ApiError> {
    // An unrecognised name in the query is parsed as `Unknown`.
    if query.state.contains(&PeriodState::Unknown) {
        let names = one_of(&PeriodState::ALL.map(|(name, _)| name));
        return Err(ApiError::malformed(format!("invalid `state`: must be {names}")));
    }

    let Some(result) = within(timeout, api.tasks.periods(id, query)).await else {
        return Err(timed_out(timeout, "could not read the periods", "retry"));
    };
    let page = result.map_err(periods_read_error)?;

    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

/// Converts a failed read of a task's periods into an API error.
#[inline]
fn periods_read_error(failed: Failed) -> ApiError {
    match failed {
        // Other reads report any rejection as "no such task". This one is also rejected if the task has no periods, so
        // it reports the rejection's own reason.
        Failed::Rejected(_) => error_wording("read").error(failed),
        _ => failed_read_error(failed),
    }
}

static RESOLVE: Operation = Operation {
    id: "resolvePeriod",
    summary: "Resolve a period",
    description: "Closes it without a run, because its work was done in another way or is not needed. Tasks that need it go on.",
    problems: &[WRITES, &[Code::TaskNotFound, Code::PeriodClosed, Code::PeriodConflict]],
    examples: &[r#"{"note":"cleared by hand"}"#],
    ..Operation::post("/v1/tasks/{id}/periods/{label}/resolve")
};

struct PeriodLabel(String);

impl PathParameter for PeriodLabel {
    const DESCRIPTION: &str = "The period's label.";
    const EXAMPLE: &str = "2026-02-01";
    const PLACE: usize = 1;

    fn parse(text: String) -> Result<Self, ApiError> {
        Ok(Self(text))
    }
}

async fn resolve(
    State(api): Shared,
    Path(PeriodLabel(label)): Path<PeriodLabel>,
    Action(action, request): Action<ResolvePeriod, BODY_REQUIRED>,
) -> Audited {
    check_note(&request.note, "why no run is needed")?;

    let name = format!("resolve {label}");
    let change = Change::of("resolve", &request);
    let intent = Intent::ResolvePeriod(label, request.note);

    let response = action.apply(&api, &name, intent, error_wording("resolved")).await?;
    Ok(WithExtension(response, Some(change)))
}

static LEDGERS: Operation = Operation {
    id: "listLedgers",
    summary: "List retired ledgers",
    description: "The ledgers of tasks that were deleted or have lost their `period`: of every namespace, unless the request or its token names one.",
    problems: &[READS],
    ..Operation::get("/v1/ledgers")
};

/// Lists one page of retired ledgers: the records of processed periods that remain after a task was deleted or has lost
/// its `period`.
async fn ledgers(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    only_namespace: Option<Namespace>,
    Query(query): Query<PageQuery>,
) -> Result<Page<Json<LedgerPage>>, ApiError> {
    let tokens = page_tokens_for_ledgers(&api, only_namespace.as_ref());
    let from = match query.token() {
        Some(token) => tokens.read(token, |text| text.parse().ok())?,
        None => Cursor::default(),
    };

    let (ledgers, next) = within(timeout, api.tasks.retired_ledgers(only_namespace, from, query.size()))
        .await
        .ok_or_else(|| timed_out(timeout, "could not read the ledgers", "retry"))?
        .map_err(failed_read_error)?;

    let mut page = LedgerPage::default();
    page.ledgers = ledgers;
    page.next_page_token = next.map(|next| tokens.token(&next.to_string()));

    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

/// Returns the encoder of page tokens for a list of retired ledgers. Its tokens are valid only for that list, in this
/// cluster and with the same namespace.
#[inline]
fn page_tokens_for_ledgers<'a>(api: &'a ApiState, only_namespace: Option<&Namespace>) -> PageTokens<'a> {
    // This text must never change, because the next page may be read from a node of another release.
    let list_name = format!("ledgers {:x} {only_namespace:?}", api.cluster.id());
    PageTokens::new(api, list_name)
}

type Audited = Result<WithExtension<WithEtag<Json<TaskRevision>>, Change>, ApiError>;

static IMPORT: Operation = Operation {
    id: "importLedger",
    summary: "Import a ledger",
    description: "Fills the task's unused ledger. If the id has no ledger, this one is kept as a retired ledger. A ledger in use is never changed.",
    problems: &[WRITES, &[Code::PeriodConflict]],
    examples: &[r#"{"unit":"day","ledger":{"first":"2026-02-01","next":"2026-02-04","states":"sms"}}"#],
    ..Operation::post("/v1/tasks/{id}/import-ledger")
};

async fn import(State(api): Shared, Action(action, content): Action<LedgerContent, BODY_REQUIRED>) -> Audited {
    let intent = Intent::ImportLedger(read_ledger(&content, api.clock.wall_ms())?);
    let change = Change::of("ledger", &[content.ledger.first, content.ledger.next]);

    let response = action
        .apply(&api, "import ledger", intent, error_wording("imported"))
        .await?;
    Ok(WithExtension(response, Some(change)))
}

static PURGE: Operation = Operation {
    id: "purgeLedger",
    summary: "Purge a retired ledger",
    description: "Discards the ledger with its unfinished periods. A later task with this id can then repeat its closed periods.",
    problems: &[WRITES, &[Code::PeriodConflict]],
    examples: &[r#"{"note":"the merchant has left"}"#],
    ..Operation::post("/v1/tasks/{id}/purge-ledger")
};

async fn purge(State(api): Shared, Action(action, request): Action<PurgeLedger, BODY_REQUIRED>) -> Audited {
    check_note(&request.note, "why the ledger is no longer needed")?;
    let purged = action
        .apply(&api, "purge ledger", Intent::PurgeLedger, error_wording("purged"))
        .await?;
    Ok(WithExtension(purged, Some(Change::of("purge", &request))))
}
