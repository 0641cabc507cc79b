//! `POST /v1/cluster/generations:raise`: raises each Raft group's generation, a counter that grows with each new leader
//! and is sent with every callback. A receiver may reject a lower generation than it has seen, so without the raise it
//! could reject the callbacks of tasks imported from another cluster.

use axum::extract::State;

use crate::Shared;
use crate::http::{ApiError, Context, Json, Operation, READS, Routes};
use crate::v1::backup::await_group_call;
use xcron_core::backup::restored_generation;
use xcron_types::imports::RaisedGenerations;
use xcron_types::tokens::Scope;

#[inline]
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

async fn raise(State(api): Shared, Context { timeout, .. }: Context) -> Result<Json<RaisedGenerations>, ApiError> {
    let mut raised = RaisedGenerations::default();
    raised.generation = restored_generation(0, api.clock.wall_ms());

    let raising = api.jobs.calls().raise_generations(raised.generation);
    await_group_call(timeout, "some generations may not have been raised", raising).await?;
    Ok(Json(raised))
}
