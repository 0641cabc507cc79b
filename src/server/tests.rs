//! Tests of the API in one process, on fake tasks: codes, order of checks, bytes, envelope, routes.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::request::Builder;
use axum::middleware::map_request;
use axum::response::Response;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderMap};
use hyper::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;
use tower_service::Service;

use super::{ApiState, Metrics, app};
use crate::auth::access::{Caller, Identified};
use xcron_cluster::admin::activity::{Observation, Observer};
use xcron_cluster::admin::status::ClusterStatus;
use xcron_cluster::admin::{ClusterCalls, DrainError, Removable, RemoveError};
use xcron_cluster::peer::BoxFuture;
use xcron_cluster::router::{
    CallResult, Consistency, Cursor, DirectoryCalls, DueCursor, Failed, Failures, Fires, NotDone, Outlook, Page, Tasks,
    Upcoming,
};
use xcron_core::access::{Scope, Token, TokenDigest};
use xcron_core::apply::View;
use xcron_core::directory::{Directory, Edit};
use xcron_core::history::KnownRules;
use xcron_core::intent::{
    Decision, Intent, Moment, Rejection, Request as Write, Sends, Undecided, Written, decide_with,
};
use xcron_core::secondary_index::{self, FoundBy, IndexTerm, index_terms_of};
use xcron_core::task::{Definition, Task, TaskState, TaskView};
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::events::Events;
use xcron_runtime::readiness::Readiness;
use xcron_types::id::TaskKey;
use xcron_types::id::{DEFAULT, Namespace, TaskId};

mod access;
mod answers;
mod channels;
mod cluster;
mod codes;
mod deliveries;
mod doc;
mod dry_run;
mod events;
mod explain;
mod export;
mod failed;
mod fires;
mod forecast;
mod jobs;
mod list;
mod namespaces;
mod openapi;
mod pages;
mod repeat;
mod routes;
mod runs;
mod secrets;
mod v1;

mod long {
    mod corpus;
}

/// 2026-03-01T00:00:00.500Z: half a second after a full second, so that rounding shows.
pub(crate) const NOW_MS: u64 = 1_772_323_200_500;
pub(crate) const NOW_SECONDS: u64 = NOW_MS / 1_000;

#[derive(Debug)]
struct FixedClock(u64);

impl Clock for FixedClock {
    fn wall_ms(&self) -> u64 {
        self.0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// Each request gets other bytes.
#[derive(Debug, Default)]
struct CountingEntropy(Mutex<u8>);

impl Entropy for CountingEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        let mut count = self.0.lock();
        *count = count.wrapping_add(1);
        bytes.fill(*count);
    }
}

/// What the handlers have done with the fake tasks.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) events: Events,
    /// The writes that changed something, without repeated ones.
    pub(crate) written: Mutex<Vec<Write>>,
    pub(crate) asked: Mutex<Vec<(TaskId, Consistency)>>,
    /// What lists read instead of all tasks.
    pub(crate) found_by: Mutex<Vec<FoundBy>>,
}

impl Seen {
    /// How often each call was answered with each code, in order of their names.
    pub(crate) fn answered(&self) -> Vec<String> {
        self.metrics.answers.series()
    }

    /// The definition of the only write, a create or a put.
    pub(crate) fn definition(&self) -> Definition {
        match &self.written.lock()[..] {
            [
                Write {
                    intent: Intent::Create(definition) | Intent::Put(definition, _),
                    ..
                },
            ] => definition.clone(),
            other => panic!("{other:?}"),
        }
    }
}

/// One task or none. Writes are decided as a leader decides them, or fail as the test sets it.
#[derive(Default)]
pub(crate) struct FakeTasks {
    pub(crate) failed: Option<Failed>,
    pub(crate) view: Option<TaskView>,
    /// The tasks of each group.
    pub(crate) pages: Vec<Vec<TaskView>>,
    /// How far the clock is after [`NOW_MS`].
    pub(crate) later_ms: u64,
    /// Never answer.
    pub(crate) silent: bool,
    /// The pause for each item of a batch.
    pub(crate) pause: Duration,
    /// Panic in the handler.
    pub(crate) broken: bool,
    pub(crate) seen: Arc<Seen>,
}

impl View for FakeTasks {
    type Error = std::convert::Infallible;

    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Self::Error> {
        let view = self.view.as_ref().filter(|view| view.task.id.key() == key);
        Ok(view.map(|view| view.state.clone()))
    }

