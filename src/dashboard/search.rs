//! `/search`: the box at the top of every page. It finds a task by its id, its name or a label.

use std::sync::Arc;

use askama::Template;
use futures_util::future::join3;

use crate::format::title_of;
use crate::frame::redirect;
use crate::list::List;
use crate::status::{runs_of, tone};
use crate::tasks::rows;
use crate::visit::{PageResult, Visit};
use xcron_types::id::TaskId;
use xcron_types::tasks::TaskInfo;
use xcron_types::tokens::Scope;

const ROWS: usize = 10;

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    v: &'a Visit,
    text: &'a str,
    schedules: List<TaskInfo>,
    timers: List<TaskInfo>,
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let Some(text) = v.fields.given("q") else {
        return Ok(v.go("/tasks"));
    };
    if let Some((name, value)) = text.split_once('=') {
        return Ok(redirect(&v.tasks("label", format!("{}={}", name.trim(), value.trim()))));
    }
    let is_id = TaskId::parse(text).is_ok();
    let (by_name, by_id) = (
        [("kind", "periodic"), ("search", text)],
        [("kind", "one_shot"), ("id_prefix", text)],
    );
    let (is_exact, schedules, timers) = join3(
        async { is_id && v.scoped(v.api.read_task(text)).await.is_ok() },
        rows(&v, &by_name, None, ROWS),
        // Names have no index, and there may be millions of timers.
        async {
            if is_id {
                rows(&v, &by_id, None, ROWS).await
            } else {
                Ok(List::default())
            }
        },
    )
    .await;
    if is_exact {
        return Ok(redirect(&v.task(text, "")));
    }
    let (schedules, timers) = (schedules?, timers?);
    Ok(v.show(
        v.t("Search"),
        &Search {
            v: &v,
            text,
            schedules,
            timers,
        },
    ))
}
