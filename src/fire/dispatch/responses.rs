//! Decides whether to capture a response, and which log operation records an attempt.

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::{AttemptOutcome, LoadedTask};
use xcron_core::op::job::JobOp;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{EncodedOps, Op};
use xcron_outbound::deliver::Extras;
use xcron_types::task::Capture;

impl Dispatcher {
    /// Returns the settings that tell the HTTP client how to check the task's response, and whether to capture its
    /// body. For a long job, the caller still has to set `report_to`.
    pub(super) fn response_settings(&self, task: &LoadedTask) -> Extras {
        let mut response_rules = task.response_rules.clone();
        // The last free space is reserved for outcomes and deletes.
        if self.is_disk_nearly_full() {
            response_rules.capture = Capture::Never;
        }

        Extras {
            reading: response_rules,
            ..Extras::default()
        }
    }

    fn is_disk_nearly_full(&self) -> bool {
        let accepts_new_data = self.0.parts.space.takes_more();
        !accepts_new_data
    }
}

/// Adds the operations that record an attempt to a log entry. Returns `false` if the entry is full.
pub(super) fn push_attempt(ops: &mut EncodedOps, outcome: &AttemptOutcome) -> bool {
    let park = outcome
        .parked
        .as_deref()
        .map(|run| Op::Tracking(Box::new(TrackingOp::Park(*run))));
    ops.push_with(&attempt_op(outcome), park.as_ref())
}

/// Builds the log operation that records an attempt's `outcome`.
fn attempt_op(outcome: &AttemptOutcome) -> Op<'static> {
    // `settle` holds the attempt's number, result and times.
    let settle = outcome.settle.clone();

    // The receiver has accepted a long job, whose time limits are `terms`.
    if let Some(terms) = outcome.job {
        return Op::Job(Box::new(JobOp::Accept {
            settle,
            captured: outcome.captured.clone(),
            terms,
        }));
    }

    Op::Attempted(settle, outcome.captured.clone())
}