    fn task(&self, key: TaskKey) -> Result<Option<Task>, Self::Error> {
        let view = self.view.as_ref().filter(|view| view.task.id.key() == key);
        Ok(view.map(|view| view.task.clone()))
    }

    fn known_rules(&self) -> Option<&KnownRules> {
        Some(KnownRules::current())
    }
}

impl Tasks for FakeTasks {
    fn write(&self, request: Write) -> BoxFuture<'_, CallResult<Written>> {
        Box::pin(async move {
            assert!(!self.broken, "a panic in a handler, as the test wants");
            if self.silent {
                std::future::pending::<()>().await;
            }
            if let Some(failed) = &self.failed {
                return Err(failed.clone());
            }
            let moment = Moment {
                now_ms: NOW_MS + self.later_ms,
                retention_ms: 1,
            };
            match decide_with(&request, self, moment, Sends::unknown(0)) {
                Ok(Decision::Already(written)) => Ok(written),
                Ok(Decision::Propose(_, written)) => {
                    // Tests of revisions check the editor.
                    let intent = match request.intent {
                        Intent::By(edit, _) => *edit,
                        intent => intent,
                    };
                    self.seen.written.lock().push(Write { intent, ..request });
                    Ok(written)
                }
                Err(Undecided::Rejected(rejection)) => Err(Failed::Rejected(rejection)),
                Err(other) => panic!("{other:?}"),
            }
        })
    }

    fn write_all<'r>(&'r self, requests: &'r [Write]) -> BoxFuture<'r, Vec<CallResult<Written>>> {
        Box::pin(join_all(requests.iter().map(|request| self.write(request.clone()))))
    }

    fn pause_per_write(&self) -> Duration {
        self.pause
    }

    fn read(&self, id: TaskId, consistency: Consistency) -> BoxFuture<'_, CallResult<TaskView>> {
        self.seen.asked.lock().push((id, consistency));
        let missing = || self.failed.clone().unwrap_or(Failed::Rejected(Rejection::NotFound));
        let found = self.view.clone().ok_or_else(missing);
        Box::pin(async move { found })
    }

    fn stored_state(&self, _: TaskId) -> BoxFuture<'_, CallResult<Option<TaskState>>> {
        Box::pin(async { Ok(self.view.as_ref().map(|view| view.state.clone())) })
    }

    fn group_count(&self) -> u16 {
        self.pages.len().max(1).try_into().expect("a few")
    }

    fn page(&self, from: Cursor, _: Consistency) -> BoxFuture<'_, CallResult<Page>> {
        let answer = self
            .failed
            .clone()
            .map_or_else(|| Ok(export::page(&self.pages, &from)), Err);
        Box::pin(async move { answer })
    }

    fn page_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        index_term: Option<IndexTerm>,
        from: Cursor,
        consistency: Consistency,
    ) -> BoxFuture<'r, CallResult<Page>> {
        let of_namespace =
            (namespace.as_str() != DEFAULT).then(|| IndexTerm::Label(secondary_index::namespace(namespace.as_str())));
        match index_term.or(of_namespace) {
            Some(index_term) if consistency == Consistency::Stale => self.find(FoundBy::IndexTerm(index_term), from),
            _ => Tasks::page(self, from, consistency),
        }
    }

    fn find(&self, index: FoundBy, from: Cursor) -> BoxFuture<'_, CallResult<Page>> {
        self.seen.found_by.lock().push(index.clone());
        let index_term = match index {
            FoundBy::IndexTerm(index_term) => index_term,
            FoundBy::Ids(start) => {
                let page = list::with_ids(&self.pages, &start, &from);
                return Box::pin(async move { Ok(page) });
            }
        };
        let found = Tasks::page(self, from, Consistency::Stale);
        Box::pin(async move {
            let mut page = found.await?;
            page.tasks
                .retain(|view| index_terms_of(&view.state).any(|own| own == index_term));
            Ok(page)
        })
    }

    fn fires(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<Fires>> {
        let missing = || self.failed.clone().unwrap_or(Failed::Rejected(Rejection::NotFound));
        let own = self.view.as_ref().filter(|view| view.task.id == id);
        let found = own.map(|_| fires::fires(before, limit)).ok_or_else(missing);
        Box::pin(async move { found })
    }

    fn failures(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Failures> {
        let answer = failed::failures(&self.pages, (from, before_ms), limit);
        Box::pin(async move { answer })
    }

    fn next_dues(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Upcoming> {
        let answer = list::next_dues(&self.pages, (from, before_ms), limit);
        Box::pin(async move { answer })
    }

    fn backup(
        &self,
        _: xcron_types::id::GroupId,
        _: Option<xcron_cluster::router::BackupCursor>,
    ) -> BoxFuture<'_, CallResult<Option<xcron_cluster::router::BackupPage>>> {
        Box::pin(async { Ok(Some(("part".into(), None))) })
    }

    fn pending_of(&self, _: &str) -> Option<u64> {
        Some(3)
    }

    fn count_runs(
        &self,
        _: Option<xcron_types::id::Namespace>,
        _: xcron_core::forecast::exact::CountedMinutes,
    ) -> BoxFuture<'_, Outlook> {
        Box::pin(async { forecast::outlook() })
    }

    fn forecast(&self, _: u64) -> BoxFuture<'_, Outlook> {
        Box::pin(async { forecast::outlook() })
    }
}

