//! `/tasks/{id}`: one task, with its health, its history, a month of its runs, and its actions.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use futures_util::TryFutureExt;
use futures_util::future::try_join3;
use url::Url;

use crate::arg::Arg;
use crate::definition::DefinitionText;
use crate::error::PageError;
use crate::failed;
use crate::fields::with_parameter;
use crate::format::{excerpt, grouped, lines, percent, title_of};
use crate::frame::redirect;
use crate::language::Locale;
use crate::list::List;
use crate::month::{Month, WEEK, weeks};
use crate::periods::{Periods, UNCLOSED_ROWS};
use crate::recent_runs::RecentRuns;
use crate::revisions;
use crate::run_times::RunDuration;
use crate::status::{is_run, is_scheduled_again, runs_of, tone};
use crate::times::{Times, zone_of};
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::explain::ExplainQuery;
use xcron_types::failures::ResolveRequest;
use xcron_types::fires::{Attempt, Fire, FireInProgress, FirePage, ReportedStatus};
use xcron_types::job_output::CUT_MARK;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::periods::RunPeriod;
use xcron_types::revisions::RevisionList;
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;
use xcron_types::v1::{Delivery, Explanation, Fired, Outcome, PauseRequest, TaskInfo, TaskStatus, Trigger};

const HISTORY_ROWS: usize = 10;
const OPEN_FAILURE_ROWS: usize = 5;
/// A task whose runs are less than this far apart is a poller, whose days all look alike.
const POLL_INTERVAL_MS: u64 = 3_600_000;

#[derive(Template)]
#[template(path = "task.html")]
struct TaskDetails<'a> {
    v: &'a Visit,
    times: Times,
    definition: DefinitionText,
    task: TaskInfo,
    periods: Option<Periods>,
    /// The response of the API's `explain` route for the task. `None` if that or another request failed with a server
    /// error, as when the task's Raft group has no leader, so that the page shows a possibly stale copy of the task.
    explanation: Option<Explanation>,
    in_progress: Vec<FireInProgress>,
    fires: List<Fire>,
    /// The open failures, oldest first.
    open: Vec<Outcome>,
    recent: RecentRuns,
    /// The month view of the task's runs. Only recurring tasks other than pollers have one, and it is left out if the page shows the
    /// task's periods (the days, weeks or months that its runs process) instead.
    month: Option<Month>,
    /// `None` if they could not be read.
    revisions: Option<RevisionList>,
    /// The name of the task's flow or target, if a pause of that holds the task's runs.
    paused_flow: Option<String>,
}

impl<'a> TaskDetails<'a> {
    /// A page with only the task itself.
    fn new(visit: &'a Visit, task: TaskInfo) -> Self {
        Self {
            v: visit,
            times: visit.times.of(&task.definition.schedule),
            definition: DefinitionText::of_task(&task),
            task,
            periods: None,
            explanation: None,
            in_progress: Vec::new(),
            fires: List::default(),
            open: Vec::new(),
            recent: RecentRuns::default(),
            month: None,
            revisions: None,
            paused_flow: None,
        }
    }

    /// Loads the page's overview of past runs, and the task's open (unresolved) failures.
    ///
    /// The overview lists the task's periods: the days, weeks or months that its runs process. Without such a list, a
    /// task on a repeating schedule gets a view of one month's runs. If only the overview fails, the page is still
    /// shown, with the error.
    async fn load_sections(&mut self) -> Result<(), PageError> {
        let visit = self.v;
        let schedule = &self.task.definition.schedule;

        if self.task.definition.period.is_some() {
            match Box::pin(Periods::read(visit, &self.task)).await {
                Ok(periods) => self.periods = Some(periods),
                Err(error) => visit.set_page_error(error),
            }
        }

        // The browser's background refresh does not replace the month view, so a refresh need not load it.
        let runs_repeatedly_by_itself = schedule.is_recurring() && !schedule.manual;
        let is_asked_for = visit.fields.given("day").is_some() || visit.fields.given("month").is_some();
        let wants_month = runs_repeatedly_by_itself && (is_asked_for || !self.is_poller());
        if self.periods.is_none() && wants_month && !visit.is_refresh {
            match Month::read(visit, &self.task).await {
                Ok(month) => self.month = Some(month),
                Err(error) => visit.set_page_error(error),
            }
        }

        if schedule.is_recurring() {
            self.recent = RecentRuns::read(visit, &self.task).await?;
        }
        self.revisions = revisions::read(visit, &self.task).await;
        self.paused_flow = self.find_paused_flow().await;
        self.open = failed::open_failures_of(visit, &visit.id).await?;
        if self.periods.is_some() {
            // The list of periods has all other failures.
            self.open.retain(|failure| failure.period.is_none());
        }
        Ok(())
    }

