//! Detects new tasks in a plan that look like renames of old ones. A task's ledger (its record of which periods, such
//! as days or months, it has processed) is tied to the task id, so a renamed task could repeat or miss periods.

use std::collections::{HashMap, HashSet};

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item};
use crate::apply::needs::parents_if_has_period;
use crate::apply::planner::{Action, Plan};
use crate::apply::renames::predecessors::{Predecessors, callback_body};
use crate::values::period_label;
use xcron_client::{Client, Error};
use xcron_types::ledgers::{LedgerEffect, LedgerPreview, RetiredLedger};
use xcron_types::periods::{PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::problem::Code;
use xcron_types::v1::{TaskInfo, TaskPatch, TaskSpec};

mod predecessors;

/// Maximum number of period labels listed in one message.
const LABELS_SHOWN: usize = 10;

/// Looks for new tasks that seem to be renames of old ones, and checks whether each rename is safe. An unsafe rename
/// adds to `plan.objections`, which stops `apply` unless `--force-rename` is given. A safe one only adds a note.
///
/// A period is the day, week or month that one run processes. The record of finished periods stays with the old id. So
/// if a daily task is done up to 5 March, and its renamed copy starts at 1 March, five days would be processed again.
pub(super) async fn flag_likely_renames(
    client: &Client,
    items: &[Item],
    deletes_old_tasks: bool,
    plan: &mut Plan,
) -> Result<(), Error> {
    let predecessors = Predecessors::new(plan.rename_candidates.values());
    let needed_ids = ids_that_tasks_need(items);
    let mut deleted_tasks = None;

    for step in plan.steps.iter().filter(|step| step.action == Action::Create) {
        let id = &step.name;
        let Some(Body::Task(new)) = &step.body else { continue };
        let Some(old) = predecessors.likeliest(id, new) else {
            // No stored task resembles this one, but the old task may already have been deleted.
            let objection = objection_from_deleted_tasks(client, id, new, &mut deleted_tasks).await?;
            plan.objections.extend(objection);
            continue;
        };

        let rename = LikelyRename::fetch(client, old, id, new).await?;
        match rename.find_harm(client, &needed_ids, deletes_old_tasks).await? {
            Some(harm) => plan.objections.push(rename.objection(&harm)),
            None => plan.notes.extend(rename.note()),
        }
    }
    Ok(())
}

/// The namespace's deleted tasks that have left a ledger behind.
struct DeletedTasks {
    ids: HashSet<String>,
    /// By `period.first`, the tasks whose periods have not been fetched yet. The next one to fetch is last.
    unchecked: HashMap<String, Vec<String>>,
    /// By `period.first`, a task whose periods a new task with that start would repeat, and a description of them.
    repeated: HashMap<String, (String, String)>,
}

impl DeletedTasks {
    async fn fetch(client: &Client) -> Result<Self, Error> {
        let ledgers: Vec<RetiredLedger> = client.list_ledgers().items().try_collect().await?;

        let mut unchecked: HashMap<String, Vec<String>> = HashMap::new();
        for old in ledgers.iter().rev() {
            let same_start = unchecked.entry(old.content.ledger.first.clone()).or_default();
            same_start.push(old.id.clone());
        }

        Ok(Self {
            ids: ledgers.into_iter().map(|old| old.id).collect(),
            unchecked,
            repeated: HashMap::new(),
        })
    }

    /// A deleted task that began with the period `first`, and a description of what a new task would repeat of it.
    async fn find_repeated(&mut self, client: &Client, first: &str) -> Result<Option<&(String, String)>, Error> {
        while !self.repeated.contains_key(first)
            && let Some(old_id) = self.unchecked.get_mut(first).and_then(Vec::pop)
        {
            let periods = periods_of(client, &old_id).await?;
            if let Some(harm) = describe_repeated_periods(&periods, Some(first)) {
                self.repeated.insert(first.to_owned(), (old_id, harm));
            }
        }
        Ok(self.repeated.get(first))
    }
}

/// A new task in the plan, and the stored task that it seems to replace under another id.
struct LikelyRename<'a> {
    old: &'a TaskInfo,
    /// The old task's periods, oldest first.
    old_periods: Vec<PeriodStatus>,
    new_id: &'a String,
    new: &'a TaskSpec,
    /// The label of the first period that the new task would run. `None` if it cannot be determined.
    new_first_period: Option<String>,
}

impl<'a> LikelyRename<'a> {
    /// Fetches the periods of the `old` task, and the first period that the `new` one would run.
    async fn fetch(client: &Client, old: &'a TaskInfo, new_id: &'a String, new: &'a TaskSpec) -> Result<Self, Error> {
        Ok(Self {
            old,
            old_periods: periods_of(client, &old.id).await?,
            new_id,
            new,
            new_first_period: fetch_first_period(client, new_id, new).await?,
        })
    }

