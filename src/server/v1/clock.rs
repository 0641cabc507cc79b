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
use xcron_types::clock::{AdvanceEvent, AdvanceRequest, ClockReading};
use xcron_types::json::Timestamp;
use xcron_types::limits::INSTANT_MS_MAX;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

const DEFAULT_JOB_TIMEOUT: Duration = Duration::from_secs(10);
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

    // While a long job runs, the test clock stands still. This limits how long it waits for the job to report.
    let job_timeout = request.wait.map_or(DEFAULT_JOB_TIMEOUT, Into::into);

    let (event_sender, event_receiver) = mpsc::channel(LINES_MAX);
    let advancing = async move {
        if let Err(error) = clock.advance(goal, job_timeout, event_sender).await {
            tracing::error!(%error, "cannot advance the test clock");
        }
        // Work may have become overdue. Review incidents before the response ends, so that a test can rely on their
        // alerts being queued by then. The review is boxed to keep this future small.
        Box::pin(crate::incidents::review(&api)).await;
    };

    // The response's body runs `advancing`, so closing the connection stops the clock.
    let body = run_and_stream_events(advancing, event_receiver, context);
    Ok(NoStore(Ndjson(body)))
}

/// Returns a response body that runs `work` while the client reads it, and has one line of JSON for each of the
/// `events`. The body ends early if the server stops.
fn run_and_stream_events(
    work: impl Future<Output = ()> + Send + 'static,
    mut events: mpsc::Receiver<AdvanceEvent>,
    context: Context,
) -> Body {
    let event_lines = stream::poll_fn(move |poll_context| events.poll_recv(poll_context))
        .map(|event| serde_json::to_string(&event).expect("plain structs always encode") + "\n");

    // `select` polls both of its streams. So as a stream that yields no lines, `work` runs alongside the other one.
    let work_without_lines = work.into_stream().filter_map(async |()| None);
    let server_stopped = async move { context.stopped().await };
    let lines = stream::select(event_lines, work_without_lines).take_until(server_stopped);

    Body::from_stream(lines.map(Ok::<_, Infallible>))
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
