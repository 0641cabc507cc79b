//! `GET /v1/events`: what happens on this node, as server-sent events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use serde::Serialize;
use serde_json::json;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};

use crate::ApiState;
use crate::auth::access::Identified;
use crate::compat::request;
use crate::http::call::namespace;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::openapi::{Answer, Call, LABEL, NAMESPACE, Parameter, READS};
use crate::v1::paging::{label, malformed, parameters};
use crate::v1::{Shared, answer};
use xcron_core::form::OutcomeForm;
use xcron_core::form::table::FieldKind;
use xcron_core::form::task::ID;
use xcron_runtime::events::Event;
use xcron_types::id::{Namespace, NodeHex, TaskId};
use xcron_types::instant::rfc3339_ms;

/// A comment is sent after this time without an event, so that both sides notice a lost connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const EVENT_STREAM: &str = "text/event-stream";
/// The events that a client gets without asking, and those that come once a second.
const USUAL_TYPES: [&str; 3] = ["fire", "leader", "node"];
const PERIODIC_TYPES: [&str; 2] = ["tick", "activity"];
const PERIOD: Duration = Duration::from_secs(1);
/// Seconds that an `activity` repeats from the one before: a node may have told of them late.
const REPEATED_SECS: u64 = 3;

pub(super) static EVENTS: Call = Call {
    id: "events",
    title: "Tells what happens on this node, as it happens",
    about: "Server-sent events. `fire`: a fire of a group that this node leads has ended, with the fields of an outcome. `leader`: the node \
            leads a group, or no longer. `node`: another node comes or goes. `lost`: so many events were dropped, because they were read \
            too slowly. To see all fires, ask every node. On request, every second: `tick`, the time of the node, and `activity`, \
            as `GET /v1/activity` with the latest `seconds` and the newest of `changes`. A token of one namespace gets neither \
            `leader` nor `node`.",
    parameters: &[
        NAMESPACE,
        Parameter::query("task", ID, "Only the fires of this task", "clearing"),
        LABEL,
        Parameter::query(
            "type",
            FieldKind::List(&FieldKind::Choice(types)),
            "The events to send. Default: `fire`, `leader` and `node`",
            "tick",
        ),
    ],
    answers: &[Answer::text(
        EVENT_STREAM,
        "Events, until one side closes the connection",
    )],
    problems: &[READS],
    ..Call::get("/v1/events")
};

/// Which events a client wants.
#[derive(Default)]
struct Filter {
    namespace: Namespace,
    task: Option<TaskId>,
    labels: Vec<(String, String)>,
    types: Vec<String>,
}

#[derive(Serialize)]
struct FireFields<'a> {
    task: &'a str,
    namespace: &'a str,
    labels: BTreeMap<&'a str, &'a str>,
    #[serde(flatten)]
    outcome: OutcomeForm,
}

/// `GET /v1/events`.
pub(super) async fn events(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let filter = Filter::read(request.uri().query().unwrap_or_default());
    let caller = request.extensions().get::<Identified>();
    let is_confined = !matches!(caller, Some(Identified(Ok(caller))) if caller.namespace.is_none());
    drop(request);
    answer(&api, &EVENTS, async {
        let filter = filter?;
        if is_confined && filter.wants("activity") {
            let message = "the token is for one namespace alone, and `activity` is about the whole cluster";
            return Err(ApiError::new(Kind::NotAllowed, message));
        }
        // The first comment sends the head of the answer at once.
        let texts = stream::iter([": listening\n\n".to_owned()]).chain(texts(&api, filter, !is_confined));
        let texts = texts.take_until(async move { context.stopped().await });
        let mut response = Response::new(Body::from_stream(texts.map(Ok::<_, Infallible>)));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    })
    .await
}

fn types() -> Vec<&'static str> {
    [USUAL_TYPES.as_slice(), &PERIODIC_TYPES].concat()
}

