//! The end of what a long job's handler has logged.

use xcron_types::job_output::{OutputUpdate, tail};
use xcron_types::limits::JOB_OUTPUT_BYTES_MAX;

#[derive(Debug, Default)]
pub(crate) struct JobLog {
    text: String,
    /// The number of line feeds since the job began, including those that were cut from `text`.
    lines: u64,
}

impl JobLog {
    pub(crate) fn push(&mut self, line: &str) {
        let line = line.strip_suffix('\n').unwrap_or(line);
        self.text.push_str(line);
        self.text.push('\n');
        self.lines += line.split('\n').count() as u64;

        // The text may grow to twice its limit, so that most lines cause no copying.
        if self.text.len() > 2 * JOB_OUTPUT_BYTES_MAX {
            self.text = self.followed_by("");
        }
    }

    pub(crate) fn update(&self) -> OutputUpdate {
        let mut update = OutputUpdate::new(self.followed_by(""));
        update.lines = Some(self.lines);
        update
    }

    /// Returns the log and then `ending`, cut at the start to fit a report.
    pub(crate) fn followed_by(&self, ending: &str) -> String {
        let text = format!("{}{ending}", self.text);
        tail(&text, JOB_OUTPUT_BYTES_MAX).into_owned()
    }
}
