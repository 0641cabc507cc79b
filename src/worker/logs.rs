//! Writes each attempt's output to a log file, and limits the size of each file and of all files together.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tracing::warn;

use xcron_types::limits::{WORKER_REMEMBERED_MAX, WORKER_REMEMBERED_MS};

const FILE_BYTES_MAX: u64 = 4 << 20;
/// When a log file reaches its size limit, the middle is cut out, leaving this many bytes at each end.
const KEPT_BYTES: usize = 1 << 20;
const TOTAL_BYTES_MAX: u64 = 256 << 20;
const CUT: &[u8] = b"\n[output omitted]\n";
const DIRECTORY: &str = "logs";

/// The path of the log file for the request with this `webhook-timestamp` and `webhook-id`.
pub(crate) fn path(state: &Path, sent_secs: u64, id: &str) -> PathBuf {
    state.join(DIRECTORY).join(format!("{sent_secs}-{id}.log"))
}

/// Formats a log file's location as `host:path`, ready to pass to `scp`.
pub(crate) fn location(path: &Path) -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname");
    format!("{}:{}", host.as_deref().map_or("unknown", str::trim), path.display())
}

/// An open log file, or the first I/O error. An error only stops the logging, because a full disk must not stop the
/// command.
pub(crate) struct LogFile(io::Result<File>);

impl LogFile {
    pub(crate) fn create(path: &Path) -> Self {
        Self(open_for_append(path))
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if let Ok(file) = &mut self.0
            && let Err(cause) = append(file, bytes)
        {
            self.0 = Err(cause);
        }
    }

    pub(crate) fn close(self) -> io::Result<()> {
        self.0.map(drop)
    }
}

fn append(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    if length + bytes.len() as u64 > FILE_BYTES_MAX {
        let mut end = vec![0; KEPT_BYTES];
        file.read_exact_at(&mut end, length.saturating_sub(KEPT_BYTES as u64))?;
        file.set_len(KEPT_BYTES as u64)?;
        file.write_all(CUT)?;
        file.write_all(&end)?;
    }
    file.write_all(bytes)
}

/// Deletes log files, keeping the newest ones that fit within the limits on age, count and total size. Always keeps the
/// logs of `unreported_ids`, the runs whose result has not been reported to xcron yet.
pub(crate) fn prune(state_directory: &Path, now_ms: u64, unreported_ids: &[String]) {
    let Ok(entries) = fs::read_dir(state_directory.join(DIRECTORY)) else {
        // The directory does not exist until the first log is written.
        return;
    };
    let mut logs: Vec<_> = entries
        .flatten()
        .filter_map(|entry| PrunableLog::from_entry(&entry, unreported_ids))
        .collect();
    // Logs sort oldest first, by `sent_secs`, the time at which the server sent the run.
    logs.sort_unstable();

    // Logs have the same limits on age and count as the worker's records of past runs.
    let cutoff_secs = now_ms.saturating_sub(WORKER_REMEMBERED_MS) / 1_000;
    let mut total_bytes = 0;
    let newest_first = logs.iter().rev();
    for (index, log) in newest_first.enumerate() {
        total_bytes += log.bytes;

        let is_too_old = log.sent_secs < cutoff_secs;
        let exceeds_limits = index >= WORKER_REMEMBERED_MAX || total_bytes > TOTAL_BYTES_MAX;
        if (is_too_old || exceeds_limits)
            && let Err(error) = fs::remove_file(&log.path)
        {
            warn!(%error, "cannot delete {}", log.path.display());
        }
    }
}

/// The log of a run that has been reported. The order of the fields sorts older logs first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PrunableLog {
    sent_secs: u64,
    bytes: u64,
    path: PathBuf,
}

impl PrunableLog {
    /// Returns `None` if the file is not a log, or if its run is among `unreported_ids`.
    fn from_entry(entry: &fs::DirEntry, unreported_ids: &[String]) -> Option<Self> {
        let name = entry.file_name();
        let stem = name.to_str()?.strip_suffix(".log")?;
        let (sent_secs, id) = stem.split_once('-')?;
        if unreported_ids.iter().any(|unreported| unreported == id) {
            return None;
        }

        Some(Self {
            sent_secs: sent_secs.parse().ok()?,
            bytes: entry.metadata().ok()?.len(),
            path: entry.path(),
        })
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    let directory = path.with_file_name("");
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;

    OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}
