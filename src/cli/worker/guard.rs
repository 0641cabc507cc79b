//! The guard: a process between the worker and one command. It outlives a crash of the worker.
//!
//! It is a subreaper, so no descendant escapes by a new process group, a new session or a double fork. Its standard input has one line
//! with a [`Launch`]. The end of that input, by the worker's choice or death, terminates the command. The [`Exit`] goes to standard output
//! for the worker, and to standard error, a locked file, for the worker's successor.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process_group, setsid, wait};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::unix::pipe;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::worker::config::DEFAULT_SHELL;
use crate::worker::logs::LogFile;
use crate::worker::output::Tail;

/// Under this name, the program is a guard.
pub(crate) const NAME: &str = "xcron-guard";
/// How long output may follow the command's exit, as that of a `tee` does. A background process may keep the pipe for ever.
const LATE_OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);
/// SIGKILL is repeated for processes that were forked meanwhile. It never ends those of another user.
const KILL_INTERVAL: Duration = Duration::from_millis(250);
const KILLS_MAX: usize = 40;

#[derive(Serialize, Deserialize)]
pub(super) struct Launch {
    pub(super) argv: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) input: Vec<u8>,
    pub(super) kill_after: Duration,
    pub(super) log: OsString,
}

/// How a command has ended. A later release may read it: a new field needs a default.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Exit {
    /// As `wait` returns it. `None` if the command has not started, or is among the survivors.
    pub(super) status: Option<i32>,
    pub(super) was_terminated: bool,
    pub(super) has_survivors: bool,
    /// The end of its standard output and standard error, or why it has not started.
    pub(super) output: String,
    pub(super) log_error: Option<String>,
}

pub(crate) fn run() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Err(cause) = runtime.block_on(guard()) {
        publish(&Exit {
            output: cause.to_string(),
            ..Exit::default()
        });
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails only before the command has started.
async fn guard() -> io::Result<()> {
    setsid()?;
    rustix::process::set_child_subreaper(Some(getpid()))?;
    // These are for the worker. Their handlers stay installed, and the command does not inherit them.
    for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()] {
        drop(signal(kind)?);
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let launch: Launch = serde_json::from_str(&line)?;
    let (closed, stop) = oneshot::channel();
    std::thread::Builder::new().spawn(move || closed.send(io::stdin().read_line(&mut line)))?;
    let (mut tail, mut log) = (Tail::default(), LogFile::create(launch.log.as_ref()));
    let mut keep = |bytes: &[u8]| {
        tail.push(bytes);
        log.push(bytes);
    };
    let (mut family, mut output) = Family::spawn(launch)?;
    let reading = async {
        read_all(&mut output, &mut keep).await;
        std::future::pending().await
    };
    let exit = tokio::select! {
        exit = family.finish(stop) => exit,
        never = reading => never,
    };
    // However slow this machine is, what the command itself wrote is read.
    let written = rustix::io::ioctl_fionread(&output).unwrap_or(0);
    read_all((&mut output).take(written), &mut keep).await;
    drop(timeout(LATE_OUTPUT_TIMEOUT, read_all(&mut output, &mut keep)).await);
    publish(&Exit {
        output: tail.text(),
        log_error: log.close().err().map(|cause| cause.to_string()),
        ..exit
    });
    // A closed pipe would kill a background process that still has it.
    tokio::select! {
        () = read_all(&mut output, |_| {}) => {}
        () = family.until(|_| false) => {}
    }
    Ok(())
}

/// Either way may fail: the disk may be full, or the worker dead.
fn publish(exit: &Exit) {
    let line = format!("{}\n", serde_json::json!(exit));
    drop(io::stderr().write_all(line.as_bytes()));
    let _ = flock(io::stderr(), FlockOperation::Unlock);
    drop(io::stdout().write_all(line.as_bytes()));
}

async fn read_all(mut pipe: impl AsyncRead + Unpin, mut keep: impl FnMut(&[u8])) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        keep(&buffer[..length]);
    }
}

/// The command and its descendants.
struct Family {
    command: Pid,
    status: Option<i32>,
    is_gone: bool,
    kill_after: Duration,
    deaths: unix::Signal,
}

