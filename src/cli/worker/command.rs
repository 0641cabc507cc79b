//! The processes of one run: the command in a process group of its own, and a guard that terminates that group if the worker dies.
//!
//! Without the worker, nobody could read the command's output or exit code, and a retry would run beside it. The guard holds a lock
//! until the group has gone, so the next worker knows when it may report the failure.

use std::fs::{File, TryLockError};
use std::io::{self, PipeWriter};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use crate::worker::config::{DEFAULT_SHELL, Job};
use crate::worker::ledger::private_file;
use crate::worker::output::Tail;

/// Reads the group's id, and then waits for the end of its input: the worker's death. `$1` is the seconds until SIGKILL.
const GUARD: &str = r#"trap '' HUP INT TERM
read -r group || exit
read -r _
kill -s TERM -- "-$group"
left=$1
while kill -s 0 -- "-$group"; do
    [ "$left" -gt 0 ] || { kill -s KILL -- "-$group"; exit; }
    sleep 1
    left=$((left - 1))
done"#;
/// Sends its own id to the guard before it becomes the command, so that no command ever runs unguarded. The arguments stay words.
const LAUNCHER: &str = r#"echo $$ >&2 && exec "$@" 2>&1"#;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long output may follow the command's exit, as that of a `tee` does. A background process may keep the pipe for ever.
const LATE_OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// A running command. If it is dropped, the guard terminates it.
pub(super) struct Process {
    child: Child,
    stdout: ChildStdout,
    group: Pid,
    kill_after: Duration,
    guard: Child,
    _lifeline: PipeWriter,
}

/// How a command ended.
pub(super) struct Finished<Why> {
    pub(super) status: io::Result<ExitStatus>,
    /// Why the worker terminated it, if it did.
    pub(super) terminated: Option<Why>,
    /// The end of its standard output and standard error.
    pub(super) output: String,
}

impl Process {
    /// `lock` is the file that the guard locks.
    pub(super) fn spawn(job: &Job, variables: &[(String, String)], input: Bytes, lock: &Path) -> io::Result<Self> {
        let (watched, lifeline) = io::pipe()?;
        let lock = private_file(lock)?;
        lock.try_lock()?;
        let seconds = job.kill_after.as_millis().div_ceil(1_000).to_string();
        let guard = Command::new(DEFAULT_SHELL)
            .args(["-c", GUARD, "xcron-guard", &seconds])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .process_group(0)
            .stdin(watched)
            .stdout(lock)
            .stderr(Stdio::null())
            .spawn()?;
        let mut child = Command::new(DEFAULT_SHELL)
            .args(["-c", LAUNCHER, "xcron"])
            .args(&job.argv)
            .env_clear()
            .envs(&job.environment)
            .envs(variables.iter().cloned())
            .current_dir(&job.directory)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(lifeline.try_clone()?)
            .spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let mut stdin = child.stdin.take().expect("it is piped");
        // A command need not read its input.
        tokio::spawn(async move { drop(stdin.write_all(&input).await) });
        Ok(Self {
            stdout: child.stdout.take().expect("it is piped"),
            child,
            group: group.expect("a child has an id until it is awaited"),
            kill_after: job.kill_after,
            guard,
            _lifeline: lifeline,
        })
    }

    /// Waits for the command's exit. If `stop` completes first, the whole group is terminated.
    pub(super) async fn finish<Why>(mut self, stop: impl Future<Output = Why>) -> Finished<Why> {
        let mut tail = Tail::default();
        let exit = async {
            tokio::select! {
                biased;
                status = self.child.wait() => (status, None),
                why = stop => (terminate(&mut self.child, self.group, self.kill_after).await, Some(why)),
            }
        };
        let reading = async {
            read_into(&mut self.stdout, &mut tail).await;
            std::future::pending().await
        };
        let (status, terminated) = tokio::select! {
            exit = exit => exit,
            never = reading => never,
        };
        // As under cron, what a command leaves in the background goes on.
        drop(self.guard.kill().await);
        // However slow this machine is, what the command itself wrote is read.
        let written = rustix::io::ioctl_fionread(&self.stdout).unwrap_or(0);
        read_into(&mut (&mut self.stdout).take(written), &mut tail).await;
        if timeout(LATE_OUTPUT_TIMEOUT, read_into(&mut self.stdout, &mut tail))
            .await
            .is_err()
        {
            // A closed pipe would kill the process that still has it.
            let mut stdout = self.stdout;
            tokio::spawn(async move { drop(tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await) });
        }
        Finished {
            status,
            terminated,
            output: tail.text(),
        }
    }
}

async fn read_into(pipe: &mut (impl AsyncRead + Unpin), tail: &mut Tail) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        tail.push(&buffer[..length]);
    }
}

/// Sends SIGTERM to the group, and SIGKILL if any of its processes outlasts `kill_after`.
async fn terminate(child: &mut Child, group: Pid, kill_after: Duration) -> io::Result<ExitStatus> {
    // An error means that the group has gone. A stopped process handles no signal until it continues.
    let _ = kill_process_group(group, Signal::TERM).and_then(|()| kill_process_group(group, Signal::CONT));
    let gone = async {
        drop(child.wait().await);
        while test_kill_process_group(group).is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(kill_after, gone).await.is_err() {
        let _ = kill_process_group(group, Signal::KILL);
        // The command may have moved to another group.
        drop(child.start_kill());
    }
    child.wait().await
}

/// Waits until the guard that an earlier worker left has terminated its command.
pub(super) async fn orphan_gone(lock: &Path) {
    // Without the file, no command was started.
    let Ok(file) = File::open(lock) else { return };
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        sleep(POLL_INTERVAL).await;
    }
}
