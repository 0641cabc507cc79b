//! Adds notes to a plan about the state and references that are lost with each deleted task. A rename counts as a
//! delete and a create.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::needs::parents_if_has_period;
use crate::apply::planner::{Action, Plan};
use crate::apply::renames::{is_closed, labels_of_matching_periods, periods_of};
use xcron_client::Client;
use xcron_core::features::periods::notes::ADVICE;
use xcron_types::alerts::AlertDefinition;
use xcron_types::fires::FailedFilter;
use xcron_types::v1::{TaskInfo, TaskSpec};

/// Maximum number of to-be-deleted tasks whose state is fetched to warn of losses.
const TASKS_MAX: usize = 200;

/// The kind and the name of a task or resource, such as `("alert", "payments")`.
type KindAndName = (&'static str, String);

/// Adds notes to `plan` about the tasks that it deletes: what state each one loses, and which alert rules and tasks
/// will still refer to it.
pub(super) async fn note_effects_of_deletes(client: &Client, items: &[Item], plan: &mut Plan) -> anyhow::Result<()> {
    let deletes = plan.steps.iter().filter(|step| step.action == Action::Delete);
    let deleted_items: BTreeSet<_> = deletes.map(|step| (step.kind.word(), step.name.clone())).collect();
    let deleted_task_ids: BTreeSet<&String> = deleted_items
        .iter()
        .filter(|(kind, _)| *kind == Kind::TASK.word())
        .map(|(_, id)| id)
        .collect();
    if deleted_task_ids.is_empty() {
        return Ok(());
    }

    // Searching the stored tasks for `needs` is costly, so it is done only if a deleted task may have dependents. The
    // loop inspects only the first `TASKS_MAX` deleted tasks, so assume that any further ones have dependents.
    let mut may_have_dependent_tasks = deleted_task_ids.len() > TASKS_MAX;
    for id in deleted_task_ids.iter().take(TASKS_MAX) {
        let task = client.tasks().get(id).await?;
        // Only a task with a `period` can be needed by other tasks.
        may_have_dependent_tasks |= task.definition.period.is_some();
        plan.notes.extend(describe_losses(client, &task).await?);
    }
    if deleted_task_ids.len() > TASKS_MAX {
        plan.notes.push(format!(
            "lost state is listed for the first {TASKS_MAX} deleted tasks only"
        ));
    }

    let references = task_references(client, items, may_have_dependent_tasks).await?;
    note_dangling_references(references, &deleted_items, &deleted_task_ids, plan);
    Ok(())
}

/// Adds a note to `plan` for each reference to a deleted task, unless the referring alert rule or task is deleted too.
fn note_dangling_references(
    task_ids_by_referrer: BTreeMap<KindAndName, Vec<String>>,
    deleted_items: &BTreeSet<KindAndName>,
    deleted_task_ids: &BTreeSet<&String>,
    plan: &mut Plan,
) {
    for (referrer, task_ids) in task_ids_by_referrer {
        if deleted_items.contains(&referrer) {
            continue;
        }

        for id in task_ids.iter().filter(|id| deleted_task_ids.contains(id)) {
            plan.notes.push(dangling_reference_note(&referrer, id));
        }
    }
}

/// Describes what happens to `referrer`, an alert rule or a task, once the task `id` that it refers to is deleted.
fn dangling_reference_note(referrer: &KindAndName, id: &str) -> String {
    let (kind, name) = referrer;
    if *kind == Kind::TASK.word() {
        // The task lists the deleted one in `needs`.
        format!("task {name} names the deleted task {id}, and will wait for it")
    } else {
        // The delete may be half of a rename. The alert rule would then keep watching the old id.
        format!("{kind} {name} names the deleted task {id}, and does not follow a rename")
    }
}

/// Returns a note for each kind of state that deleting `task` would lose.
async fn describe_losses(client: &Client, task: &TaskInfo) -> anyhow::Result<Vec<String>> {
    let id = &task.id;

    // A task with a `period` processes one day, week or month in each run. Its ledger records which of these are done
    // or have failed, and is kept after the delete. So one note about that ledger covers everything.
    if task.definition.period.is_some() {
        return Ok(vec![describe_ledger_after_delete(client, id).await?]);
    }

    // A failure is "open" until its work is done, or the user resolves it.
    let mut notes = Vec::new();
    let open_failures = count_open_failures(client, id).await?;
    if open_failures > 0 {
        notes.push(format!(
            "deleting task {id} discards its failed runs that are still open ({open_failures}): retry or resolve them first"
        ));
    }

    // A task that replaces this one would not know up to which date the data has been processed.
    notes.extend(describe_lost_progress(id, &task.definition)?);
    Ok(notes)
}

/// Describes what happens to a deleted task's ledger, the record of which periods it has finished. The cluster keeps
/// the ledger, and goes on reporting its unfinished periods.
async fn describe_ledger_after_delete(client: &Client, id: &str) -> anyhow::Result<String> {
    let periods = periods_of(client, id).await?;
    let unfinished_labels = labels_of_matching_periods(&periods, |period| !is_closed(period));

    Ok(match unfinished_labels {
        Some(labels) => format!(
            "deleting task {id} leaves unfinished periods behind: {labels}. They are reported until you close each with 'xcron task resolve {id} --period LABEL --note TEXT'"
        ),
        None => format!("deleting task {id} keeps its ledger for 90 days, for this id only"),
    })
}

/// Warns that data may be missed or processed twice if a recurring task is replaced by a new one. That can happen if
/// its callback selects the data with the placeholder `{{last_success}}` or `{{due}}`. `None` for any other task.
fn describe_lost_progress(id: &str, task: &TaskSpec) -> serde_json::Result<Option<String>> {
    let is_recurring_template = task.callback.template == Some(true) && task.schedule.is_recurring();
    if !is_recurring_template {
        return Ok(None);
    }

    // Remove spaces, so that `{{ due }}` is found too.
    let template = serde_json::to_string(&task.callback)?.replace(' ', "");

    // Each run processes the time window since the last success, and a new task does not know when that was.
    if template.contains("{{last_success") {
        return Ok(Some(format!(
            "deleting task {id} discards its `last_success`, so the first window of a new task leaves a gap. {ADVICE}"
        )));
    }

    // Each run processes the date on which it is due. If the old task has run today at 01:00, and the new one is due at
    // 02:00, today is processed twice. With the times the other way round, today may be dropped.
    if template.contains("{{due") {
        return Ok(Some(format!(
            "deleting task {id} may drop or repeat a date if a new task takes its place. {ADVICE}"
        )));
    }
    Ok(None)
}

async fn count_open_failures(client: &Client, id: &str) -> anyhow::Result<usize> {
    let request = client.list_open_failures(&FailedFilter::default()).param("task", id);
    Ok(request.await?.fires.len())
}

/// Maps each alert rule and task to the ids of the tasks that it will refer to after the apply. An alert rule refers to
/// the tasks that it watches, and a task to those that it `needs`.
///
/// Reads the stored alert rules and the `items` of the files. Reads the stored tasks only if `includes_stored_tasks`.
async fn task_references(
    client: &Client,
    items: &[Item],
    includes_stored_tasks: bool,
) -> anyhow::Result<BTreeMap<KindAndName, Vec<String>>> {
    let mut references = BTreeMap::new();
    for rule in client.list_alerts().await?.alerts {
        let watched = rule.definition.matches.tasks.unwrap_or_default();
        references.insert(("alert", rule.name), watched);
    }

    if includes_stored_tasks {
        // Only a task with a `period` can have `needs`.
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
                // For a calendar, flow or channel, parsing fails, which leaves the list of ids empty.
                let rule = serde_json::from_str::<AlertDefinition>(json.as_str()).ok();
                rule.and_then(|rule| rule.matches.tasks)
            }
        };
        references.insert((item.kind.word(), item.name.clone()), task_ids.unwrap_or_default());
    }
    Ok(references)
}
