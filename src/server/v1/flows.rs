//! `/v1/flows`: the limits and pauses of flows. `core/flow.rs` has their meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::State;
use xcron_types::measured::{MeasuredFlow, MeasuredFlows};

use crate::auth::access::Caller;
use crate::auth::audit::Change;
use crate::http::{
    ApiError, Extended, Incoming, Input, Json, JsonBytes, Operation, Path, PathParameter, QueryFirst, Routes, Signature,
};
use crate::v1::directory::{edit_for, known};
use crate::{ApiState, Shared};
use xcron_core::activity::{self, FLOW_RATE_SECS};
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{self, Pace, Rate, flow_key, parts_of};
use xcron_core::target::bare_target;
use xcron_types::flows::{Flow, FlowActivity, FlowLimits, FlowListQuery, FlowPause, FlowWriteQuery, PauseFlow};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::{Timestamp, must_be};
use xcron_types::limits::{FLOW_NAME_BYTES_MAX, NOTE_CHARS_MAX};
use xcron_types::problem::Code;
use xcron_types::tasks::EmptyRequest;
use xcron_types::tokens::Scope;

const EDITS: &[Code] = &[Code::NameTaken, Code::Unknown];

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&PAUSE, pause)
        .route(&RESUME, resume)
}

/// A flow's name as the directory has it.
struct FlowName(String);

impl PathParameter for FlowName {
    const DESCRIPTION: &str = "The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes \
                               written as `%2F`.";
    const EXAMPLE: &str = "billing-api";

    fn parse(text: String) -> Result<Self, ApiError> {
        if !text.contains("://") {
            TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the flow's name {error}")))?;
            return Ok(Self(text));
        }
        bare_target(&text).map(Self).ok_or_else(|| {
            ApiError::malformed(format!(
                "invalid target {text:?}: must be only a scheme, host and port, such as https://api.example:8443"
            ))
        })
    }
}

static LIST: Operation = Operation {
    id: "flows",
    summary: "List flows with limits",
    ..Operation::get("/v1/flows")
};

async fn list(
    State(api): Shared,
    namespace: Namespace,
    QueryFirst(query): QueryFirst<FlowListQuery>,
) -> Result<Json<MeasuredFlows>, ApiError> {
    let (observed, measured) = match query.activity {
        Some(true) => Some(tokio::join!(biased; api.cluster.observe(), api.cluster.measure(namespace.as_str()))),
        _ => None,
    }
    .unzip();
    let (directory, active) = (known(&api)?, observed.as_ref().map(|observed| &observed.flows));
    let keys = (directory.flows.keys()).chain(active.into_iter().flat_map(BTreeMap::keys));
    let keys: BTreeSet<&String> = keys.filter(|key| parts_of(key).0 == namespace.as_str()).collect();
    let flows = keys.into_iter().map(|key| {
        let mut shown = public(&directory, key);
        shown.flow.activity = active.map(|active| public_activity(active.get(key).copied().unwrap_or_default()));
        shown.learned = measured
            .as_ref()
            .and_then(|measured| measured.learned.get(key).copied());
        shown
    });
    Ok(Json(MeasuredFlows { flows: flows.collect() }))
}

static GET: Operation = Operation {
    id: "getFlow",
    summary: "Get a flow's limits",
    description: "Also works for a flow without limits. To list the tasks that wait for it, use `GET /v1/tasks` with `due_before` and \
                  `flow` or `target`.",
    ..Operation::get("/v1/flows/{name}")
};

async fn get(
    State(api): Shared,
    Path(FlowName(name)): Path<FlowName>,
    namespace: Namespace,
) -> Result<Json<MeasuredFlow>, ApiError> {
    Ok(Json(public(&*known(&api)?, &flow_key(&namespace, &name))))
}

