//! `/search`: the box at the top of every page. It finds a task by its id, its name or a label.

use std::sync::Arc;

use askama::Template;
use futures_util::future::{join_all, join4};

use crate::error::PageError;
use crate::fields::encoded;
use crate::format::title_of;
use crate::frame::redirect;
use crate::list::List;
use crate::status::{runs_of, tone};
use crate::tasks::rows;
use crate::visit::{PageResult, Visit};
use xcron_types::id::TaskId;
use xcron_types::timers::key_label;
use xcron_types::tokens::Scope;
use xcron_types::v1::TaskInfo;

const ROWS: usize = 10;
/// The task list filters that the search page combines with a search by name, one request per filter. They serve to
/// find a transactional timer (a one-shot stored in the user's own database transaction) by its key, which is the
/// task's name. This finds parts of keys, and the timers of SDKs before 0.5.0, which lack the key's label.
///
/// Names have no index, but the first three filters do, so a stuck timer is found even among millions. The last filter
/// covers healthy timers too, and scans only until the list request reaches its time limit.
const TIMER_SUBSETS: [(&str, &str); 4] = [
    ("health", "retrying"),
    ("failed", "true"),
    ("status", "paused"),
    ("id_prefix", "timer-"),
];

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    v: &'a Visit,
    text: &'a str,
    schedules: List<TaskInfo>,
    timers: List<TaskInfo>,
    all_timers: String,
}

/// Redirects to the task or the label that the text names exactly, or else lists the tasks that resemble it.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let Some(text) = visit.fields.given("q") else {
        return Ok(visit.redirect_to("/tasks"));
    };

    // Look first for one-shot tasks (timers) with this application key, which is stored as a label. A key can be any
    // text, even one that looks like a label or is another task's id.
    let label = key_label(text).to_string();
    let mut timers = rows(&visit, &[("label", &label)], None, ROWS).await?;
    let is_timer_key = !timers.entries.is_empty();
    if !is_timer_key && let Some((name, value)) = text.split_once('=') {
        return Ok(redirect(
            &visit.task_list_url("label", format!("{}={}", name.trim(), value.trim())),
        ));
    }

    // Search concurrently for a task with this id, for recurring tasks, and for timers by id prefix and by name.
    // Names have no index, so the search by name is made within subsets of the timers, such as the failed ones.
    let schedule_filters = [("kind", "periodic"), ("search", text)];
    let name_searches = TIMER_SUBSETS.map(async |subset_filter| {
        let filters = [subset_filter, ("kind", "one_shot"), ("search", text)];
        rows(&visit, &filters, None, ROWS).await
    });
    let (names_task, schedules, by_prefix, by_name) = join4(
        is_task_id(&visit, text),
        rows(&visit, &schedule_filters, None, ROWS),
        timers_by_id_prefix(&visit, text),
        join_all(name_searches),
    )
    .await;
    if names_task && !is_timer_key {
        return Ok(redirect(&visit.task_url(text)));
    }

    let schedules = schedules?;
    let by_prefix = by_prefix?;

    // The link to all matching timers can have only one filter. Prefer the id prefix if it has found any.
    let filter = if by_prefix.entries.is_empty() {
        "search"
    } else {
        "id_prefix"
    };
    let all_timers = visit.link_to(format!("/timers?{filter}={}", encoded(text)));

    add_distinct(&mut timers.entries, by_prefix.entries);
    for matches in by_name {
        add_distinct(&mut timers.entries, matches?.entries);
    }

    let page = Search {
        v: &visit,
        text,
        schedules,
        timers,
        all_timers,
    };
    Ok(visit.show(visit.t("Search"), &page))
}

async fn is_task_id(visit: &Visit, text: &str) -> bool {
    TaskId::parse(text).is_ok() && visit.in_namespace(visit.api.tasks().get(text)).await.is_ok()
}

/// Searches all one-shot tasks by id only, because names are not indexed, and there may be millions of tasks.
async fn timers_by_id_prefix(visit: &Visit, prefix: &str) -> Result<List<TaskInfo>, PageError> {
    if TaskId::parse(prefix).is_err() {
        return Ok(List::default());
    }
    rows(visit, &[("kind", "one_shot"), ("id_prefix", prefix)], None, ROWS).await
}

fn add_distinct(tasks: &mut Vec<TaskInfo>, candidates: Vec<TaskInfo>) {
    for candidate in candidates {
        if tasks.iter().all(|task| task.id != candidate.id) {
            tasks.push(candidate);
        }
    }
}
