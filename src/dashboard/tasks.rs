//! Lists of tasks: `/schedules` has the recurring ones by name, `/timers` the one-shots by due time, and `/tasks` both. All filters are
//! in the URL, so a view can be bookmarked.

use std::sync::Arc;

use askama::Template;
use futures_util::future::{join_all, join3};

use crate::error::PageError;
use crate::fields::encode;
use crate::format::{grouped, title_of};
use crate::list::{self, List, add_distinct};
use crate::status::{runs_of, tone};
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::language::Phrase;
use xcron_types::limits::LISTED_OUTCOMES_MAX;
use xcron_types::query;
use xcron_types::tasks::Filter;
use xcron_types::tokens::Scope;
use xcron_types::v1::{Health, TaskCounts, TaskInfo};

/// The query parameters that the task lists forward to `GET /v1/tasks`. All others are ignored.
pub(crate) const FILTERS: &[&str] = &[
    "status",
    "health",
    "id_prefix",
    "search",
    "label",
    "target",
    "flow",
    "owner",
    "kind",
    "failed",
    "order",
    "due_after",
    "due_before",
];
/// The query parameters that are set by clicking a tab above a task list.
const TABS: &[&str] = &["status", "health", "failed"];
const ROWS: usize = 30;
const RUNNING_ROWS: usize = 10;
/// A tab shows how many tasks match it. Counting stops at this number, because there may be millions
/// of timers.
const TASKS_COUNTED: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    All,
    Schedules,
    Timers,
}

/// A tab above a task list: its label, the filter that it applies, and the number of matching tasks if known.
struct Tab {
    text: Phrase<'static>,
    filter: &'static str,
    value: &'static str,
    count: Option<String>,
}

impl Tab {
    fn new(text: Phrase<'static>, filter: &'static str, value: &'static str) -> Self {
        Self {
            text,
            filter,
            value,
            count: None,
        }
    }
}

#[derive(Template)]
#[template(path = "tasks.html")]
struct Tasks<'a> {
    v: &'a Visit,
    view: View,
    tabs: Vec<Tab>,
    /// The active filters as names and values: those in the URL, plus those that the view implies.
    filters: Vec<(&'a str, &'a str)>,
    /// The tasks to list. `None` if fetching them failed; the page still shows the filters, so that they can be
    /// corrected.
    page: Option<List<TaskInfo>>,
    /// True if the list is not sorted by name, because there are too many recurring tasks to sort.
    is_unsorted: bool,
}

/// Parses task filters as strictly as the API does. A repeated filter is an error, so that a bulk action never ignores
/// one.
pub(crate) fn filter(pairs: &[(&str, &str)]) -> Result<Filter, PageError> {
    query::parse(&encode(pairs)).map_err(PageError::bad_request)
}

/// Fetches a page of tasks, including the recent outcomes and the schedule descriptions that the list shows.
pub(crate) async fn rows(
    visit: &Visit,
    pairs: &[(&str, &str)],
    token: Option<&str>,
    count: usize,
) -> Result<List<TaskInfo>, PageError> {
    let request = visit
        .in_namespace(visit.api.tasks().list().query(&filter(pairs)?))
        .page_size(count);
    let request = request
        .param("outcomes", LISTED_OUTCOMES_MAX)
        .param("describe", visit.locale.tag());
    list::tasks(request, token, count.div_ceil(2)).await
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let filters = visit.fields.among(FILTERS);
    let page = rows(&visit, &filters, visit.fields.given("page_token"), ROWS).await;
    Ok(Tasks::new(&visit, View::All, Vec::new(), filters, page).show(visit.t("All tasks")))
}