    /// Describes how the rename would repeat or miss periods (the days, weeks or months that runs process). Reports
    /// only the first problem found. `None` means that the rename is safe.
    async fn find_harm(
        &self,
        client: &Client,
        needed_ids: &HashSet<String>,
        deletes_old_task: bool,
    ) -> Result<Option<String>, Error> {
        let new_first = self.new_first_period.as_deref();

        // The new task may run periods again that the old task has finished.
        if let Some(harm) = describe_repeated_periods(&self.old_periods, new_first) {
            return Ok(Some(harm));
        }

        // Tasks that depend on the new task would not wait for the periods that the old task left unfinished.
        if needed_ids.contains(self.new_id)
            && let Some(harm) = describe_abandoned_periods(&self.old_periods, new_first)
        {
            return Ok(Some(harm));
        }

        // The remaining risks are a gap or an overlap in future periods. They need an old task that still runs, and
        // does the same work. Tasks with different callback bodies may be unrelated jobs that only share a URL.
        let old_task_still_runs = self.old.next_due_at.is_some();
        if !old_task_still_runs || callback_body(&self.old.definition) != callback_body(self.new) {
            return Ok(None);
        }
        if deletes_old_task {
            describe_gap(client, &self.old.id, new_first).await
        } else {
            Ok(Some("both would run every period from now on".to_owned()))
        }
    }

    /// The opening of a message about this rename, which names both tasks.
    fn summary(&self) -> String {
        let id = self.new_id;
        let old_id = &self.old.id;
        let newest = self.old_periods.last().map_or("none", |newest| &newest.period);
        format!("task {id} looks like a rename of {old_id} (newest period: {newest})")
    }

    /// The message for an unsafe rename: the `harm` that it would do, and how to rename the task safely.
    fn objection(&self, harm: &str) -> String {
        let summary = self.summary();
        let id = self.new_id;
        let old_id = &self.old.id;
        format!(
            "{summary}, and {harm}. Retry or resolve the unfinished periods of {old_id}, pause it, set `period.first` of {id} to the \
             period after the last closed one, and apply with --prune. If the id {id} was used before, also resolve the periods that \
             it left behind. To go on regardless, apply with --force-rename"
        )
    }

    /// The message for a safe rename: where the new task begins, and which of the old task's periods it takes over.
    /// `None` if the new task's first period is unknown.
    fn note(&self) -> Option<String> {
        let new_first = self.new_first_period.as_deref()?;
        // For example: "task B looks like a rename of A (newest period: 2027-03-01), and begins with 2027-03-02 ...".
        let beginning = format!("{}, and begins with {new_first} at its next due time", self.summary());

        // Period labels, such as `2027-03-02`, sort by date.
        let is_taken_over = |period: &PeriodStatus| period.period.as_str() >= new_first;
        let Some(labels) = labels_of_matching_periods(&self.old_periods, is_taken_over) else {
            return Some(beginning);
        };

        // The new task will run these periods, so retrying them under the old task would do the work twice. Resolving
        // them closes them without a run.
        let old_id = &self.old.id;
        Some(format!(
            "{beginning}. It takes over {labels}: after this apply, resolve these under {old_id}, and do not retry them"
        ))
    }
}

/// The ids that the tasks in the files list in `needs`.
fn ids_that_tasks_need(items: &[Item]) -> HashSet<String> {
    let parents = items.iter().filter_map(|item| match &item.body {
        Body::Task(task) => parents_if_has_period(task),
        Body::Resource(..) => None,
    });
    parents.flatten().collect()
}

/// Returns the message with which `xcron apply` refuses the new task `id`, if that looks like a renamed deleted task
/// and would process its periods again. A period is the unit of work of one run, such as the day 2027-03-02.
///
/// All that remains of a deleted task is its ledger, the record of its periods. So the only sign of a rename is that
/// both tasks have the same `period.first`. `deleted_tasks` is fetched when it is first needed.
async fn objection_from_deleted_tasks(
    client: &Client,
    id: &str,
    new: &TaskSpec,
    deleted_tasks: &mut Option<DeletedTasks>,
) -> Result<Option<String>, Error> {
    let Some(first) = &stated_first_period(new) else {
        return Ok(None);
    };

    let deleted_tasks = match deleted_tasks {
        Some(fetched) => fetched,
        None => deleted_tasks.insert(DeletedTasks::fetch(client).await?),
    };

    // A task that is re-created under its old id continues its own ledger, so it is not a rename.
    if deleted_tasks.ids.contains(id) {
        return Ok(None);
    }

    let Some((old_id, harm)) = deleted_tasks.find_repeated(client, first).await? else {
        return Ok(None);
    };
    Ok(Some(format!(
        "task {id} looks like a rename of the deleted task {old_id}, and {harm}. Set `period.first` of {id} to the period after \
         the last closed one. If the tasks do different work, apply with --force-rename"
    )))
}

