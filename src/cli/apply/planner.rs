//! Computes the plan of `xcron apply`: the changes that make the cluster match the files. The node validates and
//! compares each task or resource in a dry run, so the CLI need not duplicate the API's rules.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::OptionFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::apply::manifest::{Body, Item, Kind, refusal};
use crate::apply::runs::{self, Runs};
use crate::resource::{self, NO_LIMITS, Stored, found};
use xcron_client::{Client, Error, Request};
use xcron_core::task::HIDDEN;
use xcron_types::alerts::AlertRuleDefinition;
use xcron_types::json::diff::{FieldChange, changes};
use xcron_types::json::{Invalid, Patch, RawJson, ScheduleTime, Timestamp};
use xcron_types::problem::Code;
use xcron_types::v1::{Explanation, PauseRequest, TaskDiff, TaskInfo, TaskRevision, TaskSpec};

/// Maximum number of concurrent requests while planning or applying.
pub(super) const AT_ONCE: usize = 32;
/// Maximum concurrent schedule previews. A node runs one long search at a time, and rejects previews that queue too
/// long.
const PREVIEWS_AT_ONCE: usize = 4;
/// Maximum number of tasks for which a plan lists the affected runs.
const PREVIEWED_TASKS_MAX: usize = 200;
pub(super) const SKIPPED: &str = "skipped: its time has passed, and its schedule has no future run";

#[derive(Clone, Copy)]
pub(super) struct Options<'a> {
    pub(super) owner: Option<&'a str>,
    pub(super) prunes: bool,
    pub(super) prunes_all: bool,
    pub(super) takes_over: bool,
    pub(super) now: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The changes to make, in the order in which they are applied.
    pub(super) steps: Vec<Step>,
    pub(super) unchanged: usize,
    /// The kind and name of every item in the files, with each name spelled as the cluster stores it. `--prune` and
    /// `--prune-all` never delete these items.
    pub(super) names: BTreeSet<(Kind, String)>,
    pub(super) notes: Vec<String>,
    /// The stored tasks of `--owner` that have a `period` and are no longer in the files, by id. New tasks are compared
    /// with these to detect renames.
    pub(super) dropped: BTreeMap<String, TaskInfo>,
    /// Reasons why `apply` refuses this plan unless `--force-rename` is given.
    pub(super) objections: Vec<String>,
    /// Whether the node supports the field `period`. Release 0.2.0 refuses even `"period": null`.
    pub(super) knows_periods: bool,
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
    /// The task's number of ancestors through `needs`. Lower ranks are written first, so parents precede children.
    #[serde(skip)]
    pub(super) rank: usize,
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

enum Failure {
    /// The item in the file is invalid. Holds the offending field, if known, and the message.
    Wrong(Option<String>, String),
    Other(anyhow::Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error
            .problem()
            .filter(|problem| [400, 404, 409, 413, 422].contains(&problem.status))
        {
            Some(problem) => Self::Wrong(
                problem.errors.first().map(|field| field.pointer.clone()),
                problem.detail.clone(),
            ),
            None => Self::Other(error.into()),
        }
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        Self::Wrong(invalid.field().map(str::to_owned), invalid.message)
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::Other(error.into())
    }
}

/// The result of comparing an item in the files with its stored version.
#[derive(Default)]
struct Comparison {
    /// The fields that differ; empty if the item is unchanged. `None` if the cluster does not have the item yet.
    changes: Option<Vec<FieldChange>>,
    stored_name: Option<String>,
    owner: Option<String>,
    revision: Option<u32>,
    runs: Runs,
    notes: Vec<String>,
}

struct Planner<'a> {
    client: &'a Client,
    items: &'a [Item],
    options: Options<'a>,
    knows_periods: bool,
}

