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

/// Handles the search box. A label (`name=value`) redirects to the tasks with that label, and a task's exact id to that
/// task. Any other text lists the tasks that match it.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let Some(text) = visit.fields.given("q") else {
        return Ok(visit.redirect_to("/tasks"));
    };

    // Applications name their timers by keys of any text. A matching key prevents both redirects, even if it looks like
    // a label or is another task's id.
    let mut timers = timers_by_key(&visit, text).await?;
    let is_timer_key = !timers.entries.is_empty();
    if !is_timer_key && let Some((name, value)) = text.split_once('=') {
        let label = format!("{}={}", name.trim(), value.trim());
        return Ok(redirect(&visit.task_list_url("label", label)));
    }

    let (is_exact_id, schedules, by_prefix, by_name) = join4(
        is_task_id(&visit, text),
        schedules_matching(&visit, text),
        timers_by_id_prefix(&visit, text),
        timers_by_name(&visit, text),
    )
    .await;
    if is_exact_id && !is_timer_key {
        return Ok(redirect(&visit.task_url(text)));
    }

    let schedules = schedules?;
    let by_prefix = by_prefix?;
    let all_timers = link_to_all_matching_timers(&visit, text, &by_prefix);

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

/// Finds the timers that an application has created with this key. The SDKs store the key in a label.
async fn timers_by_key(visit: &Visit, key: &str) -> Result<List<TaskInfo>, PageError> {
    let label = key_label(key).to_string();
    rows(visit, &[("label", &label)], None, ROWS).await
}

async fn schedules_matching(visit: &Visit, text: &str) -> Result<List<TaskInfo>, PageError> {
    rows(visit, &[("kind", "periodic"), ("search", text)], None, ROWS).await
}

/// Searches the timers by name, and returns one result for each of the `TIMER_SUBSETS`. Names have no index, so a
/// search of all timers could run out of time before it reaches, for example, the few that have failed.
async fn timers_by_name(visit: &Visit, text: &str) -> Vec<Result<List<TaskInfo>, PageError>> {
    let searches = TIMER_SUBSETS.map(|subset_filter| search_timer_subset(visit, subset_filter, text));
    join_all(searches).await
}

async fn search_timer_subset(
    visit: &Visit,
    subset_filter: (&str, &str),
    text: &str,
) -> Result<List<TaskInfo>, PageError> {
    let filters = [subset_filter, ("kind", "one_shot"), ("search", text)];
    rows(visit, &filters, None, ROWS).await
}

/// Builds the link to the full list of timers that match `text`. That list cannot combine two searches, so it uses the
/// id prefix if that has found any timers, and the text search otherwise.
fn link_to_all_matching_timers(visit: &Visit, text: &str, found_by_prefix: &List<TaskInfo>) -> String {
    let filter = if found_by_prefix.entries.is_empty() {
        "search"
    } else {
        "id_prefix"
    };
    visit.link_to(format!("/timers?{filter}={}", encoded(text)))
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
