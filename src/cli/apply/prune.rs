//! Finds the stored items of `--owner` that are no longer in the files, and adds deletes or notes for them to the plan.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;

use crate::apply::compare::{Options, channels_of};
use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::planner::{Action, Plan, Step};
use crate::apply::runs::Runs;
use crate::resource::{self, ResourceMetadata};
use xcron_client::Client;
use xcron_types::alerts::FALLBACK_RULE;
use xcron_types::json::RawJson;
use xcron_types::tasks::Filter;
use xcron_types::v1::{MisfirePolicy, TaskInfo};

/// Plans what happens to the stored tasks and resources of `--owner` that are no longer in the files. `--prune` deletes
/// such tasks, and `--prune-all` deletes such resources too. Whatever is kept gets a note in `plan`.
pub(super) async fn add_deletes(
    client: &Client,
    items: &[Item],
    options: Options<'_>,
    plan: &mut Plan,
) -> anyhow::Result<()> {
    let Some(owner) = options.owner else { return Ok(()) };

    let own_tasks = OwnTasks::fetch(client, owner, plan).await?;
    if options.prunes {
        plan.objections
            .extend(own_tasks.with_owed_runs.iter().map(|id| owed_run_objection(id)));
    }
    delete_or_note_tasks(own_tasks.missing_from_files, owner, options.prunes, plan);
    // A task that is missing from the files may only have been renamed. Save those for the later check of renames.
    plan.rename_candidates = own_tasks.rename_candidates;

    let pruner = ResourcePruner {
        client,
        items,
        owner,
        should_delete: options.prunes_all,
        own_pending_tasks_per_calendar: own_tasks.pending_per_calendar,
    };
    pruner.prune_all_kinds(plan).await
}

/// What pruning needs to know about the stored tasks of `--owner`.
#[derive(Default)]
struct OwnTasks {
    /// The id and the revision of each task that is no longer in the files.
    missing_from_files: BTreeSet<(String, u32)>,
    /// The ids of the missing tasks whose delete would end an owed run.
    with_owed_runs: Vec<String>,
    /// The missing tasks that have a `period`, by id. Renaming such a task could repeat finished work.
    rename_candidates: BTreeMap<String, TaskInfo>,
    /// For each calendar's name, the number of pending tasks that use it.
    pending_per_calendar: BTreeMap<String, u64>,
}

impl OwnTasks {
    /// Lists all stored tasks of `owner`, and finds those that are not in the files from which `plan` was made.
    async fn fetch(client: &Client, owner: &str, plan: &Plan) -> anyhow::Result<Self> {
        let filter = Filter {
            owner: Some(owner.to_owned()),
            ..Filter::default()
        };
        let mut pages = client.tasks().list().query(&filter).page_size(1_000).pages();

        let mut own_tasks = Self::default();
        while let Some(page) = pages.try_next().await? {
            // `incomplete` lists the Raft groups whose tasks are missing from this page.
            anyhow::ensure!(
                page.value.incomplete.is_empty(),
                "cannot list all tasks of {owner}: some groups have no leader"
            );

            for task in page.value.tasks {
                own_tasks.record_calendar_use(&task);
                let is_in_files = plan.items_in_files.contains(&(Kind::TASK, task.id.clone()));
                if !is_in_files {
                    own_tasks.record_missing_from_files(task);
                }
            }
        }
        Ok(own_tasks)
    }

    fn record_calendar_use(&mut self, task: &TaskInfo) {
        let calendar = task.definition.schedule.calendar.clone().and_then(|rule| rule.name);
        let is_pending = task.next_due_at.is_some();
        if let Some(calendar) = calendar
            && is_pending
        {
            *self.pending_per_calendar.entry(calendar).or_default() += 1;
        }
    }

    fn record_missing_from_files(&mut self, task: TaskInfo) {
        self.missing_from_files.insert((task.id.clone(), task.revision));
        if task.definition.period.is_some() {
            self.rename_candidates.insert(task.id.clone(), task);
        } else if has_owed_run(&task) {
            self.with_owed_runs.push(task.id);
        }
    }
}

/// Whether a run that no later one replaces is unfinished. A period needs no such check, because its ledger outlives its task.
fn has_owed_run(task: &TaskInfo) -> bool {
    let schedule = &task.definition.schedule;
    let is_timer = schedule.at.is_some() || schedule.after.is_some();
    let policy = task.definition.misfire.as_ref().and_then(|misfire| misfire.policy);
    let counts_every_run = is_timer || policy == Some(MisfirePolicy::All);

    // A run that a client has asked for has the number 0, and always counts.
    let has_owed_retry = task.retrying.iter().any(|retry| counts_every_run || retry.run == 0);
    has_owed_retry || !task.queued.is_empty() || (counts_every_run && !task.running.is_empty())
}

fn owed_run_objection(id: &str) -> String {
    format!(
        "task {id} is no longer in the files, but has an unfinished run whose work no later run does. Apply again once that has \
         ended, or give it up with: xcron task delete {id}"
    )
}

