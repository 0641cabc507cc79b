//! `xcron task retry`: sends a failed run again if no user has marked it as resolved, or makes a pending retry happen
//! now.

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::validate_task_id;
use crate::task::wait;
use crate::{complain, print_status};
use xcron_client::{Client, Response};
use xcron_core::features::overdue::item::command;
use xcron_types::fires::{FailedFilter, FireInProgress, FireRef, RedriveRequest, RedriveResponse};
use xcron_types::id::{DEFAULT, Namespace};
use xcron_types::json::Timestamp;
use xcron_types::limits::PERIODS_UNFINISHED_MAX;
use xcron_types::periods::{PeriodQuery, PeriodState, PeriodStatus};
use xcron_types::problem::Code;
use xcron_types::tasks::StartedRun;
use xcron_types::text::escaped;
use xcron_types::v1::{Outcome, Trigger};

pub(super) mod many;

pub(super) struct Retry {
    pub(super) id: String,
    /// The run to retry, as its `webhook-id` or the label of the period that it processes, such as `2027-03-02`. With
    /// `None`, the task must have exactly one run to retry, and that run is chosen.
    pub(super) run_id_or_period: Option<String>,
    pub(super) wait: bool,
    pub(super) dry_run: bool,
}

/// A run that can be retried: one that has failed and that no user has marked as resolved, or one that is waiting for
/// its next attempt.
pub(super) struct UnfinishedRun {
    pub(super) fire_id: String,
    period: Option<String>,
    due_at: Timestamp,
    reason: String,
    in_doubt: bool,
    /// True if the run has failed with no attempts left, and false if it is waiting for its next attempt.
    has_failed_for_good: bool,
    /// The trigger under which the retried run will appear in the history, so that `--wait` can find it.
    trigger_after_retry: Trigger,
}

impl UnfinishedRun {
    /// Describes a `run` whose last attempt has failed for `reason`, and that waits for its next attempt.
    fn awaiting_next_attempt(run: FireInProgress, reason: &str, period: Option<String>) -> Self {
        Self {
            fire_id: run.fire_id,
            period,
            due_at: run.due_at,
            reason: reason.to_owned(),
            // A job that has only stopped sending heartbeats may still have done its work.
            in_doubt: reason == "heartbeat_lost",
            has_failed_for_good: false,
            // A manual retry only makes the next attempt happen sooner. It starts no new run, so the history will list
            // the run under its present trigger, such as "schedule".
            trigger_after_retry: run.trigger,
        }
    }
}

/// The run that `xcron task retry` asks the node to retry.
struct SelectedRun {
    /// The run's id.
    fire_id: String,
    /// `None` if the user has named a run that is not listed as unfinished.
    details: Option<UnfinishedRun>,
}

impl SelectedRun {
    fn with_details(run: UnfinishedRun) -> Self {
        Self {
            fire_id: run.fire_id.clone(),
            details: Some(run),
        }
    }

    /// The run's due time, or the default timestamp if it is unknown.
    fn due_at(&self) -> Timestamp {
        self.details.as_ref().map_or_default(|run| run.due_at)
    }

    /// The trigger under which the history will list the retried run.
    fn trigger_after_retry(&self) -> Trigger {
        match &self.details {
            Some(run) => run.trigger_after_retry,
            // Assume that an unlisted run has failed. "Redrive" is the API's word for a manual retry of a failed run.
            None => Trigger::Redrive,
        }
    }

    /// Tells the user which run is retried, as in "retrying period 2027-03-02 of billing".
    fn retry_message(&self, task_id: &str, is_dry_run: bool) -> String {
        let verb = if is_dry_run { "dry run: would retry" } else { "retrying" };
        match self.details.as_ref().and_then(|run| run.period.as_ref()) {
            Some(label) => format!("{verb} period {label} of {task_id}"),
            None => format!("{verb} the run of {task_id} due at {}", self.due_at()),
        }
    }
}

impl Retry {
    /// `xcron task retry` for one run. With `--wait`, follows the run to its outcome.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let selected = match &self.run_id_or_period {
            Some(run_id_or_period) => select_named_run(api, id, run_id_or_period).await?,
            None => select_only_run(api, id).await?,
        };

        let response = self.request_retry(api, id, &selected.fire_id).await?;
        let message = selected.retry_message(id, self.dry_run);
        warn_of_paused_flows(api).await;
        if !self.wait {
            return show.done(id, &response.body, &message);
        }

        print_status(&message);
        wait_for_retry(api, show, id, selected).await
    }

    /// Asks the node to retry one run. The API calls a run a "fire", and a manual retry a "redrive".
    async fn request_retry(
        &self,
        api: &Api,
        task_id: &str,
        fire_id: &str,
    ) -> anyhow::Result<Response<RedriveResponse>> {
        let request = RedriveRequest {
            fires: Some(vec![FireRef {
                task: task_id.to_owned(),
                fire_id: fire_id.to_owned(),
            }]),
            dry_run: self.dry_run.then_some(true),
            ..RedriveRequest::default()
        };
        let response = api.sdk().redrive(&request).send().await?;

        // The route takes many runs, so it reports a refusal in the body of a successful response.
        if let Some(refused) = response.value.refused.first() {
            let exit = match refused.code.status() {
                404 => Exit::NotFound,
                500.. => Exit::Unavailable,
                _ => Exit::Conflict,
            };
            return Err(CliError::new(exit, refused.detail.clone()).into());
        }
        Ok(response)
    }
}

