//! Prepares the tail of a command's output, and the content of its progress file, for the reports to xcron.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use xcron_types::jobs::{ReportRequest, ReportStatus};
use xcron_types::limits::{JOB_MESSAGE_BYTES_MAX, JOB_OUTPUT_BYTES_MAX};

const CUT: &str = "[earlier output omitted]\n";
/// How much of the end of a progress file is read.
const PROGRESS_BYTES_MAX: u64 = 4 << 10;

/// The last bytes of a stream.
#[derive(Debug, Default)]
pub(super) struct Tail {
    bytes: VecDeque<u8>,
    is_cut: bool,
}

impl Tail {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let excess = self.bytes.len().saturating_sub(JOB_OUTPUT_BYTES_MAX);
        self.bytes.drain(..excess);
        self.is_cut |= excess > 0;
    }

    /// Returns the kept output as text that fits the size limit of a job's report. Each invalid UTF-8 byte can become a
    /// three-byte replacement character, so more may have to be cut from the start.
    pub(super) fn text(mut self) -> String {
        let text = String::from_utf8_lossy(self.bytes.make_contiguous());
        if !self.is_cut && text.len() <= JOB_OUTPUT_BYTES_MAX {
            return text.into_owned();
        }
        let start = text.ceil_char_boundary((text.len() + CUT.len()).saturating_sub(JOB_OUTPUT_BYTES_MAX));
        format!("{CUT}{}", &text[start..])
    }
}

/// Truncates `text` to the size limit of a report's message.
pub(super) fn message(text: &str) -> String {
    text[..text.floor_char_boundary(JOB_MESSAGE_BYTES_MAX)].to_owned()
}

/// Builds a report's message from `text` and the log's location, truncating `text` so that both fit.
pub(super) fn message_with_log(text: &str, log: Option<&str>) -> String {
    let log = log.map(|log| format!("; log: {log}")).unwrap_or_default();
    let room = JOB_MESSAGE_BYTES_MAX.saturating_sub(log.len());
    message(&format!("{}{log}", &text[..text.floor_char_boundary(room)]))
}

/// Builds a heartbeat from the last line of a progress file. `None` if the file is missing, unreadable or empty.
pub(super) fn read_progress(path: &Path) -> Option<ReportRequest> {
    // Accept only a regular file, because opening a named pipe would block.
    let length = path.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
    let (mut file, mut bytes) = (File::open(path).ok()?, Vec::new());
    file.seek(SeekFrom::Start(length.saturating_sub(PROGRESS_BYTES_MAX)))
        .ok()?;
    file.take(PROGRESS_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    String::from_utf8_lossy(&bytes).trim().lines().next_back().map(progress)
}

/// Parses a progress line such as `40% copying` into a heartbeat. The percentage and the message are both optional.
fn progress(line: &str) -> ReportRequest {
    let percent = line.split_once('%').and_then(|(number, rest)| {
        let percent = number.trim().parse::<f64>().ok()?;
        (0.0..=100.0).contains(&percent).then_some((percent / 100.0, rest))
    });
    let text = percent.map_or(line, |(_, rest)| rest).trim();
    ReportRequest {
        progress: percent.map(|(fraction, _)| fraction),
        message: (!text.is_empty()).then(|| message(text)),
        ..ReportRequest::new(ReportStatus::Running)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(chunk: &[u8], times: usize) -> String {
        let mut tail = Tail::default();
        for _ in 0..times {
            tail.push(chunk);
            assert!(tail.bytes.len() <= JOB_OUTPUT_BYTES_MAX);
        }
        tail.push(b"end");
        tail.text()
    }

    #[test]
    fn output_that_fits_is_kept_whole() {
        assert_eq!(text(b"a\xff\n", 1), "a\u{fffd}\nend");
        assert!(text(b"a", JOB_OUTPUT_BYTES_MAX - 3).starts_with("aa"));
    }

    #[test]
    fn longer_output_keeps_its_end_within_the_limit() {
        for (chunk, times) in [
            (&b"a"[..], JOB_OUTPUT_BYTES_MAX),
            ("料".as_bytes(), 9_000),
            (b"\xff", 6_000),
        ] {
            let text = text(chunk, times);
            assert!((JOB_OUTPUT_BYTES_MAX - 3..=JOB_OUTPUT_BYTES_MAX).contains(&text.len()));
            let rest = text.strip_prefix(CUT).expect("marked as cut");
            assert!(rest.starts_with(&*String::from_utf8_lossy(chunk)) && rest.ends_with("end"));
        }
    }

    #[test]
    fn a_progress_line_has_a_percentage_a_message_or_both() {
        for (line, fraction, text) in [
            ("40% copying", Some(0.4), Some("copying")),
            ("12.5 %", Some(0.125), None),
            ("140% of the plan", None, Some("140% of the plan")),
            ("NaN% done", None, Some("NaN% done")),
        ] {
            let report = progress(line);
            assert_eq!((report.progress, report.message.as_deref()), (fraction, text));
        }
    }
}
