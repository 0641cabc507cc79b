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
use crate::output::words::for_people;
use crate::task::ids::checked;
use crate::task::written::report_notes;
use crate::{complain, print};
use xcron_client::Client;
use xcron_types::fires::{Attempt, Fire, ReportedStatus};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;
use xcron_types::periods::{PeriodQuery, PeriodState, RunPeriod};
use xcron_types::problem::Code;
use xcron_types::task::{Outcome, Trigger, Verdict};
use xcron_types::tasks::{RunTaskRequest, RunTaskResponse, StartedRun};
use xcron_types::text::escaped;
use xcron_types::v1::TaskInfo;

/// Initial and maximum interval between polls of the task.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// How long the cluster may be unavailable before the command gives up.
const OUTAGE_MAX: Duration = Duration::from_mins(5);

enum RunProgress {
    /// The run has not ended. Holds a line that describes its current state.
    Open(String),
    Ended(Box<Fire>),
}

pub(super) async fn run(api: &Api, show: Show, ids: &[String], period: Option<RunPeriod>) -> anyhow::Result<()> {
    let [id] = ids else {
        return Err(usage("--wait needs exactly one task id"));
    };
    let id = checked(id)?;
    api.refuse_curl()?;
    let client = api.with_failover().await?;
    let request = match period {
        Some(mut period) => {
            period.identify = true;
            client.run_period(id, &period).decode_as()
        }
        None => client
            .tasks()
            .run(id)
            .json(serde_json::to_vec(&RunTaskRequest { identify: true })?),
    };
    let response = request.decode_as::<RunTaskResponse>().send().await?;
    report_notes(&response.body);
    let started = response.value.run.ok_or_else(|| {
        CliError::new(
            Exit::Unavailable,
            format!("a run of {id} was queued, but cannot be identified"),
        )
        .next(format!("'xcron task history {id}' shows its outcome"))
    })?;
    complain(&format!("started run {} of {id}", started.fire_id));
    follow(&client, show, id, (&started, Trigger::Manual)).await
}

/// The run being waited for, and the trigger that started it.
type Followed<'a> = (&'a StartedRun, Trigger);

pub(super) async fn follow(client: &Client, show: Show, id: &str, started: Followed<'_>) -> anyhow::Result<()> {
    let (mut pause, mut shown) = (POLL_INTERVAL.0, String::new());
    loop {
        let lost = || format!("the result of run {} is unknown", started.0.fire_id);
        let progress = through_outage(async || poll_run(client, id, started).await).await;
        match progress.with_context(lost)? {
            RunProgress::Ended(run) => return conclude(show, id, &run),
            RunProgress::Open(state) if state != shown => {
                complain(&escaped(&state));
                shown = state;
            }
            RunProgress::Open(_) => {}
        }
        sleep(pause).await;
        pause = (pause * 2).min(POLL_INTERVAL.1);
    }
}

/// Repeats `read` while the cluster is unavailable, for up to [`OUTAGE_MAX`].
pub(super) async fn through_outage<T>(read: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut failure = None;
    let polling = async {
        loop {
            match read().await {
                Err(error) if matches!(Exit::of_error(&error), Exit::Unavailable | Exit::Throttled) => {
                    if failure.is_none() {
                        complain(&format!("still waiting: {error:#}"));
                    }
                    failure = Some(error);
                }
                result => return result,
            }
            sleep(POLL_INTERVAL.1).await;
        }
    };
    let result = timeout(OUTAGE_MAX, polling).await;
    result.unwrap_or_else(|elapsed| Err(failure.unwrap_or_else(|| elapsed.into())))
}

