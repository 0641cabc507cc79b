//! Prepares the messages of the reports to xcron, including those from a command's progress file.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use crate::capture::Cleaner;
use xcron_types::jobs::{ReportRequest, ReportStatus};
use xcron_types::limits::JOB_MESSAGE_BYTES_MAX;

/// How much of the end of a progress file is read.
const PROGRESS_BYTES_MAX: u64 = 4 << 10;

/// Truncates `text` to the size limit of a report's message.
pub(crate) fn message(text: &str) -> String {
    text[..text.floor_char_boundary(JOB_MESSAGE_BYTES_MAX)].to_owned()
}

/// Builds a report's message from `text` and the log's location, truncating `text` so that both fit.
pub(crate) fn message_with_log(text: &str, log: Option<&str>) -> String {
    let log = log.map_or_default(|log| format!("; log: {log}"));
    let room = JOB_MESSAGE_BYTES_MAX.saturating_sub(log.len());
    message(&format!("{}{log}", &text[..text.floor_char_boundary(room)]))
}

/// Builds a heartbeat from the last line of a progress file. `cleaner` decodes the text and redacts its secrets.
/// `None` if the file is missing, unreadable or empty.
pub(crate) fn read_progress(path: &Path, cleaner: &mut Cleaner) -> Option<ReportRequest> {
    // Accept only a regular file, because opening a named pipe would block.
    let metadata = path.metadata().ok()?;
    if !metadata.is_file() {
        return None;
    }

    let tail_start = metadata.len().saturating_sub(PROGRESS_BYTES_MAX);
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::Start(tail_start)).ok()?;
    let mut bytes = Vec::new();
    file.take(PROGRESS_BYTES_MAX).read_to_end(&mut bytes).ok()?;

    let text = cleaner.clean(&bytes);
    let last_line = text.trim().lines().next_back()?;
    Some(parse_progress(last_line))
}

/// Parses a progress line such as `40% copying` into a heartbeat. The percentage and the message are both optional.
fn parse_progress(line: &str) -> ReportRequest {
    let mut heartbeat = ReportRequest::new(ReportStatus::Running);
    let mut text = line.trim();

    if let Some((number, rest)) = line.split_once('%')
        && let Ok(percent) = number.trim().parse::<f64>()
        && (0.0..=100.0).contains(&percent)
    {
        heartbeat.progress = Some(percent / 100.0);
        text = rest.trim();
    }

    if !text.is_empty() {
        heartbeat.message = Some(message(text));
    }
    heartbeat
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_progress_line_has_a_percentage_a_message_or_both() {
        for (line, fraction, text) in [
            ("40% copying", Some(0.4), Some("copying")),
            ("12.5 %", Some(0.125), None),
            ("140% of the plan", None, Some("140% of the plan")),
            ("NaN% done", None, Some("NaN% done")),
        ] {
            let report = parse_progress(line);
            assert_eq!((report.progress, report.message.as_deref()), (fraction, text));
        }
    }
}
