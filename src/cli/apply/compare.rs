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

/// Whether the owner of a stored task lets this apply change it.
enum OwnerCheck {
    MayChange,
    /// Leave the task as it is, and show this note.
    Skip(String),
}

/// The node's response to a dry run: what the write would do, or why the request failed.
type DryRunResponse = Result<Explanation, Error>;

pub(super) struct Comparer<'a> {
    pub(super) client: &'a Client,
    pub(super) items: &'a [Item],
    pub(super) options: Options<'a>,
    pub(super) node_supports_periods: bool,
}

/// Builds the PUT request that makes the task match its file. A stored field that the file lacks is removed.
pub(super) fn put_task_request(
    client: &Client,
    id: &str,
    task: &TaskSpec,
    is_new: bool,
    node_supports_periods: bool,
) -> serde_json::Result<Request<TaskRevision>> {
    let mut task = task.clone();
    // `paused` in a file applies only to a new task, so that an apply never undoes a manual pause or resume.
    if !is_new {
        task.paused = Patch::Keep;
    }

    let request = client.tasks().put(id, &task);
    if node_supports_periods {
        return Ok(request);
    }

    // For a task without a period, the client's body has `"period": null`, which release 0.2.0 rejects as an unknown
    // field. Replace the body with the task's plain JSON, which omits it.
    Ok(request.json(serde_json::to_string(&task)?))
}

