//! Compares one item of the files with its stored version. The node validates and compares each task in a dry run, so
//! the CLI need not duplicate the API's rules.

mod alerts;
mod dry_run;
mod finished;
mod resources;

use crate::apply::compare::dry_run::DryRunError;
use crate::apply::compare::finished::STAYS_FINISHED;
use crate::apply::manifest::{Body, Item, Kind};
use crate::apply::runs::Runs;
use crate::resource::found;
use crate::task::schedule::fixed_hour;
use xcron_client::{Client, Error, Request};
use xcron_core::explain::unlimited_flow;
use xcron_core::form::defaults::Defaults;
use xcron_core::form::schedule::ScheduleEnd;
use xcron_core::form::{read, show, side_effects};
use xcron_core::task::{Definition, HIDDEN};
use xcron_types::alerts::AlertDefinition;
use xcron_types::json::{Invalid, Patch, RawJson, ScheduleTime, Timestamp};
use xcron_types::language::Language;
use xcron_types::problem::Code;
use xcron_types::v1::{Explanation, FieldChange, PauseRequest, Schedule, TaskDiff, TaskRevision, TaskSpec};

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
    /// The item in the file is invalid.
    Invalid {
        /// The offending field, if known.
        field: Option<String>,
        reason: String,
    },
    Other(anyhow::Error),
}

impl From<Error> for ComparisonError {
    fn from(error: Error) -> Self {
        match error.problem() {
            Some(problem) if [400, 404, 409, 413, 422].contains(&problem.status) => {
                let field = problem.errors.first().map(|field| field.pointer.clone());
                Self::Invalid {
                    field,
                    reason: problem.detail.clone(),
                }
            }
            _ => Self::Other(error.into()),
        }
    }
}

impl From<Invalid> for ComparisonError {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid {
            field: invalid.field().map(str::to_owned),
            reason: invalid.message,
        }
    }
}

impl From<serde_json::Error> for ComparisonError {
    fn from(error: serde_json::Error) -> Self {
        Self::Other(error.into())
    }
}

/// What an apply has to do with an item in the files.
#[derive(Default)]
pub(super) enum Verdict {
    /// The cluster does not have the item yet.
    #[default]
    Create,
    /// These fields differ from the stored version. There is at least one.
    Update(Vec<FieldChange>),
    Unchanged,
}

impl Verdict {
    /// The verdict for an item that exists, and differs from its stored version by `changes`.
    fn of_changes(changes: Vec<FieldChange>) -> Self {
        if changes.is_empty() {
            Self::Unchanged
        } else {
            Self::Update(changes)
        }
    }
}

/// The result of comparing an item in the files with its stored version.
#[derive(Default)]
pub(super) struct Comparison {
    pub(super) verdict: Verdict,
    pub(super) stored_name: Option<String>,
    pub(super) owner: Option<String>,
    pub(super) revision: Option<u32>,
    pub(super) runs: Runs,
    pub(super) notes: Vec<String>,
}

impl Comparison {
    /// Converts the node's response to the dry run of writing a task. It has a diff only if the task exists.
    fn of_dry_run(explanation: Explanation) -> Self {
        let mut comparison = Self {
            notes: explanation.notes,
            ..Self::default()
        };
        if let Some(diff) = explanation.diff {
            comparison.revision = Some(diff.revision);
            comparison.verdict = Verdict::of_changes(changes_in(diff));
        }
        comparison
    }

