//! `/selection`: applies an action to the tasks whose boxes are checked in a list, after a confirmation.
//!
//! The API's bulk operations select tasks by a filter, not by their ids. So this sends one request for each task.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use futures_util::future::join_all;

use crate::arg::Arg;
use crate::error::PageError;
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::language::Phrase;
use xcron_types::v1::PauseRequest;

/// More than a page of a list has rows.
const TASKS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Pause,
    Resume,
    Run,
    Delete,
}

#[derive(Template)]
#[template(path = "selection.html")]
struct Selection<'a> {
    v: &'a Visit,
    action: Action,
    ids: Vec<&'a str>,
    /// After a submission, why the action has not succeeded for each of `ids`. Empty before.
    errors: Vec<PageError>,
}

impl<'a> Selection<'a> {
    fn from_form(visit: &'a Visit) -> Result<Self, PageError> {
        visit.require_identity()?;
        let action = match visit.fields.get("action") {
            "pause" => Action::Pause,
            "resume" => Action::Resume,
            "run" => Action::Run,
            "delete" => Action::Delete,
            _ => return Err(visit.unknown_action()),
        };

        let ids: BTreeSet<&str> = visit.fields.all("task").collect();
        if ids.is_empty() || ids.len() > TASKS_MAX {
            return Err(PageError::bad_request(visit.t("Select 1 to {} tasks.").with(TASKS_MAX)));
        }

        Ok(Self {
            v: visit,
            action,
            ids: ids.into_iter().collect(),
            errors: Vec::new(),
        })
    }

    /// The text of the button, and what the action does.
    fn wording(&self) -> (Phrase<'static>, Phrase<'static>) {
        let visit = self.v;
        match self.action {
            Action::Pause => (
                visit.t("Pause"),
                visit.t("No scheduled run starts until you resume them."),
            ),
            Action::Resume => (visit.t("Resume"), visit.t("They follow their schedules again.")),
            Action::Run => (
                visit.t("Run now"),
                visit.t("This adds a run to each. It does not retry an unfinished run, so work may be done twice."),
            ),
            Action::Delete => (
                visit.t("Delete"),
                visit.t("The tasks stop running and their history is deleted. This cannot be undone."),
            ),
        }
    }

    async fn apply_to(&self, id: &str) -> Result<(), PageError> {
        let tasks = self.v.api.tasks();
        match self.action {
            Action::Pause => {
                let mut pause = PauseRequest::default();
                pause.note = self.v.fields.given("note").map(str::to_owned);
                self.send(id, tasks.pause(id, &pause)).await
            }
            Action::Resume => self.send(id, tasks.resume(id)).await,
            Action::Run => self.send(id, tasks.run(id)).await,
            Action::Delete => self.send(id, tasks.delete(id)).await,
        }
    }

    /// Sends a task's request with an idempotency key that stays the same if the visitor submits the form again.
    async fn send<T>(&self, id: &str, request: Request<T>) -> Result<(), PageError> {
        let key = format!("{}-{:08x}", self.v.key(), crc32fast::hash(id.as_bytes()));
        self.v.in_namespace(request).idempotency_key(&key).raw().await?;
        Ok(())
    }

    fn error_at(&self, index: impl Arg<usize>) -> Option<&PageError> {
        self.errors.get(index.value())
    }

    fn show(&self) -> axum::response::Response {
        self.v.show(self.v.t("Selected tasks"), self)
    }
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    Ok(Selection::from_form(&visit)?.show())
}

/// Applies the action. If it fails for some tasks, shows the form again with only those.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let mut selection = Selection::from_form(&visit)?;
    let requests: Vec<_> = selection.ids.iter().map(|id| selection.apply_to(id)).collect();
    let results = join_all(requests).await;

    for (id, result) in std::mem::take(&mut selection.ids).into_iter().zip(results) {
        if let Err(error) = result {
            selection.ids.push(id);
            selection.errors.push(error);
        }
    }

    if selection.errors.is_empty() {
        return Ok(visit.redirect_with_success("selection", &visit.link_to("/tasks")));
    }
    Ok(selection.show())
}
