//! `xcron task retry`: sends a failed run again if no user has marked it as resolved, or makes a pending retry happen
//! now.

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::checked;
use crate::task::wait;
use xcron_core::features::overdue::item::command;
use xcron_types::failures::TrackedOutcome;
use xcron_types::fires::{FailedFilter, FireRef, RedriveRequest};
use xcron_types::id::{DEFAULT, Namespace};
use xcron_types::json::Timestamp;
use xcron_types::limits::PERIODS_UNFINISHED_MAX;
use xcron_types::periods::{PeriodQuery, PeriodState};
use xcron_types::problem::Code;
use xcron_types::task::Trigger;
use xcron_types::tasks::StartedRun;
use xcron_types::text::escaped;

pub(super) mod many;

pub(super) struct Retry {
    pub(super) id: String,
    /// The run to retry, as its `webhook-id` or the label of the period that it processes, such as `2027-03-02`. With
    /// `None`, the task must have exactly one run to retry, and that run is chosen.
    pub(super) fire_id: Option<String>,
    pub(super) wait: bool,
    pub(super) dry_run: bool,
}

/// A run that can be retried: one that has failed and that no user has marked as resolved, or one that is waiting for
/// its next attempt.
pub(super) struct Unfinished {
    pub(super) fire_id: String,
    period: Option<String>,
    due_at: Timestamp,
    reason: String,
    in_doubt: bool,
    /// True if the run has failed with no attempts left, and false if it is waiting for its next attempt.
    is_final: bool,
    /// The trigger under which the retried run will appear in the history, so that `--wait` can find it.
    trigger: Trigger,
}

impl Retry {
    /// Selects the run to retry. Returns its details, if it is among the task's unfinished runs, and its `webhook-id`.
    /// A run that may already have done its work must be named explicitly.
    async fn choose(&self, api: &Api, id: &str) -> anyhow::Result<(Option<Unfinished>, String)> {
        let Some(name) = &self.fire_id else {
            let only = only_unfinished(api, id, "retry").await?;
            let fire_id = only.fire_id.clone();
            if !only.in_doubt {
                return Ok((Some(only), fire_id));
            }
            let why = only.period.map_or(
                format!("the job due at {} may have done its work", only.due_at),
                |label| format!("the work of period {label} may have been done"),
            );
            let next =
                format!("check that; then 'xcron task retry {id} {fire_id}' or 'xcron task resolve {id} --note TEXT'");
            return Err(CliError::new(Exit::Conflict, why).next(next).into());
        };
        let named = unfinished(api, id)
            .await?
            .into_iter()
            .find(|run| run.fire_id == *name || run.period == self.fire_id);
        if named.is_none() && name.contains('-') && !name.starts_with(|first: char| first.is_ascii_digit()) {
            let error = CliError::new(
                Exit::Conflict,
                format!("{name} is neither a webhook-id nor a period of {id}"),
            );
            return Err(error
                .next("to retry several tasks, select them with --label, --target or --all")
                .into());
        }
        if named.is_none() && name.contains('-') {
            let error = CliError::new(
                Exit::Conflict,
                format!("period {name} of {id} does not wait for a retry"),
            );
            return Err(error
                .next(format!(
                    "see 'xcron task periods {id}', and use 'xcron task run {id} --period {name}'"
                ))
                .into());
        }
        let fire_id = named.as_ref().map_or(name, |run| &run.fire_id).clone();
        Ok((named, fire_id))
    }

    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = checked(&self.id)?;
        let (failure, fire_id) = self.choose(api, id).await?;
        let trigger = failure.as_ref().map_or(Trigger::Redrive, |failure| failure.trigger);
        let fires = Some(vec![FireRef {
            task: id.to_owned(),
            fire_id: fire_id.clone(),
        }]);
        let response = api
            .sdk()
            .redrive(&RedriveRequest {
                fires,
                dry_run: self.dry_run.then_some(true),
                ..RedriveRequest::default()
            })
            .send()
            .await?;
        if let Some(refused) = response.value.refused.first() {
            let exit = match refused.code.status() {
                404 => Exit::NotFound,
                500.. => Exit::Unavailable,
                _ => Exit::Conflict,
            };
            return Err(CliError::new(exit, refused.detail.clone()).into());
        }
        let period = failure.as_ref().and_then(|failure| failure.period.clone());
        let due_at = failure.map(|failure| failure.due_at).unwrap_or_default();
        let verb = if self.dry_run {
            "dry run: would retry"
        } else {
            "retrying"
        };
        let message = period.map_or(format!("{verb} the run of {id} due at {due_at}"), |label| {
            format!("{verb} period {label} of {id}")
        });
        warn_of_paused_flows(api).await;
        if !self.wait {
            return show.done(id, &response.body, &message);
        }
        complain(&message);
        wait::follow(
            &api.with_failover().await?,
            show,
            id,
            (&StartedRun { fire_id, due_at }, trigger),
        )
        .await
    }
}

