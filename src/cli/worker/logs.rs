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
pub(super) fn path(state: &Path, sent_secs: u64, id: &str) -> PathBuf {
    state.join(DIRECTORY).join(format!("{sent_secs}-{id}.log"))
}

/// Formats a log file's location as `host:path`, ready to pass to `scp`.
pub(super) fn location(path: &Path) -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname");
    format!("{}:{}", host.as_deref().map_or("unknown", str::trim), path.display())
}

/// An open log file, or the first I/O error. An error only stops the logging, because a full disk must not stop the
/// command.
pub(super) struct LogFile(io::Result<File>);

impl LogFile {
    pub(super) fn create(path: &Path) -> Self {
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.with_file_name(""));
        Self(created.and_then(|()| {
            OpenOptions::new()
                .read(true)
                .append(true)
                .create(true)
                .mode(0o600)
                .open(path)
        }))
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        if let Ok(file) = &mut self.0
            && let Err(cause) = append(file, bytes)
        {
            self.0 = Err(cause);
        }
    }

    pub(super) fn close(self) -> io::Result<()> {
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

/// Deletes the oldest log files that exceed the limits on age, count or total size. `open` has the ids of the runs that
/// are unfinished or not reported yet; their logs are always kept.
pub(super) fn prune(state: &Path, now_ms: u64, open: &[String]) {
    let entries = fs::read_dir(state.join(DIRECTORY)).into_iter().flatten().flatten();
    let closed = entries.filter_map(|entry| {
        let name = entry.file_name();
        let (sent_secs, id) = name.to_str()?.strip_suffix(".log")?.split_once('-')?;
        let file = (
            sent_secs.parse::<u64>().ok()?,
            entry.metadata().ok()?.len(),
            entry.path(),
        );
        open.iter().all(|open| open != id).then_some(file)
    });
    let mut files: Vec<_> = closed.collect();
    files.sort_unstable();
    let (oldest_secs, mut total) = (now_ms.saturating_sub(WORKER_REMEMBERED_MS) / 1_000, 0);
    for (newer, (sent_secs, bytes, path)) in files.into_iter().rev().enumerate() {
        total += bytes;
        let is_kept = sent_secs >= oldest_secs && newer < WORKER_REMEMBERED_MAX && total <= TOTAL_BYTES_MAX;
        if !is_kept && let Err(error) = fs::remove_file(&path) {
            warn!(%error, "cannot delete {}", path.display());
        }
    }
}