async fn poll_run(client: &Client, id: &str, (started, trigger): Followed<'_>) -> anyhow::Result<RunProgress> {
    let task = match client.tasks().get(id).await {
        Err(error) if error.code() == Some(&Code::TaskNotFound) => {
            return Err(CliError::new(Exit::NotFound, "the task was deleted, which cancels its open runs").into());
        }
        task => task?,
    };
    let has_period = task.definition.period.is_some();
    if has_period {
        let mut query = PeriodQuery::default();
        query.state = vec![PeriodState::Waiting, PeriodState::Running];
        let unfinished = client
            .list_periods(id, &query)
            .page_size(PERIODS_UNFINISHED_MAX)
            .await?
            .periods;
        if let Some(own) = unfinished
            .iter()
            .find(|period| period.fire_id.as_ref() == Some(&started.fire_id))
        {
            return Ok(RunProgress::Open(format!(
                "period {}: {} {}",
                own.period,
                own.state,
                crate::task::periods::details(own)
            )));
        }
    }
    let state = state(&task, (started, trigger)).filter(|_| !has_period);
    let is_own = |run_trigger: Trigger, fire_id: Option<&String>| {
        (has_period || run_trigger == trigger) && fire_id == Some(&started.fire_id)
    };
    let has_outcome = (task.outcomes.iter()).any(|run| is_own(run.trigger.into(), run.fire_id.as_ref()));
    if let Some(state) = state
        && (trigger == Trigger::Redrive || !has_outcome)
    {
        return Ok(RunProgress::Open(state));
    }
    // Look for the run in the task's history by its id. If no id matches, fall back to its trigger and due time: a run
    // without an attempt has no id, and a run's id changes if the task is updated while the run waits.
    let is_alike = |outcome: &Outcome| outcome.trigger == trigger && outcome.due_at == started.due_at;
    let (mut history, mut alike) = (client.list_fires(id).items(), None);
    while let Some(run) = history.try_next().await? {
        if is_own(run.outcome.trigger, run.outcome.fire_id.as_ref()) {
            return Ok(RunProgress::Ended(Box::new(run)));
        } else if is_alike(&run.outcome) {
            alike = Some(Box::new(run));
        }
    }
    let gone = || {
        CliError::new(
            Exit::NotFound,
            "the run has ended, and is no longer in the task's history",
        )
    };
    Ok(RunProgress::Ended(alike.ok_or_else(gone)?))
}

/// Describes the run's current state: running, retrying or waiting. `None` if the run is not in progress.
fn state(task: &TaskInfo, (started, trigger): Followed<'_>) -> Option<String> {
    // Runs that the schedule did not start, such as manual ones, have the run number 0.
    let is_own = |due_at, run| due_at == started.due_at && (run == 0) != (trigger == Trigger::Schedule);
    let running = task.running.iter().filter(|job| is_own(job.due_at, job.run));
    if let Some(job) = running.max_by_key(|job| job.fire_id == started.fire_id) {
        let progress = job.progress.map(|fraction| format!(" {:.0}%", fraction * 100.0));
        let message = job.message.as_ref().map(|message| format!(": {message}"));
        return Some(format!(
            "running{}{}",
            progress.unwrap_or_default(),
            message.unwrap_or_default()
        ));
    }
    if let Some(run) = task.retrying.iter().find(|run| is_own(run.due_at, run.run)) {
        return Some(format!(
            "attempt {} failed: {}; retrying at {}",
            run.attempts, run.reason, run.retry_at
        ));
    }
    let is_claimed = task.claimed.iter().any(|run| is_own(run.due_at, run.run));
    let is_queued = (task.queued.iter()).any(|run| run.due_at == started.due_at && run.trigger == trigger.into());
    (is_claimed || is_queued).then(|| "waiting for the receiver".to_owned())
}

fn conclude(show: Show, id: &str, run: &Fire) -> anyhow::Result<()> {
    let last = run.log.last();
    if !show.is_for_people() {
        show.one(&serde_json::to_vec(run)?, "fire_id")?;
    } else if let Some(text) = last.and_then(output).filter(|text| !text.is_empty()) {
        let text = printable(text);
        print(&format!("{}\n", text.strip_suffix('\n').unwrap_or(&text)))?;
    }
    let Outcome {
        verdict, reason, cause, ..
    } = &run.outcome;
    // Ignore the last attempt of a cancelled run, because it does not explain the cancellation.
    let decisive = last.filter(|_| *verdict != Verdict::Cancelled);
    let explanation = decisive.and_then(explanation).or(cause.as_deref());
    let explanation = explanation.map_or(String::new(), |text| format!(" ({})", escaped(text)));
    let summary = format!("{}: {reason}{explanation}", for_people(verdict.name()));
    if *verdict != Verdict::Delivered {
        let error = CliError::new(Exit::Failed, summary);
        let may_report = ["job_timeout", "heartbeat_lost", "cancelled"].contains(&reason.as_str());
        let advice =
            format!("if the job reports when it stops, 'xcron task history {id} --responses' shows its output");
        return Err(if may_report { error.next(advice) } else { error }.into());
    }
    complain(&summary);
    Ok(())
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
    if let Some(report) = &attempt.report {
        // Ignore the message of a heartbeat, which describes progress and not why the job ended.
        return (report.message.as_deref()).filter(|_| report.status != ReportedStatus::Running);
    }
    match &attempt.response {
        Some(response) if response.body_base64.is_some() => Some("the response is not text; -o json shows it"),
        Some(response) => response.truncated.then_some("the response is truncated"),
        None => attempt.error.as_ref()?.message.as_deref(),
    }
}
