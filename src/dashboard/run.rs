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
use crate::status::Badge;
use crate::times::Times;
use crate::visit::{PageResult, Visit};
use xcron_types::explain::RenderedRequest;
use xcron_types::failures::{FailureResolution, ResolvedBy, TrackedOutcome};
use xcron_types::fires::{Attempt, FireInProgress, FirePage, ReportedStatus};
use xcron_types::job_output::CUT_MARK;
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::runs::{Run, RunFilter, RunStatus};
use xcron_types::task::{Trigger, Verdict};
use xcron_types::tokens::Scope;
use xcron_types::v1::{Delivery, TaskInfo};

/// Page size for searching a task's history. `PAGES_MAX` such pages cover the largest history that a task can keep.
const PAGE_SIZE: usize = 250;
const PAGES_MAX: usize = 40;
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
    found: Found,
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
    run: Run,
}

/// Everything that a task's history has about one run. There can be several entries, because a manual retry keeps the
/// run's id.
#[derive(Default)]
struct Found {
    open: Option<FireInProgress>,
    /// The outcome of the run's latest history entry.
    outcome: Option<TrackedOutcome>,
    /// The run's attempts, including those of manual retries, oldest first.
    attempts: Vec<Attempt>,
    /// When the latest manual retry made its first attempt, or the original run if there was no retry.
    started_at: Option<Timestamp>,
}

fn is_named(v: &Visit, fire_id: Option<&str>, due_at: Timestamp) -> bool {
    fire_id.map_or_else(|| due_at.as_millis().to_string() == v.run, |id| id == v.run)
}

async fn find(v: &Visit) -> Result<Found, PageError> {
    let (mut found, mut unsent_retries) = (Found::default(), Vec::new());
    let mut next = Some(
        v.scoped(v.api.list_fires(&v.id))
            .decode_as::<FirePage<TrackedOutcome>>()
            .page_size(PAGE_SIZE),
    );
    for _ in 0..PAGES_MAX {
        let Some(request) = next.take() else { break };
        let response = request.send().await?;
        if let Some(open) = response
            .value
            .in_progress
            .into_iter()
            .find(|open| open.fire_id == v.run)
        {
            found.attempts.clone_from(&open.log);
            found.started_at = open.log.first().map(|attempt| attempt.started_at);
            found.open = Some(open);
        }
        let mut is_whole = found.open.as_ref().is_some_and(|open| open.trigger != Trigger::Redrive);
        for fire in response.value.fires {
            if fire.outcome.trigger == Trigger::Redrive && fire.outcome.fire_id.is_none() {
                // A retry that ended before its first attempt has no id, so it is matched by due time below.
                unsent_retries.push(fire.outcome.clone());
            }
            if !is_whole && is_named(v, fire.outcome.fire_id.as_deref(), fire.outcome.due_at) {
                is_whole = fire.outcome.trigger != Trigger::Redrive;
                found.started_at = found.started_at.or(fire.log.first().map(|attempt| attempt.started_at));
                found.attempts.splice(..0, fire.log);
                let retry = unsent_retries.iter().find(|retry| retry.due_at == fire.outcome.due_at);
                found.outcome.get_or_insert(retry.cloned().unwrap_or(fire.outcome));
            }
        }
        next = response.next.filter(|_| !is_whole);
    }
    // Also search the open failures, which can be older than the retained history.
    let open = failed::of_task(v, &v.id)
        .await?
        .into_iter()
        .find(|open| open.fire_id.as_ref() == Some(&v.run));
    if let Some(open) = open.filter(|open| found.outcome.is_none() || failed::is_count(open)) {
        if found.attempts.is_empty() && !failed::is_count(&open) {
            found.attempts = attempts_of_open_failure(v).await;
        }
        found.outcome = Some(open);
    }
    found
        .attempts
        .drain(..found.attempts.len().saturating_sub(ATTEMPTS_SHOWN));
    Ok(found)
}

