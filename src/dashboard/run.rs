//! `/tasks/{id}/runs/{run}`: one run, with its attempts on a time axis. `{run}` is its `webhook-id`, or else its due time.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use futures_util::future::join;

use crate::error::PageError;
use crate::failed;
use crate::format::{elapsed, lines, offset, percent, share, short, title_of};
use crate::job_output::JobOutput;
use crate::list;
use crate::run_times::RunDuration;
use crate::status::Badge;
use crate::times::Times;
use crate::visit::{PageResult, Visit};
use xcron_types::fires::{Attempt, Fire, FireInProgress, FirePage, ReportedStatus};
use xcron_types::job_output::CUT_MARK;
use xcron_types::json::Timestamp;
use xcron_types::runs::{Run, RunFilter, RunStatus};
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;
use xcron_types::v1::{Delivery, FailureResolution, Outcome, RenderedRequest, RunState, TaskInfo, Trigger};

/// Page size for searching a task's history. `PAGES_MAX` such pages cover the largest history that a task can keep.
const PAGE_SIZE: usize = 250;
const PAGES_MAX: usize = 40;
/// How many of a task's latest entries in the list of all runs are searched for a run that has no history.
const LISTED_RUNS_SEARCHED: usize = 4 * PAGE_SIZE;
/// Maximum number of attempts shown; older ones are omitted. A run can exceed it through repeated manual retries.
const ATTEMPTS_SHOWN: usize = 20;

#[derive(Template)]
#[template(path = "run.html")]
struct RunPage<'a> {
    v: &'a Visit,
    times: Times,
    task: TaskInfo,
    due_at: Timestamp,
    trigger: Trigger,
    history: RunHistory,
    output: JobOutput,
    /// The run's callback request with its placeholders filled in. `None` without a template, or if the values are no
    /// longer known.
    request: Option<RenderedRequest>,
}

/// The reduced page for a run whose task or history is gone, built from its entry in the list of all runs.
#[derive(Template)]
#[template(path = "listed_run.html")]
struct ListedRun<'a> {
    v: &'a Visit,
    /// `None` if the list has dropped the run too, so that only its resolution is known.
    run: Option<Run>,
    resolution: Option<FailureResolution>,
}

/// Everything that a task's history has about one run. There can be several entries, because a manual retry keeps the
/// run's id.
#[derive(Default)]
struct RunHistory {
    /// Set while the run, or a manual retry of it, is in progress.
    open: Option<FireInProgress>,
    /// The outcome of the run's latest history entry.
    outcome: Option<Outcome>,
    /// The run's attempts, including those of manual retries, oldest first.
    attempts: Vec<Attempt>,
    /// The number of attempts, including those that are not on record or not shown.
    attempt_count: usize,
    /// The due time of the run's oldest entry. The retry of a period has a due time of its own.
    due_at: Option<Timestamp>,
    /// When the run's first attempt started. `None` if that attempt is no longer on record.
    started_at: Option<Timestamp>,
    /// The duration of the run's latest finished entry that has an attempt.
    duration: Option<RunDuration>,
    /// For each entry that ended together with its last job: when that job's attempt started, and when it ended.
    job_ends: Vec<(Timestamp, Timestamp)>,
}

/// Whether this is the run in the page's URL. A run without an attempt has no id, so its due time identifies it.
fn is_requested_run(visit: &Visit, fire_id: Option<&str>, due_at: Timestamp) -> bool {
    match fire_id {
        Some(id) => id == visit.run,
        None => due_at.as_millis().to_string() == visit.run,
    }
}

/// Loads the outcome and the latest attempts of the run in the page's URL.
async fn load_run_history(visit: &Visit) -> Result<RunHistory, PageError> {
    let mut history = search_task_history(visit).await?;

    // An unresolved failure is also stored separately, so it is found even after the task's history has dropped it.
    let mut open_failures = failed::open_failures_of(visit, &visit.id).await?.into_iter();
    if let Some(failure) = open_failures.find(|failure| failure.fire_id.as_ref() == Some(&visit.run)) {
        history.add_open_failure(visit, failure).await;
    }

    let surplus = history.attempts.len().saturating_sub(ATTEMPTS_SHOWN);
    history.attempts.drain(..surplus);
    Ok(history)
}

