//! Imports ledgers, the records of which periods (such as days) a task has processed. A ledger is normally imported
//! with its task. This file handles those that need a request of their own: ledgers without a task (retired ones),
//! ledgers that list `former_holidays`, and ledgers whose task id already exists in the cluster.

use serde::Deserialize;

use crate::import::requests::{TaskResult, send};
use xcron_client::{Client, Request};
use xcron_types::id::DEFAULT;
use xcron_types::ledgers::LedgerContent;
use xcron_types::periods::ExportedLedger;
use xcron_types::problem::{Code, Problem};
use xcron_types::v1::{PeriodPolicy, TaskRevision};

/// The fields of an exported task that are needed to import its ledger, the record of its periods' states.
#[derive(Debug, Deserialize)]
pub(super) struct Ledger {
    id: String,
    namespace: Option<String>,
    period: PeriodPolicy,
    #[serde(rename = "ledger")]
    content: ExportedLedger,
}

/// A ledger of the export, with the name that messages use for its task.
#[derive(Debug)]
pub(super) struct NamedLedger {
    pub(super) task_name: String,
    pub(super) ledger: Ledger,
    /// Whether the ledger's task is imported too.
    pub(super) has_task: bool,
}

impl Ledger {
    fn request(&self, client: &Client) -> Request<TaskRevision> {
        let content = LedgerContent::new(self.period.unit, self.content.clone());
        client
            .import_ledger(&self.id, &content)
            .param("namespace", self.namespace.as_deref().unwrap_or(DEFAULT))
    }
}

/// Imports the ledgers (tasks' records of finished periods) that list `former_holidays`, before their tasks are
/// created. Former holidays are past dates that need no run, although the calendar no longer lists them. These ledgers
/// need a request of their own, because the request that creates a task ignores that field.
pub(super) async fn import_early(client: &Client, ledgers: &[NamedLedger]) -> anyhow::Result<()> {
    for NamedLedger { ledger, has_task, .. } in ledgers {
        if *has_task && !ledger.content.former_holidays.is_empty() {
            // Ignore a refusal: creating the task will run into the same conflict and report it.
            let _refused = send(ledger.request(client)).await?;
        }
    }
    Ok(())
}

/// Imports the ledgers that were not created along with a task. A ledger records which periods a task has processed.
///
/// `task_results` has the results of creating the tasks, and is updated with the results for these ledgers.
pub(super) async fn import(
    client: &Client,
    ledgers: Vec<NamedLedger>,
    task_results: &mut Vec<TaskResult>,
) -> anyhow::Result<()> {
    for NamedLedger {
        task_name,
        ledger,
        has_task,
    } in ledgers
    {
        if !has_task {
            // The export has only the ledger, so it gets a result of its own.
            task_results.push(import_without_task(client, &ledger, task_name).await?);
        } else if let Some(refusal) = find_id_taken_refusal(task_results, &task_name) {
            // The node refused the task and its ledger, because the id is taken. Try to import the ledger alone.
            import_and_append_result_to_refusal(client, &ledger, refusal).await?;
        }
    }
    Ok(())
}

/// Imports a ledger that has no task, and returns the result to report under `name`. Fails only if the node gives no
/// valid response.
async fn import_without_task(client: &Client, ledger: &Ledger, name: String) -> anyhow::Result<TaskResult> {
    let response: Result<TaskRevision, Problem> = send(ledger.request(client)).await?;
    let result = response.map(drop);
    Ok(TaskResult { name, result })
}

/// Returns the node's refusal of the task `name`, if the reason was that its id is taken.
fn find_id_taken_refusal<'a>(task_results: &'a mut [TaskResult], name: &str) -> Option<&'a mut Problem> {
    let task = task_results.iter_mut().find(|task| task.name == name)?;
    let refusal = task.result.as_mut().err()?;
    (refusal.code == Code::IdTaken).then_some(refusal)
}

/// Imports the ledger of a task that the node has refused, and appends the result to the text of that `refusal`.
async fn import_and_append_result_to_refusal(
    client: &Client,
    ledger: &Ledger,
    refusal: &mut Problem,
) -> anyhow::Result<()> {
    let response: Result<TaskRevision, Problem> = send(ledger.request(client)).await?;
    let remark = match response {
        Ok(_) => "only its ledger was imported".to_owned(),
        Err(problem) => problem.detail,
    };
    refusal.detail = format!("{}; {remark}", refusal.detail);
    Ok(())
}