pub(super) async fn plan(
    client: &Client,
    items: &[Item],
    options: Options<'_>,
    knows_periods: bool,
) -> anyhow::Result<Plan> {
    let planner = Planner {
        client,
        items,
        options,
        knows_periods,
    };
    let (mut plan, mut errors) = (Plan::default(), Vec::new());
    plan.knows_periods = knows_periods;
    let ranks = crate::apply::needs::ranks(client, items).await?;
    let compared = stream::iter(items).map(async |item| {
        let mut body = planner.body_of(item);
        (item, planner.compare(&item.name, &mut body).await, body)
    });
    let mut compared = compared.buffered(AT_ONCE);
    while let Some((item, comparison, body)) = compared.next().await {
        let Comparison {
            changes,
            revision,
            runs,
            notes,
            stored_name,
            owner,
        } = match comparison {
            Ok(comparison) => comparison,
            Err(Failure::Other(error)) => return Err(error.context(item.error(None, "cannot compare it"))),
            Err(Failure::Wrong(field, why)) => {
                errors.push(item.error(field.as_deref(), why));
                continue;
            }
        };
        plan.names.insert((item.kind, stored_name.unwrap_or(item.name.clone())));
        plan.notes.extend(notes.iter().map(|note| item.error(None, note)));
        if changes.as_ref().is_some_and(Vec::is_empty) {
            plan.unchanged += 1;
            continue;
        }
        let action = changes.as_ref().map_or(Action::Create, |_| Action::Update);
        let changes = changes
            .into_iter()
            .flatten()
            .map(|change| mask_secrets(change, item))
            .collect();
        plan.steps.push(Step {
            action,
            kind: item.kind,
            name: item.name.clone(),
            changes,
            runs,
            body: Some(body),
            rank: ranks
                .get(&item.name)
                .copied()
                .filter(|_| item.kind == Kind::TASK)
                .unwrap_or(0),
            owner,
            revision,
        });
    }
    if !errors.is_empty() {
        return Err(refusal(&errors));
    }

    plan.steps.sort_by_key(|step| (step.kind, step.rank));
    Ok(plan)
}

