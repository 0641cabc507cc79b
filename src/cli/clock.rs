//! `xcron clock`: accepts the wall clock of a node when no other node can confirm it.

use std::process::ExitCode;

use clap::Subcommand;

use crate::cli::online::Online;
use crate::cli::output::Show;

const EXAMPLES: &str = "\
If a node's wall clock jumps by more than five minutes, or the node starts long after its last trusted time, it holds back runs
until its peers confirm the new time, the jump is undone, or clock_hold_secs has passed. This command confirms the new time.

Examples:
  xcron clock accept
  xcron clock accept --api http://10.0.0.1:8000";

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
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let Command::Accept = args.command;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(args.online.api()?.sdk().accept_clock().send())?;
    let moved_ms = response.value.moved_ms;
    let message = format!("accepted a clock jump of {} s; due tasks now run", moved_ms / 1_000);
    args.show.done(&moved_ms.to_string(), &response.body, &message)?;
    Ok(ExitCode::SUCCESS)
}
