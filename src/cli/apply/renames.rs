//! Detects new tasks in a plan that look like renames of old ones. A task's ledger (its record of which periods, such
//! as days or months, it has processed) is tied to the task id, so a renamed task could repeat or miss periods.

use futures_util::TryStreamExt;

use crate::apply::manifest::{Body, Item};
use crate::apply::needs::parents;
use crate::apply::planner::{Action, Plan};
use xcron_client::{Client, Error};
use xcron_types::json::RawJson;
use xcron_types::json::merge::canonical;
use xcron_types::ledgers::{LedgerPreview, RetiredLedger};
use xcron_types::periods::{PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::problem::Code;
use xcron_types::v1::{TaskPatch, TaskSpec};

/// Maximum number of period labels listed in one message.
const LABELS_SHOWN: usize = 10;

/// Checks each new task that looks like a rename of an old one. If the rename could repeat or miss periods, adds a
/// message to `plan.objections`, which stops `apply` unless `--force-rename` is given. A safe rename only adds a note.
pub(super) async fn check(client: &Client, items: &[Item], prunes: bool, plan: &mut Plan) -> Result<(), Error> {
    let mut retired = None;
    for step in plan.steps.iter().filter(|step| step.action == Action::Create) {
        let (id, Some(Body::Task(new))) = (&step.name, &step.body) else {
            continue;
        };
        let alike = plan
            .dropped
            .iter()
            .filter(|(old_id, old)| is_alike((old_id, &old.definition), (id, new)));
        let likeness = |old: &TaskSpec| (old.callback.url == new.callback.url, body_of(old) == body_of(new));
        let Some((old_id, old)) = alike.max_by_key(|(_, old)| likeness(&old.definition)) else {
            plan.objections
                .extend(repeats_retired(client, (id, new), &mut retired).await?);
            continue;
        };
        let is_needed = items
            .iter()
            .any(|item| matches!(&item.body, Body::Task(task) if parents(task).is_some_and(|ids| ids.contains(id))));
        let (periods, first) = (periods_of(client, old_id).await?, first_period(client, id, new).await?);
        let newest = periods.last().map_or("none", |newest| &newest.period);
        let finding = format!("task {id} looks like a rename of {old_id} (newest period: {newest})");
        let mut harm = harm(&periods, first.as_deref(), is_needed);
        // Check whether some periods would be run by neither task or by both, but only if the callback bodies match
        // too. Tasks that share just a URL path, such as the jobs of one worker, may be unrelated.
        if harm.is_none() && old.next_due_at.is_some() && body_of(&old.definition) == body_of(new) {
            harm = if prunes {
                gap(client, old_id, first.as_deref()).await?
            } else {
                Some("both would run every period from now on".to_owned())
            };
        }
        if let Some(harm) = harm {
            plan.objections.push(format!(
                "{finding}, and {harm}. Retry or resolve the unfinished periods of {old_id}, pause it, set `period.first` of {id} to the \
                 period after the last closed one, and apply with --prune. If the id {id} was used before, also resolve the periods that \
                 it left behind. To go on regardless, apply with --force-rename"
            ));
        } else if let Some(first) = first {
            let taken_over = labels(&periods, |period| period.period >= first).map_or(String::new(), |labels| {
                format!(
                    ". It takes over {labels}: after this apply, resolve these under {old_id}, and do not retry them"
                )
            });
            plan.notes.push(format!(
                "{finding}, and begins with {first} at its next due time{taken_over}"
            ));
        }
    }
    Ok(())
}

/// Returns a reason to stop the apply if a new task would repeat periods of a task that was deleted earlier. A deleted
/// task leaves behind only a retired ledger (its record of finished periods), which has no URL to compare. So an equal
/// `period.first` is the only sign of a rename. `retired` caches the namespace's retired ledgers between calls.
async fn repeats_retired(
    client: &Client,
    (id, new): (&str, &TaskSpec),
    retired: &mut Option<Vec<RetiredLedger>>,
) -> Result<Option<String>, Error> {
    let Some(given_first) = new.period.as_ref().and_then(|period| period.first.as_ref()) else {
        return Ok(None);
    };
    if retired.is_none() {
        *retired = Some(match client.list_ledgers().items().try_collect().await {
            // Treat a 404 as an empty list: release 0.3.0 has no route for listing the period records of deleted tasks.
            Err(error) if error.status().is_some_and(|status| status == 404) => Vec::new(),
            ledgers => ledgers?,
        });
    }
    let ledgers = retired.iter().flatten();
    // A task that is re-created under its old id continues its own ledger (its record of finished periods), so it is
    // not a rename.
    if ledgers.clone().any(|own| own.id == id) {
        return Ok(None);
    }
    for old in ledgers.filter(|old| old.content.ledger.first == *given_first) {
        if let Some(harm) = harm(&periods_of(client, &old.id).await?, Some(given_first), false) {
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
async fn gap(client: &Client, old_id: &str, first: Option<&str>) -> Result<Option<String>, Error> {
    let unchanged = client.tasks().update(old_id, &TaskPatch::default()).dry_run();
    let next = unchanged
        .decode_as::<LedgerPreview>()
        .await?
        .periods
        .map(|effect| effect.next);
    let gap = next.zip(first).filter(|(next, first)| next.as_str() < *first);
    Ok(gap.map(|(next, first)| format!("no task would run the periods from {next} until before {first}")))
}

/// Whether two tasks, each given with its id, have the same period unit and call the same path. Paths that differ
/// only in the task's own id count as the same.
fn is_alike((old_id, old): (&str, &TaskSpec), (new_id, new): (&str, &TaskSpec)) -> bool {
    let [old_unit, new_unit] = [old, new].map(|task| task.period.as_ref().map(|period| period.unit));
    let [old_path, new_path] = [old, new].map(|task| {
        let without_query = task.callback.url.split('?').next().unwrap_or_default();
        without_query.splitn(4, '/').nth(3).unwrap_or_default()
    });
    old_unit == new_unit && (old_path == new_path || old_path.replace(old_id, new_id) == new_path)
}

/// Describes the periods that would be repeated, or no longer waited for, if a task starting at `first` replaced the
/// task that has `periods`. `None` if there are none. `is_needed` means that other tasks depend on the new task.
///
/// Period labels are compared as strings, because labels of one unit sort by date.
fn harm(periods: &[PeriodStatus], first: Option<&str>, is_needed: bool) -> Option<String> {
    let Some(first) = first else {
        return (!periods.is_empty()).then(|| "its first period cannot be determined in advance".to_owned());
    };
    let may_be_done =
        |period: &PeriodStatus| is_closed(period) || period.in_doubt || period.state == PeriodState::Running;
    if let Some(repeated) = labels(periods, |period| *period.period >= *first && may_be_done(period)) {
        return Some(format!("would repeat {repeated}"));
    }
    let overlooked = labels(periods, |period| {
        is_needed && *period.period < *first && !is_closed(period)
    })?;
    Some(format!("the tasks that need it would no longer wait for {overlooked}"))
}

/// Asks the node for the oldest period that a new task would run. Falls back to `period.first` if the node cannot tell,
/// because the task's calendar does not exist yet or the node runs release 0.3.0.
async fn first_period(client: &Client, id: &str, task: &TaskSpec) -> Result<Option<String>, Error> {
    let mut alone = task.clone();
    // Leave `needs` out of the dry run, because the parent tasks may not exist until this apply creates them.
    alone.needs = None;
    let effect = match client
        .tasks()
        .put(id, &alone)
        .revive()
        .dry_run()
        .decode_as::<LedgerPreview>()
        .await
    {
        Err(error) if error.code() == Some(&Code::UnknownCalendar) => None,
        preview => preview?.periods,
    };
    let oldest = effect.and_then(|effect| effect.would_run.into_iter().chain([effect.next]).min());
    Ok(oldest.or_else(|| alone.period?.first))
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
