//! Writes the audit log to two files in the data directory, each with a thread of its own. At a start, another thread reads
//! them (`audit_file/earlier.rs`), so that no timer waits for that.
//!
//! Neither the entries that wait for the disk (`audit_file/queue.rs`) nor the files (`audit_file/trim.rs`) have room for everything.
//! Both drop from the share that holds the most, and say so.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;

use crate::{Audit, AuditSink, AuditSinks};
use earlier::EarlierFiles;
use queue::Queue;
use xcron_types::limits::{AUDIT_FILE_BYTES_MAX, AUDIT_QUEUE_BYTES_MAX};

mod earlier;
mod queue;
mod trim;

pub(super) const DONE: &str = "audit.log";
pub(super) const REFUSED: &str = "refused.log";
/// Has the time of the last request that a proxy has forwarded to this node although it listens on loopback and needs no token.
pub(super) const FORWARDED: &str = "forwarded";
/// Pause before a write that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Makes `audit` list the entries of the files in this directory, and append to them.
pub(super) fn keep_in_files(audit: &Audit, data: &Path, logs_task_writes: bool) -> io::Result<()> {
    // Before anything is appended, so that no entry is listed twice.
    let earlier = EarlierFiles::open(data);
    audit.expect_earlier();
    audit.write_to(audit_files(data)?, logs_task_writes);

    let audit = audit.clone();
    thread().spawn(move || {
        let listed = earlier.and_then(EarlierFiles::read);
        if let Err(error) = &listed {
            tracing::warn!(%error, "cannot read the audit log: its entries from before this start are not listed");
        }
        audit.add_earlier(listed.ok());
    })?;
    Ok(())
}

/// Sinks that append to the files in this directory.
fn audit_files(data: &Path) -> io::Result<AuditSinks> {
    let forwarded = data.join(FORWARDED);
    // The settings may have changed. Usually there is no such file.
    drop(fs::remove_file(&forwarded));

    let unwritten = Arc::new(AtomicUsize::new(0));
    Ok(AuditSinks {
        done: audit_file(data.join(DONE), AUDIT_FILE_BYTES_MAX, unwritten.clone())?,
        refused: audit_file(data.join(REFUSED), AUDIT_FILE_BYTES_MAX, unwritten.clone())?,
        is_idle: Box::new(move || unwritten.load(Ordering::Acquire) == 0),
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

/// `unwritten` counts the batches of entries that wait for the disk.
fn audit_file(path: PathBuf, bytes_max: u64, unwritten: Arc<AtomicUsize>) -> io::Result<AuditSink> {
    let file = open(&path)?;
    let queue = Arc::new(Mutex::new(Queue::new(AUDIT_QUEUE_BYTES_MAX)));
    let ((wake, woken), waiting) = (sync_channel(1), queue.clone());
    let log = Log {
        is_line_open: ends_within_line(&path),
        path,
        file,
        bytes_max,
        unwritten: unwritten.clone(),
    };
    thread().spawn(move || log.write(&waiting, &woken))?;
    Ok(Box::new(move |line| {
        let share = share_of(line.as_bytes());
        if queue.lock().push(&share, line) == queue::Pushed::FirstLost {
            tracing::warn!(
                %share,
                "audit log writes are too slow or failing: entries of this share were dropped from its file"
            );
        }

        unwritten.fetch_add(1, Ordering::AcqRel);
        // If the channel is full, the thread will look anyway.
        if wake.try_send(()).is_err() {
            unwritten.fetch_sub(1, Ordering::AcqRel);
        }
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

/// Whether a crash has left part of a line at the end of the file.
fn ends_within_line(path: &Path) -> bool {
    let mut last = *b"\n";
    let read = fs::File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)
    });
    read.is_ok() && last != *b"\n"
}

struct Log {
    path: PathBuf,
    file: fs::File,
    bytes_max: u64,
    /// The next entry needs a line break first, or it could not be read.
    is_line_open: bool,
    unwritten: Arc<AtomicUsize>,
}

impl Log {
    /// Ends with the sink.
    fn write(mut self, queue: &Mutex<Queue>, woken: &Receiver<()>) {
        for () in woken {
            let mut lines = queue.lock().take();
            self.persist(Self::make_room);
            if std::mem::take(&mut self.is_line_open) {
                lines.insert(0, '\n');
            }

            let mut rest = lines.as_bytes();
            while !rest.is_empty() {
                rest = &rest[self.persist(|log| log.file.write(rest))..];
            }
            self.unwritten.fetch_sub(1, Ordering::AcqRel);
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
            self.is_line_open = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::audit::listed::Search;
    use crate::auth::audit::listed::tests::entry;
    use xcron_types::audit::{AuditFilter, AuditKind, MissingReason};

    fn line(kind: &str, at_secs: u64) -> String {
        serde_json::to_string(&entry(kind, "a", at_secs)).expect("it encodes")
    }

    /// The kinds of the entries that a node lists once it has read the files in `data`, and why others are missing.
    async fn listed_after_start(data: &Path) -> (Vec<AuditKind>, Option<MissingReason>) {
        let audit = Audit::default();
        keep_in_files(&audit, data, false).expect("writable");
        let search = Search {
            filter: AuditFilter::default(),
            before: None,
            limit: 10,
        };
        loop {
            let page = audit.search(1, &search).await;
            if page.missing != Some(MissingReason::Starting) {
                return (page.entries.iter().map(|(_, entry)| entry.kind).collect(), page.missing);
            }
        }
    }

    #[tokio::test]
    async fn stored_entries_without_a_kind_are_listed_from_every_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (at_secs, name, method) in [(1, "audit.log.1", "PUT"), (2, DONE, "GET"), (3, REFUSED, "PUT")] {
            let line = line("change", at_secs).replace(r#""kind":"change","#, "");
            fs::write(directory.path().join(name), line.replace("DELETE", method) + "\n").expect("writable");
        }

        let kinds = vec![AuditKind::Refused, AuditKind::Read, AuditKind::Change];
        assert_eq!(listed_after_start(directory.path()).await, (kinds, None));
    }

    #[tokio::test]
    async fn part_of_a_line_does_not_spoil_the_next_entry() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join(DONE), r#"{"at":"20"#).expect("writable");

        let sinks = audit_files(directory.path()).expect("writable");
        (sinks.done)(&line("change", 1));
        while !(sinks.is_idle)() {
            std::thread::sleep(Duration::from_millis(1));
        }

        assert_eq!(listed_after_start(directory.path()).await.0, [AuditKind::Change]);
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_read_is_not_taken_for_an_empty_one() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let older = directory.path().join("audit.log.1");
        std::os::unix::fs::symlink(&older, &older).expect("writable");

        let (_, missing) = listed_after_start(directory.path()).await;
        assert_eq!(missing, Some(MissingReason::Unreadable));
    }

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
