//! `xcron task update`: sends the given flags as a merge patch.

use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::definition::{DefinitionFlags, Reset};
use crate::task::ids::validate_task_id;
use crate::task::{body, written};
use xcron_client::{Error, Request};
use xcron_types::failures::OpenRuns;
use xcron_types::json::{Patch, RawJson, is_default};
use xcron_types::problem::Code;
use xcron_types::text::escaped;
use xcron_types::v1::{TaskInfo, TaskPatch, TaskRevision, TaskSpec};

mod schedule;

/// The help text of `--body` in `task update`.
pub(super) const BODY_HELP: &str = "New JSON body; it is refused unless it names every stored field; @FILE \
    reads it from a file, and @- from standard input";
/// The most old fields that the refusal of `--body` names.
const FIELDS_SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Update {
    /// Task id
    id: String,
    /// JSON that replaces the whole body. Exits with 4 if the task is updated concurrently
    #[arg(long, value_name = "JSON|@FILE", conflicts_with = "body")]
    replace_body: Option<String>,
    /// JSON that is merged into the body: fields that it does not mention are kept, and null removes a field
    #[arg(long, value_name = "JSON|@FILE", conflicts_with_all = ["body", "replace_body"])]
    merge_body: Option<String>,
    /// Allow a new run of a timer that has been sent, and count its --after from now; count --times from zero
    #[arg(long)]
    restart: bool,
    /// Reset an option to its default; `any` lets --cron replace all entries of a combined schedule; can be repeated
    #[arg(long, value_name = "OPTION")]
    pub(super) reset: Vec<Reset>,
    /// keep or cancel all open runs of a recurring task [default: a new schedule cancels those whose due time it lacks, but no job]
    #[arg(long, value_name = "CHOICE")]
    open_runs: Option<OpenRuns>,
    /// Why, for the revisions of a recurring task
    #[arg(long)]
    note: Option<String>,
    /// Only check the update, and show the next runs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) definition: DefinitionFlags,
}

impl Update {
    /// `xcron task update`: sends the flags as a merge patch.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut patch = self.definition.patch(&self.reset)?;
        if self.reset.contains(&Reset::Any) && patch.schedule.is_keep() {
            return Err(usage("--reset any needs the new schedule, such as --cron '0 2 * * *'"));
        }

        let replacement_body = self.replace_body.as_deref().map(body::read).transpose()?;
        let body_to_merge = self.merge_body.as_deref().map(body::read).transpose()?;
        if is_default(&patch) && replacement_body.is_none() && body_to_merge.is_none() && !self.restart {
            return Err(usage("nothing to change: give an option such as --cron '0 2 * * *'"));
        }

        let mut stored = None;
        let mut written_back = None;
        if depends_on_stored_task(&patch) || replacement_body.is_some() {
            let task = api.auxiliary_client().tasks().get(id).await?;
            written_back = with_null_body(&patch, &task, replacement_body.as_ref(), self.restart)?;
            if written_back.is_none() {
                complete_callback(&mut patch, &task, replacement_body.as_ref())?;
            }
            if let Patch::Set(new) = &mut patch.schedule {
                schedule::adapt(new, &task.definition.schedule, &self.reset)?;
            }
            stored = Some(task);
        }
        if let Some(body) = body_to_merge {
            let callback = patch.callback.value().cloned().unwrap_or_default();
            patch.callback = callback.with_body(body).into();
        }

        let update = PendingUpdate {
            id,
            patch,
            stored,
            written_back,
            open_runs: self.open_runs,
            note: self.note.as_deref(),
            is_restart: self.restart,
            is_dry_run: self.dry_run,
        };
        update.send(api, show).await.map_err(explain_if_finished)
    }
}

