//! Counts the end of an attempt: in the metrics, in the node's activity, and for the health of its target.

use std::time::Duration;

use crate::dispatch::Dispatcher;
use crate::metrics::AnswerClass;
use crate::queues::Reaction;
use xcron_core::reason::{NoAnswer, Reason};
use xcron_core::retry::TargetAnswer;
use xcron_core::target::Target;
use xcron_core::task::Success;

impl Dispatcher {
    /// `attempt` counts from 1. `began` is its monotonic time.
    pub(super) fn count(
        &self,
        target: Target,
        attempt: u16,
        began: Duration,
        lateness_ms: u64,
        answer: &TargetAnswer,
        success: &Success,
    ) {
        let parts = &self.0.parts;
        parts.metrics.attempted(lateness_ms, attempt);
        parts.metrics.answers.inc(class(answer));
        if let Some(reaction) = reaction(answer, attempt) {
            self.0.queues.lock().record_reaction(target, reaction, began);
        }
        let reason = match *answer {
            TargetAnswer::Status { code, .. } => Reason::Http(code),
            TargetAnswer::None { kind } => Reason::None(kind),
            TargetAnswer::Rejected { code, .. } => Reason::Rejected(code),
        };
        let (now_ms, lateness_ms) = (parts.trusted_clock.best_ms(), (attempt == 1).then_some(lateness_ms));
        let mut recorder = self.0.recorder.lock();
        recorder.note_result(target, !matches!(reason, Reason::Http(code) if success.includes(code)));
        recorder.end(now_ms, reason.label(), lateness_ms);
    }
}

/// What a result tells about the health of the target. A broken connection tells nothing.
fn reaction(answer: &TargetAnswer, attempt: u16) -> Option<Reaction> {
    use NoAnswer::{
        BadAnswer, BadUrl, Connect, ConnectTimeout, Dns, NotAllowed, Other, Refused, Reset, Timeout, Tls, Unreachable,
    };
    match answer {
        TargetAnswer::Status { code: 429 | 503, .. } => Some(Reaction::TooMuch),
        TargetAnswer::Status { .. } | TargetAnswer::Rejected { .. } => Some(Reaction::Answer),
        TargetAnswer::None { kind: Timeout } if attempt > 1 => Some(Reaction::RetryTimeout),
        TargetAnswer::None {
            kind: Dns | Refused | Unreachable | Tls | ConnectTimeout | Connect | Timeout | NoAnswer::Caused(_),
        } => Some(Reaction::Silence),
        TargetAnswer::None {
            kind: Reset | BadAnswer | BadUrl | Other | NotAllowed,
        } => None,
    }
}

fn class(answer: &TargetAnswer) -> AnswerClass {
    match answer {
        TargetAnswer::Status { code, .. } | TargetAnswer::Rejected { code, .. } => AnswerClass::of_status(*code),
        TargetAnswer::None { kind } => match kind {
            NoAnswer::Dns
            | NoAnswer::Refused
            | NoAnswer::Unreachable
            | NoAnswer::Tls
            | NoAnswer::Caused(_)
            | NoAnswer::ConnectTimeout
            | NoAnswer::Connect => AnswerClass::Connect,
            NoAnswer::Timeout => AnswerClass::Timeout,
            NoAnswer::Reset => AnswerClass::Reset,
            NoAnswer::BadUrl | NoAnswer::BadAnswer | NoAnswer::Other | NoAnswer::NotAllowed => AnswerClass::Other,
        },
    }
}
