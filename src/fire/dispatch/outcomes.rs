//! Tracks a fire (a run) from its start until its task is released, that is, handed back to the Raft group's window
//! (its in-memory timers) for further scheduling.
//!
//! A queued fire becomes `Begun` when it starts, and `PendingOutcome` once it has an outcome to record. The task is
//! released after the log write, or at once if there is no outcome. For example, after a 200 response the task stays
//! busy until the success is committed.
//!
//! Outcomes of one group share log entries. `outbox.rs` decides which writes may wait until a burst ends.

use std::pin::pin;
use std::sync::atomic::Ordering;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue};
use crate::dispatch::fired::Settled;
use crate::dispatch::responses::push_attempt;
use crate::dispatch::{Dispatcher, Pressure, Queued, REQUEUE_MS};
use crate::outbox::TICK;
use crate::window::Next;
use xcron_cluster::raft::{FireGuard, Group};
use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::op::EncodedOps;

/// A fire (a run) that has left its queue and started. Leadership transfer and shutdown both wait until this value is
/// dropped, which happens when the dispatcher has finished with the task.
pub(super) struct Begun {
    pub(super) fire: Queued,
    pub(super) group: Group,
    _counted: FireGuard,
}

/// A fire whose last outcome is not recorded yet.
pub(super) struct PendingOutcome {
    begun: Begun,
    settled: Settled,
    next_step: NextStep,
    _claim: Option<FireGuard>,
}

impl Dispatcher {
    /// Marks a queued fire as started. Releases the fire and returns `None` if the task was deleted or updated,
    /// leadership was lost, or the group has left this node.
    pub(super) fn begin(&self, fire: Queued) -> Option<Begun> {
        let window = self.0.parts.windows.of(fire.group);
        let ticket = fire.ticket();

        // `with` returns `None` if this node no longer leads the group.
        let has_begun = window.with(|window| window.begin(&ticket)) == Some(true);
        if has_begun && let Some(group) = self.0.parts.groups.get(fire.group) {
            self.0.active.fetch_add(1, Ordering::SeqCst);
            return Some(Begun {
                fire,
                _counted: group.begin_fire(),
                group,
            });
        }

        window.released(&ticket, Next::Nothing, self.0.parts.trusted_clock.best_ms());
        None
    }

    /// Queues the fire's last outcome for recording, after which the task is released. Without an outcome, releases the
    /// task at once.
    pub(super) fn end(&self, begun: Begun, report: Result<AttemptReport, Requeue>, pressure: Pressure) {
        let parts = &self.0.parts;
        let report = report.unwrap_or(AttemptReport::nothing(NextStep::Requeue));
        let Some(settled) = report.settle else {
            self.release(begun, report.next_step, parts.trusted_clock.best_ms());
            return;
        };

        let fire = begun.fire;
        let ended_ms = settled.settle.at_ms;
        let outcome = PendingOutcome {
            begun,
            settled,
            next_step: report.next_step,
            _claim: report.claim,
        };

        // During a burst, hold the outcome back, so that log writes do not compete with the remaining callbacks.
        let mut outbox = self.0.outbox.lock();
        if report.may_wait && pressure > Pressure::Calm && outbox.has_room() {
            let has_backlog = pressure == Pressure::Backlog;
            let window = parts.windows.of(fire.group);
            window.set_aside(&fire.ticket(), has_backlog, ended_ms);

            let needs_writer = outbox.hold(fire.group, outcome, has_backlog, parts.clock.monotonic());
            if needs_writer {
                tokio::spawn(self.clone().write_held());
            }
            return;
        }

        // Outcomes that arrive before the writer starts share its log entry.
        let needs_writer = outbox.push(fire.group, outcome);
        if needs_writer {
            let dispatcher = self.clone();
            tokio::spawn(async move {
                let ready = dispatcher.0.outbox.lock().take_ready(fire.group);
                dispatcher.write(ready).await;
            });
        }
    }

