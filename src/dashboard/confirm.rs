//! `/confirm`: asks the visitor to confirm an action, and explains its effect. With JavaScript it appears as a dialog,
//! and otherwise as a page.
//!
//! The parameter `what` holds the action and its object, as in `delete clearing`, so that one button's value can carry
//! both.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::failed;
use crate::format::{short, title_of};
use crate::task::section_of;
use crate::visit::{PageResult, Visit};
use xcron_types::explain::RenderedRequest;
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::v1::{Method, TaskInfo};

#[derive(Template)]
#[template(path = "confirm.html")]
struct Question<'a> {
    v: &'a Visit,
    title: Phrase<'a>,
    effect: Phrase<'a>,
    button: Phrase<'a>,
    is_destructive: bool,
    /// The URL to which the confirmation form is posted, with `fields` as its hidden inputs.
    submit_url: String,
    fields: Vec<(&'a str, &'a str)>,
    /// The page to show after the action. `None` leaves the choice to the action's handler.
    next_page: Option<String>,
    run: Option<ManualRun>,
}

/// Details for confirming "Run now": the request that would be sent, and any unresolved failure, which a manual run
/// does not retry.
struct ManualRun {
    method: Method,
    is_beside_job: bool,
    request: Option<RenderedRequest>,
    /// The formatted due time and the page URL of the task's latest open failure, if it has one.
    open: Option<(String, String)>,
    /// The formatted due time and the page URL of the oldest run that is waiting for its next attempt.
    waiting: Option<(String, String)>,
}

impl ManualRun {
    /// Collects what the visitor should know before running a task by hand: the request that would be sent, and whether
    /// an earlier run is still running, is waiting for a retry or has failed.
    async fn of(visit: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let latest_failure = failed::of_task(visit, &task.id).await?.pop();
        let oldest_waiting = failed::waiting_runs(visit, &task.id).await?.pop();
        let request = visit.in_namespace(visit.api.get_request(&task.id, None)).await.ok();

        let times = visit.times.of(&task.definition.schedule);
        let label_and_link = |fire_id: Option<&str>, due_at: Timestamp| {
            let link = visit.run_page(&task.id, fire_id, due_at);
            (times.absolute(due_at), link)
        };

        Ok(Self {
            is_beside_job: !task.running.is_empty(),
            method: task.definition.callback.method.unwrap_or_default(),
            request,
            waiting: oldest_waiting.map(|run| label_and_link(Some(&run.fire_id), run.due_at)),
            open: latest_failure.map(|run| label_and_link(run.fire_id.as_deref(), run.due_at)),
        })
    }
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let (what, name) = visit
        .fields
        .get("what")
        .split_once(' ')
        .ok_or_else(|| visit.unknown_action())?;
    let question = match about_setting(&visit, what, name) {
        Some(question) => question,
        None => about_task(&visit, what, name).await?,
    };
    Ok(visit.show(&question.title, &question))
}

/// Builds the confirmation page for an action on a task. `subject` is the task's id, optionally followed by a space and
/// a run id or a period, as in `my-task 2027-03-02`.
async fn about_task<'a>(visit: &'a Visit, action: &'a str, subject: &'a str) -> Result<Question<'a>, PageError> {
    let (id, run_or_period) = subject.split_once(' ').unwrap_or((subject, ""));
    let task_request = visit.api.tasks().get(id);
    let task = visit.in_namespace(task_request).await?;
    let has_period = task.definition.period.is_some();

    let (title, effect, button) = wording(visit, action, &task)?;
    let effect = match action {
        "run" if has_period => visit.t("This runs the oldest period that has failed or was missed."),
        "pause" | "skip-next" if has_period => visit.t("No period is lost: a later due time catches up."),
        _ => effect,
    };

    let manual_run = if action == "run" && !has_period {
        Some(ManualRun::of(visit, &task).await?)
    } else {
        None
    };

    // A deleted task has no page to return to, so its list is shown instead.
    let returns_to_task = visit.back().is_none_or(|back| back.starts_with("/tasks/"));
    let next_page = if action == "delete" && returns_to_task {
        Some(visit.link_to(section_of(&task)))
    } else {
        visit.back().map(str::to_owned)
    };

    Ok(Question {
        v: visit,
        title: title.with(title_of(&task)),
        effect,
        button,
        is_destructive: matches!(action, "delete" | "cancel-run"),
        submit_url: visit.task_url(id),
        run: manual_run,
        fields: vec![("do", action), ("fire_id", run_or_period)],
        next_page,
    })
}

