//! Decides whether responses are kept, and by which operation an attempt enters the log.

use crate::dispatch::Dispatcher;
use crate::dispatch::fired::{Fired, Settled};
use xcron_core::op::job::JobOp;
use xcron_core::op::{Op, Settle};
use xcron_core::reason::Reason;
use xcron_outbound::deliver::{Extras, Reading};
use xcron_types::task::Capture;

impl Dispatcher {
    pub(super) fn extras(&self, task: &Fired) -> Extras {
        // The disk's reserve is for outcomes and deletes.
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

/// The operation that records an attempt, in a form that every node can read. `may_record`: none has release 0.1.0.
pub(super) fn attempted(Settled { settle, captured, job }: &Settled, may_record: bool) -> Op<'static> {
    // A task with `completion` exists only if every node can read this.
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
