//! `/search`: the box at the top of every page. It finds a task by its id, its name or a label.

use std::sync::Arc;

use askama::Template;
use futures_util::future::{join_all, join3};

use crate::error::PageError;
use crate::fields::{encode, encoded};
use crate::format::title_of;
use crate::frame::redirect;
use crate::list::{List, add_distinct};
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
/// task's name. This finds parts of keys, and stored timers that lack the key's label.
///
/// Names have no index, but the first three filters do, so a stuck timer is found even among millions. The last two
/// cover the healthy transactional timers and all timers, and scan only until the list request reaches its time limit.
const TIMER_SUBSETS: [&[(&str, &str)]; 5] = [
    &[("health", "retrying")],
    &[("failed", "true")],
    &[("status", "paused")],
    &[("id_prefix", "timer-")],
    &[],
];

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    v: &'a Visit,
    text: &'a str,
    schedules: List<TaskInfo>,
    timers: List<TaskInfo>,
    all_timers: String,
    /// The links that continue the searches of ids and names. `None` if a search has reached every task.
    further_schedules: Option<String>,
    further_timers: Option<String>,
}

/// The results of searching the tasks for a text in several ways. A timer may be found in more than one way.
struct Matches {
    schedules: List<TaskInfo>,
    timers_by_id_prefix: List<TaskInfo>,
    /// One result for each of the `TIMER_SUBSETS`.
    timers_by_name: Vec<Result<List<TaskInfo>, PageError>>,
}

/// Handles the search box. A label (`name=value`) redirects to the tasks with that label, and a task's exact id to that
/// task. Any other text lists the tasks that match it.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let Some(text) = visit.fields.given("q") else {
        return Ok(visit.redirect_to("/tasks"));
    };

    // An application can give its timer any key, even one that looks like a label or a task id, such as `order=42`.
    // If the text is such a key, list that timer instead of redirecting.
    let timers_with_key = timers_by_key(&visit, text).await?;
    let may_redirect = timers_with_key.entries.is_empty();

    if may_redirect && let Some(label) = parse_label(text) {
        return Ok(redirect(&visit.task_list_url("label", label)));
    }

    if may_redirect && is_task_id(&visit, text).await {
        return Ok(redirect(&visit.task_url(text)));
    }
    show_matches(&visit, text, timers_with_key, find_matches(&visit, text).await?)
}

/// Reads a text such as `team = billing` as the label `team=billing`. Returns `None` if it has no `=`.
fn parse_label(text: &str) -> Option<String> {
    let (name, value) = text.split_once('=')?;
    Some(format!("{}={}", name.trim(), value.trim()))
}

/// Searches the schedules, the timers' ids and the timers' names for `text`, all concurrently.
async fn find_matches(visit: &Visit, text: &str) -> Result<Matches, PageError> {
    let (schedules, by_id_prefix, by_name) = join3(
        schedules_matching(visit, text),
        timers_by_id_prefix(visit, text),
        timers_by_name(visit, text),
    )
    .await;

    Ok(Matches {
        schedules: schedules?,
        timers_by_id_prefix: by_id_prefix?,
        timers_by_name: by_name,
    })
}

/// Shows the results of a search for `text`.
///
/// Timers are listed once each, in this order: those whose application-chosen key is `text`, those whose id starts with
/// `text`, and those that the search by name has found.
fn show_matches(visit: &Visit, text: &str, timers_with_key: List<TaskInfo>, matches: Matches) -> PageResult {
    let view_all_link = link_to_all_matching_timers(visit, text, &matches.timers_by_id_prefix);

    let mut timers = timers_with_key;
    add_distinct(&mut timers.entries, matches.timers_by_id_prefix.entries);
    // The search by name makes several requests: for retrying timers, for failed ones, and so on. Each can fail.
    for found in matches.timers_by_name {
        let found = found?;
        timers.add_missing(&found.incomplete);
        // The last search, which is that of all timers, decides whether any are left.
        timers.next_page_token = found.next_page_token;
        add_distinct(&mut timers.entries, found.entries);
    }

    let page = Search {
        v: visit,
        text,
        further_schedules: link_to_rest(visit, "periodic", text, &matches.schedules),
        further_timers: link_to_rest(visit, "one_shot", text, &timers),
        schedules: matches.schedules,
        timers,
        all_timers: view_all_link,
    };
    Ok(visit.show(visit.t("Search"), &page))
}

/// The link to the list that goes on where the search of this `kind` of task has stopped.
fn link_to_rest(visit: &Visit, kind: &str, text: &str, found: &List<TaskInfo>) -> Option<String> {
    let token = found.next_page_token.as_deref()?;
    let query = encode(&[("kind", kind), ("search", text), ("page_token", token)]);
    Some(visit.link_to(format!("/tasks?{query}")))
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
    subset_filter: &[(&str, &str)],
    text: &str,
) -> Result<List<TaskInfo>, PageError> {
    let filters = [subset_filter, &[("kind", "one_shot"), ("search", text)]].concat();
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
    visit.link_to(format!("/tasks?kind=one_shot&{filter}={}", encoded(text)))
}

/// Whether a task has this id, or had it. The page of a deleted task says whether its callback was sent.
async fn is_task_id(visit: &Visit, text: &str) -> bool {
    if TaskId::parse(text).is_err() {
        return false;
    }
    visit.in_namespace(visit.api.tasks().get(text)).await.is_ok()
        || visit.in_namespace(visit.api.get_deletion(text)).await.is_ok()
}

/// Searches the index of ids, which is quick even among millions of tasks.
async fn timers_by_id_prefix(visit: &Visit, prefix: &str) -> Result<List<TaskInfo>, PageError> {
    if TaskId::parse(prefix).is_err() {
        return Ok(List::default());
    }
    rows(visit, &[("kind", "one_shot"), ("id_prefix", prefix)], None, ROWS).await
}
