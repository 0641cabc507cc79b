//! The guard: a supervisor process between the worker and one command. If the worker crashes, the guard terminates the
//! command and records how it ended.
//!
//! The guard is a Linux subreaper, so no descendant escapes through a new process group, a new session or a double
//! fork. It communicates over its standard streams:
//!
//! - Standard input carries one line with a `Launch`. When the worker closes this pipe or dies, the guard terminates
//!   the command.
//! - Standard output carries the output (see `relay.rs`) and then the `Exit` back to the worker.
//! - Standard error is a locked file that gets a copy of the `Exit`, for a restarted worker to read.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, WaitOptions, getpid, setsid, wait};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::unix::pipe;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::DEFAULT_SHELL;
use crate::log_follower::{FollowedLog, LogFollower};
use crate::logs::LogFile;
use crate::processes::{KILL_INTERVAL, KILLS_MAX, signal_descendants, write_pid_file};
use crate::relay::{Relay, write_line};

/// The `argv[0]` that makes the xcron binary act as a guard process.
pub const NAME: &str = "xcron-guard";
/// How long to keep reading output after the command exits, for example from a `tee`. A limit is needed because a
/// background process may keep the pipe open forever.
const LATE_OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) argv: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) input: Vec<u8>,
    pub(crate) kill_after: Duration,
    pub(crate) harmless_exit_codes: Vec<i32>,
    pub(crate) copies_output: bool,
    pub(crate) log: OsString,
    /// The job's `log_file`.
    pub(crate) followed_log: Option<OsString>,
    /// The file that identifies the command's process, in case the guard is killed.
    pub(crate) identity: OsString,
}

/// How a command ended. This JSON outlives an upgrade of the worker, so a new field needs a serde default.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Exit {
    /// The raw status from `wait`. `None` if the command never started or could not be killed.
    pub(crate) status: Option<i32>,
    /// Whether the exit code is one of the job's `harmless_exit_codes`.
    #[serde(default)]
    pub(crate) is_harmless: bool,
    pub(crate) was_terminated: bool,
    pub(crate) has_survivors: bool,
    /// The tail of the command's standard output and standard error, or the reason why it could not start.
    pub(crate) output: String,
    pub(crate) log_error: Option<String>,
}

/// The main function of a guard process.
pub fn run() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Err(cause) = runtime.block_on(guard()) {
        let exit = Exit {
            output: cause.to_string(),
            ..Exit::default()
        };
        save_exit_and_release_lock(&exit);
        write_line(io::stdout(), &exit);
    }
    Ok(ExitCode::SUCCESS)
}

/// The main function of the guard, the process that supervises one command for the worker. Reads the command from
/// standard input, runs it, and reports its output and its exit. Returns an error only if the command has not started.
async fn guard() -> io::Result<()> {
    become_supervisor()?;
    let launch = read_launch()?;
    // Standard input closes when the worker wants the command terminated, or when the worker dies.
    let stop = notify_when_stdin_closes()?;

    // Everything that the command prints is sent to the worker, and saved in the log of this run.
    let to_worker = Relay::start(io::stdout(), &launch.environment, launch.copies_output)?;
    let mut run_log = LogFile::create(launch.log.as_ref());
    let capture = |bytes: &[u8]| {
        to_worker.push(bytes);
        run_log.push(bytes);
    };

    let (mut output, output_writer) = open_output_pipe()?;
    // If the command redirects its output, as in `backup >> backup.log`, copy that file into the pipe as it grows.
    let redirection_follower = follow_redirected_output(&launch, &output_writer).await?;
    let mut tree = ProcessTree::spawn(launch, output_writer)?;

    let exited = wait_for_exit(&mut tree, stop, redirection_follower);
    let exit = capture_output_until(exited, &mut output, capture).await;
    report_exit(exit, to_worker, run_log);

    // Stay alive while background processes hold the pipe, because writing to a closed pipe would kill them.
    drain_output_of_background_processes(&mut tree, &mut output).await;
    Ok(())
}

/// Creates the pipe that collects all of a command's output. Returns its reading end and its writing end.
fn open_output_pipe() -> io::Result<(pipe::Receiver, io::PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((pipe::Receiver::from_owned_fd(reader.into())?, writer))
}

/// Starts copying the file that the command itself writes, as in `backup >> backup.log`, to `output`. The job's setting
/// `log_file` names that file. Returns `None` if the job has no such setting.
async fn follow_redirected_output(launch: &Launch, output: &io::PipeWriter) -> io::Result<Option<LogFollower>> {
    let Some(path) = &launch.followed_log else {
        return Ok(None);
    };
    // The worker has just created the lock file, which is this process's standard error.
    let started_secs = File::from(io::stderr().as_fd().try_clone_to_owned()?)
        .metadata()?
        .mtime();
    let log = FollowedLog::new(path.into(), &launch.argv, started_secs);

    let follower = LogFollower::start(log, output.try_clone()?).await?;
    Ok(Some(follower))
}

