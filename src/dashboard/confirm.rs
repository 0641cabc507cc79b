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
    action: String,
    fields: Vec<(&'a str, &'a str)>,
    /// The page to show after the action. `None` leaves the choice to the action's handler.
    then: Option<String>,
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
    async fn of(v: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let open = failed::of_task(v, &task.id).await?.pop();
        let waiting = failed::waiting_runs(v, &task.id).await?.pop();
        let request = v.scoped(v.api.get_request(&task.id, None)).await.ok();

        let times = v.times.of(&task.definition.schedule);
        let label_and_link = |fire_id: Option<&str>, due_at: Timestamp| {
            let link = v.run_page(&task.id, fire_id, due_at);
            (times.absolute(due_at), link)
        };

        Ok(Self {
            is_beside_job: !task.running.is_empty(),
            method: task.definition.callback.method.unwrap_or_default(),
            request,
            waiting: waiting.map(|run| label_and_link(Some(&run.fire_id), run.due_at)),
            open: open.map(|run| label_and_link(run.fire_id.as_deref(), run.due_at)),
        })
    }
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let (what, name) = v.fields.get("what").split_once(' ').ok_or_else(|| v.unknown_action())?;
    let question = match about_setting(&v, what, name) {
        Some(question) => question,
        None => about_task(&v, what, name).await?,
    };
    Ok(v.show(&question.title, &question))
}

/// Builds the question for an action on a task. `object` is the task's id, optionally followed by a run or a period.
async fn about_task<'a>(v: &'a Visit, action: &'a str, object: &'a str) -> Result<Question<'a>, PageError> {
    let (id, fire_id) = object.split_once(' ').unwrap_or((object, ""));
    let task = v.scoped(v.api.tasks().get(id)).await?;
    let has_period = task.definition.period.is_some();

    let (title, effect, button) = wording(v, action, &task)?;
    let effect = match action {
        "run" if has_period => v.t("This runs the oldest period that has failed or was missed."),
        "pause" | "skip-next" if has_period => v.t("No period is lost: a later due time catches up."),
        _ => effect,
    };

    let run = if action == "run" && !has_period {
        Some(ManualRun::of(v, &task).await?)
    } else {
        None
    };

    // A deleted task has no page to return to, so its list is shown instead.
    let returns_to_task = v.back().is_none_or(|back| back.starts_with("/tasks/"));
    let then = if action == "delete" && returns_to_task {
        Some(v.to(section_of(&task)))
    } else {
        v.back().map(str::to_owned)
    };

    Ok(Question {
        v,
        title: title.with(title_of(&task)),
        effect,
        button,
        is_destructive: matches!(action, "delete" | "cancel-run"),
        action: v.task(id, ""),
        run,
        fields: vec![("do", action), ("fire_id", fire_id)],
        then,
    })
}

/// The texts for confirming an action on a task: the title, the description of its effect, and the button's label.
fn wording<'a>(v: &'a Visit, action: &str, task: &TaskInfo) -> Result<(Phrase<'a>, Phrase<'a>, Phrase<'a>), PageError> {
    let schedule = &task.definition.schedule;
    let callback = &task.definition.callback;

    match action {
        "run" => {
            let effect = v.t("This sends {} {} now. The schedule stays as it is.");
            let effect = effect.with(callback.method.unwrap_or_default()).with(&callback.url);
            Ok((v.t("Run {} now?"), effect, v.t("Run now")))
        }
        "skip-next" => {
            let effect = if schedule.is_recurring() {
                v.t("The run due at {} will not happen. Later runs stay as they are.")
            } else {
                v.t("The run due at {} will not happen, and the task finishes.")
            };
            let next_due = task.next_due_at.map(|at| v.times.of(schedule).absolute(at));
            let effect = effect.with(next_due.unwrap_or_default());
            Ok((v.t("Skip the next run of {}?"), effect, v.t("Skip run")))
        }
        "pause" => {
            let effect = if schedule.is_recurring() {
                v.t("Runs that are due during the pause are skipped.")
            } else {
                v.t("The run waits until the pause ends.")
            };
            Ok((v.t("Pause {}?"), effect, v.t("Pause")))
        }
        "cancel-run" => {
            let effect = v.t("There are no further attempts, and a running job is told to stop at its next heartbeat. The schedule stays as it is.");
            Ok((v.t("Cancel this run of {}?"), effect, v.t("Cancel run")))
        }
        "resolve" => {
            let effect = v.t("Nothing is sent, and the run cannot be retried afterwards.");
            Ok((v.t("Resolve this failure of {}?"), effect, v.t("Resolve")))
        }
        "resolve-period" => {
            let period = v.fields.get("what").rsplit(' ').next().unwrap_or_default();
            let effect = v.t("Nothing is sent. The period counts as done, and tasks that wait for it go on.");
            Ok((v.t("Resolve period {} of {}?").with(period), effect, v.t("Resolve")))
        }
        "delete" => {
            let effect = v.t("The task stops running and its history is deleted. This cannot be undone.");
            Ok((v.t("Delete {}?"), effect, v.t("Delete")))
        }
        _ => Err(v.unknown_action()),
    }
}

/// Builds the question for an action on anything but a task. Returns `None` for other actions.
fn about_setting<'a>(v: &'a Visit, action: &'a str, name: &'a str) -> Option<Question<'a>> {
    let (path, effect) = match action {
        "drain" => ("/cluster", v.t("All replicas move off this node, and then it stops.")),
        "revoke" => (
            "/tokens",
            v.t("Programs that use it lose access at once. This cannot be undone."),
        ),
        "pause-flow" => ("/flows", v.t("Its callbacks are queued until you resume it.")),
        "delete-channel" => (
            "/alerts",
            v.t("The channel and its secrets are deleted. This cannot be undone."),
        ),
        "delete-rule" => (
            "/alerts",
            v.t("The rule stops alerting, and its unsent messages are dropped."),
        ),
        "delete-calendar" => (
            "/calendars",
            v.t("The calendar and its dates are deleted. This cannot be undone."),
        ),
        _ => return None,
    };

    let (title, button) = match action {
        "drain" => (v.t("Drain node {}?").with(short(name)), v.t("Drain")),
        "revoke" => (v.t("Revoke token {}?").with(name), v.t("Revoke")),
        "pause-flow" => (v.t("Pause {}?").with(name), v.t("Pause")),
        _ => (v.t("Delete {}?").with(name), v.t("Delete")),
    };

    // The hidden inputs that the form handler at `path` expects.
    let fields = match action {
        "drain" => vec![("node", name), ("sure", "yes")],
        "revoke" => vec![("revoke", name)],
        "pause-flow" => vec![("do", "pause"), ("name", name)],
        _ => vec![("do", action), ("name", name)],
    };

    Some(Question {
        v,
        title,
        effect,
        button,
        is_destructive: action != "pause-flow",
        action: v.to(path),
        fields,
        then: None,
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
