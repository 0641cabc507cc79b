//! One namespace of the node under test, and the times of its clock.

use std::net::SocketAddr;
use std::process::Command;

use hyper::Method;
use jiff::tz::{Offset, offset};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::harness::client::Client;
use crate::harness::{PATIENCE, POLL};
use crate::judge::script::TICK_HOURS;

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

/// The program under test, without the settings of whoever runs the tests.
pub fn program() -> Command {
    let other = std::env::var_os("XCRON_TEST_JUDGE_BIN");
    let mut command = Command::new(other.unwrap_or(env!("CARGO_BIN_EXE_xcron").into()));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("XCRON_") && name != "XCRON_MUTATION") {
        command.env_remove(name);
    }
    command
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

    pub async fn open_failures(&mut self) -> Vec<Value> {
        let page = match self.get("/v1/fires?open=true").await {
            Ok(page) => page,
            // So that an earlier release can be judged by what it has.
            Err(_) => self
                .get("/v1/fires?verdict=failed")
                .await
                .expect("every release lists them"),
        };
        items(&page["fires"]).to_vec()
    }
}
