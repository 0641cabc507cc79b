//! `xcron task periods`, and the flags that define and run periods. A period is the hour, day, week or month that a
//! run processes.

use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Table, optional};
use crate::output::times::Times;
use crate::task::ids::validate_task_id;
use crate::task::paging::Items;
use crate::task::schedule::look_up_zone;
use crate::values::period_label;
use xcron_schedule::period::Unit;
use xcron_types::json::{Duration, Patch};
use xcron_types::language::Language;
use xcron_types::ledgers::RetiredLedger;
use xcron_types::periods::{PeriodQuery, PeriodState, PeriodStatus, RunPeriod};
use xcron_types::v1::{NeedsPatch, PeriodPolicyPatch, PeriodUnit};

#[derive(Debug, clap::Args)]
pub(super) struct PeriodFlags {
    /// Run once for each `hour`, `day`, `business_day`, `week` or `month`
    #[arg(long, value_name = "UNIT", value_parser = |unit: &str| unit.replace('-', "_").parse::<PeriodUnit>())]
    period: Option<PeriodUnit>,
    /// Which period a due time is for: -1 (the default) is the previous one, and 0 the current one
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true)]
    period_offset: Option<i32>,
    /// First period that is owed, such as 2027-03-02, 2027-W09, 2027-03 or 2027-03-02T13Z
    #[arg(long, value_name = "LABEL", value_parser = period_label)]
    first_period: Option<String>,
    /// How many periods one due time may start; older ones are missed [default: 31, or 744 hours]
    #[arg(long, value_name = "COUNT")]
    catch_up: Option<u16>,
    /// Make each period wait until all earlier ones are closed
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    in_order: Option<bool>,
    /// Comma-separated tasks that must close the dates of a period before it starts
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    needs: Option<Vec<String>>,
    /// Alert when a period has waited this long for them [default: 1h]
    #[arg(long, value_name = "DURATION")]
    needs_alert_after: Option<Duration>,
}

impl PeriodFlags {
    pub(super) fn period(&self) -> PeriodPolicyPatch {
        let mut period = PeriodPolicyPatch::default();
        period.unit = Patch::or_keep(self.period);
        period.offset = Patch::or_keep(self.period_offset);
        period.first = Patch::or_keep(self.first_period.clone());
        period.catch_up = Patch::or_keep(self.catch_up);
        period.in_order = Patch::or_keep(self.in_order);
        period
    }

    pub(super) fn needs(&self) -> NeedsPatch {
        let mut needs = NeedsPatch::default();
        needs.tasks = Patch::or_keep(self.needs.clone());
        needs.alert_after = Patch::or_keep(self.needs_alert_after);
        needs
    }
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("work").args(["period", "body"])))]
pub(super) struct RunFlags {
    /// JSON that only this run and its retries send; the task and its periods stay as they are. @FILE reads it from a file
    #[arg(long, value_name = "JSON|@FILE", conflicts_with_all = ["labels", "prefix", "status", "health", "again", "early", "ignore_needs"])]
    body: Option<String>,
    /// For a task with periods: the one to run, such as 2027-03-02 [default: the oldest open one]
    #[arg(long, value_name = "LABEL", value_parser = period_label, conflicts_with_all = ["labels", "prefix", "status", "health"])]
    period: Option<String>,
    /// Do the work of a closed period once more, under a new webhook-id
    #[arg(long, requires_all = ["period", "note"])]
    again: bool,
    /// Run a period that is not due yet; its due time then leaves it out
    #[arg(long, requires = "period")]
    early: bool,
    /// Do not wait for the tasks that it needs
    #[arg(long, requires_all = ["period", "note"])]
    ignore_needs: bool,
    /// Why, with --period or --body: for the list of periods or the history, and the audit log
    #[arg(long, requires = "work")]
    note: Option<String>,
}

