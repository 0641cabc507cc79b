//! `GET /v1/events`: what happens on this node, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};

use crate::auth::access::Caller;
use crate::http::{ApiError, Context, EventStream, NoStore, Operation, Query, READS, Routes};
use crate::v1::writes::task_id;
use crate::{ApiState, Shared};
use xcron_core::form::show;
use xcron_runtime::events::Event as Occurrence;
use xcron_types::events::{
    Event, EventType, EventsQuery, FireEvent, LeaderEvent, LostEvent, NodeChange, NodeEvent, TickEvent,
};
use xcron_types::id::{Namespace, NodeHex, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;

/// A comment is sent after this time without an event, so that both sides notice a lost connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const DEFAULT_TYPES: [EventType; 3] = [EventType::Fire, EventType::Leader, EventType::Node];
/// The interval of `tick` and `activity`.
const PERIOD: Duration = Duration::from_secs(1);
/// The seconds that an `activity` repeats from the previous one, because a node may report them late.
const REPEATED_SECS: u64 = 3;

pub(super) fn routes() -> Routes {
    Routes::default().route(&EVENTS, events)
}

static EVENTS: Operation = Operation {
    id: "events",
    summary: "Stream the events of this node",
    description: "Server-sent events, until either side closes the connection. `fire`: a run ended in a group that this node leads; \
                  it has the fields of an outcome. To see every run, subscribe to every node. `leader`: the node gained or lost \
                  the leadership of a group. `node`: another node came or went. `lost`: the client read too slowly, and `count` \
                  events were dropped. On request, every second: `tick` with the node's time, and `activity`, which is \
                  `GET /v1/activity` with only the latest `seconds` and the newest of `changes`. A token that is restricted to \
                  one namespace gets only `fire`, `lost` and `tick`.",
    problems: &[READS],
    ..Operation::get("/v1/events")
};

/// The events that a client wants.
struct Subscription {
    namespace: Namespace,
    task: Option<TaskId>,
    labels: Vec<(String, String)>,
    types: Vec<EventType>,
}

async fn events(
    State(api): Shared,
    context: Context,
    caller: Caller,
    namespace: Namespace,
    Query(query): Query<EventsQuery>,
) -> Result<NoStore<EventStream>, ApiError> {
    let (filter, sees_cluster) = (Subscription::new(namespace, query)?, caller.namespace.is_none());
    if !sees_cluster && filter.wants(EventType::Activity) {
        let message = "`activity` covers the whole cluster, and the token is restricted to one namespace";
        return Err(ApiError::new(Code::NotAllowed, message));
    }
    // The first comment flushes the response headers.
    let frames = stream::iter([": listening\n\n".to_owned()]).chain(frames(&api, filter, sees_cluster));
    let frames = frames.take_until(async move { context.stopped().await });
    Ok(NoStore(EventStream(Body::from_stream(frames.map(Ok::<_, Infallible>)))))
}

/// The wanted events. Each kind has a stream of its own, so that a slow peer delays no tick.
fn frames(api: &Arc<ApiState>, filter: Subscription, sees_cluster: bool) -> SelectAll<BoxStream<'static, String>> {
    let mut all = SelectAll::new();
    if filter.wants(EventType::Tick) {
        let ticks = stream::unfold((api.clone(), Duration::ZERO), async |(api, pause)| {
            sleep(pause).await;
            let at = Timestamp::from_millis(api.clock.wall_ms());
            Some((frame(&Event::Tick(TickEvent { at })), (api, PERIOD)))
        });
        all.push(ticks.boxed());
    }
    if filter.wants(EventType::Activity) {
        let activities = stream::unfold((api.clone(), None), async |(api, sent_secs): (_, Option<u64>)| {
            sleep(sent_secs.map_or(Duration::ZERO, |_| PERIOD)).await;
            let mut activity = api.cluster.observe().await.activity.clone();
            let newest_secs = activity.seconds.last().map_or(0, |second| second.from_secs);
            let known_secs = sent_secs.unwrap_or(0).min(newest_secs);
            activity
                .seconds
                .retain(|second| second.from_secs + REPEATED_SECS > known_secs);
            activity.changes.truncate(1);
            Some((frame(&Event::Activity(Box::new(activity))), (api, Some(newest_secs))))
        });
        all.push(activities.boxed());
    }
    // Every run wakes every listener, so only clients that want these events listen.
    if DEFAULT_TYPES.into_iter().any(|kind| filter.wants(kind)) {
        let events = api.events.listen_to(filter.namespace.clone(), sees_cluster);
        let events = stream::unfold((events, filter), async |(mut events, filter)| {
            Some((next(&mut events, &filter).await?, (events, filter)))
        });
        all.push(events.boxed());
    }
    all
}

/// The next frame for the client. `None`: there are no more events.
async fn next(events: &mut Receiver<Arc<Occurrence>>, filter: &Subscription) -> Option<String> {
    let next = async {
        loop {
            match events.recv().await {
                Ok(event) if filter.matches(&event) => return Some(frame(&event_of(&event))),
                Ok(_) => {}
                Err(RecvError::Lagged(count)) => return Some(frame(&Event::Lost(LostEvent { count }))),
                Err(RecvError::Closed) => return None,
            }
        }
    };
    let idle = |_| Some(": nothing new\n\n".to_owned());
    timeout(KEEP_ALIVE, next).await.unwrap_or_else(idle)
}

fn event_of(occurrence: &Occurrence) -> Event {
    match occurrence {
        Occurrence::Fire { task, labels, outcome } => Event::Fire(FireEvent {
            task: task.id().to_owned(),
            namespace: task.namespace().to_owned(),
            labels: labels.iter().cloned().collect(),
            outcome: show::outcome(outcome, task.key()),
        }),
        Occurrence::Leader { group, generation } => Event::Leader(LeaderEvent {
            generation: *generation,
            group: group.0,
            leads: generation.is_some(),
        }),
        Occurrence::Node { node, change } => Event::Node(NodeEvent {
            change: change.parse().unwrap_or(NodeChange::Unknown),
            node: NodeHex(*node).to_string(),
        }),
    }
}

/// One event. Compact JSON has no line breaks.
fn frame(event: &Event) -> String {
    let data = serde_json::to_string(event).expect("plain structs always encode");
    format!("event: {}\ndata: {data}\n\n", event.name())
}

impl Subscription {
    fn new(namespace: Namespace, EventsQuery { task, label, types }: EventsQuery) -> Result<Self, ApiError> {
        Ok(Self {
            task: task.map(|id| task_id("task", &id, &namespace)).transpose()?,
            labels: label.into_iter().map(|label| (label.name, label.value)).collect(),
            types: if types.is_empty() { DEFAULT_TYPES.into() } else { types },
            namespace,
        })
    }

    fn wants(&self, kind: EventType) -> bool {
        self.types.contains(&kind)
    }

    fn matches(&self, event: &Occurrence) -> bool {
        match event {
            Occurrence::Fire { task, labels, .. } => {
                self.wants(EventType::Fire)
                    && self.task.as_ref().is_none_or(|wanted| wanted == task)
                    && self.labels.iter().all(|wanted| labels.contains(wanted))
            }
            _ if self.task.is_some() || !self.labels.is_empty() => false,
            Occurrence::Leader { .. } => self.wants(EventType::Leader),
            Occurrence::Node { .. } => self.wants(EventType::Node),
        }
    }
}