/// Describes the periods that no task would run if a new task replaced the task `old_id`: those from the old task's
/// next period until before `first`, the new task's first period. `None` if no gap is found.
async fn describe_gap(client: &Client, old_id: &str, first: Option<&str>) -> Result<Option<String>, Error> {
    // The dry run of an empty patch reveals the old task's next period.
    let dry_run = client.tasks().update(old_id, &TaskPatch::default()).dry_run();
    let preview = dry_run.decode_as::<LedgerPreview>().await?;

    match (preview.periods.map(|effect| effect.next), first) {
        (Some(next), Some(first)) if next.as_str() < first => Ok(Some(format!(
            "no task would run the periods from {next} until before {first}"
        ))),
        _ => Ok(None),
    }
}

/// Describes the periods that may be repeated if a task starting at `first` replaced the task that has `periods`.
/// Returns `None` if there is no such risk.
///
/// Period labels are compared as strings, because labels of one unit sort by date.
fn describe_repeated_periods(periods: &[PeriodStatus], first: Option<&str>) -> Option<String> {
    if periods.is_empty() {
        return None;
    }
    let Some(first) = first else {
        return Some("its first period cannot be determined in advance".to_owned());
    };

    let repeated = labels_of_matching_periods(periods, |period| {
        let may_be_done = is_closed(period) || period.in_doubt || period.state == PeriodState::Running;
        period.period.as_str() >= first && may_be_done
    })?;
    Some(format!("would repeat {repeated}"))
}

/// Describes the old task's unfinished `periods` before `first`, the new task's first period. Tasks that depend on the
/// new task would not wait for these. Returns `None` if there are none, or if `first` is unknown.
fn describe_abandoned_periods(periods: &[PeriodStatus], first: Option<&str>) -> Option<String> {
    let first = first?;
    let abandoned = labels_of_matching_periods(periods, |period| period.period.as_str() < first && !is_closed(period))?;
    Some(format!("the tasks that need it would no longer wait for {abandoned}"))
}

/// Returns the label, such as `2027-03-02`, of the oldest period that a new task would run.
///
/// Asks the node, and falls back to the task's `period.first` if the node cannot tell.
async fn fetch_first_period(client: &Client, id: &str, task: &TaskSpec) -> Result<Option<String>, Error> {
    // Leave `needs` out of the dry run, because the parent tasks may not exist until this apply creates them.
    let mut without_needs = task.clone();
    without_needs.needs = None;

    let Some(periods) = preview_periods(client, id, &without_needs).await? else {
        return Ok(stated_first_period(task));
    };

    // The task would catch up on some past periods, and then go on with its next one. Labels sort by date.
    let past_periods = periods.would_run.into_iter();
    Ok(past_periods.chain([periods.next]).min())
}

/// The task's `period.first` as a node spells it, so that it can be compared with other labels.
fn stated_first_period(task: &TaskSpec) -> Option<String> {
    period_label(task.period.as_ref()?.first.as_ref()?).ok()
}

/// Asks the node, by a dry run, which periods a new task would run. Returns `None` if the node cannot tell.
async fn preview_periods(client: &Client, id: &str, task: &TaskSpec) -> Result<Option<LedgerEffect>, Error> {
    // `revive` allows the id of a deleted task to be reused.
    let dry_run = client.tasks().put(id, task).revive().dry_run();

    match dry_run.decode_as::<LedgerPreview>().await {
        Ok(preview) => Ok(preview.periods),
        // The task's calendar does not exist until this apply creates it.
        Err(error) if error.code() == Some(&Code::UnknownCalendar) => Ok(None),
        Err(error) => Err(error),
    }
}

/// All periods of a task, oldest first.
pub(super) async fn periods_of(client: &Client, id: &str) -> Result<Vec<PeriodStatus>, Error> {
    let request = client.list_periods(id, &PeriodQuery::default()).page_size(1_000);
    let mut periods: Vec<_> = request.items().try_collect().await?;
    periods.reverse();
    Ok(periods)
}

pub(super) fn is_closed(period: &PeriodStatus) -> bool {
    matches!(period.state, PeriodState::Succeeded | PeriodState::Resolved)
}

/// Lists the labels, such as `2027-03-02`, of the periods that match `test`. A long list ends with "and N more".
/// Returns `None` if no period matches.
pub(super) fn labels_of_matching_periods(
    periods: &[PeriodStatus],
    test: impl Fn(&PeriodStatus) -> bool,
) -> Option<String> {
    let labels: Vec<_> = periods
        .iter()
        .filter(|period| test(period))
        .map(|period| &*period.period)
        .collect();
    match labels.split_at(labels.len().min(LABELS_SHOWN)) {
        ([], _) => None,
        (shown, []) => Some(shown.join(", ")),
        (shown, rest) => Some(format!("{} and {} more", shown.join(", "), rest.len())),
    }
}
