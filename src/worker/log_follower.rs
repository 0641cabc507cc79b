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
const OMISSION_NOTE: &[u8] = b"\n[output omitted]\n";

pub(crate) struct LogFollower {
    /// Dropping this sender makes the thread read for the last time.
    stop_on_drop: mpsc::Sender<()>,
    finished: oneshot::Receiver<()>,
}

impl LogFollower {
    /// Starts a thread that copies everything appended to the file from now on to `output`, like `tail -f`.
    pub(crate) async fn start(path: PathBuf, output: PipeWriter) -> io::Result<Self> {
        // No message is sent on this channel: dropping the sender tells the thread to stop.
        let (stop_on_drop, stopped) = mpsc::channel();
        let (started_sender, started) = oneshot::channel();
        let (finished_sender, finished) = oneshot::channel();

        std::thread::Builder::new().spawn(move || {
            let cursor = Cursor::at_end(path);
            let _ = started_sender.send(());

            // An error means that `output` cannot be written, so there is nowhere to report it.
            drop(follow(cursor, output, &stopped));
            finished_sender.send(())
        })?;

        // Wait until the thread has found the file's end, but go on if the file system hangs.
        drop(timeout(READ_TIMEOUT, started).await);
        Ok(Self { stop_on_drop, finished })
    }

    /// Copies the rest of the file. The caller must keep reading the pipe meanwhile.
    pub(crate) async fn finish(self) {
        drop(self.stop_on_drop);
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
    /// When the file was last written before the command started. `None` if it could not be opened then.
    mtime_before_command: Option<(i64, i64)>,
    /// Whether any read has returned new bytes.
    has_found_output: bool,
}

impl Cursor {
    /// Creates a cursor at the current end of the file, or at offset 0 if the file cannot be opened yet.
    fn at_end(path: PathBuf) -> Self {
        let mut cursor = Self {
            path,
            offset: 0,
            preceding: Vec::new(),
            mtime_before_command: None,
            has_found_output: false,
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

    /// Whether the file was rewritten or rotated, judging by whether the bytes just before the cursor have changed.
    fn was_rewritten(&self, file: &File) -> bool {
        let preceding = bytes_before(file, self.offset, COMPARED_BYTES);
        !preceding.is_ok_and(|bytes| bytes == self.preceding)
    }

    /// Returns the bytes that were added to the file since the last read, and moves the cursor past them. A file that
    /// was rewritten or rotated is read from its start.
    fn read_new(&mut self) -> io::Result<Vec<u8>> {
        let file = self.open()?;
        if self.was_rewritten(&file) {
            self.move_to(&file, 0);
        }

        let end = file.metadata()?.len();
        let added_bytes = end.saturating_sub(self.offset);
        // Read the added bytes. If they exceed the size limit, "[output omitted]" replaces the older ones.
        let bytes = read_with_size_limit(&file, end, added_bytes)?;

        if added_bytes > 0 {
            self.move_to(&file, end);
            self.has_found_output = true;
        }
        Ok(bytes)
    }

    /// Like [`Self::read_new`], after the command has ended. With `>`, a command that fails as it did last time rewrites
    /// the file with the same bytes, and only the modification time shows that.
    fn read_last(&mut self) -> io::Result<Vec<u8>> {
        let bytes = self.read_new()?;
        let file = self.open()?;
        let modified = modification_time(&file.metadata()?);
        let was_modified = self.mtime_before_command.is_some_and(|initially| initially != modified);
        if self.has_found_output || !was_modified {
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

/// Reads the `count` bytes that end at the offset `end`. If that is more than `READ_BYTES_MAX`, the older bytes are
/// replaced by a note.
fn read_with_size_limit(file: &File, end: u64, count: u64) -> io::Result<Vec<u8>> {
    if count <= READ_BYTES_MAX {
        return bytes_before(file, end, count);
    }
    let newest = bytes_before(file, end, READ_BYTES_MAX)?;

    // Drop the partial first line. It may start inside a secret, which redaction would then miss.
    let line_start = newest.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    Ok([OMISSION_NOTE, &newest[line_start..]].concat())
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
