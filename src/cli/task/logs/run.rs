//! Finds a run in a task's history, and reads its output.

use crate::exit::{CliError, Exit};
use crate::output::words::run_state;
use crate::task::history::open_failure;
use crate::task::wait::{explanation, output};
use xcron_client::{Client, Request};
use xcron_types::fires::{Attempt, Fire, FireInProgress, FirePage, ReportedStatus};
use xcron_types::job_output::LiveOutput;
use xcron_types::json::Timestamp;
use xcron_types::runs::RunStatus;
use xcron_types::text::escaped;
use xcron_types::v1::{Outcome, Trigger};

/// Size of the history's pages after the first, which is kept small because it usually has the wanted run.
pub(super) const PAGE_SIZE: usize = 250;

/// The reasons with which a run fails because of its long job.
const JOB_FAILURES: [&str; 3] = ["job_failed", "job_timeout", "heartbeat_lost"];

type HistoryPage = FirePage;

pub(in crate::task) struct Run {
    pub(in crate::task) fire_id: String,
    pub(super) due_at: Timestamp,
    pub(super) trigger: Trigger,
    pub(super) status: RunStatus,
    /// `None` while the run is in progress.
    pub(super) outcome: Option<Outcome>,
    /// The latest attempts, oldest first.
    pub(in crate::task) log: Vec<Attempt>,
}

impl Run {
    /// Finds the task's run whose id is `fire_id`. With `None`, finds the newest running job, or else the latest run.
    pub(in crate::task) async fn find(
        client: &Client,
        task_id: &str,
        fire_id: Option<&str>,
    ) -> anyhow::Result<Option<Self>> {
        if let Some(run) = Self::find_in_history(client, task_id, fire_id).await? {
            return Ok(Some(run));
        }

        // The history forgets old runs, but a failed run is also stored separately until it is retried or resolved.
        let Some(fire_id) = fire_id else {
            return Ok(None);
        };
        let failed_run = open_failure(client, task_id, fire_id).await?;
        Ok(failed_run.and_then(Self::finished))
    }

    /// Pages through the task's history, newest first, until it finds the run `fire_id`. With `None`, takes the newest
    /// running job, or else the newest run.
    async fn find_in_history(client: &Client, task_id: &str, fire_id: Option<&str>) -> anyhow::Result<Option<Self>> {
        // The page size limits only the finished runs. So this small first page has all the runs in progress and the
        // newest finished one, which is usually enough.
        let mut page = history_request(client, task_id).page_size(1).await?;
        move_running_jobs_to_front(&mut page.in_progress);

        loop {
            let next_page_token = page.next_page_token.take();
            if let Some(run) = Self::all_in(page).find(|run| run.is_wanted(fire_id)) {
                return Ok(Some(run));
            }

            let Some(token) = next_page_token else {
                return Ok(None);
            };
            page = history_request(client, task_id)
                .page_size(PAGE_SIZE)
                .page_token(&token)
                .await?;
        }
    }

    /// Reads the runs in progress, and then the `count` newest finished ones. Also returns whether there are older ones.
    pub(super) async fn latest(client: &Client, task_id: &str, count: usize) -> anyhow::Result<(Vec<Self>, bool)> {
        let page = history_request(client, task_id).page_size(count).await?;
        let has_older = page.next_page_token.is_some();
        let runs = Self::all_in(page).filter(|run| run.is_wanted(None));
        Ok((runs.collect(), has_older))
    }

    /// The runs on one page of a history: first those in progress, and then the finished ones, which the API calls
    /// `fires`.
    fn all_in(page: HistoryPage) -> impl Iterator<Item = Self> {
        let in_progress = page.in_progress.into_iter().map(Self::in_progress);
        let finished = page.fires.into_iter().filter_map(Self::finished);
        in_progress.chain(finished)
    }

    /// Whether this run has the id `wanted_id`. If the user has named no run, any run that can have job output will do.
    fn is_wanted(&self, wanted_id: Option<&str>) -> bool {
        match wanted_id {
            Some(wanted_id) => self.fire_id == wanted_id,
            // The history also lists the requests that announce a run's result. They have none of the job's output.
            None => self.trigger != Trigger::Result,
        }
    }

    /// Like [`Self::find`], but a missing run is an error.
    pub(super) async fn get(client: &Client, task_id: &str, fire_id: Option<&str>) -> anyhow::Result<Self> {
        let run = Self::find(client, task_id, fire_id).await?;
        run.ok_or_else(|| not_found(task_id, fire_id))
    }

