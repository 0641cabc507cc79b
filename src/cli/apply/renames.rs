//! Detects new tasks in a plan that look like renames of old ones. A task's ledger (its record of which periods, such
//! as days or months, it has processed) is tied to the task id, so a renamed task could repeat or miss periods.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item};
use crate::apply::needs::parents_if_has_period;
use crate::apply::planner::{Action, Plan};
use xcron_client::{Client, Error};
use xcron_types::json::RawJson;
use xcron_types::json::merge::canonical;
use xcron_types::ledgers::{LedgerPreview, RetiredLedger};
use xcron_types::periods::{PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::problem::Code;
use xcron_types::v1::{TaskInfo, TaskPatch, TaskSpec};

/// Maximum number of period labels listed in one message.
const LABELS_SHOWN: usize = 10;

/// Checks each new task that looks like a rename of an old one. If the rename could repeat or miss periods, adds a
/// message to `plan.objections`, which stops `apply` unless `--force-rename` is given. A safe rename only adds a note.
///
/// For example, if `clearing` has processed every day up to 5 March, a copy under a new id that begins with 1 March
/// would process five days again, because the record of finished periods stays with the old id.
pub(super) async fn flag_likely_renames(
    client: &Client,
    items: &[Item],
    deletes_old_tasks: bool,
    plan: &mut Plan,
) -> Result<(), Error> {
    let mut deleted_task_ledgers = None;
    for step in plan.steps.iter().filter(|step| step.action == Action::Create) {
        let id = &step.name;
        let Some(Body::Task(new)) = &step.body else { continue };
        let Some(old) = likeliest_predecessor(&plan.tasks_missing_from_files, id, new) else {
            // The old task may have been deleted earlier. Then only its ledger, the record of its periods, is left.
            let objection = objection_from_deleted_tasks(client, id, new, &mut deleted_task_ledgers).await?;
            plan.objections.extend(objection);
            continue;
        };

        let old_id = &old.id;
        let old_periods = periods_of(client, old_id).await?;
        let new_first = first_period(client, id, new).await?;

        // Check the past: the new task may repeat finished periods, or hide unfinished ones from tasks that wait for
        // it.
        let mut harm = describe_repeated_periods(&old_periods, new_first.as_deref());
        if harm.is_none() && has_dependent_tasks(items, id) {
            harm = describe_abandoned_periods(&old_periods, new_first.as_deref());
        }

        // Check the future: some periods may be run by neither task, or by both. Require equal callback bodies for
        // this, because tasks that share just a URL path, such as the jobs of one worker, may be unrelated.
        if harm.is_none() && old.next_due_at.is_some() && body_of(&old.definition) == body_of(new) {
            harm = if deletes_old_tasks {
                describe_gap(client, old_id, new_first.as_deref()).await?
            } else {
                Some("both would run every period from now on".to_owned())
            };
        }

        let newest = old_periods.last().map_or("none", |newest| &newest.period);
        let finding = format!("task {id} looks like a rename of {old_id} (newest period: {newest})");
        if let Some(harm) = harm {
            plan.objections.push(format!(
                "{finding}, and {harm}. Retry or resolve the unfinished periods of {old_id}, pause it, set `period.first` of {id} to the \
                 period after the last closed one, and apply with --prune. If the id {id} was used before, also resolve the periods that \
                 it left behind. To go on regardless, apply with --force-rename"
            ));
        } else if let Some(new_first) = new_first {
            let taken_over = match labels(&old_periods, |period| period.period >= new_first) {
                Some(labels) => format!(
                    ". It takes over {labels}: after this apply, resolve these under {old_id}, and do not retry them"
                ),
                None => String::new(),
            };
            plan.notes.push(format!(
                "{finding}, and begins with {new_first} at its next due time{taken_over}"
            ));
        }
    }
    Ok(())
}

/// Finds the stored task that the new task `id` resembles most: first by its URL, and then by its body.
fn likeliest_predecessor<'a>(
    tasks_missing_from_files: &'a BTreeMap<String, TaskInfo>,
    id: &str,
    new: &TaskSpec,
) -> Option<&'a TaskInfo> {
    let candidates = tasks_missing_from_files
        .values()
        .filter(|old| is_alike(&old.id, &old.definition, id, new));
    candidates.max_by_key(|old| {
        let has_same_url = old.definition.callback.url == new.callback.url;
        let has_same_body = body_of(&old.definition) == body_of(new);
        (has_same_url, has_same_body)
    })
}

/// Whether a task in the files `needs` the task `id`.
fn has_dependent_tasks(items: &[Item], id: &String) -> bool {
    items.iter().any(|item| match &item.body {
        Body::Task(task) => parents_if_has_period(task).is_some_and(|ids| ids.contains(id)),
        Body::Resource(..) => false,
    })
}