/// Reads the attempt that an open failure keeps after it has left the history. An error is shown on the page, which
/// stays usable for retrying or resolving the failure.
async fn attempts_of_open_failure(v: &Visit) -> Vec<Attempt> {
    match v.scoped(v.api.list_fires(&v.id)).param("open_failure", &v.run).await {
        Ok(page) => page.fires.into_iter().flat_map(|fire| fire.log).collect(),
        Err(error) => {
            v.fail(error.into());
            Vec::new()
        }
    }
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let (task, found) = join(v.scoped(v.api.tasks().get(&v.id)).into_future(), find(&v)).await;
    let (task, found) = match (task.map_err(PageError::from), found) {
        (Ok(task), Ok(found)) => (task, found),
        (Err(error), _) | (_, Err(error)) if error.status == StatusCode::NOT_FOUND => return listed(&v).await,
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    let open = found.open.as_ref().map(|open| (open.due_at, open.trigger));
    let Some((due_at, trigger)) = open.or(found.outcome.as_ref().map(|outcome| (outcome.due_at, outcome.trigger)))
    else {
        return listed(&v).await;
    };
    let request = if task.definition.callback.template == Some(true) {
        v.scoped(v.api.get_request(&v.id, Some(&v.run))).await.ok()
    } else {
        None
    };
    let is_running = found
        .open
        .as_ref()
        .is_some_and(|open| open.status == RunStatus::Running);
    let output = match found.attempts.last() {
        Some(last) => JobOutput::read(&v, last, is_running).await,
        None => JobOutput::default(),
    };

    let (title, times) = (
        v.t("Run of {}").with(title_of(&task)),
        v.times.of(&task.definition.schedule),
    );
    Ok(v.show_in(
        "/runs",
        title,
        &RunPage {
            v: &v,
            times,
            task,
            due_at,
            trigger,
            found,
            output,
            request,
        },
    ))
}

async fn listed(v: &Visit) -> PageResult {
    let filter = RunFilter {
        task: Some(v.id.clone()),
        ..RunFilter::default()
    };
    let runs = list::read(
        v.scoped(v.api.list_runs(&filter)).page_size(PAGE_SIZE),
        None,
        4 * PAGE_SIZE,
    )
    .await?;
    let run = runs
        .entries
        .into_iter()
        .find(|run| is_named(v, run.fire_id.as_deref(), run.due_at));
    let run = run.ok_or_else(|| {
        PageError::new(
            StatusCode::NOT_FOUND,
            v.t("This run is not in the history of task {}.").with(&v.id),
        )
    })?;
    Ok(v.show_in("/runs", v.t("Run of {}").with(&v.id), &ListedRun { v, run }))
}

pub(crate) async fn retry(v: Arc<Visit>) -> PageResult {
    let response = v.keyed(v.api.redrive(&failed::request(&[(&v.id, &v.run)]))).await?;
    failed::accepted(&response.refused)?;
    Ok(v.done("retry", &v.here_without(&[])))
}

impl RunPage<'_> {
    /// Whether a manual retry of this run is queued and has made no attempt yet.
    fn is_queued(&self) -> bool {
        let is_own = |due_at| self.found.open.is_none() && due_at == self.due_at;
        self.task
            .queued
            .iter()
            .any(|queued| queued.trigger == Trigger::Redrive.into() && is_own(queued.due_at))
    }

    /// The run's final outcome. `None` while the run is in progress or queued for a retry.
    fn outcome(&self) -> Option<&TrackedOutcome> {
        (self.found.outcome.as_ref()).filter(|_| self.found.open.is_none() && !self.is_queued())
    }

    fn badge(&self) -> Badge {
        match (&self.found.open, self.outcome()) {
            (Some(open), _) => self.v.in_progress(open.status),
            (None, Some(outcome)) => self.v.verdict(outcome.verdict),
            (None, None) => Badge::new("idle", self.v.t("Queued")),
        }
    }

    fn has_failed(&self) -> bool {
        self.outcome().is_some_and(|outcome| outcome.verdict == Verdict::Failed)
    }

    /// Whether this run's long job was reported as succeeded more than once, meaning that its work was done twice.
    fn was_done_twice(&self) -> bool {
        let reports = self
            .found
            .attempts
            .iter()
            .flat_map(|attempt| attempt.report.iter().chain(&attempt.late_report));
        reports
            .filter(|report| report.status == ReportedStatus::Succeeded)
            .count()
            > 1
    }

    fn is_open(&self) -> bool {
        self.outcome().is_some_and(|outcome| outcome.open)
    }

    fn is_between_attempts(&self) -> bool {
        self.trigger != Trigger::Result && self.found.open.as_ref().is_some_and(|open| open.retry_at.is_some())
    }

    fn waits_in_doubt(&self) -> bool {
        self.found
            .open
            .as_ref()
            .is_some_and(|run| failed::waits_in_doubt(run, &self.task.retrying))
    }

    fn can_retry(&self) -> bool {
        self.is_between_attempts() || (self.is_open() && !self.outcome().is_some_and(failed::is_count))
    }

    fn resolved(&self, resolution: &FailureResolution) -> Phrase<'static> {
        match resolution.by {
            ResolvedBy::Backfill => self.v.t("A backfill has done this run's work."),
            ResolvedBy::LaterRun => self.v.t("A later run has done this run's work."),
            ResolvedBy::LateSuccess => self.v.t("This run has succeeded after all."),
            ResolvedBy::Person | ResolvedBy::Redrive | ResolvedBy::Unknown => self.v.t("Resolved."),
        }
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

    fn is_running(&self, attempt: &Attempt) -> bool {
        let is_last = self.found.attempts.last() == Some(attempt);
        is_last
            && self
                .found
                .open
                .as_ref()
                .is_some_and(|open| open.status == RunStatus::Running)
    }

    /// The duration of an attempt, including the long job that it started, if any.
    fn took_ms(&self, attempt: &Attempt) -> u64 {
        let end = if self.is_running(attempt) {
            Some(self.times.now())
        } else {
            attempt.report.as_ref().map(|report| report.at)
        };
        let job_ms = end.map_or(0, |end| end.as_millis().saturating_sub(attempt.started_at.as_millis()));
        job_ms.max(attempt.took_ms)
    }

    /// The timeline's start and length in milliseconds, from the start of the first attempt to the end of the last.
    fn axis(&self) -> (u64, u64) {
        let attempts = self.found.attempts.iter();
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

    /// The run's duration. After a manual retry, only that retry counts. `None` if there was no attempt.
    fn duration_ms(&self) -> Option<u64> {
        let (start_ms, length_ms) = self.axis();
        Some((start_ms + length_ms).saturating_sub(self.found.started_at?.as_millis()))
    }

    /// An attempt's offset and width on the timeline, as percentages. The width is at least 1%, to keep it visible.
    fn extent(&self, attempt: &Attempt) -> (String, String) {
        let (start_ms, length_ms) = self.axis();
        let (at, whole) = ((attempt.started_at.as_millis() - start_ms) * 99, length_ms.max(1) * 100);
        (
            share(at, whole),
            share((self.took_ms(attempt) * 99).max(whole / 100), whole),
        )
    }

    fn tone(&self, attempt: &Attempt) -> &'static str {
        let is_last = self.found.attempts.last() == Some(attempt);
        match self.outcome().filter(|outcome| is_last && outcome.attempts > 0) {
            Some(outcome) => crate::status::tone(outcome.verdict),
            None if self.is_running(attempt) => "busy",
            None => "bad",
        }
    }
}
