//! The routes under `/v1/clock`, which read a node's time and advance the test clock.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::mpsc;

use crate::Shared;
use crate::http::{ApiError, Context, Json, Ndjson, NoStore, Operation, Routes};
use xcron_fire::test_clock::Goal;
use xcron_types::clock::{AdvanceRequest, ClockReading};
use xcron_types::json::Timestamp;
use xcron_types::limits::INSTANT_MS_MAX;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of response lines buffered for the client. When the buffer is full, the test clock stops advancing
/// until the client reads.
const LINES_MAX: usize = 256;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&READ, read).route(&ADVANCE, advance)
}

static READ: Operation = Operation {
    id: "clock",
    summary: "Read this node's clock",
    ..Operation::get("/v1/clock")
};

/// Returns the node's time. The unused `namespace` parameter allows tokens that are restricted to a namespace to call
/// this route.
async fn read(State(api): Shared, _: Option<xcron_types::id::Namespace>) -> Result<Json<ClockReading>, ApiError> {
    Ok(Json(ClockReading {
        now: Timestamp::from_millis(api.clock.wall_ms()),
        frozen: api.test_clock.is_some(),
    }))
}

static ADVANCE: Operation = Operation {
    id: "advanceClock",
    summary: "Advance the test clock",
    description: "Only on a node of `xcron dev --clock`. Makes every callback on the way, in the order of time, and streams a line for \
                  each attempt: `event` is `attempt`, with `at`, `namespace`, `task`, `fire_id`, `due_at`, `attempt` and, if there was a \
                  response, `status`. The last line has the `event` `done`, and `at`. Closing the connection stops the clock where it is.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::ClockNotFrozen, Code::Past]],
    examples: &[r#"{"by":"30m"}"#],
    ..Operation::post("/v1/clock/advance")
};

/// Advances the test clock, and streams a line of JSON for each attempt that is made on the way.
async fn advance(
    State(api): Shared,
    context: Context,
    Json(request): Json<AdvanceRequest>,
) -> Result<NoStore<Ndjson>, ApiError> {
    let Some(clock) = api.test_clock.clone() else {
        let message = "this node has the real clock; 'xcron dev --clock' starts one with a test clock";
        return Err(ApiError::new(Code::ClockNotFrozen, message));
    };
    let now = Timestamp::from_millis(api.clock.wall_ms());
    let goal = parse_goal(&request, now)?;

    let (sender, mut events) = mpsc::channel(LINES_MAX);
    let advancing = async move {
        let wait = request.wait.map_or(DEFAULT_WAIT, Into::into);
        if let Err(error) = clock.advance(goal, wait, sender).await {
            tracing::error!(%error, "cannot advance the test clock");
        }
        // Work may have become overdue. Review incidents before the response ends, so that a test can rely on their
        // alerts being queued by then.
        Box::pin(crate::incidents::review(&api)).await;
    };

    let lines = stream::poll_fn(move |poll_context| events.poll_recv(poll_context));
    let lines = lines.map(|event| serde_json::to_string(&event).expect("plain structs always encode") + "\n");

    // Merge `advancing` into the response as a stream without items, instead of spawning it. Closing the connection
    // then drops it, which stops the clock.
    let advancing_without_lines = advancing.into_stream().filter_map(async |()| None);
    let lines = stream::select(lines, advancing_without_lines);
    let lines = lines.take_until(async move { context.stopped().await });
    Ok(NoStore(Ndjson(Body::from_stream(lines.map(Ok::<_, Infallible>)))))
}

fn parse_goal(request: &AdvanceRequest, now: Timestamp) -> Result<Goal, ApiError> {
    match (request.by, request.to) {
        (Some(by), None) if now.as_millis() + by.as_millis() <= INSTANT_MS_MAX => Ok(Goal::By(by.as_millis())),
        (Some(_), None) => Err(ApiError::malformed("`by` must not lead beyond the year 9999")),
        (None, Some(to)) if to >= now => Ok(Goal::To(to.as_millis())),
        (None, Some(_)) => {
            let message = format!("`to` is in the past: the clock shows {now}, and never goes back");
            Err(ApiError::new(Code::Past, message))
        }
        _ => Err(ApiError::malformed("set exactly one of `by` and `to`")),
    }
}