/// Tasks whose group has no leader.
pub(crate) fn unavailable() -> FakeTasks {
    failing(Failed::NotDone(NotDone::Unavailable("no leader".to_owned())))
}

pub(crate) fn failing(failed: Failed) -> FakeTasks {
    FakeTasks {
        failed: Some(failed),
        ..FakeTasks::default()
    }
}

pub(crate) fn has(view: TaskView) -> FakeTasks {
    FakeTasks {
        view: Some(view),
        ..FakeTasks::default()
    }
}

/// A cluster of one node, which may be drained. The id of any other node decides the error.
struct FakeCluster {
    /// The clock jump that waits to be accepted, in milliseconds.
    held_ms: Mutex<Option<i64>>,
}

impl ClusterCalls for FakeCluster {
    fn id(&self) -> u128 {
        0xc0
    }

    fn status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(async {
            let mut status = ClusterStatus::default();
            status.cluster = "c".repeat(32);
            status.copies_wanted = 3;
            status
        })
    }

    fn observe(&self) -> BoxFuture<'_, Arc<Observation>> {
        Box::pin(async { Arc::new(Observer::default().observe(NOW_MS, self.status().await, [].into())) })
    }

    fn verify(&self, run: u64) -> BoxFuture<'_, xcron_cluster::admin::verify::Verification> {
        Box::pin(std::future::ready(xcron_cluster::admin::verify::Verification {
            run: format!("{run:016x}"),
            ..Default::default()
        }))
    }

    fn accept_clock(&self) -> Option<i64> {
        self.held_ms.lock().take()
    }

    fn removable(&self, node: String) -> BoxFuture<'_, Result<Removable, RemoveError>> {
        Box::pin(async move {
            match node.as_str() {
                "a" => Ok(Removable {
                    node: 0xa,
                    warning: None,
                }),
                "alive" => Err(RemoveError::Alive(node)),
                _ => Err(RemoveError::NotFound(node)),
            }
        })
    }

    fn wanted_replicas(&self) -> usize {
        3
    }

    fn drain(&self, node: String) -> BoxFuture<'_, Result<(), DrainError>> {
        Box::pin(async move {
            match node.as_str() {
                "a" => Ok(()),
                "alone" => Err(DrainError::Alone),
                "silent" => Err(DrainError::NoAnswer {
                    node,
                    what: "not sent".into(),
                }),
                _ => Err(DrainError::NotFound(node)),
            }
        })
    }
}

/// Accepts every edit except seven replicas.
struct FakeDirectory;

impl DirectoryCalls for FakeDirectory {
    fn edit(&self, edit: Edit) -> BoxFuture<'_, CallResult<()>> {
        let answer = match edit {
            Edit::Replicas(Some(7)) => Err(Failed::NotDone(NotDone::Unavailable("no leader".to_owned()))),
            Edit::AddToken(name, _) if name == "taken" => Err(Failed::Rejected(Rejection::Taken)),
            _ => Ok(()),
        };
        Box::pin(async move { answer })
    }

    fn known(&self) -> Option<Arc<Directory>> {
        let token = Token {
            digest: TokenDigest::of("xcron_deploy"),
            scope: Scope::Write,
            namespace: Some("billing".to_owned()),
            created_ms: NOW_MS,
            expire_ms: None,
        };
        Some(Arc::new(Directory {
            revision: 1,
            tokens: [("deploy".to_owned(), token)].into(),
            ..channels::directory()
        }))
    }

    fn is_confirmed(&self) -> bool {
        true
    }
}

pub(crate) use deliveries::FakeTarget;

