//! The periods section of a task's page: the unfinished periods, and a month's grid for the task and for the tasks
//! connected to it through `needs` (its pipeline).

use futures_util::future::try_join_all;
use jiff::civil::Date;
use jiff::{Span, ToSpan};

use crate::arg::Arg;
use crate::error::PageError;
use crate::status::Badge;
use crate::visit::Visit;
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus, PeriodUnit};
use xcron_types::v1::TaskInfo;

/// Maximum number of tasks that are fetched to find those connected through `needs`.
const TASKS_READ: usize = 250;
const PIPELINE_ROWS: usize = 16;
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
    pub(crate) async fn read(v: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let mut query = PeriodQuery::default();
        query.state = vec![
            PeriodState::Waiting,
            PeriodState::Running,
            PeriodState::Failed,
            PeriodState::Missed,
        ];
        let mut unclosed = v
            .scoped(v.api.list_periods(&task.id, &query))
            .page_size(1_000)
            .await?
            .periods;
        unclosed.reverse();
        unclosed.sort_by_key(|period| !period.is_open());
        let date = |label: &str| label.parse().or_else(|_| format!("{label}-01").parse::<Date>()).ok();
        let chosen = v
            .fields
            .given("month")
            .or(unclosed.first().map(|oldest| oldest.period.as_str()))
            .and_then(date);
        let month = chosen
            .unwrap_or_else(|| v.times.today().saturating_sub(1.day()))
            .first_of_month();
        let rows = pipeline(v, task)
            .await?
            .into_iter()
            .filter_map(|task| Some((task.id, task.definition.period?.unit.into())))
            .map(async |(task, unit)| {
                let request = v
                    .scoped(v.api.list_periods(&task, &PeriodQuery::default()))
                    .page_size(31);
                Ok::<_, PageError>(PeriodRow {
                    list: request.page_token(&month.last_of_month().to_string()).await?,
                    task,
                    unit,
                })
            });
        Ok(Self {
            rows: try_join_all(rows).await?,
            unclosed,
            month,
        })
    }

    pub(crate) fn shifted(&self, months: i8) -> Date {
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
            .chunk_by(|one, next| row.label(*one) == row.label(*next))
            .map(|days| (days.len(), row.on(days[0])))
            .collect()
    }
}

impl PeriodRow {
    pub(crate) fn is_daily(&self) -> bool {
        matches!(self.unit, PeriodUnit::Day | PeriodUnit::BusinessDay)
    }

    fn label(&self, date: Date) -> String {
        date.strftime(["%F", "%F", "%G-W%V", "%Y-%m"][self.unit as usize])
            .to_string()
    }

    pub(crate) fn on(&self, date: impl Arg<Date>) -> Option<&PeriodStatus> {
        let label = self.label(date.value());
        self.list.periods.iter().find(|period| period.period == label)
    }
}

/// Returns the task and those connected to it through `needs` in either direction, with parents before their children.
async fn pipeline(v: &Visit, task: &TaskInfo) -> Result<Vec<TaskInfo>, PageError> {
    let list = v
        .scoped(v.api.tasks().list())
        .param("with_period", true)
        .page_size(TASKS_READ);
    let mut others = list.await?.tasks;
    others.retain(|other| other.id != task.id);
    let needs = |child: &TaskInfo, parent: &TaskInfo| {
        child
            .definition
            .needs
            .iter()
            .any(|needs| needs.tasks.contains(&parent.id))
    };
    let (mut found, mut sorted) = (vec![task.clone()], Vec::new());
    while found.len() < PIPELINE_ROWS
        && let Some(place) = found
            .iter()
            .find_map(|own| others.iter().position(|other| needs(own, other) || needs(other, own)))
    {
        found.push(others.remove(place));
    }
    found.sort_by(|one, other| one.id.cmp(&other.id));
    while !found.is_empty() {
        let place = found
            .iter()
            .position(|child| !found.iter().any(|parent| needs(child, parent)));
        sorted.push(found.remove(place.unwrap_or(0)));
    }
    Ok(sorted)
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
            (Some(id), PeriodState::Succeeded | PeriodState::Failed) => self.task(task, &format!("/runs/{id}")),
            _ => self.task(task, "") + "#periods",
        }
    }
}
