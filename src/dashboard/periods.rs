//! The periods section of a task's page: the unfinished periods, and a month's grid for the task and for the tasks
//! connected to it through `needs` (its pipeline).

use futures_util::future::try_join_all;
use jiff::civil::Date;
use jiff::{Span, ToSpan};

use crate::arg::Arg;
use crate::error::PageError;
use crate::status::Badge;
use crate::visit::Visit;
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::v1::{PeriodUnit, TaskInfo};

/// Maximum number of tasks that are fetched to find those connected through `needs`.
const TASKS_FETCHED_MAX: usize = 250;
const CONNECTED_TASKS_MAX: usize = 16;
pub(crate) const UNCLOSED_ROWS: usize = 10;

pub(crate) struct Periods {
    /// The task's unfinished periods: failed and missed ones before the others, and oldest first within each.
    pub(crate) unclosed: Vec<PeriodStatus>,
    /// The first day of the month that is shown.
    pub(crate) month: Date,
    /// One row for the page's task and for each task connected to it through `needs`, with each task after those that
    /// it needs.
    pub(crate) rows: Vec<PeriodRow>,
}

pub(crate) struct PeriodRow {
    pub(crate) task: String,
    unit: PeriodUnit,
    /// The task's latest periods up to the end of the displayed month, newest first.
    pub(crate) list: PeriodList,
}

impl Periods {
    /// Loads the periods section of a task's page: the periods that are not closed yet, and a grid of one month.
    pub(crate) async fn read(visit: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let unclosed = read_unclosed_by_urgency(visit, &task.id).await?;
        let most_urgent = unclosed.first();

        let month = month_to_show(visit, most_urgent);
        let rows = read_grid_rows(visit, task, month).await?;
        Ok(Self { unclosed, month, rows })
    }

    pub(crate) fn first_day_after_months(&self, months: i8) -> Date {
        self.month.saturating_add(Span::new().months(months))
    }

    pub(crate) fn days(&self) -> Vec<Date> {
        crate::month::weeks(self.month)
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// The row's cells for the displayed month: each cell's width in days, and its period if the task has one there.
    pub(crate) fn cells<'r>(&self, row: &'r PeriodRow) -> Vec<(usize, Option<&'r PeriodStatus>)> {
        self.days()
            .chunk_by(|day, next| row.label(*day) == row.label(*next))
            .map(|days| (days.len(), row.on(days[0])))
            .collect()
    }
}

impl PeriodRow {
    async fn read(visit: &Visit, task: String, unit: PeriodUnit, month: Date) -> Result<Self, PageError> {
        // Periods are listed newest first, and a date serves as the token of the page that begins there.
        let last_day = month.last_of_month().to_string();
        let request = visit.in_namespace(visit.api.list_periods(&task, &PeriodQuery::default()));
        let list = request.page_size(31).page_token(&last_day).await?;
        Ok(Self { task, unit, list })
    }

    pub(crate) fn is_daily(&self) -> bool {
        matches!(self.unit, PeriodUnit::Day | PeriodUnit::BusinessDay)
    }

    fn label(&self, date: Date) -> String {
        let format = match self.unit {
            PeriodUnit::Week => "%G-W%V",
            PeriodUnit::Month => "%Y-%m",
            _ => "%F",
        };
        date.strftime(format).to_string()
    }

    pub(crate) fn on(&self, date: impl Arg<Date>) -> Option<&PeriodStatus> {
        let label = self.label(date.value());
        self.list.periods.iter().find(|period| period.period == label)
    }
}

/// Returns the first day of the month that the grid shows. That is the month in the URL, as in `?month=2027-03`, or
/// else the month of the `most_urgent` period, or else yesterday's month.
fn month_to_show(visit: &Visit, most_urgent: Option<&PeriodStatus>) -> Date {
    let label_in_url = visit.fields.given("month");
    let most_urgent_label = most_urgent.map(|status| status.period.as_str());
    let selected_date = label_in_url.or(most_urgent_label).and_then(date_of_label);

    let yesterday = visit.times.today().saturating_sub(1.day());
    selected_date.unwrap_or(yesterday).first_of_month()
}

/// Loads the grid's rows for `month`: one for `task`, and one for each task that is connected to it by dependencies.
async fn read_grid_rows(visit: &Visit, task: &TaskInfo, month: Date) -> Result<Vec<PeriodRow>, PageError> {
    let mut reads = Vec::new();
    for row_task in connected_tasks(visit, task).await? {
        if let Some(period_settings) = row_task.definition.period {
            reads.push(PeriodRow::read(visit, row_task.id, period_settings.unit, month));
        }
    }
    try_join_all(reads).await
}