impl Comparer<'_> {
    fn files_define(&self, word: &str, name: &str) -> bool {
        let mut resources = self.items.iter().take_while(|item| item.kind != Kind::TASK);
        resources.any(|item| item.kind.word() == word && item.name == name)
    }

    /// Returns the definition to write for `item`. A task gets its owner from `--owner`, and loses settings that have
    /// no effect. Other kinds of item are returned unchanged.
    pub(super) fn body_of(&self, item: &Item) -> Body {
        let mut body = item.body.clone();
        let Body::Task(task) = &mut body else {
            return body;
        };
        task.owner = self.options.owner.map(str::to_owned);

        // A stored task omits `fixed_delay` if it is false. Do the same, or the two would compare as different.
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

    /// Compares a calendar, flow, channel or alert rule with its stored version. If there is no stored version, the
    /// result's `changes` is `None`, which means that the resource must be created.
    async fn compare_resource(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<Comparison, ComparisonError> {
        let (preview, new_definition) = self.preview_resource(kind, name, definition).await?;
        self.check_channels(&new_definition).await?;

        let mut comparison = Comparison {
            runs: preview.effect.map(runs::of_calendar).unwrap_or_default(),
            notes: preview.warning.into_iter().chain(preview.notes).collect(),
            owner: self.options.owner.map(str::to_owned),
            ..Comparison::default()
        };
        // Fetch the affected tasks' time zones, so that their runs are shown in local time.
        comparison.runs.add_zones(self.client).await;

        let Some(response) = found(resource::get(self.client, kind.word, name).await)? else {
            return Ok(comparison);
        };
        let (stored, old_definition) = resource::split(kind, response.as_str())?;
        comparison.stored_name = Some(stored.name);

        // The API never responds 404 for a flow: it returns an unknown flow as one without limits. Such a flow is
        // unchanged if the file sets no limits either, and must be created otherwise.
        if old_definition.as_str() == NO_LIMITS {
            if old_definition == new_definition {
                comparison.changes = Some(Vec::new());
            }
            return Ok(comparison);
        }

        let mut differences = changes(&old_definition, &new_definition)?;
        // The API masks a channel's URL and secrets, so only the dry run reveals that one of them has changed.
        if differences.is_empty() && preview.changed == Some(true) {
            differences.push(text_change("url or secret", Some(HIDDEN), Some(HIDDEN)));
        }

        comparison.owner = self.plan_owner_change(stored.owner.as_deref(), &mut differences, &mut comparison.notes);
        comparison.changes = Some(differences);
        Ok(comparison)
    }

    /// Validates a resource's definition without storing it. Returns what the node reports about the write, which is
    /// empty if the node was not asked, and the definition in the form in which it would be stored.
    async fn preview_resource(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<(Stored, RawJson), ComparisonError> {
        // Only a node knows which runs a calendar affects, and whether a channel's secrets have changed. Other kinds
        // are validated locally, because a dry run requires write permission.
        if !["calendar", "channel"].contains(&kind.word) {
            return Ok((Stored::default(), (kind.normalize)(definition)?));
        }

        let dry_run = resource::put(self.client, kind.word, name, definition).param("dry_run", true);
        let response = dry_run.await?;
        Ok(resource::split(kind, response.as_str())?)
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

    /// Decides whether an existing resource gets `--owner` as its new owner. If so, adds that to `changes` and returns
    /// the owner to write. `None` keeps the stored owner.
    ///
    /// The files of several owners may define the same resource, so a different owner alone does not cause a write.
    fn plan_owner_change(
        &self,
        stored_owner: Option<&str>,
        changes: &mut Vec<FieldChange>,
        notes: &mut Vec<String>,
    ) -> Option<String> {
        let new_owner = self.options.owner;
        if stored_owner == new_owner {
            return None;
        }

        // Adopt a resource without an owner if it is written anyway, or so that `--prune-all` can delete it later.
        let adopts_unowned = stored_owner.is_none() && (self.options.prunes_all || !changes.is_empty());
        if self.options.takes_over || adopts_unowned {
            changes.push(text_change("owner", stored_owner, new_owner));
            // Without `--owner`, write an empty name, which removes the owner.
            return Some(new_owner.unwrap_or_default().to_owned());
        }

        if let Some(owner) = stored_owner {
            notes.push(format!(
                "it belongs to the owner {owner:?}, whose files can change or prune it"
            ));
        }
        None
    }

    /// Compares a task in the files with its stored version, by a dry run on the node. The result's `changes` is `None`
    /// if the task is new. May replace the callback body in `task` with the stored one, if the two are equivalent.
    async fn compare_task(&self, id: &str, task: &mut TaskSpec) -> Result<Comparison, ComparisonError> {
        let calendar = task.schedule.calendar.as_ref().and_then(|rule| rule.name.as_deref());
        let is_calendar_in_files = calendar.is_some_and(|name| self.files_define("calendar", name));

        let (diff, mut notes) = match self.dry_run(id, task).await? {
            Ok(explanation) => (explanation.diff, explanation.notes),
            // The task's calendar does not exist yet, but this apply will create it.
            Err(error) if is_calendar_in_files && error.code() == Some(&Code::UnknownCalendar) => {
                let diff = self.diff_without_new_calendar(id, task).await?;
                let note = if diff.is_none() { past_periods_note(task) } else { None };
                (diff, Vec::from_iter(note))
            }
            // The schedule has expired, as when a one-shot's time has passed since the file was written.
            Err(error) if has_ended(&error) && has_begun(task, self.options.now) => {
                return self.skip_expired_task(id).await;
            }
            Err(error) => return Err(error.into()),
        };

        // Drop the node's note that the task's flow has no limits, if this apply is about to set them.
        if let Some(flow) = &task.flow
            && self.files_define("flow", flow)
        {
            notes.retain(|note| *note != unlimited_flow(flow, Language::English));
        }

        let revision = diff.as_ref().map(|diff| diff.revision);
        let changes: Option<Vec<FieldChange>> = diff.map(|diff| diff.changes.into_iter().map(Into::into).collect());
        if let Some(changes) = &changes {
            if let OwnerCheck::Skip(note) = self.check_task_owner(changes)? {
                return Ok(Comparison::skipped(note));
            }
            // The node's notes describe a write, and an unchanged task is not written.
            if changes.is_empty() {
                notes.clear();
            }
            self.reconcile_with_stored_task(id, task, changes, &mut notes).await?;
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

    /// Checks that `changes` do not take a task away from its owner, which requires `--take-over`.
    fn check_task_owner(&self, changes: &[FieldChange]) -> Result<OwnerCheck, ComparisonError> {
        let owner_change = changes.iter().find(|change| change.field == "owner");
        let previous_owner = owner_change.and_then(|change| change.from.as_ref());
        let owner = match previous_owner {
            Some(owner) if !self.options.takes_over => owner.as_str(),
            _ => return Ok(OwnerCheck::MayChange),
        };

        // If the user merely left out `--owner`, and the task otherwise matches its file, there is no reason to fail.
        let only_owner_differs = changes.len() == 1;
        if self.options.owner.is_none() && only_owner_differs {
            let note = format!("it belongs to the owner {owner}, and a change needs that as --owner");
            return Ok(OwnerCheck::Skip(note));
        }

        let reason = format!("it belongs to the owner {owner}: pass that as --owner, or add --take-over");
        Err(ComparisonError::Invalid(None, reason))
    }

    /// Handles the two parts of an existing task that a dry run does not cover, and fetches the task only if needed:
    ///
    /// - If an update leaves the callback body's JSON value unchanged, `task` gets the stored body. The receiver then
    ///   keeps getting the same bytes, however the file formats them.
    /// - If `paused` in the file differs from the task's state, `notes` gets a note that the setting is ignored.
    async fn reconcile_with_stored_task(
        &self,
        id: &str,
        task: &mut TaskSpec,
        changes: &[FieldChange],
        notes: &mut Vec<String>,
    ) -> Result<(), ComparisonError> {
        let is_updated = !changes.is_empty();
        let is_body_changed = changes.iter().any(|change| change.field.starts_with("callback.body"));
        let reuses_stored_body = task.callback.body.is_some() && is_updated && !is_body_changed;
        let file_sets_paused = !task.paused.is_keep();
        if !reuses_stored_body && !file_sets_paused {
            return Ok(());
        }

        let stored = self.client.tasks().get(id).await?;
        if reuses_stored_body {
            task.callback.body = stored.definition.callback.body;
        }
        if file_sets_paused {
            let is_paused = stored.paused.is_some();
            notes.extend(ignored_pause_note(id, task, is_paused));
        }
        Ok(())
    }

    /// Skips a task whose schedule in the file has no future run. Fails instead if the stored version would still run.
    async fn skip_expired_task(&self, id: &str) -> Result<Comparison, ComparisonError> {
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

    /// Asks the node what writing `task` would do. Fails only if the task cannot be serialised.
    ///
    /// The node rejects `needs` if it lists tasks that this apply has yet to create. The dry run is then repeated
    /// without that field, which is safe because `needs.rs` has already validated it.
    async fn dry_run(&self, id: &str, task: &TaskSpec) -> serde_json::Result<DryRunResponse> {
        match self.dry_run_put(id, task).await? {
            Err(error) if error.code() == Some(&Code::BadNeeds) => {}
            result => return Ok(result),
        }

        let mut without_needs = task.clone();
        let needs = without_needs.needs.take();
        let mut result = self.dry_run_put(id, &without_needs).await?;

        // The diff now wrongly shows `needs` as removed. Replace that with the real change to the file's value.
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
    async fn dry_run_put(&self, id: &str, task: &TaskSpec) -> serde_json::Result<DryRunResponse> {
        let update = put_task_request(self.client, id, task, false, self.node_supports_periods)?;
        let result = update.revive().dry_run().await;

        let is_new = result.as_ref().is_ok_and(|explanation| explanation.diff.is_none());
        if task.paused.is_keep() || !is_new {
            return Ok(result);
        }

        let create = put_task_request(self.client, id, task, true, self.node_supports_periods)?;
        Ok(create.revive().dry_run().await)
    }

    /// Compares a task with its stored version when the task's calendar does not exist yet, so that the node rejects a
    /// normal dry run. Returns `None` if the task is new.
    async fn diff_without_new_calendar(&self, id: &str, task: &TaskSpec) -> Result<Option<TaskDiff>, ComparisonError> {
        let Some(old) = found(self.client.tasks().get(id).await)? else {
            return Ok(None);
        };

        // Compare the schedule and the owner locally. This is the whole result if the dry run below fails.
        let mut differences = changes(&schedule_and_owner(&old.definition), &schedule_and_owner(task))?;

        // Let the node compare the other fields, in a dry run with the old calendar. That can fail: for example, a
        // placeholder for business days, such as `{{due-1bd}}`, is rejected if the task had no calendar.
        let mut with_old_calendar = task.clone();
        with_old_calendar
            .schedule
            .calendar
            .clone_from(&old.definition.schedule.calendar);
        let is_new = false;
        let request = put_task_request(self.client, id, &with_old_calendar, is_new, self.node_supports_periods)?;
        if let Ok(Explanation { diff: Some(diff), .. }) = request.dry_run().await {
            // The node's diff covers everything but the calendar, so keep only that from the local comparison.
            differences.retain(|change| change.field.starts_with("schedule.calendar"));
            differences.extend(diff.changes.into_iter().map(Into::into));
        }

        let mut diff = TaskDiff::default();
        diff.revision = old.revision;
        diff.changes = differences.into_iter().map(Into::into).collect();
        Ok(Some(diff))
    }
}

/// Returns a note that `paused` in the file is ignored for an existing task, with the command to run instead. `None` if
/// the task is already in the state that the file asks for.
fn ignored_pause_note(id: &str, task: &TaskSpec, is_paused: bool) -> Option<String> {
    // The value is raw JSON: `true`, `false`, or an object with the details of the pause.
    let wants_pause = matches!(&task.paused, Patch::Set(pause) if pause.as_str() != "false");
    if wants_pause == is_paused {
        return None;
    }

    let state = if wants_pause { "is not paused" } else { "stays paused" };
    let verb = if wants_pause { "pause" } else { "resume" };
    Some(format!(
        "it {state}, because `paused` applies only to a new task: run 'xcron task {verb} {id}'"
    ))
}

/// Returns a note that a new task will also run all its past periods from `period.first` on. The plan cannot list those
/// periods, because the task's calendar does not exist yet. `None` if `period.first` is not set.
fn past_periods_note(task: &TaskSpec) -> Option<String> {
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
