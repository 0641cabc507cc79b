//! Adds what a command writes to its own log file to the command's output.
//!
//! Most crontab lines end with `>> job.log 2>&1`. Following that file shows their errors, and leaves the command as it
//! is. A thread does the reading, so that a file on a hung mount cannot keep the guard from ending the command.
//!
//! The file may change in other ways during a run:
//!
//! | The file is | What is read |
//! |---|---|
//! | renamed, as by logrotate | The renamed file, which the command still has open, and the new one |
//! | emptied, or overwritten by the command's own `>` | The file from its start |
//! | trimmed to its last lines, in place or by a copy | Only what follows the lines that were there before |
//! | replaced by a file from before the run | Only what is added to that file |

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, PipeWriter, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the guard waits for the first and for the last read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of one read. If the file has grown by more, only its end is read.
const READ_BYTES_MAX: u64 = 1 << 20;
/// How many bytes before the read position are kept, to notice a rewrite and to recognise the lines that survive it.
const COMPARED_BYTES: u64 = 4 << 10;
/// Most files that stay open, if the log is rotated again and again.
const FILES_MAX: usize = 4;
/// Allowance for the clock of a file server, when a file's age is compared with the run's.
const CLOCK_SKEW_SECS: i64 = 10;
const OMISSION_NOTE: &[u8] = b"\n[output omitted]\n";

/// A job's `log_file`.
pub(crate) struct FollowedLog {
    path: PathBuf,
    /// Whether the command overwrites the file with `>`. All that the file then holds is new, even if it is what the
    /// previous run wrote.
    is_overwritten: bool,
    /// When the run started, in seconds of the file system's clock.
    started_secs: i64,
    /// The files that have had this path during the run, oldest first.
    files: Vec<Cursor>,
    has_found_output: bool,
}

pub(crate) struct LogFollower {
    /// Dropping this sender makes the thread read for the last time.
    stop_on_drop: mpsc::Sender<()>,
    finished: oneshot::Receiver<()>,
}

