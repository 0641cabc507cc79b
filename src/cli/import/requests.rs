//! Creates the tasks of a part: most with one request, and those that must be paused or touched one by one.

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::Method;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::online::Api;
use xcron_core::export::PlannedTask;
use xcron_core::form::json::JsonMembers;
use xcron_core::form::merge::merge;
use xcron_core::quota::FullQuota;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::{BATCH_ITEM_BYTES_MAX, IMPORT_REQUEST_BYTES_MAX};

/// Single tasks of one part that are created at the same time.
const SINGLE_AT_ONCE: usize = 8;
/// How often a task is sent again that was not created for lack of a leader or of room, and the pause before that. Together
/// longer than the restart of a node.
const TRIES_MAX: usize = 40;
const PAUSE: Duration = Duration::from_millis(500);
/// The name of a stand-in, and the note of the pause that holds a task until its import is complete.
const UNFINISHED: &str = "not wholly imported: run xcron import again";

/// The error answer of a node.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Refused {
    pub(super) code: String,
    pub(super) detail: String,
    /// `never`, `same_request` or `after`.
    #[serde(default)]
    pub(super) retry: String,
}

impl Refused {
    fn is_taken(&self) -> bool {
        self.code == "id_taken"
    }

    fn may_succeed_later(&self) -> bool {
        matches!(self.retry.as_str(), "same_request" | "after")
    }
}

/// What an import reads of a task, a flow or a namespace. The body of a callback is not among it: a `Value` cannot hold every one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Found {
    pub(super) paused: Value,
    pub(super) rate: Option<String>,
    pub(super) concurrency: Option<u32>,
    pub(super) quota: FullQuota,
}

#[derive(Deserialize)]
struct Answer {
    results: Vec<ItemResult>,
}

#[derive(Deserialize)]
struct ItemResult {
    problem: Option<Refused>,
}

/// The name of a task, and whether it is there now.
type Imported = (String, Result<(), Refused>);

