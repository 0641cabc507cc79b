//! `/v1/flows`: the limits and pauses of flows. `core/flow.rs` has their meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Json, JsonBytes, Operation, Path, PathParameter, QueryFirst, Routes, WithExtension};
use crate::v1::directory::{ResourceCaller, ResourceRequest, known};
use crate::v1::list::Matching;
use crate::v1::merge_patch::{self, MergePatch};
use crate::v1::resource::List;
use crate::{ApiState, Shared};
use xcron_core::activity::{self, FLOW_RATE_SECS};
use xcron_core::directory::resource::Resource;
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{self, FlowLedger, Pace, flow_key, is_pattern, looks_like_host, parts_of};
use xcron_core::form::side_effects;
use xcron_core::release::FLOW_PATTERNS_SINCE;
use xcron_core::target::bare_target;
use xcron_types::flows::{
    Flow, FlowActivity, FlowLimits, FlowListQuery, FlowPause, FlowWriteQuery, PAUSE_DAYS_MAX, PauseFlow,
};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::{Timestamp, must_be};
use xcron_types::limits::{FLOW_NAME_BYTES_MAX, NOTE_CHARS_MAX};
use xcron_types::problem::Code;
use xcron_types::resources::ResourceQuery;
use xcron_types::tasks::{EmptyRequest, Filter};
use xcron_types::tokens::Scope;

type WriteResult = Result<WithExtension<Json<Flow>, Change>, ApiError>;

const EDITS: &[Code] = &[Code::NameTaken, Code::Unknown];

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&PATCH, patch)
        .route(&PAUSE, pause)
        .route(&RESUME, resume)
}

/// A flow's name as the directory has it.
struct FlowName(String);

impl PathParameter for FlowName {
    const DESCRIPTION: &str = "The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes \
                               written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.";
    const EXAMPLE: &str = "billing-api";

