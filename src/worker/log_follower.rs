//! Adds what a command writes to its own log file to the command's output.
//!
//! Most crontab lines end with `>> job.log 2>&1`. Following that file shows their errors, and leaves the command as it
//! is. A thread does the reading, so that a file on a hung mount cannot keep the guard from ending the command.

use std::fs::{self, File};
use std::io::{self, PipeWriter, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the guard waits for the first and for the last read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of one read. If the file has grown by more, only its end is read.
const READ_BYTES_MAX: u64 = 1 << 20;
/// How many bytes before the read position are compared, to notice that the file was rewritten or rotated.
const COMPARED_BYTES: u64 = 256;
const SKIPPED_MARK: &[u8] = b"\n[output omitted]\n";

pub(crate) struct LogFollower {
    /// Dropping this sender makes the thread read for the last time.
    running: mpsc::Sender<()>,
    finished: oneshot::Receiver<()>,
}

impl LogFollower {
    /// Notes where the file ends now, and copies everything after that to `output`.
    pub(crate) async fn start(path: PathBuf, output: PipeWriter) -> io::Result<Self> {
        // No message is sent on this channel: dropping `running` tells the thread to stop.
        let (running, stopped) = mpsc::channel();
        let (report_start, started) = oneshot::channel();
        let (report_finish, finished) = oneshot::channel();

        std::thread::Builder::new().spawn(move || {
            let cursor = Cursor::at_end(path);
            let _ = report_start.send(());
            drop(follow(cursor, output, &stopped));
            report_finish.send(())
        })?;

        // Wait until the thread has found the file's end, but go on if the file system hangs.
        drop(timeout(READ_TIMEOUT, started).await);
        Ok(Self { running, finished })
    }

    /// Copies the rest of the file. The caller must keep reading the pipe meanwhile.
    pub(crate) async fn finish(self) {
        drop(self.running);
        drop(timeout(READ_TIMEOUT, self.finished).await);
    }
}

fn follow(mut cursor: Cursor, mut output: PipeWriter, stopped: &mpsc::Receiver<()>) -> io::Result<()> {
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        // The command may not have created the file yet.
        output.write_all(&cursor.read_new().unwrap_or_default())?;
    }

    match cursor.read_last() {
        Ok(bytes) => output.write_all(&bytes),
        // The command has failed before its redirection, and its own last line says why.
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(cause) => writeln!(output, "[cannot read {}: {cause}]", cursor.path.display()),
    }
}

/// A position in a file that may be appended to, rewritten or replaced.
struct Cursor {
    path: PathBuf,
    offset: u64,
    /// The bytes just before `offset`.
    preceding: Vec<u8>,
    /// When the file was last written before the command started. `None` once anything new has been read.
    mtime_before_command: Option<(i64, i64)>,
}

impl Cursor {
    /// Creates a cursor at the current end of the file, or at offset 0 if the file cannot be opened yet.
    fn at_end(path: PathBuf) -> Self {
        let mut cursor = Self {
            path,
            offset: 0,
            preceding: Vec::new(),
            mtime_before_command: None,
        };

        if let Ok(file) = cursor.open()
            && let Ok(metadata) = file.metadata()
        {
            cursor.move_to(&file, metadata.len());
            cursor.mtime_before_command = Some(modification_time(&metadata));
        }
        cursor
    }

    fn open(&self) -> io::Result<File> {
        // Reading a pipe or a terminal would take its data away from the intended reader.
        if !fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::other("`log_file` is not a regular file"));
        }
        File::open(&self.path)
    }

    fn move_to(&mut self, file: &File, offset: u64) {
        self.offset = offset;
        self.preceding = bytes_before(file, offset, COMPARED_BYTES).unwrap_or_default();
    }

    /// Returns the bytes that were added since the last read. If there are more than `READ_BYTES_MAX`, returns only the
    /// last of them, after `SKIPPED_MARK`.
    fn read_new(&mut self) -> io::Result<Vec<u8>> {
        let file = self.open()?;

        // If the bytes before the cursor have changed, the file was rewritten or rotated.
        let preceding = bytes_before(&file, self.offset, COMPARED_BYTES);
        if !preceding.is_ok_and(|bytes| bytes == self.preceding) {
            self.move_to(&file, 0);
        }

        let end = file.metadata()?.len();
        let added_bytes = end.saturating_sub(self.offset);
        let mut bytes = bytes_before(&file, end, added_bytes.min(READ_BYTES_MAX))?;
        if added_bytes > READ_BYTES_MAX {
            // Drop the partial line, in which half of a secret could not be recognised.
            let line_start = bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            bytes = [SKIPPED_MARK, &bytes[line_start..]].concat();
        }

        if added_bytes > 0 {
            self.move_to(&file, end);
            // `read_last` needs this time only to detect a rewrite when no new bytes were ever seen.
            self.mtime_before_command = None;
        }
        Ok(bytes)
    }

    /// Like [`Self::read_new`], after the command has ended. With `>`, a command that fails as it did last time rewrites
    /// the file with the same bytes, and only the modification time shows that.
    fn read_last(&mut self) -> io::Result<Vec<u8>> {
        let bytes = self.read_new()?;
        let file = self.open()?;
        let modified = modification_time(&file.metadata()?);
        if self.mtime_before_command.is_none_or(|initially| initially == modified) {
            return Ok(bytes);
        }

        self.move_to(&file, 0);
        self.read_new()
    }
}

/// When a file was last written, in seconds and nanoseconds.
fn modification_time(metadata: &fs::Metadata) -> (i64, i64) {
    (metadata.mtime(), metadata.mtime_nsec())
}

/// Up to `count` bytes that end at the offset `end`.
fn bytes_before(file: &File, end: u64, count: u64) -> io::Result<Vec<u8>> {
    let count = count.min(end);
    let mut bytes = vec![0; usize::try_from(count).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, end - count)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the output read from a log that had the line `old`, after a command has left `content` in it, if any.
    fn read_after(content: Option<&str>) -> String {
        let mut log = tempfile::NamedTempFile::new().expect("a temporary file");
        log.write_all(b"old\n").expect("writable");
        let written = fs::metadata(log.path()).and_then(|metadata| metadata.modified());
        let earlier = written.expect("readable") - Duration::from_hours(1);
        log.as_file().set_modified(earlier).expect("writable");

        let mut cursor = Cursor::at_end(log.path().to_owned());
        if let Some(content) = content {
            fs::write(log.path(), content).expect("writable");
        }
        String::from_utf8(cursor.read_last().expect("readable")).expect("text")
    }

    #[test]
    fn the_lines_of_earlier_runs_are_not_read() {
        assert_eq!(read_after(None), "");
        assert_eq!(read_after(Some("old\nnew\n")), "new\n");
    }

    #[test]
    fn a_rewritten_file_is_read_from_its_start() {
        for content in ["x\n", "old\n", "a longer line\n"] {
            assert_eq!(read_after(Some(content)), content);
        }
    }

    #[test]
    fn a_flood_is_cut_at_the_start_of_a_line() {
        let flood = "x".repeat(2 << 20) + "\nlast\n";
        assert_eq!(read_after(Some(&flood)), "\n[output omitted]\nlast\n");
    }
}
