//! Counts the end of an attempt: in the metrics, in the node's activity, and for the health of its target.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::{EndedAttempt, LoadedTask};
use crate::metrics::AnswerClass;
use crate::queues::{LoadSignal, Reaction};
use crate::speeds::Responded;
use xcron_core::due::DueAttempt;
use xcron_core::reason::{Cause, NoAnswer, Reason};
use xcron_core::retry::TargetAnswer;
use xcron_core::target::Target;
use xcron_core::task::Trigger;
use xcron_outbound::deliver::Learned;

impl Dispatcher {
    /// Counts a request with so many `runs`, of which this is one. It began at this time of the monotonic clock and of the wall clock.
    pub(super) fn measure_request(
        &self,
        target: Target,
        (task, attempt): (&LoadedTask, DueAttempt),
        (answer, is_sent, learned): (TargetAnswer, bool, Learned),
        (began, began_ms): (Duration, u64),
        runs: u64,
    ) -> EndedAttempt {
        // Not from the wall clock: it may have jumped since.
        let took = self.0.parts.clock.monotonic().saturating_sub(began);
        self.0
            .parts
            .metrics
            .callback
            .observe(took.saturating_sub(learned.waited));
        let path = task.path(attempt.fire.trigger == Trigger::Result);
        let mut queues = self.0.queues.lock();
        if !matches!(answer, TargetAnswer::None { .. }) {
            queues.note_response_on(target, path, began);
            queues.set_width(target, learned.worthwhile_requests);
        }
        if is_turned_away(&answer) && !learned.was_stale {
            queues.note_turned_away(target);
        }
        let does_only_path_hang =
            answer.reason() == Reason::None(NoAnswer::Timeout) && queues.does_other_path_respond(target, path, began);
        // After a busy response, `slow_down` lowers the flow's limit instead of its breaker.
        if !learned.is_busy
            && !does_only_path_hang
            && let Some(reaction) = reaction(&answer, attempt.attempt)
        {
            queues.record_reaction(target, reaction, began);
        }
        if let Some(signal) = load_signal(&answer, learned) {
            queues.note_load(
                target,
                signal,
                self.0.sending_nodes.load(Ordering::Relaxed),
                began + took,
            );
        }
        queues.note_offer(target, learned.offered_batch);
        let (waiting, in_flight) = queues.counts(target);
        // Batches take all that waits.
        let has_backlog = (waiting > 0 || runs > 1 && in_flight > 1) && !queues.is_metered(target);
        drop(queues);
        if !matches!(answer, TargetAnswer::None { .. }) {
            let response = Responded {
                began,
                took,
                runs,
                has_backlog,
                connect_limit: learned.connect_limit,
            };
            self.0
                .flow_statistics
                .lock()
                .note_response(target, task.id.namespace(), response);
        }
        let elapsed = took.saturating_sub(learned.waited);
        // No time passes on the test clock, or retries would come at other times in each test.
        let took = self.0.parts.clock.frozen().map_or(took, |_| Duration::ZERO);
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let at_ms = began_ms + millis(took);
        self.0.recorder.lock().count_request(at_ms, target);
        EndedAttempt {
            answer,
            is_sent,
            was_stale: learned.was_stale,
            was_full: learned.is_busy,
            at_ms,
            // Rounded to a tenth of a second, so that a timeout has one length in each test.
            elapsed_ms: millis(elapsed).saturating_add(50) / 100 * 100,
            // Leaving out the wait for the adaptive limit moves the attempt's start, so the wait counts as lateness.
            took_ms: millis(took.saturating_sub(learned.waited)),
        }
    }

    /// Counts the attempt of one run.
    pub(super) fn count_run(&self, target: Target, (task, attempt): (&LoadedTask, DueAttempt), ended: EndedAttempt) {
        let (parts, began_ms) = (&self.0.parts, ended.at_ms - ended.took_ms);
        let expected_ms = attempt.since_ms(&task.state, began_ms).max(task.paused_until_ms);
        let lateness_ms = began_ms.saturating_sub(expected_ms);
        parts.metrics.attempted(lateness_ms, attempt.attempt);
        parts.metrics.answers.inc(class(&ended.answer));
        let reason = ended.answer.reason();
        let lateness_ms = (attempt.attempt == 1).then_some(lateness_ms);
        let mut recorder = self.0.recorder.lock();
        recorder.note_result(
            target,
            !matches!(reason, Reason::Http(code) if task.success.includes(code)),
        );
        recorder.end(ended.at_ms, reason.label(), lateness_ms);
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
        TargetAnswer::None { .. } if answer.reason().is_incomplete_success() => None,
        TargetAnswer::None { kind: Timeout } if attempt > 1 => Some(Reaction::RetryTimeout),
        TargetAnswer::None {
            kind: Dns | Refused | Unreachable | Tls | ConnectTimeout | Connect | Timeout | NoAnswer::Caused(_),
        } => Some(Reaction::Silence),
        TargetAnswer::None {
            kind: Reset | BadAnswer | BadUrl | Other | NotAllowed,
        } => None,
    }
}

/// Whether the attempt has ended as it would at a proxy that has run out of connections.
fn is_turned_away(answer: &TargetAnswer) -> bool {
    match answer {
        TargetAnswer::Status { code, .. } => matches!(code, 429 | 502 | 503),
        TargetAnswer::None { kind } => matches!(kind, NoAnswer::Reset | NoAnswer::Refused | NoAnswer::ConnectTimeout),
        TargetAnswer::Rejected { .. } => false,
    }
}

fn load_signal(answer: &TargetAnswer, learned: Learned) -> Option<LoadSignal> {
    match answer {
        TargetAnswer::None {
            kind: NoAnswer::Timeout,
        } => Some(LoadSignal::TimedOut),
        TargetAnswer::None { .. }
        | TargetAnswer::Status {
            code: 429 | 502..=504, ..
        } => None,
        TargetAnswer::Status { .. } | TargetAnswer::Rejected { .. } => Some(LoadSignal::Served {
            transit: learned.transit,
        }),
    }
}

fn class(answer: &TargetAnswer) -> AnswerClass {
    match answer {
        TargetAnswer::Status { code, .. } | TargetAnswer::Rejected { code, .. } => AnswerClass::of_status(*code),
        TargetAnswer::None { kind } => match kind {
            NoAnswer::Timeout | NoAnswer::Caused(Cause::ResponseUnfinished) => AnswerClass::Timeout,
            NoAnswer::Reset | NoAnswer::Caused(Cause::ResponseBroken) => AnswerClass::Reset,
            NoAnswer::Dns
            | NoAnswer::Refused
            | NoAnswer::Unreachable
            | NoAnswer::Tls
            | NoAnswer::Caused(_)
            | NoAnswer::ConnectTimeout
            | NoAnswer::Connect => AnswerClass::Connect,
            NoAnswer::BadUrl | NoAnswer::BadAnswer | NoAnswer::Other | NoAnswer::NotAllowed => AnswerClass::Other,
        },
    }
}
