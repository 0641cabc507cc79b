//! Adds notes to a plan about the state and references that are lost with each deleted task. A rename counts as a
//! delete and a create.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::needs::parents;
use crate::apply::planner::{Action, Plan};
use crate::apply::renames::{is_closed, labels, periods_of};
use xcron_client::Client;
use xcron_core::features::periods::notes::ADVICE;
use xcron_types::alerts::AlertRuleDefinition;
use xcron_types::fires::FailedFilter;
use xcron_types::v1::TaskInfo;

/// Maximum number of to-be-deleted tasks whose state is fetched to warn of losses.
const TASKS_MAX: usize = 200;

pub(super) async fn add_notes(client: &Client, items: &[Item], plan: &mut Plan) -> anyhow::Result<()> {
    let deletes = plan.steps.iter().filter(|step| step.action == Action::Delete);
    let deleted: BTreeSet<_> = deletes.map(|step| (step.kind.word(), step.name.clone())).collect();
    let tasks: Vec<_> = deleted
        .iter()
        .filter(|(word, _)| *word == Kind::TASK.word())
        .map(|(_, id)| id)
        .collect();
    let mut has_periods = false;
    for id in tasks.iter().take(TASKS_MAX) {
        let task = client.tasks().get(id).await?;
        has_periods |= task.definition.period.is_some();
        plan.notes.extend(
            of_state(client, &task)
                .await?
                .iter()
                .map(|loss| format!("deleting task {id} {loss}")),
        );
    }
    plan.notes.extend(
        (tasks.len() > TASKS_MAX).then(|| format!("lost state is listed for the first {TASKS_MAX} deleted tasks only")),
    );
    if tasks.is_empty() {
        return Ok(());
    }
    for ((word, user), named) in users(client, items, has_periods)
        .await?
        .iter()
        .filter(|(user, _)| !deleted.contains(user))
    {
        let effect = if *word == "alert" {
            "does not follow a rename"
        } else {
            "will wait for it"
        };
        let lost = named.iter().filter(|id| tasks.binary_search(id).is_ok());
        plan.notes
            .extend(lost.map(|id| format!("{word} {user} names the deleted task {id}, and {effect}")));
    }
    Ok(())
}

async fn of_state(client: &Client, task: &TaskInfo) -> anyhow::Result<Vec<String>> {
    if task.definition.period.is_some() {
        let unfinished = labels(&periods_of(client, &task.id).await?, |period| !is_closed(period));
        let left = unfinished.map(|labels| format!("leaves unfinished periods behind: {labels}. They are reported until you close each with 'xcron task resolve {} --period LABEL --note TEXT'", task.id));
        return Ok(vec![
            left.unwrap_or("keeps its ledger for 90 days, for this id only".to_owned()),
        ]);
    }
    let open = match client
        .list_open_failures(&FailedFilter::default())
        .param("task", &task.id)
        .await
    {
        Ok(page) => page.fires.len(),
        // Count no failures if the node rejects the request: release 0.2.0 cannot filter open failures (failed runs
        // that still need attention) by task, and earlier releases do not track them.
        Err(error)
            if error
                .status()
                .is_some_and(|status| matches!(status.as_u16(), 400 | 404)) =>
        {
            0
        }
        Err(error) => return Err(error.into()),
    };
    let callback = &task.definition.callback;
    let text = if callback.template == Some(true) && task.definition.schedule.is_recurring() {
        serde_json::to_string(callback)?.replace(' ', "")
    } else {
        String::new()
    };
    let losses = [
        (open > 0)
            .then(|| format!("discards its failed runs that are still open ({open}): retry or resolve them first")),
        text.contains("{{last_success")
            .then(|| format!("discards its `last_success`, so the first window of a new task leaves a gap. {ADVICE}")),
        (text.contains("{{due") && !text.contains("{{last_success"))
            .then(|| format!("may drop or repeat a date if a new task takes its place. {ADVICE}")),
    ];
    Ok(losses.into_iter().flatten().collect())
}

/// Maps each alert rule and task, keyed by kind and name, to the task ids that it will refer to after the apply: the
/// tasks that a rule watches, or that a task `needs`. Stored tasks are fetched only if `has_periods`, which says that a
/// task to be deleted has a `period` and so could be needed by others.
async fn users(
    client: &Client,
    items: &[Item],
    has_periods: bool,
) -> anyhow::Result<BTreeMap<(&'static str, String), Vec<String>>> {
    let rules = client.list_alerts().await?.alerts.into_iter();
    let mut users: BTreeMap<_, _> = rules
        .map(|rule| (("alert", rule.name), rule.definition.matches.tasks.unwrap_or_default()))
        .collect();
    let mut pages = client
        .tasks()
        .list()
        .param("with_period", true)
        .page_size(1_000)
        .pages();
    while has_periods && let Some(page) = pages.try_next().await? {
        users.extend(
            page.value
                .tasks
                .into_iter()
                .filter_map(|task| Some((("task", task.id), task.definition.needs?.tasks))),
        );
    }
    for item in items {
        let named = match &item.body {
            Body::Task(task) => parents(task),
            Body::Resource(_, json) => serde_json::from_str(json.as_str())
                .ok()
                .and_then(|rule: AlertRuleDefinition| rule.matches.tasks),
        };
        users.insert((item.kind.word(), item.name.clone()), named.unwrap_or_default());
    }
    Ok(users)
}