/// The wanted events. Each kind has a stream of its own, so that a slow peer delays no tick.
fn texts(api: &Arc<ApiState>, filter: Filter, sees_cluster: bool) -> SelectAll<BoxStream<'static, String>> {
    let mut all = SelectAll::new();
    if filter.wants("tick") {
        let ticks = stream::unfold((api.clone(), Duration::ZERO), async |(api, pause)| {
            sleep(pause).await;
            Some((
                frame("tick", &json!({"at": rfc3339_ms(api.clock.wall_ms())})),
                (api, PERIOD),
            ))
        });
        all.push(ticks.boxed());
    }
    if filter.wants("activity") {
        let activities = stream::unfold((api.clone(), None), async |(api, sent_secs): (_, Option<u64>)| {
            sleep(sent_secs.map_or(Duration::ZERO, |_| PERIOD)).await;
            let mut activity = api.cluster.observe().await.activity.clone();
            let newest_secs = activity.seconds.last().map_or(0, |second| second.from_secs);
            let known_secs = sent_secs.unwrap_or(0).min(newest_secs);
            activity
                .seconds
                .retain(|second| second.from_secs + REPEATED_SECS > known_secs);
            activity.changes.truncate(1);
            Some((frame("activity", &activity), (api, Some(newest_secs))))
        });
        all.push(activities.boxed());
    }
    // Every fire wakes every listener, so only those listen who want to.
    if USUAL_TYPES.iter().any(|name| filter.wants(name)) {
        let events = api.events.listen_to(filter.namespace.clone(), sees_cluster);
        let events = stream::unfold((events, filter), async |(mut events, filter)| {
            Some((next(&mut events, &filter).await?, (events, filter)))
        });
        all.push(events.boxed());
    }
    all
}

/// The next text for the client. `None`: there are no more events.
async fn next(events: &mut Receiver<Arc<Event>>, filter: &Filter) -> Option<String> {
    let next = async {
        loop {
            match events.recv().await {
                Ok(event) if filter.matches(&event) => return Some(text(&event)),
                Ok(_) => {}
                Err(RecvError::Lagged(count)) => return Some(frame("lost", &json!({"count": count}))),
                Err(RecvError::Closed) => return None,
            }
        }
    };
    let idle = |_| Some(": nothing new\n\n".to_owned());
    timeout(KEEP_ALIVE, next).await.unwrap_or_else(idle)
}

fn text(event: &Event) -> String {
    match event {
        Event::Fire {
            task,
            labels,
            outcome: ended,
        } => {
            let fire = FireFields {
                task: task.id(),
                namespace: task.namespace(),
                labels: labels
                    .iter()
                    .map(|(name, value)| (name.as_str(), value.as_str()))
                    .collect(),
                outcome: OutcomeForm::new(ended, task.key()),
            };
            frame("fire", &fire)
        }
        Event::Leader { group, generation } => {
            let leads = generation.is_some();
            frame(
                "leader",
                &json!({"group": group.0, "leads": leads, "generation": generation}),
            )
        }
        Event::Node { node, change } => frame("node", &json!({"node": NodeHex(*node).to_string(), "change": change})),
    }
}

/// One event. JSON has no line breaks outside of texts, and none in them.
fn frame(name: &str, data: &impl Serialize) -> String {
    let data = serde_json::to_string(data).expect("plain structs always encode");
    format!("event: {name}\ndata: {data}\n\n")
}

impl Filter {
    fn read(query: &str) -> Result<Self, ApiError> {
        let mut filter = Self {
            namespace: namespace(query)?,
            ..Self::default()
        };
        for (name, value) in parameters(query, &EVENTS)? {
            match name.as_str() {
                "task" => filter.task = Some(request::task_id(&value, "task")?.within(&filter.namespace)),
                "label" => filter.labels.push(label(&value)?),
                "type" if types().contains(&value.as_str()) => filter.types.push(value),
                "type" => return Err(malformed(format!("`type` is {value:?}: give one of {:?}", types()))),
                _ => {}
            }
        }
        if filter.types.is_empty() {
            filter.types = USUAL_TYPES.map(str::to_owned).into();
        }
        Ok(filter)
    }

    fn wants(&self, name: &str) -> bool {
        self.types.iter().any(|wanted| wanted == name)
    }

    fn matches(&self, event: &Event) -> bool {
        match event {
            Event::Fire { task, labels, .. } => {
                self.wants("fire")
                    && self.task.as_ref().is_none_or(|wanted| wanted == task)
                    && self.labels.iter().all(|wanted| labels.contains(wanted))
            }
            _ if self.task.is_some() || !self.labels.is_empty() => false,
            Event::Leader { .. } => self.wants("leader"),
            Event::Node { .. } => self.wants("node"),
        }
    }
}