/// The `stored` task with its new body, if that has a null. A merge patch cannot set one, so the task is written back.
fn with_null_body(
    patch: &TaskPatch,
    stored: &TaskInfo,
    replacement_body: Option<&RawJson>,
    is_restart: bool,
) -> anyhow::Result<Option<TaskSpec>> {
    let mut other_callback_changes = patch.callback.value().cloned().unwrap_or_default();
    let typed_body = std::mem::take(&mut other_callback_changes.body);
    let Some(body) = replacement_body
        .or(typed_body.value())
        .filter(|body| body::has_null(body))
    else {
        return Ok(None);
    };

    let mut other_changes = patch.clone();
    other_changes.callback = Patch::Keep;
    if !is_default(&other_changes) || !is_default(&other_callback_changes) || is_restart {
        return Err(usage(
            "a body with a null needs an update of its own: change the other options in another one",
        ));
    }
    if let (Some(old), None) = (&stored.definition.callback.body, replacement_body) {
        refuse_kept_fields(old, body)?;
    }

    let mut task = stored.definition.clone();
    task.callback.body = Some(body.clone());
    task.callback.body_text = None;
    task.callback.body_base64 = None;
    Ok(Some(task))
}

/// Rewords the refusal to update a finished task, whose usual advice is to update it.
fn explain_if_finished(error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref().and_then(Error::code) != Some(&Code::Finished) {
        return error;
    }

    let text = "the task is finished, so no run would use this change";
    let advice = "if its work should be done once more, repeat the command with a new schedule, such as --at TIMESTAMP --restart";
    CliError::new(Exit::Conflict, text).next(advice).into()
}

struct PendingUpdate<'a> {
    id: &'a str,
    patch: TaskPatch,
    /// The task to which the patch was adapted, if any. The update fails if that has changed since.
    stored: Option<TaskInfo>,
    /// The whole definition that is sent instead of `patch`, if any.
    written_back: Option<TaskSpec>,
    open_runs: Option<OpenRuns>,
    note: Option<&'a str>,
    is_restart: bool,
    is_dry_run: bool,
}

impl PendingUpdate<'_> {
    async fn send(&self, api: &Api, show: Show) -> anyhow::Result<()> {
        let request = self.request(api);
        if self.is_dry_run {
            return written::dry_run(show, request).await;
        }

        let response = request.raw().await?;
        show.done(self.id, &response.body, &format!("updated {}", self.id))?;
        written::report_next_run(api, show, self.id).await;
        written::report_notes(&response.body);
        Ok(())
    }

    fn request(&self, api: &Api) -> Request<TaskRevision> {
        let mut request = match &self.written_back {
            Some(task) => api.sdk().tasks().put(self.id, task),
            None => api.sdk().tasks().update(self.id, &self.patch),
        };
        if let Some(stored) = &self.stored {
            request = request.if_match(stored.revision);
        }
        if let Some(choice) = self.open_runs {
            request = request.param("open_runs", choice);
        }
        if let Some(note) = self.note {
            request = request.note(note);
        }
        if self.is_restart {
            request = request.restart();
        }
        request
    }
}

/// Whether `patch` has a schedule, a body or secret headers, which are checked against the stored task.
fn depends_on_stored_task(patch: &TaskPatch) -> bool {
    let callback = patch.callback.value();
    !patch.schedule.is_keep()
        || callback.is_some_and(|callback| !callback.secret_headers.is_keep() || !callback.body.is_keep())
}

/// Adds to `patch` the parts of the callback that depend on the stored `task`: its secret headers, and the change that
/// replaces its body with `new_body`. Refuses a body in `patch` that would leave old fields in place.
fn complete_callback(patch: &mut TaskPatch, task: &TaskInfo, new_body: Option<&RawJson>) -> anyhow::Result<()> {
    let stored = &task.definition.callback;
    // Start from the changes to the callback that `patch` already has, if any.
    let mut callback = patch.callback.value().cloned().unwrap_or_default();

    if let (Some(old), Some(new)) = (&stored.body, callback.body.value()) {
        refuse_kept_fields(old, new)?;
    }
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

/// Fails if merging `new` into the `old` body would keep fields, because `--body` looks as if it set the whole body.
fn refuse_kept_fields(old: &RawJson, new: &RawJson) -> anyhow::Result<()> {
    let mut paths = body::kept(old, new);
    if paths.is_empty() {
        return Ok(());
    }

    if paths.len() > FIELDS_SHOWN {
        paths.truncate(FIELDS_SHOWN);
        paths.push("...".to_owned());
    }
    Err(usage(format!(
        "the stored body also has {}: use --replace-body to remove what you omit, or --merge-body to keep it",
        escaped(&paths.join(", "))
    )))
}
