//! `/new`: a form for a new task. Before the task is made, it shows the schedule in words and can send a test call.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use hyper::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::dashboard::ask::Refused;
use crate::dashboard::frame::see;
use crate::dashboard::model::{List, Outcome, Task, Told};
use crate::dashboard::visit::{Page, Visit};
use xcron_types::instant::rfc3339_ms;

/// A second with so many tasks is crowded: the last of them begins some milliseconds late.
const CROWD: usize = 100;
/// The longest time of a test call, how long the page waits for it, and how often it looks.
const TEST_TIMEOUT: &str = "5s";
const TEST_WAIT: Duration = Duration::from_secs(7);
const TEST_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Template)]
#[template(path = "new.html")]
struct NewPage<'a> {
    v: &'a Visit,
    /// The schedule in words, and whether its first second is crowded.
    preview: Option<Result<(Told<String>, bool), Refused>>,
    tested: Option<Outcome>,
}

#[derive(Serialize)]
struct NewTask<'a> {
    #[serde(flatten)]
    rest: Value,
    callback: NewCallback<'a>,
}

#[derive(Serialize)]
struct NewCallback<'a> {
    url: &'a str,
    headers: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Made {
    id: String,
}

/// The address may have values for the fields.
pub(super) async fn page(v: Arc<Visit>) -> Page {
    shown(&v, None).await
}

pub(super) async fn submit(v: Arc<Visit>) -> Page {
    match v.fields.get("do") {
        "preview" => shown(&v, None).await,
        "test" => shown(&v, Some(test(&v).await?)).await,
        "create" => {
            let mut task = v.fields.object(&["id", "name", "flow", "retry", "delivery"], &[]);
            task["schedule"] = schedule(&v);
            task["labels"] = lines(&v, "labels", '=')?;
            let id = make(&v, task, None, v.fields.get("key")).await?;
            Ok(see(&v.task(&id, "")))
        }
        _ => Err(v.no_such_button()),
    }
}

async fn shown(v: &Visit, tested: Option<Outcome>) -> Page {
    v.who.as_ref().map_err(Clone::clone)?;
    let preview = match v.fields.given("value") {
        Some(_) => Some(preview(v).await),
        None => None,
    };
    Ok(v.show(v.t("New task"), &NewPage { v, preview, tested }))
}

async fn preview(v: &Visit) -> Result<(Told<String>, bool), Refused> {
    let mut body = v.fields.object(&["id"], &[]);
    body["schedule"] = schedule(v);
    let path = v.to(format!("/v1/schedules:preview?language={}", v.language.tag()));
    let told: Told<String> = v.api.post(&path, &body).await?;
    let Some(first) = told.next.first().filter(|_| v.fields.given("jitter").is_none()) else {
        return Ok((told, false));
    };
    let [from, end] = [0, 1].map(|secs| rfc3339_ms((first.at.0 / 1_000 + secs) * 1_000));
    let path = v.to(format!("/v1/tasks?due_after={from}&due_before={end}&page_size={CROWD}"));
    let others: Result<List<IgnoredAny>, _> = v.api.list(&path, "", CROWD).await;
    Ok((told, others.is_ok_and(|others| others.entries.len() >= CROWD)))
}

/// The call is that of a task which lives for a moment. So every rule for callbacks holds for it.
async fn test(v: &Visit) -> Result<Outcome, Refused> {
    // If nobody deletes it, it must not fire hours later.
    let task = json!({"name": "test call", "schedule": {"after": "0s"}, "retry": "none", "delivery": "at_most_once",
        "misfire": {"grace": TEST_TIMEOUT}, "retention": "1m", "flow": v.fields.given("flow")});
    let key = v
        .fields
        .given("test_key")
        .map(|key| format!("test {key}"))
        .unwrap_or_default();
    let path = match make(v, task, Some(TEST_TIMEOUT), &key).await {
        Err(Refused { status: 409, .. }) => return Err(Refused::new(v.t("This test call was sent already."))),
        id => v.task_call(&id?, ""),
    };
    let outcome = timeout(TEST_WAIT, async {
        loop {
            if let Some(outcome) = v.api.get::<Task>(&path).await?.outcomes.pop() {
                return Ok(outcome);
            }
            sleep(TEST_POLL_INTERVAL).await;
        }
    })
    .await;
    v.api.change(Method::DELETE, &path, Value::Null).await?;
    outcome.map_err(|_| Refused::new(v.t("The test call had no result in time. Its flow may be paused or busy.")))?
}

/// Makes a task with the callback of the form. Returns its id.
async fn make(v: &Visit, rest: Value, timeout: Option<&str>, key: &str) -> Result<String, Refused> {
    let body = v.fields.given("body").map(serde_json::from_str).transpose();
    let callback = NewCallback {
        url: v.fields.get("url"),
        headers: lines(v, "headers", ':')?,
        timeout,
        body: body.map_err(|error| Refused::new(v.t("The body is not JSON: {}").with(error)))?,
    };
    let task = serde_json::to_string(&NewTask { rest, callback }).expect("plain structs always encode");
    let Made { id } = v
        .api
        .send(Method::POST, &v.to("/v1/tasks"), task, &[("idempotency-key", key)])
        .await?;
    Ok(id)
}

/// A field with a name and a value on each line, as an object.
fn lines(v: &Visit, field: &str, separator: char) -> Result<Value, Refused> {
    let lines = v.fields.get(field).lines().filter(|line| !line.trim().is_empty());
    let pairs = lines.map(|line| match line.split_once(separator) {
        Some((name, value)) => Ok((name.trim(), value.trim())),
        None => Err(Refused::new(
            v.t("The line “{}” needs a “{}” between name and value.")
                .with(line)
                .with(separator),
        )),
    });
    pairs.collect()
}

fn schedule(v: &Visit) -> Value {
    let kind = v.fields.given("kind").unwrap_or("after");
    let names: &[&str] = if kind == "cron" {
        &["jitter", "timezone"]
    } else {
        &["jitter"]
    };
    let mut schedule = v.fields.object(names, &[]);
    schedule[kind] = v.fields.get("value").into();
    schedule
}