/// Waits for the command to exit, or terminates it when `stop` completes. Then lets `follower` copy the last lines that
/// the command wrote to its own log file.
async fn wait_for_exit(tree: &mut ProcessTree, stop: impl Future, follower: Option<LogFollower>) -> Exit {
    let exit = tree.wait_or_terminate(stop).await;
    if let Some(follower) = follower {
        follower.finish().await;
    }
    exit
}

/// Discards the `output` of the command's background processes until they have all closed the pipe. If the guard exited
/// earlier, their next write would kill them.
async fn drain_output_of_background_processes(tree: &mut ProcessTree, output: &mut pipe::Receiver) {
    tokio::select! {
        () = read_all(output, |_| {}) => {}
        // This branch never completes. It only reaps the background processes that exit.
        () = tree.reap_until(|_| false) => {}
    }
}

/// Prepares this process to supervise a command. It leads a new session and adopts orphaned descendants, so that all
/// of the command's processes can be found later. It also ignores the signals that are meant for the worker.
fn become_supervisor() -> io::Result<()> {
    setsid()?;
    // Only Linux has subreapers, which adopt orphans. The worker refuses to start on other systems.
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid()))?;

    // Install handlers that do nothing. Tokio keeps a handler installed after its `Signal` is dropped, and the command
    // does not inherit handlers.
    for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()] {
        drop(signal(kind)?);
    }
    Ok(())
}

/// Reads the description of the command to run, which the worker sends as one line of JSON on standard input.
fn read_launch() -> io::Result<Launch> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Returns a channel that completes when the worker closes this process's standard input, or dies.
fn notify_when_stdin_closes() -> io::Result<oneshot::Receiver<io::Result<usize>>> {
    let (sender, receiver) = oneshot::channel();
    // The worker writes nothing after its first line, so this read blocks until the pipe closes.
    std::thread::Builder::new().spawn(move || sender.send(io::stdin().read_line(&mut String::new())))?;
    Ok(receiver)
}

/// Passes a command's `output` to `capture` until `exited` completes, and returns the exit. Also captures the
/// output that arrives shortly after the exit.
async fn capture_output_until(
    exited: impl Future<Output = Exit>,
    output: &mut pipe::Receiver,
    mut capture: impl FnMut(&[u8]),
) -> Exit {
    // The command may close its output long before it exits, so the end of the output must not end the wait.
    let capture_forever = async {
        read_all(&mut *output, &mut capture).await;
        std::future::pending().await
    };
    let exit = tokio::select! {
        exit = exited => exit,
        never = capture_forever => never,
    };

    // Read the bytes that are already in the pipe without a timeout, so that a slow machine loses no output.
    let buffered_bytes = rustix::io::ioctl_fionread(&*output).unwrap_or(0);
    read_all((&mut *output).take(buffered_bytes), &mut capture).await;

    // Further output needs a timeout, because a background process may keep the pipe open forever.
    drop(timeout(LATE_OUTPUT_TIMEOUT, read_all(&mut *output, &mut capture)).await);
    exit
}

/// Adds the tail of the command's output and any logging error to `exit`, and sends it to the worker. First saves it in
/// the lock file, from which a restarted worker reads it.
///
/// `to_worker` has been streaming the command's output to the worker, and holds the tail.
fn report_exit(mut exit: Exit, to_worker: Relay, run_log: LogFile) {
    exit.output = redacted_output_tail(&to_worker, &exit);
    exit.log_error = run_log.close().err().map(|cause| cause.to_string());
    save_exit_and_release_lock(&exit);

    // The exit must be the last message to the worker, so send the remaining output first.
    to_worker.finish();
    write_line(io::stdout(), &exit);
}

/// Returns the end of the command's output, with its secrets redacted.
fn redacted_output_tail(relay: &Relay, exit: &Exit) -> String {
    let lacks_exit_code = exit.status.and_then(exit_code).is_none();
    let was_interrupted = lacks_exit_code || exit.was_terminated;

    let mut tail = relay.tail.lock();
    if was_interrupted {
        // The command may have printed only the first half of a secret.
        tail.text_hiding_partial_secret()
    } else {
        tail.text()
    }
}

/// Writes the exit to the lock file, and unlocks it. The guard inherits that file, already locked, as standard error.
/// A restarted worker waits for its release, and then reads the exit from it.
fn save_exit_and_release_lock(exit: &Exit) {
    write_line(io::stderr(), exit);
    let _ = flock(io::stderr(), FlockOperation::Unlock);
}

fn exit_code(status: i32) -> Option<i32> {
    ExitStatus::from_raw(status).code()
}

async fn read_all(mut pipe: impl AsyncRead + Unpin, mut capture: impl FnMut(&[u8])) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        capture(&buffer[..length]);
    }
}

