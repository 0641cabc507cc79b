//! The periods section of a task's page: the unfinished periods, and a month's grid for the task and for the tasks
//! connected to it through `needs` (its pipeline). In a grid, a day of an hourly task shows its most urgent hour.

use futures_util::future::try_join_all;
use jiff::civil::Date;
use jiff::{Span, ToSpan};

use crate::arg::Arg;
use crate::error::PageError;
use crate::status::Badge;
use crate::times::{Times, zone_of};
use crate::visit::Visit;
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::v1::{PeriodUnit, RunState, TaskInfo};

/// Maximum number of tasks that are fetched to find those connected through `needs`.
const TASKS_FETCHED_MAX: usize = 250;
const CONNECTED_TASKS_MAX: usize = 16;
pub(crate) const UNCLOSED_ROWS: usize = 10;
/// The hours of a month in which clocks go back, by up to two hours.
const HOURS_PER_MONTH_MAX: usize = 31 * 24 + 2;

pub(crate) struct Periods {
    /// The task's unfinished periods: failed and missed ones before the others, and oldest first within each.
    pub(crate) unclosed: Vec<PeriodStatus>,
    /// The first day of the month that is shown.
    pub(crate) month: Date,
    /// The day whose hours are listed, if the task's periods are hours.
    pub(crate) day: Date,
    /// One row for the page's task and for each task connected to it through `needs`, with each task after those that
    /// it needs.
    pub(crate) rows: Vec<PeriodRow>,
}

pub(crate) struct PeriodRow {
    pub(crate) task: String,
    unit: PeriodUnit,
    /// The task's latest periods up to the end of the displayed month, newest first.
    pub(crate) list: PeriodList,
    /// Formats times in the task's zone.
    pub(crate) times: Times,
    /// The local date of each period in `list`. Empty unless the periods are hours.
    hour_dates: Vec<Option<Date>>,
}

impl Periods {
    /// Loads the periods section of a task's page: the periods that are not closed yet, and a grid of one month.
    pub(crate) async fn read(visit: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let unclosed = read_unclosed_by_urgency(visit, &task.id).await?;
        let most_urgent = unclosed.first();

        let day = day_to_show(visit, task, most_urgent);
        let month = day.first_of_month();
        let rows = read_grid_rows(visit, task, month).await?;
        Ok(Self {
            unclosed,
            month,
            day,
            rows,
        })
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
    async fn read(visit: &Visit, task: TaskInfo, unit: PeriodUnit, month: Date) -> Result<Self, PageError> {
        let is_hourly = unit == PeriodUnit::Hour;

        // Periods are listed newest first, and a date serves as the token of the page that begins there.
        let last_day = month.last_of_month().to_string();
        let request = visit.in_namespace(visit.api.list_periods(&task.id, &PeriodQuery::default()));
        let page_size = if is_hourly { HOURS_PER_MONTH_MAX } else { 31 };
        let list = request.page_size(page_size).page_token(&last_day).await?;

        let times = task_times(visit, &task);
        let hours = list.periods.iter().filter(|_| is_hourly);
        let hour_dates = hours.map(|hour| start_date(hour, &times)).collect();
        Ok(Self {
            task: task.id,
            unit,
            list,
            times,
            hour_dates,
        })
    }

    pub(crate) fn is_hourly(&self) -> bool {
        self.unit == PeriodUnit::Hour
    }

    /// The hours that begin on `date`, oldest first.
    pub(crate) fn hours_on(&self, date: impl Arg<Date>) -> Vec<&PeriodStatus> {
        let date = Some(date.value());
        let hours = self.list.periods.iter().zip(&self.hour_dates);
        let on_date = hours.filter(|(_, start_date)| **start_date == date);
        on_date.map(|(hour, _)| hour).rev().collect()
    }

    /// The newest periods that a person has resolved with a note.
    pub(crate) fn resolved_with_notes(&self) -> Vec<&PeriodStatus> {
        let has_note = |period: &&PeriodStatus| period.state == PeriodState::Resolved && !period.note.is_empty();
        self.list.periods.iter().filter(has_note).take(UNCLOSED_ROWS).collect()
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
        if self.is_hourly() {
            return self.hours_on(date).into_iter().min_by_key(|hour| urgency_rank(hour));
        }

        let label = self.label(date.value());
        self.list.periods.iter().find(|period| period.period == label)
    }
}

/// Orders the hours of a day: the lowest rank represents it.
fn urgency_rank(period: &PeriodStatus) -> u8 {
    match period.state {
        PeriodState::Failed => 0,
        PeriodState::Missed => 1,
        PeriodState::Running => 2,
        PeriodState::Waiting | PeriodState::Unknown => 3,
        PeriodState::Resolved => 4,
        PeriodState::Succeeded => 5,
    }
}

/// A formatter for the task's own zone, whatever the viewer prefers, because that zone defines the task's periods.
fn task_times(visit: &Visit, task: &TaskInfo) -> Times {
    visit.times.in_zone(zone_of(&task.definition.schedule))
}

fn start_date(period: &PeriodStatus, times: &Times) -> Option<Date> {
    Some(times.zoned(period.start?).date())
}

/// Returns a day of the month that the grid shows. That is the one in the URL, as in `?month=2027-03` or
/// `?month=2027-03-02`, or else that of the `most_urgent` period, or else that of the previous day or hour.
fn day_to_show(visit: &Visit, task: &TaskInfo, most_urgent: Option<&PeriodStatus>) -> Date {
    if let Some(date) = visit.fields.given("month").and_then(date_of_label) {
        return date;
    }

    let unit = task.definition.period.as_ref().map(|period| period.unit);
    if unit == Some(PeriodUnit::Hour) {
        let times = task_times(visit, task);
        let urgent_date = most_urgent.and_then(|hour| start_date(hour, &times));
        return urgent_date.unwrap_or_else(|| times.zoned(times.ago(3_600_000)).date());
    }

    let urgent_date = most_urgent.and_then(|period| date_of_label(&period.period));
    urgent_date.unwrap_or_else(|| visit.times.today().saturating_sub(1.day()))
}

/// Loads the grid's rows for `month`: one for `task`, and one for each task that is connected to it by dependencies.
async fn read_grid_rows(visit: &Visit, task: &TaskInfo, month: Date) -> Result<Vec<PeriodRow>, PageError> {
    let mut reads = Vec::new();
    for row_task in connected_tasks(visit, task).await? {
        if let Some(unit) = row_task.definition.period.as_ref().map(|period| period.unit) {
            reads.push(PeriodRow::read(visit, row_task, unit, month));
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
            // A period's state is `running` also between its attempts.
            PeriodState::Running if period.retry_at.is_some() => self.run_state(RunState::Retrying),
            PeriodState::Running => self.run_state(RunState::Running),
            PeriodState::Failed if period.in_doubt => self.run_state(RunState::InDoubt),
            PeriodState::Failed => self.run_state(RunState::Failed),
            PeriodState::Missed => Badge::new("warn", self.t("Missed")),
            PeriodState::Succeeded => self.run_state(RunState::Succeeded),
            PeriodState::Resolved => self.run_state(RunState::Resolved),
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
