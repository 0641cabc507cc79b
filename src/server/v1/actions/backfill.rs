//! `POST /v1/tasks/{id}/backfill`: runs the undone due times, or periods, of a past range.

use std::ops::Range;

use axum::extract::State;

use crate::http::call::{timed_out, within, write};
use crate::http::input::Query;
use crate::http::search::offload_if_slow;
use crate::http::{ApiError, Json, Operation, WRITES, WithEtag};
use crate::v1::actions::{ACTIONS, Action, BODY_REQUIRED, PreparedAction};
use crate::v1::explain::attach_calendar;
use crate::v1::reads::{failed_read_error, read_task};
use crate::v1::writes::{bind_key_to_request, error_wording};
use crate::{ApiState, Shared};
use xcron_cluster::router::Failed;
use xcron_cluster::router::details::NEWEST;
use xcron_core::features::periods::notes;
use xcron_core::features::periods::request::to_backfill;
use xcron_core::features::repeats::{BackfillStep, PastRuns, repeated_business_day};
use xcron_core::intent::{Condition, Intent, Rejection, dues_to_backfill};
use xcron_core::task::{Definition, Outcome, TaskView};
use xcron_schedule::Day;
use xcron_types::json::{Timestamp, malformed, must_be};
use xcron_types::limits::REPLAYS_MAX;
use xcron_types::problem::Code;
use xcron_types::tasks::{BackfillRequest, BackfillResponse, DateOrTime, WriteQuery};

/// The number of outcomes in one read of a task's history.
const OUTCOMES_PER_READ: usize = 500;
const NO_PERIOD_TO_BACKFILL: &str =
    "A backfill runs only failed and missed periods, and none that a restore or an import has put in doubt.";

pub(super) static BACKFILL: Operation = Operation {
    id: "backfill",
    summary: "Backfill past runs",
    description: "Runs the scheduled times in the range that are known to be undone. An open failure keeps its `webhook-id`. If \
                  the range has more than one request can queue, continue from `next_from`. A task with `period` runs only the \
                  failed and missed periods that begin in the range.",
    problems: &[WRITES, ACTIONS, &[Code::PeriodConflict]],
    examples: &[r#"{"from":"2026-02-01T00:00:00Z","to":"2026-02-02T00:00:00Z"}"#],
    ..Operation::post("/v1/tasks/{id}/backfill")
};

pub(super) async fn backfill(
    State(api): Shared,
    Query(query): Query<WriteQuery>,
    Action(action, request): Action<BackfillRequest, BODY_REQUIRED>,
) -> Result<WithEtag<Json<BackfillResponse>>, ApiError> {
    let range_error = || Err(must_be("from", "before `to`").into());
    // Two timestamps can be compared before the task is read.
    if matches!((request.from, request.to), (DateOrTime::Time(from), DateOrTime::Time(to)) if from >= to) {
        return range_error();
    }

    let id = action.task.clone();
    let mut view = read_task(&api, action.timeout, id.clone()).await?;
    let definition = &mut view.task.definition;
    if !definition.schedule.is_periodic() {
        let message = "only a recurring task can be backfilled; use POST /v1/tasks/{id}/run to run a timer again";
        return Err(ApiError::new(Code::BadSchedule, message));
    }

    // A plain date needs the task's time zone, so its order can be checked only now.
    let range_ms = instant_ms(request.from, definition)..instant_ms(request.to, definition);
    if range_ms.is_empty() {
        return range_error();
    }
    // The stored task only names its calendar. Load the calendar's dates, because they affect the due times.
    attach_calendar(&api, action.timeout, id.namespace(), &mut definition.bounds).await?;

    let mut response = BackfillResponse::default();
    id.id().clone_into(&mut response.id);
    response.revision = view.state.revision;

    let has_period = view.state.ledger.is_some();
    let backfill = Backfill {
        api: &api,
        action,
        view,
        repeats_all: request.again,
        is_dry_run: query.dry_run == Some(true),
    };
    if has_period {
        backfill.run_periods(range_ms, &mut response).await?;
    } else {
        backfill.run_due_times(range_ms, &mut response).await?;
    }
    Ok(WithEtag(response.revision, Json(response)))
}

struct Backfill<'a> {
    api: &'a ApiState,
    action: PreparedAction,
    view: TaskView,
    repeats_all: bool,
    is_dry_run: bool,
}

