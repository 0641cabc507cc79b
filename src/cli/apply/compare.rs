//! Compares one item of the files with its stored version. The node validates and compares each task in a dry run, so
//! the CLI need not duplicate the API's rules.

use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::runs::{self, Runs};
use crate::resource::{self, NO_LIMITS, Stored, found};
use xcron_client::{Client, Error, Request};
use xcron_core::directory::resource::ResourceKind;
use xcron_core::explain::unlimited_flow;
use xcron_core::form::schedule::ScheduleEnd;
use xcron_core::task::HIDDEN;
use xcron_types::alerts::AlertRuleDefinition;
use xcron_types::json::diff::{FieldChange, changes};
use xcron_types::json::{Invalid, Patch, RawJson, ScheduleTime, Timestamp};
use xcron_types::language::Language;
use xcron_types::problem::Code;
use xcron_types::v1::{Explanation, PauseRequest, TaskDiff, TaskRevision, TaskSpec};

pub(super) const SKIPPED: &str = "skipped: its time has passed, and its schedule has no future run";

#[derive(Clone, Copy)]
pub(super) struct Options<'a> {
    pub(super) owner: Option<&'a str>,
    pub(super) prunes: bool,
    pub(super) prunes_all: bool,
    pub(super) takes_over: bool,
    pub(super) now: Timestamp,
}

pub(super) enum ComparisonError {
    /// The item in the file is invalid. Holds the offending field, if known, and the message.
    Invalid(Option<String>, String),
    Other(anyhow::Error),
}

impl From<Error> for ComparisonError {
    fn from(error: Error) -> Self {
        match error.problem() {
            Some(problem) if [400, 404, 409, 413, 422].contains(&problem.status) => {
                let field = problem.errors.first().map(|field| field.pointer.clone());
                Self::Invalid(field, problem.detail.clone())
            }
            _ => Self::Other(error.into()),
        }
    }
}

impl From<Invalid> for ComparisonError {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid(invalid.field().map(str::to_owned), invalid.message)
    }
}

impl From<serde_json::Error> for ComparisonError {
    fn from(error: serde_json::Error) -> Self {
        Self::Other(error.into())
    }
}

/// The result of comparing an item in the files with its stored version.
#[derive(Default)]
pub(super) struct Comparison {
    /// The fields that differ; empty if the item is unchanged. `None` if the cluster does not have the item yet.
    pub(super) changes: Option<Vec<FieldChange>>,
    pub(super) stored_name: Option<String>,
    pub(super) owner: Option<String>,
    pub(super) revision: Option<u32>,
    pub(super) runs: Runs,
    pub(super) notes: Vec<String>,
}

impl Comparison {
    /// The result for an item that the apply leaves alone, with a note that says why.
    fn skipped(note: String) -> Self {
        Self {
            changes: Some(Vec::new()),
            notes: vec![note],
            ..Self::default()
        }
    }
}

pub(super) struct Comparer<'a> {
    pub(super) client: &'a Client,
    pub(super) items: &'a [Item],
    pub(super) options: Options<'a>,
    pub(super) node_supports_periods: bool,
}

/// Builds the PUT request that makes the task match its file. A stored field that the file lacks is removed.
pub(super) fn put(
    client: &Client,
    id: &str,
    task: &TaskSpec,
    is_new: bool,
    node_supports_periods: bool,
) -> serde_json::Result<Request<TaskRevision>> {
    let mut task = task.clone();
    if !is_new {
        task.paused = Patch::Keep;
    }

    let request = client.tasks().put(id, &task);
    if node_supports_periods {
        return Ok(request);
    }

    // The client sends `"period": null` to remove that field, which release 0.2.0 refuses.
    Ok(request.json(serde_json::to_string(&task)?))
}