/// The API on `tasks`, and the sender of its readiness.
pub(crate) fn app_with(tasks: FakeTasks) -> (Router, watch::Sender<Readiness>) {
    let (readiness, seen) = watch::channel(Readiness::Starting);
    let metrics = tasks.seen.metrics.clone();
    let events = tasks.seen.events.clone();
    let now_ms = NOW_MS + tasks.later_ms;
    let state = ApiState {
        health: Arc::new(deliveries::NoWork),
        continuity: Arc::new(jobs::Quiet),
        risk_monitor: Arc::default(),
        tasks: Arc::new(tasks),
        directory: Arc::new(FakeDirectory),
        alerts: Arc::new(deliveries::FakeAlerts),
        calendars: Arc::new(deliveries::FakeAlerts),
        test_clock: None,
        channels: channels::parts(),
        cluster: Arc::new(FakeCluster {
            held_ms: Mutex::new(Some(2_592_000_000)),
        }),
        operations: Arc::default(),
        forecast: Arc::default(),
        jobs: jobs::fake(),
        test_calls: Arc::new(crate::TestCalls::new(Arc::new(deliveries::FakeTarget))),
        runs: Arc::new(runs::FakeRuns),
        signing_secrets: Arc::new(|namespace, name| Some(vec![format!("whsec_{namespace}/{name}")])),
        clock: Arc::new(FixedClock(now_ms)),
        entropy: Arc::new(CountingEntropy::default()),
        secret: xcron_runtime::secret::ClusterSecret::parse("the secret of these tests").expect("long enough"),
        node_readiness: seen.clone(),
        readiness: seen,
        metrics_text: Arc::new(|| "xcron_up 1\n# EOF\n".to_owned()),
        metrics,
        events,
        audit: super::Audit::default(),
        batches: Arc::default(),
        pace: Arc::default(),
        busy_threads: Arc::default(),
        searches: xcron_runtime::searches::Searches::default(),
        requests_per_second: 0,
        flow_requests_max: 2_000,
    };
    (open(app(state)), readiness)
}

/// The API without a server, which identifies every caller.
pub(crate) fn open(app: Router) -> Router {
    let identify = async |mut request: Request<Body>| {
        let anybody = || Identified(Ok(Caller::anybody()));
        request.extensions_mut().get_or_insert_with(anybody);
        request
    };
    app.layer(map_request(identify))
}

/// A complete answer.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).expect("JSON")
    }

    pub(crate) fn code(&self) -> u64 {
        self.json()["code"].as_u64().expect("every envelope has a code")
    }

    pub(crate) fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends a request. The answer must be one that the description of the API has.
pub(crate) async fn send(app: &Router, request: Request<Body>) -> Answer {
    let (method, path) = (request.method().clone(), request.uri().to_string());
    let response: Response = app.clone().call(request).await.expect("infallible");
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.expect("a body").to_bytes();
    let text = if path.starts_with("/v1/backup/log") {
        String::from_utf8_lossy(&bytes).into_owned()
    } else {
        String::from_utf8(bytes.to_vec()).expect("UTF-8")
    };
    let answer = Answer {
        status: parts.status,
        headers: parts.headers,
        text,
    };
    openapi::check(&method, &path, &answer);
    answer
}

pub(crate) fn request(method: Method, path: &str) -> Builder {
    Request::builder().method(method).uri(path)
}

pub(crate) async fn post(app: &Router, call: &str, body: impl Into<Body>) -> Answer {
    let request = request(Method::POST, &format!("/xcron/{call}"))
        .body(body.into())
        .expect("a request");
    send(app, request).await
}

pub(crate) async fn get(app: &Router, path: &str) -> Answer {
    send(app, request(Method::GET, path).body(Body::empty()).expect("a request")).await
}

/// A createTask that succeeds.
pub(crate) fn good() -> Value {
    json!({"type": 1, "format": "*/5 * * * *", "callback": {"url": "http://127.0.0.1:9/hook", "body": {"n": 1}}})
}

/// [`good`] with the value at each pointer replaced. Null removes the field.
pub(crate) fn good_but(changes: &[(&str, Value)]) -> String {
    let mut value = good();
    for (pointer, new) in changes {
        let (parent, name) = pointer.rsplit_once('/').expect("a JSON pointer");
        value.pointer_mut(parent).expect("an object")[name] = new.clone();
    }
    value.to_string()
}

/// The answer to `body` as a createTask.
pub(crate) async fn create(body: impl Into<Body>) -> Answer {
    post(&app_with(FakeTasks::default()).0, "createTask", body).await
}