/// Prepares to run a program and its arguments, through the shell if the machine has one.
fn command_for(argv: &[String]) -> Command {
    if !Path::new(DEFAULT_SHELL).exists() {
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]);
        return command;
    }

    // The shell gives the usual exit code for a missing program, sets `PWD`, and runs scripts without `#!`. `"$@"`
    // passes the arguments on without interpreting them, and "xcron" is the shell's `$0` in error messages.
    let mut command = Command::new(DEFAULT_SHELL);
    command.args(["-c", r#"exec "$@""#, "xcron"]).args(argv);
    command
}

/// The command's process and all its descendants.
struct ProcessTree {
    command: Pid,
    /// The raw status from `wait`, once the command itself has exited.
    exit_status: Option<i32>,
    have_all_exited: bool,
    kill_after: Duration,
    harmless_exit_codes: Vec<i32>,
    child_exits: unix::Signal,
}

impl ProcessTree {
    /// Starts the command in its own process group. Its standard output and standard error both go to `output`.
    fn spawn(launch: Launch, output: io::PipeWriter) -> io::Result<Self> {
        let (stdin, mut stdin_writer) = io::pipe()?;
        let child_exits = signal(SignalKind::child())?;

        // Write the input on a separate thread, because the write can block if the command never reads it.
        std::thread::Builder::new().spawn(move || stdin_writer.write_all(&launch.input))?;

        let child = command_for(&launch.argv)
            .env_clear()
            .envs(launch.environment)
            .process_group(0)
            .stdin(stdin)
            .stderr(output.try_clone()?)
            .stdout(output)
            .spawn()
            .map_err(|cause| io::Error::other(format!("{}: {cause}", launch.argv[0])))?;

        // The file lets the worker find and kill the command if this supervising process dies.
        let pid_file = launch.identity;
        write_pid_file(Pid::from_child(&child), pid_file.as_ref());

        Ok(Self {
            command: Pid::from_child(&child),
            exit_status: None,
            have_all_exited: false,
            kill_after: launch.kill_after,
            harmless_exit_codes: launch.harmless_exit_codes,
            child_exits,
        })
    }

    /// Waits for the command to exit, or terminates it when `stop` completes.
    ///
    /// As under cron, the background processes of a successful command keep running. After any other exit they are
    /// terminated, because the command may be run again.
    async fn wait_or_terminate(&mut self, stop: impl Future) -> Exit {
        tokio::select! {
            () = self.reap_until(|tree| tree.exit_status.is_some()) => {}
            // Check once more, without blocking, in case the command has just exited by itself.
            _ = stop => self.reap_exited_children(),
        }

        // Without an exit status, `stop` came first and the command is still running.
        let is_still_running = self.exit_status.is_none();
        // A job can list nonzero codes that count as success in its `harmless_exit_codes`.
        let has_succeeded = self.exit_status == Some(0) || self.has_harmless_exit_code();

        // Survivors are processes that had to be terminated, but could not be.
        let has_survivors = if has_succeeded {
            false
        } else if is_still_running {
            !self.try_terminate_all().await
        } else {
            // The command has failed. Its other processes get a moment to finish before they are terminated.
            !self.try_end_leftover_processes().await
        };

        Exit {
            status: self.exit_status,
            is_harmless: self.has_harmless_exit_code(),
            was_terminated: is_still_running,
            has_survivors,
            // `report_exit` fills in the output and any logging error.
            ..Exit::default()
        }
    }

    fn has_harmless_exit_code(&self) -> bool {
        let code = self.exit_status.and_then(exit_code);
        code.is_some_and(|code| self.harmless_exit_codes.contains(&code))
    }

    /// Ends the processes that a failed command has left behind, and returns whether all have ended. They first get a
    /// moment to finish by themselves, because a helper such as `tee` may still be writing output.
    async fn try_end_leftover_processes(&mut self) -> bool {
        if self.all_exit_within(LATE_OUTPUT_TIMEOUT).await {
            return true;
        }
        self.try_terminate_all().await
    }

    /// Sends SIGTERM to all processes, and SIGKILL after the grace period. Returns whether every process has ended.
    async fn try_terminate_all(&mut self) -> bool {
        // SIGCONT is needed because a stopped process does not handle SIGTERM until it continues.
        self.signal(&[Signal::TERM, Signal::CONT]);

        let mut grace_period = self.kill_after;
        for _ in 0..KILLS_MAX {
            if self.all_exit_within(grace_period).await {
                return true;
            }
            self.signal(&[Signal::KILL]);
            grace_period = KILL_INTERVAL;
        }
        false
    }

    fn signal(&self, signals: &[Signal]) {
        // Use the command's process id only until the command is reaped; after that, the id may be reused.
        let command = if self.exit_status.is_none() {
            Some(self.command)
        } else {
            None
        };
        signal_descendants(getpid(), command, signals);
    }

    async fn all_exit_within(&mut self, limit: Duration) -> bool {
        timeout(limit, self.reap_until(|tree| tree.have_all_exited))
            .await
            .is_ok()
    }

    async fn reap_until(&mut self, condition: impl Fn(&Self) -> bool) {
        self.reap_exited_children();
        while !condition(self) {
            self.child_exits.recv().await;
            self.reap_exited_children();
        }
    }

    /// Reaps the children that have exited, and sets `have_all_exited` if none is left. Orphans are reparented to the
    /// guard, so a guard without children has no descendants.
    fn reap_exited_children(&mut self) {
        self.have_all_exited = loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command && self.exit_status.is_none() => {
                    self.exit_status = Some(status.as_raw());
                }
                Ok(Some(_)) => {}
                Ok(None) => break false,
                Err(_) => break true,
            }
        };
    }
}
