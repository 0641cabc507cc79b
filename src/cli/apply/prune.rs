//! Finds the stored items of `--owner` that are no longer in the files, and adds deletes or notes for them to the plan.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::compare::{Options, channels_of};
use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::planner::{Action, Plan, Step};
use crate::apply::runs::Runs;
use crate::resource::{self, ResourceMetadata};
use xcron_client::Client;
use xcron_types::tasks::Filter;

/// For each calendar's name, the number of the owner's pending tasks that use it.
type TaskCounts = BTreeMap<String, u64>;

pub(super) async fn add_deletes(
    client: &Client,
    items: &[Item],
    options: Options<'_>,
    plan: &mut Plan,
) -> anyhow::Result<()> {
    let Some(owner) = options.owner else { return Ok(()) };

    let own_tasks_per_calendar = prune_tasks(client, owner, options.prunes, plan).await?;
    prune_resources(client, items, owner, options.prunes_all, &own_tasks_per_calendar, plan).await
}

/// Finds the tasks that were applied with `--owner OWNER`, but are no longer in the files. Plans their deletes if
/// `should_delete`, and otherwise only adds a note.
///
/// Also returns how many of the owner's pending tasks use each calendar, which decides whether it can be pruned.
async fn prune_tasks(client: &Client, owner: &str, should_delete: bool, plan: &mut Plan) -> anyhow::Result<TaskCounts> {
    let filter = Filter {
        owner: Some(owner.to_owned()),
        ..Filter::default()
    };
    let mut pages = client.tasks().list().query(&filter).page_size(1_000).pages();

    let mut orphans = BTreeSet::new();
    let mut own_tasks_per_calendar = TaskCounts::new();
    while let Some(page) = pages.try_next().await? {
        anyhow::ensure!(
            page.value.incomplete.is_empty(),
            "cannot list all tasks of {owner}: some groups have no leader"
        );

        for task in page.value.tasks {
            let calendar = task.definition.schedule.calendar.clone().and_then(|rule| rule.name);
            let is_pending = task.next_due_at.is_some();
            if let Some(calendar) = calendar
                && is_pending
            {
                *own_tasks_per_calendar.entry(calendar).or_default() += 1;
            }

            if plan.items_in_files.contains(&(Kind::TASK, task.id.clone())) {
                continue;
            }
            orphans.insert((task.id.clone(), task.revision));

            // The task may have been renamed in the files. If it has a `period`, a rename could repeat finished work,
            // so save the task for `flag_likely_renames`.
            if task.definition.period.is_some() {
                plan.tasks_missing_from_files.insert(task.id.clone(), task);
            }
        }
    }

    if should_delete {
        for (id, revision) in orphans {
            plan.steps.push(delete_step(Kind::TASK, id, Some(revision)));
        }
    } else if let Some((example, _)) = orphans.first() {
        plan.notes.push(format!(
            "tasks of {owner} that are not in the files: {}, such as {example}; --prune deletes them",
            orphans.len()
        ));
    }
    Ok(own_tasks_per_calendar)
}

/// Finds the calendars, flows, channels and alert rules of `owner` that are no longer in the files. If `should_delete`,
/// plans the deletes of those that nothing uses. Adds a note for each one that is kept.
async fn prune_resources(
    client: &Client,
    items: &[Item],
    owner: &str,
    should_delete: bool,
    own_tasks_per_calendar: &TaskCounts,
    plan: &mut Plan,
) -> anyhow::Result<()> {
    // Go in reverse order of creation, so that an alert rule is deleted before the channels that it refers to.
    for kind in Kind::all().rev() {
        let Some(resource) = kind.resource() else { continue };
        let kind_name = resource.word;

        for (stored, definition) in resource::list(client, resource).await? {
            let name = &stored.name;
            if stored.owner.as_deref() != Some(owner) || plan.items_in_files.contains(&(kind, name.clone())) {
                continue;
            }

            let note = format!("{kind_name} {name} of {owner} is not in the files");
            if !should_delete {
                plan.notes.push(note + "; --prune-all deletes it");
                continue;
            }

            let is_used_by_files = items.iter().any(|item| depends_on(&item.body, kind_name, name));
            // A stored alert rule does not count if this plan deletes it or replaces it with a version from the files.
            let is_used_by_stored_rule = stored.used_by.iter().any(|rule| !changes_alert_rule(plan, rule));
            let is_used_by_foreign_task = kind_name == "calendar"
                && has_tasks_of_other_owners(client, name, definition.as_str(), own_tasks_per_calendar).await?;

            if is_used_by_files || is_used_by_stored_rule || is_used_by_foreign_task {
                plan.notes.push(note + ", but stays while it is in use");
            } else {
                let expected_revision = None;
                plan.steps.push(delete_step(kind, stored.name, expected_revision));
            }
        }
    }
    Ok(())
}

/// Whether the stored `calendar`, whose JSON is `definition`, is used by more tasks than those of the current owner.
async fn has_tasks_of_other_owners(
    client: &Client,
    calendar: &str,
    definition: &str,
    own_tasks_per_calendar: &TaskCounts,
) -> anyhow::Result<bool> {
    // A dry run of writing the calendar unchanged reports how many tasks use it, whoever owns them.
    let dry_run = resource::put(client, "calendar", calendar, definition).param("dry_run", true);
    let all_tasks = dry_run
        .decode_as::<ResourceMetadata>()
        .await?
        .effect
        .unwrap_or_default()
        .tasks;

    let own_tasks = own_tasks_per_calendar.get(calendar).copied().unwrap_or(0);
    Ok(all_tasks > own_tasks)
}

fn changes_alert_rule(plan: &Plan, name: &str) -> bool {
    plan.steps
        .iter()
        .any(|step| step.kind.word() == "alert" && step.name == name)
}

/// Whether the item `body` depends on the calendar or channel `name`. `word` is the resource's kind.
fn depends_on(body: &Body, word: &str, name: &String) -> bool {
    match (body, word) {
        (Body::Task(task), "calendar") => task
            .schedule
            .calendar
            .iter()
            .any(|rule| rule.name.as_ref() == Some(name)),
        (Body::Resource(_, definition), "channel") => channels_of(definition).contains(name),
        _ => false,
    }
}

fn delete_step(kind: Kind, name: String, revision: Option<u32>) -> Step {
    Step {
        action: Action::Delete,
        kind,
        name,
        changes: Vec::new(),
        runs: Runs::default(),
        body: None,
        ancestor_count: 0,
        revision,
        owner: None,
    }
}