/// Plans the deletes of the `tasks` of `owner` that are no longer in the files, each given as its id and revision.
/// Unless `should_delete`, only adds a note about them.
fn delete_or_note_tasks(tasks: BTreeSet<(String, u32)>, owner: &str, should_delete: bool, plan: &mut Plan) {
    if should_delete {
        for (id, revision) in tasks {
            plan.steps.push(delete_step(Kind::TASK, id, Some(revision)));
        }
    } else if let Some((example, _)) = tasks.first() {
        plan.notes.push(format!(
            "tasks of {owner} that are not in the files: {}, such as {example}; --prune deletes them",
            tasks.len()
        ));
    }
}

/// A calendar, flow, channel or alert rule in the cluster.
struct StoredResource {
    kind: Kind,
    metadata: ResourceMetadata,
    definition: RawJson,
}

/// Handles the calendars, flows, channels and alert rules of `owner` that are no longer in the files.
struct ResourcePruner<'a> {
    client: &'a Client,
    items: &'a [Item],
    owner: &'a str,
    /// Whether `--prune-all` was given.
    should_delete: bool,
    /// For each calendar's name, the number of the owner's pending tasks that use it.
    own_pending_tasks_per_calendar: BTreeMap<String, u64>,
}

impl ResourcePruner<'_> {
    /// Adds a delete or a note to `plan` for each of the owner's resources that is no longer in the files.
    async fn prune_all_kinds(&self, plan: &mut Plan) -> anyhow::Result<()> {
        // Go in reverse order of creation, so that an alert rule is deleted before the channels that it refers to.
        for kind in Kind::all().rev() {
            // Skip tasks, which are not resources.
            let Some(resource_kind) = kind.resource() else { continue };

            for (metadata, definition) in resource::list(self.client, resource_kind).await? {
                let is_own = metadata.owner.as_deref() == Some(self.owner);
                if is_own && !plan.items_in_files.contains(&(kind, metadata.name.clone())) {
                    let stored = StoredResource {
                        kind,
                        metadata,
                        definition,
                    };
                    self.delete_or_note(stored, plan).await?;
                }
            }
        }
        Ok(())
    }

    /// Plans the delete of a resource that is no longer in the files, or adds a note that says why it is kept.
    async fn delete_or_note(&self, stored: StoredResource, plan: &mut Plan) -> anyhow::Result<()> {
        let kind = stored.kind.word();
        let note = format!("{kind} {} of {} is not in the files", stored.metadata.name, self.owner);

        if !self.should_delete {
            plan.notes.push(note + "; --prune-all deletes it");
        } else if self.is_used_after_apply(&stored, plan).await? {
            plan.notes.push(note + ", but stays while it is in use");
        } else {
            // Only the delete of a task is conditional on a revision.
            let expected_revision = None;
            plan.steps
                .push(delete_step(stored.kind, stored.metadata.name, expected_revision));
        }
        Ok(())
    }

    /// Whether any task or alert rule will still refer to the `stored` resource once `plan` has been applied.
    async fn is_used_after_apply(&self, stored: &StoredResource, plan: &Plan) -> anyhow::Result<bool> {
        let ResourceMetadata {
            name,
            used_by: alert_rules,
            ..
        } = &stored.metadata;
        let kind = stored.kind;

        let is_used_by_files = self.items.iter().any(|item| depends_on(&item.body, kind.word(), name));
        // The node takes the fallback rule off a channel that is deleted.
        let is_used_by_stored_rule =
            (alert_rules.iter()).any(|rule| rule != FALLBACK_RULE && is_alert_rule_untouched(rule, plan));
        let is_used_by_other_owners = kind.is_calendar() && self.has_tasks_of_other_owners(stored).await?;
        Ok(is_used_by_files || is_used_by_stored_rule || is_used_by_other_owners)
    }

    /// Whether `calendar` is used by more tasks than those of the current owner.
    async fn has_tasks_of_other_owners(&self, calendar: &StoredResource) -> anyhow::Result<bool> {
        let name = &calendar.metadata.name;

        // A dry run of writing the calendar unchanged reports how many tasks use it, whoever owns them.
        let dry_run = resource::put(self.client, "calendar", name, calendar.definition.as_str()).param("dry_run", true);
        let response = dry_run.decode_as::<ResourceMetadata>().await?;
        let all_tasks = response.effect.unwrap_or_default().tasks;

        let own_tasks = self.own_pending_tasks_per_calendar.get(name).copied().unwrap_or(0);
        Ok(all_tasks > own_tasks)
    }
}

/// Whether the stored alert rule `name` stays as it is: `plan` neither deletes it nor replaces it with a new version.
fn is_alert_rule_untouched(name: &str, plan: &Plan) -> bool {
    let mut alert_steps = plan.steps.iter().filter(|step| step.kind.word() == "alert");
    alert_steps.all(|step| step.name != name)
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