    /// The task's flow or its target, whichever is paused. The explanation also names a pause, so an error is left out.
    async fn find_paused_flow(&self) -> Option<String> {
        let flow = self.task.definition.flow.as_ref().map(ToString::to_string);
        for name in flow.into_iter().chain(self.target()) {
            let response = self.v.in_namespace(self.v.api.get_flow(&name)).await;
            if response.is_ok_and(|flow| flow.paused.is_some()) {
                return Some(name);
            }
        }
        None
    }

    /// The scheme, host and port of the callback.
    fn target(&self) -> Option<String> {
        let url = Url::parse(&self.task.definition.callback.url).ok()?;
        Some(url.origin().ascii_serialization())
    }

    /// The time in a timer's schedule, if its run has since been moved to another time.
    fn moved_from(&self) -> Option<Timestamp> {
        let original = self.task.definition.schedule.at?.timestamp()?;
        let due_at = self.task.next_due_at?;
        (due_at != original).then_some(original)
    }

    /// Whether the task runs all day at short intervals. One with a calendar does not count, because its days differ.
    fn is_poller(&self) -> bool {
        let schedule = &self.task.definition.schedule;
        if schedule.calendar.is_some() {
            return false;
        }
        if let Some(interval) = schedule.every {
            return interval
                .duration()
                .is_some_and(|length| length.as_millis() < POLL_INTERVAL_MS);
        }

        let next_runs = self
            .explanation
            .as_ref()
            .map_or(&[][..], |explanation| &explanation.next);
        let mut pairs = next_runs.windows(2);
        next_runs.len() > 2
            && pairs.all(|pair| pair[1].at.as_millis().abs_diff(pair[0].at.as_millis()) < POLL_INTERVAL_MS)
    }

    /// Whether it is known that no run is unfinished. Only then is "Run now" the main button, because it adds a run.
    fn is_idle(&self) -> bool {
        let task = &self.task;
        let has_open_run = !self.in_progress.is_empty() || !task.queued.is_empty() || task.unfinished.overdue > 0;
        self.explanation.is_some() && !has_open_run && self.open.is_empty()
    }

    /// Whether a retry of this open failure could repeat work that is done. The run's page warns of that.
    fn needs_review(&self, failure: &Outcome) -> bool {
        failure.in_doubt || (failure.sent && self.task.definition.delivery == Some(Delivery::AtMostOnce))
    }

    fn scheduled_runs_so_far(&self) -> u64 {
        let counts = self.task.counts;
        counts.delivered + counts.failed + counts.skipped
    }

    /// The number of open failures that the banner has no row for.
    fn unlisted_failures(&self) -> u64 {
        let unlisted = self.open.iter().rev().skip(OPEN_FAILURE_ROWS);
        unlisted.map(|failure| failure.dues).sum()
    }

    /// The latest run and its last attempt, if that run has failed.
    fn failure(&self) -> Option<(&Fire, &Attempt)> {
        if self.v.fields.given("page_token").is_some() {
            return None;
        }

        let mut history = self.fires.entries.iter();
        let latest = history.find(|fire| is_run(&fire.outcome))?;
        if latest.outcome.verdict != Verdict::Failed || latest.outcome.run_state().is_settled() {
            return None;
        }
        Some((latest, latest.log.last()?))
    }

