//! Lists of tasks: `/schedules` has the recurring ones by name, `/timers` the one-shots by due time, and `/tasks` both. All filters are
//! in the URL, so a view can be bookmarked.

use std::sync::Arc;

use askama::Template;
use futures_util::future::{join, join_all, join3};

use crate::error::PageError;
use crate::fields::encode;
use crate::format::{grouped, title_of};
use crate::list::{self, List};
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
/// The parts of the tab "Upcoming", in order. Every pending timer is in exactly one. Only those that are `scheduled` have
/// a next run to sort by.
const UPCOMING_PARTS: [&[(&str, &str)]; 4] = [
    &[("health", "running")],
    &[("health", "scheduled"), ("order", "due")],
    &[("health", "retrying")],
    &[("health", "paused")],
];
/// A tab shows how many tasks match it. Counting stops at this number, because there may be millions
/// of timers.
const TASKS_COUNTED: u64 = 1_000;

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
    let counting = join_all(tabs.map(|tab| with_count(&visit, &filters, tab)));
    let (page, tabs) = join(timer_rows(&visit, &filters), counting).await;
    Ok(Tasks::new(&visit, View::Timers, tabs, filters, page).show(visit.t("Timers")))
}

fn is_upcoming_tab(visit: &Visit) -> bool {
    visit.fields.among(TABS).is_empty()
}

/// Fetches a page of timers. For the tab "Upcoming", a page token has the form `PART.TOKEN`, with an index into
/// `UPCOMING_PARTS` and that part's own token.
async fn timer_rows(visit: &Visit, filters: &[(&str, &str)]) -> Result<List<TaskInfo>, PageError> {
    let page_token = visit.fields.given("page_token");
    let has_due_range = !visit.fields.among(&["due_after", "due_before"]).is_empty();
    if !is_upcoming_tab(visit) || has_due_range {
        return rows(visit, filters, page_token, ROWS).await;
    }

    let (first_part, token) = page_token.and_then(|token| token.split_once('.')).unwrap_or_default();
    let mut token = if token.is_empty() { None } else { Some(token) };
    let mut page = List::default();
    for (index, part) in UPCOMING_PARTS.iter().enumerate().skip(first_part.parse().unwrap_or(0)) {
        // Even a full page looks into the next part, so that it does not link to an empty one.
        let room = ROWS.saturating_sub(page.entries.len()).max(1);
        page.extend(rows(visit, &[filters, part].concat(), token.take(), room).await?);

        if let Some(next) = &mut page.next_page_token {
            *next = format!("{index}.{next}");
            break;
        }
    }
    Ok(page)
}

/// Adds the number of tasks to a tab, except to that of finished timers, which no index makes cheap to count.
async fn with_count(visit: &Visit, filters: &[(&str, &str)], mut tab: Tab) -> Tab {
    if tab.value != "finished"
        && let Some(counts) = count_in_tab(visit, filters, &tab).await
    {
        // A count overshoots its limit by an arbitrary amount, which would look exact.
        let count = if counts.more {
            counts.total.min(TASKS_COUNTED)
        } else {
            counts.total
        };
        tab.count = Some(at_least(count, &counts));
    }
    tab
}

/// Returns the API filters that select the listed timers, for the list and for its bulk actions alike.
fn timer_list_filters(visit: &Visit) -> Vec<(&str, &str)> {
    let mut filters = visitor_filters(visit);
    filters.push(("kind", "one_shot"));
    if is_upcoming_tab(visit) {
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
    // The tab "Upcoming" has no value.
    let value = if tab.value.is_empty() { "pending" } else { tab.value };
    tab_filters.push((tab.filter, value));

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
        !self.v.fields.among(FILTERS).is_empty()
    }

    /// The link that moves the listed tasks away from `target`.
    fn move_url(&self, target: &str) -> String {
        let mut pairs = vec![("from", target)];
        pairs.extend(self.filters.iter().filter(|(name, _)| *name != "target"));
        self.v.link_to(format!("/flows/move?{}", encode(&pairs)))
    }

    /// The current page of the list, without ticks.
    fn list_url(&self) -> String {
        self.v.here_without(&["selected"])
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