    /// The result for an item that the apply leaves alone, with a note that says why.
    fn skipped(note: String) -> Self {
        Self {
            verdict: Verdict::Unchanged,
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

pub(super) struct Comparer<'a> {
    pub(super) client: &'a Client,
    pub(super) items: &'a [Item],
    pub(super) options: Options<'a>,
}

/// Builds the PUT request that makes the task match its file. A stored field that the file lacks is removed.
pub(super) fn put_task_request(client: &Client, id: &str, task: &TaskSpec, is_new: bool) -> Request<TaskRevision> {
    let mut task = task.clone();
    // `paused` in a file applies only to a new task, so that an apply never undoes a manual pause or resume.
    if !is_new {
        omit_paused(&mut task);
    }

    // If a recurring task has no `period`, `put` adds `"period": null` to the body, to remove any stored period.
    client.tasks().put(id, &task)
}

/// Whether the task's definition has the field `paused`, with any value.
fn sets_paused(task: &TaskSpec) -> bool {
    !task.paused.is_keep()
}

/// Leaves the field `paused` out of a task's definition, so that writing it keeps the task's current state.
fn omit_paused(task: &mut TaskSpec) {
    task.paused = Patch::Keep;
}

/// Whether the task's field `paused` asks for a pause that has ended by `now`.
fn has_expired_pause(task: &TaskSpec, now: Timestamp) -> bool {
    // The value is raw JSON: `true`, `false`, or an object such as `{"until": "2027-03-01T00:00:00Z"}`.
    let Some(json) = task.paused.value() else { return false };
    let Ok(pause) = serde_json::from_str::<PauseRequest>(json.as_str()) else {
        return false;
    };
    pause.until.is_some_and(|until| until <= now)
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

        // The end of a pause may have passed since the file was written, and the node would refuse such a pause.
        if has_expired_pause(task, self.options.now) {
            omit_paused(task);
        }
        body
    }

    pub(super) async fn compare(&self, name: &str, body: &mut Body) -> Result<Comparison, ComparisonError> {
        match body {
            Body::Task(task) => self.compare_task(name, task).await,
            Body::Resource(kind, definition) => self.compare_resource(kind, name, definition.as_str()).await,
        }
    }

    /// Compares a task in the files with its stored version, by a dry run on the node. May replace the callback body in
    /// `task` with the stored one, if the two are equivalent.
    async fn compare_task(&self, id: &str, task: &mut TaskSpec) -> Result<Comparison, ComparisonError> {
        self.require_zone_for_fixed_hour(id, &task.schedule).await?;
        Self::require_owner_for_max_runs(task)?;

        let dry_run = self.dry_run(id, task).await;
        let may_have_next_run = !dry_run.as_ref().is_ok_and(|explanation| explanation.next.is_empty());
        let comparison = match dry_run {
            Ok(explanation) => Comparison::of_dry_run(explanation),
            Err(DryRunError::Request(error)) if self.is_calendar_yet_to_be_created(task, &error) => {
                // The node cannot tell whether the schedule has expired without its calendar, so check `end_at` here.
                if self.is_past_end_at(task) {
                    return self.skip_expired_task(id).await;
                }
                self.compare_before_calendar_exists(id, task).await?
            }
            Err(DryRunError::Request(error)) if self.has_schedule_expired(task, &error) => {
                return self.skip_expired_task(id).await;
            }
            Err(error) => return Err(error.into()),
        };

        // Taking a task from another owner needs `--take-over`. Without it, the task is skipped or the comparison
        // fails.
        if let Verdict::Update(changes) = &comparison.verdict
            && let OwnerCheck::Skip(note) = self.check_task_owner(changes)?
        {
            return Ok(Comparison::skipped(note));
        }

        if let Verdict::Update(changes) = &comparison.verdict
            && may_have_next_run
            && self.must_stay_finished(id, changes).await?
        {
            return Ok(Comparison::skipped(STAYS_FINISHED.to_owned()));
        }

        // Adjust the notes for the user, and reuse the stored callback body if it is equivalent.
        self.adjust_notes_and_body(id, task, comparison).await
    }

    /// Refuses a fixed hour without a zone on a machine that is not on UTC, unless the stored task is in UTC already.
    async fn require_zone_for_fixed_hour(&self, id: &str, schedule: &Schedule) -> Result<(), ComparisonError> {
        let Some(expression) = fixed_hour::ambiguous_expression(schedule) else {
            return Ok(());
        };

        let stored = found(self.client.tasks().get(id).await)?;
        if stored.is_some_and(|task| fixed_hour::has_expression_in_utc(&task.definition.schedule)) {
            return Ok(());
        }
        Err(ComparisonError::Invalid {
            field: Some("schedule".to_owned()),
            reason: fixed_hour::reason(expression, "`schedule.timezone`"),
        })
    }

    /// Whether the node has refused `task` for an unknown calendar that this apply will create.
    fn is_calendar_yet_to_be_created(&self, task: &TaskSpec, error: &Error) -> bool {
        let calendar = task.schedule.calendar.as_ref().and_then(|rule| rule.name.as_deref());
        let is_calendar_in_files = calendar.is_some_and(|name| self.files_define("calendar", name));
        is_calendar_in_files && error.code() == Some(&Code::UnknownCalendar)
    }

    /// Whether the node has refused `task` because all its runs are in the past, as when a one-shot's time has passed
    /// since the file was written.
    fn has_schedule_expired(&self, task: &TaskSpec, error: &Error) -> bool {
        let has_no_future_run = has_ended(&task.schedule, error);
        // A schedule that has no runs although its `start_at` is still ahead is a mistake in the file.
        let start = task.schedule.start_at.and_then(ScheduleTime::timestamp);
        let starts_later = start.is_some_and(|start| start > self.options.now);
        has_no_future_run && !starts_later
    }

    /// Whether the task's `end_at` has passed, so that it has no future run with any calendar.
    fn is_past_end_at(&self, task: &TaskSpec) -> bool {
        let end = task.schedule.end_at.and_then(ScheduleTime::timestamp);
        end.is_some_and(|end| end < self.options.now)
    }

    /// Adjusts the notes that the user sees about a task, and may replace its callback body with an equivalent stored
    /// one.
    async fn adjust_notes_and_body(
        &self,
        id: &str,
        task: &mut TaskSpec,
        mut comparison: Comparison,
    ) -> Result<Comparison, ComparisonError> {
        self.remove_inapplicable_notes(task, &mut comparison);

        let is_new = matches!(comparison.verdict, Verdict::Create);
        if !is_new {
            self.keep_stored_body_and_note_ignored_pause(id, task, &mut comparison)
                .await?;
        }
        Ok(comparison)
    }

    fn files_define_pattern_for(&self, flow: &str) -> bool {
        let mut starts = (0..=flow.len()).filter_map(|length| flow.get(..length));
        starts.any(|start| self.files_define("flow", &format!("{start}*")))
    }

    /// Removes those of the node's notes on writing `task` that will not be true of this apply.
    fn remove_inapplicable_notes(&self, task: &TaskSpec, comparison: &mut Comparison) {
        // The node says that the task's flow has no limits, but this apply is about to set them.
        if let Some(flow) = &task.flow
            && (self.files_define("flow", flow) || self.files_define_pattern_for(flow))
        {
            comparison
                .notes
                .retain(|note| *note != unlimited_flow(flow, Language::English));
        }

        // All the notes describe a write, and an unchanged task is not written.
        if matches!(comparison.verdict, Verdict::Unchanged) {
            comparison.notes.clear();
        }
    }

    /// Checks that `changes` do not take a task away from its owner, which requires `--take-over`.
    fn check_task_owner(&self, changes: &[FieldChange]) -> Result<OwnerCheck, ComparisonError> {
        if self.options.takes_over {
            return Ok(OwnerCheck::MayChange);
        }

        let owner_change = changes.iter().find(|change| change.field == "owner");
        let Some(displaced_owner) = owner_change.and_then(|change| change.from.as_ref()) else {
            // The task keeps its owner, or has had none.
            return Ok(OwnerCheck::MayChange);
        };
        let owner = displaced_owner.as_str();

        // If the user merely left out `--owner`, and the task otherwise matches its file, do not fail. Skip the task,
        // and tell the user which `--owner` to pass in order to change it.
        let only_owner_differs = changes.len() == 1;
        if self.options.owner.is_none() && only_owner_differs {
            let note = format!("it belongs to the owner {owner}, and a change needs that as --owner");
            return Ok(OwnerCheck::Skip(note));
        }

        let reason = format!("it belongs to the owner {owner}: pass that as --owner, or add --take-over");
        Err(ComparisonError::Invalid { field: None, reason })
    }

    /// Keeps an existing task's stored callback body if the file's is the same JSON value, and adds a note if the
    /// file's `paused` is ignored. Both need the stored task, which is fetched at most once.
    async fn keep_stored_body_and_note_ignored_pause(
        &self,
        id: &str,
        task: &mut TaskSpec,
        comparison: &mut Comparison,
    ) -> Result<(), ComparisonError> {
        let reuses_body = is_update_with_same_body(task, &comparison.verdict);
        let needs_stored_task = reuses_body || sets_paused(task);
        if !needs_stored_task {
            return Ok(());
        }
        let stored = self.client.tasks().get(id).await?;

        // An apply never pauses or resumes an existing task, so tell the user if the file asks for that.
        if sets_paused(task) {
            let is_paused = stored.paused.is_some();
            comparison.notes.extend(ignored_pause_note(id, task, is_paused));
        }

        // Write the stored callback body back, so that the receiver gets the same bytes however the file formats them.
        if reuses_body {
            task.callback.body = stored.definition.callback.body;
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
            return Err(ComparisonError::Invalid {
                field: Some("schedule".to_owned()),
                reason,
            });
        }

        Ok(Comparison::skipped(SKIPPED.to_owned()))
    }

    /// Converts a task to the form in which a node would store it.
    fn definition_of(&self, task: &TaskSpec, namespace: &str) -> Result<Definition, ComparisonError> {
        let mut task = task.clone();
        task.id = None;
        omit_paused(&mut task);
        Ok(read::whole(
            &serde_json::to_vec(&task)?,
            namespace,
            self.options.now.as_millis(),
        )?)
    }

    /// Compares a task with its stored version when the task's calendar does not exist yet, so that the node rejects a
    /// normal dry run.
    async fn compare_before_calendar_exists(&self, id: &str, task: &TaskSpec) -> Result<Comparison, ComparisonError> {
        let Some(stored) = found(self.client.tasks().get(id).await)? else {
            return Ok(Comparison {
                verdict: Verdict::Create,
                // Warn if the new task will also run for past periods (the days, weeks or months that it processes).
                notes: Vec::from_iter(past_periods_note(task)),
                ..Comparison::default()
            });
        };

        // Validate and compare both definitions here, with the node's own code.
        let old = self.definition_of(&stored.definition, &stored.namespace)?;
        let mut new = self.definition_of(task, &stored.namespace)?;
        let now_ms = self.options.now.as_millis();
        if let Some(defaults) = Defaults::of(&new, &serde_json::to_vec(task)?, now_ms) {
            defaults.apply(&mut new, Some(&old))?;
        }
        read::refuse_hidden(&mut new.callback, Some(&old.callback))?;
        let changed_fields = show::changes(&old, &new)?;

        let mut notes = side_effects::of_definition(&old, &new);
        if old.callback.headers.iter().any(|(_, value)| value == HIDDEN) {
            notes.push("its secret headers cannot be compared before its calendar exists, so those in the file are listed as changed".to_owned());
        }

        Ok(Comparison {
            notes,
            verdict: Verdict::of_changes(changed_fields),
            revision: Some(stored.revision),
            ..Comparison::default()
        })
    }
}

/// Whether the task is updated, but has a callback body whose JSON value stays the same.
fn is_update_with_same_body(task: &TaskSpec, verdict: &Verdict) -> bool {
    let Verdict::Update(changes) = verdict else {
        return false;
    };
    let is_body_changed = changes.iter().any(|change| change.field.starts_with("callback.body"));
    task.callback.body.is_some() && !is_body_changed
}

fn changes_in(diff: TaskDiff) -> Vec<FieldChange> {
    diff.changes.into_iter().collect()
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

/// Whether the node has refused a task because its `schedule` has come to its end.
///
/// A schedule that should repeat for ever has not ended if its calendar or its exclusions leave it no run. That is a
/// mistake in the file, such as a Saturday job on a Monday-to-Friday calendar.
pub(super) fn has_ended(schedule: &Schedule, error: &Error) -> bool {
    let Some(problem) = error.problem() else {
        return false;
    };
    if matches!(problem.code, Code::Past | Code::Finished) {
        return true;
    }

    match ScheduleEnd::of_problem(&problem.code, &problem.detail) {
        Some(ScheduleEnd::NoBusinessDay | ScheduleEnd::AllExcluded) => !is_open_ended(schedule),
        Some(_) => true,
        None => false,
    }
}

/// Whether the schedule repeats for ever: it has an interval or a cron expression without a year, and no `end_at`.
fn is_open_ended(schedule: &Schedule) -> bool {
    if schedule.end_at.is_some() {
        return false;
    }

    let is_endless_cron = |cron: Option<&str>| cron.is_some_and(|expression| !has_year(expression));
    let mut entries = schedule.any.iter().flatten();
    schedule.every.is_some()
        || is_endless_cron(schedule.cron.as_deref())
        || entries.any(|entry| entry.every.is_some() || is_endless_cron(entry.cron.as_deref()))
}

/// Whether a cron expression names a year. In every dialect, no other field has a number of four digits.
fn has_year(expression: &str) -> bool {
    expression
        .split(|character: char| !character.is_ascii_digit())
        .any(|number| number.len() == 4)
}

/// The channels that an alert rule's definition sends to. Empty for any other kind of definition.
pub(super) fn channels_of(definition: &RawJson) -> Vec<String> {
    serde_json::from_str(definition.as_str()).map_or(Vec::new(), |rule: AlertDefinition| rule.channels)
}