impl Comparer<'_> {
    fn files_define(&self, word: &str, name: &str) -> bool {
        let mut resources = self.items.iter().take_while(|item| item.kind != Kind::TASK);
        resources.any(|item| item.kind.word() == word && item.name == name)
    }

    /// The definition to write for `item`. A task gets its owner from `--owner`.
    pub(super) fn body_of(&self, item: &Item) -> Body {
        let mut body = item.body.clone();
        let Body::Task(task) = &mut body else {
            return body;
        };
        task.owner = self.options.owner.map(str::to_owned);

        // Nodes omit this default, so it must not count as a difference.
        if task.schedule.fixed_delay == Some(false) {
            task.schedule.fixed_delay = None;
        }

        // Drop a pause whose `until` has passed since the file was written, because the node would refuse it.
        if let Some(json) = task.paused.value()
            && let Ok(pause) = serde_json::from_str::<PauseRequest>(json.as_str())
            && pause.until.is_some_and(|until| until <= self.options.now)
        {
            task.paused = Patch::Keep;
        }
        body
    }

    pub(super) async fn compare(&self, name: &str, body: &mut Body) -> Result<Comparison, ComparisonError> {
        match body {
            Body::Task(task) => self.compare_task(name, task).await,
            Body::Resource(kind, definition) => self.compare_resource(kind, name, definition.as_str()).await,
        }
    }

    /// Compares a calendar, flow, channel or alert rule with its stored version. `changes` is `None` in the result if
    /// the resource must be created.
    async fn compare_resource(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<Comparison, ComparisonError> {
        // Calendars and channels need a dry run, because only a node knows the affected runs and the stored secrets.
        // Other kinds are compared locally, because a dry run requires write permission.
        let (preview, new_definition) = if ["calendar", "channel"].contains(&kind.word) {
            let dry_run = resource::put(self.client, kind.word, name, definition).param("dry_run", true);
            resource::split(kind, dry_run.await?.as_str())?
        } else {
            (Stored::default(), (kind.normalize)(definition)?)
        };
        self.check_channels(&new_definition).await?;

        let mut comparison = Comparison {
            runs: preview.effect.map(runs::of_calendar).unwrap_or_default(),
            notes: preview.warning.into_iter().chain(preview.notes).collect(),
            owner: self.options.owner.map(str::to_owned),
            ..Comparison::default()
        };
        comparison.runs.add_zones(self.client).await;

        let Some(response) = found(resource::get(self.client, kind.word, name).await)? else {
            return Ok(comparison);
        };
        let (stored, old_definition) = resource::split(kind, response.as_str())?;
        comparison.stored_name = Some(stored.name);

        // The API returns an unknown flow as one without limits, so setting a limit counts as a create.
        if old_definition.as_str() == NO_LIMITS {
            comparison.changes = if old_definition == new_definition {
                Some(Vec::new())
            } else {
                None
            };
            return Ok(comparison);
        }

        let mut differences = changes(&old_definition, &new_definition)?;
        // The API masks a channel's URL and secrets, so only the dry run reveals that one of them has changed.
        if differences.is_empty() && preview.changed == Some(true) {
            differences.push(text_change("url or secret", Some(HIDDEN), Some(HIDDEN)));
        }
        comparison.changes = Some(differences);

        self.decide_owner(&mut comparison, stored.owner.as_deref());
        Ok(comparison)
    }

    /// Fails if an alert rule sends to a channel that neither the files nor the cluster have.
    async fn check_channels(&self, definition: &RawJson) -> Result<(), ComparisonError> {
        for channel in channels_of(definition) {
            if !self.files_define("channel", &channel) && found(self.client.get_channel(&channel).await)?.is_none() {
                let reason = format!("`channels`: no channel is named {channel:?}");
                return Err(ComparisonError::Invalid(Some("channels".to_owned()), reason));
            }
        }
        Ok(())
    }

    /// Decides whether a stored resource passes to `--owner`. Several owners' files may define the same resource, so an
    /// owner that differs or is missing is not a change by itself.
    ///
    /// Sets `comparison.owner` to the owner to write, or to `None` to keep the stored one.
    fn decide_owner(&self, comparison: &mut Comparison, stored_owner: Option<&str>) {
        let new_owner = self.options.owner;
        comparison.owner = None;
        if stored_owner == new_owner {
            return;
        }

        let changes = comparison.changes.get_or_insert_default();
        let adopts_unowned = stored_owner.is_none() && (self.options.prunes_all || !changes.is_empty());
        if self.options.takes_over || adopts_unowned {
            changes.push(text_change("owner", stored_owner, new_owner));
            // An empty name removes the owner.
            comparison.owner = Some(new_owner.unwrap_or_default().to_owned());
        } else if let Some(owner) = stored_owner {
            let note = format!("it belongs to the owner {owner:?}, whose files can change or prune it");
            comparison.notes.push(note);
        }
    }

    /// Compares a task with its stored version, through a dry run on the node. A new task has no diff. If the
    /// callback's body is unchanged, `task` may get the stored body's exact bytes.
    async fn compare_task(&self, id: &str, task: &mut TaskSpec) -> Result<Comparison, ComparisonError> {
        let calendar = task.schedule.calendar.as_ref().and_then(|rule| rule.name.as_deref());
        let is_calendar_in_files = calendar.is_some_and(|name| self.files_define("calendar", name));

        let (diff, mut notes) = match self.dry_run(id, task).await? {
            Ok(explanation) => (explanation.diff, explanation.notes),
            Err(error) if is_calendar_in_files && error.code() == Some(&Code::UnknownCalendar) => {
                let diff = self.diff_before_calendar(id, task).await?;
                let note = if diff.is_none() { unlisted_periods(task) } else { None };
                (diff, Vec::from_iter(note))
            }
            Err(error) if has_ended(&error) && has_begun(task, self.options.now) => return self.skip_past(id).await,
            Err(error) => return Err(error.into()),
        };

        // The node notes that a flow has no limits, but this apply is about to set them.
        if let Some(flow) = &task.flow
            && self.files_define("flow", flow)
        {
            notes.retain(|note| *note != unlimited_flow(flow, Language::English));
        }

        let revision = diff.as_ref().map(|diff| diff.revision);
        let changes: Option<Vec<FieldChange>> = diff.map(|diff| diff.changes.into_iter().map(Into::into).collect());
        if let Some(changes) = &changes {
            if let Some(note) = self.check_task_owner(changes)? {
                return Ok(Comparison::skipped(note));
            }
            // The node's notes describe a write, and an unchanged task is not written.
            if changes.is_empty() {
                notes.clear();
            }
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

    /// Refuses to change another owner's task without `--take-over`. If the only difference is a missing `--owner`,
    /// returns the note with which the task is skipped.
    ///
    /// `Ok(None)` means that the task may be changed.
    fn check_task_owner(&self, changes: &[FieldChange]) -> Result<Option<String>, ComparisonError> {
        let owner_change = changes.iter().find(|change| change.field == "owner");
        let owner = match owner_change.and_then(|change| change.from.as_ref()) {
            Some(owner) if !self.options.takes_over => owner.as_str(),
            _ => return Ok(None),
        };

        if self.options.owner.is_none() && changes.len() == 1 {
            let note = format!("it belongs to the owner {owner}, and a change needs that as --owner");
            return Ok(Some(note));
        }

        let reason = format!("it belongs to the owner {owner}: pass that as --owner, or add --take-over");
        Err(ComparisonError::Invalid(None, reason))
    }

    /// Reuses the stored body's exact bytes in `task` if the body's JSON value is unchanged. Returns a note if `paused`
    /// in the file differs from the stored state, because an update never pauses or resumes a task.
    async fn keep_stored(
        &self,
        id: &str,
        task: &mut TaskSpec,
        changes: &[FieldChange],
    ) -> Result<Option<String>, ComparisonError> {
        let changes_body = changes.iter().any(|change| change.field.starts_with("callback.body"));
        let keeps_body = task.callback.body.is_some() && !changes.is_empty() && !changes_body;
        let sets_paused = !task.paused.is_keep();
        if !keeps_body && !sets_paused {
            return Ok(None);
        }

        let stored = self.client.tasks().get(id).await?;
        if keeps_body {
            task.callback.body = stored.definition.callback.body;
        }

        let wants_pause = matches!(&task.paused, Patch::Set(pause) if pause.as_str() != "false");
        if !sets_paused || wants_pause == stored.paused.is_some() {
            return Ok(None);
        }

        let state = if wants_pause { "is not paused" } else { "stays paused" };
        let verb = if wants_pause { "pause" } else { "resume" };
        Ok(Some(format!(
            "it {state}, because `paused` applies only to a new task: run 'xcron task {verb} {id}'"
        )))
    }

    /// Skips a task whose schedule in the file has no future run. Fails instead if the stored version would still run.
    async fn skip_past(&self, id: &str) -> Result<Comparison, ComparisonError> {
        let stored = found(self.client.tasks().get(id).await)?;
        if let Some(next) = stored.and_then(|task| task.next_due_at)
            && next > self.options.now
        {
            let reason = format!(
                "`schedule` has no future run, but the stored task runs at {next}: correct the time, or remove the task and prune"
            );
            return Err(ComparisonError::Invalid(Some("schedule".to_owned()), reason));
        }

        Ok(Comparison::skipped(SKIPPED.to_owned()))
    }

    /// Dry-runs the write of a task, and repeats it without `needs` if the node refuses that field. The parents may be
    /// created by this same apply, and `needs.rs` has already checked them.
    ///
    /// The outer error means that the task cannot be serialised. The inner result is that of the request.
    async fn dry_run(&self, id: &str, task: &TaskSpec) -> serde_json::Result<Result<Explanation, Error>> {
        match self.dry_run_with_pause(id, task).await? {
            Err(error) if error.code() == Some(&Code::BadNeeds) => {}
            result => return Ok(result),
        }

        let mut without_needs = task.clone();
        let needs = without_needs.needs.take();
        let mut result = self.dry_run_with_pause(id, &without_needs).await?;

        // This dry run reports that `needs` is removed. Replace that with the real change.
        if let Ok(Explanation { diff: Some(diff), .. }) = &mut result {
            let removal = diff
                .changes
                .extract_if(.., |change| change.field.starts_with("needs"))
                .last();
            let change = FieldChange {
                field: "needs".to_owned(),
                from: removal.and_then(|removal| removal.from),
                to: Some(RawJson::of(&needs)?),
            };
            diff.changes.push(change.into());
        }
        Ok(result)
    }

    /// Dry-runs the write without `paused`, and again with it if the task is new: `paused` applies only on creation.
    async fn dry_run_with_pause(&self, id: &str, task: &TaskSpec) -> serde_json::Result<Result<Explanation, Error>> {
        let update = put(self.client, id, task, false, self.node_supports_periods)?;
        let result = update.revive().dry_run().await;

        let is_new = result.as_ref().is_ok_and(|explanation| explanation.diff.is_none());
        if task.paused.is_keep() || !is_new {
            return Ok(result);
        }

        let create = put(self.client, id, task, true, self.node_supports_periods)?;
        Ok(create.revive().dry_run().await)
    }

    /// Compares a task in the files with its stored version, for the case that the node's dry run has failed only
    /// because the task's calendar does not exist until this apply creates it. Returns `None` if the task is new.
    async fn diff_before_calendar(&self, id: &str, task: &TaskSpec) -> Result<Option<TaskDiff>, ComparisonError> {
        let Some(old) = found(self.client.tasks().get(id).await)? else {
            return Ok(None);
        };
        let mut differences = changes(&schedule_and_owner(&old.definition), &schedule_and_owner(task))?;

        // The new calendar does not exist yet, so dry-run the task with its old one. If it had none, the node refuses
        // business-day placeholders such as `{{due-1bd}}`, and only the schedule and the owner can be compared.
        let mut with_old_calendar = task.clone();
        with_old_calendar
            .schedule
            .calendar
            .clone_from(&old.definition.schedule.calendar);
        let is_new = false;
        let request = put(self.client, id, &with_old_calendar, is_new, self.node_supports_periods)?;
        if let Ok(Explanation { diff: Some(diff), .. }) = request.dry_run().await {
            differences.retain(|change| change.field.starts_with("schedule.calendar"));
            differences.extend(diff.changes.into_iter().map(Into::into));
        }

        let mut diff = TaskDiff::default();
        diff.revision = old.revision;
        diff.changes = differences.into_iter().map(Into::into).collect();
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
        Code::BadSchedule => ScheduleEnd::of_problem(&problem.code, &problem.detail).is_some(),
        _ => false,
    })
}

/// Whether the schedule's `start_at` is absent or has passed. A schedule that has no runs although it has not started
/// is a mistake in the file, and must not be skipped as expired.
fn has_begun(task: &TaskSpec, now: Timestamp) -> bool {
    let start = task.schedule.start_at.and_then(ScheduleTime::timestamp);
    start.is_none_or(|start| start <= now)
}

/// The channels that an alert rule's definition sends to. Empty for any other kind of definition.
pub(super) fn channels_of(definition: &RawJson) -> Vec<String> {
    serde_json::from_str(definition.as_str()).map_or(Vec::new(), |rule: AlertRuleDefinition| rule.channels)
}

fn text_change(field: &str, from: Option<&str>, to: Option<&str>) -> FieldChange {
    FieldChange {
        field: field.to_owned(),
        from: from.and_then(|text| RawJson::of(&text).ok()),
        to: to.and_then(|text| RawJson::of(&text).ok()),
    }
}

/// A copy of the task's schedule and owner, with defaults for all other fields.
fn schedule_and_owner(task: &TaskSpec) -> TaskSpec {
    let mut part = TaskSpec::default();
    part.schedule.clone_from(&task.schedule);
    part.owner.clone_from(&task.owner);
    part
}
