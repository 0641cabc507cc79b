//! `xcron task run --wait`: starts a run, follows it to its outcome, and exits with its result.
//!
//! Progress goes to standard error, and the response or the job's output to standard output.

use std::time::Duration;

use anyhow::Context;
use futures_util::TryStreamExt;
use tokio::time::{sleep, timeout};

use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::output::times::Times;
use crate::output::words::for_people;
use crate::task::ids::validate_task_id;
use crate::task::periods::details;
use crate::task::written::report_notes;
use crate::{complain, print, print_status};
use xcron_client::{Client, Request};
use xcron_types::fires::{Attempt, Fire, ReportedStatus};
use xcron_types::json::Timestamp;
use xcron_types::limits::PERIODS_UNFINISHED_MAX;
use xcron_types::periods::{PeriodQuery, PeriodState, RunPeriod};
use xcron_types::problem::Code;
use xcron_types::task::Verdict;
use xcron_types::tasks::{RunTaskResponse, StartedRun};
use xcron_types::text::escaped;
use xcron_types::v1::{Outcome, RunningJob, TaskInfo, Trigger};

/// The interval between polls of the task starts at this value, and doubles up to [`POLL_INTERVAL_MAX`].
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long the cluster may be unavailable before the command gives up.
const OUTAGE_MAX: Duration = Duration::from_mins(5);

enum RunProgress {
    /// The run has not ended. Holds a line that describes its current state.
    Unfinished(String),
    Ended(Box<Fire>),
}

/// What is needed to recognise the awaited run among the task's runs.
struct FollowedRun<'a> {
    started: &'a StartedRun,
    trigger: Trigger,
    /// Whether the run processes a period, such as a day.
    has_period: bool,
}

impl FollowedRun<'_> {
    /// Whether an ended run with this trigger and id is the followed run.
    fn matches(&self, trigger: Trigger, fire_id: Option<&String>) -> bool {
        let has_same_id = fire_id == Some(&self.started.fire_id);
        // A manual retry keeps the run's id, so only the trigger distinguishes it from the original run. With periods
        // the id is enough, because the caller waits until the period has ended.
        has_same_id && (self.has_period || trigger == self.trigger)
    }

    /// Whether a run in progress with this due time and `run_number` may be the followed run. Most of the task's lists
    /// have no run ids, so this is all that can be compared.
    fn resembles(&self, due_at: Timestamp, run_number: u64) -> bool {
        // Only scheduled runs are numbered. Others, such as manual ones, have the number 0.
        let has_expected_number = if self.trigger == Trigger::Schedule {
            run_number > 0
        } else {
            run_number == 0
        };
        due_at == self.started.due_at && has_expected_number
    }

    /// Finds the followed run among the task's running jobs. If several resemble it, prefers the one with its id.
    fn find_running_job<'t>(&self, task: &'t TaskInfo) -> Option<&'t RunningJob> {
        let mut candidates = task.running.iter().filter(|job| self.resembles(job.due_at, job.run));
        let with_same_id = candidates.clone().rfind(|job| job.fire_id == self.started.fire_id);
        with_same_id.or_else(|| candidates.next_back())
    }

    /// Whether the followed run is queued, or its request is being sent.
    fn is_waiting_for_receiver(&self, task: &TaskInfo) -> bool {
        // A run that must never be sent twice is listed as `claimed` from just before its request is sent.
        let is_claimed = task.claimed.iter().any(|claim| self.resembles(claim.due_at, claim.run));
        let is_queued = task
            .queued
            .iter()
            .any(|queued| queued.due_at == self.started.due_at && queued.trigger == self.trigger);
        is_claimed || is_queued
    }

    /// Whether the task's latest outcomes prove that the run has ended.
    fn has_ended(&self, task: &TaskInfo) -> bool {
        // All manual retries of a run have the same id and trigger, so a matching outcome may be from an earlier one.
        let is_manual_retry = self.trigger == Trigger::Redrive;
        if is_manual_retry {
            return false;
        }

        task.outcomes
            .iter()
            .any(|run| self.matches(run.trigger, run.fire_id.as_ref()))
    }
}