/// Follows a retried run until it ends, and prints its outcome. Fails unless the run succeeds.
async fn wait_for_retry(api: &Api, show: Show, task_id: &str, run: SelectedRun) -> anyhow::Result<()> {
    let client = api.with_failover().await?;
    let trigger = run.trigger_after_retry();
    let may_have_period = run.details.as_ref().is_none_or(|details| details.period.is_some());
    let started = StartedRun {
        due_at: run.due_at(),
        fire_id: run.fire_id,
    };
    wait::follow(&client, show, task_id, &started, trigger, may_have_period).await
}

/// Selects the task's only unfinished run, for a user who has named none. Fails if that run may already have done its
/// work, because the user must then check that and name the run.
async fn select_only_run(api: &Api, task_id: &str) -> anyhow::Result<SelectedRun> {
    let run = only_unfinished(api, task_id, "retry").await?;
    if run.in_doubt {
        return Err(in_doubt_error(task_id, &run).into());
    }
    Ok(SelectedRun::with_details(run))
}

/// Selects the run that the user has named by its id, or by the period that it processes, such as `2027-03-02`.
async fn select_named_run(api: &Api, task_id: &str, id_or_period: &str) -> anyhow::Result<SelectedRun> {
    for run in unfinished_runs(api, task_id).await? {
        if run.fire_id == id_or_period || run.period.as_deref() == Some(id_or_period) {
            return Ok(SelectedRun::with_details(run));
        }
    }

    // A period's label has a dash, and a run's id has none.
    if id_or_period.contains('-') {
        return Err(unknown_period_error(task_id, id_or_period).into());
    }

    // The id is not among the unfinished runs. The node may still know the run, so let it accept or refuse the retry.
    Ok(SelectedRun {
        fire_id: id_or_period.to_owned(),
        details: None,
    })
}

/// Prints a note for each paused flow of the namespace, with the command that resumes it. A flow is a queue that tasks
/// share. While it is paused, a retry of their runs is accepted but not sent.
async fn warn_of_paused_flows(api: &Api) {
    const NAMED_MAX: usize = 10;

    // The notes are only hints, so a failure to list the flows must not fail the command.
    let Ok(list) = api.auxiliary_client().list_flows().await else {
        return;
    };

    let namespace = api.namespace.as_ref().map_or(DEFAULT, Namespace::as_str);
    for flow in list.flows.iter().filter(|flow| flow.paused.is_some()).take(NAMED_MAX) {
        let no_flags = "";
        let resume_command = command(namespace, "flow resume", &flow.name, no_flags);
        complain(&escaped(&format!(
            "note: the flow {} is paused, so any runs of that flow wait for: {resume_command}",
            flow.name
        )));
    }
}

fn in_doubt_error(id: &str, run: &UnfinishedRun) -> CliError {
    let message = match &run.period {
        Some(label) => format!("the work of period {label} may have been done"),
        None => format!("the run due at {} may have done its work", run.due_at),
    };

    let fire_id = &run.fire_id;
    let advice = format!("check that; then 'xcron task retry {id} {fire_id}' or 'xcron task resolve {id} --note TEXT'");
    CliError::new(Exit::Conflict, message).next(advice)
}

/// The error for a `name` that matches no unfinished period. Unless it looks like a date, it may be a second task id.
fn unknown_period_error(id: &str, name: &str) -> CliError {
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        let message = format!("period {name} of {id} does not wait for a retry");
        let advice = format!("see 'xcron task periods {id}', and use 'xcron task run {id} --period {name}'");
        return CliError::new(Exit::Conflict, message).next(advice);
    }

    let message = format!("{name} is neither a webhook-id nor a period of {id}");
    CliError::new(Exit::Conflict, message).next("to retry several tasks, select them with --label, --target or --all")
}

/// The task's open failures, except those that are already being retried.
async fn open_failures(api: &Api, id: &str) -> anyhow::Result<Vec<Outcome>> {
    let request = api.auxiliary_client().list_open_failures(&FailedFilter::default());
    let page = request.param("task", id).await?;

    let failures = page.fires.into_iter().map(|fire| fire.outcome);
    Ok(failures.filter(|failure| !failure.redriving).collect())
}

