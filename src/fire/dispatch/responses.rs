//! Decides whether to capture a response, and which log operation records an attempt.

use crate::dispatch::Dispatcher;
use crate::dispatch::fired::{Fired, Settled};
use xcron_core::op::job::JobOp;
use xcron_core::op::{Op, Settle};
use xcron_core::reason::Reason;
use xcron_outbound::deliver::{Extras, Reading};
use xcron_types::task::Capture;

impl Dispatcher {
    pub(super) fn extras(&self, task: &Fired) -> Extras {
        // Capture nothing on a nearly full disk, whose remaining space is reserved for outcomes and deletes.
        let has_room = self.0.parts.space.takes_more();
        let reading = Reading {
            capture: if has_room { task.reading.capture } else { Capture::Never },
            ..task.reading.clone()
        };
        Extras {
            reading,
            report_to: None,
        }
    }
}

/// Builds the log operation for an attempt, in a format that every node can read. `may_record` means that no node runs
/// release 0.1.0, which cannot read captured responses.
pub(super) fn attempted(Settled { settle, captured, job }: &Settled, may_record: bool) -> Op<'static> {
    // Tasks with `completion` can only be created once every node understands job operations.
    if let Some(terms) = *job {
        let (settle, captured) = (settle.clone(), captured.clone());
        return Op::Job(Box::new(JobOp::Accept {
            settle,
            captured,
            terms,
        }));
    }
    if may_record {
        return Op::Attempted(settle.clone(), captured.clone());
    }
    let reason = match settle.reason {
        Reason::Rejected(status) => Reason::Http(status),
        reason => reason,
    };
    Op::Settle(Settle {
        reason,
        ..settle.clone()
    })
}
