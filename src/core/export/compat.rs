//! Public items of earlier releases that the product no longer uses.

use crate::directory::Directory;
use crate::export::limit_lines_of;
use xcron_types::v1::{Progress, Schedule};

/// The field `original` of an exported line: the schedule as its client wrote it, and how far it has come.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct Original {
    pub schedule: Schedule,
    pub progress: Progress,
}

/// The newline-terminated export lines of all flows, quotas and calendars.
pub fn limit_lines(directory: &Directory) -> String {
    limit_lines_of(directory, None)
}
