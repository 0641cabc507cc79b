//! Public functions of earlier releases that the product no longer calls.

use crate::directory::Directory;
use crate::export::limit_lines_of;

/// The newline-terminated export lines of all flows, quotas and calendars.
pub fn limit_lines(directory: &Directory) -> String {
    limit_lines_of(directory, None)
}
