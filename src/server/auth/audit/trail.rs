//! Collects the actions of one request in a `Trail`, and turns them into audit log entries.
//!
//! A handler runs with its `Trail` in a task-local variable, so that the function through which all single writes go
//! (`call.rs`) can find it from any route. Each write is noted with the result "unknown" before it is sent. That result
//! is what gets logged if the request is cancelled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use hyper::StatusCode;
use hyper::body::Body as _;
use parking_lot::Mutex;

use crate::auth::audit::{Audit, AuditedAction, Change, RequestDetails};
use crate::http::error::ApiError;
use crate::http::problem::ProblemCode;
use xcron_runtime::clock::Clock;
use xcron_types::id::TaskId;
use xcron_types::problem::Code;

pub(crate) const DONE: &str = "done";
pub(crate) const BEGUN: &str = "begun";
pub(crate) const DRY_RUN: &str = "dry_run";
pub(crate) const NOTHING_DONE: &str = "nothing_done";

/// The status that is logged for a request that ended without a response, following nginx's convention.
const NO_ANSWER: u16 = 499;

tokio::task_local! {
    static CURRENT_TRAIL: Trail;
}

/// Collects the actions of one audited request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Trail(Arc<Inner>);

struct Inner {
    audit: Audit,
    clock: Arc<dyn Clock>,
    details: RequestDetails,
    /// The request's actions that have not been written to the audit log yet.
    actions: Mutex<Vec<AuditedAction>>,
    /// Whether dropping the trail without any action logs the request as cancelled.
    logs_cancellation_on_drop: AtomicBool,
}

impl Trail {
    pub(crate) fn new(audit: Audit, clock: Arc<dyn Clock>, details: RequestDetails) -> Self {
        Self(Arc::new(Inner {
            audit,
            clock,
            details,
            actions: Mutex::default(),
            logs_cancellation_on_drop: AtomicBool::new(true),
        }))
    }

    /// Returns the `Trail` that collects the running handler's actions, or `None` if its request is not audited.
    pub(crate) fn current() -> Option<Self> {
        CURRENT_TRAIL.try_with(Self::clone).ok()
    }

    /// Runs a handler, and writes one audit entry for each [`AuditedAction`] that it adds to this trail, the list of
    /// what the request has done.
    ///
    /// If the handler adds no action, the request still gets one entry. `default_result` is the result to log in that
    /// entry if the request succeeds.
    pub(crate) async fn run_and_log(self, default_result: &str, handler: impl Future<Output = Response>) -> Response {
        let response = CURRENT_TRAIL.scope(self.clone(), handler).await;

        // Dropping the trail before this point logs the request as cancelled. Now there is a response to log instead.
        self.0.logs_cancellation_on_drop.store(false, Ordering::Relaxed);

        let mut actions = self.take_unlogged_actions();
        if actions.is_empty() {
            actions.push(AuditedAction {
                result: result_of_response(&response, default_result).to_owned(),
                ..AuditedAction::default()
            });
        }

        for action in &mut actions {
            // An action without a description gets the one that the handler has attached to its response.
            if action.what.is_none()
                && let Some(Change(description)) = response.extensions().get()
            {
                action.what = Some(description.clone());
            }
            self.record(response.status().as_u16(), action);
        }
        response
    }

    /// Keeps the end of the request from being logged as a cancellation, for a trail that does not run a handler.
    pub(crate) fn expect_no_entry(&self) {
        self.0.logs_cancellation_on_drop.store(false, Ordering::Relaxed);
    }

    /// Adds an action, to be logged when the handler responds or the request is cancelled. Returns the action's index
    /// in the trail.
    pub(crate) fn note(&self, action: AuditedAction) -> usize {
        let mut actions = self.0.actions.lock();
        actions.push(action);
        actions.len() - 1
    }

    /// Removes and returns the actions that have been noted but not logged yet.
    pub(crate) fn take_unlogged_actions(&self) -> Vec<AuditedAction> {
        std::mem::take(&mut self.0.actions.lock())
    }

    /// Writes an action to the audit log immediately.
    pub(crate) fn record(&self, status: u16, action: &AuditedAction) {
        self.0.record(status, action);
    }
}

impl Inner {
    fn record(&self, status: u16, action: &AuditedAction) {
        let Self {
            audit, details, clock, ..
        } = self;
        audit.record(details, status, action, clock.wall_ms());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let mut actions = std::mem::take(self.actions.get_mut());
        if actions.is_empty() && *self.logs_cancellation_on_drop.get_mut() {
            actions.push(AuditedAction::unknown(None));
        }
        for action in &actions {
            self.record(NO_ANSWER, action);
        }
    }
}

impl AuditedAction {
    /// Creates the audit record of a write whose result is not known yet.
    pub(crate) fn unknown(task: Option<&TaskId>) -> Self {
        Self {
            task: task.map(|task| task.id().to_owned()),
            result: Code::Unknown.to_string(),
            ..Self::default()
        }
    }
}

/// The audit record of one write in progress. Its result stays "unknown" until `end` is called.
pub(crate) struct AuditedWrite(Option<(Trail, usize)>);

impl AuditedWrite {
    pub(crate) fn begin(task: &TaskId) -> Self {
        Self(Trail::current().map(|trail| {
            let index = trail.note(AuditedAction::unknown(Some(task)));
            (trail, index)
        }))
    }

    /// Stores the write's result in its audit record, and returns `written` unchanged.
    pub(crate) fn end<T>(self, written: Result<T, ApiError>) -> Result<T, ApiError> {
        if let Some((trail, index)) = self.0
            && let Some(action) = trail.0.actions.lock().get_mut(index)
        {
            result(&written).clone_into(&mut action.result);
        }
        written
    }
}

/// Returns a write's result as the audit log shows it: `done`, or the error code.
pub(crate) fn result<T>(written: &Result<T, ApiError>) -> &str {
    match written {
        Ok(_) => DONE,
        Err(error) => error.code.name(),
    }
}

/// Returns the result to log for a request whose handler has recorded none: the error code for a failure, and normally
/// `default_result` for a success.
fn result_of_response<'a>(response: &'a Response, default_result: &'a str) -> &'a str {
    if let Some(ProblemCode(code)) = response.extensions().get() {
        return code;
    }
    if !response.status().is_success() {
        return "failed";
    }

    // A background operation or a stream may still write after its handler has returned. It is then too early to log
    // "nothing_done", so log "begun" instead.
    let is_streamed = response.body().size_hint().exact().is_none();
    let is_still_running = response.status() == StatusCode::ACCEPTED || is_streamed;
    if is_still_running && default_result == NOTHING_DONE {
        BEGUN
    } else {
        default_result
    }
}
