//! `/v1/flows`: the limits of flows, and their pauses. `core/flow.rs` has their meaning.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;

use crate::auth::audit::Made;
use crate::auth::team::{edit_for, team};
use crate::compat::envelope::respond;
use crate::http::body::WholeBody;
use crate::http::call::{choice, namespace, read};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::problem::{self, codes};
use crate::http::routes::Routes;
use crate::openapi::{Answer, BODIES, Body, Call, NAMESPACE, Parameter};
use crate::v1::directory::known;
use crate::{ApiState, Shared};
use xcron_core::access::Scope;
use xcron_core::activity::{FLOW_RATE_SECS, FlowActivity};
use xcron_core::directory::Edit;
use xcron_core::flow::{FlowLimits, FlowPause, Pace, flow_key, parts_of};
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::{Invalid, malformed};
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::target::bare_target;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::{FLOW_NAME_BYTES_MAX, NOTE_CHARS_MAX};

/// Most callbacks of a flow at the same time that can be set.
const CONCURRENCY_MAX: u64 = 1_000_000;
const NAME: Parameter = Parameter::path(
    "name",
    FieldKind::Text(FLOW_NAME_BYTES_MAX),
    "The name that tasks have in `flow`. Or a target, as scheme, host and port: it has the tasks without a `flow`. Its slashes are \
     written `%2F`",
    "billing-api",
);
const WITH_ACTIVITY: Parameter = Parameter::query(
    "activity",
    FieldKind::Boolean,
    "With `true` each flow has its `activity`, and those without limits are listed too if they had callbacks lately",
    "true",
);
const IMPORTED: Parameter = Parameter::query(
    "imported",
    FieldKind::Boolean,
    "With `true` the name may be longer, as an export may have it. Only with a token for all namespaces",
    "false",
);
const LIMITS: Form = Form::new(
    "FlowLimits",
    &[
        FormField::new(
            "rate",
            FieldKind::Pattern("^[1-9][0-9]{0,5}/[smhd]$"),
            "Most callbacks in a second, minute, hour or day, evenly spread. Default: no limit",
        ),
        FormField::new(
            "concurrency",
            FieldKind::Integer(1, CONCURRENCY_MAX),
            "Most callbacks at the same time. Default: the settings of the nodes",
        ),
    ],
);
const PAUSE_FIELDS: Form = Form::new(
    "PauseFlow",
    &[FormField::new(
        "note",
        FieldKind::Text(NOTE_CHARS_MAX),
        "Why it is paused, for people",
    )],
);