static PUT: Operation = Operation {
    id: "putFlow",
    summary: "Set a flow's limits",
    description: "They apply across the cluster within a second. An omitted limit is removed.",
    scope: Some(Scope::Operate),
    problems: &[EDITS],
    examples: &[r#"{"rate":"100/s","concurrency":20}"#, r#"{"rate":"10/m"}"#, "{}"],
    ..Operation::put("/v1/flows/{name}")
};

async fn put(
    State(api): Shared,
    flow: FlowInPath,
    QueryFirst(query): QueryFirst<FlowWriteQuery>,
    Json(limits): Json<FlowLimits>,
) -> Result<Extended<Json<MeasuredFlow>, Change>, ApiError> {
    let rate = limits.rate.as_deref().map(str::parse::<Rate>).transpose();
    let pace = Pace {
        rate: rate.map_err(|error| must_be("rate", error))?,
        concurrency: limits.concurrency.and_then(|limit| u32::try_from(limit.0).ok()),
    };
    let changed = flow.edit(&api, query, |key| Edit::PaceFlow(key, pace)).await?;
    Ok(Extended(changed, Some(Change::of("limits", &limits))))
}

static PAUSE: Operation = Operation {
    id: "pauseFlow",
    summary: "Pause a flow",
    description: "No new callbacks start. Nothing is skipped: due runs wait until the flow is resumed.",
    scope: Some(Scope::Operate),
    problems: &[EDITS],
    examples: &[r#"{"note":"receiver maintenance"}"#],
    ..Operation::post("/v1/flows/{name}/pause")
};

async fn pause(
    State(api): Shared,
    flow: FlowInPath,
    QueryFirst(query): QueryFirst<FlowWriteQuery>,
    body: Option<Json<PauseFlow>>,
) -> Result<Json<MeasuredFlow>, ApiError> {
    let note = body.and_then(|Json(body)| body.note).unwrap_or_default();
    if note.chars().count() > NOTE_CHARS_MAX {
        return Err(must_be("note", format!("at most {NOTE_CHARS_MAX} characters")).into());
    }
    let at_ms = api.clock.wall_ms();
    let pause = flow::FlowPause { at_ms, note };
    flow.edit(&api, query, |key| Edit::PauseFlow(key, Some(pause))).await
}

static RESUME: Operation = Operation {
    id: "resumeFlow",
    summary: "Resume a flow",
    scope: Some(Scope::Operate),
    problems: &[EDITS],
    ..Operation::post("/v1/flows/{name}/resume")
};

/// The body is read, so that its limits apply, and ignored.
async fn resume(
    State(api): Shared,
    flow: FlowInPath,
    _: Option<JsonBytes<EmptyRequest>>,
) -> Result<Json<MeasuredFlow>, ApiError> {
    let query = FlowWriteQuery::default();
    flow.edit(&api, query, |key| Edit::PauseFlow(key, None)).await
}

/// The flow that a request changes, and who changes it.
struct FlowInPath {
    key: String,
    /// The namespace of the caller's token, if it is restricted to one.
    team: Option<Namespace>,
    limit: Option<Duration>,
}

impl Input for FlowInPath {
    fn describe(signature: &mut Signature) {
        Path::<FlowName>::describe(signature);
        Namespace::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let Path(FlowName(name)) = Path::extract(request).await?;
        Ok(Self {
            key: flow_key(&Namespace::extract(request).await?, &name),
            team: Caller::extract(request).await?.namespace,
            limit: request.context.limit,
        })
    }
}

impl FlowInPath {
    /// Makes the edit, and returns the flow as it is afterwards.
    async fn edit(
        self,
        api: &ApiState,
        query: FlowWriteQuery,
        edit: impl FnOnce(String) -> Edit,
    ) -> Result<Json<MeasuredFlow>, ApiError> {
        let Self { key, team, limit } = self;
        let bytes = parts_of(&key).1.len();
        let is_imported = query.imported == Some(true) && team.is_none();
        if bytes > FLOW_NAME_BYTES_MAX && !is_imported && !known(api)?.flows.contains_key(&key) {
            let message = format!("the flow's name must be at most {FLOW_NAME_BYTES_MAX} bytes, not {bytes}");
            return Err(ApiError::malformed(message));
        }
        let full = "too many flows have limits; remove the limits of another flow first";
        edit_for(api, team.as_ref(), limit, edit(key.clone()), full).await?;
        Ok(Json(public(&*known(api)?, &key)))
    }
}

fn public(directory: &Directory, key: &str) -> MeasuredFlow {
    let flow::FlowLimits { pace, pause } = directory.flows.get(key).cloned().unwrap_or_default();
    Flow {
        name: parts_of(key).1.to_owned(),
        rate: pace.rate.map(|rate| rate.to_string()),
        concurrency: pace.concurrency,
        paused: pause.map(|pause| FlowPause {
            at: Timestamp::from_millis(pause.at_ms),
            note: pause.note,
        }),
        activity: None,
    }
    .into()
}

fn public_activity(flow: activity::FlowActivity) -> FlowActivity {
    FlowActivity {
        per_second: f64::from(flow.attempts) / f64::from(FLOW_RATE_SECS),
        in_flight: flow.in_flight,
        waiting: flow.waiting,
        breaker: flow.breaker.name().to_owned(),
        failing: flow.is_failing,
    }
}
