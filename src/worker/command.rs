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

use crate::config::Job;
use crate::guard::{self, Exit, Launch};
use crate::processes::{kill_orphans, signal_descendants};
use crate::relay::NewOutput;
use crate::request::RunRequest;
use crate::run_store::private_file;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::{ReportRequest, ReportStatus};

/// The running binary, even after an upgrade has replaced the file on disk.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SURVIVING_PROCESSES_TEXT: &str = "some of its processes cannot be killed";

/// Runs a job's command and returns the final report. The command is terminated if this future is dropped, or if `stop`
/// completes; the output of `stop` is the reason to report.
///
/// The command runs under a guard: a child process that terminates it even if the worker dies. The guard keeps
/// `lock_path` locked until the command has ended.
pub(crate) async fn run(
    job: &Job,
    request: RunRequest,
    lock_path: &Path,
    output_log_path: PathBuf,
    live_output: &watch::Sender<OutputUpdate>,
    stop: impl Future<Output = String>,
) -> ReportRequest {
    let launch = build_launch(job, &request.body, request.variables, lock_path, output_log_path);
    let mut guard = match spawn_guard(&job.directory, lock_path) {
        Ok(guard) => guard,
        Err(cause) => {
            return failure(format!(
                "cannot start the command in {}: {cause}",
                job.directory.display()
            ));
        }
    };
    let mut guard_input = guard.stdin.take().expect("it is piped");
    let guard_output = guard.stdout.take().expect("it is piped");

    let launch_line = serde_json::to_string(&launch).expect("its keys are strings") + "\n";
    // A failed write means that the guard has died, which the read below detects as the end of its output.
    drop(guard_input.write_all(launch_line.as_bytes()).await);

    let mut wait_for_exit = pin!(read_until_exit(guard_output, &request.job, &request.id, live_output));
    let (exit, stop_reason) = tokio::select! {
        exit = &mut wait_for_exit => (exit, String::new()),
        reason = stop => {
            // Closing this pipe tells the guard to terminate the command.
            drop(guard_input);
            (wait_for_exit.await, reason)
        }
    };

    if let Some(exit) = exit {
        return final_report(exit, &stop_reason);
    }

    // The guard died without reporting an exit, so the command may still be running unsupervised.
    kill_descendants(&guard);
    // Orphans are the command's remaining processes, such as those that have left the guard's session. The report is
    // "in doubt", because the command may or may not have done its work.
    let mut report = kill_orphans_and_report_in_doubt(lock_path, "the command's guard process was killed").await;
    report.output = non_empty(live_output.borrow().output.clone());
    report
}

/// Builds the instructions for the guard, the child process that runs and supervises a job's command.
/// `lock_path` is the file that the guard keeps locked while the command runs.
fn build_launch(
    job: &Job,
    request_body: &[u8],
    request_variables: impl IntoIterator<Item = (String, String)>,
    lock_path: &Path,
    output_log_path: PathBuf,
) -> Launch {
    let input = match &job.stdin {
        Some(text) => text.clone().into_bytes(),
        None => request_body.to_vec(),
    };
    // The guard writes the command's identity to this file, so that the worker can kill the command if the guard dies.
    let pid_file = lock_path.with_extension("pid");

    Launch {
        argv: job.strict_argv.as_ref().unwrap_or(&job.argv).clone(),
        environment: job.environment.clone().into_iter().chain(request_variables).collect(),
        input,
        kill_after: job.kill_after,
        harmless_exit_codes: job.harmless_exit_codes.clone(),
        copies_output: job.copies_output_to_worker_log,
        log: output_log_path.into(),
        // If the command writes a log file of its own, the new lines there count as output too.
        followed_log: job.log_file.clone().map(Into::into),
        identity: pid_file.into(),
    }
}

/// Kills a dead guard's descendants. The guard is not reaped yet, so its session id cannot have been reused.
fn kill_descendants(guard: &Child) {
    if let Some(id) = guard.id()
        && let Ok(id) = i32::try_from(id)
        && let Some(session) = Pid::from_raw(id)
    {
        signal_descendants(session, None, &[Signal::KILL]);
    }
}

fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

/// Reads the messages of a guard, the child process that supervises a command, and passes on the command's output.
/// Returns how the command ended, or `None` if the guard has died without saying so.
async fn read_until_exit(
    messages: ChildStdout,
    job: &str,
    id: &str,
    live_output: &watch::Sender<OutputUpdate>,
) -> Option<Exit> {
    let mut messages = BufReader::new(messages).lines();
    while let Ok(Some(message)) = messages.next_line().await {
        match serde_json::from_str::<NewOutput>(&message) {
            Ok(output) => publish_output(output, job, id, live_output).await,
            // The only other kind of message is the guard's last one.
            Err(_) => return serde_json::from_str::<Exit>(&message).ok(),
        }
    }
    None
}

