//! Decides whether to capture a response, and which log operation records an attempt.

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::{AttemptOutcome, LoadedTask};
use xcron_core::op::job::JobOp;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{EncodedOps, Op, Settle};
use xcron_core::reason::Reason;
use xcron_outbound::deliver::{Extras, Reading};
use xcron_types::task::Capture;

impl Dispatcher {
    /// Returns the task's settings for reading a response, without the report URL that a long job needs.
    pub(super) fn extras(&self, task: &LoadedTask) -> Extras {
        // Capture nothing on a nearly full disk, whose remaining space is reserved for outcomes and deletes.
        let has_room = self.0.parts.space.takes_more();
        let reading = Reading {
            capture: if has_room {
                task.response_rules.capture
            } else {
                Capture::Never
            },
            ..task.response_rules.clone()
        };
        Extras {
            reading,
            report_to: None,
        }
    }
}

/// Adds the operations that record an attempt to a log entry. Returns `false` if the entry is full.
pub(super) fn push_attempt(ops: &mut EncodedOps, outcome: &AttemptOutcome, may_store_responses: bool) -> bool {
    let park = outcome
        .parked
        .as_deref()
        .map(|run| Op::Tracking(Box::new(TrackingOp::Park(*run))));
    ops.push_with(&attempt_op(outcome, may_store_responses), park.as_ref())
}

/// Builds the log operation for an attempt, in a format that every node can read. `may_store_responses` means that no
/// node runs release 0.1.0, which cannot read captured responses.
fn attempt_op(attempt: &AttemptOutcome, may_store_responses: bool) -> Op<'static> {
    let AttemptOutcome {
        settle: outcome,
        captured,
        job: accepted_job,
        ..
    } = attempt;

    // The receiver has accepted a long job, whose time limits are `terms`. No older format is needed, because such
    // tasks can only be created once every node understands job operations.
    if let Some(terms) = *accepted_job {
        return Op::Job(Box::new(JobOp::Accept {
            settle: outcome.clone(),
            captured: captured.clone(),
            terms,
        }));
    }
    if may_store_responses {
        return Op::Attempted(outcome.clone(), captured.clone());
    }

    // `Op::Settle` is the older form of `Op::Attempted`, without the response. Release 0.1.0 also lacks the reason
    // `Rejected` (a success status whose body reports a failure), so record only the status.
    let reason = match outcome.reason {
        Reason::Rejected(status) => Reason::Http(status),
        reason => reason,
    };
    Op::Settle(Settle {
        reason,
        ..outcome.clone()
    })
}