    fn in_progress(run: FireInProgress) -> Self {
        Self {
            fire_id: run.fire_id,
            due_at: run.due_at,
            trigger: run.trigger,
            status: run.status,
            outcome: None,
            log: run.log,
        }
    }

    /// Returns `None` for a skipped run, which has neither an id nor output.
    fn finished(run: Fire) -> Option<Self> {
        Some(Self {
            fire_id: run.outcome.fire_id.clone()?,
            due_at: run.outcome.due_at,
            trigger: run.outcome.trigger,
            status: RunStatus::Finished,
            outcome: Some(run.outcome),
            log: run.log,
        })
    }

    /// Whether the job is running, or was told to stop and has not confirmed it.
    pub(super) fn is_job_running_or_stopping(&self) -> bool {
        match &self.outcome {
            Some(outcome) => outcome.stopping,
            None => self.status == RunStatus::Running,
        }
    }

    /// Whether the long job of the latest attempt has failed, even if the run waits for a retry.
    pub(in crate::task) fn has_failed_job(&self) -> bool {
        if let Some(outcome) = &self.outcome {
            return JOB_FAILURES.contains(&outcome.reason.as_str());
        }
        let report = self.log.last().and_then(|attempt| attempt.report.as_ref());
        report.is_some_and(|report| report.status == ReportedStatus::Failed)
    }

    /// Whether the run has failed, and has since been neither retried successfully nor marked as resolved.
    pub(super) fn is_unresolved_failure(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.open)
    }

    /// Fetches what the job of the run's current attempt has printed so far. Returns `None` unless that job is running,
    /// is stopping, or has resumed after a lost heartbeat.
    pub(super) async fn live_output(&self, client: &Client, task_id: &str) -> anyhow::Result<Option<LiveOutput>> {
        if let Some(outcome) = &self.outcome
            && !outcome.stopping
            && !outcome.in_doubt
        {
            return Ok(None);
        }

        let jobs = client.get_live_output(task_id).await?.jobs;
        let current_attempt = self.log.last().map(|last| last.attempt);
        Ok(jobs
            .into_iter()
            .find(|job| job.fire_id == self.fire_id && Some(job.attempt) == current_attempt))
    }

    /// Names the run and its state, on one line.
    pub(super) fn summary(&self) -> String {
        let state = match &self.outcome {
            Some(outcome) => format!("{} ({})", run_state(outcome.verdict, outcome.state), outcome.reason),
            None => self.status.to_string(),
        };

        let summary = format!("run {}, due {}: {state}", self.fire_id, self.due_at);
        match self.log.last().and_then(explanation) {
            Some(message) => format!("{summary}: {}", escaped(message)),
            None => summary,
        }
    }
}

/// The request for a page of the task's runs.
fn history_request(client: &Client, task_id: &str) -> Request<HistoryPage> {
    client.list_fires(task_id).decode_as()
}

/// Puts the running jobs before the other runs, such as those that wait for a retry. Keeps their order otherwise.
fn move_running_jobs_to_front(runs: &mut [FireInProgress]) {
    // `false` sorts before `true`.
    runs.sort_by_key(|run| run.status != RunStatus::Running);
}

/// The output that the history has for an attempt. A late report is preferred, because its output is the newest.
pub(super) fn kept_output(attempt: &Attempt) -> Option<&str> {
    let late = attempt.late_report.as_ref().and_then(|report| report.output.as_deref());
    late.or_else(|| output(attempt))
}

/// Whether the attempt's job has reported its end after xcron had ended the attempt.
pub(super) fn has_late_result(attempt: &Attempt) -> bool {
    let late_report = attempt.late_report.as_ref();
    late_report.is_some_and(|report| report.status != ReportedStatus::Running)
}

pub(super) fn not_found(task_id: &str, fire_id: Option<&str>) -> anyhow::Error {
    let error = match fire_id {
        Some(fire_id) => CliError::new(
            Exit::NotFound,
            format!("run {fire_id:?} is not in the history of {task_id}"),
        )
        .next(format!("'xcron task history {task_id} -o wide' lists the webhook-ids")),
        None => CliError::new(Exit::NotFound, format!("{task_id} has no run in its history"))
            .next(format!("'xcron task explain {task_id}' says when it runs")),
    };
    error.into()
}
