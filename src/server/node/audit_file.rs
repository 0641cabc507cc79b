//! Writes the audit log to two files in the data directory, each with a thread of its own.
//!
//! Neither the entries that wait for the disk (`audit_file/queue.rs`) nor the files (`audit_file/trim.rs`) have room for everything.
//! Both drop from the share that holds the most, and say so.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;

use crate::{AuditSink, AuditSinks};
use queue::Queue;
use xcron_types::limits::{AUDIT_FILE_BYTES_MAX, AUDIT_QUEUE_BYTES_MAX};

mod queue;
mod trim;

pub(super) const DONE: &str = "audit.log";
pub(super) const REFUSED: &str = "refused.log";
/// Has the time of the last request that a proxy has forwarded to this node although it listens on loopback and needs no token.
pub(super) const FORWARDED: &str = "forwarded";
/// Pause before a write that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Sinks that append to the files in this directory.
pub(super) fn audit_files(data: &Path) -> io::Result<AuditSinks> {
    let forwarded = data.join(FORWARDED);
    // The settings may have changed. Usually there is no such file.
    drop(fs::remove_file(&forwarded));
    Ok(AuditSinks {
        done: audit_file(data.join(DONE), AUDIT_FILE_BYTES_MAX)?,
        refused: audit_file(data.join(REFUSED), AUDIT_FILE_BYTES_MAX)?,
        forwarded: Box::new(move |at| {
            let (path, at) = (forwarded.clone(), at.to_owned());
            // The log has the warning too, so a failure loses little.
            drop(thread().spawn(move || fs::write(path, at)));
        }),
    })
}

/// When a proxy has last forwarded a request to the node of this directory, if that listens on loopback and needs no token.
/// A start of the node forgets it.
pub fn last_forwarded(data: &Path) -> Option<String> {
    fs::read_to_string(data.join(FORWARDED)).ok()
}

fn thread() -> std::thread::Builder {
    std::thread::Builder::new().name("xcron-audit".to_owned())
}

fn audit_file(path: PathBuf, bytes_max: u64) -> io::Result<AuditSink> {
    let file = open(&path)?;
    let queue = Arc::new(Mutex::new(Queue::new(AUDIT_QUEUE_BYTES_MAX)));
    let ((wake, woken), waiting) = (sync_channel(1), queue.clone());
    let log = Log { path, file, bytes_max };
    thread().spawn(move || log.write(&waiting, &woken))?;
    Ok(Box::new(move |line| {
        let share = share_of(line.as_bytes());
        if queue.lock().push(&share, line) == queue::Pushed::FirstLost {
            tracing::warn!(
                %share,
                "audit log writes are too slow or failing: entries of this share were dropped from its file"
            );
        }
        // If the channel is full, the thread will look anyway.
        let _ = wake.try_send(());
    }))
}

/// The share of an entry. Empty for an entry that names none, and for what a crash has left of a line.
fn share_of(line: &[u8]) -> Cow<'_, str> {
    #[derive(Deserialize)]
    struct Entry<'a> {
        #[serde(borrow)]
        share: Cow<'a, str>,
    }
    serde_json::from_slice(line).map_or(Cow::Borrowed(""), |Entry { share }| share)
}

fn open(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().create(true).append(true).open(path)
}

struct Log {
    path: PathBuf,
    file: fs::File,
    bytes_max: u64,
}

impl Log {
    /// Ends with the sink.
    fn write(mut self, queue: &Mutex<Queue>, woken: &Receiver<()>) {
        for () in woken {
            let lines = queue.lock().take();
            self.persist(Self::make_room);
            let mut rest = lines.as_bytes();
            while !rest.is_empty() {
                rest = &rest[self.persist(|log| log.file.write(rest))..];
            }
        }
    }

    /// Repeats a step until it succeeds: a full disk may get room again.
    fn persist<T>(&mut self, mut step: impl FnMut(&mut Self) -> io::Result<T>) -> T {
        let mut has_warned = false;
        loop {
            match step(self) {
                Ok(done) => return done,
                Err(_) if has_warned => {}
                Err(error) => {
                    tracing::warn!(%error, path = %self.path.display(), "cannot write the audit log; retrying");
                    has_warned = true;
                }
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Moves the entries of a full file to the one with `.1`.
    fn make_room(&mut self) -> io::Result<()> {
        if self.file.metadata()?.len() >= self.bytes_max {
            // Somebody else may have moved it away.
            if self.path.exists() {
                trim::rotate(&self.path, self.bytes_max)?;
            }
            self.file = open(&self.path)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_kept_beside_a_new_one() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join(DONE);
        fs::File::create(&path)
            .and_then(|file| file.set_len(AUDIT_FILE_BYTES_MAX))
            .expect("writable");
        let sinks = audit_files(directory.path()).expect("writable");
        (sinks.done)("{}");
        let is_there = || fs::read_to_string(&path).is_ok_and(|text| text == "{}\n");
        while !is_there() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let old = fs::metadata(directory.path().join("audit.log.1")).expect("it was renamed");
        assert_eq!(old.len(), AUDIT_FILE_BYTES_MAX);
    }
}