    /// The link to the page of the callback's target. `None` if the task's runs are filed under a named flow instead.
    fn target_page(&self) -> Option<String> {
        if self.task.definition.flow.is_some() {
            return None;
        }
        let path = with_parameter("/flows/target", "target", &self.target()?);
        Some(self.v.link_to(path))
    }

    fn takes_own_body(&self) -> bool {
        let definition = &self.task.definition;
        definition.schedule.is_recurring() && definition.callback.body.is_some()
    }

    fn has_waiting_run(&self) -> bool {
        self.in_progress.iter().any(failed::is_waiting)
    }

    fn has_unfilled_placeholder(&self) -> bool {
        self.task.definition.callback.template.is_none() && self.definition.as_str().contains("{{due")
    }

    /// Formats `at` as a time of day in the task's own time zone. `None` if the task has no zone, or its offset equals
    /// the viewer's.
    fn at_home(&self, at: impl Arg<Timestamp>) -> Option<String> {
        let at = at.value();
        let schedule = &self.task.definition.schedule;
        let task_times = self.times.in_zone(zone_of(schedule));

        let has_same_offset = task_times.zoned(at).offset() == self.times.zoned(at).offset();
        if has_same_offset || schedule.timezone.is_none() {
            return None;
        }
        Some(format!("{} {}", task_times.clock(at), task_times.zone_name()))
    }
}

fn quote(log: &[Attempt]) -> String {
    excerpt(log.last().map_or_default(Attempt::summary))
}

/// The path of the navigation section that lists this task.
pub(crate) fn section_of(task: &TaskInfo) -> &'static str {
    if task.definition.schedule.is_recurring() {
        "/schedules"
    } else {
        "/timers"
    }
}

/// Shows a task with its recent runs, and the API's explanation of its state.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let Locale(language) = visit.locale;
    let query = ExplainQuery {
        language: Some(language.into()),
        due: visit.instant("due")?,
    };
    // `describe` asks for the schedule in words, in the visitor's language.
    let task_request = visit
        .in_namespace(visit.api.tasks().get(&visit.id))
        .param("describe", visit.locale.tag());
    let explain_request = visit.in_namespace(visit.api.explain_task(&visit.id, &query));
    let responses = try_join3(
        task_request.clone().into_future().err_into::<PageError>(),
        explain_request.into_future().err_into(),
        read_history(&visit),
    );

    let page = match responses.await {
        Ok((task, explanation, mut history)) => {
            let mut page = TaskDetails::new(&visit, task);
            page.explanation = Some(explanation);
            page.in_progress = std::mem::take(&mut history.in_progress);
            history
                .fires
                .retain(|fire| !is_scheduled_again(&fire.outcome, &page.task));
            // The API calls a run a "fire". These are the finished ones.
            page.fires = List::of(history);
            page.load_sections().await?;
            page
        }
        Err(error) if error.status.is_server_error() => {
            // The task's Raft group may have no leader. Show a possibly stale copy of the task, without its runs.
            // If that fails too, report the original error.
            let stale_task = task_request.param("consistency", "stale").await.map_err(|_| error)?;
            TaskDetails::new(&visit, stale_task)
        }
        Err(error) if error.status == StatusCode::NOT_FOUND => {
            // If the task is known to have been deleted, say so instead of a plain 404.
            let notice = load_deletion_notice(&visit).await.ok_or(error)?;
            visit.set_page_error(notice);
            return Ok(visit.titled_error_page(&visit.t("This task was deleted")));
        }
        Err(error) => return Err(error),
    };

    Ok(visit.show_in_section(section_of(&page.task), title_of(&page.task), &page))
}

async fn read_history(visit: &Visit) -> Result<FirePage, PageError> {
    let mut request = visit
        .in_namespace(visit.api.list_fires(&visit.id))
        .page_size(HISTORY_ROWS);
    if let Some(token) = visit.fields.given("page_token") {
        request = request.page_token(token);
    }
    Ok(request.await?)
}

