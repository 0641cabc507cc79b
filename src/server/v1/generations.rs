//! `POST /v1/cluster/generations:raise`: lets receivers that fence accept the tasks of another cluster from this one.

use axum::extract::State;

use crate::Shared;
use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Context, Json, Operation, READS, Routes};
use xcron_cluster::router::{Failed, NotDone};
use xcron_core::backup::restored_generation;
use xcron_types::imports::RaisedGenerations;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

pub(super) fn routes() -> Routes {
    Routes::default().route(&RAISE, raise)
}

static RAISE: Operation = Operation {
    id: "raiseGenerations",
    summary: "Raise the generations for an import",
    description: "A receiver refuses a lower `xcron-generation` than it has seen. This derives all of them from the clock, as a restore \
                  does. Each group holds its runs for up to a second, until none is in flight. It is safe to repeat.",
    scope: Some(Scope::Operate),
    problems: &[READS],
    ..Operation::post("/v1/cluster/generations:raise")
};

async fn raise(State(api): Shared, Context { limit, .. }: Context) -> Result<Json<RaisedGenerations>, ApiError> {
    let mut raised = RaisedGenerations::default();
    raised.generation = restored_generation(0, api.clock.wall_ms());
    let done = within(limit, api.jobs.calls().raise_generations(raised.generation)).await;
    let done = done.ok_or_else(|| timed_out(limit, "some generations may not have been raised", "retry"))?;
    done.map_err(|failed| {
        let why = if let Failed::NotDone(NotDone::Unavailable(why)) = failed {
            why
        } else {
            "a group has not responded".to_owned()
        };
        ApiError::new(
            Code::Unknown,
            format!("some generations may not have been raised: {why}. It is safe to retry"),
        )
    })?;
    Ok(Json(raised))
}
