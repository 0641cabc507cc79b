//! A program that was written against the previous release keeps working: replays the calls and commands that `scripts/record.py`
//! has recorded from it, and compares answers, exit codes, metrics with their labels, settings, flags and OpenAPI schemas.
//! The calls of the original API are also replayed as its first release answered them.
//!
//! An answer may gain fields. Any other difference must stand in `releases/changed.tsv`, and the changelog has its upgrade step.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Command;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::node::Place;

/// Lines of release, step and reason.
const CHANGED: &str = include_str!("releases/changed.tsv");

/// The calls of the original API that get another answer than the recorded one.
const CHANGED_ORIGINAL_CALLS: [&str; 4] = [
    // A valid `callback.method` is used.
    r#"POST /xcron/createTask | {"type":2,"format":"7258118400","task_id":"valid-method","callback":{"url":"http://127.0.0.1:9/","method":"PUT"}}"#,
    // A format that is no number gets the code 1002.
    r#"POST /xcron/createTask | {"type":2,"format":"abcdefghij","task_id":"e","callback":{"url":"http://127.0.0.1:9/"}}"#,
    // A URL that can never be called gets the code 1006.
    r#"POST /xcron/createTask | {"type":2,"format":"7258118400","task_id":"port-0","callback":{"url":"http://127.0.0.1:0/"}}"#,
    // The recorded task had been edited through `/v1`.
    "GET /xcron/queryTask?task_id=put",
];

#[tokio::test]
async fn what_the_original_api_has_answered_is_still_answered() {
    let recording = include_str!("releases/d25d430.ndjson");
    replay("d25d430", recording, CHANGED_ORIGINAL_CALLS.to_vec()).await;
}

#[tokio::test]
async fn what_6b0957a_has_answered_is_still_answered() {
    let lines = CHANGED.lines().filter(|line| !line.starts_with('#'));
    let changed = lines.map(|line| line.split('\t').nth(1).expect("a step"));
    replay("6b0957a", include_str!("releases/6b0957a.ndjson"), changed.collect()).await;
}

/// Exactly the steps in `changed` must get another answer.
async fn replay(release: &str, recording: &str, mut changed: Vec<&str>) {
    let place = Place::new();
    let node = place.node().set("groups", 4).start().await;
    let (api, defaults) = (node.address(), defaults());
    let document = call(api, "GET /openapi.json HTTP/1.0", "").await;
    let mut broken = Vec::new();
    for line in recording.lines() {
        let record: Value = serde_json::from_str(line).expect("a line of JSON");
        let text = |field: &str| record[field].as_str();
        let now = if let Some((head, body)) = text("head").zip(text("body")) {
            call(api, head, body).await
        } else if let Some(name) = text("metric") {
            metric(api, name).await
        } else if let Some(name) = text("schema") {
            document["json"]["components"]["schemas"][name].clone()
        } else if let Some(key) = text("setting") {
            json!(defaults.get(key))
        } else if record["flags"].is_array() {
            json!(missing_flags(&texts(&record["command"]), &texts(&record["flags"])))
        } else {
            command(api, &texts(&record["arguments"]))
        };
        let step = text("step").expect("every record has a name");
        if let Some(difference) = difference(&record["result"], &now) {
            match changed.iter().position(|known| *known == step) {
                Some(at) => drop(changed.remove(at)),
                None => broken.push(format!("{release}\t{step}\t{difference}")),
            }
        }
    }
    assert!(broken.is_empty(), "these answers have changed:\n{}", broken.join("\n"));
    assert!(
        changed.is_empty(),
        "these steps are listed as changed, but have not changed: {changed:#?}"
    );
}

