//! `xcron task update`: sends the given flags as a merge patch.

use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::definition::{DefinitionFlags, Reset};
use crate::task::ids::validate_task_id;
use crate::task::schedule::{fixed_hour, zone};
use crate::task::{body, written};
use xcron_client::{Error, Request};
use xcron_types::failures::OpenRuns;
use xcron_types::json::{Patch, RawJson, is_default};
use xcron_types::problem::Code;
use xcron_types::task::Verdict;
use xcron_types::text::counted;
use xcron_types::text::escaped;
use xcron_types::v1::{Schedule, TaskInfo, TaskPatch, TaskRevision};

mod schedule;

/// The help text of `--body` in `task update`, where the flag merges into the body instead of setting it.
pub(super) const BODY_HELP: &str = "JSON that is merged into the existing body: fields that it does not mention are kept, and null \
    removes a field; @FILE reads it from a file, and @- from standard input";

#[derive(Debug, clap::Args)]
pub(super) struct Update {
    /// Task id
    id: String,
    /// JSON that replaces the whole body; it cannot add null fields. Exits with 4 if the task is updated concurrently
    #[arg(long, value_name = "JSON|@FILE", conflicts_with = "body")]
    replace_body: Option<String>,
    /// Reset an option to its default; `any` lets --cron replace all entries of a combined schedule; can be repeated
    #[arg(long, value_name = "OPTION")]
    pub(super) reset: Vec<Reset>,
    /// keep or cancel all open runs of a recurring task [default: a new schedule cancels those whose due time it lacks, but no job]
    #[arg(long, value_name = "CHOICE")]
    open_runs: Option<OpenRuns>,
    /// Only check the update, and show the next runs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) definition: DefinitionFlags,
}

impl Update {
    /// `xcron task update`: sends the flags as a merge patch. Then tells the user of side effects, such as cancelled
    /// jobs.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut patch = self.definition.patch(&self.reset)?;
        // The API replaces a schedule as a whole, so even `--reset calendar` alone must send a schedule.
        include_schedule_if_reset(&mut patch, &self.reset);

        let replacement_body = self.replace_body.as_deref().map(body::read).transpose()?;
        if is_default(&patch) && replacement_body.is_none() {
            return Err(usage("nothing to change: give an option such as --cron '0 2 * * *'"));
        }

        let mut update = PendingUpdate::new(patch);
        if needs_stored_values(&update.patch) || replacement_body.is_some() {
            let stored = api.auxiliary_client().tasks().get(id).await?;
            update.complete_from(&stored, &self.reset, replacement_body.as_ref())?;
        }

        let request = update.request(api, id, self.open_runs);
        if self.dry_run {
            return written::dry_run(show, request).await.map_err(explain_if_finished);
        }

        let response = request.raw().await.map_err(|error| explain_if_finished(error.into()))?;
        show.done(id, &response.body, &format!("updated {id}"))?;
        written::report_next_run(api, show, id).await;
        written::report_notes(&response.body);
        update.report_side_effects(api, id).await;
        Ok(())
    }
}

/// Rewords the refusal to update a finished task, whose usual advice is to update it.
fn explain_if_finished(error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref().and_then(Error::code) != Some(&Code::Finished) {
        return error;
    }

    let text = "the task is finished, so no run would use this change";
    let advice = "if its work should be done once more, repeat the command with a new schedule, such as --at TIMESTAMP";
    CliError::new(Exit::Conflict, text).next(advice).into()
}

/// The patch of an update, with what is needed to send it and to explain its side effects afterwards.
struct PendingUpdate {
    patch: TaskPatch,
    /// The value of `--body`. Unlike `--replace-body`, it is merged into the stored body, whose other fields remain.
    body_to_merge: Option<RawJson>,
    /// If set, the update must fail unless the task still has this revision.
    required_revision: Option<u32>,
    /// The ids of the jobs that were running before the update. Empty if the stored task was not read.
    running_jobs: Vec<String>,
}

impl PendingUpdate {
    /// Starts from the `patch` that the user's flags give.
    fn new(patch: TaskPatch) -> Self {
        let body_to_merge = match &patch.callback {
            Patch::Set(callback) => callback.body.value().cloned(),
            _ => None,
        };
        Self {
            patch,
            body_to_merge,
            required_revision: None,
            running_jobs: Vec::new(),
        }
    }

    /// Fills in the parts of the patch that depend on the `stored` task. `replacement_body` is the value of
    /// `--replace-body`.
    fn complete_from(
        &mut self,
        stored: &TaskInfo,
        resets: &[Reset],
        replacement_body: Option<&RawJson>,
    ) -> anyhow::Result<()> {
        // A replacement body is sent as its difference from the stored one, so the task must not change meanwhile.
        if replacement_body.is_some() {
            self.required_revision = Some(stored.revision);
        }
        // A new schedule can cancel running jobs. Remember them, to find out afterwards whether it did.
        self.running_jobs = stored.running.iter().map(|job| job.fire_id.clone()).collect();

        complete_callback(&mut self.patch, stored, replacement_body)?;
        complete_schedule(&mut self.patch, stored, resets)
    }

    /// Builds the request that updates the task `id`. `open_runs` says whether to keep or cancel its unfinished runs.
    fn request(&self, api: &Api, id: &str, open_runs: Option<OpenRuns>) -> Request<TaskRevision> {
        let mut request = api.sdk().tasks().update(id, &self.patch);
        if let Some(revision) = self.required_revision {
            request = request.if_match(revision);
        }
        if let Some(choice) = open_runs {
            request = request.param("open_runs", choice);
        }
        request
    }

