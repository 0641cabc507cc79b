//! `/v1/tasks/{id}/periods`: the ledger of a task with `period`.

use axum::extract::State;
use axum::http::Uri;

use crate::Shared;
use crate::auth::audit::Change;
use crate::http::Routes;
use crate::http::call::{timed_out, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, read_error};
use crate::http::input::{Path, PathParameter, Query, TaskInPath};
use crate::http::operation::{Operation, READS, WRITES};
use crate::http::output::{Extended, Json, Page, Tagged, next_page};
use crate::v1::actions::Action;
use crate::v1::writes::{check_note, words};
use xcron_cluster::router::Failed;
use xcron_core::intent::Intent;
use xcron_types::json::one_of;
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, ResolvePeriod};
use xcron_types::problem::Code;
use xcron_types::tasks::TaskRevision;

pub(super) fn routes() -> Routes {
    Routes::default().route(&LIST, list).route(&RESOLVE, resolve)
}

static LIST: Operation = Operation {
    id: "listPeriods",
    summary: "List a task's periods",
    description: "Newest first: every period whose due time has come, or that a client has run.",
    problems: &[READS, &[Code::TaskNotFound, Code::PeriodConflict]],
    ..Operation::get("/v1/tasks/{id}/periods")
};

async fn list(
    State(api): Shared,
    Context { limit, .. }: Context,
    uri: Uri,
    TaskInPath(id): TaskInPath,
    Query(query): Query<PeriodQuery>,
) -> Result<Page<Json<PeriodList>>, ApiError> {
    if query.state.contains(&PeriodState::Unknown) {
        return Err(ApiError::malformed(format!(
            "invalid `state`: must be {}",
            one_of(&PeriodState::ALL.map(|(name, _)| name))
        )));
    }
    let page = within(limit, api.tasks.periods(id, query))
        .await
        .ok_or_else(|| timed_out(limit, "could not read the periods", "retry"))?;
    let page = page.map_err(|failed| match failed {
        Failed::Rejected(_) => words("read").error(failed),
        _ => read_error(failed, "id"),
    })?;
    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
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
    Action(target, request): Action<ResolvePeriod, true>,
) -> Result<Extended<Tagged<Json<TaskRevision>>, Change>, ApiError> {
    check_note(&request.note, "why no run is needed")?;
    let (name, change) = (format!("resolve {label}"), Change::of("resolve", &request));
    Ok(Extended(
        target
            .apply(
                &api,
                &name,
                Intent::ResolvePeriod(label, request.note),
                words("resolved"),
            )
            .await?,
        Some(change),
    ))
}