impl RunFlags {
    /// The request to run a specific period or body. `None` without either.
    pub(super) fn request(self) -> anyhow::Result<Option<RunPeriod>> {
        if self.period.is_none() && self.body.is_none() {
            return Ok(None);
        }

        let mut run = RunPeriod::default();
        run.period = self.period;
        run.body = Patch::or_keep(self.body.as_deref().map(super::body::read).transpose()?);
        run.note = self.note;
        run.again = Some(self.again);
        run.early = Some(self.early);
        run.ignore_needs = Some(self.ignore_needs);
        Ok(Some(run))
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Periods {
    /// Task id
    id: String,
    /// Comma-separated states to list: `waiting`, `running`, `failed`, `missed`, `succeeded`, `resolved`
    #[arg(long, value_delimiter = ',')]
    state: Vec<PeriodState>,
    /// Start at this period or date instead of the newest
    #[arg(long, value_name = "LABEL", value_parser = period_label)]
    until: Option<String>,
    /// Maximum number of periods to list
    #[arg(long, default_value_t = 31, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

const PERIODS: Table<PeriodStatus> = Table {
    columns: &[
        Column::id("period", |period| period.period.clone()),
        Column::text("state", |period| period.state.to_string()),
        Column::lines("details", |period, times| vec![details(period, times)]),
        Column::time("ended", |period: &PeriodStatus| optional(period.ended_at)).wide(),
        Column::id("webhook-id", |period: &PeriodStatus| optional(period.fire_id.as_ref())).wide(),
    ],
    id: |period| period.period.clone(),
    if_empty: "no periods: 'xcron task explain' shows the next run",
};

/// Like [`PERIODS`], with each hour's start, because its label is in UTC.
const HOURS: Table<PeriodStatus> = Table {
    columns: &[
        Column::id("period", |period| period.period.clone()),
        Column::time("start", |period: &PeriodStatus| optional(period.start)),
        Column::text("state", |period| period.state.to_string()),
        Column::lines("details", |period, times| vec![details(period, times)]),
        Column::time("ended", |period: &PeriodStatus| optional(period.ended_at)).wide(),
        Column::id("webhook-id", |period: &PeriodStatus| optional(period.fire_id.as_ref())).wide(),
    ],
    ..PERIODS
};

/// Explains on one line why a period (the day, week or month that a run processes) is in its state.
pub(super) fn details(period: &PeriodStatus, times: &Times) -> String {
    let mut parts = Vec::new();
    if let Some(wait) = &period.waits_for {
        // The caller prints the state first, so this reads as "waiting for ...".
        parts.push(format!("for {}", wait.phrase(Language::English)));
    }
    parts.extend(period.reason.clone());
    if let Some(retry_at) = period.retry_at {
        parts.push(format!("next attempt at {}", times.format(retry_at)));
    }
    if period.in_doubt {
        parts.push("may have done its work".to_owned());
    }
    if !period.note.is_empty() {
        parts.push(format!("note: {}", period.note));
    }

    parts.join("; ")
}

impl Periods {
    /// `xcron task periods`: lists the days, weeks or months that a task processes, newest first. Adds a note if
    /// the task has more open (unfinished) periods than were listed.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut query = PeriodQuery::default();
        query.state = self.state;
        // This list takes a period, such as `2027-03-02`, as its page token, and goes back in time from there.
        query.page_token = self.until;

        // Each page states how many open periods the whole task has.
        let mut open_total = 0;
        let request = api.sdk().list_periods(id, &query);
        let mut periods = Items::read_with(request, "periods", self.limit, |page| open_total = page.open).await?;

        // Show times in the task's time zone.
        let zone = look_up_zone(api, show, id).await;
        for row in &mut periods.rows {
            row.zone.clone_from(&zone);
        }
        let newest = periods.rows.first();
        let has_hours = newest.is_some_and(|row| Unit::Hour.parse(&row.value.period).is_ok());
        periods.print(show, if has_hours { &HOURS } else { &PERIODS })?;

        let open_listed = periods.rows.iter().filter(|row| row.value.is_open()).count();
        let unlisted = open_total.saturating_sub(open_listed as u64);
        let is_filtered_by_state = !query.state.is_empty();
        if unlisted > 0 && !is_filtered_by_state {
            crate::complain(&format!(
                "note: further open periods: {unlisted}; --state failed,missed lists them"
            ));
        }
        Ok(())
    }
}

const LEDGERS: Table<RetiredLedger> = Table {
    columns: &[
        Column::id("task", |retired| retired.id.clone()),
        Column::text("namespace", |retired| retired.namespace.clone()),
        Column::text("first", |retired| retired.content.ledger.first.clone()),
        Column::text("next", |retired| retired.content.ledger.next.clone()),
        Column::text("unfinished", |retired| retired.unfinished.to_string()),
    ],
    id: |retired| retired.id.clone(),
    if_empty: "no retired ledgers",
};

pub(super) async fn list_ledgers(api: &Api, show: Show, limit: u32) -> anyhow::Result<()> {
    Items::read(api.sdk().list_ledgers(), "ledgers", limit)
        .await?
        .print(show, &LEDGERS)
}

/// Prints a note with the periods (the days, weeks or months to process) that a deleted task has left unfinished.
/// Errors from listing them are ignored, because that request fails for every task that has no `period` setting.
pub(super) async fn print_unfinished_periods(api: &Api, id: &str) {
    const LABELS_SHOWN_MAX: usize = 8;

    // xcron keeps the periods of a deleted task. None is `Running`, because the deletion has cancelled their runs.
    let mut query = PeriodQuery::default();
    query.state = vec![PeriodState::Waiting, PeriodState::Failed, PeriodState::Missed];
    let Ok(page) = api
        .auxiliary_client()
        .list_periods(id, &query)
        .page_size(LABELS_SHOWN_MAX)
        .await
    else {
        return;
    };

    let mut labels: Vec<_> = page.periods.into_iter().map(|period| period.period).collect();
    if page.next_page_token.is_some() {
        labels.push("...".to_owned());
    }

    if !labels.is_empty() {
        crate::complain(&format!(
            "note: these periods stay unfinished until 'xcron task resolve {id} --period LABEL' closes them: {}",
            labels.join(", ")
        ));
    }
}