/// Lists the recurring tasks, with a tab for each kind of health.
pub(crate) async fn schedules(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    let mut filters = visitor_filters(&visit);
    filters.push(("kind", "periodic"));

    let page_token = visit.fields.given("page_token");
    let filters_sorted_by_name = [&filters[..], &[("order", "name")]].concat();
    let listing = rows(&visit, &filters_sorted_by_name, page_token, ROWS);
    let open_failures_tab = with_count(&visit, &filters, open_failures_tab(&visit));
    let (sorted, counts, open_failures_tab) =
        join3(listing, count_for_all_tabs(&visit, &filters), open_failures_tab).await;

    // The API refuses to sort a very large number of tasks. So after an error, ask again without sorting.
    let is_unsorted = sorted.is_err();
    let page = if is_unsorted {
        rows(&visit, &filters, page_token, ROWS).await
    } else {
        sorted
    };

    // Each tab filters by one value of `health`. The empty value sets no filter.
    let tab = |text, health| health_tab(text, health, counts.as_ref());
    let tabs = vec![
        tab(visit.t("All"), ""),
        open_failures_tab,
        tab(visit.t("Failing"), "failing"),
        tab(visit.t("Retrying"), "retrying"),
        tab(visit.t("Running"), "running"),
        tab(visit.t("Paused"), "paused"),
    ];

    let mut tasks = Tasks::new(&visit, View::Schedules, tabs, filters, page);
    tasks.is_unsorted = is_unsorted;
    Ok(tasks.show(visit.t("Schedules")))
}

fn open_failures_tab(visit: &Visit) -> Tab {
    Tab::new(visit.t("With open failures"), "failed", "true")
}

/// Builds the tab for the tasks with this `health`, or for all tasks if it is empty.
fn health_tab(text: Phrase<'static>, health: &'static str, counts: Option<&TaskCounts>) -> Tab {
    let mut tab = Tab::new(text, "health", health);
    if let Some(counts) = counts {
        let count = match health {
            "" => counts.total,
            _ => counts.health.get(health).copied().unwrap_or(0),
        };
        tab.count = Some(at_least(count, counts));
    }
    tab
}

/// Lists the one-shot tasks, with tabs for their states.
pub(crate) async fn timers(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let filters = timer_list_filters(&visit);

    // Each tab has a label, and the name and value of the filter that it sets. "Upcoming" is the default list, so its
    // empty value sets no filter.
    let tabs = [
        Tab::new(visit.t("Upcoming"), "status", ""),
        open_failures_tab(&visit),
        Tab::new(visit.t("Retrying"), "health", "retrying"),
        Tab::new(visit.t("Running"), "health", "running"),
        Tab::new(visit.t("Paused"), "status", "paused"),
        Tab::new(visit.t("Finished"), "status", "finished"),
    ];
    // Fetch one page of `ROWS` timers while counting the timers of each tab.
    let listing = rows(&visit, &filters, visit.fields.given("page_token"), ROWS);
    let counting = join_all(tabs.map(|tab| with_count(&visit, &filters, tab)));
    let (mut page, running, tabs) = join3(listing, running_timers(&visit, &filters), counting).await;

    // Always sort the page here, because the API does not sort every list of timers.
    if let Ok(page) = &mut page {
        sort_by_next_start(&mut page.entries);
        match running {
            Ok(running) => {
                let upcoming = std::mem::replace(&mut page.entries, running);
                add_distinct(&mut page.entries, upcoming);
            }
            Err(error) => visit.set_page_error(error),
        }
    }
    Ok(Tasks::new(&visit, View::Timers, tabs, filters, page).show(visit.t("Timers")))
}

/// The first running timers, for the first page of a list by due time. That order omits them, as they have no next run.
async fn running_timers(visit: &Visit, filters: &[(&str, &str)]) -> Result<Vec<TaskInfo>, PageError> {
    if !filters.contains(&("order", "due")) || visit.fields.given("page_token").is_some() {
        return Ok(Vec::new());
    }
    let running = rows(
        visit,
        &[("kind", "one_shot"), ("health", "running")],
        None,
        RUNNING_ROWS,
    )
    .await?;
    Ok(running.entries)
}

/// Sorts tasks by the start of their next run. Those without a next run go last.
fn sort_by_next_start(tasks: &mut [TaskInfo]) {
    tasks.sort_by_key(|task| (task.next_start().is_none(), task.next_start()));
}

/// Adds the number of tasks to a tab, if an index makes counting them cheap.
async fn with_count(visit: &Visit, filters: &[(&str, &str)], mut tab: Tab) -> Tab {
    let is_indexed = !matches!(tab.value, "" | "finished");
    if is_indexed {
        let counts = count_in_tab(visit, filters, &tab).await;
        tab.count = counts.map(|counts| at_least(counts.total, &counts));
    }
    tab
}