/// Names the namespace's paused flows, because a retry is accepted but not sent while the run's flow is paused.
async fn warn_of_paused_flows(api: &Api) {
    const NAMED_MAX: usize = 10;
    let Ok(list) = api.lookup().list_flows().await else {
        return;
    };

    let namespace = api.namespace.as_ref().map_or(DEFAULT, Namespace::as_str);
    for flow in list.flows.iter().filter(|flow| flow.paused.is_some()).take(NAMED_MAX) {
        let resume = command(namespace, "flow resume", &flow.name, "");
        complain(&escaped(&format!(
            "note: the flow {} is paused, so any runs of that flow wait for: {resume}",
            flow.name
        )));
    }
}

async fn open(api: &Api, id: &str) -> anyhow::Result<Vec<TrackedOutcome>> {
    let page = api
        .lookup()
        .list_open_failures(&FailedFilter::default())
        .param("task", id)
        .await?;
    Ok(page
        .fires
        .into_iter()
        .map(|fire| fire.outcome)
        .filter(|failure| !failure.redriving)
        .collect())
}

async fn unfinished(api: &Api, id: &str) -> anyhow::Result<Vec<Unfinished>> {
    let failed = open(api, id).await?.into_iter().map(|failure| Unfinished {
        fire_id: failure.outcome.fire_id.unwrap_or_default(),
        period: failure.period,
        due_at: failure.outcome.due_at,
        reason: failure.outcome.reason,
        in_doubt: failure.in_doubt,
        is_final: true,
        trigger: Trigger::Redrive,
    });
    let mut retrying = api.lookup().list_fires(id).page_size(1).await?.in_progress;
    retrying.retain(|run| run.retry_at.is_some() && run.trigger != Trigger::Result);
    if retrying.is_empty() {
        return Ok(failed.collect());
    }
    // The response of `list_fires` has neither a run's failure reason nor the period (day, week or month) that it
    // processes. Read the reason from the task, and the period from the task's list of periods.
    let reasons = api.lookup().tasks().get(id).await?.retrying;
    let mut query = PeriodQuery::default();
    query.state = vec![PeriodState::Running];
    let periods = match api
        .lookup()
        .list_periods(id, &query)
        .page_size(PERIODS_UNFINISHED_MAX)
        .await
    {
        Err(error) if error.code() == Some(&Code::PeriodConflict) => Vec::new(),
        page => page?.periods,
    };
    let retrying = retrying.into_iter().filter_map(|run| {
        let reason = &reasons
            .iter()
            .find(|own| (own.due_at, Some(own.retry_at)) == (run.due_at, run.retry_at))?
            .reason;
        let period = periods
            .iter()
            .find(|period| period.fire_id.as_ref() == Some(&run.fire_id));
        Some(Unfinished {
            period: period.map(|period| period.period.clone()),
            fire_id: run.fire_id,
            due_at: run.due_at,
            reason: reason.clone(),
            in_doubt: reason == "heartbeat_lost",
            is_final: false,
            trigger: run.trigger,
        })
    });
    Ok(failed.chain(retrying).collect())
}

/// Returns the task's only open failure (a failed run that still needs attention) or, if it has none, its only run that
/// is waiting for another attempt. Fails if there is not exactly one. `verb` is the subcommand to suggest in the error.
pub(super) async fn only_unfinished(api: &Api, id: &str, verb: &str) -> anyhow::Result<Unfinished> {
    let mut all = unfinished(api, id).await?;
    if all.iter().any(|run| run.is_final) {
        all.retain(|run| run.is_final);
    }
    let all = match <[_; 1]>::try_from(all) {
        Ok([only]) => return Ok(only),
        Err(all) => all,
    };
    if all.is_empty() {
        return Err(CliError::new(
            Exit::Conflict,
            format!("{id} has no open failure that waits for a retry"),
        )
        .into());
    }
    for failure in &all {
        complain(&format!(
            "{}  {}  {}",
            failure.fire_id,
            failure.period.clone().unwrap_or(failure.due_at.to_string()),
            failure.reason
        ));
    }
    let error = CliError::new(Exit::Conflict, format!("{id} has {} unfinished runs", all.len()));
    Err(error
        .next(format!("name one: xcron task {verb} {id} WEBHOOK-ID"))
        .into())
}

/// Warns that a manual run does not close the task's open failure (an earlier failed run that still needs attention),
/// because users often mistake `task run` for a retry.
pub(super) async fn warn_of_open(api: &Api, ids: &[String]) {
    if let [id] = ids
        && api.refuse_curl().is_ok()
        && let Some(last) = open(api, id).await.unwrap_or_default().last()
        && last.period.is_none()
    {
        complain(&format!(
            "note: the run due at {} stays an open failure; if this run does its work, close it with 'xcron task resolve {id}'",
            last.due_at
        ));
    }
}