/// Masks possible secrets in a change before it is shown: values that come from variables, and all strings of the
/// stored callback request, which may have come from variables in an earlier apply.
fn mask_secrets(mut change: FieldChange, item: &Item) -> FieldChange {
    let field = change.field.to_lowercase();
    let is_request = ["url", "headers", "body", "on_result"]
        .iter()
        .any(|part| field.starts_with(&format!("callback.{part}")));
    if is_request && change.from.as_ref().is_some_and(|from| from.as_str().contains('"')) {
        change.from = RawJson::of(&HIDDEN).ok();
    }
    let is_within = |inner: &str, outer: &str| {
        inner
            .strip_prefix(outer)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    if let Some((_, written)) = item
        .hidden
        .iter()
        .find(|(other, _)| is_within(other, &field) || is_within(&field, other))
    {
        change.from = change.from.and(RawJson::of(&HIDDEN).ok());
        change.to = change.to.and(RawJson::of(written).ok());
    }
    change
}

/// Builds the PUT request that makes the task match its file. A stored field that the file lacks is removed.
pub(super) fn put(
    client: &Client,
    id: &str,
    task: &TaskSpec,
    is_new: bool,
    knows_periods: bool,
) -> serde_json::Result<Request<TaskRevision>> {
    let mut task = task.clone();
    if !is_new {
        task.paused = Patch::Keep;
    }
    let request = client.tasks().put(id, &task);
    Ok(if knows_periods {
        request
    } else {
        request.json(serde_json::to_string(&task)?)
    })
}

impl Planner<'_> {
    fn has(&self, word: &str, name: &str) -> bool {
        let mut resources = self.items.iter().take_while(|item| item.kind != Kind::TASK);
        resources.any(|item| item.kind.word() == word && item.name == name)
    }

    fn body_of(&self, item: &Item) -> Body {
        let mut body = item.body.clone();
        if let Body::Task(task) = &mut body {
            task.owner = self.options.owner.map(str::to_owned);
            // Nodes omit this default, so it must not count as a difference.
            task.schedule.fixed_delay.take_if(|is_set| !*is_set);
            // Drop a pause whose `until` has passed since the file was written, because the node would refuse it.
            let pause = task
                .paused
                .value()
                .and_then(|json| serde_json::from_str::<PauseRequest>(json.as_str()).ok());
            if pause
                .and_then(|pause| pause.until)
                .is_some_and(|until| until <= self.options.now)
            {
                task.paused = Patch::Keep;
            }
        }
        body
    }

    async fn compare(&self, name: &str, body: &mut Body) -> Result<Comparison, Failure> {
        let (kind, given) = match body {
            Body::Task(task) => return self.compare_task(name, task).await,
            Body::Resource(kind, given) => (*kind, given.as_str()),
        };
        // Calendars and channels need a dry run, because only a node knows the affected runs and the stored secrets.
        // Other kinds are compared locally, because a dry run requires write permission.
        let (preview, new) = if ["calendar", "channel"].contains(&kind.word) {
            let dry_run = resource::put(self.client, kind.word, name, given).param("dry_run", true);
            resource::split(kind, dry_run.await?.as_str())?
        } else {
            (Stored::default(), (kind.normalize)(given)?)
        };
        for channel in channels_of(&new) {
            if !self.has("channel", &channel) && found(self.client.get_channel(&channel).await)?.is_none() {
                let why = format!("`channels`: no channel is named {channel:?}");
                return Err(Failure::Wrong(Some("channels".to_owned()), why));
            }
        }
        let mut comparison = Comparison {
            runs: preview.effect.map(runs::of_calendar).unwrap_or_default(),
            notes: preview.warning.into_iter().chain(preview.notes).collect(),
            owner: self.options.owner.map(str::to_owned),
            ..Comparison::default()
        };
        comparison.runs.add_zones(self.client).await;
        let Some(old) = found(resource::get(self.client, kind.word, name).await)? else {
            return Ok(comparison);
        };
        let (stored, old) = resource::split(kind, old.as_str())?;
        comparison.stored_name = Some(stored.name);
        if old.as_str() == NO_LIMITS {
            comparison.changes = (old == new).then(Vec::new);
            return Ok(comparison);
        }
        let listed = comparison.changes.insert(changes(&old, &new)?);
        let change = |field: &str, from: Option<&str>, to: Option<&str>| FieldChange {
            field: field.to_owned(),
            from: from.and_then(|text| RawJson::of(&text).ok()),
            to: to.and_then(|text| RawJson::of(&text).ok()),
        };
        if listed.is_empty() && preview.changed == Some(true) {
            listed.push(change("url or secret", Some(HIDDEN), Some(HIDDEN)));
        }
        // Several owners' files may define the same resource, so an owner that differs or is missing is not a change by
        // itself. Change the owner only with `--take-over`, or if the resource has none and either is being updated
        // anyway or `--prune-all` is given.
        let (Options { owner, takes_over, .. }, other) = (self.options, stored.owner.as_deref());
        if other != owner && (takes_over || (other.is_none() && (self.options.prunes_all || !listed.is_empty()))) {
            listed.push(change("owner", other, owner));
            comparison.owner.get_or_insert_default();
        } else {
            comparison.owner = None;
            let note = |other| format!("it belongs to the owner {other:?}, whose files can change or prune it");
            comparison.notes.extend(other.filter(|_| other != owner).map(note));
        }
        Ok(comparison)
    }

    async fn compare_task(&self, id: &str, task: &mut TaskSpec) -> Result<Comparison, Failure> {
        let is_in_file = task
            .schedule
            .calendar
            .iter()
            .any(|rule| self.has("calendar", rule.name.as_deref().unwrap_or_default()));
        let (diff, mut notes) = match self.dry_run(id, task).await? {
            Ok(explanation) => (explanation.diff, explanation.notes),
            Err(error) if is_in_file && error.code() == Some(&Code::UnknownCalendar) => {
                let diff = self.diff_before_calendar(id, task).await?;
                let note = unlisted_periods(task).filter(|_| diff.is_none());
                (diff, Vec::from_iter(note))
            }
            Err(error) if has_ended(&error) && has_begun(task, self.options.now) => return self.skip_past(id).await,
            Err(error) => return Err(error.into()),
        };
        let revision = diff.as_ref().map(|diff| diff.revision);
        let changes: Option<Vec<FieldChange>> = diff.map(|diff| diff.changes.into_iter().map(Into::into).collect());
        let other = changes
            .iter()
            .flatten()
            .find(|change| change.field == "owner")
            .and_then(|change| change.from.as_ref());
        if let Some(other) = other.filter(|_| !self.options.takes_over) {
            if self.options.owner.is_none() && changes.as_ref().is_some_and(|changes| changes.len() == 1) {
                let notes = vec![format!(
                    "it belongs to the owner {}, and a change needs that as --owner",
                    other.as_str()
                )];
                return Ok(Comparison {
                    changes: Some(Vec::new()),
                    notes,
                    ..Comparison::default()
                });
            }
            return Err(Failure::Wrong(
                None,
                format!(
                    "it belongs to the owner {}: pass that as --owner, or add --take-over",
                    other.as_str()
                ),
            ));
        }
        if changes.as_ref().is_some_and(Vec::is_empty) {
            notes.clear();
        }
        if let Some(flow) = task.flow.as_ref().filter(|flow| self.has("flow", flow)) {
            notes.retain(|note| {
                *note != xcron_core::explain::unlimited_flow(flow, xcron_types::language::Language::English)
            });
        }
        if let Some(changes) = &changes {
            notes.extend(self.keep_stored(id, task, changes).await?);
        }
        if task.schedule.max_runs.is_some() {
            notes.push(
                "with `max_runs`, it starts again once its retention has ended; `end_at` ends it for good".to_owned(),
            );
        }
        Ok(Comparison {
            changes,
            revision,
            notes,
            ..Comparison::default()
        })
    }

    /// Reuses the stored body's exact bytes in `task` if the body's JSON value is unchanged. Returns a note if `paused`
    /// in the file differs from the stored state, because an update never pauses or resumes a task.
    async fn keep_stored(
        &self,
        id: &str,
        task: &mut TaskSpec,
        changes: &[FieldChange],
    ) -> Result<Option<String>, Failure> {
        let keeps_body = task.callback.body.is_some()
            && !changes.is_empty()
            && !changes.iter().any(|change| change.field.starts_with("callback.body"));
        if !keeps_body && task.paused.is_keep() {
            return Ok(None);
        }
        let stored = self.client.tasks().get(id).await?;
        if keeps_body {
            task.callback.body = stored.definition.callback.body;
        }
        let is_wanted = matches!(&task.paused, Patch::Set(pause) if pause.as_str() != "false");
        let (state, verb) = if is_wanted {
            ("is not paused", "pause")
        } else {
            ("stays paused", "resume")
        };
        Ok((!task.paused.is_keep() && is_wanted != stored.paused.is_some())
            .then(|| format!("it {state}, because `paused` applies only to a new task: run 'xcron task {verb} {id}'")))
    }

    /// Skips a task whose schedule in the file has no future run. Fails instead if the stored version would still run.
    async fn skip_past(&self, id: &str) -> Result<Comparison, Failure> {
        let next = found(self.client.tasks().get(id).await)?.and_then(|task| task.next_due_at);
        if let Some(next) = next.filter(|next| *next > self.options.now) {
            let why = format!(
                "`schedule` has no future run, but the stored task runs at {next}: correct the time, or remove the task and prune"
            );
            return Err(Failure::Wrong(Some("schedule".to_owned()), why));
        }
        let notes = vec![SKIPPED.to_owned()];
        Ok(Comparison {
            changes: Some(Vec::new()),
            notes,
            ..Comparison::default()
        })
    }

    /// Dry-runs the write of a task, and repeats it without `needs` if the node refuses that field. The parents may be
    /// created by this same apply, and `needs.rs` has already checked them.
    async fn dry_run(&self, id: &str, task: &TaskSpec) -> serde_json::Result<Result<Explanation, Error>> {
        let first = self.dry_run_with_pause(id, task).await?;
        if !first.as_ref().is_err_and(|error| error.code() == Some(&Code::BadNeeds)) {
            return Ok(first);
        }
        let mut alone = task.clone();
        let needs = alone.needs.take();
        let mut second = self.dry_run_with_pause(id, &alone).await?;
        if let Ok(Explanation { diff: Some(diff), .. }) = &mut second {
            let from = diff
                .changes
                .extract_if(.., |change| change.field.starts_with("needs"))
                .last()
                .and_then(|old| old.from);
            let change = FieldChange {
                field: "needs".to_owned(),
                from,
                to: Some(RawJson::of(&needs)?),
            };
            diff.changes.push(change.into());
        }
        Ok(second)
    }

    /// Dry-runs the write without `paused`, and again with it if the task is new: `paused` applies only on creation.
    async fn dry_run_with_pause(&self, id: &str, task: &TaskSpec) -> serde_json::Result<Result<Explanation, Error>> {
        let first = put(self.client, id, task, false, self.knows_periods)?
            .revive()
            .dry_run()
            .await;
        if task.paused.is_keep() || !first.as_ref().is_ok_and(|explanation| explanation.diff.is_none()) {
            return Ok(first);
        }
        Ok(put(self.client, id, task, true, self.knows_periods)?
            .revive()
            .dry_run()
            .await)
    }

    /// Compares a task in the files with its stored version, for the case that the node's dry run has failed only
    /// because the task's calendar does not exist until this apply creates it. Returns `None` if the task is new.
    async fn diff_before_calendar(&self, id: &str, task: &TaskSpec) -> Result<Option<TaskDiff>, Failure> {
        let Some(old) = found(self.client.tasks().get(id).await)? else {
            return Ok(None);
        };
        let mut new = task.clone();
        // The new calendar does not exist yet, so dry-run the task with its old one. If it had none, the node refuses
        // business-day placeholders such as `{{due-1bd}}`, and only the schedule and the owner can be compared.
        new.schedule.calendar.clone_from(&old.definition.schedule.calendar);
        let put = put(self.client, id, &new, false, self.knows_periods)?;
        let [stored, wanted] = [
            (&old.definition.schedule, &old.definition.owner),
            (&task.schedule, &task.owner),
        ]
        .map(|(schedule, owner)| {
            let mut part = TaskSpec::default();
            part.schedule.clone_from(schedule);
            part.owner.clone_from(owner);
            part
        });
        let mut listed = changes(&stored, &wanted)?;
        if let Some(diff) = put.dry_run().await.ok().and_then(|explanation| explanation.diff) {
            listed.retain(|change| change.field.starts_with("schedule.calendar"));
            listed.extend(diff.changes.into_iter().map(Into::into));
        }

        let mut diff = TaskDiff::default();
        diff.revision = old.revision;
        diff.changes = listed.into_iter().map(Into::into).collect();
        Ok(Some(diff))
    }
}

