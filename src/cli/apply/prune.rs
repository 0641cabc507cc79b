//! Finds the stored items of `--owner` that are no longer in the files, and adds deletes or notes for them to the plan.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::planner::{Action, Options, Plan, Step, channels_of};
use crate::apply::runs::Runs;
use crate::resource::{self, Stored};
use xcron_client::Client;
use xcron_types::tasks::Filter;

pub(super) async fn add_deletes(
    client: &Client,
    items: &[Item],
    options: Options<'_>,
    plan: &mut Plan,
) -> anyhow::Result<()> {
    let Some(owner) = options.owner else { return Ok(()) };
    let filter = Filter {
        owner: Some(owner.to_owned()),
        ..Filter::default()
    };
    let mut pages = client.tasks().list().query(&filter).page_size(1_000).pages();
    let (mut others, mut own_users) = (BTreeSet::new(), BTreeMap::<_, u64>::new());
    while let Some(page) = pages.try_next().await? {
        anyhow::ensure!(
            page.value.incomplete.is_empty(),
            "cannot list all tasks of {owner}: some groups have no leader"
        );
        for task in page.value.tasks {
            let calendar = task.definition.schedule.calendar.clone().and_then(|rule| rule.name);
            *own_users.entry(calendar).or_default() += u64::from(task.next_due_at.is_some());
            if !plan.names.contains(&(Kind::TASK, task.id.clone())) {
                others.insert((task.id.clone(), task.revision));
                if task.definition.period.is_some() {
                    plan.dropped.insert(task.id.clone(), task);
                }
            }
        }
    }
    if options.prunes {
        plan.steps.extend(
            others
                .into_iter()
                .map(|(id, revision)| delete(Kind::TASK, id, Some(revision))),
        );
    } else if let Some((first, _)) = others.first() {
        plan.notes.push(format!(
            "tasks of {owner} that are not in the files: {}, such as {first}; --prune deletes them",
            others.len()
        ));
    }
    // Go in reverse order of creation, so that an alert rule is deleted before the channels that it refers to.
    for (kind, resource) in Kind::all().rev().filter_map(|kind| Some((kind, kind.resource()?))) {
        for (stored, definition) in resource::list(client, resource).await? {
            let (word, name) = (resource.word, stored.name);
            if stored.owner.as_deref() != Some(owner) || plan.names.contains(&(kind, name.clone())) {
                continue;
            }
            let note = format!("{word} {name} of {owner} is not in the files");
            if !options.prunes_all {
                plan.notes.push(note + "; --prune-all deletes it");
                continue;
            }
            let is_written = |rule: &String| {
                plan.steps
                    .iter()
                    .any(|step| step.kind.word() == "alert" && step.name == *rule)
            };
            let mut is_used =
                items.iter().any(|item| names(&item.body, word, &name)) || !stored.used_by.iter().all(is_written);
            if word == "calendar" {
                let dry_run = resource::put(client, word, &name, definition.as_str()).param("dry_run", true);
                let users = dry_run.decode_as::<Stored>().await?.effect.unwrap_or_default().tasks;
                is_used |= users > own_users.remove(&Some(name.clone())).unwrap_or(0);
            }
            if is_used {
                plan.notes.push(note + ", but stays while it is in use");
            } else {
                plan.steps.push(delete(kind, name, None));
            }
        }
    }
    Ok(())
}

/// Whether the item `body` depends on the calendar or channel `name`. `word` is the resource's kind.
fn names(body: &Body, word: &str, name: &String) -> bool {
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

fn delete(kind: Kind, name: String, revision: Option<u32>) -> Step {
    Step {
        action: Action::Delete,
        kind,
        name,
        changes: Vec::new(),
        runs: Runs::default(),
        body: None,
        rank: 0,
        revision,
        owner: None,
    }
}
