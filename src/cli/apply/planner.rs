//! Computes the plan of `xcron apply`: the changes that make the cluster match the files.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::apply::compare::{Comparer, Comparison, ComparisonError, Options, Verdict};
use crate::apply::manifest::{Body, Item, Kind, refusal};
use crate::apply::needs;
use crate::apply::runs::{self, Runs};
use xcron_client::Client;
use xcron_core::task::HIDDEN;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::v1::{FieldChange, TaskInfo};

/// Maximum number of concurrent requests while planning or applying.
pub(super) const AT_ONCE: usize = 32;
/// Maximum concurrent schedule previews. A node runs one long search at a time, and rejects previews that queue too
/// long.
const PREVIEWS_AT_ONCE: usize = 4;
/// Maximum number of tasks for which a plan lists the affected runs.
const PREVIEWED_TASKS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The changes to make, in the order in which they are applied.
    pub(super) steps: Vec<Step>,
    pub(super) unchanged: usize,
    /// The kind and name of every item in the files, with each name spelled as the cluster stores it. `--prune` and
    /// `--prune-all` never delete these items.
    pub(super) items_in_files: BTreeSet<(Kind, String)>,
    pub(super) notes: Vec<String>,
    /// The stored tasks of `--owner` that have a `period` and are no longer in the files, by id. New tasks are compared
    /// with these to detect renames.
    pub(super) rename_candidates: BTreeMap<String, TaskInfo>,
    /// Reasons why `apply` refuses this plan unless `--force-rename` is given.
    pub(super) objections: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) changes: Vec<FieldChange>,
    pub(super) runs: Runs,
    /// The definition to write. `None` for a delete.
    #[serde(skip)]
    pub(super) body: Option<Body>,
    /// The stored task's revision, on which the write is conditional. `None` for a new task or another kind of item.
    #[serde(skip)]
    pub(super) revision: Option<u32>,
    /// The task's number of ancestors through `needs`. Sorting by it puts parents before their children.
    #[serde(skip)]
    pub(super) ancestor_count: usize,
    /// The owner to record for a calendar, flow, channel or alert rule. `None` leaves the owner unchanged. Unused for a
    /// task, whose owner is part of its definition.
    #[serde(skip)]
    pub(super) owner: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Create,
    Update,
    Delete,
}

/// Compares each item in the files with the cluster, and plans a create or an update for those that differ. If any
/// items are invalid, fails with a list of all of them.
pub(super) async fn plan(client: &Client, items: &[Item], options: Options<'_>) -> anyhow::Result<Plan> {
    let ancestor_counts = needs::count_ancestors(client, items).await?;

    let comparer = Comparer { client, items, options };
    let comparisons = stream::iter(items).map(async |item| {
        // `body` is the definition to write if the item differs. If a task's callback body differs from the stored one
        // only in formatting, `compare` puts the stored one into `body`.
        let mut body = comparer.body_of(item);
        let result = comparer.compare(&item.name, &mut body).await;
        (item, body, result)
    });
    let mut comparisons = comparisons.buffered(AT_ONCE);

    let mut plan = Plan::default();
    let mut errors = Vec::new();
    while let Some((item, body, result)) = comparisons.next().await {
        match result {
            Ok(comparison) => plan.record_comparison(item, body, comparison, &ancestor_counts),
            Err(ComparisonError::Invalid { field, reason }) => errors.push(item.message_at(field.as_deref(), reason)),
            Err(ComparisonError::Other(error)) => return Err(error.context(item.message_at(None, "cannot compare it"))),
        }
    }
    if !errors.is_empty() {
        return Err(refusal(&errors));
    }

    // Write resources before the tasks that use them, and each task after the tasks that it `needs`.
    plan.steps.sort_by_key(|step| (step.kind, step.ancestor_count));
    Ok(plan)
}

impl Plan {
    /// Adds the result of comparing `item` with the cluster to the plan: its notes, and a step that writes `body` if
    /// the item is new or has changed.
    ///
    /// `ancestor_counts` says for each task id how many tasks it depends on, directly or indirectly. Steps are later
    /// sorted by that number, so that a task is written after those that it needs.
    fn record_comparison(
        &mut self,
        item: &Item,
        body: Body,
        comparison: Comparison,
        ancestor_counts: &BTreeMap<String, usize>,
    ) {
        // Pruning deletes the stored items that are not in `items_in_files`, so record the name as the cluster spells
        // it. The cluster may have normalised a resource's name. A task has no `stored_name`.
        let stored_name = comparison.stored_name.unwrap_or(item.name.clone());
        self.items_in_files.insert((item.kind, stored_name));

        for note in &comparison.notes {
            let field = None;
            self.notes.push(item.message_at(field, note));
        }

        let (action, changes) = match comparison.verdict {
            Verdict::Create => (Action::Create, Vec::new()),
            Verdict::Update(changes) => (Action::Update, changes),
            Verdict::Unchanged => {
                self.unchanged += 1;
                return;
            }
        };

        // The counts are keyed by task id, and a resource may have the same name as a task.
        let ancestor_count = match ancestor_counts.get(&item.name) {
            Some(ancestor_count) if item.kind == Kind::TASK => *ancestor_count,
            _ => 0,
        };

        self.steps.push(Step {
            action,
            kind: item.kind,
            name: item.name.clone(),
            changes: changes.into_iter().map(|change| mask_secrets(change, item)).collect(),
            runs: comparison.runs,
            body: Some(body),
            ancestor_count,
            owner: comparison.owner,
            revision: comparison.revision,
        });
    }
}

