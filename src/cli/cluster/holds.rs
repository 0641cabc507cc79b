//! `xcron cluster freeze` and `xcron cluster resume-runs`.

use std::time::Duration;

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::{Form, Show};
use crate::{complain, print};
use xcron_types::backup::OverdueQuery;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DRAIN_POLLS_MAX: u32 = 1_200;

#[derive(Debug, clap::Args)]
pub(super) struct Resume {
    /// Only list the overdue runs, one on each line
    #[arg(long)]
    dry_run: bool,
    /// With fail, overdue runs become open failures instead of running, for you to retry or resolve [default: run]
    #[arg(long, value_parser = [clap::builder::PossibleValue::new("run").alias("fire"), "fail".into()])]
    overdue: Option<String>,
}

pub(super) async fn freeze(api: &Api, show: Show) -> anyhow::Result<()> {
    for polls in 0..DRAIN_POLLS_MAX {
        let response = api.sdk().freeze().send().await?;
        if response.value.draining == 0 {
            return show.done(
                "cluster",
                &response.body,
                "frozen: no task runs or changes until 'xcron cluster unfreeze'",
            );
        }
        if polls == 0 {
            complain("waiting for the callbacks in flight");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(CliError::new(
        Exit::Unavailable,
        "the cluster is frozen, but some callbacks have no outcome yet",
    )
    .next("repeat this command, or run 'xcron cluster unfreeze'")
    .into())
}

pub(super) async fn resume(api: &Api, show: Show, args: &Resume) -> anyhow::Result<()> {
    if args.dry_run {
        return list(api, show).await;
    }
    let (request, message) = match args.overdue.as_deref() {
        Some("fail") => (
            api.sdk().resume_firing().param("overdue", "fail"),
            "runs resumed; those that were overdue are open failures: see 'xcron runs --failed'",
        ),
        _ => (
            api.sdk().resume_firing(),
            "runs resumed; overdue tasks follow their misfire policy",
        ),
    };
    show.done("cluster", &request.raw().await?.body, message)
}

/// Prints the overdue runs page by page, because there may be millions.
async fn list(api: &Api, show: Show) -> anyhow::Result<()> {
    let (mut query, mut count) = (OverdueQuery::default(), 0);
    loop {
        let page = api.sdk().list_overdue(&query).await?;
        count += page.runs.len();
        for run in page.runs {
            let line = match show.form() {
                Form::Id => run.task,
                _ if show.is_for_people() => format!(
                    "{}  {:<8}  {}  {}",
                    run.due_at,
                    if run.withheld { "withheld" } else { "fires" },
                    run.namespace,
                    run.task
                ),
                Form::Yaml => format!("- {}", serde_json::to_string(&run)?),
                _ => serde_json::to_string(&run)?,
            };
            print(&(line + "\n"))?;
        }
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            complain(&format!(
                "overdue: {count}, with one line for all missed due times of a task; nothing was changed"
            ));
            return Ok(());
        }
    }
}
