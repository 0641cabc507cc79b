//! A client of the API that separates three results: done, refused and unknown. It never repeats a request by itself.

use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, IF_MATCH};
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{PATIENCE, wall_secs};

/// The code for a due time in the past.
const PAST: u64 = 1002;

/// The code for "not stored" and for "unknown".
const UNAVAILABLE: u64 = 1004;
/// No task has this id.
const NOT_FOUND: u64 = 1008;
/// The code for "too many requests". Nothing was done.
pub const TOO_MANY: u64 = 1009;

/// The result of a call.
#[derive(Clone, Debug, PartialEq)]
pub enum CallResult {
    /// Success, with the answer's `data`. `Null` if it has none.
    Done(Value),
    /// Refused for good, with code and message.
    Refused(u64, String),
    /// No answer, or an unclear one.
    Unknown(String),
}

impl CallResult {
    /// The data of a call that must succeed.
    pub fn done(self) -> Value {
        match self {
            Self::Done(data) => data,
            other => panic!("the call was not done: {other:?}"),
        }
    }

    /// The code of a call that must be refused.
    pub fn refused(self) -> u64 {
        match self {
            Self::Refused(code, _) => code,
            other => panic!("the call was not refused: {other:?}"),
        }
    }
}

/// An answer.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// A connection to one node. It is opened again after it was closed.
#[derive(Debug)]
pub struct Client {
    address: SocketAddr,
    connection: Option<SendRequest<Full<Bytes>>>,
    /// The header `If-Match` of the next request.
    if_match: Option<String>,
    /// The token of its requests.
    token: Option<String>,
    /// The cookies of a browser.
    cookies: Option<String>,
    headers: Vec<(String, String)>,
    /// The current step of the request, for the error text if it never ends.
    stage: &'static str,
}