/// Hides the values in `change` that may be secrets, so that the plan can be printed. `change.from` is the stored
/// value, and `change.to` is the value from the file.
fn mask_secrets(mut change: FieldChange, item: &Item) -> FieldChange {
    const REQUEST_FIELDS: [&str; 4] = [
        "callback.url",
        "callback.headers",
        "callback.body",
        "callback.on_result",
    ];

    // The paths in `templates_by_path` are lowercase.
    let field = change.field.to_lowercase();

    // Any string in the stored callback request may have come from a secret variable in an earlier apply.
    let is_request = REQUEST_FIELDS.iter().any(|prefix| field.starts_with(prefix));
    if is_request && change.from.as_ref().is_some_and(contains_string) {
        change.from = RawJson::of(&HIDDEN).ok();
    }

    // If the file uses a variable in this field, hide the old value, and show the new one unexpanded, such as
    // `Bearer ${TOKEN}`. Nested fields count in both directions: `callback.body` overlaps `callback.body.token`.
    let overlapping_template = item
        .templates_by_path
        .iter()
        .find(|(path, _)| is_within(path, &field) || is_within(&field, path));
    if let Some((_, template)) = overlapping_template {
        if change.from.is_some() {
            change.from = RawJson::of(&HIDDEN).ok();
        }
        if change.to.is_some() {
            change.to = RawJson::of(template).ok();
        }
    }
    change
}

/// Whether a JSON value has a string at any depth, including an object's key.
fn contains_string(json: &RawJson) -> bool {
    json.as_str().contains('"')
}

/// Whether the dotted path `inner` is `outer`, or one of its fields.
fn is_within(inner: &str, outer: &str) -> bool {
    inner
        .strip_prefix(outer)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Fills in `Step::runs` for the steps that create, delete or reschedule a task. Each preview takes several requests,
/// so only the first [`PREVIEWED_TASKS_MAX`] such steps get one.
pub(super) async fn preview_affected_runs(client: &Client, plan: &mut Plan, now: Timestamp) -> anyhow::Result<()> {
    let calendar_steps = plan.steps.iter().filter(|step| step.kind.is_calendar());
    let changed_calendars: BTreeSet<String> = calendar_steps.map(|step| step.name.clone()).collect();

    let mut steps = plan.steps.iter_mut().filter(|step| affects_task_runs(step));
    stream::iter(steps.by_ref().take(PREVIEWED_TASKS_MAX))
        .map(|step| preview_runs(client, step, &changed_calendars, now))
        .buffer_unordered(PREVIEWS_AT_ONCE)
        .try_collect::<()>()
        .await?;

    let has_steps_beyond_limit = steps.next().is_some();
    if has_steps_beyond_limit {
        plan.notes.push(format!(
            "runs are listed for the first {PREVIEWED_TASKS_MAX} tasks only"
        ));
    }
    Ok(())
}

fn affects_task_runs(step: &Step) -> bool {
    let changes_schedule = step.changes.iter().any(|change| change.field.starts_with("schedule"));
    step.kind == Kind::TASK && (step.action != Action::Update || changes_schedule)
}

/// Fills in `step.runs` with the runs of a task that the step would add, move, remove or cancel.
async fn preview_runs(
    client: &Client,
    step: &mut Step,
    changed_calendars: &BTreeSet<String>,
    now: Timestamp,
) -> anyhow::Result<()> {
    // A create has no old task, and a delete has no new one.
    let old = match step.action {
        Action::Create => None,
        Action::Update | Action::Delete => Some(client.tasks().get(&step.name).await?),
    };
    let new = match &step.body {
        Some(Body::Task(task)) => Some(&**task),
        _ => None,
    };

    // The node previews a schedule with the stored calendar, so the preview would be wrong if this plan changes that.
    let calendar = new.and_then(|new| new.schedule.calendar.as_ref()?.name.as_ref());
    step.runs = if calendar.is_some_and(|name| changed_calendars.contains(name)) {
        Runs::unknown("this plan changes its calendar too")
    } else {
        runs::of_task(client, &step.name, old.as_ref(), new, now).await?
    };

    if let Some(old) = &old {
        step.runs.cancelled = cancelled_runs_to_report(old, step.action);
    }
    Ok(())
}

/// Counts the running jobs and pending retries that updating or deleting the `stored` task would cancel.
///
/// Returns 0 for an update of a recurring task, because the node's own notes on that update already report them.
fn cancelled_runs_to_report(stored: &TaskInfo, action: Action) -> usize {
    if action == Action::Update && stored.definition.schedule.is_recurring() {
        return 0;
    }
    stored.running.len() + stored.retrying.len()
}
