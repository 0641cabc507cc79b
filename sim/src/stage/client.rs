//! A client of the API. It sends HTTP requests over the simulated network, and records each call and its result.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::response::Parts;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::time::timeout;
use xcron_testkit::linear;
use xcron_types::instant::{instant_ms, rfc3339_ms};

use crate::history::runs::WATCHED;
use crate::history::{Call, CallResult, Op, Rules, START_WALL_MS, ShownTask, Task, When};
use crate::host::API_PORT;
use crate::net::{self, Net};
use crate::stage::Stage;

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(6);
/// The code for "not stored" and for "unknown". Only the message tells them apart.
const UNAVAILABLE: u64 = 1004;
/// Numbers of the clients' hosts begin after those of the nodes.
const FIRST_HOST: usize = 100;

/// A client, which makes one call at a time.
pub struct Client {
    pub(super) stage: Stage,
    net: Net,
    pub(super) number: usize,
    node: usize,
    connection: Option<SendRequest<Full<Bytes>>>,
    /// The token of its requests.
    pub token: Option<String>,
    /// The `Idempotency-Key` of its next request.
    pub idempotency_key: Option<String>,
    /// Whether its updates state `overdue_after`. Otherwise the node first reads the task, to keep that field.
    pub knows_later_fields: bool,
}

impl Stage {
    /// A client of node `node`. Each number may be used once.
    pub fn client(&self, number: usize, node: usize) -> Client {
        Client {
            stage: self.clone(),
            net: self.net.join(FIRST_HOST + number),
            number,
            node,
            connection: None,
            token: None,
            idempotency_key: None,
            knows_later_fields: false,
        }
    }
}