/// The translated texts for confirming an action on a task: the title, the description of its effect, and the button's
/// label. The caller fills the title's last `{}` with the task's name.
fn wording<'a>(
    visit: &'a Visit,
    action: &str,
    task: &TaskInfo,
) -> Result<(Phrase<'a>, Phrase<'a>, Phrase<'a>), PageError> {
    let schedule = &task.definition.schedule;
    let callback = &task.definition.callback;

    match action {
        "run" => {
            let effect = visit.t("This sends {} {} now. The schedule stays as it is.");
            let effect = effect.with(callback.method.unwrap_or_default()).with(&callback.url);
            Ok((visit.t("Run {} now?"), effect, visit.t("Run now")))
        }
        "skip-next" => {
            let effect = if schedule.is_recurring() {
                visit.t("The run due at {} will not happen. Later runs stay as they are.")
            } else {
                visit.t("The run due at {} will not happen, and the task finishes.")
            };
            let next_due = task.next_due_at.map(|at| visit.times.of(schedule).absolute(at));
            let effect = effect.with(next_due.unwrap_or_default());
            Ok((visit.t("Skip the next run of {}?"), effect, visit.t("Skip run")))
        }
        "pause" => {
            let effect = if schedule.is_recurring() {
                visit.t("Runs that are due during the pause are skipped.")
            } else {
                visit.t("The run waits until the pause ends.")
            };
            Ok((visit.t("Pause {}?"), effect, visit.t("Pause")))
        }
        "cancel-run" => {
            let effect = visit.t("There are no further attempts, and a running job is told to stop at its next heartbeat. The schedule stays as it is.");
            Ok((visit.t("Cancel this run of {}?"), effect, visit.t("Cancel run")))
        }
        "resolve" => {
            let effect = visit.t("Nothing is sent, and the run cannot be retried afterwards.");
            Ok((visit.t("Resolve this failure of {}?"), effect, visit.t("Resolve")))
        }
        "resolve-period" => {
            // The period's label is the last word of the field `what`.
            let period = visit.fields.get("what").rsplit(' ').next().unwrap_or_default();
            let effect = visit.t("Nothing is sent. The period counts as done, and tasks that wait for it go on.");
            Ok((
                visit.t("Resolve period {} of {}?").with(period),
                effect,
                visit.t("Resolve"),
            ))
        }
        "delete" => {
            let effect = visit.t("The task stops running and its history is deleted. This cannot be undone.");
            Ok((visit.t("Delete {}?"), effect, visit.t("Delete")))
        }
        _ => Err(visit.unknown_action()),
    }
}

/// Builds the confirmation page for an action on the node, token, flow, channel, alert rule or calendar called `name`.
/// Returns `None` for any other action.
fn about_setting<'a>(visit: &'a Visit, action: &'a str, name: &'a str) -> Option<Question<'a>> {
    let (path, effect) = match action {
        "drain" => (
            "/cluster",
            visit.t("All replicas move off this node, and then it stops."),
        ),
        "revoke" => (
            "/tokens",
            visit.t("Programs that use it lose access at once. This cannot be undone."),
        ),
        "pause-flow" => ("/flows", visit.t("Its callbacks are queued until you resume it.")),
        "delete-channel" => (
            "/alerts",
            visit.t("The channel and its secrets are deleted. This cannot be undone."),
        ),
        "delete-rule" => (
            "/alerts",
            visit.t("The rule stops alerting, and its unsent messages are dropped."),
        ),
        "delete-calendar" => (
            "/calendars",
            visit.t("The calendar and its dates are deleted. This cannot be undone."),
        ),
        _ => return None,
    };

    let (title, button) = match action {
        "drain" => (visit.t("Drain node {}?").with(short(name)), visit.t("Drain")),
        "revoke" => (visit.t("Revoke token {}?").with(name), visit.t("Revoke")),
        "pause-flow" => (visit.t("Pause {}?").with(name), visit.t("Pause")),
        _ => (visit.t("Delete {}?").with(name), visit.t("Delete")),
    };

    // The hidden inputs that the form handler at `path` expects.
    let fields = match action {
        "drain" => vec![("node", name), ("sure", "yes")],
        "revoke" => vec![("revoke", name)],
        "pause-flow" => vec![("do", "pause"), ("name", name)],
        _ => vec![("do", action), ("name", name)],
    };

    Some(Question {
        v: visit,
        title,
        effect,
        button,
        is_destructive: action != "pause-flow",
        submit_url: visit.link_to(path),
        fields,
        next_page: None,
        run: None,
    })
}

impl Question<'_> {
    fn offers_retry(&self) -> bool {
        self.run
            .as_ref()
            .is_some_and(|run| run.open.is_some() || run.waiting.is_some())
    }

    fn is(&self, what: &str) -> bool {
        self.v.fields.get("what").split(' ').next() == Some(what)
    }
}