/// Returns a reason to stop the apply if a new task would repeat periods of a task that was deleted earlier. A deleted
/// task leaves behind only a retired ledger (its record of finished periods), which has no URL to compare. So an equal
/// `period.first` is the only sign of a rename. `retired` caches the namespace's retired ledgers between calls.
async fn objection_from_deleted_tasks(
    client: &Client,
    id: &str,
    new: &TaskSpec,
    retired: &mut Option<Vec<RetiredLedger>>,
) -> Result<Option<String>, Error> {
    let Some(first) = new.period.as_ref().and_then(|period| period.first.as_ref()) else {
        return Ok(None);
    };

    if retired.is_none() {
        *retired = Some(match client.list_ledgers().items().try_collect().await {
            // Treat a 404 as an empty list: release 0.3.0 has no route for listing the period records of deleted tasks.
            Err(error) if error.status().is_some_and(|status| status == 404) => Vec::new(),
            ledgers => ledgers?,
        });
    }
    let ledgers = retired.as_deref().unwrap_or_default();

    // A task that is re-created under its old id continues its own ledger, so it is not a rename.
    if ledgers.iter().any(|ledger| ledger.id == id) {
        return Ok(None);
    }

    for old in ledgers.iter().filter(|old| old.content.ledger.first == *first) {
        let periods = periods_of(client, &old.id).await?;
        if let Some(harm) = describe_repeated_periods(&periods, Some(first)) {
            return Ok(Some(format!(
                "task {id} looks like a rename of the deleted task {}, and {harm}. Set `period.first` of {id} to the period after \
                 the last closed one. If the tasks do different work, apply with --force-rename",
                old.id
            )));
        }
    }
    Ok(None)
}

/// The callback's JSON body in canonical form, for comparison. A missing body counts as `{}`, which is what a node
/// stores.
fn body_of(task: &TaskSpec) -> String {
    canonical(task.callback.body.as_ref().map_or("{}", RawJson::as_str))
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

/// Whether two tasks, each given with its id, have the same period unit and call the same path. Paths that differ
/// only in the task's own id count as the same.
fn is_alike(old_id: &str, old: &TaskSpec, new_id: &str, new: &TaskSpec) -> bool {
    let unit = |task: &TaskSpec| task.period.as_ref().map(|period| period.unit);
    let old_path = url_path(&old.callback.url);
    let new_path = url_path(&new.callback.url);

    unit(old) == unit(new) && (old_path == new_path || old_path.replace(old_id, new_id) == new_path)
}

/// The part of a URL between its host and its query.
fn url_path(url: &str) -> &str {
    let without_query = url.split('?').next().unwrap_or_default();
    without_query.splitn(4, '/').nth(3).unwrap_or_default()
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

    let repeated = labels(periods, |period| {
        let may_be_done = is_closed(period) || period.in_doubt || period.state == PeriodState::Running;
        period.period.as_str() >= first && may_be_done
    })?;
    Some(format!("would repeat {repeated}"))
}

/// Describes the old task's unfinished `periods` before `first`, the new task's first period. Tasks that depend on the
/// new task would not wait for these. Returns `None` if there are none, or if `first` is unknown.
fn describe_abandoned_periods(periods: &[PeriodStatus], first: Option<&str>) -> Option<String> {
    let first = first?;
    let abandoned = labels(periods, |period| period.period.as_str() < first && !is_closed(period))?;
    Some(format!("the tasks that need it would no longer wait for {abandoned}"))
}

/// Asks the node for the oldest period that a new task would run. Falls back to `period.first` if the node cannot tell,
/// because the task's calendar does not exist yet or the node runs release 0.3.0.
///
/// Returns the period's label, such as `2027-03-02`. Labels sort by date.
async fn first_period(client: &Client, id: &str, task: &TaskSpec) -> Result<Option<String>, Error> {
    // Leave `needs` out of the dry run, because the parent tasks may not exist until this apply creates them.
    let mut without_needs = task.clone();
    without_needs.needs = None;

    let dry_run = client.tasks().put(id, &without_needs).revive().dry_run();
    let effect = match dry_run.decode_as::<LedgerPreview>().await {
        Err(error) if error.code() == Some(&Code::UnknownCalendar) => None,
        preview => preview?.periods,
    };

    match effect {
        Some(effect) => Ok(effect.would_run.into_iter().chain([effect.next]).min()),
        None => Ok(without_needs.period.and_then(|period| period.first)),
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

/// Lists the labels of the periods that match `test`, shortened for a message. `None` if no period matches.
pub(super) fn labels(periods: &[PeriodStatus], test: impl Fn(&PeriodStatus) -> bool) -> Option<String> {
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