/// Fetches the tasks that are connected to `task` by dependencies, directly or indirectly and in either direction. The
/// result includes `task`, and lists each task after those that it depends on.
async fn connected_tasks(visit: &Visit, task: &TaskInfo) -> Result<Vec<TaskInfo>, PageError> {
    // The page shows the periods (days, weeks or months) that each task processes, so fetch only tasks with periods.
    let request = visit.in_namespace(visit.api.tasks().list()).param("with_period", true);
    let mut others = request.page_size(TASKS_FETCHED_MAX).await?.tasks;
    others.retain(|other| other.id != task.id);

    // Search breadth first, so that the nearest tasks are kept if there are too many. A neighbour is a task's direct
    // parent or child.
    let mut connected = vec![task.clone()];
    while connected.len() < CONNECTED_TASKS_MAX {
        let Some(index) = connected.iter().find_map(|member| find_neighbour(member, &others)) else {
            break;
        };
        connected.push(others.remove(index));
    }
    Ok(parents_first(connected))
}

fn find_neighbour(task: &TaskInfo, others: &[TaskInfo]) -> Option<usize> {
    others.iter().position(|other| needs(task, other) || needs(other, task))
}

fn needs(child: &TaskInfo, parent: &TaskInfo) -> bool {
    child
        .definition
        .needs
        .iter()
        .any(|needs| needs.tasks.contains(&parent.id))
}

/// Sorts tasks so that each follows those that it needs, and otherwise by id.
fn parents_first(mut remaining: Vec<TaskInfo>) -> Vec<TaskInfo> {
    remaining.sort_by(|a, b| a.id.cmp(&b.id));

    let mut sorted = Vec::new();
    while !remaining.is_empty() {
        let is_ready = |child: &TaskInfo| !remaining.iter().any(|parent| needs(child, parent));
        let index = remaining.iter().position(is_ready).unwrap_or(0);
        sorted.push(remaining.remove(index));
    }
    sorted
}

/// Fetches a task's periods (the days, weeks or months that it processes) that have neither succeeded nor been
/// resolved. Failed and missed ones come first, then waiting and running ones. Both groups are sorted oldest first.
async fn read_unclosed_by_urgency(visit: &Visit, task: &str) -> Result<Vec<PeriodStatus>, PageError> {
    let mut query = PeriodQuery::default();
    query.state = vec![
        PeriodState::Waiting,
        PeriodState::Running,
        PeriodState::Failed,
        PeriodState::Missed,
    ];
    let request = visit
        .in_namespace(visit.api.list_periods(task, &query))
        .page_size(1_000);

    // The API lists the newest period first.
    let mut periods = request.await?.periods;
    periods.reverse();

    // The sort is stable, so both groups stay oldest first.
    periods.sort_by_key(|period| match period.state {
        PeriodState::Failed | PeriodState::Missed => 0,
        _ => 1,
    });
    Ok(periods)
}

/// Parses the label of a day, or that of a month as its first day.
fn date_of_label(label: &str) -> Option<Date> {
    label.parse().or_else(|_| format!("{label}-01").parse::<Date>()).ok()
}

impl Visit {
    pub(crate) fn period_state(&self, period: &PeriodStatus) -> Badge {
        match period.state {
            PeriodState::Waiting | PeriodState::Unknown => Badge::new("idle", self.t("Waiting")),
            PeriodState::Running => Badge::new("busy", self.t("Running")),
            PeriodState::Failed => Badge::new("bad", self.t("Failed")),
            PeriodState::Missed => Badge::new("warn", self.t("Missed")),
            PeriodState::Succeeded => Badge::new("good", self.t("Succeeded")),
            PeriodState::Resolved => Badge::new("off", self.t("Resolved")),
        }
    }

    /// The link for a period: its run's page if it has succeeded or failed, and otherwise the periods section of the
    /// task's page.
    pub(crate) fn period_page(&self, task: &str, period: &PeriodStatus) -> String {
        match (&period.fire_id, period.state) {
            (Some(id), PeriodState::Succeeded | PeriodState::Failed) => {
                self.task_url_with(task, &format!("/runs/{id}"))
            }
            _ => self.task_url(task) + "#periods",
        }
    }
}
