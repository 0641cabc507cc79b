//! Creates the tasks of a part: most with one request, and those that must be paused or touched one by one.

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::header::HeaderMap;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::import::parts::{ImportedTask, Part};
use crate::cli::online::Api;
use crate::core::form::merge::merge;

/// Single tasks of one part that are created at the same time.
const SINGLE_AT_ONCE: usize = 8;
/// How often a task is sent again that was not created for lack of a leader or of room, and the pause before that. Together
/// longer than the restart of a node.
const TRIES_MAX: usize = 40;
const PAUSE: Duration = Duration::from_millis(500);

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
    fn may_succeed_later(&self) -> bool {
        matches!(self.retry.as_str(), "same_request" | "after")
    }
}

#[derive(Deserialize)]
struct Answer {
    results: Vec<ItemResult>,
}

#[derive(Deserialize)]
struct ItemResult {
    problem: Option<Refused>,
}

/// The id of a task, and whether it is there now.
type Imported = (String, Result<(), Refused>);

impl Part {
    /// Creates the tasks. Their results have no particular order.
    pub(super) async fn create(self, api: &Api) -> anyhow::Result<Vec<Imported>> {
        let (mut plain, single): (Vec<_>, Vec<_>) = self
            .tasks
            .into_iter()
            .partition(|task| task.pause.is_none() && task.touch.is_none());
        // One request takes the tasks of one namespace.
        plain.sort_by(|one, other| one.namespace.cmp(&other.namespace));
        let single = stream::iter(single).map(|task| async move {
            let result = create(api, &task).await?;
            anyhow::Ok((task.id, result))
        });
        let single = single.buffer_unordered(SINGLE_AT_ONCE).collect::<Vec<_>>().await;
        let mut imported = single.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        for tries in 1.. {
            let results = create_all(api, &plain).await?;
            let mut left = Vec::new();
            for (task, result) in plain.into_iter().zip(results) {
                match result.problem {
                    Some(refused) if refused.may_succeed_later() && tries < TRIES_MAX => left.push(task),
                    Some(refused) => imported.push((task.id, Err(refused))),
                    None => imported.push((task.id, Ok(()))),
                }
            }
            if left.is_empty() {
                break;
            }
            plain = left;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(imported)
    }
}

async fn create_all(api: &Api, tasks: &[ImportedTask]) -> anyhow::Result<Vec<ItemResult>> {
    let mut results = Vec::with_capacity(tasks.len());
    for alike in tasks.chunk_by(|one, next| one.namespace == next.namespace) {
        results.extend(create_batch(api, alike).await?);
    }
    Ok(results)
}

/// Creates tasks of one namespace.
async fn create_batch(api: &Api, tasks: &[ImportedTask]) -> anyhow::Result<Vec<ItemResult>> {
    let definitions: Vec<&str> = tasks.iter().map(|task| &*task.definition).collect();
    let url = api.url(&format!("/v1/tasks:batch?namespace={}", tasks[0].namespace));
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

/// Creates a task that is paused or touched.
async fn create(api: &Api, task: &ImportedTask) -> anyhow::Result<Result<(), Refused>> {
    let created = match &task.pause {
        Some(pause) => create_paused(api, task, pause).await?,
        None => post_task(api, task, "", &task.definition).await?,
    };
    if let (Ok(StatusCode::CREATED), Some(touch)) = (&created, &task.touch) {
        act(api, task, "touch", touch).await?;
    }
    Ok(created.map(drop))
}

/// No call creates a paused task, and a task that is paused later could fire before. So a stand-in that is not due is created and paused,
/// and then gets the definition. An import that was interrupted in between finds the stand-in again.
async fn create_paused(api: &Api, task: &ImportedTask, pause: &str) -> anyhow::Result<Result<StatusCode, Refused>> {
    let is_taken = |refused: &Refused| refused.code == "id_taken";
    // A task that is refused must not leave a stand-in.
    match post_task(api, task, "&dry_run=true", &task.definition).await? {
        Err(refused) if !is_taken(&refused) => return Ok(Err(refused)),
        _ => {}
    }
    match post_task(api, task, "", &stand_in(task)).await? {
        Ok(_) => act(api, task, "pause", pause).await?,
        // Tells whether the task that is there is the same.
        Err(refused) if is_taken(&refused) => return post_task(api, task, "", &task.definition).await,
        refused => return Ok(refused),
    }
    let path = format!("/v1/tasks/{}?namespace={}", task.id, task.namespace);
    let replaced = send(api, Method::PUT, &path, &merge(&task.definition, r#"{"id":null}"#)).await?;
    Ok(replaced.map(|_| StatusCode::CREATED))
}

fn stand_in(task: &ImportedTask) -> String {
    let definition: Value = serde_json::from_str(&task.definition).unwrap_or_default();
    let stand_in = json!({
        "id": task.id,
        "name": "not wholly imported: run xcron import again",
        "schedule": {"every": "1d", "start_at": "3000-01-01T00:00:00Z"},
        "callback": {"url": definition["callback"]["url"]},
    });
    stand_in.to_string()
}

async fn post_task(
    api: &Api,
    task: &ImportedTask,
    query: &str,
    body: &str,
) -> anyhow::Result<Result<StatusCode, Refused>> {
    send(
        api,
        Method::POST,
        &format!("/v1/tasks?namespace={}{query}", task.namespace),
        body,
    )
    .await
}

/// `call` is the last part of the path.
async fn act(api: &Api, task: &ImportedTask, call: &str, body: &str) -> anyhow::Result<()> {
    let ImportedTask { id, namespace, .. } = task;
    let told = send(
        api,
        Method::POST,
        &format!("/v1/tasks/{id}/{call}?namespace={namespace}"),
        body,
    )
    .await;
    match told.with_context(|| format!("task {id} is there, but its {call} may be missing"))? {
        // If the exported instant has passed, there is nothing to set.
        Err(refused) if refused.code != "past" => {
            bail!("task {id} is there, but its {call} is missing: {}", refused.detail)
        }
        _ => Ok(()),
    }
}

async fn send(api: &Api, method: Method, path: &str, body: &str) -> anyhow::Result<Result<StatusCode, Refused>> {
    let (url, body) = (api.url(path), Bytes::copy_from_slice(body.as_bytes()));
    let asked = api.client().ask(&url, method, HeaderMap::new(), body).await;
    let (status, _, answer) = asked.context("the outcome is unknown; import again")?;
    if status.is_success() {
        return Ok(Ok(status));
    }
    let refused = serde_json::from_slice(&answer);
    let refused = refused.with_context(|| format!("{url} answered {status}: is that the API of a node?"))?;
    Ok(Err(refused))
}
