//! Sends callbacks for a node that uses the test clock. Signatures use real time. Each attempt is recorded, so that the
//! request that advances the clock can list it in its response.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use xcron_core::retry::TargetAnswer;
use xcron_core::target::Target;
use xcron_outbound::deliver::{
    Attempt, Attempting, Deliver, Delivered, Delivering, Exchanging, Extras, HeldAttempts, MaySend, Pacing, Ready,
};
use xcron_runtime::clock::Clock;
use xcron_types::clock::ClockAttempt;
use xcron_types::id::TaskId;
use xcron_types::json::Timestamp;

/// The attempts that the current advance of the test clock has not yet listed in its response, at most those of one
/// clock instant. `None` while the clock is not being advanced.
type Record = Arc<Mutex<Option<Vec<ClockAttempt>>>>;

/// A [`Deliver`] wrapper that records attempts for the test clock. Never connects in advance, because a frozen clock
/// may stay just before a due time for ever.
#[derive(Debug)]
pub struct ObservedDeliver {
    deliver: Arc<dyn Deliver>,
    clock: Arc<dyn Clock>,
    record: Record,
}

pub(super) struct Recording(Record);

impl Drop for Recording {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl ObservedDeliver {
    pub fn new(deliver: Arc<dyn Deliver>, clock: Arc<dyn Clock>) -> Self {
        Self {
            deliver,
            clock,
            record: Record::default(),
        }
    }

    pub(super) fn record(&self) -> Recording {
        *self.record.lock() = Some(Vec::new());
        Recording(self.record.clone())
    }

    pub(super) fn take(&self) -> Vec<ClockAttempt> {
        self.record.lock().as_mut().map_or_default(std::mem::take)
    }

    /// Replaces the test clock's time in an attempt by the real time, with which its request is then signed. Receivers
    /// check a signature's timestamp against their own clock.
    fn with_real_time(&self, attempt: Attempt) -> Attempt {
        Attempt {
            now_ms: self.clock.real_ms(),
            ..attempt
        }
    }
}

impl Deliver for ObservedDeliver {
    fn is_ready(&self, url: &Arc<str>) -> Ready {
        self.deliver.is_ready(url)
    }

    fn is_ready_for(&self, task: &TaskId, url: &Arc<str>) -> Ready {
        self.deliver.is_ready_for(task, url)
    }

    fn credentials_for(&self, task: &TaskId, url: &str) -> Vec<(String, String)> {
        self.deliver.credentials_for(task, url)
    }

    fn held_attempts(&self) -> BTreeMap<Target, HeldAttempts> {
        self.deliver.held_attempts()
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        let exchanging = self.exchange(attempt, Extras::default(), may_send);
        Box::pin(async move { exchanging.await.0 })
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let attempting = self.attempt(attempt, extras, may_send);
        Box::pin(async move { attempting.await.0 })
    }

    fn attempt(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Attempting {
        self.attempt_paced(attempt, extras, may_send, Pacing::default())
    }

    /// Makes the attempt through the wrapped client, and records it if the test clock is being advanced. The other
    /// arguments, and the result, are passed on unchanged.
    fn attempt_paced(&self, attempt: Attempt, extras: Extras, may_send: MaySend, pacing: Pacing) -> Attempting {
        // The record shows the test clock's time, and the request the real time.
        let entry = record_entry_for(&attempt);
        let attempt = self.with_real_time(attempt);
        let attempting = self.deliver.attempt_paced(attempt, extras, may_send, pacing);

        let record = self.record.clone();
        Box::pin(async move {
            let (exchange, feedback) = attempting.await;

            // A response in which the receiver only says that it is busy does not count as an attempt.
            if !feedback.is_busy {
                let (result, _captured_response) = &exchange;
                record_if_made(&record, entry, *result);
            }
            (exchange, feedback)
        })
    }
}

/// Describes an attempt that is about to be made, so that it has no HTTP status yet.
fn record_entry_for(attempt: &Attempt) -> ClockAttempt {
    ClockAttempt {
        at: Timestamp::from_millis(attempt.now_ms),
        namespace: attempt.task_id.namespace().to_owned(),
        task: attempt.task_id.id().to_owned(),
        fire_id: attempt.fire_id.to_string(),
        due_at: Timestamp::from_millis(attempt.due_ms),
        attempt: attempt.attempt,
        status: None,
    }
}

/// Adds `entry` to the record, with the HTTP status from the attempt's `result` if the receiver has responded. Leaves
/// out an attempt that this node has withdrawn or could not try.
fn record_if_made(record: &Record, mut entry: ClockAttempt, result: Delivered) {
    let Delivered::Ended { answer, .. } = result else {
        return;
    };
    if let TargetAnswer::Status { code, .. } | TargetAnswer::Rejected { code, .. } = answer {
        entry.status = Some(code);
    }
    push_if_recording(record, entry);
}

/// Adds `attempt` to the record. Does nothing unless the test clock is being advanced.
fn push_if_recording(record: &Record, attempt: ClockAttempt) {
    if let Some(attempts) = &mut *record.lock() {
        attempts.push(attempt);
    }
}