impl Client {
    /// The connection is opened at the first call.
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            connection: None,
            if_match: None,
            token: None,
            cookies: None,
            headers: Vec::new(),
            stage: "no request was sent",
        }
    }

    /// Sends this token with every request.
    pub fn with_token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Sends this header with every request.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Asks for pages, as a browser with these cookies.
    pub fn with_cookies(mut self, cookies: &str) -> Self {
        self.cookies = Some(cookies.to_owned());
        self
    }

    /// Sends one request. The error is the reason for a missing answer.
    pub async fn request(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> Result<Reply, String> {
        let body = body.into();
        let exchange = self.exchange(method, path, body);
        match tokio::time::timeout(PATIENCE, exchange).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => {
                self.connection = None;
                Err(error)
            }
            Err(elapsed) => panic!(
                "{path} of {}: no answer and no end within {PATIENCE:?} ({}): {elapsed}",
                self.address, self.stage
            ),
        }
    }

    async fn exchange(&mut self, method: Method, path: &str, body: Bytes) -> Result<Reply, String> {
        self.connect().await.map_err(|error| format!("connect: {error}"))?;
        let connection = self.connection.as_mut().expect("connected");
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "127.0.0.1")
            .header(CONTENT_TYPE, "application/json");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(cookies) = &self.cookies {
            request = request.header(ACCEPT, "text/html,*/*").header(COOKIE, cookies);
        }
        if let Some(tag) = &self.if_match {
            request = request.header(IF_MATCH, tag);
        }
        let request = request
            .body(Full::new(body))
            .expect("the parts of the request are valid");
        self.stage = "the answer is waited for";
        let answer = connection
            .send_request(request)
            .await
            .map_err(|error| error.to_string())?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        self.stage = "the answer's body is waited for";
        let body = answer.into_body().collect().await.map_err(|error| error.to_string())?;
        Ok(Reply {
            status,
            headers,
            body: body.to_bytes(),
        })
    }

    async fn connect(&mut self) -> std::io::Result<()> {
        self.stage = "the connection of the last request is waited for";
        let is_usable = match &mut self.connection {
            Some(connection) => connection.ready().await.is_ok(),
            None => false,
        };
        if !is_usable {
            self.stage = "connecting";
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            let (connection, driver) = handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)?;
            tokio::spawn(driver);
            self.connection = Some(connection);
        }
        Ok(())
    }

    /// Makes a call under `/xcron/`.
    async fn call(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> CallResult {
        let reply = match self.request(method, path, body).await {
            Ok(reply) => reply,
            Err(error) => return CallResult::Unknown(error),
        };
        let envelope: Value = serde_json::from_slice(&reply.body)
            .unwrap_or_else(|error| panic!("{path}: {error} in the answer {}", reply.text()));
        match envelope["code"].as_u64() {
            Some(0) => CallResult::Done(envelope["data"].clone()),
            Some(UNAVAILABLE) => CallResult::Unknown(envelope["message"].to_string()),
            Some(code) => CallResult::Refused(code, envelope["message"].to_string()),
            None => panic!("{path}: an answer without a code: {}", reply.text()),
        }
    }

    /// `createTask` with this body.
    pub async fn create(&mut self, task: impl Into<Bytes>) -> CallResult {
        self.call(Method::POST, "/xcron/createTask", task).await
    }

    /// Creates the one-shot that `task` builds for a due time, and returns that time. It is `due_secs`, unless the machine
    /// is so slow that the node refuses it as past.
    pub async fn create_soon(&mut self, mut due_secs: u64, task: impl Fn(u64) -> String) -> u64 {
        for lead_secs in 1..=10 {
            match self.create(task(due_secs)).await {
                CallResult::Done(data) => {
                    assert!(data["task_id"].is_string(), "{data}");
                    return due_secs;
                }
                CallResult::Refused(PAST, _) if wall_secs() > due_secs => due_secs = wall_secs() + lead_secs,
                other => panic!("the task was not created: {other:?}"),
            }
        }
        panic!("every due time was refused as past");
    }

    /// `PUT /v1/tasks/{id}`, with the revision `replaces` in `If-Match` if there is one. A refusal has the code that the same
    /// error has under `/xcron/`, or the HTTP status.
    pub async fn update(&mut self, id: &str, replaces: Option<u64>, change: impl Into<Bytes>) -> CallResult {
        self.if_match = replaces.map(|revision| format!("\"{revision}\""));
        let result = self.call_v1(Method::PUT, id, change).await;
        self.if_match = None;
        result
    }

    /// `PATCH /v1/tasks/{id}`, in the same way.
    pub async fn patch(&mut self, id: &str, replaces: Option<u64>, change: impl Into<Bytes>) -> CallResult {
        self.if_match = replaces.map(|revision| format!("\"{revision}\""));
        let result = self.call_v1(Method::PATCH, id, change).await;
        self.if_match = None;
        result
    }

    /// `POST /v1/tasks/{id}/{action}`, such as `pause`.
    pub async fn act(&mut self, id: &str, action: &str, body: impl Into<Bytes>) -> CallResult {
        self.call_v1(Method::POST, &format!("{id}/{action}"), body).await
    }

    /// `GET /v1/tasks/{id}`.
    pub async fn show(&mut self, id: &str) -> CallResult {
        self.call_v1(Method::GET, id, Bytes::new()).await
    }

    async fn call_v1(&mut self, method: Method, id: &str, body: impl Into<Bytes>) -> CallResult {
        let path = format!("/v1/tasks/{id}");
        let reply = match self.request(method, &path, body).await {
            Ok(reply) => reply,
            Err(error) => return CallResult::Unknown(error),
        };
        match reply.status {
            StatusCode::OK | StatusCode::CREATED => {
                let json = serde_json::from_slice(&reply.body);
                CallResult::Done(json.unwrap_or_else(|error| panic!("{path}: {error} in the answer {}", reply.text())))
            }
            StatusCode::NOT_FOUND => CallResult::Refused(NOT_FOUND, reply.text()),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => CallResult::Unknown(reply.text()),
            StatusCode::TOO_MANY_REQUESTS => CallResult::Refused(TOO_MANY, reply.text()),
            status => CallResult::Refused(u64::from(status.as_u16()), reply.text()),
        }
    }

    /// `deleteTask`.
    pub async fn delete(&mut self, id: &str) -> CallResult {
        let body = json!({ "task_id": id }).to_string();
        self.call(Method::POST, "/xcron/deleteTask", body).await
    }

    /// `queryTask`.
    pub async fn query(&mut self, id: &str) -> CallResult {
        let path = format!("/xcron/queryTask?task_id={id}");
        self.call(Method::GET, &path, Bytes::new()).await
    }

    /// The number of deliveries of a task that must exist.
    pub async fn run_count(&mut self, id: &str) -> u64 {
        let data = self.query(id).await.done();
        data["run_count"].as_u64().expect("run_count is a number")
    }

    /// The value of a counter without labels.
    pub async fn count(&mut self, name: &str) -> u64 {
        let page = self.request(Method::GET, "/metrics", Bytes::new()).await;
        let page = page.expect("the node answers").text();
        count(&page, name).unwrap_or_else(|| panic!("{name} is not among the metrics:\n{page}"))
    }
}

/// The value of one series in the text of `/metrics`.
pub fn count(page: &str, series: &str) -> Option<u64> {
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value?.trim().parse().ok()
}

/// The body of a `createTask` for a one-shot. `body` is inserted unchanged.
pub fn one_shot(id: &str, due_secs: u64, url: &str, body: &str) -> String {
    format!(r#"{{"task_id":"{id}","type":2,"format":"{due_secs}","callback":{{"url":"{url}","body":{body}}}}}"#)
}

/// The body of a `createTask` for a periodic task.
pub fn periodic(id: &str, line: &str, url: &str, body: &str) -> String {
    format!(r#"{{"task_id":"{id}","type":1,"format":"{line}","callback":{{"url":"{url}","body":{body}}}}}"#)
}
