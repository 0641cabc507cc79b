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

use crate::auth::audit::{Audit, Change, Deed, Note};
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
    note: Note,
    /// The request's actions that have not been written to the audit log yet.
    deeds: Mutex<Vec<Deed>>,
    /// Whether dropping the trail without any action logs the request as cancelled.
    logs_cancellation_on_drop: AtomicBool,
}

impl Trail {
    pub(crate) fn new(audit: Audit, clock: Arc<dyn Clock>, note: Note) -> Self {
        Self(Arc::new(Inner {
            audit,
            clock,
            note,
            deeds: Mutex::default(),
            logs_cancellation_on_drop: AtomicBool::new(true),
        }))
    }

    /// Returns the `Trail` that collects the running handler's actions, or `None` if its request is not audited.
    pub(crate) fn current() -> Option<Self> {
        CURRENT_TRAIL.try_with(Self::clone).ok()
    }

    /// Runs a handler, and writes one audit entry for each action ([`Deed`]) that it adds to this trail.
    ///
    /// If the handler adds no action, the request still gets one entry. On success, its result is `default_result`.
    pub(crate) async fn run_and_log(self, default_result: &str, handler: impl Future<Output = Response>) -> Response {
        let response = CURRENT_TRAIL.scope(self.clone(), handler).await;

        // Dropping the trail before this point logs the request as cancelled. Now there is a response to log instead.
        self.0.logs_cancellation_on_drop.store(false, Ordering::Relaxed);

        let mut deeds = self.take_unlogged_deeds();
        if deeds.is_empty() {
            deeds.push(Deed {
                result: result_of_response(&response, default_result).to_owned(),
                ..Deed::default()
            });
        }

        for deed in &mut deeds {
            // An action without a description gets the one that the handler has attached to its response.
            if deed.what.is_none()
                && let Some(Change(description)) = response.extensions().get()
            {
                deed.what = Some(description.clone());
            }
            self.record(response.status().as_u16(), deed);
        }
        response
    }

    /// Keeps the end of the request from being logged as a cancellation, for a trail that does not run a handler.
    pub(crate) fn expect_no_entry(&self) {
        self.0.logs_cancellation_on_drop.store(false, Ordering::Relaxed);
    }

    /// Adds an action, to be logged when the handler responds or the request is cancelled. Returns the action's index
    /// in the trail.
    pub(crate) fn note(&self, deed: Deed) -> usize {
        let mut deeds = self.0.deeds.lock();
        deeds.push(deed);
        deeds.len() - 1
    }

    /// Removes and returns the actions that have been noted but not logged yet.
    pub(crate) fn take_unlogged_deeds(&self) -> Vec<Deed> {
        std::mem::take(&mut self.0.deeds.lock())
    }

    /// Writes an action to the audit log immediately.
    pub(crate) fn record(&self, status: u16, deed: &Deed) {
        self.0.record(status, deed);
    }
}

impl Inner {
    fn record(&self, status: u16, deed: &Deed) {
        let Self { audit, note, clock, .. } = self;
        audit.record(&audit.0.done, note, status, deed, clock.wall_ms());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let mut deeds = std::mem::take(self.deeds.get_mut());
        if deeds.is_empty() && *self.logs_cancellation_on_drop.get_mut() {
            deeds.push(Deed::unknown(None));
        }
        for deed in &deeds {
            self.record(NO_ANSWER, deed);
        }
    }
}

impl Deed {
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
            let index = trail.note(Deed::unknown(Some(task)));
            (trail, index)
        }))
    }

    /// Stores the write's result in its audit record, and returns `written` unchanged.
    pub(crate) fn end<T>(self, written: Result<T, ApiError>) -> Result<T, ApiError> {
        if let Some((trail, index)) = self.0
            && let Some(deed) = trail.0.deeds.lock().get_mut(index)
        {
            result(&written).clone_into(&mut deed.result);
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
    // that nothing was done.
    let is_streamed = response.body().size_hint().exact().is_none();
    let is_still_running = response.status() == StatusCode::ACCEPTED || is_streamed;
    if is_still_running && default_result == NOTHING_DONE {
        BEGUN
    } else {
        default_result
    }
}