/// Collects the history entries of the run that the visitor has requested, reading the task's history newest first.
///
/// A run has one entry for each manual retry, and one for its original execution. That is the oldest, so the search
/// ends there.
async fn search_task_history(visit: &Visit) -> Result<RunHistory, PageError> {
    let mut search = HistorySearch {
        visit,
        found: RunHistory::default(),
        // Retries that ended before sending a request. They have no run id, and are matched to their run later.
        unsent_retries: Vec::new(),
    };
    let mut request = visit.in_namespace(visit.api.list_fires(&visit.id)).page_size(PAGE_SIZE);

    // `PAGES_MAX` pages cover the largest history that a task can keep.
    for _ in 0..PAGES_MAX {
        let response = request.send().await?;
        let state = search.scan_page(response.value);
        if state == SearchState::FoundOriginal {
            break;
        }

        let Some(next) = response.next else { break };
        request = next;
    }
    Ok(search.found)
}

/// A search of a task's history, newest first, for the run in the page's URL.
///
/// A run has one original entry, and a newer entry for each manual retry. So the search ends at the original.
struct HistorySearch<'a> {
    visit: &'a Visit,
    found: RunHistory,
    /// The manual retries seen so far that ended before their first attempt. They have no run id, so only the due time
    /// links them to their run.
    unsent_retries: Vec<Outcome>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchState {
    /// Older entries may still belong to the run.
    KeepSearching,
    /// The run's original entry is its oldest, so the search is complete.
    FoundOriginal,
}

impl HistorySearch<'_> {
    /// Adds the requested run's entries from one page of the task's history to `self.found`.
    ///
    /// The history lists the newest entry first. So the search meets the run's manual retries first, and is complete
    /// when it reaches the original run.
    fn scan_page(&mut self, page: FirePage) -> SearchState {
        // `visit.run` is the id of the run that the visitor has requested.
        let mut runs_in_progress = page.in_progress.into_iter();
        if let Some(run) = runs_in_progress.find(|run| run.fire_id == self.visit.run) {
            let is_original = !is_manual_retry(run.trigger);
            self.found.set_in_progress(run);
            if is_original {
                return SearchState::FoundOriginal;
            }
        }

        // The API calls a run a "fire". `page.fires` has the finished ones.
        for entry in page.fires {
            let state = self.scan_finished_entry(entry);
            if state == SearchState::FoundOriginal {
                return state;
            }
        }
        SearchState::KeepSearching
    }

    /// Adds a history entry to `self.found` if it belongs to the requested run. Entries must be passed newest first.
    fn scan_finished_entry(&mut self, entry: Fire) -> SearchState {
        // A retry that ended before sending a request has no run id, so set it aside until its run turns up.
        self.remember_if_unsent_retry(&entry.outcome);
        if !is_requested_run(self.visit, entry.outcome.fire_id.as_deref(), entry.outcome.due_at) {
            return SearchState::KeepSearching;
        }

        let was_manual_retry = is_manual_retry(entry.outcome.trigger);
        // If an unsent retry of this run was set aside, use that retry's outcome, because it is newer.
        let outcome = self.latest_outcome(entry.outcome.clone());
        self.found.outcome.get_or_insert(outcome);
        self.found.add_older_entry(entry);

        if was_manual_retry {
            SearchState::KeepSearching
        } else {
            SearchState::FoundOriginal
        }
    }

    /// Remembers a manual retry that ended before it sent a request. Such a retry has no run id, so
    /// [`Self::latest_outcome`] later matches it to its run by due time.
    fn remember_if_unsent_retry(&mut self, outcome: &Outcome) {
        if is_manual_retry(outcome.trigger) && outcome.fire_id.is_none() {
            self.unsent_retries.push(outcome.clone());
        }
    }

    /// Returns the outcome of a newer retry of the same run that ended before it sent a request, or else `outcome`.
    fn latest_outcome(&self, outcome: Outcome) -> Outcome {
        // A retry that sent nothing has no run id, so compare due times.
        let newer_retry = self.unsent_retries.iter().find(|retry| retry.due_at == outcome.due_at);
        newer_retry.cloned().unwrap_or(outcome)
    }
}

fn is_manual_retry(trigger: Trigger) -> bool {
    trigger == Trigger::Redrive
}

/// When attempt 1 started, if it is among `attempts`.
fn start_of_first(attempts: &[Attempt]) -> Option<Timestamp> {
    let first = attempts.first().filter(|attempt| attempt.attempt == 1)?;
    Some(first.started_at)
}