    fn parse(text: String) -> Result<Self, ApiError> {
        if !text.contains("://") {
            // A pattern is valid if the names that it matches are.
            let example = text
                .strip_suffix('*')
                .map_or_else(|| text.clone(), |start| format!("{start}x"));
            if example.contains('*') {
                return Err(ApiError::malformed(
                    "a pattern must have one `*`, at its end, as in customer-*",
                ));
            }
            TaskId::parse(&example).map_err(|error| ApiError::malformed(format!("the flow's name {error}")))?;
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
) -> Result<Json<List<flow::FlowLimits, Flow>>, ApiError> {
    let (observed, measured) = match query.activity {
        Some(true) => Some(tokio::join!(biased; api.cluster.observe(), api.cluster.measure(namespace.as_str()))),
        _ => None,
    }
    .unzip();
    let (directory, active) = (known(&api)?, observed.as_ref().map(|observed| &observed.flows));
    let now_ms = api.clock.wall_ms();
    let keys = (directory.limited_flow_keys(now_ms).into_iter()).chain(active.into_iter().flat_map(BTreeMap::keys));
    let keys: BTreeSet<&String> = keys.filter(|key| parts_of(key).0 == namespace.as_str()).collect();
    let flows = keys.into_iter().map(|key| {
        let mut shown = public(&directory, key, now_ms);
        shown.activity = active.map(|active| public_activity(active.get(key).copied().unwrap_or_default()));
        shown.learned = measured
            .as_ref()
            .and_then(|measured| measured.learned.get(key).copied());
        shown
    });
    Ok(Json(List(flows.collect(), PhantomData)))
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
) -> Result<Json<Flow>, ApiError> {
    let flow = public(&*known(&api)?, &flow_key(&namespace, &name), api.clock.wall_ms());
    Ok(Json(flow))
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
    Path(FlowName(name)): Path<FlowName>,
    caller: ResourceCaller,
    QueryFirst(query): QueryFirst<FlowWriteQuery>,
    QueryFirst(write): QueryFirst<ResourceQuery>,
    Json(limits): Json<FlowLimits>,
) -> WriteResult {
    let call = ResourceRequest::for_write(api, caller, name).await?;
    set_limits(call, (query, write), limits).await
}

static PATCH: Operation = Operation {
    id: "patchFlow",
    summary: "Update some of a flow's limits",
    description: merge_patch::DESCRIPTION,
    scope: Some(Scope::Operate),
    problems: &[EDITS],
    examples: &[r#"{"concurrency":20}"#],
    ..Operation::patch("/v1/flows/{name}")
};

async fn patch(
    State(api): Shared,
    Path(FlowName(name)): Path<FlowName>,
    caller: ResourceCaller,
    QueryFirst(write): QueryFirst<ResourceQuery>,
    body: JsonBytes<MergePatch>,
) -> WriteResult {
    merge_patch::retry_if_outdated(|| async {
        let call = ResourceRequest::for_patch(&api, &caller, &name).await?;
        let limits = merge_patch::apply(&body, &stored_limits(&call))?;
        set_limits(call, (FlowWriteQuery::default(), write.clone()), limits).await
    })
    .await
}

fn stored_limits(call: &ResourceRequest) -> FlowLimits {
    let stored = call.directory.flows.get(&call.resource_key());
    stored.map_or_default(Resource::show)
}

async fn set_limits(
    call: ResourceRequest,
    queries: (FlowWriteQuery, ResourceQuery),
    limits: FlowLimits,
) -> WriteResult {
    let new = flow::FlowLimits::read(limits.clone(), 0)?;
    if is_pattern(&call.name) && new.pace != Pace::default() {
        check_pattern_limits(&call.api, new.pace)?;
    }
    let stored = stored_limits(&call);
    if let Some(concurrency) = limits.concurrency
        && limits.concurrency != stored.concurrency
        && queries.0.imported != Some(true)
    {
        refuse_unreachable_concurrency(&call.api, concurrency.0).await?;
    }
    let notes = side_effects::of_limits(&stored, &limits);

    let Json(mut changed) = edit(call, queries, |key| new.put(key, 0)).await?;
    changed.notes = notes;
    Ok(WithExtension(Json(changed), Some(Change::of("limits", &limits))))
}

fn check_pattern_limits(api: &ApiState, pace: Pace) -> Result<(), ApiError> {
    // A slower rate needs a stored time for each flow, or a failover would forget when it was last called.
    if FlowLedger::needs_record(pace) {
        return Err(must_be(
            "rate",
            "at least 6/m for a pattern; set a slower rate on each flow by its name",
        )
        .into());
    }
    if api.cluster.release() < FLOW_PATTERNS_SINCE {
        return Err(ApiError::new(
            Code::Unavailable,
            "a node of the previous release would ignore a pattern's limits: finish the upgrade first",
        ));
    }
    Ok(())
}

/// Assumes that all nodes have this node's limits.
async fn refuse_unreachable_concurrency(api: &ApiState, concurrency: u64) -> Result<(), ApiError> {
    let per_node = api.flow_requests_max as u64;
    if concurrency <= per_node {
        return Ok(());
    }

    let nodes = api.cluster.cached_status().await.nodes.len().max(1) as u64;
    let reachable = nodes * per_node;
    if concurrency <= reachable {
        return Ok(());
    }
    Err(ApiError::malformed(format!(
        "`concurrency` must be at most {reachable}, because a node can have only {per_node} requests of one flow in \
         flight: lower it, add nodes, or raise the nodes' open file limit, `memory_bytes`, `fire.in_flight_max` or \
         `fire.in_flight_per_target_max`"
    )))
}

static PAUSE: Operation = Operation {
    id: "pauseFlow",
    summary: "Pause a flow",
    description: "No new callbacks start; for a target, also those of named flows. Due runs wait until the \
                  flow is resumed, or until `until`. A paused flow keeps the end and the note that the request omits.",
    scope: Some(Scope::Operate),
    problems: &[EDITS, &[Code::Past]],
    examples: &[r#"{"note":"receiver maintenance"}"#],
    ..Operation::post("/v1/flows/{name}/pause")
};

async fn pause(
    State(api): Shared,
    Path(FlowName(name)): Path<FlowName>,
    caller: ResourceCaller,
    QueryFirst(query): QueryFirst<FlowWriteQuery>,
    body: Option<Json<PauseFlow>>,
) -> Result<Json<Flow>, ApiError> {
    refuse_pattern(&name)?;
    let PauseFlow { note, until } = body.map_or_default(|Json(body)| body);
    if note.as_ref().is_some_and(|note| note.chars().count() > NOTE_CHARS_MAX) {
        return Err(must_be("note", format!("at most {NOTE_CHARS_MAX} characters")).into());
    }
    let at_ms = api.clock.wall_ms();
    if let Some(until) = until {
        check_end_of_pause(until, at_ms)?;
    }

    let call = caller.call(known(&api)?, api, name);
    let directory = &call.directory;
    let key = call.resource_key();
    let until = until.or(directory.flow_pause_end_ms(&key, at_ms).map(Timestamp::from_millis));
    let note = note.or_else(|| Some(directory.flow_pause(&key, at_ms)?.note));
    let pause = flow::FlowPause {
        at_ms,
        note: note.unwrap_or_default(),
    };

    let queries = (query, ResourceQuery::default());
    match until {
        Some(until) => edit(call, queries, |key| Edit::PauseFlowUntil(key, pause, until.as_millis())).await,
        None => edit(call, queries, |key| Edit::PauseFlow(key, Some(pause))).await,
    }
}

fn refuse_pattern(name: &str) -> Result<(), ApiError> {
    if is_pattern(name) {
        return Err(ApiError::malformed(
            "a pattern cannot be paused: name one of its flows, or their target",
        ));
    }
    Ok(())
}

fn check_end_of_pause(until: Timestamp, now_ms: u64) -> Result<(), ApiError> {
    if until.as_millis() <= now_ms {
        let now = Timestamp::from_millis(now_ms);
        return Err(ApiError::new(
            Code::Past,
            format!("`until` is in the past: it is now {now}"),
        ));
    }
    if until.as_millis() - now_ms > PAUSE_DAYS_MAX * 24 * 3_600_000 {
        return Err(must_be("until", format!("at most {PAUSE_DAYS_MAX} days from now")).into());
    }
    Ok(())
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
    Path(FlowName(name)): Path<FlowName>,
    caller: ResourceCaller,
    _: Option<JsonBytes<EmptyRequest>>,
) -> Result<Json<Flow>, ApiError> {
    refuse_pattern(&name)?;
    let call = caller.call(known(&api)?, api, name);
    let at_ms = call.api.clock.wall_ms();
    edit(call, Default::default(), |key| Edit::ResumeFlow(key, at_ms)).await
}

/// Makes the edit, and returns the flow as it is afterwards. A pause is urgent, so this does not read the newest directory first.
async fn edit(
    call: ResourceRequest,
    (query, write): (FlowWriteQuery, ResourceQuery),
    edit: impl FnOnce(String) -> Edit,
) -> Result<Json<Flow>, ApiError> {
    let (key, bytes) = (call.resource_key(), call.name.len());
    let is_imported = query.imported == Some(true) && !call.caller.is_limited_to_one_namespace();
    let is_new = !call.directory.flows.contains_key(&key) && !call.directory.timed_pauses.contains_key(&key);
    if bytes > FLOW_NAME_BYTES_MAX && !is_imported && is_new {
        let message = format!("the flow's name must be at most {FLOW_NAME_BYTES_MAX} bytes, not {bytes}");
        return Err(ApiError::malformed(message));
    }

    let edit = edit(call.resource_key());
    let holds_nothing_back = match &edit {
        Edit::PaceFlow(_, pace) => *pace == Pace::default(),
        other => matches!(other, Edit::ResumeFlow(..)),
    };
    if is_new && !holds_nothing_back && query.imported != Some(true) {
        refuse_bare_host(&call).await?;
    }

    let (expected, known) = (call.commit_or_dry_run(edit, &write).await?, known(&call.api)?);
    let after = if write.dry_run == Some(true) {
        &expected
    } else {
        &*known
    };
    Ok(Json(public(after, &key, call.api.clock.wall_ms())))
}

/// Refuses a name such as `api.example` unless a task has it as its `flow`, because it would not limit that host.
async fn refuse_bare_host(call: &ResourceRequest) -> Result<(), ApiError> {
    let name = &call.name;
    if !looks_like_host(name) {
        return Ok(());
    }

    let is_used = within(call.timeout(), has_task(call)).await;
    if is_used.ok_or_else(|| timed_out(call.timeout(), "could not read the flow's tasks", "retry"))?? {
        return Ok(());
    }
    Err(ApiError::malformed(format!(
        "no task has the flow {name:?}: for a target, add its scheme, as in https://{name} or http://{name}; for a \
         flow of this name, create one of its tasks first"
    )))
}

async fn has_task(call: &ResourceRequest) -> Result<bool, ApiError> {
    let filter = Filter {
        flow: Some(call.name.clone()),
        ..Filter::default()
    };
    let mut matching = Matching::new(call.caller.namespace.clone(), filter, None)?;
    while let Some(tasks) = matching.next(&call.api).await? {
        if !tasks.is_empty() {
            return Ok(true);
        }
        tokio::task::yield_now().await;
    }
    Ok(false)
}

fn public(directory: &Directory, key: &str, now_ms: u64) -> Flow {
    let pace = directory.flow_pace(key);

    let mut flow = Flow::default();
    parts_of(key).1.clone_into(&mut flow.name);
    flow.rate = pace.rate.map(|rate| rate.to_string());
    flow.concurrency = pace.concurrency;
    flow.pattern = directory.pattern_of(key).map(|pattern| parts_of(pattern).1.to_owned());
    flow.paused = directory.flow_pause(key, now_ms).map(|pause| FlowPause {
        at: Timestamp::from_millis(pause.at_ms),
        note: pause.note,
        until: directory.flow_pause_end_ms(key, now_ms).map(Timestamp::from_millis),
    });
    flow.owner = directory.owner(flow::FlowLimits::WORD, key).cloned();
    flow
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