static LIST: Call = Call {
    id: "flows",
    title: "Lists the flows with limits",
    parameters: &[NAMESPACE, WITH_ACTIVITY],
    problems: &[&[&codes::MALFORMED]],
    answers: &[Answer::json::<Listed<'_>>(200, "The flows, by name")],
    ..Call::get("/v1/flows")
};
static SHOW: Call = Call {
    id: "getFlow",
    title: "Shows the limits of a flow",
    about: "`GET /v1/tasks` with `flow` or `target` and `due_before` lists the tasks that wait for it.",
    parameters: &[NAME, NAMESPACE],
    answers: &[Answer::json::<Shown<'_>>(
        200,
        "Its limits. A flow without any is shown too",
    )],
    problems: &[&[&codes::MALFORMED]],
    ..Call::get("/v1/flows/{name}")
};
static PUT: Call = Call {
    id: "putFlow",
    title: "Sets the limits of a flow",
    about: "They hold in the whole cluster, from the next second on. A limit that is left out is removed.",
    parameters: &[NAME, NAMESPACE, IMPORTED],
    body: Some(Body::new(
        &LIMITS,
        &[r#"{"rate":"100/s","concurrency":20}"#, r#"{"rate":"10/m"}"#, "{}"],
    )),
    answers: &[Answer::json::<Shown<'_>>(200, "The new limits")],
    needs: Some(Scope::Operate),
    problems: EDITS,
    ..Call::new("PUT", "/v1/flows/{name}")
};
static PAUSE: Call = Call {
    id: "pauseFlow",
    title: "Pauses a flow",
    about: "No callback of it begins. Nothing is skipped: what is due waits, and begins when the flow is resumed.",
    parameters: &[NAME, NAMESPACE, IMPORTED],
    body: Some(Body {
        is_optional: true,
        ..Body::new(&PAUSE_FIELDS, &[r#"{"note":"the receiver is repaired"}"#])
    }),
    answers: &[Answer::json::<Shown<'_>>(200, "It is paused")],
    needs: Some(Scope::Operate),
    problems: EDITS,
    ..Call::post("/v1/flows/{name}/pause")
};
static RESUME: Call = Call {
    id: "resumeFlow",
    title: "Resumes a flow",
    parameters: &[NAME, NAMESPACE],
    answers: &[Answer::json::<Shown<'_>>(200, "Its callbacks begin again")],
    needs: Some(Scope::Operate),
    problems: EDITS,
    ..Call::post("/v1/flows/{name}/resume")
};
const EDITS: &[&[&codes::Code]] = &[BODIES, &[&codes::NAME_TAKEN, &codes::UNKNOWN]];

pub(crate) fn routes() -> Routes {
    Routes::default()
        .on(&LIST, list)
        .on(&SHOW, show)
        .on(&PUT, put)
        .on(&PAUSE, pause)
        .on(&RESUME, resume)
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Flows")]
struct Listed<'a> {
    flows: Vec<Shown<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Flow")]
struct Shown<'a> {
    name: &'a str,
    rate: Option<String>,
    concurrency: Option<u32>,
    paused: Option<ShownPause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    activity: Option<ShownActivity>,
}

/// What a flow does, in the whole cluster.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FlowActivity")]
struct ShownActivity {
    /// Attempts, over the last ten seconds.
    per_second: f64,
    in_flight: u64,
    /// Fires in its queues. From some hundred on, more may wait behind them.
    waiting: u64,
    /// `closed`: all is well. `slowed`: it gets fewer requests at a time, after 429, 503 or no answer. `open`: it does not answer, and
    /// gets only probes.
    breaker: &'static str,
    /// The latest attempt of some node has failed.
    failing: bool,
}

impl From<FlowActivity> for ShownActivity {
    fn from(flow: FlowActivity) -> Self {
        Self {
            per_second: f64::from(flow.attempts) / f64::from(FLOW_RATE_SECS),
            in_flight: flow.in_flight,
            waiting: flow.waiting,
            breaker: flow.breaker.name(),
            failing: flow.is_failing,
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FlowPause")]
struct ShownPause {
    at: String,
    note: String,
}

impl<'a> Shown<'a> {
    fn new(name: &'a str, limits: &FlowLimits) -> Self {
        Self {
            name,
            activity: None,
            rate: limits.pace.rate.map(|rate| rate.to_string()),
            concurrency: limits.pace.concurrency,
            paused: limits.pause.as_ref().map(|pause| ShownPause {
                at: rfc3339_ms(pause.at_ms),
                note: pause.note.clone(),
            }),
        }
    }
}

type Name = Result<Path<String>, PathRejection>;

/// Namespace, and name as the directory has it.
fn named(name: Name, query: &str) -> Result<(Namespace, String), ApiError> {
    let Path(name) = name.map_err(|error| malformed(format!("the name in the path: {error}")))?;
    let namespace = namespace(query)?;
    if !name.contains("://") {
        let id = TaskId::parse(&name).map_err(|error| malformed(format!("the name of a flow {error}")))?;
        return Ok((namespace, id.id().to_owned()));
    }
    let target = bare_target(&name).ok_or_else(|| {
        malformed(format!(
            "{name:?} is no target: give scheme, host and port alone, such as https://api.example:8443"
        ))
    })?;
    Ok((namespace, target))
}

fn json(value: &impl Serialize) -> Response {
    respond(
        StatusCode::OK,
        serde_json::to_vec(value).expect("plain structs always encode"),
    )
}

/// `GET /v1/flows`.
async fn list(State(api): Shared, uri: Uri) -> Response {
    let listed = listed(&api, uri.query().unwrap_or_default()).await;
    listed.unwrap_or_else(|error| problem::of(&error))
}

async fn listed(api: &ApiState, query: &str) -> Result<Response, ApiError> {
    let own = namespace(query)?;
    let observed = match choice(query, &WITH_ACTIVITY)? {
        Some("true") => Some(api.cluster.observe().await),
        _ => None,
    };
    let (directory, active) = (known(api)?, observed.as_ref().map(|observed| &observed.flows));
    let keys = directory
        .flows
        .keys()
        .chain(active.into_iter().flat_map(BTreeMap::keys));
    let keys: BTreeSet<&String> = keys.filter(|key| parts_of(key).0 == own.as_str()).collect();
    let flows = keys.into_iter().map(|key| Shown {
        activity: active.map(|active| active.get(key).copied().unwrap_or_default().into()),
        ..Shown::new(
            parts_of(key).1,
            directory.flows.get(key).unwrap_or(&FlowLimits::default()),
        )
    });
    Ok(json(&Listed { flows: flows.collect() }))
}

/// `GET /v1/flows/{name}`.
async fn show(State(api): Shared, name: Name, request: Request) -> Response {
    let found = named(name, request.uri().query().unwrap_or_default());
    found
        .and_then(|(namespace, name)| shown(&api, &namespace, &name))
        .unwrap_or_else(|error| problem::of(&error))
}

fn shown(api: &ApiState, namespace: &Namespace, name: &str) -> Result<Response, ApiError> {
    let directory = known(api)?;
    let limits = directory.flows.get(&flow_key(namespace, name));
    Ok(json(&Shown::new(name, limits.unwrap_or(&FlowLimits::default()))))
}

/// `PUT /v1/flows/{name}`.
async fn put(State(api): Shared, name: Name, request: Request) -> Response {
    change(&api, name, request, |key, body| Ok(Edit::PaceFlow(key, pace(body)?))).await
}

/// `POST /v1/flows/{name}/pause`.
async fn pause(State(api): Shared, name: Name, request: Request) -> Response {
    let at_ms = api.clock.wall_ms();
    change(&api, name, request, |key, body| {
        let fields = Fields::of_action(body, &PAUSE_FIELDS)?;
        let note = fields.text("note")?.unwrap_or_default().into_owned();
        if note.chars().count() > NOTE_CHARS_MAX {
            return Err(fields.must_be("note", &format!("a text of at most {NOTE_CHARS_MAX} characters")));
        }
        Ok(Edit::PauseFlow(key, Some(FlowPause { at_ms, note })))
    })
    .await
}

/// `POST /v1/flows/{name}/resume`.
async fn resume(State(api): Shared, name: Name, request: Request) -> Response {
    change(&api, name, request, |key, _| Ok(Edit::PauseFlow(key, None))).await
}

fn pace(body: &[u8]) -> Result<Pace, Invalid> {
    let fields = Fields::of_request(body, &LIMITS)?;
    let rate = fields.text("rate")?.map(|text| text.parse()).transpose();
    let rate = rate.map_err(|error: xcron_core::flow::NotARate| fields.must_be("rate", &error.to_string()))?;
    let concurrency = fields.integer("concurrency", 1..=CONCURRENCY_MAX)?;
    Ok(Pace {
        rate,
        concurrency: concurrency.and_then(|count| u32::try_from(count).ok()),
    })
}

/// Reads the request, changes the flow, and answers with what it is now.
async fn change(
    api: &ApiState,
    name: Name,
    request: Request,
    to_edit: impl FnOnce(String, &[u8]) -> Result<Edit, Invalid>,
) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let changed = async {
        let (team, query) = (team(&request), request.uri().query().unwrap_or_default());
        let (namespace, name) = named(name, query)?;
        let key = flow_key(&namespace, &name);
        let is_imported = choice(query, &IMPORTED)? == Some("true") && team.is_none();
        if name.len() > FLOW_NAME_BYTES_MAX && !is_imported && !known(api)?.flows.contains_key(&key) {
            let bytes = name.len();
            return Err(malformed(format!(
                "the name of a flow may have {FLOW_NAME_BYTES_MAX} bytes, and this one has {bytes}"
            ))
            .into());
        }
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let wanted = to_edit(key, &bytes)?;
        let full = "as many flows have limits as can: remove those of another one";
        let made = match &wanted {
            Edit::PaceFlow(_, pace) => {
                let rate = pace.rate.map(|rate| rate.to_string());
                Some(Made(
                    format!(
                        "limits {}",
                        serde_json::json!({"rate": rate, "concurrency": pace.concurrency})
                    )
                    .into(),
                ))
            }
            _ => None,
        };
        edit_for(api, team.as_ref(), context.limit, wanted, full).await?;
        shown(api, &namespace, &name).map(|answer| match made {
            Some(made) => made.on(answer),
            None => answer,
        })
    };
    changed.await.unwrap_or_else(|error| problem::of(&error))
}
