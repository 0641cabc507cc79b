//! `xcron task delete`, and the `--revive` and `--restart` flags of `xcron task create`.

use http::StatusCode;

use crate::online::Api;
use crate::output::Show;
use crate::task::ids::{for_each, validate_task_id};
use crate::task::periods::print_unfinished_periods;
use crate::task::written;
use crate::{complain, print};
use xcron_types::json::Duration;
use xcron_types::tasks::Fired;
use xcron_types::v1::TaskSpec;

#[derive(Debug, clap::Args)]
pub(super) struct ArmingFlags {
    /// Reuse the id even if a deleted task still reserves it
    #[arg(long, requires = "id")]
    revive: bool,
    /// Debounce: count --after from now, and replace the task if it exists or has finished
    #[arg(long, requires = "id", conflicts_with_all = ["cron", "at", "every", "fixed_delay", "manual"])]
    restart: bool,
    /// With --restart: run at most this long after the first restart since the last run, such as 1h
    #[arg(long, value_name = "DURATION", requires = "restart")]
    max_wait: Option<Duration>,
}

impl ArmingFlags {
    pub(super) fn is_set(&self) -> bool {
        self.revive || self.restart
    }

    /// `xcron task create` with `--revive`, which reuses a deleted task's id, or with `--restart`, which replaces the
    /// task and counts its `--after` delay from now.
    pub(super) async fn run(&self, api: &Api, show: Show, id: &str, task: &TaskSpec) -> anyhow::Result<()> {
        let mut request = api.sdk().tasks().put(validate_task_id(id)?, task);
        if self.revive {
            request = request.revive();
        }
        // Without `--restart`, a create must not overwrite an existing task.
        request = if self.restart {
            request.restart()
        } else {
            request.if_absent()
        };
        if let Some(max_wait) = self.max_wait {
            // This limits how long repeated restarts can postpone the run.
            request = request.max_wait(max_wait);
        }

        let response = request.send().await?;
        // Even `if_absent` succeeds for an existing task if this request is a repeat of the one that created it.
        let existed = response.status != StatusCode::CREATED;
        if !existed {
            print_written(show, "created", id, &response.body)?;
        } else if self.restart {
            print_written(show, "restarted", id, &response.body)?;
        } else {
            return written::report_existing(show, &response.value, &response.body);
        }
        written::report_next_run(api, show, id).await;
        Ok(())
    }
}

/// Reports a write as `VERB ID`, such as `created backup`, followed by the node's notes. A format such as JSON prints
/// the node's `response_body` in place of that line.
fn print_written(show: Show, verb: &str, id: &str, response_body: &[u8]) -> anyhow::Result<()> {
    show.done(id, response_body, &format!("{verb} {id}"))?;
    written::report_notes(response_body);
    Ok(())
}

/// Deletes each task, and says whether its callback had been sent. If the output is piped, the remark about the
/// callback goes to standard error, because scripts expect exactly `deleted ID` on standard output.
pub(super) async fn delete(api: &Api, show: Show, ids: &[String], if_unsent: bool) -> anyhow::Result<()> {
    for_each(ids, async |id: &str| delete_task(api, show, id, if_unsent).await).await
}

/// Deletes one task, and tells the user whether its callback had been sent. With `if_unsent`, a task whose callback
/// was already sent is not deleted.
async fn delete_task(api: &Api, show: Show, id: &str, if_unsent: bool) -> anyhow::Result<()> {
    let request = if if_unsent {
        api.sdk().tasks().delete_if_unsent(id)
    } else {
        api.sdk().tasks().delete(id)
    };
    let response = request.send().await?;
    // A task can process one period, such as a day, per run. The record of its periods outlives the task, so the
    // unfinished ones can still be listed.
    print_unfinished_periods(api, id).await;

    let remark = match response.value.fired {
        Some(Fired::No) => "its callback was not sent, and never will be",
        Some(Fired::Yes) => "its callback had already been sent",
        // A stored delete may not have recorded whether the callback was sent.
        Some(Fired::Maybe) | None => "its callback may have been sent",
    };

    // A format such as JSON gets only the node's response, without the remark.
    if !show.is_for_people() {
        return show.print_for_programs(id, &response.body);
    }
    Ok(print_deleted(show, id, remark)?)
}

/// Prints as text that the task `id` was deleted, with a `remark` about its callback.
fn print_deleted(show: Show, id: &str, remark: &str) -> std::io::Result<()> {
    let is_on_terminal = show.is_interactive();
    if is_on_terminal {
        return print(&format!("deleted {id}: {remark}\n"));
    }

    // The output is piped, and scripts expect exactly `deleted ID`. So the remark goes to standard error.
    print(&format!("deleted {id}\n"))?;
    complain(&format!("{id}: {remark}"));
    Ok(())
}
