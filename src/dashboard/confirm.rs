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
use crate::visit::{PageResult, Visit};
use xcron_types::explain::RenderedRequest;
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
        let times = v.times.of(&task.definition.schedule);
        Ok(Self {
            is_beside_job: !task.running.is_empty(),
            method: task.definition.callback.method.unwrap_or_default(),
            request: v.scoped(v.api.get_request(&task.id, None)).await.ok(),
            waiting: waiting.map(|run| {
                (
                    times.absolute(run.due_at),
                    v.run_page(&task.id, Some(&run.fire_id), run.due_at),
                )
            }),
            open: open.map(|open| {
                (
                    times.absolute(open.due_at),
                    v.run_page(&task.id, open.fire_id.as_deref(), open.due_at),
                )
            }),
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

async fn about_task<'a>(v: &'a Visit, what: &'a str, name: &'a str) -> Result<Question<'a>, PageError> {
    let (id, fire_id) = name.split_once(' ').unwrap_or((name, ""));
    let task = v.scoped(v.api.tasks().get(id)).await?;
    let (schedule, (title, effect, button)) = (&task.definition.schedule, wording(v, what, &task)?);
    let effect = match (what, &task.definition.period) {
        ("run", Some(_)) => v.t("This runs the oldest period that has failed or was missed."),
        ("pause" | "skip-next", Some(_)) => v.t("No period is lost: a later due time catches up."),
        _ => effect,
    };
    let loses_page = what == "delete" && v.back().is_none_or(|back| back.starts_with("/tasks/"));
    let list = if schedule.is_recurring() {
        "/schedules"
    } else {
        "/timers"
    };
    Ok(Question {
        v,
        title: title.with(title_of(&task)),
        effect,
        button,
        is_destructive: ["delete", "cancel-run"].contains(&what),
        action: v.task(id, ""),
        run: if what == "run" && task.definition.period.is_none() {
            Some(ManualRun::of(v, &task).await?)
        } else {
            None
        },
        fields: vec![("do", what), ("fire_id", fire_id)],
        then: if loses_page {
            Some(v.to(list))
        } else {
            v.back().map(str::to_owned)
        },
    })
}

/// The texts for confirming the task action `what`: the title, the description of its effect, and the button's label.
fn wording<'a>(v: &'a Visit, what: &str, task: &TaskInfo) -> Result<(Phrase<'a>, Phrase<'a>, Phrase<'a>), PageError> {
    let (schedule, callback) = (&task.definition.schedule, &task.definition.callback);
    let next = task
        .next_due_at
        .map(|at| v.times.of(schedule).absolute(at))
        .unwrap_or_default();
    Ok(match (what, schedule.is_recurring()) {
        ("run", _) => {
            let effect = v.t("This sends {} {} now. The schedule stays as it is.");
            let effect = effect.with(callback.method.unwrap_or_default()).with(&callback.url);
            (v.t("Run {} now?"), effect, v.t("Run now"))
        }
        ("skip-next", is_recurring) => {
            let effect = if is_recurring {
                v.t("The run due at {} will not happen. Later runs stay as they are.")
            } else {
                v.t("The run due at {} will not happen, and the task finishes.")
            };
            (v.t("Skip the next run of {}?"), effect.with(next), v.t("Skip run"))
        }
        ("pause", true) => (
            v.t("Pause {}?"),
            v.t("Runs that are due during the pause are skipped."),
            v.t("Pause"),
        ),
        ("pause", false) => (
            v.t("Pause {}?"),
            v.t("The run waits until the pause ends."),
            v.t("Pause"),
        ),
        ("cancel-run", _) => {
            let effect = v.t("There are no further attempts, and a running job is told to stop at its next heartbeat. The schedule stays as it is.");
            (v.t("Cancel this run of {}?"), effect, v.t("Cancel run"))
        }
        ("resolve", _) => {
            let effect = v.t("Nothing is sent, and the run cannot be retried afterwards.");
            (v.t("Resolve this failure of {}?"), effect, v.t("Resolve"))
        }
        ("resolve-period", _) => (
            v.t("Resolve period {} of {}?")
                .with(v.fields.get("what").rsplit(' ').next().unwrap_or_default()),
            v.t("Nothing is sent. The period counts as done, and tasks that wait for it go on."),
            v.t("Resolve"),
        ),
        ("delete", _) => {
            let effect = v.t("The task stops running and its history is deleted. This cannot be undone.");
            (v.t("Delete {}?"), effect, v.t("Delete"))
        }
        _ => return Err(v.unknown_action()),
    })
}

fn about_setting<'a>(v: &'a Visit, what: &'a str, name: &'a str) -> Option<Question<'a>> {
    let (title, effect, button, path, fields) = match what {
        "drain" => (
            v.t("Drain node {}?").with(short(name)),
            v.t("All replicas move off this node, and then it stops."),
            v.t("Drain"),
            "/cluster",
            vec![("node", name), ("sure", "yes")],
        ),
        "revoke" => (
            v.t("Revoke token {}?").with(name),
            v.t("Programs that use it lose access at once. This cannot be undone."),
            v.t("Revoke"),
            "/tokens",
            vec![("revoke", name)],
        ),
        "pause-flow" => (
            v.t("Pause {}?").with(name),
            v.t("Its callbacks are queued until you resume it."),
            v.t("Pause"),
            "/flows",
            vec![("do", "pause"), ("name", name)],
        ),
        "delete-channel" | "delete-rule" | "delete-calendar" => {
            let (effect, path) = match what {
                "delete-channel" => (
                    v.t("The channel and its secrets are deleted. This cannot be undone."),
                    "/alerts",
                ),
                "delete-rule" => (
                    v.t("The rule stops alerting, and its unsent messages are dropped."),
                    "/alerts",
                ),
                _ => (
                    v.t("The calendar and its dates are deleted. This cannot be undone."),
                    "/calendars",
                ),
            };
            (
                v.t("Delete {}?").with(name),
                effect,
                v.t("Delete"),
                path,
                vec![("do", what), ("name", name)],
            )
        }
        _ => return None,
    };
    let is_destructive = what != "pause-flow";
    Some(Question {
        v,
        title,
        effect,
        button,
        is_destructive,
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
