//! `/confirm`: asks the visitor to confirm an action, and explains its effect. With JavaScript it appears as a dialog,
//! and otherwise as a page.
//!
//! The parameter `what` holds the action and its object, as in `delete clearing`, so that one button's value can carry
//! both.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::failed;
use crate::format::{node_label, short, title_of};
use crate::revisions;
use crate::task::section_of;
use crate::visit::{PageResult, Visit};
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::v1::{Explanation, Method, RenderedRequest, TaskInfo};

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
    /// The body from which the visitor starts, for a run with another one.
    body: Option<String>,
    /// The dry run of the edit, if the action is a rollback.
    rollback: Option<Explanation>,
    /// The due time from which the action "postpone" counts.
    postponed_from: Option<Timestamp>,
}

/// The translated texts of a confirmation page.
struct Wording {
    title: Phrase<'static>,
    /// Explains what the action will do.
    effect: Phrase<'static>,
    button: Phrase<'static>,
}

/// Details for confirming "Run now": the request that would be sent, and any unresolved failure, which a manual run
/// does not retry.
struct ManualRun {
    method: Method,
    /// Whether a long job of the task is still running.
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
        let mut failures_oldest_first = failed::open_failures_of(visit, &task.id).await?;
        let latest_failure = failures_oldest_first.pop();
        let mut waiting_newest_first = failed::runs_awaiting_retry(visit, &task.id).await?;
        let oldest_waiting = waiting_newest_first.pop();

        // Without a run id, the API renders the request that a manual run would send now. If that fails, the page just
        // omits the request.
        let request = visit.in_namespace(visit.api.get_request(&task.id, None)).await.ok();

        let times = visit.times.of(&task.definition.schedule);
        let due_time_and_link = |fire_id: Option<&str>, due_at: Timestamp| {
            let link = visit.run_page(&task.id, fire_id, due_at);
            (times.absolute(due_at), link)
        };

        let has_running_job = !task.running.is_empty();
        let waiting_run_time_and_link = oldest_waiting.map(|run| due_time_and_link(Some(&run.fire_id), run.due_at));
        let failed_run_time_and_link = latest_failure.map(|run| due_time_and_link(run.fire_id.as_deref(), run.due_at));

        Ok(Self {
            // The manual run would execute beside an earlier run whose receiver is still working.
            is_beside_job: has_running_job,
            method: task.definition.callback.method.unwrap_or_default(),
            request,
            waiting: waiting_run_time_and_link,
            // A failure is "open" until its work is done or somebody marks it as resolved.
            open: failed_run_time_and_link,
        })
    }
}

/// Whether the visitor has typed into the question that was submitted. If its action fails, it is then shown again.
pub(crate) fn has_typed_input(visit: &Visit) -> bool {
    visit.fields.given("what").is_some() && !visit.fields.among(&["note", "until", "body", "by"]).is_empty()
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let (what, name) = visit
        .fields
        .get("what")
        .split_once(' ')
        .ok_or_else(|| visit.unknown_action())?;
    let mut question = match confirm_non_task_action(&visit, what, name) {
        Some(question) => question,
        None => confirm_task_action(&visit, what, name).await?,
    };
    if what == "drain"
        && let Ok(cluster) = visit.api.cluster().param("cached", true).await
    {
        question.title = visit.t("Drain node {}?").with(node_label(&cluster, name));
    }
    Ok(visit.show(&question.title, &question))
}

/// Builds the confirmation page for an action on a task. `subject` is the task's id, optionally followed by a space and
/// a run id, a revision or a period, as in `my-task 2027-03-02`.
async fn confirm_task_action<'a>(
    visit: &'a Visit,
    action: &'a str,
    subject: &'a str,
) -> Result<Question<'a>, PageError> {
    let (id, run_or_period) = subject.split_once(' ').unwrap_or((subject, ""));
    let task_request = visit.api.tasks().get(id);
    let task = visit.in_namespace(task_request).await?;
    let mut wording = task_wording(visit, action, &task)?;
    if action == "resolve"
        && let Some(due_at) = due_time_of_unfinished_run(visit, id, run_or_period).await?
    {
        let due = visit.times.of(&task.definition.schedule).absolute(due_at);
        wording.title = visit.t("Resolve the run due at {} of {}?").with(due);
    }

    // If the action adds a run, the page also shows the request that it would send, and the state of earlier runs.
    let manual_run = if starts_extra_run(action, &task) {
        Some(ManualRun::of(visit, &task).await?)
    } else {
        None
    };

    let body = match action {
        "run-body" if visit.is_post => Some(visit.fields.get("body").to_owned()),
        "run-body" => Some(body_to_edit(visit, &task).await),
        _ => None,
    };
    let rollback = match action {
        "rollback" => Some(revisions::preview(visit, id, run_or_period).await?),
        _ => None,
    };

    // The hidden input `fire_id` carries either a run id or a period.
    let mut fields = vec![("do", action), ("fire_id", run_or_period)];
    if task.definition.schedule.is_recurring() {
        fields.push(("recurring", "true"));
    }

    Ok(Question {
        v: visit,
        body,
        rollback,
        postponed_from: if action == "postpone" { task.next_due_at } else { None },
        title: wording.title.with(title_of(&task)),
        effect: wording.effect,
        button: wording.button,
        is_destructive: matches!(action, "delete" | "cancel-run"),
        submit_url: visit.task_url(id),
        run: manual_run,
        fields,
        next_page: page_after_action(visit, action, &task),
    })
}