impl LogFollower {
    /// Starts a thread that copies everything appended to the file from now on to `output`, like `tail -f`.
    pub(crate) async fn start(mut log: FollowedLog, output: PipeWriter) -> io::Result<Self> {
        // No message is sent on this channel: dropping the sender tells the thread to stop.
        let (stop_on_drop, stopped) = mpsc::channel();
        let (started_sender, started) = oneshot::channel();
        let (finished_sender, finished) = oneshot::channel();

        std::thread::Builder::new().spawn(move || {
            log.skip_existing_lines();
            let _ = started_sender.send(());

            // An error means that `output` cannot be written, so there is nowhere to report it.
            drop(follow(log, output, &stopped));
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

fn follow(mut log: FollowedLog, mut output: PipeWriter, stopped: &mpsc::Receiver<()>) -> io::Result<()> {
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let mut bytes = Vec::new();
        // The command may not have created the file yet. The last read reports an error that lasts.
        drop(log.read_new(&mut bytes));
        output.write_all(&bytes)?;
    }

    output.write_all(&log.read_last())
}

impl FollowedLog {
    /// `argv` is the command that writes the file at `path`.
    pub(crate) fn new(path: PathBuf, argv: &[String], started_secs: i64) -> Self {
        Self {
            is_overwritten: overwrites(&argv.join(" "), &path),
            path,
            started_secs,
            files: Vec::new(),
            has_found_output: false,
        }
    }

    fn skip_existing_lines(&mut self) {
        if let Ok(mut cursor) = Cursor::open(&self.path) {
            cursor.move_to(cursor.opened.len());
            cursor.awaits_overwrite = self.is_overwritten;
            self.files.push(cursor);
        }
    }

    /// Appends what was written since the last read to `bytes`. After an error, `bytes` has what could be read.
    fn read_new(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        // Open a new file first, so that the lines that were copied into it have been read from the old one.
        let at_path = Cursor::open(&self.path);

        let mut result = Ok(());
        for cursor in &mut self.files {
            result = result.and(cursor.read_new(bytes));
        }
        let result = result.and(at_path.and_then(|cursor| self.follow_if_new(cursor, bytes)));

        self.has_found_output |= !bytes.is_empty();
        result
    }

    /// Starts to follow the file that now has the log's path, unless it is known, and appends its new lines to `bytes`.
    fn follow_if_new(&mut self, mut cursor: Cursor, bytes: &mut Vec<u8>) -> io::Result<()> {
        if self.files.iter().any(|known| known.is_same_file(&cursor)) {
            return Ok(());
        }

        cursor.move_to(self.start_of_new_lines(&cursor)?);
        cursor.read_new(bytes)?;
        if self.files.len() == FILES_MAX {
            // The first file stays, because the command's redirection has it open.
            self.files.remove(1);
        }
        self.files.push(cursor);
        Ok(())
    }

    /// The offset at which this run's lines begin in a file that has appeared during the run.
    fn start_of_new_lines(&self, new: &Cursor) -> io::Result<u64> {
        if new.opened.mtime() < self.started_secs - CLOCK_SKEW_SECS {
            return Ok(new.opened.len());
        }
        if self.is_overwritten {
            return Ok(0);
        }
        let Some(previous) = self.files.last() else {
            return Ok(0);
        };

        // A command may move its last log aside, and then write the same lines as last time.
        let end_of_copy = previous.end_of_known_lines(&new.file)?;
        let was_moved_aside = previous.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
        if was_moved_aside && end_of_copy == previous.offset {
            return Ok(0);
        }
        Ok(end_of_copy)
    }

    /// Reads for the last time, after the command has ended. A line in brackets explains output that may be missing.
    fn read_last(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let result = self.read_new(&mut bytes);

        let path = self.path.display();
        let note = match result {
            // The command has failed before its redirection, and its own last line says why.
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => String::new(),
            Err(cause) => format!("[cannot read {path}: {cause}]\n"),
            // A script may have overwritten the file with the same lines, but so may a program that trims logs.
            Ok(()) if !self.has_found_output && self.was_modified() => {
                format!("[{path} was modified, but has only lines that it had before this run]\n")
            }
            Ok(()) => String::new(),
        };
        bytes.extend(note.as_bytes());
        bytes
    }

    /// Whether the file at the log's path has content, and was written since the run started.
    fn was_modified(&self) -> bool {
        let (Some(first), Ok(now)) = (self.files.first(), fs::metadata(&self.path)) else {
            return false;
        };
        now.len() > 0 && modification_time(&now) > modification_time(&first.opened)
    }
}

/// Whether the first thing that `command_line` does with the file at `path` is to overwrite it, as in `pay > pay.log`.
fn overwrites(command_line: &str, path: &Path) -> bool {
    let Some(name) = path.file_name().and_then(OsStr::to_str) else {
        return false;
    };
    let is_in_name = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);

    for (start, _) in command_line.match_indices(name) {
        let before = &command_line[..start];
        let after = &command_line[start + name.len()..];
        if before.ends_with(is_in_name) || after.starts_with(is_in_name) || after.starts_with('/') {
            continue;
        }

        let before_path = before.trim_end_matches(|letter: char| letter != '>' && !letter.is_whitespace());
        let operator = before_path.trim_end();
        return operator.ends_with('>') && !operator.ends_with(">>");
    }
    false
}

/// A position in an open file that may be appended to or rewritten.
struct Cursor {
    file: File,
    /// The file's metadata when it was opened.
    opened: Metadata,
    offset: u64,
    /// The bytes just before `offset`.
    preceding: Vec<u8>,
    /// Whether the next modification will be the command's `>`.
    awaits_overwrite: bool,
}

impl Cursor {
    fn open(path: &Path) -> io::Result<Self> {
        // Reading a pipe or a terminal would take its data away from the intended reader.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("`log_file` is not a regular file"));
        }

        let file = File::open(path)?;
        Ok(Self {
            opened: file.metadata()?,
            file,
            offset: 0,
            preceding: Vec::new(),
            awaits_overwrite: false,
        })
    }

    fn is_same_file(&self, other: &Self) -> bool {
        self.opened.dev() == other.opened.dev() && self.opened.ino() == other.opened.ino()
    }

    fn move_to(&mut self, offset: u64) {
        self.offset = offset;
        self.preceding = bytes_before(&self.file, offset, COMPARED_BYTES).unwrap_or_default();
    }

    /// Whether the file was rewritten, judging by whether the bytes just before the cursor have changed.
    fn was_rewritten(&self) -> bool {
        let preceding = bytes_before(&self.file, self.offset, COMPARED_BYTES);
        !preceding.is_ok_and(|bytes| bytes == self.preceding)
    }

    /// Appends the bytes that were added to the file since the last read to `bytes`, and moves the cursor past them.
    fn read_new(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        if self.awaits_overwrite && modification_time(&self.file.metadata()?) != modification_time(&self.opened) {
            self.awaits_overwrite = false;
            self.move_to(0);
        } else if self.was_rewritten() {
            self.move_to(self.end_of_known_lines(&self.file)?);
        }

        let end = self.file.metadata()?.len();
        if end > self.offset {
            let added = read_with_size_limit(&self.file, end, end - self.offset)?;
            // After logrotate's `copytruncate`, a command with `>` writes on at its old offset, behind a hole.
            bytes.extend(added.into_iter().skip_while(|byte| *byte == 0));
            self.move_to(end);
        }
        Ok(())
    }

    /// The offset in `file` at which a copy of the last lines before this cursor ends, or 0 if it has no such copy.
    fn end_of_known_lines(&self, file: &File) -> io::Result<u64> {
        // Trimming a file only moves its lines towards the start.
        let window_end = file.metadata()?.len().min(self.offset);
        let window = bytes_before(file, window_end, READ_BYTES_MAX)?;
        let window_start = window_end - window.len() as u64;

        for length in (1..=window.len()).rev() {
            let copy = &window[..length];
            let is_known = match self.preceding.strip_suffix(copy) {
                Some(dropped) => window_start == 0 && (dropped.is_empty() || dropped.ends_with(b"\n")),
                None => copy.ends_with(&self.preceding),
            };
            if is_known {
                return Ok(window_start + length as u64);
            }
        }
        Ok(0)
    }
}

/// When a file was last written, in seconds and nanoseconds.
fn modification_time(metadata: &Metadata) -> (i64, i64) {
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

    const APPENDING: &str = "pay >> job.log 2>&1";

    /// A run whose log was written an hour before it started.
    struct Run {
        directory: tempfile::TempDir,
        log: FollowedLog,
    }

    impl Run {
        fn start(command_line: &str, old_lines: &str) -> Self {
            let directory = tempfile::tempdir().expect("a directory");
            let path = directory.path().join("job.log");
            let started_secs = write_an_hour_ago(&path, old_lines) + 3_600;

            let mut log = FollowedLog::new(path, &[command_line.to_owned()], started_secs);
            log.skip_existing_lines();
            Self { directory, log }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join(name)
        }

        fn write(&self, name: &str, text: &str) {
            fs::write(self.path(name), text).expect("writable");
        }

        fn append(&self, name: &str, text: &str) {
            let file = File::options().append(true).create(true).open(self.path(name));
            file.expect("writable").write_all(text.as_bytes()).expect("writable");
        }

        fn rename(&self, from: &str, to: &str) {
            fs::rename(self.path(from), self.path(to)).expect("it exists");
        }

        fn output(&mut self) -> String {
            String::from_utf8(self.log.read_last()).expect("text")
        }
    }

    /// Returns the file's modification time.
    fn write_an_hour_ago(path: &Path, text: &str) -> i64 {
        let mut file = File::create(path).expect("writable");
        file.write_all(text.as_bytes()).expect("writable");
        let now = file.metadata().and_then(|metadata| metadata.modified());
        let earlier = now.expect("readable") - Duration::from_hours(1);
        file.set_modified(earlier).expect("writable");
        file.metadata().expect("readable").mtime()
    }

    #[test]
    fn the_lines_of_earlier_runs_are_not_read() {
        let mut run = Run::start(APPENDING, "old\n");
        assert_eq!(run.output(), "");
        run.append("job.log", "new\n");
        assert_eq!(run.output(), "new\n");
    }

    #[test]
    fn a_file_that_the_command_overwrites_is_read_from_its_start() {
        for content in ["x\n", "old\n", "old\nand more\n"] {
            let mut run = Run::start("pay > /var/log/job.log 2>&1", "old\n");
            run.write("job.log", content);
            assert_eq!(run.output(), content);
        }
    }

    #[test]
    fn only_a_first_use_with_a_single_bracket_overwrites() {
        for (command_line, wanted) in [
            ("pay &>\"$HOME/job.log\"; tidy >> job.log", true),
            ("pay > old-job.log 2> job.log", true),
            ("pay >> job.log; echo \"$(tail job.log)\" > job.log", false),
            ("pay > out --log job.log", false),
        ] {
            assert_eq!(overwrites(command_line, Path::new("job.log")), wanted, "{command_line}");
        }
    }

    #[test]
    fn a_renamed_file_is_read_on_beside_its_successor() {
        let mut run = Run::start(APPENDING, "old\n");
        run.rename("job.log", "job.log.1");
        run.append("job.log.1", "one\n");
        assert_eq!(run.output(), "one\n");

        run.append("job.log.1", "two\n");
        run.append("job.log", "three\n");
        assert_eq!(run.output(), "two\nthree\n");
    }

    #[test]
    fn the_first_file_is_read_after_any_number_of_rotations() {
        let mut run = Run::start(APPENDING, "old\n");
        for number in 0..2 * FILES_MAX {
            run.rename("job.log", &number.to_string());
            run.write("job.log", "");
            run.output();
        }

        run.append("0", "last\n");
        assert_eq!((run.output().as_str(), run.log.files.len()), ("last\n", FILES_MAX));
    }

    #[test]
    fn a_command_that_moves_its_log_aside_may_fail_as_it_did_last_time() {
        let mut run = Run::start("pay", "locked\n");
        run.rename("job.log", "job.log.1");
        run.append("job.log", "locked\n");
        assert_eq!(run.output(), "locked\n");
    }

    #[test]
    fn an_emptied_file_is_read_from_its_start() {
        for content in ["new\n", "\0\0\0\0new\n"] {
            let mut run = Run::start(APPENDING, "old\n");
            run.write("job.log", content);
            assert_eq!(run.output(), "new\n");
        }
    }

    #[test]
    fn the_old_lines_of_a_trimmed_file_are_not_read() {
        let lines: Vec<String> = (0..2_000).map(|number| format!("line {number}\n")).collect();
        for kept in [2, 1_500] {
            let trimmed = lines[lines.len() - kept..].concat() + "new\n";

            let mut in_place = Run::start(APPENDING, &lines.concat());
            in_place.write("job.log", &trimmed);
            assert_eq!(in_place.output(), "new\n");

            let mut by_copy = Run::start(APPENDING, &lines.concat());
            by_copy.append("job.log", "new\n");
            by_copy.write("copy", &trimmed);
            by_copy.rename("copy", "job.log");
            assert_eq!(by_copy.output(), "new\n");
        }
    }

    #[test]
    fn a_touched_file_gives_a_note_instead_of_its_old_lines() {
        let mut run = Run::start(APPENDING, "yesterday\n");
        run.write("job.log", "yesterday\n");

        let output = run.output();
        assert!(
            output.contains("was modified") && !output.contains("yesterday"),
            "{output}"
        );
    }

    #[test]
    fn an_older_file_that_takes_the_place_of_the_log_is_not_read() {
        let mut run = Run::start(APPENDING, "old\n");
        run.append("job.log", "new\n");
        write_an_hour_ago(&run.path("other"), "other\n");
        run.rename("other", "job.log");
        assert_eq!(run.output(), "new\n");
    }

    #[test]
    fn a_flood_is_cut_at_the_start_of_a_line() {
        let mut run = Run::start(APPENDING, "old\n");
        run.append("job.log", &("x".repeat(2 << 20) + "\nlast\n"));
        assert_eq!(run.output(), "\n[output omitted]\nlast\n");
    }
}
