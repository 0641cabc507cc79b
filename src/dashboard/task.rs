//! `/tasks/{id}`: one task, with its explanation, its run history and its actions.

use std::sync::Arc;

use askama::Template;
use futures_util::TryFutureExt;
use futures_util::future::try_join3;

use crate::attempts::{excerpt, lines, offset, percent};
use crate::definition::DefinitionText;
use crate::error::PageError;
use crate::format::{TimestampExt, grouped, short, status_of};
use crate::frame::redirect;
use crate::list::List;
use crate::visit::{PageResult, Visit};
use xcron_types::explain::{ExplainQuery, Explanation};
use xcron_types::fires::{Fire, FireInProgress};
use xcron_types::task::Trigger;
use xcron_types::tasks::Task;
use xcron_types::tokens::Scope;

const HISTORY_ROWS: usize = 25;

#[derive(Template)]
#[template(path = "task.html")]
struct TaskDetails<'a> {
    v: &'a Visit,
    definition: DefinitionText,
    task: Task,
    /// `None` if the task is a stale read, because its group has no leader.
    explanation: Option<Explanation>,
    in_progress: Vec<FireInProgress>,
    fires: List<Fire>,
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let query = ExplainQuery {
        language: Some(v.locale.0.into()),
        ..v.fields.parse_only(&["due"])?
    };
    let task = v.scoped(v.api.get_task(&v.id));
    let fires = v.scoped(v.api.list_fires(&v.id)).page_size(HISTORY_ROWS);
    let fires = match v.fields.given("page_token") {
        Some(token) => fires.param("page_token", token),
        None => fires,
    };
    let all = try_join3(
        task.clone().into_future().err_into::<PageError>(),
        v.scoped(v.api.explain_task(&v.id, &query)).into_future().err_into(),
        fires.into_future().err_into(),
    );
    let (task, explanation, in_progress, fires) = match all.await {
        Ok((task, explanation, mut page)) => (
            task,
            Some(explanation),
            std::mem::take(&mut page.in_progress),
            List::of(page),
        ),
        Err(error) if error.status.is_server_error() => {
            let stale = task.param("consistency", "stale").await;
            (stale.map_err(|_| error)?, None, Vec::new(), List::default())
        }
        Err(error) => return Err(error),
    };
    let page = TaskDetails {
        v: &v,
        definition: DefinitionText::of(&task.definition),
        task,
        explanation,
        in_progress,
        fires,
    };
    Ok(v.show(&v.id, &page))
}

/// Handles the buttons of the page.
pub(crate) async fn act(v: Arc<Visit>) -> PageResult {
    let action = v.fields.get("do");
    match action {
        "run" => v.keyed(v.api.run_task(&v.id)).raw().await?,
        "pause" => v.keyed(v.api.pause_task(&v.id, &v.fields.parse()?)).raw().await?,
        "resume" => v.keyed(v.api.resume_task(&v.id)).raw().await?,
        "skip-next" => v.keyed(v.api.skip_next(&v.id)).raw().await?,
        "delete" => {
            v.keyed(v.api.delete_task(&v.id)).await?;
            return Ok(v.go("/tasks?done=delete"));
        }
        _ => return Err(v.unknown_action()),
    };
    Ok(redirect(&v.task(&v.id, &format!("?done={action}"))))
}
