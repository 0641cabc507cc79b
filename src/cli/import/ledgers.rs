//! Imports ledgers, the records of which periods (such as days) a task has processed. A ledger is normally imported
//! with its task. This file handles those that need a request of their own: ledgers without a task (retired ones),
//! ledgers that list `former_holidays`, and ledgers whose task id already exists in the cluster.

use serde::Deserialize;

use crate::import::requests::{Imported, send};
use xcron_client::{Client, Request};
use xcron_types::id::DEFAULT;
use xcron_types::ledgers::LedgerContent;
use xcron_types::periods::{ExportedLedger, PeriodPolicy};
use xcron_types::problem::Code;
use xcron_types::tasks::TaskRevision;

/// The fields of an exported task that are needed to import its ledger, the record of its periods' states.
#[derive(Debug, Deserialize)]
pub(super) struct Ledger {
    id: String,
    namespace: Option<String>,
    period: PeriodPolicy,
    #[serde(rename = "ledger")]
    content: ExportedLedger,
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
pub(super) async fn import_early(client: &Client, ledgers: &[(String, Ledger, bool)]) -> anyhow::Result<()> {
    for (_, ledger, has_task) in ledgers {
        if *has_task && !ledger.content.former_holidays.is_empty() {
            // Ignore a refusal: creating the task will run into the same conflict and report it.
            let _refused = send(ledger.request(client)).await?;
        }
    }
    Ok(())
}

/// Imports the ledgers that were not created along with a task. A ledger records which periods a task has processed.
///
/// `results` has the results of creating the tasks, by name. A ledger without a task adds its own result there.
pub(super) async fn import(
    client: &Client,
    ledgers: Vec<(String, Ledger, bool)>,
    results: &mut Vec<Imported>,
) -> anyhow::Result<()> {
    for (name, ledger, has_task) in ledgers {
        let request = ledger.request(client);
        if !has_task {
            let result = send(request).await?;
            results.push((name, result.map(drop)));
            continue;
        }

        // If the task was refused because its id is taken, import its ledger anyway, and say so in the task's error.
        let task_result = results.iter_mut().find(|(task_name, _)| *task_name == name);
        if let Some((_, Err(refusal))) = task_result
            && refusal.code == Code::IdTaken
        {
            let remark = match send(request).await? {
                Ok(_) => "only its ledger was imported".to_owned(),
                Err(problem) => problem.detail,
            };
            refusal.detail = format!("{}; {remark}", refusal.detail);
        }
    }
    Ok(())
}