impl Backfill<'_> {
    /// Queues the failed and missed periods in `range_ms`.
    async fn run_periods(self, range_ms: Range<u64>, response: &mut BackfillResponse) -> Result<(), ApiError> {
        if self.repeats_all {
            let message = "`again` cannot repeat a range of periods: run each period by its label, with `again`";
            return Err(malformed(message).into());
        }

        let wording = self.action.error_wording_with_retry_warning("backfilled");
        let periods = to_backfill(&self.view.task, &self.view.state, range_ms.clone());
        let periods = periods.map_err(|rejection| wording.error(Failed::Rejected(rejection)))?;

        if periods.is_empty() {
            response.notes.push(NO_PERIOD_TO_BACKFILL.to_owned());
        } else if !self.is_dry_run {
            let writing = self.action.write(self.api, "backfill", intent_for(range_ms), wording);
            response.revision = writing.await?.revision;
        }
        response.fires = periods.len();
        response.periods = Some(periods);
        Ok(())
    }

    /// Handles the first `REPLAYS_MAX` due times in `range_ms`, with at most one write for each.
    async fn run_due_times(self, range_ms: Range<u64>, response: &mut BackfillResponse) -> Result<(), ApiError> {
        let mut dues_ms = self.past_due_times(range_ms).await?;
        response.next_from = dues_ms.get(REPLAYS_MAX).copied().map(Timestamp::from_millis);
        dues_ms.truncate(REPLAYS_MAX);
        let (Some(&first_ms), Some(&last_ms)) = (dues_ms.first(), dues_ms.last()) else {
            return Ok(());
        };

        if self.repeats_all {
            if let Some(due_ms) = repeated_business_day(&self.view.task.definition, &dues_ms) {
                let due = Timestamp::from_millis(due_ms);
                return Err(malformed(format!(
                    "the calendar has changed, so the run at {due} would name the same business day as the one before it: \
                     backfill the times before it and after it separately"
                ))
                .into());
            }

            response.fires = dues_ms.len();
            if !self.is_dry_run {
                let wording = self.action.error_wording_with_retry_warning("backfilled");
                let intent = intent_for(first_ms..last_ms + 1);
                response.revision = self.action.write(self.api, "backfill", intent, wording).await?.revision;
            }
            return Ok(());
        }

        let timeout = self.action.timeout;
        let history = within(timeout, self.read_history(first_ms)).await;
        let history = history.ok_or_else(|| timed_out(timeout, "could not read the history", "retry"))??;
        let past = PastRuns {
            task: &self.view.task,
            state: &self.view.state,
            history: &history,
        };
        let steps = past.plan_backfill(&dues_ms);
        self.require_room(&steps)?;

        let plan: Vec<_> = dues_ms.into_iter().zip(steps).collect();
        for stretch in plan.chunk_by(|(_, step), (_, next)| step == next) {
            let (due_ms, _) = stretch[0];
            match self.execute(stretch, response).await {
                // The failure has closed since it was read, or newer ones have displaced it. The next request finds out.
                Err(error) if error.code == Code::NotFailed && due_ms > first_ms => {
                    response.next_from = Some(Timestamp::from_millis(due_ms));
                    break;
                }
                Err(error) if error.code == Code::NotFailed => return Err(self.busy()),
                result => result?,
            }
        }
        Ok(())
    }

    /// Up to one more than `REPLAYS_MAX` of the due times in `range_ms` that the schedule has left behind.
    async fn past_due_times(&self, range_ms: Range<u64>) -> Result<Vec<u64>, ApiError> {
        let TaskView { task, state } = &self.view;

        // Unless the task is paused, the schedule will still run its next due time, however late it is.
        let next_due_ms = state.next_due_ms.filter(|_| state.pause.is_none());
        let to_ms = range_ms.end.min(self.api.clock.wall_ms());
        let to_ms = to_ms.min(next_due_ms.unwrap_or(u64::MAX));

        let task = task.clone();
        let search = move || {
            dues_to_backfill(&task, range_ms.start, to_ms).map_err(|error| ApiError::new(Code::BadSchedule, error))
        };
        offload_if_slow(self.api, self.action.task.namespace(), search).await
    }

    /// Reads the task's outcomes, newest first, at least back to `since_ms`. The task's `history` bounds their number.
    async fn read_history(&self, since_ms: u64) -> Result<Vec<Outcome>, ApiError> {
        let mut outcomes: Vec<Outcome> = Vec::new();
        let mut next = Some(NEWEST);
        while let Some(before) = next
            && outcomes.last().is_none_or(|oldest| oldest.at_ms >= since_ms)
        {
            let reading = self
                .api
                .tasks
                .fires(self.action.task.clone(), before, OUTCOMES_PER_READ);
            let page = reading.await.map_err(failed_read_error)?;
            outcomes.extend(page.fires.iter().map(|ended| ended.outcome));
            next = page.next;
        }
        Ok(outcomes)
    }

    /// Refuses the whole request if the task has no room for its runs, so that its response does not omit some of them.
    fn require_room(&self, steps: &[BackfillStep]) -> Result<(), ApiError> {
        let starts_run = |step: &&BackfillStep| matches!(step, BackfillStep::Run | BackfillStep::Retry(_));
        let waiting = self.view.state.replays();
        if self.is_dry_run || waiting + steps.iter().filter(starts_run).count() <= REPLAYS_MAX {
            return Ok(());
        }

        Err(self.busy())
    }

    /// The refusal after which a client repeats its request.
    fn busy(&self) -> ApiError {
        let waiting = u32::try_from(self.view.state.replays()).unwrap_or(u32::MAX);
        error_wording("backfilled").error(Failed::Rejected(Rejection::Busy { waiting }))
    }

    /// Executes the step that the consecutive due times of `stretch` share, and counts them in `response`.
    async fn execute(&self, stretch: &[(u64, BackfillStep)], response: &mut BackfillResponse) -> Result<(), ApiError> {
        let (first_ms, step) = stretch[0];
        let range_ms = first_ms..stretch[stretch.len() - 1].0 + 1;

        let intent = match step {
            BackfillStep::Run => intent_for(range_ms.clone()),
            BackfillStep::Retry(run) => Intent::Redrive(run),
            BackfillStep::LeaveDone => {
                response.done += stretch.len();
                return Ok(());
            }
            BackfillStep::LeaveInDoubt => {
                let dues = stretch.iter().map(|(due_ms, _)| Timestamp::from_millis(*due_ms));
                response.in_doubt.extend(dues);
                return Ok(());
            }
        };

        if !self.is_dry_run {
            let (key, id) = (self.key_for(&range_ms), self.action.task.clone());
            let wording = error_wording("backfilled");
            match write(self.api, self.action.timeout, key, id, intent, &wording).await {
                Ok(written) => response.revision = written.revision,
                // Another run does the failure's work.
                Err(error) if error.code == Code::Covered => {
                    response.done += stretch.len();
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        response.fires += stretch.len();
        Ok(())
    }

    /// The idempotency key of the write for `range_ms`. Concurrent backfills that have read the same state share it, so
    /// the leader applies only one of them.
    fn key_for(&self, range_ms: &Range<u64>) -> Option<u128> {
        let TaskView { task, state } = &self.view;
        let subject = format!("{} {range_ms:?}", task.created_ms);
        bind_key_to_request(
            Some(state.manual_fires.into()),
            "backfill",
            Condition::None,
            subject.as_bytes(),
        )
    }
}

fn intent_for(range_ms: Range<u64>) -> Intent {
    Intent::Backfill {
        from_ms: range_ms.start,
        to_ms: range_ms.end,
    }
}

/// Converts one end of a backfill's range to an instant. A date stands for its midnight in the task's time zone.
fn instant_ms(bound: DateOrTime, definition: &Definition) -> u64 {
    const DAY_MS: u64 = 86_400_000;

    match bound {
        DateOrTime::Time(time) => time.as_millis(),
        DateOrTime::Date(date) => {
            let days_since_epoch = Day::of(date.0).0.max(0).unsigned_abs();
            notes::clock_of(definition).map_or(0, |clock| clock.instant_ms(days_since_epoch * DAY_MS))
        }
    }
}
