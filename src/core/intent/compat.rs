//! Public functions of earlier releases that the product no longer calls.

use crate::apply::View;
use crate::directory::Directory;
use crate::intent::{Decision, Moment, Rejection, Request, Undecided, decide_with, rehearse_over};
use crate::task::TaskView;

/// Turns a request into an operation or a rejection, for a cluster whose log must stay readable by release 0.1.0. In
/// such a cluster, a delete does not record whether the task's callback was already sent.
pub fn decide<V: View>(request: &Request, view: &V, at: Moment) -> Result<Decision, Undecided<V::Error>> {
    decide_with(request, view, at, None)
}

/// Returns the task as it would be after the request, without storing anything. `None` if the task would not exist.
pub fn rehearse(request: &Request, stored: Option<TaskView>, now_ms: u64) -> Result<Option<TaskView>, Rejection> {
    rehearse_with(request, stored, &Directory::default(), now_ms)
}

/// Like [`rehearse()`], but looks up the task's calendar in `directory` (the replicated cluster settings).
pub fn rehearse_with(
    request: &Request,
    stored: Option<TaskView>,
    directory: &Directory,
    now_ms: u64,
) -> Result<Option<TaskView>, Rejection> {
    rehearse_over(request, (stored, None), directory, now_ms)
}
