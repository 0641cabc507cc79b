//! `xcron cluster freeze` and `xcron cluster resume-runs`.

use std::time::Duration;

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::{Form, Show};
use crate::{complain, print};
use xcron_types::backup::OverdueQuery;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const FREEZE_POLLS_MAX: u32 = 1_200;

#[derive(Debug, clap::Args)]
pub(super) struct Resume {
    /// Only list the overdue runs, one on each line
    #[arg(long)]
    dry_run: bool,
    /// With fail, overdue runs become open failures instead of running, for you to retry or resolve [default: run]
    #[arg(long, value_parser = ["run", "fail"])]
    overdue: Option<String>,
}

/// `xcron cluster freeze`: stops all tasks from running or changing, and waits until no callback is in flight.
///
/// The freeze request is safe to repeat, so this polls by sending it again.
pub(super) async fn freeze(api: &Api, show: Show) -> anyhow::Result<()> {
    for poll in 0..FREEZE_POLLS_MAX {
        let response = api.sdk().freeze().send().await?;
        let groups_with_callbacks_in_flight = response.value.draining;
        if groups_with_callbacks_in_flight == 0 {
            let message = "frozen: no task runs or changes until 'xcron cluster unfreeze'";
            return show.done("cluster", &response.body, message);
        }

        if poll == 0 {
            complain("waiting for the callbacks in flight");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let message = "the cluster is frozen, but some callbacks have no outcome yet";
    let advice = "repeat this command, or run 'xcron cluster unfreeze'";
    Err(CliError::new(Exit::Unavailable, message).next(advice).into())
}

/// `xcron cluster resume-runs`: lets tasks run again after they were put on hold, for example by a restore.
/// A dry run only lists the runs that have become overdue.
pub(super) async fn resume(api: &Api, show: Show, args: &Resume) -> anyhow::Result<()> {
    if args.dry_run {
        return list_overdue(api, show).await;
    }

    // `--overdue fail` records the overdue runs as failures, for the user to retry or resolve. By default, each task's
    // misfire policy says what happens to its missed runs.
    let should_fail_overdue = args.overdue.as_deref() == Some("fail");
    let mut request = api.sdk().resume_firing();
    if should_fail_overdue {
        request = request.param("overdue", "fail");
    }
    let response = request.raw().await?;

    let message = if should_fail_overdue {
        "runs resumed; those that were overdue are open failures: see 'xcron runs --failed'"
    } else {
        "runs resumed; overdue tasks follow their misfire policy"
    };
    show.done("cluster", &response.body, message)
}

/// Prints the runs that have become overdue while runs are on hold, for example after a restore from a backup.
///
/// There may be millions, so each page is printed as it arrives. The node lists all missed due times of a task as one
/// entry.
async fn list_overdue(api: &Api, show: Show) -> anyhow::Result<()> {
    let mut query = OverdueQuery::default();
    let mut count = 0;
    loop {
        let page = api.sdk().list_overdue(&query).await?;
        count += page.runs.len();

        for run in page.runs {
            let line = match show.form() {
                Form::Table | Form::Wide => {
                    // Show what resuming does with the run. A withheld run waits for a person's decision instead of
                    // being sent, because it may already have been done before the restore.
                    let on_resume = if run.withheld { "withheld" } else { "fires" };
                    format!("{}  {on_resume:<8}  {}  {}", run.due_at, run.namespace, run.task)
                }
                Form::Id => run.task,
                Form::Yaml => format!("- {}", serde_json::to_string(&run)?),
                Form::Json => serde_json::to_string(&run)?,
            };
            print(&(line + "\n"))?;
        }

        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            break;
        }
    }

    // The summary goes to standard error, so that scripts get only the list.
    complain(&format!(
        "overdue: {count}, with one line for all missed due times of a task; nothing was changed"
    ));
    Ok(())
}