/// `xcron task run --wait`: starts a manual run, optionally of one `period`, and follows it to its outcome.
pub(super) async fn run(api: &Api, show: Show, ids: &[String], period: Option<RunPeriod>) -> anyhow::Result<()> {
    let [id] = ids else {
        return Err(usage("--wait needs exactly one task id"));
    };
    let id = validate_task_id(id)?;
    // The flag `--curl` prints requests instead of sending them, but waiting needs the responses.
    api.refuse_curl()?;

    let client = api.with_failover().await?;
    let has_own_body = period.as_ref().is_some_and(|request| !request.body.is_keep());
    let response = start_request(&client, id, period).send().await?;
    report_notes(&response.body);

    // The response lacks the run if later runs or writes have already pushed it out of the task's recent runs.
    let Some(started) = response.value.run else {
        let message = format!("a run of {id} was queued, but cannot be identified");
        let advice = format!("'xcron task history {id}' shows its outcome");
        return Err(CliError::new(Exit::Unavailable, message).next(advice).into());
    };

    complain(&format!("started run {} of {id}", started.fire_id));
    follow(&client, show, id, &started, Trigger::Manual, !has_own_body).await
}

/// Builds the request that starts a manual run, optionally of one `period`. The option `identify` makes the node
/// respond with the new run's id.
fn start_request(client: &Client, id: &str, period: Option<RunPeriod>) -> Request<RunTaskResponse> {
    if let Some(mut period) = period {
        period.identify = true;
        return client.run_period(id, &period).decode_as();
    }

    client
        .tasks()
        .run(id)
        .json(r#"{"identify":true}"#.to_owned())
        .decode_as()
}

/// Polls a run until it ends, and prints each change of its state. Fails unless the run succeeds. `trigger` is what
/// started the run: the schedule, a user, or a manual retry. `may_have_period` is false for a run that processes no period
/// even if its task has them, such as one with its own body.
pub(super) async fn follow(
    client: &Client,
    show: Show,
    id: &str,
    started: &StartedRun,
    trigger: Trigger,
    may_have_period: bool,
) -> anyhow::Result<()> {
    let mut interval = POLL_INTERVAL_MIN;
    let mut printed_state = String::new();

    loop {
        let progress = through_outage(async || poll_run(client, id, started, trigger, may_have_period).await)
            .await
            .with_context(|| format!("the result of run {} is unknown", started.fire_id))?;
        let state = match progress {
            RunProgress::Ended(run) => return print_outcome(show, id, &run),
            RunProgress::Unfinished(state) => state,
        };

        if state != printed_state {
            complain(&escaped(&state));
            printed_state = state;
        }

        sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}

/// Calls `read`, and repeats it while the cluster is unavailable. After [`OUTAGE_MAX`], fails with the last error.
pub(super) async fn through_outage<T>(read: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut last_error = None;
    let polling = async {
        loop {
            let error = match read().await {
                Err(error) if matches!(Exit::of_error(&error), Exit::Unavailable | Exit::Throttled) => error,
                result => return result,
            };

            // Print only the first error of the outage.
            if last_error.is_none() {
                complain(&format!("still waiting: {error:#}"));
            }
            last_error = Some(error);
            sleep(POLL_INTERVAL_MAX).await;
        }
    };

    let result = timeout(OUTAGE_MAX, polling).await;
    match result {
        Ok(result) => result,
        // There is no last error if the very first `read` has never returned.
        Err(elapsed) => Err(last_error.unwrap_or_else(|| elapsed.into())),
    }
}

/// Reads the run's current state, or its outcome if it has ended.
async fn poll_run(
    client: &Client,
    id: &str,
    started: &StartedRun,
    trigger: Trigger,
    may_have_period: bool,
) -> anyhow::Result<RunProgress> {
    let task = match client.tasks().get(id).await {
        Err(error) if error.code() == Some(&Code::TaskNotFound) => {
            return Err(CliError::new(Exit::NotFound, "the task was deleted, which cancels its open runs").into());
        }
        task => task?,
    };

    let followed = FollowedRun {
        started,
        trigger,
        has_period: may_have_period && task.definition.period.is_some(),
    };

    if let Some(state) = describe_if_in_progress(client, id, &task, &followed).await? {
        return Ok(RunProgress::Unfinished(state));
    }
    let ended_run = find_ended_run(client, id, &followed).await?;
    Ok(RunProgress::Ended(Box::new(ended_run)))
}

/// Describes the followed run's current state, such as "running 40%". Returns `None` if the run has ended.
async fn describe_if_in_progress(
    client: &Client,
    id: &str,
    task: &TaskInfo,
    followed: &FollowedRun<'_>,
) -> anyhow::Result<Option<String>> {
    // If each run processes a period, such as a day, follow that period. `started` is the API's response to starting
    // the run.
    if followed.has_period {
        return describe_period_in_progress(client, id, followed.started).await;
    }

    // Check for the run's outcome first. Runs in progress are recognised only by their due time, so after this run has
    // ended, another one with the same due time could be mistaken for it.
    if followed.has_ended(task) {
        return Ok(None);
    }
    Ok(describe_run_in_progress(task, followed))
}

/// Finds the followed run in the task's history, after it has ended.
///
/// Prefers the run with the same run id (`fire_id`). Otherwise takes one with the same trigger and due time, because a
/// run without an attempt has no id, and a run's id changes if the task is updated while the run waits.
async fn find_ended_run(client: &Client, task_id: &str, followed: &FollowedRun<'_>) -> anyhow::Result<Fire> {
    let mut history = client.list_fires(task_id).items();
    let mut fallback = None;
    while let Some(run) = history.try_next().await? {
        // The id alone may not identify the run, because a manual retry has the id of the original run.
        if followed.matches(run.outcome.trigger, run.outcome.fire_id.as_ref()) {
            return Ok(run);
        }
        if run.outcome.trigger == followed.trigger && run.outcome.due_at == followed.started.due_at {
            fallback = Some(run);
        }
    }

    let Some(run) = fallback else {
        let message = "the run has ended, and is no longer in the task's history";
        return Err(CliError::new(Exit::NotFound, message).into());
    };
    Ok(run)
}

/// Describes the state of the period (day, week or month) that the run processes. `None` if that period is neither
/// waiting nor running.
async fn describe_period_in_progress(
    client: &Client,
    id: &str,
    started: &StartedRun,
) -> anyhow::Result<Option<String>> {
    let mut query = PeriodQuery::default();
    query.state = vec![PeriodState::Waiting, PeriodState::Running];
    // A task has at most `PERIODS_UNFINISHED_MAX` periods in these states, so one page holds them all.
    let request = client.list_periods(id, &query).page_size(PERIODS_UNFINISHED_MAX);

    for period in request.await?.periods {
        if period.fire_id.as_ref() == Some(&started.fire_id) {
            let details = details(&period, &Times::default());
            return Ok(Some(format!("period {}: {} {details}", period.period, period.state)));
        }
    }
    Ok(None)
}

/// Describes the run's current state: running, retrying or waiting. `None` if the run is not in progress.
fn describe_run_in_progress(task: &TaskInfo, followed: &FollowedRun<'_>) -> Option<String> {
    if let Some(job) = followed.find_running_job(task) {
        return Some(describe_running_job(job));
    }

    // `retrying` has no run ids, so recognise the run by its due time and by whether it is a scheduled run.
    let mut retries = task.retrying.iter();
    if let Some(retry) = retries.find(|retry| followed.resembles(retry.due_at, retry.run)) {
        return Some(format!(
            "attempt {} failed: {}; retrying at {}",
            retry.attempts, retry.reason, retry.retry_at
        ));
    }

    if followed.is_waiting_for_receiver(task) {
        return Some("waiting for the receiver".to_owned());
    }
    None
}

/// Describes a job with the progress and the message that it has reported, as in "running 40%: copying files".
fn describe_running_job(job: &RunningJob) -> String {
    let progress = job.progress.map(|fraction| format!(" {:.0}%", fraction * 100.0));
    let message = job.message.as_ref().map(|message| format!(": {message}"));
    format!("running{}{}", progress.unwrap_or_default(), message.unwrap_or_default())
}

/// Prints an ended run's output to standard output, and a summary to standard error. Fails unless the run succeeded.
fn print_outcome(show: Show, id: &str, run: &Fire) -> anyhow::Result<()> {
    let last_attempt = run.log.last();
    if !show.is_for_people() {
        // Formats such as JSON get the whole run. `-o id` prints only this field.
        let id_field = "fire_id";
        show.one(&serde_json::to_vec(run)?, id_field)?;
    } else if let Some(text) = last_attempt.and_then(output) {
        print_as_lines(text)?;
    }

    let summary = outcome_summary(&run.outcome, last_attempt);
    let has_succeeded = run.outcome.verdict == Verdict::Delivered;
    if has_succeeded {
        print_status(&summary);
        Ok(())
    } else {
        Err(failed_run_error(id, &run.outcome, summary).into())
    }
}

/// Prints a run's output so that it ends in a line feed. Prints nothing if it is empty.
fn print_as_lines(output: &str) -> std::io::Result<()> {
    if output.is_empty() {
        return Ok(());
    }

    let text = printable(output);
    let without_final_newline = text.strip_suffix('\n').unwrap_or(&text);
    print(&format!("{without_final_newline}\n"))
}

/// Builds the error for a run of the task `id` that has not succeeded. If the job's output may still arrive, the error
/// also has advice on what to do next.
fn failed_run_error(id: &str, outcome: &Outcome, summary: String) -> CliError {
    let error = CliError::new(Exit::Failed, summary);

    // In these cases xcron has ended the run itself, so the job may still be running and send its output later.
    let may_still_report = ["job_timeout", "heartbeat_lost", "cancelled"].contains(&outcome.reason.as_str());
    if !may_still_report {
        return error;
    }

    let advice = format!("if the job reports when it stops, 'xcron task history {id} --responses' shows its output");
    error.next(advice)
}

fn outcome_summary(outcome: &Outcome, last_attempt: Option<&Attempt>) -> String {
    let explanation = match outcome.verdict {
        // The last attempt of a cancelled run does not explain the cancellation.
        Verdict::Cancelled => None,
        _ => last_attempt.and_then(explanation),
    };

    let verdict = for_people(outcome.verdict.name());
    match explanation.or(outcome.cause.as_deref()) {
        Some(text) => format!("{verdict}: {} ({})", outcome.reason, escaped(text)),
        None => format!("{verdict}: {}", outcome.reason),
    }
}

/// Converts CRLF and tabs, because standard output escapes every control character except the line feed.
pub(super) fn printable(output: &str) -> String {
    output.replace("\r\n", "\n").replace('\t', "    ")
}

/// Returns the output that a long job has reported for this attempt or, if the attempt has no report, the body of its
/// HTTP response.
pub(super) fn output(attempt: &Attempt) -> Option<&str> {
    match (&attempt.report, &attempt.response) {
        (Some(report), _) => report.output.as_deref(),
        (None, response) => response.as_ref()?.body.as_deref(),
    }
}

pub(super) fn explanation(attempt: &Attempt) -> Option<&str> {
    match (&attempt.report, &attempt.response) {
        // The message of a heartbeat describes progress, and not why the job ended.
        (Some(report), _) if report.status == ReportedStatus::Running => None,
        (Some(report), _) => report.message.as_deref(),
        (None, Some(response)) if response.body_base64.is_some() => Some("the response is not text; -o json shows it"),
        (None, Some(response)) => response.truncated.then_some("the response is truncated"),
        (None, None) => attempt.error.as_ref()?.message.as_deref(),
    }
}