    /// After the update, tells the user of jobs that it has cancelled, and of old fields that the body still has.
    async fn report_side_effects(&self, api: &Api, id: &str) {
        if !self.running_jobs.is_empty() {
            report_cancelled(api, id, &self.running_jobs).await;
        }
        if let Some(body_to_merge) = &self.body_to_merge {
            report_merge(api, id, body_to_merge).await;
        }
    }
}

/// Gives `patch` an empty schedule if it has none and `--reset` clears a schedule option, such as the calendar.
/// [`complete_schedule`] later fills it with the stored schedule, without that option.
fn include_schedule_if_reset(patch: &mut TaskPatch, resets: &[Reset]) {
    let resets_schedule_option = schedule::RESETS.iter().any(|reset| resets.contains(reset));
    if patch.schedule.is_keep() && resets_schedule_option {
        patch.schedule = Schedule::default().into();
    }
}

/// Whether `patch` changes the schedule or the list of secret headers. The API replaces each of them as a whole, so
/// their unchanged parts must be read from the stored task and sent again.
fn needs_stored_values(patch: &TaskPatch) -> bool {
    let callback = patch.callback.value();
    let changes_secret_headers = callback.is_some_and(|callback| !callback.secret_headers.is_keep());
    changes_secret_headers || !patch.schedule.is_keep()
}

/// If `patch` changes the schedule, fills in the unchanged parts from the stored `task`, except the options in
/// `resets`, which the user has cleared with `--reset`. Prints a note for each stored part that the new schedule
/// loses.
fn complete_schedule(patch: &mut TaskPatch, task: &TaskInfo, resets: &[Reset]) -> anyhow::Result<()> {
    let stored = &task.definition;
    let context = schedule::UpdateContext {
        next_due_at: task.next_due_at,
        // A template renders its placeholders, such as `{{due}}`, in the schedule's time zone.
        callback_uses_zone: is_or_becomes_template(task, patch),
        resets,
    };

    if let Patch::Set(new) = &mut patch.schedule {
        let partial = std::mem::take(new);
        let has_zone = zone(&stored.schedule).is_some() || fixed_hour::has_expression_in_utc(&stored.schedule);
        if !has_zone && let Some(expression) = fixed_hour::ambiguous_expression(&partial) {
            return Err(fixed_hour::refusal(expression));
        }
        *new = schedule::fill_in_from_stored(partial, stored.schedule.clone(), context)?;

        for part in schedule::dropped(&stored.schedule, new, resets) {
            complain(&format!("note: the new schedule does not keep the task's {part}"));
        }
    }
    Ok(())
}

/// Whether the callback of the stored `task` is a template, or `patch` may make it one.
fn is_or_becomes_template(task: &TaskInfo, patch: &TaskPatch) -> bool {
    let is_template = task.definition.callback.template == Some(true);
    let becomes_template = match &patch.callback {
        Patch::Set(callback) => match callback.template {
            Patch::Set(is_on) => is_on,
            Patch::Reset => true,
            Patch::Keep => serde_json::to_string(callback).is_ok_and(|json| json.contains("{{")),
        },
        _ => false,
    };
    is_template || becomes_template
}

/// Adds to `patch` the parts of the callback that depend on the stored `task`: its secret headers, and the change that
/// replaces its body with `new_body`.
fn complete_callback(patch: &mut TaskPatch, task: &TaskInfo, new_body: Option<&RawJson>) -> anyhow::Result<()> {
    let stored = &task.definition.callback;
    // Start from the changes to the callback that `patch` already has, if any.
    let mut callback = patch.callback.value().cloned().unwrap_or_default();

    // The user means to add these names, but the API replaces the list as a whole. So send the stored names too.
    if let Patch::Set(names) = &mut callback.secret_headers {
        names.extend_from_slice(&stored.secret_headers);
    }
    // The API merges bodies, so a replacement has to remove the old fields explicitly.
    if let Some(new_body) = new_body {
        callback.body = body::patch_between(stored.body.as_ref(), new_body)?.into();
    }

    let changes_callback = !is_default(&callback);
    if changes_callback {
        patch.callback = callback.into();
    }
    Ok(())
}

/// Warns if the update has cancelled any of the runs `running_before`. Prints nothing if the task cannot be read.
async fn report_cancelled(api: &Api, id: &str, running_before: &[String]) {
    let Ok(task) = api.auxiliary_client().tasks().get(id).await else {
        return;
    };

    // `outcomes` lists the task's latest ended runs.
    let count = task
        .outcomes
        .into_iter()
        .filter(|run| run.verdict == Verdict::Cancelled)
        .filter_map(|run| run.fire_id)
        .filter(|fire_id| running_before.contains(fire_id))
        .count();
    if count > 0 {
        let jobs = counted(count as u64, "running job");
        complain(&format!("warning: the new schedule has cancelled {jobs}"));
    }
}

/// After `body_patch` was merged into the callback's body, tells the user which old fields the body still has. The
/// update has already succeeded, so a failure to read the task is only mentioned, and does not fail the command.
async fn report_merge(api: &Api, id: &str, body_patch: &RawJson) {
    // Only a JSON object is merged. Any other value replaces the whole body.
    if !body_patch.as_str().starts_with('{') {
        return;
    }

    let task = api.auxiliary_client().tasks().get(id).await;
    let kept_paths = task.map(|task| match &task.definition.callback.body {
        Some(merged) => body::kept(merged, body_patch),
        None => Vec::new(),
    });

    let remark = match kept_paths {
        Ok(paths) if paths.is_empty() => "no other fields were kept".to_owned(),
        Ok(paths) => format!("kept: {} (use --replace-body to replace it)", paths.join(", ")),
        Err(error) => format!("cannot list the fields that were kept: {error}"),
    };
    complain(&escaped(&format!("merged into the existing body; {remark}")));
}