    /// Writes the run outcomes that were held back during a burst to the Raft log, as the outbox (their buffer)
    /// releases them. Returns when none are left.
    async fn write_held(self) {
        let mut tick = pin!(tokio::time::sleep(TICK));
        loop {
            // Wake at each tick, and whenever a finished write makes room for another.
            tokio::select! {
                biased;
                () = &mut tick => {
                    tick.set(tokio::time::sleep(TICK));
                    self.tick_outbox();
                }
                () = self.0.written.notified() => {}
            }

            let now = self.0.parts.clock.monotonic();
            let mut outbox = self.0.outbox.lock();
            while let Some(outcomes) = outbox.next(now) {
                let dispatcher = self.clone();
                let count = outcomes.len();
                tokio::spawn(async move {
                    dispatcher.write(outcomes).await;
                    dispatcher.0.outbox.lock().written(count);
                    dispatcher.0.written.notify_one();
                });
            }

            if !outbox.needs_watching() {
                return;
            }
        }
    }

    /// Tells the outbox (the buffer of unwritten run outcomes) which Raft groups' outcomes to write now, because a
    /// client, a leadership transfer or shutdown is waiting for them.
    fn tick_outbox(&self) {
        let groups: Vec<Group> = {
            let outbox = self.0.outbox.lock();
            outbox
                .groups()
                .map(|(_, outcome)| outcome.begun.group.clone())
                .collect()
        };
        let is_stopping = self.0.is_stopping.load(Ordering::SeqCst);

        let mut awaited = Vec::new();
        for group in &groups {
            let has_waiting_client = self.0.parts.windows.of(group.id()).take_awaited();
            if has_waiting_client || is_stopping || !group.may_fire() {
                awaited.push(group.id());
            }
        }

        self.0.outbox.lock().tick(awaited.into_iter());
    }

    /// Records outcomes of one group and releases their tasks. A task is requeued if its outcome may not have reached
    /// the log.
    async fn write(&self, mut outcomes: Vec<PendingOutcome>) {
        while let Some(first) = outcomes.first() {
            let group = first.begun.group.clone();
            let fire = first.begun.fire;
            let may_store_responses = self.0.parts.nodes.may_record(&group);

            // Fill one log entry with outcomes from the same term of leadership.
            let mut ops = EncodedOps::default();
            let mut outcomes_in_entry = 0;
            for outcome in &outcomes {
                let is_same_leadership = outcome.begun.fire.generation == fire.generation;
                if !is_same_leadership || !push_attempt(&mut ops, &outcome.settled, may_store_responses) {
                    break;
                }
                outcomes_in_entry += 1;
            }

            let replies = self.record_all(&group, fire, &ops).await;

            let now_ms = self.0.parts.trusted_clock.best_ms();
            let mut reply_index = 0;
            for outcome in outcomes.drain(..outcomes_in_entry) {
                let next_step = if let Some(replies) = &replies {
                    self.note_reply(outcome.begun.fire, replies[reply_index]);
                    self.tell_settled(&group, &outcome.settled);
                    outcome.next_step
                } else {
                    NextStep::Requeue
                };

                // Parking a run is a second operation, with a reply of its own.
                reply_index += 1 + usize::from(outcome.settled.parked.is_some());
                self.release(outcome.begun, next_step, now_ms);
            }
        }
    }

    /// Returns the task to its Raft group's window (its in-memory timers), which schedules it according to `next_step`.
    fn release(&self, begun: Begun, next_step: NextStep, now_ms: u64) {
        let fire = begun.fire;
        let target = fire.target;
        let kind = if fire.is_result {
            TimerKind::Result
        } else {
            TimerKind::Retry
        };

        let next = match next_step {
            NextStep::Nothing => Next::Nothing,
            NextStep::PutBack(entries) => Next::PutBack(entries),
            // The task must be due at once, because only a due task wakes its group's loop.
            NextStep::Defer(0) => Next::Defer(now_ms, DueEntry { kind, target }),
            NextStep::Defer(at_ms) => Next::Defer(at_ms.max(now_ms + 1), DueEntry { kind, target }),
            NextStep::Requeue | NextStep::Busy => Next::Defer(now_ms + REQUEUE_MS, DueEntry { kind, target }),
        };

        let window = self.0.parts.windows.of(fire.group);
        window.released(&fire.ticket(), next, now_ms);
        self.stop_counting(begun);
    }

    /// Stops counting a fire as active, so that a shutdown or a leadership transfer no longer waits for it.
    pub(super) fn stop_counting(&self, begun: Begun) {
        drop(begun);
        if self.0.active.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.became_idle.notify_waiters();
        }
    }
}