/// The due time of the task's open failure or waiting run with the id `run`, if it has one.
async fn due_time_of_unfinished_run(visit: &Visit, task: &str, run: &str) -> Result<Option<Timestamp>, PageError> {
    let failures = failed::open_failures_of(visit, task).await?;
    if let Some(failure) = failures.iter().find(|failure| failure.fire_id.as_deref() == Some(run)) {
        return Ok(Some(failure.due_at));
    }

    let waiting = failed::runs_awaiting_retry(visit, task).await?;
    Ok(waiting
        .iter()
        .find(|other| other.fire_id == run)
        .map(|found| found.due_at))
}

/// The task's body, with its placeholders replaced if a manual run has values for them.
async fn body_to_edit(visit: &Visit, task: &TaskInfo) -> String {
    if task.definition.period.is_none()
        && let Ok(request) = visit.in_namespace(visit.api.get_request(&task.id, None)).await
        && let Some(body) = request.body
    {
        return body;
    }
    let stored = task.definition.callback.body.as_ref();
    stored.map_or_default(ToString::to_string)
}

/// Whether `action` adds a run to those that the task's schedule calls for.
///
/// A task with a `period` setting processes one day, week or month per run. For such a task, the action "run" adds
/// nothing: it catches up on the oldest of them that has failed or was missed.
fn starts_extra_run(action: &str, task: &TaskInfo) -> bool {
    action == "run" && task.definition.period.is_none()
}

/// Returns the page to show after `action`, which is normally the one that the visitor came from. `None` leaves the
/// choice to the action's handler.
fn page_after_action(visit: &Visit, action: &str, task: &TaskInfo) -> Option<String> {
    let previous_page = visit.back();

    // A deleted task has no page to return to, so show the list that it was in: `/schedules` or `/timers`.
    let would_return_to_task = previous_page.is_none_or(|path| path.starts_with("/tasks/"));
    if action == "delete" && would_return_to_task {
        let list_path = section_of(task);
        return Some(visit.link_to(list_path));
    }
    previous_page.map(str::to_owned)
}

/// Returns the texts for confirming an action on a task. The caller fills the title's last `{}` with the task's name.
fn task_wording(visit: &Visit, action: &str, task: &TaskInfo) -> Result<Wording, PageError> {
    match action {
        "run" => Ok(Wording {
            title: visit.t("Run {} now?"),
            effect: effect_of_run(visit, task),
            button: visit.t("Run now"),
        }),
        "run-body" => Ok(Wording {
            title: visit.t("Run {} with another body?"),
            effect: visit.t("Only this run and its retries send this body. The task and its periods stay as they are."),
            button: visit.t("Run now"),
        }),
        "rollback" => Ok(Wording {
            title: visit.t("Roll {} back?"),
            effect: visit.t("This is an edit like any other, and makes a new revision. Secrets keep their present values."),
            button: visit.t("Roll back"),
        }),
        "skip-next" => Ok(Wording {
            title: visit.t("Skip the next run of {}?"),
            effect: effect_of_skip(visit, task),
            button: visit.t("Skip run"),
        }),
        "postpone" => wording_of_postponement(visit, task),
        "pause" => Ok(Wording {
            title: visit.t("Pause {}?"),
            effect: effect_of_pause(visit, task),
            button: visit.t("Pause"),
        }),
        "cancel-run" => Ok(Wording {
            title: visit.t("Cancel this run of {}?"),
            effect: visit.t("There are no further attempts, and a running job is told to stop at its next heartbeat. The schedule stays as it is."),
            button: visit.t("Cancel run"),
        }),
        "resolve" => Ok(Wording {
            title: visit.t("Resolve this failure of {}?"),
            effect: visit.t("Nothing is sent, and the run cannot be retried afterwards."),
            button: visit.t("Resolve"),
        }),
        "resolve-period" => {
            // The parameter `what` looks like `resolve-period my-task 2027-03-02`.
            let period = visit.fields.get("what").rsplit(' ').next().unwrap_or_default();
            Ok(Wording {
                title: visit.t("Resolve period {} of {}?").with(period),
                effect: visit.t("Nothing is sent. The period counts as done, and tasks that wait for it go on."),
                button: visit.t("Resolve"),
            })
        }
        "delete" => Ok(Wording {
            title: visit.t("Delete {}?"),
            effect: visit.t("The task stops running and its history is deleted. This cannot be undone."),
            button: visit.t("Delete"),
        }),
        _ => Err(visit.unknown_action()),
    }
}