/// The first place at which `now` lacks something that was recorded.
fn difference(recorded: &Value, now: &Value) -> Option<String> {
    let is_same = match recorded {
        Value::Object(fields) if fields.contains_key("<first>") => return difference(&fields["<first>"], &now[0]),
        Value::Object(fields) if now.is_object() => {
            return fields.iter().find_map(|(name, recorded)| match now.get(name) {
                Some(now) => Some(format!("{name}: {}", difference(recorded, now)?)),
                None => Some(format!("{name} is missing")),
            });
        }
        Value::Array(items) if now.as_array().is_some_and(|now| now.len() == items.len()) => {
            return items
                .iter()
                .enumerate()
                .find_map(|(at, item)| difference(item, &now[at]));
        }
        _ => match recorded.as_str() {
            Some("<string>") => now.is_string(),
            Some("<number>") => now.is_number(),
            Some("<boolean>") => now.is_boolean(),
            Some("<list>") => now.is_array(),
            Some("<any>") => true,
            _ => recorded == now,
        },
    };
    (!is_same).then(|| format!("was {recorded}, is {now}"))
}

fn texts(list: &Value) -> Vec<&str> {
    let list = list.as_array().expect("a list");
    list.iter().map(|text| text.as_str().expect("text")).collect()
}

/// Head and body of the answer.
async fn exchange(api: SocketAddr, head: &str, body: &str) -> (String, String) {
    let [head, body] = [head, body].map(|part| part.replace("{20 KB}", &"0".repeat(20_000)));
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(api).await.expect("a connection");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("HTTP");
    (head.to_owned(), body.to_owned())
}

async fn call(api: SocketAddr, head: &str, body: &str) -> Value {
    let (head, body) = exchange(api, head, body).await;
    let status: Option<u16> = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let headers: BTreeMap<&str, &str> = head.lines().filter_map(|line| line.split_once(": ")).collect();
    json!({"status": status, "headers": headers, "json": serde_json::from_str::<Value>(&body).ok()})
}

/// The type of a metric, and the names of its labels.
async fn metric(api: SocketAddr, name: &str) -> Value {
    let (_, page) = exchange(api, "GET /metrics HTTP/1.0", "").await;
    let prefix = format!("# TYPE {name} ");
    let mut lines = page.lines().skip_while(|line| !line.starts_with(&prefix));
    let kind = lines.next().and_then(|line| line.strip_prefix(&prefix));
    let series = lines.take_while(|line| !line.starts_with('#'));
    let pairs = series.flat_map(|line| line.split(['{', ',']));
    let labels: BTreeSet<_> = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
    json!({"type": kind, "labels": labels})
}

/// Exit code, output and errors. The settings of whoever runs the tests have no effect.
fn run(arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
    let output = command
        .env_clear()
        .args(arguments)
        .output()
        .expect("the program is built");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

fn command(api: SocketAddr, arguments: &[&str]) -> Value {
    let api = format!("http://{api}");
    let arguments: Vec<&str> = arguments
        .iter()
        .map(|word| if *word == "{api}" { &api } else { *word })
        .collect();
    let (exit, text, _) = run(&arguments);
    json!({"exit": exit, "json": serde_json::from_str::<Value>(&text).ok(), "text": text})
}

/// The default of each setting, in TOML.
fn defaults() -> BTreeMap<String, String> {
    let (mut table, mut defaults) = (String::new(), BTreeMap::new());
    for line in run(&["config", "show"]).1.lines() {
        if let Some((key, value)) = line.trim_end_matches(" # default").split_once(" = ") {
            // A size that follows from the memory budget has its default in the comment.
            let value = value.rsplit("# computed; default: ").next().unwrap_or(value);
            defaults.insert(format!("{table}{key}"), value.to_owned());
        } else if line.starts_with('[') {
            table = format!("{}.", line.trim_matches(['[', ']']));
        }
    }
    defaults
}

/// Those of `flags` that the command does not know. A flag that its help does not show is tried, with `--help` behind it.
fn missing_flags<'a>(command: &[&str], flags: &[&'a str]) -> Vec<&'a str> {
    let (exit, help, _) = run(&[command, &["--help"]].concat());
    let is_shown = |flag: &str| {
        help.lines().any(|line| {
            line.split_whitespace()
                .take(2)
                .any(|word| word.trim_end_matches(',') == flag)
        })
    };
    let is_refused = |flag: &str| {
        run(&[command, &[flag, "--help"]].concat())
            .2
            .contains("unexpected argument")
    };
    let is_missing = |flag: &&str| exit != Some(0) || !is_shown(flag) && is_refused(flag);
    flags.iter().copied().filter(is_missing).collect()
}
