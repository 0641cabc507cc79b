//! One namespace of the node under test, and the times of its clock.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use hyper::{HeaderMap, Method};
use jiff::tz::{Offset, offset};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use xcron_client::TestNode;

use crate::campaign::judge::script::TICK_HOURS;
use crate::harness::client::Client;
use crate::harness::{PATIENCE, POLL, eventually};

pub const TASK: &str = "/v1/tasks/story";
pub const ZONE: (&str, Offset) = ("Asia/Shanghai", offset(8));
/// Midnight in that zone before Monday, 1 March 2027.
const START: Timestamp = Timestamp::constant(1_803_830_400, 0);

pub fn time_of(tick: i64) -> Timestamp {
    START + SignedDuration::from_hours(tick * TICK_HOURS)
}

/// The last tick up to this time.
pub fn tick_of(time: Timestamp) -> i64 {
    time.duration_since(START).as_secs().div_euclid(TICK_HOURS * 3_600)
}

/// Such as `t9` or `t9+5m`.
pub fn in_ticks(time: Timestamp) -> String {
    let tick = tick_of(time);
    match time.duration_since(time_of(tick)) {
        SignedDuration::ZERO => format!("t{tick}"),
        rest => format!("t{tick}+{rest:#}"),
    }
}

/// In whole seconds: a run that is touched to a due time that was used before is due a millisecond later.
pub fn time(value: &Value) -> Option<Timestamp> {
    Timestamp::from_second(value.as_str()?.parse::<Timestamp>().ok()?.as_second()).ok()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The value of a header, or the empty text.
pub fn header<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// The path to which a long job reports. `None` for the request of a plain run.
pub fn report_path(headers: &HeaderMap) -> Option<String> {
    let url = header(headers, "xcron-report-url");
    Some(url[url.find("/v1/")?..].to_owned())
}

/// The program under test, without the settings of whoever runs the tests.
pub fn program() -> Command {
    let other = std::env::var_os("XCRON_TEST_JUDGE_BIN");
    let mut command = Command::new(other.unwrap_or(env!("CARGO_BIN_EXE_xcron").into()));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("XCRON_") && name != "XCRON_MUTATION") {
        command.env_remove(name);
    }
    command
}

/// Starts a node whose test clock shows `now`.
pub async fn start_node(now: Timestamp) -> (TestNode, SocketAddr) {
    let mut command = program();
    command.stderr(Stdio::null());
    let start = now.to_string().parse().expect("an instant");
    let node = tokio::task::spawn_blocking(move || TestNode::start_with(command, start).expect("it starts"));
    let node = node.await.expect("no panic");
    let address = node.url().trim_start_matches("http://").parse().expect("an address");
    (node, address)
}

/// The health report, once all of it could be read. Null if the program is too old to have one.
///
/// A report costs about the same for one namespace as for all, so the scripts of a node share one at each tick.
pub async fn health(address: SocketAddr, query: &str) -> Value {
    let (mut api, path) = (Api::new(address, String::new()), format!("/v1/health{query}"));
    eventually("a complete health report", async || {
        let report = api.send(Method::GET, &path, &Value::Null).await.unwrap_or_default();
        let is_complete = items(&report["findings"])
            .iter()
            .all(|finding| finding["kind"] != "unknown");
        is_complete.then_some(report)
    })
    .await
}

pub struct Api {
    pub address: SocketAddr,
    pub namespace: String,
    /// A write had no clear response, as on an overloaded machine. Nobody knows then what was asked for, and how often.
    pub is_unsure: bool,
    client: Client,
}

impl Api {
    pub fn new(address: SocketAddr, namespace: String) -> Self {
        Self {
            address,
            namespace,
            is_unsure: false,
            client: Client::new(address),
        }
    }

    pub fn move_to(&mut self, address: SocketAddr) {
        (self.address, self.client) = (address, Client::new(address));
    }

    pub async fn get(&mut self, path: &str) -> Result<Value, Value> {
        self.call(Method::GET, path, &Value::Null).await
    }

    pub async fn post(&mut self, path: &str, body: &Value) -> Result<Value, Value> {
        self.call(Method::POST, path, body).await
    }

    /// A write that must succeed, and is safe to repeat.
    pub async fn put(&mut self, path: &str, body: &Value) {
        let was_unsure = self.is_unsure;
        self.call(Method::PUT, path, body).await.expect(path);
        self.is_unsure = was_unsure;
    }

    pub async fn call(&mut self, method: Method, path: &str, body: &Value) -> Result<Value, Value> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let path = format!("{path}?namespace={}&{query}", self.namespace);
        self.send(method, path.trim_end_matches('&'), body).await
    }

    /// Repeats a request until it succeeds or is refused. The error is the problem.
    pub async fn send(&mut self, method: Method, path: &str, body: &Value) -> Result<Value, Value> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let answered = async {
            loop {
                let reply = self.client.request(method.clone(), path, body.clone()).await;
                let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap_or_default();
                match reply.map(|reply| (reply.status.as_u16(), json(&reply.body))) {
                    Ok((200..300, response)) => return Ok(response),
                    Ok((429, _)) => {}
                    Ok((408 | 503 | 504, _)) | Err(_) => self.is_unsure |= method != Method::GET,
                    Ok((400..500, problem)) => return Err(problem),
                    Ok(other) => panic!("{method} {path}: {other:?}"),
                }
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout(PATIENCE, answered).await.expect(path)
    }

    /// Runs a command in this namespace. Returns all that it has printed, as the error if it has failed.
    pub async fn command(&mut self, words: &[impl AsRef<str>]) -> Result<String, String> {
        /// The exit codes for "unavailable" and "throttled".
        const UNCLEAR: [i32; 2] = [5, 7];
        let mut command = tokio::process::Command::from(program());
        command.args(words.iter().map(AsRef::as_ref)).stdin(Stdio::null());
        command.env("XCRON_API", self.address.to_string());
        // An import takes its namespaces from the file.
        if words.first().is_some_and(|word| word.as_ref() != "import") {
            command.env("XCRON_NAMESPACE", &self.namespace);
        }
        let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await;
        let output = output.expect("the command ends").expect("it starts");
        self.is_unsure |= UNCLEAR.contains(&output.status.code().expect("it ended by itself"));
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
    }

    /// The health report of this namespace.
    pub async fn health(&self) -> Value {
        health(self.address, &format!("?namespace={}", self.namespace)).await
    }

    /// The status of a report on all namespaces, with the findings for this one.
    pub fn own_part(&self, report: &Value) -> Value {
        let findings = items(&report["findings"]).iter();
        let own: Vec<_> = findings
            .filter(|finding| finding["namespace"] == self.namespace)
            .collect();
        json!({"status": report["status"], "findings": own})
    }

    pub async fn open_failures(&mut self) -> Vec<Value> {
        let page = self.get("/v1/fires?open=true").await.expect("they are listed");
        items(&page["fires"]).to_vec()
    }
}
