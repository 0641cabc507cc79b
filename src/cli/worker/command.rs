//! Runs a command through a guard process (see `guard.rs`): starts the guard, asks it to terminate the command when
//! necessary, and turns the command's exit into the final report.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

use crate::worker::config::Job;
use crate::worker::guard::{self, Exit, Launch};
use crate::worker::processes::{kill_orphans, signal_descendants};
use crate::worker::relay::NewOutput;
use crate::worker::request::RunRequest;
use crate::worker::run_store::private_file;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::{ClaimedReport, ReportRequest, ReportStatus};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SURVIVORS: &str = "some of its processes cannot be killed";

/// Runs a job's command and returns the final report. The command is terminated if this future is dropped, or if `stop`
/// completes; the output of `stop` is the reason to report.
///
/// `lock` is the file that the guard process keeps locked until the command has ended. `live` gets the latest output.
pub(super) async fn run(
    job: &Job,
    request: RunRequest,
    lock: &Path,
    log: PathBuf,
    live: &watch::Sender<OutputUpdate>,
    stop: impl Future<Output = String>,
) -> ClaimedReport {
    let launch = Launch {
        argv: job.argv.clone(),
        environment: job.environment.clone().into_iter().chain(request.variables).collect(),
        input: job
            .stdin
            .clone()
            .map_or_else(|| request.body.to_vec(), String::into_bytes),
        kill_after: job.kill_after,
        harmless_exit_codes: job.harmless_exit_codes.clone(),
        copies_output: job.copies_output,
        log: log.into(),
        followed_log: job.log_file.clone().map(Into::into),
        identity: lock.with_extension("pid").into(),
    };
    let mut guard = match spawn_guard(&job.directory, lock) {
        Ok(guard) => guard,
        Err(cause) => {
            return failure(format!(
                "cannot start the command in {}: {cause}",
                job.directory.display()
            ));
        }
    };
    let mut lifeline = guard.stdin.take().expect("it is piped");
    let messages = guard.stdout.take().expect("it is piped");
    let launch = serde_json::to_string(&launch).expect("its keys are strings") + "\n";
    // A failed write means that the guard has died, which the read below detects as the end of its output.
    drop(lifeline.write_all(launch.as_bytes()).await);
    let mut exit = pin!(read_until_exit(messages, &request.job, &request.id, live));
    let (exit, why) = tokio::select! {
        exit = &mut exit => (exit, String::new()),
        why = stop => {
            drop(lifeline);
            (exit.await, why)
        }
    };
    let Some(exit) = exit else {
        // Kill the dead guard's descendants. The guard is not reaped yet, so its session id cannot have been reused.
        if let Some(session) = guard.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            signal_descendants(session, None, &[Signal::KILL]);
        }
        let mut report = end_unguarded(lock, "the command's guard process was killed").await;
        report.output = Some(live.borrow().output.clone()).filter(|output| !output.is_empty());
        return report;
    };
    final_report(exit, &why)
}

/// Passes on the output that a guard sends, and returns the command's exit. `None` means that the guard has died.
async fn read_until_exit(
    messages: ChildStdout,
    job: &str,
    id: &str,
    live: &watch::Sender<OutputUpdate>,
) -> Option<Exit> {
    let mut messages = BufReader::new(messages).lines();
    loop {
        let message = messages.next_line().await.ok()??;
        let Ok(output) = serde_json::from_str::<NewOutput>(&message) else {
            return serde_json::from_str(&message).ok();
        };

        if let Some(update) = output.live {
            live.send_replace(update);
        }
        for line in output.copied {
            info!(job, id, "output: {line}");
            // Heartbeats share this task, and must not wait for thousands of lines.
            tokio::task::yield_now().await;
        }
    }
}

/// Kills what is left of a command whose guard has died, and returns the final report.
async fn end_unguarded(lock: &Path, why: &str) -> ClaimedReport {
    let marker = format!("XCRON_PROGRESS_FILE={}", lock.with_extension("progress").display());
    if kill_orphans(&lock.with_extension("pid"), &marker).await {
        in_doubt(failure(why.to_owned()))
    } else {
        in_doubt(failure(format!("{why}; {SURVIVORS}")))
    }
}

fn spawn_guard(directory: &Path, lock: &Path) -> io::Result<Child> {
    let lock = private_file(lock)?;
    lock.try_lock()?;
    // `/proc/self/exe` refers to the running binary even after an upgrade has replaced the file on disk.
    Command::new("/proc/self/exe")
        .arg0(guard::NAME)
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(lock)
        .spawn()
}

/// Whether a guard process has this file locked, which means that its command is still running.
pub(super) fn is_running(lock: &Path) -> bool {
    File::open(lock).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Recovers a command's result after a worker crash: waits for the surviving guard process (the command's supervisor)
/// to release `lock`, and reads the exit that the guard wrote there. Without a recorded exit, the returned report says
/// that the run failed and is in doubt, meaning that its work may have been done.
pub(super) async fn recover(lock: &Path) -> ClaimedReport {
    while is_running(lock) {
        sleep(POLL_INTERVAL).await;
    }
    match serde_json::from_slice(&fs::read(lock).unwrap_or_default()) {
        Ok(exit) => final_report(exit, "terminated because the worker crashed during this run"),
        Err(_) => end_unguarded(lock, "the worker or its machine crashed during this run").await,
    }
}

pub(super) fn failure(message: String) -> ClaimedReport {
    let mut report = ClaimedReport::from(ReportRequest::new(ReportStatus::Failed));
    report.message = Some(message);
    report
}

fn in_doubt(mut report: ClaimedReport) -> ClaimedReport {
    (report.message.get_or_insert_default()).push_str("; the command may have done all, part or none of its work");
    report.in_doubt = Some(true);
    report
}

/// Turns a command's exit into the final report. `why` is the reason to report if the worker terminated the command.
fn final_report(exit: Exit, why: &str) -> ClaimedReport {
    let status = exit.status.map(ExitStatus::from_raw);
    let parts = [
        exit.was_terminated.then(|| why.to_owned()),
        status
            .and_then(|status| status.code())
            .map(|code| format!("exit code {code}")),
        (exit.is_harmless && !exit.was_terminated).then(|| "listed in `harmless_exit_codes`".to_owned()),
        status
            .and_then(|status| status.signal())
            .map(|signal| format!("killed by signal {signal}")),
        (status.is_none() && !exit.has_survivors).then(|| "cannot start the command".to_owned()),
        exit.has_survivors.then(|| SURVIVORS.to_owned()),
        exit.log_error.map(|cause| format!("cannot write the log: {cause}")),
    ];
    let mut report = failure(parts.into_iter().flatten().collect::<Vec<_>>().join("; "));
    report.output = Some(exit.output).filter(|output| !output.is_empty());
    let is_success = exit.is_harmless || status.is_some_and(|status| status.success());
    // After our SIGTERM, exit code 0 can mean "finished the work" or "stopped cleanly", so the result is unknown.
    if exit.has_survivors || (is_success && exit.was_terminated) {
        return in_doubt(report);
    }
    if is_success {
        report.status = ReportStatus::Succeeded;
    }
    report
}
