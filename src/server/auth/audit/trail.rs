//! Collects what one request does, and turns it into entries of the audit log.
//!
//! A handler runs with its trail as a task-local value, so that the one function through which single writes go (`call.rs`) finds it,
//! whichever route has led there. A write is noted as unknown before it is sent. If its request is dropped, that is what is recorded.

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

/// The status of a request that has ended without an answer, as nginx logs it.
const NO_ANSWER: u16 = 499;

tokio::task_local! {
    static CURRENT: Trail;
}

/// Cheap handle to the trail of a request that is recorded.
#[derive(Clone)]
pub(crate) struct Trail(Arc<Inner>);

struct Inner {
    audit: Audit,
    clock: Arc<dyn Clock>,
    note: Note,
    /// What is not recorded yet.
    deeds: Mutex<Vec<Deed>>,
    is_answered: AtomicBool,
}

impl Trail {
    pub(crate) fn new(audit: Audit, clock: Arc<dyn Clock>, note: Note) -> Self {
        Self(Arc::new(Inner {
            audit,
            clock,
            note,
            deeds: Mutex::default(),
            is_answered: AtomicBool::new(false),
        }))
    }

    /// That of the running handler, if its request is recorded.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs a handler, and records what it has done. `success` is the result of one that succeeds without having noted anything.
    pub(crate) async fn follow(self, success: &str, handler: impl Future<Output = Response>) -> Response {
        let answer = CURRENT.scope(self.clone(), handler).await;
        self.0.is_answered.store(true, Ordering::Relaxed);
        let (status, mut deeds) = (answer.status(), self.take());
        if deeds.is_empty() {
            let goes_on = status == StatusCode::ACCEPTED || answer.body().size_hint().exact().is_none();
            let result = match answer.extensions().get() {
                Some(ProblemCode(code)) => code,
                None if !status.is_success() => "failed",
                None if goes_on && success == NOTHING_DONE => BEGUN,
                None => success,
            };
            deeds.push(Deed {
                result: result.to_owned(),
                ..Deed::default()
            });
        }
        for deed in &mut deeds {
            deed.what = deed
                .what
                .take()
                .or_else(|| answer.extensions().get().map(|Change(what)| what.clone()));
            self.record(status.as_u16(), deed);
        }
        answer
    }

    /// Notes something for the time of the answer, or for the end of the request if there is none. Returns its index.
    pub(crate) fn note(&self, deed: Deed) -> usize {
        let mut deeds = self.0.deeds.lock();
        deeds.push(deed);
        deeds.len() - 1
    }

    /// Takes back what was noted.
    pub(crate) fn take(&self) -> Vec<Deed> {
        std::mem::take(&mut self.0.deeds.lock())
    }

    /// Records something at once.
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
        if deeds.is_empty() && !*self.is_answered.get_mut() {
            deeds.push(Deed::unknown(None));
        }
        for deed in &deeds {
            self.record(NO_ANSWER, deed);
        }
    }
}

impl Deed {
    /// A write whose result has not come.
    pub(crate) fn unknown(task: Option<&TaskId>) -> Self {
        Self {
            task: task.map(|task| task.id().to_owned()),
            result: Code::Unknown.to_string(),
            ..Self::default()
        }
    }
}

/// A single write of the running handler.
pub(crate) struct Begun(Option<(Trail, usize)>);

impl Begun {
    pub(crate) fn write(task: &TaskId) -> Self {
        Self(Trail::current().map(|trail| {
            let index = trail.note(Deed::unknown(Some(task)));
            (trail, index)
        }))
    }

    /// Notes the result, and passes it on.
    pub(crate) fn end<T>(self, written: Result<T, ApiError>) -> Result<T, ApiError> {
        if let Some((trail, index)) = self.0
            && let Some(deed) = trail.0.deeds.lock().get_mut(index)
        {
            result(&written).clone_into(&mut deed.result);
        }
        written
    }
}

/// The result of a write, as an entry has it.
pub(crate) fn result<T>(written: &Result<T, ApiError>) -> &str {
    written.as_ref().map_or_else(|error| error.code.name(), |_| DONE)
}