/// Builds the 404 message for a deleted task, which says when it was deleted and whether its callback was sent. `None`
/// if no deletion is known.
async fn load_deletion_notice(visit: &Visit) -> Option<PageError> {
    let deletion = visit.in_namespace(visit.api.get_deletion(&visit.id)).await.ok()?;
    let text = match deletion.fired {
        Some(Fired::No) => visit.t("Task {} was deleted at {}. The delete came first: its callback was not sent."),
        Some(Fired::Yes) => visit.t("Task {} was deleted at {}. Its callback came first: it had already been sent."),
        Some(Fired::Maybe) | None => visit.t("Task {} was deleted at {}. Its callback may have been sent before that."),
    };

    let detail = text.with(&visit.id).with(visit.times.absolute(deletion.deleted_at));
    Some(PageError::new(StatusCode::NOT_FOUND, detail))
}

/// Performs the action of the button that the visitor has clicked, on a task's page or in a task list. Then redirects
/// to a page with a success message.
pub(crate) async fn act(visit: Arc<Visit>) -> PageResult {
    let action = visit.fields.get("do");
    match action {
        "run" => send_action(&visit, visit.api.tasks().run(&visit.id)).await?,
        "run-body" => return run_with_body(&visit).await,
        "pause" => pause(&visit).await?,
        "resume" => send_action(&visit, visit.api.tasks().resume(&visit.id)).await?,
        "skip-next" => send_action(&visit, visit.api.tasks().skip_next(&visit.id)).await?,
        "cancel-run" => cancel_run(&visit).await?,
        "resolve" => resolve_failed_run(&visit).await?,
        // This is the "Retry" button of a period (a day, week or month that the task processes).
        "retry" => rerun_period(&visit).await?,

        // These actions choose their own message or destination.
        "retry-run" => return retry_failed_run(&visit).await,
        "retry-waiting" => return retry_waiting(&visit).await,
        "resolve-period" => return resolve_period(&visit).await,
        "postpone" => return crate::postpone::submit(&visit).await,
        "rollback" => return revisions::roll_back(&visit).await,
        "delete" => return delete_task(&visit).await,
        _ => return Err(visit.unknown_action()),
    }

    Ok(visit.redirect_with_success(action, &visit.task_url(&visit.id)))
}

/// Sends an API request with the form's idempotency key, so that a double click acts only once. Does not decode the
/// response's body.
async fn send_action<T>(visit: &Visit, request: Request<T>) -> Result<(), PageError> {
    visit.with_idempotency_key(request).raw().await?;
    Ok(())
}

async fn run_with_body(visit: &Visit) -> PageResult {
    let body = visit.fields.get("body").parse::<RawJson>();
    let body = body.map_err(|error| PageError::bad_request(visit.t("Invalid JSON: {}").with(error)))?;

    let note = visit.fields.given("note");
    send_action(visit, visit.api.tasks().run_with_body(&visit.id, body, note)).await?;
    Ok(visit.redirect_with_success("run", &visit.task_url(&visit.id)))
}

async fn pause(visit: &Visit) -> Result<(), PageError> {
    let mut options = PauseRequest::default();
    options.until = visit.instant("until")?;
    options.note = visit.fields.given("note").map(str::to_owned);

    let request = visit.api.tasks().pause(&visit.id, &options);
    send_action(visit, request).await
}

/// Cancels the run that the form names.
async fn cancel_run(visit: &Visit) -> Result<(), PageError> {
    let request = visit.api.cancel_run(&visit.id, &visit.fields.parse()?);
    send_action(visit, request).await
}

/// Retries the open failure that the form names.
async fn retry_failed_run(visit: &Visit) -> PageResult {
    let request = failed::request_for_runs(&[(&visit.id, visit.fields.get("fire_id"))]);
    let response = visit.with_idempotency_key(visit.api.redrive(&request)).await?;
    failed::fail_if_refused(&response.refused)?;
    Ok(visit.redirect_with_success("retry", &visit.task_url(&visit.id)))
}