impl RunHistory {
    /// Records that the run is in progress, with its attempts so far.
    fn set_in_progress(&mut self, run: FireInProgress) {
        self.attempts.clone_from(&run.log);
        self.attempt_count = run.attempts.into();
        self.due_at = Some(run.due_at);
        self.started_at = start_of_first(&run.log);
        self.open = Some(run);
    }

    /// Completes the run's history from `failure`, the separate record that the server keeps of an unresolved failure.
    /// If the history has dropped the run, its attempts are fetched through the API client in `visit`.
    async fn add_open_failure(&mut self, visit: &Visit, failure: Outcome) {
        let is_too_old_to_retry = failed::is_summary_of_old_failures(&failure);
        let history_lacks_outcome = self.outcome.is_none();

        if is_too_old_to_retry {
            // Replace the history's outcome, because the page would otherwise offer a retry.
            self.outcome = Some(failure);
        } else if history_lacks_outcome {
            if self.attempts.is_empty() {
                self.attempts = attempts_of_open_failure(visit).await;
                self.attempt_count = failure.attempts.into();
            }
            self.outcome = Some(failure);
        }
    }

    /// Adds the attempts and times of an entry that is older than all entries so far.
    fn add_older_entry(&mut self, entry: Fire) {
        let outcome = &entry.outcome;
        self.attempt_count += usize::from(outcome.attempts);
        self.due_at = Some(outcome.due_at);
        self.started_at = start_of_first(&entry.log);
        self.duration = self.duration.or(RunDuration::of_fire(&entry));
        if let Some(last) = entry.log.last()
            && last.job_reason.as_ref() == Some(&outcome.reason)
        {
            self.job_ends.push((last.started_at, outcome.at));
        }
        self.attempts.splice(..0, entry.log);
    }

    fn is_running(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.status == RunStatus::Running)
    }
}

/// Reads the attempt that an open failure keeps after it has left the history. An error is shown on the page, which
/// stays usable for retrying or resolving the failure.
async fn attempts_of_open_failure(visit: &Visit) -> Vec<Attempt> {
    match visit
        .in_namespace(visit.api.list_fires(&visit.id))
        .param("open_failure", &visit.run)
        .await
    {
        Ok(page) => page.fires.into_iter().flat_map(|entry| entry.log).collect(),
        Err(error) => {
            visit.set_page_error(error.into());
            Vec::new()
        }
    }
}

/// Shows one run with its attempts. If its task or its history is gone, shows a reduced page instead.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let Some((task, history)) = load_task_and_history(&visit).await? else {
        return page_without_history(&visit).await;
    };

    // A manual retry can be in progress (`open`) although the run already has an outcome. The retry is newer.
    let (due_at, trigger) = match (&history.open, &history.outcome) {
        (Some(in_progress), _) => (in_progress.due_at, in_progress.trigger),
        (None, Some(finished)) => (finished.due_at, finished.trigger),
        // The task exists, but has no record of this run.
        (None, None) => return page_without_history(&visit).await,
    };

    let due_at = history.due_at.unwrap_or(due_at);

    // The run's HTTP request with its placeholders filled in, if the callback is a template.
    let request = load_rendered_request(&visit, &task).await;
    let output = match history.attempts.last() {
        Some(last_attempt) => JobOutput::read(&visit, last_attempt, history.is_running()).await,
        None => JobOutput::default(),
    };

    let title = visit.t("Run of {}").with(title_of(&task));
    let page = RunPage {
        v: &visit,
        times: visit.times.of(&task.definition.schedule),
        task,
        due_at,
        trigger,
        history,
        output,
        request,
    };
    Ok(visit.show_in_section("/runs", title, &page))
}