fn wording_of_postponement(visit: &Visit, task: &TaskInfo) -> Result<Wording, PageError> {
    let Some(due) = task.next_due_at else {
        let detail = visit.t("The timer has already fired or ended, so it cannot be postponed.");
        return Err(PageError::new(axum::http::StatusCode::CONFLICT, detail));
    };

    let due = visit.times.of(&task.definition.schedule).absolute(due);
    Ok(Wording {
        title: visit.t("Postpone {}?"),
        effect: visit
            .t("It is due at {}. The delay is added to that time, or to now if that has passed.")
            .with(due),
        button: visit.t("Postpone"),
    })
}

/// Explains to the visitor what running the task by hand will do.
fn effect_of_run(visit: &Visit, task: &TaskInfo) -> Phrase<'static> {
    if task.definition.period.is_some() {
        return visit.t("This runs the oldest period that has failed or was missed.");
    }

    let callback = &task.definition.callback;
    let effect = visit.t("This sends {} {} now. The schedule stays as it is.");
    effect.with(callback.method.unwrap_or_default()).with(&callback.url)
}

/// Explains to the visitor what skipping the task's next run will do.
fn effect_of_skip(visit: &Visit, task: &TaskInfo) -> Phrase<'static> {
    if task.definition.period.is_some() {
        return visit.t("No period is lost: a later due time catches up.");
    }

    let schedule = &task.definition.schedule;
    let effect = if schedule.is_recurring() {
        visit.t("The run due at {} will not happen. Later runs stay as they are.")
    } else {
        visit.t("The run due at {} will not happen, and the task finishes.")
    };
    let next_due = task.next_due_at.map(|at| visit.times.of(schedule).absolute(at));
    effect.with(next_due.unwrap_or_default())
}

/// Explains to the visitor what pausing the task will do.
fn effect_of_pause(visit: &Visit, task: &TaskInfo) -> Phrase<'static> {
    if task.definition.period.is_some() {
        visit.t("No period is lost: a later due time catches up.")
    } else if task.definition.schedule.is_recurring() {
        visit.t("Runs that are due during the pause are skipped.")
    } else {
        visit.t("The run waits until the pause ends.")
    }
}

/// Builds the confirmation page for an action on the node, token, flow, channel, alert rule or calendar called `name`.
/// Returns `None` for any other action.
fn confirm_non_task_action<'a>(visit: &'a Visit, action: &'a str, name: &'a str) -> Option<Question<'a>> {
    let wording = non_task_wording(visit, action, name)?;

    // Once confirmed, the form is posted to the page that performs the action, with the inputs that it expects.
    let (submit_path, hidden_inputs) = match action {
        "drain" => ("/cluster", vec![("node", name), ("sure", "yes")]),
        "revoke" => ("/tokens", vec![("revoke", name)]),
        "pause-flow" => ("/flows", vec![("do", "pause"), ("name", name)]),
        "delete-channel" | "delete-rule" => ("/alerts", vec![("do", action), ("name", name)]),
        "delete-calendar" => ("/calendars", vec![("do", action), ("name", name)]),
        _ => return None,
    };

    Some(Question {
        v: visit,
        title: wording.title,
        effect: wording.effect,
        button: wording.button,
        is_destructive: action != "pause-flow",
        submit_url: visit.link_to(submit_path),
        fields: hidden_inputs,
        // A flow is also paused from its target's page.
        next_page: match action {
            "pause-flow" => visit.back().map(str::to_owned),
            _ => None,
        },
        run: None,
        body: None,
        rollback: None,
        postponed_from: None,
    })
}

/// Returns the texts for confirming an action on the node, token, flow, channel, alert rule or calendar called `name`.
/// Returns `None` for any other action.
fn non_task_wording(visit: &Visit, action: &str, name: &str) -> Option<Wording> {
    let deletion = |effect: Phrase<'static>| Wording {
        title: visit.t("Delete {}?").with(name),
        effect,
        button: visit.t("Delete"),
    };

    let wording = match action {
        "drain" => Wording {
            title: visit.t("Drain node {}?").with(short(name)),
            effect: visit.t("All replicas move off this node, and then it stops."),
            button: visit.t("Drain"),
        },
        "revoke" => Wording {
            title: visit.t("Revoke token {}?").with(name),
            effect: visit.t("Programs that use it lose access at once. This cannot be undone. If an admin token has leaked, use xcron token revoke --leaked instead, which also revokes the tokens that it may have created."),
            button: visit.t("Revoke"),
        },
        "pause-flow" => Wording {
            title: visit.t("Pause {}?").with(name),
            effect: visit.t("Its callbacks are queued until the pause ends."),
            button: visit.t("Pause"),
        },
        "delete-channel" => deletion(visit.t("The channel and its secrets are deleted. This cannot be undone.")),
        "delete-rule" => deletion(visit.t("The rule stops alerting, and its unsent messages are dropped.")),
        "delete-calendar" => deletion(visit.t("The calendar and its dates are deleted. This cannot be undone.")),
        _ => return None,
    };
    Some(wording)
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
