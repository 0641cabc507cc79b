//! The duties of process 1, for a worker that is a container's entry point.
//!
//! Process 1 starts the real worker as its child, forwards signals to it, and reaps orphans. Reaping in the worker
//! itself would take the exit statuses of the worker's own children. The kernel kills every other process when
//! process 1 exits, so they first get time to end cleanly.

use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, wait};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::timeout;

/// How long the guards of a crashed worker get to terminate their commands and record the results.
const GUARDS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the background processes of finished commands get between SIGTERM and the container's end.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// Acts as a container's process 1: runs the worker as a child, and afterwards lets the remaining processes end.
/// Returns the worker's exit code, or 128 plus the number of the signal that killed it.
pub fn run() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        let mut child_exits = signal(SignalKind::child())?;
        let status = supervise_worker(&mut child_exits).await?;
        if !status.success() {
            // The worker may have crashed. Each command has a supervising process, its guard, which now needs time to
            // stop the command and record the result.
            wait_for_children(&mut child_exits, GUARDS_TIMEOUT).await;
        }

        // The kernel kills all other processes when process 1 exits, so let them end cleanly first.
        terminate_all_other_processes();
        wait_for_children(&mut child_exits, BACKGROUND_TIMEOUT).await;
        anyhow::Ok(status)
    })?;

    let code = status.code().unwrap_or(128 + status.signal().unwrap_or(0));
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

fn terminate_all_other_processes() {
    // Signalling group 1 calls `kill` with the process id -1, which means every other process of the container.
    let _ = kill_process_group(Pid::INIT, Signal::TERM);
}

/// Starts the worker as a child process, forwards signals to it, and returns its exit status. Also reaps any other
/// child that exits, because a container's first process inherits all orphans.
async fn supervise_worker(child_exits: &mut unix::Signal) -> anyhow::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut quit = signal(SignalKind::quit())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut window_change = signal(SignalKind::window_change())?;
    let has_terminal = io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();

    let program = std::env::current_exe().context("the worker needs /proc to be mounted")?;
    let child = Command::new(program).args(std::env::args_os().skip(1)).spawn();
    let worker = Pid::from_child(&child.context("cannot start the worker's process")?);

    loop {
        // Reap all children that have exited, because one SIGCHLD on `child_exits` can stand for several.
        while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
            if pid == worker {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
        }

        let forwarded = tokio::select! {
            _ = child_exits.recv() => continue,
            _ = terminate.recv() => Signal::TERM,
            _ = interrupt.recv() => Signal::INT,
            // Treat SIGQUIT as a normal stop, because base images such as nginx's make it their stop signal.
            _ = quit.recv() => Signal::TERM,
            // SIGWINCH is the stop signal of Apache's images. With a terminal, it may only mean that the window changed.
            _ = window_change.recv(), if !has_terminal => Signal::TERM,
            _ = hangup.recv() => Signal::HUP,
        };
        // Ignore errors: if the worker has just exited, the next iteration reaps it.
        let _ = kill_process(worker, forwarded);
    }
}

/// Waits until all child processes have exited, or until `limit` has passed.
async fn wait_for_children(child_exits: &mut unix::Signal, limit: Duration) {
    drop(timeout(limit, reap_all(child_exits)).await);
}

/// Reaps children until none is left.
async fn reap_all(child_exits: &mut unix::Signal) {
    while let Ok(reaped) = wait(WaitOptions::NOHANG) {
        if reaped.is_none() {
            child_exits.recv().await;
        }
    }
}