/// Loads the task and the run's history concurrently. Returns `None` if the API responds to either with 404.
async fn load_task_and_history(visit: &Visit) -> Result<Option<(TaskInfo, RunHistory)>, PageError> {
    let task_request = visit.in_namespace(visit.api.tasks().get(&visit.id));
    let (task, history) = join(task_request.into_future(), load_run_history(visit)).await;

    match (task.map_err(PageError::from), history) {
        (Ok(task), Ok(history)) => Ok(Some((task, history))),
        (Err(error), _) | (_, Err(error)) if error.status == StatusCode::NOT_FOUND => Ok(None),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

/// Fetches the run's callback request with its placeholders filled in. Returns `None` if that fails, or if the callback
/// is not a template and so is the same for every run.
async fn load_rendered_request(visit: &Visit, task: &TaskInfo) -> Option<RenderedRequest> {
    if task.definition.callback.template != Some(true) {
        return None;
    }
    let request = visit.in_namespace(visit.api.get_request(&visit.id, Some(&visit.run)));
    request.await.ok()
}

/// Shows a reduced page for a run whose task was deleted, or which the task's history has dropped. The data comes from
/// the list of all runs, which is stored apart from the tasks.
async fn page_without_history(visit: &Visit) -> PageResult {
    let filter = RunFilter {
        task: Some(visit.id.clone()),
        ..RunFilter::default()
    };
    let request = visit.in_namespace(visit.api.list_runs(&filter)).page_size(PAGE_SIZE);
    let listed = list::read_from_start(request, LISTED_RUNS_SEARCHED).await?;

    let mut runs = listed.entries.into_iter();
    let run = runs.find(|run| is_requested_run(visit, run.fire_id.as_deref(), run.due_at));
    let resolution = match &run {
        Some(run) => run.resolution.clone(),
        None => remembered_resolution(visit).await?,
    };
    if run.is_none() && resolution.is_none() {
        let detail = visit.t("This run is not in the history of task {}.").with(&visit.id);
        return Err(PageError::new(StatusCode::NOT_FOUND, detail));
    }

    let title = visit.t("Run of {}").with(&visit.id);
    Ok(visit.show_in_section(
        "/runs",
        title,
        &ListedRun {
            v: visit,
            run,
            resolution,
        },
    ))
}

/// How the run's failure was closed, if its task still knows that.
async fn remembered_resolution(visit: &Visit) -> Result<Option<FailureResolution>, PageError> {
    let request = visit.in_namespace(visit.api.list_fires(&visit.id));
    match request.param("open_failure", &visit.run).await.map_err(PageError::from) {
        Ok(page) => Ok(page.resolution),
        // The task is gone, or the URL has a due time instead of an id.
        Err(error) if matches!(error.status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) async fn retry(visit: Arc<Visit>) -> PageResult {
    let response = visit
        .with_idempotency_key(visit.api.redrive(&failed::request_for_runs(&[(&visit.id, &visit.run)])))
        .await?;
    failed::fail_if_refused(&response.refused)?;
    Ok(visit.redirect_with_success("retry", &visit.here_without(&[])))
}

impl RunPage<'_> {
    /// Whether a manual retry of this run is queued and has made no attempt yet.
    fn is_queued(&self) -> bool {
        if self.history.open.is_some() {
            return false;
        }
        let outcome = self.history.outcome.as_ref();
        outcome.is_some_and(|outcome| outcome.run_state() == RunState::Retrying)
    }

    /// The run's final outcome. `None` while the run is in progress or queued for a retry.
    fn outcome(&self) -> Option<&Outcome> {
        if self.history.open.is_some() || self.is_queued() {
            return None;
        }
        self.history.outcome.as_ref()
    }

    fn badge(&self) -> Badge {
        match (&self.history.open, self.outcome()) {
            (Some(open), _) => self.v.in_progress(open),
            (None, Some(outcome)) => self.v.outcome_state(outcome),
            (None, None) => self.v.run_state(RunState::Retrying),
        }
    }

    fn has_failed(&self) -> bool {
        self.outcome()
            .is_some_and(|outcome| outcome.verdict == Verdict::Failed && !outcome.run_state().is_settled())
    }

    /// Whether this run's long job was reported as succeeded more than once, meaning that its work was done twice.
    fn was_done_twice(&self) -> bool {
        let attempts = self.history.attempts.iter();
        let reports = attempts.flat_map(|attempt| attempt.report.iter().chain(&attempt.late_report));
        let successes = reports.filter(|report| report.status == ReportedStatus::Succeeded);
        successes.count() > 1
    }

    fn is_open(&self) -> bool {
        self.outcome().is_some_and(|outcome| outcome.open)
    }

    fn is_between_attempts(&self) -> bool {
        self.trigger != Trigger::Result && self.history.open.as_ref().is_some_and(|open| open.retry_at.is_some())
    }

    fn waits_in_doubt(&self) -> bool {
        self.history
            .open
            .as_ref()
            .is_some_and(|run| failed::may_have_done_its_work(run, &self.task.retrying))
    }

    fn can_retry(&self) -> bool {
        self.is_between_attempts()
            || (self.is_open() && !self.outcome().is_some_and(failed::is_summary_of_old_failures))
    }

    /// Whether an at-most-once run has already been sent, so that a retry could repeat the receiver's work.
    fn is_risky(&self) -> bool {
        self.task.definition.delivery == Some(Delivery::AtMostOnce)
            && self.outcome().is_some_and(|outcome| outcome.sent)
    }

    /// Whether the task's current callback is the one that this run sent, so that the page may show it. Runs in
    /// progress and retries always send the current one.
    fn has_request(&self) -> bool {
        self.trigger != Trigger::Result
            && self
                .outcome()
                .is_none_or(|outcome| outcome.revision == self.task.revision)
    }

    /// The JSON body that the run has sent, if [`Self::has_request`].
    fn body(&self) -> Option<String> {
        let own_body = self.outcome().and_then(|outcome| outcome.body.clone());
        own_body.or_else(|| self.task.definition.callback.body.as_ref().map(ToString::to_string))
    }

    fn is_running(&self, attempt: &Attempt) -> bool {
        let is_last = self.history.attempts.last() == Some(attempt);
        is_last && self.history.is_running()
    }

    /// The duration of an attempt, including the long job that it started, if any.
    fn took_ms(&self, attempt: &Attempt) -> u64 {
        let end = if self.is_running(attempt) {
            Some(self.times.now())
        } else {
            self.end_of_job(attempt)
        };
        let job_ms = end.map_or(0, |end| end.as_millis().saturating_sub(attempt.started_at.as_millis()));
        job_ms.max(attempt.took_ms)
    }

    /// [`Self::took_ms`] in words. It is a lower bound for a job that was given up without a final report, unless its
    /// run ended with it.
    fn took(&self, attempt: &Attempt) -> String {
        let was_given_up = matches!(attempt.job_reason.as_deref(), Some("heartbeat_lost" | "job_timeout"));
        let has_known_end = self
            .history
            .job_ends
            .iter()
            .any(|(started_at, _)| *started_at == attempt.started_at);
        let sign = if was_given_up && !has_known_end { "≥ " } else { "" };
        format!("{sign}{}", elapsed(self.took_ms(attempt)))
    }

    /// When the job that `attempt` started has ended, or else when it last reported.
    fn end_of_job(&self, attempt: &Attempt) -> Option<Timestamp> {
        let reported_at = attempt.report.as_ref().map(|report| report.at);
        let has_final_report = attempt
            .report
            .iter()
            .any(|report| report.status != ReportedStatus::Running);
        if has_final_report || attempt.job_reason.is_none() {
            return reported_at;
        }

        // A job that timed out or was cancelled has no final report. If no attempt followed, it ended with its run.
        let mut ends = self.history.job_ends.iter();
        let ended = ends.find(|(started_at, _)| *started_at == attempt.started_at);
        ended.map(|(_, ended_at)| *ended_at).or(reported_at)
    }

    /// The timeline's start and length in milliseconds, from the start of the first attempt to the end of the last.
    fn axis(&self) -> (u64, u64) {
        let attempts = self.history.attempts.iter();
        let start_ms = attempts
            .clone()
            .map(|attempt| attempt.started_at.as_millis())
            .min()
            .unwrap_or(0);
        let end_ms = attempts
            .map(|attempt| attempt.started_at.as_millis() + self.took_ms(attempt))
            .max();
        (start_ms, end_ms.unwrap_or(0) - start_ms)
    }

    fn duration(&self) -> Option<RunDuration> {
        match &self.history.open {
            Some(run) => RunDuration::until(&run.log, self.times.now()),
            None => self.history.duration,
        }
    }

    /// The number of the run's earliest attempts that the page does not show.
    fn omitted_attempts(&self) -> usize {
        self.history.attempt_count.saturating_sub(self.history.attempts.len())
    }

    /// An attempt's offset and width on the timeline, as percentages. The width is at least 1%, to keep it visible.
    fn extent(&self, attempt: &Attempt) -> (String, String) {
        let (start_ms, length_ms) = self.axis();
        let offset_ms = attempt.started_at.as_millis() - start_ms;

        // The timeline fills 99% of the width, which leaves room for the minimum width of its last attempt.
        let whole = length_ms.max(1) * 100;
        let width = (self.took_ms(attempt) * 99).max(whole / 100);
        (share(offset_ms * 99, whole), share(width, whole))
    }

    fn tone(&self, attempt: &Attempt) -> &'static str {
        let is_last = self.history.attempts.last() == Some(attempt);
        match self.outcome() {
            Some(outcome) if is_last && outcome.attempts > 0 => crate::status::tone(RunState::from(outcome.verdict)),
            _ if self.is_running(attempt) => "busy",
            _ => "bad",
        }
    }
}
