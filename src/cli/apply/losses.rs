//! Adds notes to a plan about the state and references that are lost with each deleted task. A rename counts as a
//! delete and a create.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::needs::parents_if_has_period;
use crate::apply::planner::{Action, Plan};
use crate::apply::renames::{is_closed, labels, periods_of};
use xcron_client::Client;
use xcron_core::features::periods::notes::ADVICE;
use xcron_types::alerts::AlertRuleDefinition;
use xcron_types::fires::FailedFilter;
use xcron_types::v1::TaskInfo;

/// Maximum number of to-be-deleted tasks whose state is fetched to warn of losses.
const TASKS_MAX: usize = 200;

/// Adds notes to `plan` on the state that each deleted task loses, and on the alert rules and tasks that still refer to
/// it. `items` are the definitions in the files that are being applied.
pub(super) async fn note_effects_of_deletes(client: &Client, items: &[Item], plan: &mut Plan) -> anyhow::Result<()> {
    let deletes = plan.steps.iter().filter(|step| step.action == Action::Delete);
    let deleted: BTreeSet<_> = deletes.map(|step| (step.kind.word(), step.name.clone())).collect();
    let deleted_tasks: BTreeSet<&String> = deleted
        .iter()
        .filter(|(kind, _)| *kind == Kind::TASK.word())
        .map(|(_, id)| id)
        .collect();
    if deleted_tasks.is_empty() {
        return Ok(());
    }

    let mut any_has_period = false;
    for id in deleted_tasks.iter().take(TASKS_MAX) {
        let task = client.tasks().get(id).await?;
        any_has_period |= task.definition.period.is_some();
        for loss in lost_state(client, &task).await? {
            plan.notes.push(format!("deleting task {id} {loss}"));
        }
    }
    if deleted_tasks.len() > TASKS_MAX {
        plan.notes.push(format!(
            "lost state is listed for the first {TASKS_MAX} deleted tasks only"
        ));
    }

    // Other tasks can depend only on a task that has a `period`.
    let includes_stored_tasks = any_has_period;
    for (referrer, task_ids) in task_references(client, items, includes_stored_tasks).await? {
        if deleted.contains(&referrer) {
            continue;
        }

        let (kind, name) = referrer;
        let effect = match kind {
            // Renaming a task in the files deletes its old id, which the rule goes on watching.
            "alert" => "does not follow a rename",
            _ => "will wait for it",
        };
        for id in task_ids.iter().filter(|id| deleted_tasks.contains(id)) {
            plan.notes
                .push(format!("{kind} {name} names the deleted task {id}, and {effect}"));
        }
    }
    Ok(())
}

/// Describes the effects of deleting `task`. Each text continues the words "deleting task ID".
async fn lost_state(client: &Client, task: &TaskInfo) -> anyhow::Result<Vec<String>> {
    let id = &task.id;
    // The task's ledger, which records the periods (such as days) that are done, outlives the delete.
    if task.definition.period.is_some() {
        let periods = periods_of(client, id).await?;
        let loss = match labels(&periods, |period| !is_closed(period)) {
            Some(labels) => format!(
                "leaves unfinished periods behind: {labels}. They are reported until you close each with 'xcron task resolve {id} --period LABEL --note TEXT'"
            ),
            None => "keeps its ledger for 90 days, for this id only".to_owned(),
        };
        return Ok(vec![loss]);
    }

    let mut losses = Vec::new();
    let open_failures = count_open_failures(client, id).await?;
    if open_failures > 0 {
        losses.push(format!(
            "discards its failed runs that are still open ({open_failures}): retry or resolve them first"
        ));
    }

    let callback = &task.definition.callback;
    if callback.template == Some(true) && task.definition.schedule.is_recurring() {
        // A placeholder may have spaces within its braces.
        let template = serde_json::to_string(callback)?.replace(' ', "");
        if template.contains("{{last_success") {
            // Each run processes the time window since the last success, and a new task does not know when that was.
            losses.push(format!(
                "discards its `last_success`, so the first window of a new task leaves a gap. {ADVICE}"
            ));
        } else if template.contains("{{due") {
            losses.push(format!(
                "may drop or repeat a date if a new task takes its place. {ADVICE}"
            ));
        }
    }
    Ok(losses)
}

async fn count_open_failures(client: &Client, id: &str) -> anyhow::Result<usize> {
    let request = client.list_open_failures(&FailedFilter::default()).param("task", id);
    match request.await {
        Ok(page) => Ok(page.fires.len()),
        // Count no failures if the node rejects the request: release 0.2.0 cannot filter open failures (failed runs
        // that still need attention) by task, and earlier releases do not track them.
        Err(error) if error.status().is_some_and(|status| status == 400 || status == 404) => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// Finds the task ids that each definition, keyed by kind and name, will refer to after the apply. An alert rule refers
/// to the tasks that it watches, and a task to those that it `needs`. Other kinds get an empty list.
///
/// Covers the stored alert rules, the `items` of the files, and optionally the stored tasks.
async fn task_references(
    client: &Client,
    items: &[Item],
    includes_stored_tasks: bool,
) -> anyhow::Result<BTreeMap<(&'static str, String), Vec<String>>> {
    let mut references = BTreeMap::new();
    for rule in client.list_alerts().await?.alerts {
        let watched = rule.definition.matches.tasks.unwrap_or_default();
        references.insert(("alert", rule.name), watched);
    }

    if includes_stored_tasks {
        let request = client.tasks().list().param("with_period", true);
        let mut pages = request.page_size(1_000).pages();
        while let Some(page) = pages.try_next().await? {
            for task in page.value.tasks {
                if let Some(needs) = task.definition.needs {
                    references.insert(("task", task.id), needs.tasks);
                }
            }
        }
    }

    // The items of the files replace their stored versions.
    for item in items {
        let task_ids = match &item.body {
            Body::Task(task) => parents_if_has_period(task),
            Body::Resource(_, json) => {
                // A calendar, flow or channel does not parse as an alert rule.
                let rule = serde_json::from_str::<AlertRuleDefinition>(json.as_str()).ok();
                rule.and_then(|rule| rule.matches.tasks)
            }
        };
        references.insert((item.kind.word(), item.name.clone()), task_ids.unwrap_or_default());
    }
    Ok(references)
}