impl Client {
    /// Another client on the same machine.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            stage: self.stage.clone(),
            net: self.net.clone(),
            connection: None,
            token: None,
            idempotency_key: None,
            ..*self
        }
    }

    /// Switches to another node.
    pub fn turn_to(&mut self, node: usize) {
        if node != self.node {
            self.connection = None;
        }
        self.node = node;
    }

    /// The next call makes a new connection.
    pub fn hang_up(&mut self) {
        self.connection = None;
    }

    /// Makes a call.
    pub async fn call(&mut self, call: Call) -> CallResult {
        let from_us = self.stage.now_us();
        let answer = timeout(PATIENCE, self.ask(&call)).await.unwrap_or_else(|_| {
            self.connection = None;
            None
        });
        let result = answer
            .as_ref()
            .map_or(CallResult::Unknown, |answer| read(&call, answer));
        if let (Call::Delete(task), CallResult::Done, Some(answer)) = (&call, &result, &answer) {
            self.record_deletion(task, from_us, answer);
        }
        self.record(call, from_us, result.clone());
        result
    }

    /// Sends a call again that must have no further effect. It is not recorded.
    pub async fn repeat(&mut self, call: &Call) {
        let (method, path, body) = request(call);
        self.ask_for(method, &path, body).await;
    }

    /// Notes a call that ends now.
    pub(super) fn record(&self, call: Call, from_us: u64, result: CallResult) {
        tracing::debug!(client = self.number, node = self.node, ?call, ?result, "call");
        self.stage.recorder.lock().ops.push(Op {
            client: self.number,
            node: self.node,
            call,
            from_us,
            to_us: self.stage.now_us(),
            result,
        });
    }

    /// `POST /xcron/createTask`.
    pub async fn create(&mut self, task: Task) -> CallResult {
        self.call(Call::Create(task)).await
    }

    /// `POST /v1/tasks:batch`: one call for all tasks, and a recorded create for each.
    pub async fn create_all(&mut self, tasks: Vec<Task>) {
        let from_us = self.stage.now_us();
        let items: Vec<String> = tasks.iter().map(with_id).collect();
        let body = format!("[{}]", items.join(","));
        let answer = self.ask_for(Method::POST, "/v1/tasks:batch", body).await;
        for (at, task) in tasks.into_iter().enumerate() {
            let call = Call::Create(task);
            let item = answer.as_ref().map(|answer| &answer["results"][at]);
            let result = item.map_or(CallResult::Unknown, |item| {
                let told = if item["problem"].is_null() {
                    item
                } else {
                    &item["problem"]
                };
                read_v1(&call, told)
            });
            self.record(call, from_us, result);
        }
    }

    /// `PUT /v1/tasks/{id}`.
    pub async fn update(&mut self, task: Task, replaces: Option<u32>) -> CallResult {
        self.call(Call::Update { task, replaces }).await
    }

    /// `GET /v1/tasks/{id}`.
    pub async fn show(&mut self, id: &str) -> CallResult {
        self.call(Call::Show(id.to_owned())).await
    }

    /// `POST /xcron/deleteTask`.
    pub async fn delete(&mut self, id: &str) -> CallResult {
        self.call(Call::Delete(id.to_owned())).await
    }

    /// `GET /xcron/queryTask`.
    pub async fn query(&mut self, id: &str) -> CallResult {
        self.call(Call::Query(id.to_owned())).await
    }

    /// Task and `webhook-id` of failed fires, the oldest first. None if no answer comes.
    pub async fn failed_fires(&mut self) -> Vec<(String, String)> {
        let asked = self.ask_for(Method::GET, "/v1/fires?verdict=failed", String::new());
        let answer = asked.await.unwrap_or_default();
        let fires = answer["fires"].as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        fires
            .iter()
            .map(|fire| (text(&fire["task"]), text(&fire["fire_id"])))
            .collect()
    }

    async fn ask(&mut self, call: &Call) -> Option<Value> {
        let (method, path, mut body) = request(call);
        if self.knows_later_fields && method == Method::PUT {
            body.insert_str(1, r#""overdue_after":null,"#);
        }
        let replaces = match call {
            Call::Update { replaces, .. } | Call::Patch { replaces, .. } => *replaces,
            _ => None,
        };
        self.exchange(method, &path, body, replaces).await
    }

    /// Sends a request. Returns the JSON of the answer, if one came in time.
    pub async fn ask_for(&mut self, method: Method, path: &str, body: String) -> Option<Value> {
        let answer = timeout(PATIENCE, self.send(method, path, body)).await;
        answer.unwrap_or_else(|_| {
            self.connection = None;
            None
        })
    }

    /// Sends a request. Returns the JSON of the answer, if one came. It may wait for ever.
    pub async fn send(&mut self, method: Method, path: &str, body: String) -> Option<Value> {
        self.exchange(method, path, body, None).await
    }

    /// The bodies of a response and of those that its `Link` leads to. The cluster must have no faults.
    pub async fn download(&mut self, path: &str) -> Vec<Bytes> {
        let (mut pages, mut next) = (Vec::new(), Some(path.to_owned()));
        while let Some(path) = next {
            let (head, page) = self
                .fetch(Method::GET, &path, String::new(), None)
                .await
                .expect("a response");
            self.stage.demand(
                head.status.is_success(),
                &format!("{path} can be read: {}", head.status),
            );
            let link = head.headers.get("link").and_then(|link| link.to_str().ok());
            next = link.and_then(|link| link.split(['<', '>']).nth(1)).map(str::to_owned);
            pages.push(page);
        }
        pages
    }

    async fn exchange(&mut self, method: Method, path: &str, body: String, replaces: Option<u32>) -> Option<Value> {
        serde_json::from_slice(&self.fetch(method, path, body, replaces).await?.1).ok()
    }

    async fn fetch(
        &mut self,
        method: Method,
        path: &str,
        body: String,
        replaces: Option<u32>,
    ) -> Option<(Parts, Bytes)> {
        let (address, key) = (net::address(self.node, API_PORT), self.idempotency_key.take());
        let mut sender = match self.connection.take() {
            Some(sender) if !sender.is_closed() => sender,
            _ => self.connect(address).await?,
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", address.to_string());
        if let Some(revision) = replaces {
            request = request.header("if-match", format!("\"{revision}\""));
        }
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Full::from(body)).expect("a request of known parts");
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let bytes = body.collect().await.ok()?.to_bytes();
        self.connection = Some(sender);
        Some((head, bytes))
    }

    async fn connect(&self, address: SocketAddr) -> Option<SendRequest<Full<Bytes>>> {
        let stream = self.net.connect(address).await.ok()?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        // An error of the connection is also an error of its request.
        tokio::spawn(async move { drop(connection.await) });
        Some(sender)
    }
}