/// Publishes the latest tail of a command's output on `live_output`, and writes its new lines to the worker's log.
async fn publish_output(output: NewOutput, job: &str, id: &str, live_output: &watch::Sender<OutputUpdate>) {
    if let Some(latest_tail) = output.live {
        live_output.send_replace(latest_tail);
    }

    for line in output.copied {
        info!(job, id, "output: {line}");
        // Heartbeats share this Tokio task, and must not wait for thousands of lines.
        tokio::task::yield_now().await;
    }
}

/// Kills what is left of a command whose guard has died, and returns the final report.
async fn kill_orphans_and_report_in_doubt(lock: &Path, reason: &str) -> ReportRequest {
    let marker = format!("XCRON_PROGRESS_FILE={}", lock.with_extension("progress").display());
    if kill_orphans(&lock.with_extension("pid"), &marker).await {
        in_doubt(failure(reason.to_owned()))
    } else {
        in_doubt(failure(format!("{reason}; {SURVIVING_PROCESSES_TEXT}")))
    }
}

fn spawn_guard(directory: &Path, lock: &Path) -> io::Result<Child> {
    let lock = private_file(lock)?;
    lock.try_lock()?;

    Command::new(OWN_PROGRAM)
        .arg0(guard::NAME)
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(lock)
        .spawn()
}

/// Whether a guard process has this file locked, which means that its command is still running.
pub(crate) fn is_running(lock: &Path) -> bool {
    File::open(lock).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Recovers a command's result after a worker crash: waits for the surviving guard process (the command's supervisor)
/// to release `lock`, and reads the exit that the guard wrote there. Without a recorded exit, the returned report says
/// that the run failed and is in doubt, meaning that its work may have been done.
pub(crate) async fn recover(lock: &Path) -> ReportRequest {
    while is_running(lock) {
        sleep(POLL_INTERVAL).await;
    }

    match serde_json::from_slice(&fs::read(lock).unwrap_or_default()) {
        Ok(exit) => final_report(exit, "terminated because the worker crashed during this run"),
        Err(_) => kill_orphans_and_report_in_doubt(lock, "the worker or its machine crashed during this run").await,
    }
}

pub(crate) fn failure(message: String) -> ReportRequest {
    let mut report = ReportRequest::new(ReportStatus::Failed);
    report.message = Some(message);
    report
}

fn in_doubt(mut report: ReportRequest) -> ReportRequest {
    let message = report.message.get_or_insert_default();
    message.push_str("; the command may have done all, part or none of its work");
    report.in_doubt = Some(true);
    report
}

/// Turns a command's exit into the final report: a success, a failure, or a failure that is marked as in doubt because
/// the work may have been done. `stop_reason` is reported if the worker terminated the command.
fn final_report(exit: Exit, stop_reason: &str) -> ReportRequest {
    let is_in_doubt = is_outcome_uncertain(&exit);
    let status = if has_success_code(&exit) && !is_in_doubt {
        ReportStatus::Succeeded
    } else {
        ReportStatus::Failed
    };

    let mut report = ReportRequest::new(status);
    report.message = Some(describe_exit(&exit, stop_reason));
    report.output = non_empty(exit.output);
    if is_in_doubt { in_doubt(report) } else { report }
}

/// Whether the command exited with code 0, or with a code that its job lists in `harmless_exit_codes`.
fn has_success_code(exit: &Exit) -> bool {
    let status = exit.status.map(ExitStatus::from_raw);
    exit.is_harmless || status.is_some_and(|status| status.success())
}

/// Whether the command's exit does not tell if its work was done.
fn is_outcome_uncertain(exit: &Exit) -> bool {
    // Processes that could not be killed may still be doing the work.
    let may_still_be_working = exit.has_survivors;
    // After our SIGTERM, exit code 0 can mean either "finished the work" or "stopped cleanly".
    let is_ambiguous_success = exit.was_terminated && has_success_code(exit);
    may_still_be_working || is_ambiguous_success
}

/// Builds the message of a final report, such as "timed out after 5s; killed by signal 15".
fn describe_exit(exit: &Exit, stop_reason: &str) -> String {
    let mut parts = Vec::new();
    if exit.was_terminated {
        parts.push(stop_reason.to_owned());
    }

    let status = exit.status.map(ExitStatus::from_raw);
    if let Some(code) = status.and_then(|status| status.code()) {
        parts.push(format!("exit code {code}"));
    }
    if exit.is_harmless && !exit.was_terminated {
        parts.push("listed in `harmless_exit_codes`".to_owned());
    }
    if let Some(signal) = status.and_then(|status| status.signal()) {
        parts.push(format!("killed by signal {signal}"));
    }

    if exit.has_survivors {
        parts.push(SURVIVING_PROCESSES_TEXT.to_owned());
    } else if status.is_none() {
        // A command that could not be killed has no status either, but it counts as a survivor above.
        parts.push("cannot start the command".to_owned());
    }
    if let Some(cause) = &exit.log_error {
        parts.push(format!("cannot write the log: {cause}"));
    }

    parts.join("; ")
}
