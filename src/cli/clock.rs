//! `xcron clock`: shows a node's time, advances the test clock, and accepts a wall clock that no other node can confirm.

use std::process::ExitCode;

use clap::Subcommand;
use futures_util::TryStreamExt;

use crate::exit::usage;
use crate::online::Online;
use crate::output::Show;
use xcron_client::Client;
use xcron_types::clock::{AdvanceEvent, AdvanceRequest, ClockAttempt};
use xcron_types::json::{Duration, Timestamp};
use xcron_types::problem::Code;

const EXAMPLES: &str = "\
If a node's wall clock jumps by more than five minutes, or the node starts long after its last trusted time, it holds back runs
until its peers confirm the new time, the jump is undone, or clock_hold_secs has passed. 'accept' confirms the new time.

Examples:
  xcron clock accept
  xcron clock accept --api http://10.0.0.1:8000
  xcron clock advance --by 30m                 on a node of 'xcron dev --clock'";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Confirm that this node's clock is correct, and release the runs it holds back
    Accept,
    /// Print this node's time
    Now,
    /// Move the test clock, and print each callback on the way
    #[command(group(clap::ArgGroup::new("goal").required(true).args(["by", "to"])))]
    Advance {
        /// Move it by this long, such as 30d
        #[arg(long, value_name = "DURATION")]
        by: Option<Duration>,
        /// Move it to this time, such as 2027-02-01T00:00:00Z
        #[arg(long, value_name = "TIMESTAMP")]
        to: Option<Timestamp>,
        /// Real time for which a long job may hold the clock [default: 10s]
        #[arg(long, value_name = "DURATION")]
        wait: Option<Duration>,
    },
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(online(args.online.api()?.sdk(), args.show, &args.command))?;
    Ok(ExitCode::SUCCESS)
}

async fn online(client: &Client, show: Show, command: &Command) -> anyhow::Result<()> {
    match *command {
        Command::Accept => {
            let response = client.accept_clock().send().await?;
            let moved_ms = response.value.moved_ms;
            let message = format!("accepted a clock jump of {} s; due tasks now run", moved_ms / 1_000);
            show.done(&moved_ms.to_string(), &response.body, &message)
        }
        Command::Now => {
            let response = client.clock().send().await?;
            let now = response.value.now.to_string();
            show.done(&now, &response.body, &now)
        }
        Command::Advance { by, to, wait } => {
            let mut events = match client.advance_clock(&AdvanceRequest { by, to, wait }).await {
                // The usual advice for this code is about creating a task.
                Err(error) if error.code() == Some(&Code::Past) => return Err(usage(error.to_string())),
                events => events?,
            };
            while let Some(event) = events.try_next().await? {
                let (id, message) = match &event {
                    AdvanceEvent::Attempt(ClockAttempt {
                        at,
                        task,
                        attempt,
                        status,
                        ..
                    }) => {
                        let result = status.map_or("no response".to_owned(), |status| status.to_string());
                        (task.clone(), format!("{at}  {task}  attempt {attempt}: {result}"))
                    }
                    AdvanceEvent::Done { at } => (at.to_string(), format!("it is now {at}")),
                };
                show.done(&id, &serde_json::to_vec(&event)?, &message)?;
            }
            Ok(())
        }
    }
}
