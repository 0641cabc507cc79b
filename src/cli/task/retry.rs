//! `xcron task retry`: sends the open failure of one task again.

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::checked;
use crate::task::wait;
use xcron_types::failures::TrackedOutcome;
use xcron_types::fires::{FailedFilter, FireRef, RedriveRequest};
use xcron_types::task::Trigger;
use xcron_types::tasks::StartedRun;

#[derive(Debug, clap::Args)]
pub(super) struct Retry {
    /// Task id
    id: String,
    /// The run, or its period; needed if the task has several open failures, or its job may have done its work
    #[arg(value_name = "WEBHOOK-ID")]
    fire_id: Option<String>,
    /// Follow the run, print its response or output, and exit with 1 unless it succeeds
    #[arg(long)]
    wait: bool,
}

impl Retry {
    /// The open failure that is meant, if it is listed, and its id.
    async fn choose(&self, api: &Api, id: &str) -> anyhow::Result<(Option<TrackedOutcome>, String)> {
        let failure = match &self.fire_id {
            Some(_) => open(api, id)
                .await?
                .into_iter()
                .find(|open| open.fire_id == self.fire_id || open.period == self.fire_id),
            None => Some(only_open(api, id, "retry").await?),
        };
        let fire_id = failure
            .as_ref()
            .and_then(|failure| failure.fire_id.clone())
            .or(self.fire_id.clone())
            .unwrap_or_default();
        if failure.is_none() && fire_id.contains('-') {
            return Err(CliError::new(
                Exit::Conflict,
                format!("period {fire_id} is not among the oldest open ones of {id}"),
            )
            .next(format!(
                "see 'xcron task periods {id}', and use 'xcron task run {id} --period {fire_id}'"
            ))
            .into());
        }
        if let Some(failure) = failure
            .as_ref()
            .filter(|failure| failure.in_doubt && self.fire_id.is_none())
        {
            let error = CliError::new(
                Exit::Conflict,
                failure.period.as_ref().map_or(
                    format!("the job due at {} may have done its work", failure.due_at),
                    |label| format!("the work of period {label} may have been done"),
                ),
            );
            return Err(error
                .next(format!(
                    "check that; then 'xcron task retry {id} {fire_id}' or 'xcron task resolve {id} --note TEXT'"
                ))
                .into());
        }
        Ok((failure, fire_id))
    }

    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = checked(&self.id)?;
        let (failure, fire_id) = self.choose(api, id).await?;
        let fires = Some(vec![FireRef {
            task: id.to_owned(),
            fire_id: fire_id.clone(),
        }]);
        let response = api
            .sdk()
            .redrive(&RedriveRequest {
                fires,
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
        let message = period.map_or(format!("retrying the run of {id} due at {due_at}"), |label| {
            format!("retrying period {label} of {id}")
        });
        if !self.wait {
            return show.done(id, &response.body, &message);
        }
        complain(&message);
        wait::follow(
            &api.with_failover().await?,
            show,
            id,
            (&StartedRun { fire_id, due_at }, Trigger::Redrive),
        )
        .await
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

/// Fails unless the task has exactly one open failure. `verb` is the subcommand that asks.
pub(super) async fn only_open(api: &Api, id: &str, verb: &str) -> anyhow::Result<TrackedOutcome> {
    let all = match <[_; 1]>::try_from(open(api, id).await?) {
        Ok([only]) => return Ok(only),
        Err(all) => all,
    };
    if all.is_empty() {
        api.lookup().get_task(id).await?;
        return Err(CliError::new(
            Exit::Conflict,
            format!("{id} has no open failure that waits for a retry"),
        )
        .into());
    }
    for failure in &all {
        complain(&format!(
            "{}  {}  {}",
            failure.fire_id.as_deref().unwrap_or_default(),
            failure.period.clone().unwrap_or(failure.due_at.to_string()),
            failure.reason
        ));
    }
    let error = CliError::new(Exit::Conflict, format!("{id} has {} open failures", all.len()));
    Err(error
        .next(format!("name one: xcron task {verb} {id} WEBHOOK-ID"))
        .into())
}

/// A manual run is often meant as a retry, and is none.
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
