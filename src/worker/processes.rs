//! Finds a command's processes in `/proc`, and signals them.
//!
//! While a command's guard lives, these processes are the guard's descendants. If the guard is killed, they become
//! orphans, which the worker must find by other means before the command can safely run again.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::sleep;

/// Interval at which SIGKILL is repeated, to catch newly forked processes. The repeats stop at `KILLS_MAX`, because
/// processes of another user cannot be killed.
pub(crate) const KILL_INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const KILLS_MAX: usize = 40;

/// Fields of `/proc/PID/stat`.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Process {
    id: i32,
    parent: i32,
    group: i32,
    session: i32,
    /// The start time, in clock ticks since the machine booted.
    started: u64,
    /// Whether all threads have exited, and the process only waits to be reaped.
    is_zombie: bool,
}

impl Process {
    /// Reads a process from `/proc/ID/stat`. `None` if the process is gone, or the file cannot be read or parsed.
    fn read(id: i32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);

        // The program name in parentheses can contain any bytes, so parse from the last `)`.
        let (_, after_name) = stat.rsplit_once(')')?;
        let fields: Vec<_> = after_name.split_whitespace().collect();
        // The first 20 fields after the name run from `state` to `starttime`; see proc_pid_stat(5).
        let &[state, parent, group, session, .., threads, _, started] = fields.get(..20)? else {
            return None;
        };

        Some(Self {
            id,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            session: session.parse().ok()?,
            started: started.parse().ok()?,
            // The state is also `Z` if only the main thread has exited, while other threads still run.
            is_zombie: state == "Z" && threads == "1",
        })
    }

    fn all() -> Vec<Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Self::read(entry.file_name().to_str()?.parse().ok()?))
            .collect()
    }

    /// Whether this is the process `other`. The id alone cannot tell, because ids are reused.
    fn is(&self, other: &Self) -> bool {
        self.id == other.id && self.started == other.started
    }

    /// The id of the process group. `None` if it is not positive: a process that is exiting can show a group of -1.
    fn valid_group(&self) -> Option<Pid> {
        Pid::from_raw(self.group.max(0))
    }

    fn has_environment_variable(&self, assignment: &str) -> bool {
        let environment = fs::read(format!("/proc/{}/environ", self.id)).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|entry| entry == assignment.as_bytes())
    }
}

/// Moves the processes for which `is_root` holds out of `others`, with their descendants. Parents come first, so that a
/// script is signalled before it can continue with its next line.
fn take_with_descendants(others: &mut Vec<Process>, is_root: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut taken: Vec<_> = others.extract_if(.., |process| is_root(process)).collect();
    let mut next = 0;
    while let Some(parent) = taken.get(next).copied() {
        taken.extend(others.extract_if(.., |process| process.parent == parent.id));
        next += 1;
    }

    taken.sort_by_key(|process| process.started);
    taken
}

/// Finds the processes in the session that `leader` has started, and all their descendants.
fn find_session_and_descendants(leader: Pid) -> Vec<Process> {
    let is_in_session = |process: &Process| process.session == leader.as_raw_pid();
    take_with_descendants(&mut Process::all(), is_in_session)
}

/// Sends `signals` to every process that descends from `guard`, a command's supervising process, or is in its session.
/// Whole process groups are signalled, to also reach processes that are being forked.
///
/// The guard's own group is spared, because a living guard still has to report the result.
///
/// `command_group` is the command's own process group. It is `None` if the id is unknown or may have been reused.
pub(crate) fn signal_descendants(guard: Pid, command_group: Option<Pid>, signals: &[Signal]) {
    let descendants = find_session_and_descendants(guard);

    // Signal the command's own group first, so that a script cannot go on to its next line when its child dies.
    let mut groups = Vec::from_iter(command_group);
    for process in descendants {
        if let Some(group) = process.valid_group()
            && group != guard
            && !groups.contains(&group)
        {
            groups.push(group);
        }
    }

    for signal in signals {
        for group in &groups {
            // Ignore errors: the group may have exited since `/proc` was read.
            let _ = kill_process_group(*group, *signal);
        }
    }
}

/// Identifies a command's process, even after its id has been reused or the machine has rebooted.
#[derive(Serialize, Deserialize)]
struct Identity {
    boot_id: String,
    process: Process,
}

fn boot_id() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// Writes the file by which [`kill_orphans`] finds `command`. Errors are ignored, because the command already runs.
pub(crate) fn write_pid_file(command: Pid, file: &Path) {
    if let Some(process) = Process::read(command.as_raw_pid())
        && let Some(boot_id) = boot_id()
    {
        drop(fs::write(
            file,
            serde_json::json!(Identity { boot_id, process }).to_string(),
        ));
    }
}

fn read_pid_file(file: &Path) -> Option<Process> {
    let identity: Identity = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    if identity.boot_id != boot_id()? {
        return None;
    }
    Some(identity.process)
}

/// Kills the processes of a command whose supervising process has died, and returns whether all have ended.
/// `marker_variable` is a `NAME=value` that only this run's processes have inherited.
pub(crate) async fn kill_orphans(pid_file: &Path, marker_variable: &str) -> bool {
    let main_process = read_pid_file(pid_file);
    let session = main_process.map(|process| process.session);
    // Each search starts from the processes found so far. At first, that is only the command's main process.
    let mut orphans = Vec::from_iter(main_process);

    // Search again after each round, because a process may have forked before it was killed.
    for _ in 0..KILLS_MAX {
        orphans = block_in_place(|| find_orphans(&orphans, session, marker_variable));
        // A zombie has ended, although it is still listed.
        if orphans.iter().all(|orphan| orphan.is_zombie) {
            return true;
        }

        for id in orphans.iter().filter_map(|orphan| Pid::from_raw(orphan.id)) {
            // Ignore errors: the next search shows whether the process has ended.
            let _ = kill_process(id, Signal::KILL);
        }
        sleep(KILL_INTERVAL).await;
    }
    false
}

/// Finds the processes that a command has left behind after its supervising process died, with their descendants.
///
/// A process belongs to the command if it is already `known`, has inherited the run's `marker_variable` (`NAME=value`),
/// or is in the Unix `session` in which the command was started.
fn find_orphans(known: &[Process], session: Option<i32>, marker_variable: &str) -> Vec<Process> {
    // Exclude this worker and its descendants. If the command has restarted the worker, they have the marker too.
    let mut candidates = Process::all();
    take_with_descendants(&mut candidates, |process| process.id == getpid().as_raw_pid());

    let mut orphans = take_with_descendants(&mut candidates, |process| {
        known.iter().any(|known| process.is(known)) || process.has_environment_variable(marker_variable)
    });

    // Session ids are reused, so trust the id only if one of the command's processes is still in that session.
    let is_in_session = |process: &Process| Some(process.session) == session;
    if orphans.iter().any(is_in_session) {
        orphans.extend(take_with_descendants(&mut candidates, is_in_session));
    }
    orphans
}