/// The task's runs that can be retried: first its open failures (failed runs that still need attention), and then the
/// runs that await another attempt.
async fn unfinished_runs(api: &Api, id: &str) -> anyhow::Result<Vec<UnfinishedRun>> {
    let mut runs = Vec::new();
    for failure in open_failures(api, id).await? {
        runs.push(UnfinishedRun {
            // The id is optional for other outcomes, but the node always sets it for an open failure.
            fire_id: failure.fire_id.unwrap_or_default(),
            period: failure.period,
            due_at: failure.due_at,
            reason: failure.reason,
            in_doubt: failure.in_doubt,
            has_failed_for_good: true,
            // "Redrive" is the API's word for a manual retry of a failed run.
            trigger_after_retry: Trigger::Redrive,
        });
    }

    runs.extend(retrying_runs(api, id).await?);
    Ok(runs)
}

/// The task's runs that await another attempt.
async fn retrying_runs(api: &Api, id: &str) -> anyhow::Result<Vec<UnfinishedRun>> {
    let client = api.auxiliary_client();
    // The API calls runs "fires". The page size limits only the finished runs: the first page has all those in
    // progress.
    let mut retrying = client.list_fires(id).page_size(1).await?.in_progress;
    // `Trigger::Result` marks a request that only announces another run's result, so leave those out.
    retrying.retain(|run| run.retry_at.is_some() && run.trigger != Trigger::Result);
    if retrying.is_empty() {
        return Ok(Vec::new());
    }

    // `retrying` has neither failure reasons nor periods. The reasons are in the task's status.
    let retry_details = client.tasks().get(id).await?.retrying;
    let periods = running_periods(client, id).await?;

    let mut runs = Vec::new();
    for run in retrying {
        // The task's status identifies a run by its due time and the time of its next attempt.
        let retry = retry_details
            .iter()
            .find(|retry| retry.due_at == run.due_at && Some(retry.retry_at) == run.retry_at);
        let Some(retry) = retry else {
            // The run's next attempt has started since it was listed, or the run has ended.
            continue;
        };

        let period = periods
            .iter()
            .find(|period| period.fire_id.as_ref() == Some(&run.fire_id));
        let period_label = period.map(|status| status.period.clone());
        runs.push(UnfinishedRun::awaiting_next_attempt(run, &retry.reason, period_label));
    }
    Ok(runs)
}

/// The periods (days, weeks or months) that the task is processing now. Empty for a task that has no `period` setting.
async fn running_periods(client: &Client, id: &str) -> anyhow::Result<Vec<PeriodStatus>> {
    let mut query = PeriodQuery::default();
    query.state = vec![PeriodState::Running];
    match client.list_periods(id, &query).page_size(PERIODS_UNFINISHED_MAX).await {
        Ok(page) => Ok(page.periods),
        // The node responds with this code if the task has no such setting.
        Err(error) if error.code() == Some(&Code::PeriodConflict) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Picks the run to act on when the user has named none. The candidates are the task's open failures: unresolved runs
/// that have failed for good. If there are none, the candidates are the runs that await another attempt.
///
/// Fails unless there is exactly one candidate. The error then suggests `xcron task <subcommand>`.
pub(super) async fn only_unfinished(api: &Api, id: &str, subcommand: &str) -> anyhow::Result<UnfinishedRun> {
    let mut runs = unfinished_runs(api, id).await?;
    if runs.iter().any(|run| run.has_failed_for_good) {
        runs.retain(|run| run.has_failed_for_good);
    }

    if runs.is_empty() {
        let message = format!("{id} has no open failure that waits for a retry");
        return Err(CliError::new(Exit::Conflict, message).into());
    }
    if runs.len() == 1 {
        return Ok(runs.remove(0));
    }

    // List the candidates, so that the user can name one.
    for run in &runs {
        let period_or_due = run.period.clone().unwrap_or(run.due_at.to_string());
        complain(&format!("{}  {period_or_due}  {}", run.fire_id, run.reason));
    }

    let message = format!("{id} has {} unfinished runs", runs.len());
    // Users know a run's `fire_id` from the `webhook-id` header of its callback.
    let advice = format!("name one: xcron task {subcommand} {id} WEBHOOK-ID");
    Err(CliError::new(Exit::Conflict, message).next(advice).into())
}

/// Warns that a manual run does not close the task's open failure (an earlier failed run that still needs attention),
/// because users often mistake `task run` for a retry.
pub(super) async fn warn_of_open(api: &Api, ids: &[String]) {
    if let [id] = ids
        && api.refuse_curl().is_ok()
        && let Some(last) = open_failures(api, id).await.unwrap_or_default().last()
        && last.period.is_none()
    {
        complain(&format!(
            "note: the run due at {} stays an open failure; if this run does its work, close it with 'xcron task resolve {id}'",
            last.due_at
        ));
    }
}
