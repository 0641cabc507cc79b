//! Public functions of earlier releases that the product no longer calls.

use crate::apply::View;
use crate::directory::Directory;
use crate::intent::{Decision, Moment, Rejection, Request, Undecided, decide_with, rehearse_over};
use crate::task::TaskView;

/// The decision in a cluster that must stay readable for release 0.1.0: a delete has no verdict.
pub fn decide<V: View>(request: &Request, view: &V, at: Moment) -> Result<Decision, Undecided<V::Error>> {
    decide_with(request, view, at, None)
}

/// The task as it would be after the request. `None`: there would be none.
pub fn rehearse(request: &Request, stored: Option<TaskView>, now_ms: u64) -> Result<Option<TaskView>, Rejection> {
    rehearse_with(request, stored, &Directory::default(), now_ms)
}

/// Like [`rehearse()`], but with the calendars of this directory.
pub fn rehearse_with(
    request: &Request,
    stored: Option<TaskView>,
    directory: &Directory,
    now_ms: u64,
) -> Result<Option<TaskView>, Rejection> {
    rehearse_over(request, (stored, None), directory, now_ms)
}
