//! Creates the tasks of a part: most with one request, and those that must be paused or touched one by one.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, stream};
use serde::Deserialize;

use xcron_client::{Client, Error, Request};
use xcron_core::export::PlannedTask;
use xcron_types::json::merge::merge;
use xcron_types::json::{Duration as Interval, Timestamp};
use xcron_types::limits::{BATCH_ITEM_BYTES_MAX, IMPORT_REQUEST_BYTES_MAX};
use xcron_types::problem::{Code, Problem, Retry};
use xcron_types::v1::{BatchResult, Callback, PauseRequest, Schedule, TaskRevision, TaskSpec, TouchRequest};

/// How many requests for single tasks of one part are sent at the same time.
pub(super) const CONCURRENT_REQUESTS_MAX: usize = 8;
/// How often a task is sent again that was not created for lack of a leader or of room, and the pause before that. Together
/// longer than the restart of a node.
const TRIES_MAX: usize = 40;
const PAUSE: Duration = Duration::from_millis(500);
/// The name of a stand-in, and the note of the pause that holds a task until its import is complete.
const UNFINISHED: &str = "not wholly imported: run xcron import again";
/// The start of a stand-in's schedule: 3000-01-01.
const NEVER: Timestamp = Timestamp::from_millis(32_503_680_000_000);
const UNKNOWN_OUTCOME: &str = "the import may be incomplete; run it again";

/// The result of importing one task.
pub(super) struct TaskResult {
    /// The task's name for messages.
    pub(super) name: String,
    /// `Ok` if the cluster now has the task. Otherwise, the reason why the node has refused it.
    pub(super) result: Result<(), Problem>,
}

/// Creates the tasks. Their results have no particular order.
pub(super) async fn create_tasks(
    client: &Client,
    tasks: Vec<(String, PlannedTask)>,
) -> anyhow::Result<Vec<TaskResult>> {
    let (mut imported, tasks) = create_originals(client, tasks).await?;
    let (plain, single): (Vec<_>, Vec<_>) = tasks
        .into_iter()
        .partition(|(_, task)| !is_staged(task) && !task.is_oversize() && task.definition.len() < BATCH_ITEM_BYTES_MAX);
    let single = stream::iter(single).map(|(name, task)| async move {
        let result = create(client, task).await?;
        anyhow::Ok(TaskResult { name, result })
    });
    let single = single
        .buffer_unordered(CONCURRENT_REQUESTS_MAX)
        .collect::<Vec<_>>()
        .await;
    imported.extend(single.into_iter().collect::<anyhow::Result<Vec<_>>>()?);
    imported.extend(create_plain(client, plain).await?);
    Ok(imported)
}

/// Creates tasks as their clients wrote them, with their progress and pause, so that a later `PUT` of the same definition changes nothing.
/// Also returns the tasks that need the other way: their export has no original, or the cluster has them in the other form.
async fn create_originals(
    client: &Client,
    tasks: Vec<(String, PlannedTask)>,
) -> anyhow::Result<(Vec<TaskResult>, Vec<(String, PlannedTask)>)> {
    let (mut originals, mut others, mut imported) = (Vec::new(), Vec::new(), Vec::new());
    let mut tried = BTreeMap::new();
    for (name, task) in tasks {
        match as_original(&task).filter(|_| !tried.contains_key(&name)) {
            Some(original) => {
                originals.push((name.clone(), original));
                tried.insert(name, task);
            }
            None => others.push((name, task)),
        }
    }
    for TaskResult { name, result } in create_plain(client, originals).await? {
        match (result, tried.remove(&name)) {
            (Err(_), Some(task)) => others.push((name, task)),
            (result, _) => imported.push(TaskResult { name, result }),
        }
    }
    Ok((imported, others))
}