fn request(call: &Call) -> (Method, String, String) {
    match call {
        Call::Create(task) if !task.is_plain() => (Method::POST, "/v1/tasks".into(), with_id(task)),
        Call::Create(task) => {
            let (kind, format, zone) = match &task.when {
                When::Once(second) => (2, second.to_string(), "UTC"),
                When::Cron { line, zone } => (1, line.clone(), zone.as_str()),
                When::After { .. } | When::Every { .. } | When::Mixed { .. } => {
                    unreachable!("the original API has none")
                }
            };
            // Written by hand, because the bytes of the callback body must not change.
            let body = format!(
                r#"{{"type":{kind},"format":{},"timezone":{},"task_id":{},"callback":{{"url":{},"body":{}}},"delivery":{}}}"#,
                json!(format),
                json!(zone),
                json!(task.id),
                json!(task.url),
                task.body,
                json!(delivery(task)),
            );
            (Method::POST, "/xcron/createTask".into(), body)
        }
        Call::Update { task, .. } => (Method::PUT, format!("/v1/tasks/{}", task.id), whole(task, "")),
        Call::Rearm { task, revives } => {
            let restart = match task.when {
                When::After {
                    max_wait_secs: Some(secs),
                    ..
                } => format!("&restart=true&max_wait={secs}s"),
                When::After { .. } => "&restart=true".to_owned(),
                _ => String::new(),
            };
            (
                Method::PUT,
                format!("/v1/tasks/{}?revive={revives}{restart}", task.id),
                whole(task, ""),
            )
        }
        Call::CancelRun(id) => (Method::POST, format!("/v1/tasks/{id}/cancel-run"), String::new()),
        Call::Patch { task, .. } => {
            let body = format!(r#"{{"callback":{{"body":{}}}}}"#, task.body);
            (Method::PATCH, format!("/v1/tasks/{}", task.id), body)
        }
        Call::Pause(id) => (Method::POST, format!("/v1/tasks/{id}/pause"), String::new()),
        Call::Resume(id) => (Method::POST, format!("/v1/tasks/{id}/resume"), String::new()),
        Call::Run(id) => (Method::POST, format!("/v1/tasks/{id}/run"), String::new()),
        Call::Touch { id, second, later } => {
            let body = json!({ "at": rfc3339_ms((second + later) * 1_000) });
            (Method::POST, format!("/v1/tasks/{id}/touch"), body.to_string())
        }
        Call::Backfill { id, from, to } => {
            let body = json!({ "from": rfc3339_ms(from * 1_000), "to": rfc3339_ms(to * 1_000), "again": true });
            (Method::POST, format!("/v1/tasks/{id}/backfill"), body.to_string())
        }
        Call::Redrive { id, fire_id } => {
            let body = json!({ "fires": [{ "task": id, "fire_id": fire_id }] });
            (Method::POST, "/v1/fires:redrive".into(), body.to_string())
        }
        Call::SkipNext(id) => (Method::POST, format!("/v1/tasks/{id}/skip-next"), String::new()),
        Call::Show(id) => (Method::GET, format!("/v1/tasks/{id}"), String::new()),
        Call::Delete(id) => (
            Method::POST,
            "/xcron/deleteTask".into(),
            json!({ "task_id": own_id(id) }).to_string(),
        ),
        Call::Query(id) => (Method::GET, format!("/xcron/queryTask?task_id={id}"), String::new()),
    }
}

/// A new task with its id, as `/v1` reads it.
fn with_id(task: &Task) -> String {
    whole(task, &format!(r#""id":{},"#, json!(own_id(&task.id))))
}

/// The id without its namespace, which the client's token gives.
fn own_id(id: &str) -> &str {
    id.split_once('/').map_or(id, |(_, id)| id)
}

/// A task as `/v1` reads it. `first` has further members. A URL with `/flows/NAME` gives it that flow.
fn whole(task: &Task, first: &str) -> String {
    let mut schedule = match &task.when {
        When::Once(second) => json!({ "at": rfc3339_ms(second * 1_000) }),
        When::After { secs, .. } => json!({ "after": format!("{secs}s") }),
        When::Cron { line, zone } => json!({ "cron": line, "timezone": zone }),
        When::Every { secs } => every(*secs),
        When::Mixed { line, secs, from, to } => {
            let span = [from, to].map(|second| rfc3339_ms(second * 1_000));
            json!({ "any": [{ "cron": line }, every(*secs)], "exclude": [{ "from": span[0], "to": span[1] }] })
        }
    };
    let Rules {
        overlap,
        misfire,
        jitter_secs,
        is_watched,
        ..
    } = task.rules;
    if jitter_secs > 0 {
        schedule["jitter"] = format!("{jitter_secs}s").into();
    }
    let misfire = if matches!(task.when, When::Once(_) | When::After { .. }) {
        json!(null)
    } else {
        json!({ "policy": misfire.name() })
    };
    let flow = task.url.split_once("/flows/");
    let flow = json!(flow.and_then(|(_, rest)| rest.split('/').next()));
    let labels = json!(is_watched.then(|| json!({ WATCHED.0: WATCHED.1 })));
    let retry = if task.rules.is_persistent {
        r#""retry":"persistent","#
    } else {
        ""
    };
    let first = format!(r#"{first}{retry}"flow":{flow},"labels":{labels},"#);
    // Written by hand, because the bytes of the callback body must not change.
    format!(
        r#"{{{first}"schedule":{schedule},"callback":{{"url":{},"body":{}{}}},"delivery":{},"overlap":{},"misfire":{misfire}}}"#,
        json!(task.url),
        task.body,
        handling(task.rules),
        json!(delivery(task)),
        json!(overlap.name()),
    )
}

/// The members of a callback that say how its responses count, each after a comma.
fn handling(rules: Rules) -> String {
    let completion = rules.completion.map(|completion| {
        let text = |secs: u64| format!("{secs}s");
        let (timeout, heartbeat) = (text(completion.timeout_secs), completion.heartbeat_secs.map(text));
        let completion = json!({ "timeout": timeout, "heartbeat": heartbeat, "rerun": completion.may_rerun });
        format!(r#","completion":{completion}"#)
    });
    let condition = r#","capture":"always","success_if":{"pointer":"/code","in":[0]}"#;
    let batch = rules.batch_max.map(|max| format!(r#","batch":{{"max":{max}}}"#));
    completion.or(batch).unwrap_or_default() + if rules.checks_body { condition } else { "" }
}

fn every(secs: u64) -> Value {
    json!({ "every": format!("{secs}s"), "anchor": rfc3339_ms(START_WALL_MS) })
}

fn delivery(task: &Task) -> &'static str {
    if task.at_most_once {
        "at_most_once"
    } else {
        "at_least_once"
    }
}

/// The result in an answer under `/v1`.
fn read_v1(call: &Call, answer: &Value) -> CallResult {
    if let (Call::Redrive { .. }, Some(redriven)) = (call, answer["redriven"].as_u64()) {
        let is_unknown = answer["refused"][0]["code"] == "unknown";
        return match redriven {
            0 if is_unknown => CallResult::Unknown,
            0 => CallResult::Refused(0),
            _ => CallResult::Done,
        };
    }
    if matches!(call, Call::CancelRun(_)) && answer["code"].is_null() {
        return CallResult::Done;
    }
    let Some(revision) = answer["revision"].as_u64() else {
        return match answer["code"].as_str() {
            Some("task_not_found") => CallResult::Refused(linear::NOT_FOUND),
            Some("outdated") => CallResult::Refused(linear::OUTDATED),
            Some("past") => CallResult::Refused(linear::PAST),
            Some("deleted") => CallResult::Refused(linear::DELETED),
            Some("unknown") | None => CallResult::Unknown,
            Some(_) => CallResult::Refused(0),
        };
    };
    let Call::Show(_) = call else {
        return CallResult::Done;
    };
    let schedule = &answer["schedule"];
    let at = schedule["at"]
        .as_str()
        .and_then(instant_ms)
        .map(|ms| (ms / 1_000).to_string());
    CallResult::Shown(ShownTask {
        format: at.unwrap_or_else(|| match (schedule["cron"].as_str(), schedule["every"].as_str()) {
            (Some(line), _) => line.to_owned(),
            (None, every) => format!("@every {}", every.unwrap_or_default()),
        }),
        url: answer["callback"]["url"].as_str().unwrap_or_default().to_owned(),
        body: answer["callback"]["body"].to_string(),
        run_count: answer["counts"]["delivered"].as_u64().unwrap_or(u64::MAX),
        revision: u32::try_from(revision).ok(),
        is_paused: !answer["paused"].is_null(),
        next_due_ms: answer["next_due_at"].as_str().and_then(instant_ms),
    })
}

fn read(call: &Call, answer: &Value) -> CallResult {
    let is_original = match call {
        Call::Create(task) => task.is_plain(),
        _ => matches!(call, Call::Delete(_) | Call::Query(_)),
    };
    if !is_original {
        return read_v1(call, answer);
    }
    match (answer["code"].as_u64(), call) {
        (Some(0), Call::Query(_)) => {
            let data = &answer["data"];
            CallResult::Shown(ShownTask {
                format: data["format"].as_str().unwrap_or_default().to_owned(),
                url: data["callback"]["url"].as_str().unwrap_or_default().to_owned(),
                body: data["callback"]["body"].to_string(),
                run_count: data["run_count"].as_u64().unwrap_or(u64::MAX),
                revision: None,
                is_paused: false,
                next_due_ms: None,
            })
        }
        (Some(0), _) => CallResult::Done,
        (Some(UNAVAILABLE) | None, _) => CallResult::Unknown,
        (Some(code), _) => CallResult::Refused(code),
    }
}