/// Closes the open failure that the form names, without running it again.
async fn resolve_failed_run(visit: &Visit) -> Result<(), PageError> {
    let runs = failed::request_for_runs(&[(&visit.id, visit.fields.get("fire_id"))]);
    let request = ResolveRequest::new(runs, visit.fields.get("note"));
    let response = visit.with_idempotency_key(visit.api.resolve_fires(&request)).await?;
    failed::fail_if_refused(&response.refused)
}

/// Runs the task again for the period (a day, week or month) that the form names.
async fn rerun_period(visit: &Visit) -> Result<(), PageError> {
    let mut run = RunPeriod::default();
    run.period = Some(visit.fields.get("period").to_owned());

    let request = visit.api.run_period(&visit.id, &run);
    send_action(visit, request).await
}

/// Closes the period (a day, week or month) that the form names, without running the task for it.
async fn resolve_period(visit: &Visit) -> PageResult {
    // Runs and periods share one confirmation form, so the period's label arrives in the field for a run's id.
    let period = visit.fields.get("fire_id");
    let request = visit.api.resolve_period(&visit.id, period, visit.fields.get("note"));
    visit.with_idempotency_key(request).await?;
    Ok(visit.redirect_with_success("resolve", &visit.task_url(&visit.id)))
}

async fn delete_task(visit: &Visit) -> PageResult {
    let deleted = visit.with_idempotency_key(visit.api.tasks().delete(&visit.id)).await?;
    let result = match deleted.fired {
        // That a recurring task has run before is no news.
        _ if visit.fields.given("recurring").is_some() => "delete",
        Some(Fired::No) => "delete-unsent",
        Some(Fired::Yes) => "delete-sent",
        Some(Fired::Maybe) | None => "delete-perhaps-sent",
    };
    Ok(visit.redirect_with_success(result, &visit.link_to("/tasks")))
}

/// Retries the task's waiting runs now, instead of at the time of their next attempt.
async fn retry_waiting(visit: &Visit) -> PageResult {
    let task_id = &visit.id;
    let runs = failed::runs_awaiting_retry(visit, task_id).await?;
    if runs.is_empty() {
        let message = visit.t("Nothing is waiting for a retry.");
        return Err(PageError::new(StatusCode::CONFLICT, message));
    }

    // If a retry could repeat work that is already done, retry nothing. Show that run's page, which warns of the risk.
    if let Some(run) = find_run_that_may_be_done(visit, &runs).await? {
        let run_page = visit.run_page(task_id, Some(&run.fire_id), run.due_at);
        return Ok(redirect(&run_page));
    }

    retry_oldest_first(visit, &runs).await?;
    Ok(visit.redirect_with_success("retry", &visit.task_url(task_id)))
}

/// Finds one of the task's waiting `runs` whose job went silent, and so may already have done its work.
async fn find_run_that_may_be_done<'r>(
    visit: &Visit,
    runs: &'r [FireInProgress],
) -> Result<Option<&'r FireInProgress>, PageError> {
    // Only the task records why each run is being retried.
    let task = visit.in_namespace(visit.api.tasks().get(&visit.id)).await?;
    let retry_reasons = &task.retrying;
    Ok(runs
        .iter()
        .find(|run| failed::may_have_done_its_work(run, retry_reasons)))
}

/// Asks the API to retry these runs of the task now, oldest first. Fails if it refuses any of them.
async fn retry_oldest_first(visit: &Visit, runs_newest_first: &[FireInProgress]) -> Result<(), PageError> {
    let task_and_run_ids: Vec<_> = runs_newest_first
        .iter()
        .rev()
        .map(|run| (visit.id.as_str(), run.fire_id.as_str()))
        .collect();
    let request = failed::request_for_runs(&task_and_run_ids);

    // "Redrive" is the API's word for a manual retry.
    let response = visit.with_idempotency_key(visit.api.redrive(&request)).await?;
    failed::fail_if_refused(&response.refused)
}