/// Returns the API filters for the list of timers: the visitor's own filters, restricted to one-shot tasks.
fn timer_list_filters(visit: &Visit) -> Vec<(&str, &str)> {
    let mut filters = visitor_filters(visit);
    let wants_all_timers = filters.is_empty();
    filters.push(("kind", "one_shot"));

    // Ordering by due time scans all timers. A filtered list stays unordered, so that the API can use an index.
    if wants_all_timers {
        filters.push(("order", "due"));
    } else if visit.fields.among(TABS).is_empty() {
        // The tab "Upcoming" has no finished timers.
        filters.push(("status", "pending"));
    }
    filters
}

/// Returns the filters that the visitor has set, except for `kind` and `order`, which each list sets by itself.
fn visitor_filters(visit: &Visit) -> Vec<(&str, &str)> {
    let mut filters = visit.fields.among(FILTERS);
    filters.retain(|(name, _)| !["kind", "order"].contains(name));
    filters
}

/// Counts the tasks that match `filters`, whichever tab is selected. Returns `None` if the request fails.
async fn count_for_all_tabs(visit: &Visit, filters: &[(&str, &str)]) -> Option<TaskCounts> {
    let request = count_request(visit, &filters_shared_by_tabs(filters))?;
    request.await.ok()
}

/// Counts the tasks that `tab` would list, up to `TASKS_COUNTED`. Returns `None` if the request fails.
async fn count_in_tab(visit: &Visit, filters: &[(&str, &str)], tab: &Tab) -> Option<TaskCounts> {
    let mut tab_filters = filters_shared_by_tabs(filters);
    tab_filters.push((tab.filter, tab.value));

    let request = count_request(visit, &tab_filters)?.param("limit", TASKS_COUNTED);
    request.await.ok()
}

/// Returns `filters` without the selected tab's own filter, and without the sort order, which a count does not need.
fn filters_shared_by_tabs<'a>(filters: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let mut shared = filters.to_vec();
    shared.retain(|(name, _)| !TABS.contains(name) && *name != "order");
    shared
}

/// Builds the request that counts the tasks that match `filters`. Returns `None` if a filter is invalid.
fn count_request(visit: &Visit, filters: &[(&str, &str)]) -> Option<Request<TaskCounts>> {
    let query = filter(filters).ok()?;
    Some(visit.in_namespace(visit.api.tasks().count().query(&query)))
}

fn at_least(count: u64, counts: &TaskCounts) -> String {
    let is_lower_bound = counts.more || !counts.incomplete.is_empty();
    let suffix = if is_lower_bound { "+" } else { "" };
    grouped(count) + suffix
}

impl<'a> Tasks<'a> {
    /// Builds a task list. If `page` is an error, sets it as the visit's page error, and builds the list without rows,
    /// so that the visitor can still use the tabs and correct the filters.
    fn new(
        visit: &'a Visit,
        view: View,
        tabs: Vec<Tab>,
        filters: Vec<(&'a str, &'a str)>,
        page: Result<List<TaskInfo>, PageError>,
    ) -> Self {
        let page = match page {
            Ok(page) => Some(page),
            Err(error) => {
                visit.set_page_error(error);
                None
            }
        };

        Self {
            v: visit,
            view,
            tabs,
            filters,
            page,
            is_unsorted: false,
        }
    }

    fn show(&self, title: Phrase<'_>) -> axum::response::Response {
        self.v.show(title, self)
    }

    fn is_current(&self, tab: &Tab) -> bool {
        match tab.value {
            "" => self.v.fields.among(TABS).is_empty(),
            value => self.v.fields.is(tab.filter, value),
        }
    }

    fn is_filtered(&self) -> bool {
        !self.v.fields.among(FILTERS).is_empty() || self.v.fields.given("page_token").is_some()
    }

    /// The filters in the URL that have no input in this view's filter form.
    fn other_filters(&self) -> Vec<(&str, &str)> {
        let in_form: &[&str] = match self.view {
            View::All => &["id_prefix", "search", "label", "target", "status", "health", "order"],
            View::Schedules => &["search", "label", "target"],
            View::Timers => &["id_prefix", "label", "target"],
        };
        let mut filters = self.v.fields.among(FILTERS);
        filters.retain(|(name, _)| !in_form.contains(name));
        filters
    }
}
