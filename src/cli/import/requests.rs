//! Creates the tasks of a part: plain timers in batches, and all others one by one with their state.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};

use xcron_client::{Client, Error, Request};
use xcron_core::export::ImportPlan;
use xcron_types::limits::IMPORT_REQUEST_BYTES_MAX;
use xcron_types::problem::{Code, Problem, Retry};
use xcron_types::v1::BatchResult;

/// How many requests for single tasks of one part are sent at the same time.
const CONCURRENT_REQUESTS_MAX: usize = 16;
/// How often a task is sent again that was not created for lack of a leader or of room, and the pause before that. Together
/// longer than the restart of a node.
const TRIES_MAX: usize = 40;
const PAUSE: Duration = Duration::from_millis(500);
const UNKNOWN_OUTCOME: &str = "the import may be incomplete; run it again";

/// A task's line in the export.
#[derive(Debug)]
pub(super) struct TaskLine {
    pub(super) plan: ImportPlan,
    pub(super) text: String,
}

impl TaskLine {
    fn batch_item(&self) -> &str {
        self.plan.batch_item.as_deref().unwrap_or_default()
    }
}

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
    tasks: Vec<TaskLine>,
    runs_overdue: bool,
) -> anyhow::Result<Vec<TaskResult>> {
    let (timers, mut singles): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|task| task.plan.batch_item.is_some());

    let mut results = Vec::new();
    for (timer, refusal) in create_timers(client, timers).await? {
        // A batch takes no due time in the past.
        if runs_overdue && refusal.as_ref().is_some_and(|refusal| refusal.code == Code::Past) {
            singles.push(timer);
        } else {
            results.push(TaskResult {
                name: timer.plan.name(),
                result: refusal.map_or(Ok(()), Err),
            });
        }
    }

    let singles = stream::iter(singles).map(|task| create_with_state(client, task, runs_overdue));
    let singles: Vec<TaskResult> = singles.buffer_unordered(CONCURRENT_REQUESTS_MAX).try_collect().await?;
    results.extend(singles);
    Ok(results)
}

async fn create_with_state(client: &Client, task: TaskLine, runs_overdue: bool) -> anyhow::Result<TaskResult> {
    let TaskLine { plan, text } = task;
    let request = client
        .import_task(&plan.id, text)
        .param("namespace", &plan.namespace)
        .param("run_overdue", runs_overdue);
    Ok(TaskResult {
        name: plan.name(),
        result: send(request).await?.map(drop),
    })
}

/// Creates timers in batches. Returns each with the reason why it was refused, if it was.
async fn create_timers(client: &Client, mut timers: Vec<TaskLine>) -> anyhow::Result<Vec<(TaskLine, Option<Problem>)>> {
    // One request takes the tasks of one namespace.
    timers.sort_by(|one, other| one.plan.namespace.cmp(&other.plan.namespace));

    let mut done = Vec::new();
    for tries in 1.. {
        let results = create_all(client, &timers).await?;
        for (timer, result) in std::mem::take(&mut timers).into_iter().zip(results) {
            match result.problem {
                Some(refused) if refused.retry != Retry::Never && tries < TRIES_MAX => timers.push(timer),
                refusal => done.push((timer, refusal)),
            }
        }
        if timers.is_empty() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(done)
}

async fn create_all(client: &Client, tasks: &[TaskLine]) -> anyhow::Result<Vec<BatchResult>> {
    let mut results = Vec::with_capacity(tasks.len());
    for mut alike in tasks.chunk_by(|one, next| one.plan.namespace == next.plan.namespace) {
        while !alike.is_empty() {
            let batch;
            (batch, alike) = alike.split_at(fitting(alike.iter().map(|task| task.batch_item().len())));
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
async fn create_batch(client: &Client, tasks: &[TaskLine]) -> anyhow::Result<Vec<BatchResult>> {
    let definitions: Vec<&str> = tasks.iter().map(TaskLine::batch_item).collect();
    let batch = client.tasks().batch(&[]).json(format!("[{}]", definitions.join(",")));
    let results = as_import(batch)
        .param("namespace", &tasks[0].plan.namespace)
        .await
        .context(UNKNOWN_OUTCOME)?
        .results;
    ensure!(
        results.len() == tasks.len(),
        "the node sent an incomplete response; import again"
    );
    Ok(results)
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
