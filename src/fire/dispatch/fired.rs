//! A task while it is being fired, and the end of one of its attempts. Passed between `attempt.rs` and `record.rs`.

use std::sync::Arc;

use bytes::Bytes;

use crate::deliver::Reading;
use xcron_core::due::DueAttempt;
use xcron_core::flow::flow_key_of;
use xcron_core::form::result_body;
use xcron_core::op::Settle;
use xcron_core::retry::{RetryPolicy, TargetAnswer};
use xcron_core::schedule::Timetable;
use xcron_core::task::{Captured, FireKey, JobTerms, Method, Overlap, Success, TaskState, Trigger};
use xcron_types::id::TaskId;

/// A task that is being fired: the parts of its definition that this needs, and its state.
pub(super) struct Fired {
    pub(super) id: TaskId,
    /// Each missed due time is fired: after one there may be another.
    pub(super) is_each: bool,
    pub(super) overlap: Overlap,
    /// `None` for a one-shot.
    pub(super) timetable: Option<Timetable>,
    /// How long the task is kept after its end, in milliseconds.
    pub(super) retention_ms: u64,
    pub(super) url: Arc<str>,
    pub(super) flow: Option<String>,
    pub(super) method: Method,
    pub(super) headers: Arc<[(String, String)]>,
    pub(super) body: Bytes,
    pub(super) timeout_ms: u64,
    pub(super) success: Success,
    pub(super) reading: Reading,
    /// Set if a 202 starts a long job.
    pub(super) job: Option<JobTerms>,
    pub(super) retry: RetryPolicy,
    pub(super) at_most_once: bool,
    /// The name of the secret that signs the requests.
    pub(super) sign_with: Option<Arc<str>>,
    /// Where outcomes are told.
    pub(super) on_result: Option<Arc<str>>,
    pub(super) state: TaskState,
}

impl Fired {
    /// The task with the request of this fire: that of its callback, or that which tells `on_result` of an outcome.
    pub(super) fn requesting(self, fire: FireKey) -> Self {
        if fire.trigger != Trigger::Result {
            return self;
        }
        let told = self.state.results.iter().find(|(number, _)| *number == fire.number);
        let body = told.map(|(_, outcome)| result_body(&self.id, outcome));
        let json = ("content-type".to_owned(), "application/json".to_owned());
        Self {
            url: self.on_result.clone().unwrap_or_default(),
            flow: None,
            method: Method::Post,
            headers: [json].into(),
            body: body.unwrap_or_default().into(),
            success: Success::default(),
            reading: Reading {
                capture: self.reading.capture,
                ..Reading::default()
            },
            retry: RetryPolicy::QUICK,
            at_most_once: false,
            job: None,
            ..self
        }
    }

    pub(super) fn flow_key(&self) -> String {
        flow_key_of(&self.id, self.flow.as_deref(), &self.url)
    }

    /// When the next fire of the schedule starts, if it waits for the outcome of this attempt's fire.
    pub(super) fn next_from_ms(&self, attempt: DueAttempt) -> Option<u64> {
        let next_ms = attempt
            .next_due_ms
            .map(|due_ms| self.state.start_ms(FireKey::scheduled(due_ms)));
        next_ms.filter(|_| self.overlap == Overlap::QueueOne && attempt.fire.trigger == Trigger::Schedule)
    }
}

/// An attempt that has ended.
#[derive(Clone, Copy)]
pub(super) struct Ended {
    pub(super) answer: TargetAnswer,
    /// Whether a byte of the request may have been sent.
    pub(super) is_sent: bool,
    /// When it ended, in milliseconds since the Unix epoch.
    pub(super) at_ms: u64,
    pub(super) took_ms: u64,
}

/// What the log is told of an attempt.
pub(super) struct Settled {
    pub(super) settle: Settle,
    pub(super) captured: Option<Box<Captured>>,
    /// Set if the receiver has accepted a long job.
    pub(super) job: Option<JobTerms>,
}

impl From<Settle> for Settled {
    fn from(settle: Settle) -> Self {
        Self {
            settle,
            captured: None,
            job: None,
        }
    }
}