/// Returns a note that a new task will also run all its past periods from `period.first` on. The plan cannot list those
/// periods, because the task's calendar does not exist yet. `None` if `period.first` is not set.
fn unlisted_periods(task: &TaskSpec) -> Option<String> {
    let first = task.period.as_ref()?.first.as_ref()?;
    Some(format!(
        "every period from {first} on is owed, including past ones; they cannot be listed before its calendar exists"
    ))
}

/// Whether the node has refused a task because it has no future run.
pub(super) fn has_ended(error: &Error) -> bool {
    error.problem().is_some_and(|problem| match problem.code {
        Code::Past | Code::Finished => true,
        Code::BadSchedule => problem.detail.contains("future run"),
        _ => false,
    })
}

/// Whether the schedule's `start_at` is absent or has passed. A schedule that has no runs although it has not started
/// is a mistake in the file, and must not be skipped as expired.
fn has_begun(task: &TaskSpec, now: Timestamp) -> bool {
    let start = task.schedule.start_at.and_then(ScheduleTime::timestamp);
    start.is_none_or(|start| start <= now)
}

pub(super) async fn add_runs(client: &Client, plan: &mut Plan, now: Timestamp) -> anyhow::Result<()> {
    let moves_runs = |step: &&mut Step| {
        step.kind == Kind::TASK
            && (step.action != Action::Update || step.changes.iter().any(|change| change.field.starts_with("schedule")))
    };
    let calendars = plan.steps.iter().filter(|step| step.kind.word() == "calendar");
    let calendars: BTreeSet<String> = calendars.map(|step| step.name.clone()).collect();
    let mut steps = plan.steps.iter_mut().filter(moves_runs);
    let listed = stream::iter(steps.by_ref().take(PREVIEWED_TASKS_MAX)).map(async |step| {
        let old = step.revision.map(|_| client.tasks().get(&step.name).into_future());
        let old = OptionFuture::from(old).await.transpose()?;
        let new = if let Some(Body::Task(task)) = &step.body {
            Some(&**task)
        } else {
            None
        };
        let calendar = new.and_then(|new| new.schedule.calendar.as_ref()?.name.as_ref());
        step.runs = if calendar.is_some_and(|name| calendars.contains(name)) {
            Runs {
                unknown: true,
                ..Runs::default()
            }
        } else {
            runs::of_task(client, &step.name, old.as_ref(), new, now).await?
        };
        // Count the running jobs and pending retries that this step cancels. Leave out edits of a recurring task,
        // because the node's dry run already lists those runs in a note.
        let old = old.filter(|old| new.is_none() || !old.definition.schedule.is_recurring());
        step.runs.cancelled = old.map_or(0, |old| old.running.len() + old.retrying.len());
        anyhow::Ok(())
    });
    listed.buffer_unordered(PREVIEWS_AT_ONCE).try_collect::<()>().await?;
    plan.notes.extend(
        steps
            .next()
            .map(|_| format!("runs are listed for the first {PREVIEWED_TASKS_MAX} tasks only")),
    );
    Ok(())
}

/// The channels that an alert rule's definition sends to. Empty for any other kind of definition.
pub(super) fn channels_of(definition: &RawJson) -> Vec<String> {
    serde_json::from_str(definition.as_str()).map_or(Vec::new(), |rule: AlertRuleDefinition| rule.channels)
}