impl Family {
    fn spawn(launch: Launch) -> io::Result<(Self, pipe::Receiver)> {
        let ((stdin, mut input), (output, stdout)) = (io::pipe()?, io::pipe()?);
        let (output, deaths) = (
            pipe::Receiver::from_owned_fd(output.into())?,
            signal(SignalKind::child())?,
        );
        // A command need not read its input.
        std::thread::Builder::new().spawn(move || input.write_all(&launch.input))?;
        // The shell explains a missing program, and runs a script without `#!`. The arguments stay words.
        let child = Command::new(DEFAULT_SHELL)
            .args(["-c", r#"exec "$@""#, "xcron"])
            .args(launch.argv)
            .env_clear()
            .envs(launch.environment)
            .process_group(0)
            .stdin(stdin)
            .stderr(stdout.try_clone()?)
            .stdout(stdout)
            .spawn()?;
        let family = Self {
            command: Pid::from_child(&child),
            status: None,
            is_gone: false,
            kill_after: launch.kill_after,
            deaths,
        };
        Ok((family, output))
    }

    /// As under cron, what a successful command leaves in the background goes on. Any other may be run again, so nothing of it stays.
    async fn finish(&mut self, stop: impl Future) -> Exit {
        tokio::select! {
            () = self.until(|family| family.status.is_some()) => {}
            _ = stop => self.reap(),
        }
        let was_terminated = self.status.is_none();
        let is_over = match self.status {
            Some(0) => true,
            Some(_) => self.is_gone_within(LATE_OUTPUT_TIMEOUT).await || self.terminate().await,
            None => self.terminate().await,
        };
        Exit {
            status: self.status,
            was_terminated,
            has_survivors: !is_over,
            ..Exit::default()
        }
    }

    /// Returns whether every process has ended.
    async fn terminate(&mut self) -> bool {
        // A stopped process handles no signal until it continues.
        self.signal(&[Signal::TERM, Signal::CONT]);
        let mut patience = self.kill_after;
        for _ in 0..KILLS_MAX {
            if self.is_gone_within(patience).await {
                return true;
            }
            self.signal(&[Signal::KILL]);
            patience = KILL_INTERVAL;
        }
        false
    }

    fn signal(&self, signals: &[Signal]) {
        // Once the command is reaped, its id may be reused.
        signal_descendants(getpid(), self.status.is_none().then_some(self.command), signals);
    }

    async fn is_gone_within(&mut self, limit: Duration) -> bool {
        timeout(limit, self.until(|family| family.is_gone)).await.is_ok()
    }

    async fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        self.reap();
        while !holds(self) {
            self.deaths.recv().await;
            self.reap();
        }
    }

    /// Orphans become the guard's children, so without children it has no descendants.
    fn reap(&mut self) {
        self.is_gone = loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command && self.status.is_none() => {
                    self.status = Some(status.as_raw());
                }
                Ok(Some(_)) => {}
                Ok(None) => break false,
                Err(_) => break true,
            }
        };
    }
}

/// Signals the process group `first`, and those of all that descend from `guard` or are in its session.
///
/// A signal to a group misses no concurrent fork. Parents come first, so that no script goes on after the death of its child.
pub(super) fn signal_descendants(guard: Pid, first: Option<Pid>, signals: &[Signal]) {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others: Vec<_> = entries.filter_map(|entry| ids(entry.file_name().to_str()?)).collect();
    let (mut family, mut groups) = (vec![guard], Vec::from_iter(first));
    loop {
        let child = others.iter().position(|[_, parent, ..]| family.contains(parent));
        let Some(index) = child.or_else(|| others.iter().position(|[.., session]| *session == guard)) else {
            break;
        };
        let [pid, _, group, _] = others.remove(index);
        family.push(pid);
        if group != guard && !groups.contains(&group) {
            groups.push(group);
        }
    }
    for signal in signals {
        for group in &groups {
            // It may have ended since.
            let _ = kill_process_group(*group, *signal);
        }
    }
}

/// The ids of a process, its parent, its group and its session.
fn ids(name: &str) -> Option<[Pid; 4]> {
    let parse = |text: &str| Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?);
    let (pid, stat) = (parse(name)?, std::fs::read(format!("/proc/{name}/stat")).ok()?);
    // The program's name, in parentheses, may have any bytes.
    let stat = String::from_utf8_lossy(&stat);
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(1).map(parse);
    Some([pid, fields.next()??, fields.next()??, fields.next()??])
}