fn as_original(task: &PlannedTask) -> Option<PlannedTask> {
    let mut definition = task
        .with_original()
        .filter(|_| task.touches.is_empty() && !task.is_oversize())?;
    if let Some(pause) = &task.pause {
        definition = merge(&definition, &format!(r#"{{"paused":{pause}}}"#));
    }
    (definition.len() < BATCH_ITEM_BYTES_MAX).then(|| PlannedTask {
        definition,
        when_past: None,
        ..task.clone()
    })
}

/// Creates tasks in batches.
async fn create_plain(client: &Client, mut plain: Vec<(String, PlannedTask)>) -> anyhow::Result<Vec<TaskResult>> {
    // One request takes the tasks of one namespace.
    plain.sort_by(|(_, one), (_, other)| one.namespace.cmp(&other.namespace));
    let mut imported = Vec::new();
    for tries in 1.. {
        let results = create_all(client, &plain).await?;
        let (mut left, mut must_wait) = (Vec::new(), false);
        for ((name, mut task), result) in plain.into_iter().zip(results) {
            match result.problem {
                Some(refused) if refused.retry != Retry::Never && tries < TRIES_MAX => {
                    must_wait = true;
                    left.push((name, task));
                }
                Some(refused) if make_due_now(&mut task, &refused) => left.push((name, task)),
                refused => imported.push(TaskResult {
                    name,
                    result: refused.map_or(Ok(()), Err),
                }),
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
fn make_due_now(task: &mut PlannedTask, refused: &Problem) -> bool {
    let other = task.when_past.take_if(|_| refused.code == Code::Past);
    other.map(|other| task.definition = other).is_some()
}

async fn create_all(client: &Client, tasks: &[(String, PlannedTask)]) -> anyhow::Result<Vec<BatchResult>> {
    let mut results = Vec::with_capacity(tasks.len());
    for mut alike in tasks.chunk_by(|(_, one), (_, next)| one.namespace == next.namespace) {
        while !alike.is_empty() {
            let batch;
            (batch, alike) = alike.split_at(fitting(alike.iter().map(|(_, task)| task.definition.len())));
            results.extend(create_batch(client, batch).await?);
        }
    }
    Ok(results)
}

/// How many items with these lengths the next batch takes: at least one.
fn fitting(lengths: impl Iterator<Item = usize>) -> usize {
    // The opening bracket, and after each item a comma or the closing one.
    let mut bytes = 1;
    let fits = |length: &usize| {
        bytes += length + 1;
        bytes <= IMPORT_REQUEST_BYTES_MAX
    };
    lengths.take_while(fits).count().max(1)
}

/// Creates tasks of one namespace.
async fn create_batch(client: &Client, tasks: &[(String, PlannedTask)]) -> anyhow::Result<Vec<BatchResult>> {
    let definitions: Vec<&str> = tasks.iter().map(|(_, task)| &*task.definition).collect();
    let batch = client.tasks().batch(&[]).json(format!("[{}]", definitions.join(",")));
    let results = within(&tasks[0].1, as_import(batch))
        .await
        .context(UNKNOWN_OUTCOME)?
        .results;
    ensure!(
        results.len() == tasks.len(),
        "the node sent an incomplete response; import again"
    );
    Ok(results)
}

/// Creates a task that does not fit into a batch.
async fn create(client: &Client, mut task: PlannedTask) -> anyhow::Result<Result<(), Problem>> {
    let post = async |task: &PlannedTask| {
        // A task that is refused must not leave a stand-in.
        if is_staged(task) {
            return Ok(send(create_request(client, task).dry_run()).await?.map(drop));
        }
        anyhow::Ok(send(create_request(client, task)).await?.map(drop))
    };
    let mut created = post(&task).await?;
    if created.as_ref().is_err_and(|refused| make_due_now(&mut task, refused)) {
        created = post(&task).await?;
    }
    if is_staged(&task)
        && created
            .as_ref()
            .err()
            .is_none_or(|refused| refused.code == Code::IdTaken)
    {
        return create_staged(client, &task).await;
    }
    Ok(created)
}

/// Creates a task that is touched or paused after its create, and must not run in between. So a stand-in that is not due is created and
/// paused, gets the definition and the touches, and last its own pause or none. The next import goes on where one was interrupted.
async fn create_staged(client: &Client, task: &PlannedTask) -> anyhow::Result<Result<(), Problem>> {
    let id = &task.id;
    // The node validates the exported pause.
    let own_pause = (task.pause.clone()).map(|json| client.tasks().pause(id, &PauseRequest::default()).json(json));
    match send(within(task, client.tasks().create(&stand_in(task)))).await? {
        Ok(_) => {
            let unfinished = PauseRequest::default().with_note(UNFINISHED);
            let own = own_pause.as_ref().filter(|_| task.touches.is_empty());
            let pause = own.cloned().unwrap_or_else(|| client.tasks().pause(id, &unfinished));
            act(task, "pause", pause).await?;
            let replace = client.tasks().put(id, &TaskSpec::default());
            if let Err(refused) = send(within(task, replace.json(merge(&task.definition, r#"{"id":null}"#)))).await? {
                return Ok(Err(refused));
            }
            if own.is_some() {
                return Ok(Ok(()));
            }
        }
        Err(refused) if refused.code == Code::IdTaken => {
            // This succeeds only if the existing task is the same.
            if let Err(refused) = send(create_request(client, task)).await? {
                return Ok(Err(refused));
            }
            let found = send(within(task, client.tasks().get(id))).await?;
            let pause = found.as_ref().ok().and_then(|found| found.paused.as_ref());
            if pause.is_none_or(|pause| pause.note != UNFINISHED) {
                return Ok(found.map(drop));
            }
        }
        Err(refused) => return Ok(Err(refused)),
    }
    for at_ms in &task.touches {
        let touch = TouchRequest::default().with_at(Timestamp::from_millis(*at_ms));
        act(task, "touch", client.tasks().touch(id, &touch)).await?;
    }
    match &own_pause {
        Some(pause) if act(task, "pause", pause.clone()).await? => {}
        _ => drop(act(task, "resume", client.tasks().resume(id)).await?),
    }
    Ok(Ok(()))
}

fn stand_in(task: &PlannedTask) -> TaskSpec {
    // Only the URL: the rest may be of a release with other rules.
    #[derive(Default, Deserialize)]
    struct Url {
        url: String,
    }
    #[derive(Default, Deserialize)]
    struct Target {
        callback: Url,
    }
    let Target { callback } = serde_json::from_str(&task.definition).unwrap_or_default();
    let schedule = Schedule::every(Interval::from_secs(86_400)).with_start_at(NEVER);
    TaskSpec::new(schedule, Callback::new(callback.url))
        .with_id(&task.id)
        .with_name(UNFINISHED)
}

/// The exported definition is sent byte for byte.
fn create_request(client: &Client, task: &PlannedTask) -> Request<TaskRevision> {
    within(
        task,
        client
            .tasks()
            .create(&TaskSpec::default())
            .json(task.definition.clone()),
    )
}

pub(super) fn within<T>(task: &PlannedTask, request: Request<T>) -> Request<T> {
    request.param("namespace", &task.namespace)
}

/// `false` if the exported time has passed, so that there was nothing to set.
async fn act(task: &PlannedTask, action: &str, request: Request<TaskRevision>) -> anyhow::Result<bool> {
    let (id, result) = (&task.id, send(within(task, request)).await);
    match result.with_context(|| format!("task {id} was created, but its {action} may be missing"))? {
        Err(refused) if refused.code != Code::Past => {
            bail!("task {id} was created, but its {action} is missing: {}", refused.detail)
        }
        result => Ok(result.is_ok()),
    }
}

/// Lets a task have an IP address that the node blocks, or exceed the limits that its release did not have.
fn as_import<T>(request: Request<T>) -> Request<T> {
    request.header("xcron-import", "true")
}

/// Sends a request that is safe to repeat, and repeats it while the cluster cannot take it. Unlike the client's own retries, this gives up
/// at once when the node is unreachable.
pub(super) async fn send<T>(request: Request<T>) -> anyhow::Result<Result<T, Problem>> {
    let request = as_import(request);
    let mut tries = 1;
    loop {
        let error = match request.clone().send().await {
            Ok(response) => return Ok(Ok(response.value)),
            Err(Error::Unknown { source, .. }) => *source,
            Err(error) => error,
        };
        let problem = match error {
            Error::Rejected { problem, .. } => *problem,
            Error::UnexpectedResponse { .. } => bail!("{error}; is that the API of a node?"),
            _ => return Err(error).context(UNKNOWN_OUTCOME),
        };
        if problem.retry == Retry::Never || tries == TRIES_MAX {
            return Ok(Err(problem));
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