/// Creates the tasks. Their results have no particular order.
pub(super) async fn create_tasks(api: &Api, tasks: Vec<(String, PlannedTask)>) -> anyhow::Result<Vec<Imported>> {
    let (mut plain, single): (Vec<_>, Vec<_>) = tasks
        .into_iter()
        .partition(|(_, task)| !is_staged(task) && !task.is_oversize() && task.definition.len() < BATCH_ITEM_BYTES_MAX);
    // One request takes the tasks of one namespace.
    plain.sort_by(|(_, one), (_, other)| one.namespace.cmp(&other.namespace));
    let single = stream::iter(single).map(|(name, task)| async move { anyhow::Ok((name, create(api, task).await?)) });
    let single = single.buffer_unordered(SINGLE_AT_ONCE).collect::<Vec<_>>().await;
    let mut imported = single.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    for tries in 1.. {
        let results = create_all(api, &plain).await?;
        let (mut left, mut must_wait) = (Vec::new(), false);
        for ((name, mut task), result) in plain.into_iter().zip(results) {
            match result.problem {
                Some(refused) if refused.may_succeed_later() && tries < TRIES_MAX => {
                    must_wait = true;
                    left.push((name, task));
                }
                Some(refused) if make_due_now(&mut task, &refused) => left.push((name, task)),
                refused => imported.push((name, refused.map_or(Ok(()), Err))),
            }
        }
        if left.is_empty() {
            break;
        }
        plain = left;
        if must_wait {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(imported)
}

fn is_staged(task: &PlannedTask) -> bool {
    task.pause.is_some() || !task.touches.is_empty()
}

/// Gives a task that was refused as overdue its other definition. `false` if there is nothing else to try.
fn make_due_now(task: &mut PlannedTask, refused: &Refused) -> bool {
    let other = task.when_past.take_if(|_| refused.code == "past");
    other.map(|other| task.definition = other).is_some()
}

async fn create_all(api: &Api, tasks: &[(String, PlannedTask)]) -> anyhow::Result<Vec<ItemResult>> {
    let mut results = Vec::with_capacity(tasks.len());
    for mut alike in tasks.chunk_by(|(_, one), (_, next)| one.namespace == next.namespace) {
        while !alike.is_empty() {
            let batch;
            (batch, alike) = alike.split_at(fitting(alike.iter().map(|(_, task)| task.definition.len())));
            results.extend(create_batch(api, batch).await?);
        }
    }
    Ok(results)
}

/// How many items with these lengths the next batch takes: at least one.
fn fitting(lengths: impl Iterator<Item = usize>) -> usize {
    // The opening bracket, and behind each item a comma or the closing one.
    let mut bytes = 1;
    let fits = |length: &usize| {
        bytes += length + 1;
        bytes <= IMPORT_REQUEST_BYTES_MAX
    };
    lengths.take_while(fits).count().max(1)
}

/// Creates tasks of one namespace.
async fn create_batch(api: &Api, tasks: &[(String, PlannedTask)]) -> anyhow::Result<Vec<ItemResult>> {
    let definitions: Vec<&str> = tasks.iter().map(|(_, task)| &*task.definition).collect();
    let url = api.url(&format!("/v1/tasks:batch?namespace={}", tasks[0].1.namespace));
    let body = format!("[{}]", definitions.join(","));
    let answer = api.client().send(&url, Method::POST, body.into()).await;
    let answer = answer.context("the outcome is unknown; import again")?;
    let is_whole = || format!("{url} gave no whole answer; import again");
    let Answer { results } = serde_json::from_slice(&answer).with_context(is_whole)?;
    if results.len() != tasks.len() {
        bail!(is_whole());
    }
    Ok(results)
}

/// Creates a task that does not fit into a batch.
async fn create(api: &Api, mut task: PlannedTask) -> anyhow::Result<Result<(), Refused>> {
    // A task that is refused must not leave a stand-in.
    let query = if is_staged(&task) { "&dry_run=true" } else { "" };
    let mut created = post_task(api, &task, query, &task.definition).await?;
    if created.as_ref().is_err_and(|refused| make_due_now(&mut task, refused)) {
        created = post_task(api, &task, query, &task.definition).await?;
    }
    if is_staged(&task) && created.as_ref().err().is_none_or(Refused::is_taken) {
        return create_staged(api, &task).await;
    }
    Ok(created.map(drop))
}

/// No call creates a paused or touched task, and the task could fire before a second call. So a stand-in that is not due is created and
/// paused, gets the definition and the touches, and last its own pause or none. The next import goes on where one was interrupted.
async fn create_staged(api: &Api, task: &PlannedTask) -> anyhow::Result<Result<(), Refused>> {
    let path = format!("/v1/tasks/{}?namespace={}", task.id, task.namespace);
    match post_task(api, task, "", &stand_in(task)).await? {
        Ok(_) => {
            let unfinished = json!({"note": UNFINISHED}).to_string();
            let own = task.pause.as_ref().filter(|_| task.touches.is_empty());
            act(api, task, "pause", own.unwrap_or(&unfinished)).await?;
            if let Err(refused) = send(api, Method::PUT, &path, &merge(&task.definition, r#"{"id":null}"#)).await? {
                return Ok(Err(refused));
            }
            if own.is_some() {
                return Ok(Ok(()));
            }
        }
        Err(refused) if refused.is_taken() => {
            // Tells whether the task that is there is the same.
            let found = match post_task(api, task, "", &task.definition).await? {
                Ok(_) => send(api, Method::GET, &path, "").await?,
                refused => refused,
            };
            if !found.as_ref().is_ok_and(|found| found.paused["note"] == UNFINISHED) {
                return Ok(found.map(drop));
            }
        }
        Err(refused) => return Ok(Err(refused)),
    }
    for at_ms in &task.touches {
        act(api, task, "touch", &json!({"at": rfc3339_ms(*at_ms)}).to_string()).await?;
    }
    match &task.pause {
        Some(pause) if act(api, task, "pause", pause).await? => {}
        _ => drop(act(api, task, "resume", "").await?),
    }
    Ok(Ok(()))
}

fn stand_in(task: &PlannedTask) -> String {
    let callback = member(&task.definition, "callback");
    let url: Value = serde_json::from_str(member(callback, "url")).unwrap_or_default();
    let stand_in = json!({
        "id": task.id,
        "name": UNFINISHED,
        "schedule": {"every": "1d", "start_at": "3000-01-01T00:00:00Z"},
        "callback": {"url": url},
    });
    stand_in.to_string()
}

/// The text of a member of a JSON object; empty if there is none.
fn member<'a>(object: &'a str, name: &str) -> &'a str {
    let JsonMembers(members) = serde_json::from_str(object).unwrap_or_default();
    let found = members.into_iter().find(|(known, _)| known == name);
    found.map_or("", |(_, raw)| raw.get())
}

async fn post_task(api: &Api, task: &PlannedTask, query: &str, body: &str) -> anyhow::Result<Result<Found, Refused>> {
    send(
        api,
        Method::POST,
        &format!("/v1/tasks?namespace={}{query}", task.namespace),
        body,
    )
    .await
}

/// `call` is the last part of the path. `false` if the exported instant has passed, so that there was nothing to set.
async fn act(api: &Api, task: &PlannedTask, call: &str, body: &str) -> anyhow::Result<bool> {
    let PlannedTask { id, namespace, .. } = task;
    let told = send(
        api,
        Method::POST,
        &format!("/v1/tasks/{id}/{call}?namespace={namespace}"),
        body,
    )
    .await;
    match told.with_context(|| format!("task {id} is there, but its {call} may be missing"))? {
        Err(refused) if refused.code != "past" => {
            bail!("task {id} is there, but its {call} is missing: {}", refused.detail)
        }
        told => Ok(told.is_ok()),
    }
}

/// Sends a request that is safe to repeat, and repeats it while the cluster cannot take it.
pub(super) async fn send(api: &Api, method: Method, path: &str, body: &str) -> anyhow::Result<Result<Found, Refused>> {
    let (url, body) = (api.url(path), Bytes::copy_from_slice(body.as_bytes()));
    // With it a task may exceed the limits that its release did not have.
    let headers = HeaderMap::from_iter([(
        HeaderName::from_static("xcron-import"),
        HeaderValue::from_static("true"),
    )]);
    let mut tries = 1;
    loop {
        let asked = api
            .client()
            .ask(&url, method.clone(), headers.clone(), body.clone())
            .await;
        let (status, _, answer) = asked.context("the outcome is unknown; import again")?;
        let is_node = || format!("{url} answered {status}: is that the API of a node?");
        if status.is_success() {
            return Ok(Ok(serde_json::from_slice(&answer).with_context(is_node)?));
        }
        let refused: Refused = serde_json::from_slice(&answer).with_context(is_node)?;
        if !refused.may_succeed_later() || tries == TRIES_MAX {
            return Ok(Err(refused));
        }
        tries += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_with_its_brackets_and_commas_is_no_larger_than_the_limit() {
        let rest = IMPORT_REQUEST_BYTES_MAX - "[1234567,]".len();
        assert_eq!(fitting([7, rest, 1].into_iter()), 2);
        assert_eq!(fitting([7, rest + 1, 1].into_iter()), 1);
        assert_eq!(fitting([10 * IMPORT_REQUEST_BYTES_MAX].into_iter()), 1);
    }
}
