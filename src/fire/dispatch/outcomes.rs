//! Tracks a run from its start until its task is released, that is, handed back to the Raft group's window
//! (its in-memory timers) for further scheduling.
//!
//! A queued run becomes `ActiveRun` when it starts, and `PendingOutcome` once it has an outcome to record. The task is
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
use xcron_core::op::{EncodedOps, Reply};
use xcron_types::id::GroupId;

/// The time in `NextStep::Defer` that makes a task due again without any delay.
pub(super) const AT_ONCE: u64 = 0;

impl AttemptReport {
    /// A report whose `outcome` must be written to the log before the task takes its `next_step`.
    pub(super) fn with_outcome(outcome: impl Into<Settled>, next_step: NextStep) -> Self {
        Self {
            outcome: Some(outcome.into()),
            ..Self::without_outcome(next_step)
        }
    }
}

/// A run that has left its queue and started. Leadership transfer and shutdown both wait until this value is
/// dropped, which happens when the dispatcher has finished with the task.
pub(super) struct ActiveRun {
    pub(super) run: Queued,
    pub(super) group: Group,
    _transfer_guard: FireGuard,
}

/// A run whose last outcome is not recorded yet.
pub(super) struct PendingOutcome {
    active: ActiveRun,
    record: Settled,
    next_step: NextStep,
    _at_most_once_guard: Option<FireGuard>,
}

impl PendingOutcome {
    /// One operation records the attempt. A second may park the run, that is, list it for an early retry.
    fn log_operation_count(&self) -> usize {
        1 + usize::from(self.record.parked.is_some())
    }
}

impl Dispatcher {
    /// Marks a queued run as started, so that shutdown and leadership transfer wait for it. Gives the run up and
    /// returns `None` if its task was deleted or updated, or this node no longer leads its Raft group.
    pub(super) fn activate(&self, run: Queued) -> Option<ActiveRun> {
        // The window is the leader's in-memory schedule of the group, and knows the run by its ticket.
        let window = self.0.parts.windows.of(run.group);
        let ticket = run.ticket();

        let has_started = window.with(|window| window.begin(&ticket)) == Some(true);
        if has_started && let Some(group) = self.0.parts.groups.get(run.group) {
            self.0.active.fetch_add(1, Ordering::SeqCst);
            return Some(ActiveRun {
                run,
                _transfer_guard: group.begin_fire(),
                group,
            });
        }

        // Hand the ticket back, without scheduling another try.
        window.released(&ticket, Next::Nothing, self.0.parts.trusted_clock.best_ms());
        None
    }

    /// Has the outcome in `report` written to the Raft log in the background, after which the task is handed back to
    /// the scheduler. If there is no outcome, hands the task back at once.
    ///
    /// `pressure` says how busy the run's queue is, which decides whether the write may be delayed.
    pub(super) fn record_and_release(
        &self,
        active: ActiveRun,
        report: Result<AttemptReport, Requeue>,
        pressure: Pressure,
    ) {
        let parts = &self.0.parts;
        let report = report.unwrap_or(AttemptReport::without_outcome(NextStep::Requeue));
        let Some(record) = report.outcome else {
            self.release_task(active, report.next_step, parts.trusted_clock.best_ms());
            return;
        };

        let group = active.run.group;
        let outcome = PendingOutcome {
            active,
            record,
            next_step: report.next_step,
            // An at-most-once run cannot be repeated, so this guard makes a stopping node wait for the write.
            _at_most_once_guard: report.at_most_once_guard,
        };

        // The outbox buffers unwritten outcomes. During a burst it holds them back, so that log writes do not compete
        // with the remaining callbacks.
        let mut outbox = self.0.outbox.lock();
        if report.may_delay_write && pressure > Pressure::Calm && outbox.has_room() {
            let has_backlog = pressure == Pressure::Backlog;
            self.make_room_for_next_run(&outcome, has_backlog);

            let needs_writer = outbox.push_delayed(group, outcome, has_backlog, parts.clock.monotonic());
            if needs_writer {
                tokio::spawn(self.clone().write_delayed());
            }
        } else {
            let needs_writer = outbox.push_immediate(group, outcome);
            if needs_writer {
                self.spawn_immediate_writer(group);
            }
        }
    }

    /// Tells the in-memory schedule of the run's group that the request has ended, so that another run can take its
    /// place in the queue. The task itself stays busy until its outcome is written. With a backlog, the queue is
    /// refilled only once it has room for many runs.
    fn make_room_for_next_run(&self, outcome: &PendingOutcome, has_backlog: bool) {
        let run = outcome.active.run;
        let ended_ms = outcome.record.settle.at_ms;
        let window = self.0.parts.windows.of(run.group);
        window.set_aside(&run.ticket(), has_backlog, ended_ms);
    }

    /// Writes the group's outcomes that may not be delayed. All that arrive before the writer starts are written
    /// together.
    fn spawn_immediate_writer(&self, group: GroupId) {
        let dispatcher = self.clone();
        tokio::spawn(async move {
            let ready = dispatcher.0.outbox.lock().take_ready(group);
            dispatcher.write_outcomes(ready).await;
        });
    }

    /// Writes the run outcomes that were held back during a burst to the Raft log. The outbox, which buffers them,
    /// decides when each write is due. Returns once the outbox is empty.
    async fn write_delayed(self) {
        let mut tick = pin!(tokio::time::sleep(TICK));
        loop {
            // Wake at each tick, and whenever a finished write makes room for another.
            tokio::select! {
                biased;
                () = &mut tick => {
                    tick.set(tokio::time::sleep(TICK));
                    // A client, a leadership transfer or shutdown may be waiting for some of the outcomes.
                    self.expedite_awaited_outcomes();
                }
                () = self.0.write_finished.notified() => {}
            }

            let now = self.0.parts.clock.monotonic();
            let mut outbox = self.0.outbox.lock();
            while let Some(outcomes) = outbox.take_due_write(now) {
                self.spawn_delayed_write(outcomes);
            }

            if outbox.stop_ticking_if_empty() {
                return;
            }
        }
    }

    /// Writes `outcomes` in the background. Then frees their room in the outbox, and wakes [`Self::write_delayed`] so
    /// that it can start the next write.
    fn spawn_delayed_write(&self, outcomes: Vec<PendingOutcome>) {
        let dispatcher = self.clone();
        let count = outcomes.len();
        tokio::spawn(async move {
            dispatcher.write_outcomes(outcomes).await;
            dispatcher.0.outbox.lock().written(count);
            dispatcher.0.write_finished.notify_one();
        });
    }

    /// Tells the outbox (the buffer of unwritten run outcomes) which Raft groups' outcomes to write now, because a
    /// client, a leadership transfer or shutdown is waiting for them.
    fn expedite_awaited_outcomes(&self) {
        let groups: Vec<Group> = {
            let outbox = self.0.outbox.lock();
            outbox
                .oldest_of_each_group()
                .map(|(_, outcome)| outcome.active.group.clone())
                .collect()
        };
        let is_stopping = self.0.is_stopping.load(Ordering::SeqCst);

        let mut awaited = Vec::new();
        for group in &groups {
            // A client that waits for an outcome sets a flag on the group's in-memory schedule, its window.
            let has_waiting_client = self.0.parts.windows.of(group.id()).take_awaited();
            // A leader may not start runs while it transfers its leadership, or after its lease has expired.
            let may_lose_leadership = || !group.may_fire();
            if has_waiting_client || is_stopping || may_lose_leadership() {
                awaited.push(group.id());
            }
        }

        self.0.outbox.lock().tick_and_expedite(awaited.into_iter());
    }

    /// Writes run outcomes of one Raft group to its log, publishes them to event subscribers, and hands their tasks
    /// back to the scheduler. A task is requeued if its outcome may not have reached the log.
    async fn write_outcomes(&self, mut outcomes: Vec<PendingOutcome>) {
        while let Some(first) = outcomes.first() {
            let group = first.active.group.clone();
            let first_run = first.active.run;
            // Responses are left out while some node's release cannot read them.
            let may_store_responses = self.0.parts.nodes.may_record(&group);
            let (ops, outcomes_in_entry) = encode_log_entry(&outcomes, first_run.generation, may_store_responses);

            // There is one reply per operation. `None` means that the entry may not have reached the log.
            let replies = self.propose_with_retries(&group, first_run, &ops).await;

            let now_ms = self.0.parts.trusted_clock.best_ms();
            let mut reply_index = 0;
            for outcome in outcomes.drain(..outcomes_in_entry) {
                let operation_count = outcome.log_operation_count();
                let next_step = if let Some(replies) = &replies {
                    self.check_reply_and_publish(&group, &outcome, replies[reply_index]);
                    outcome.next_step
                } else {
                    NextStep::Requeue
                };

                reply_index += operation_count;
                self.release_task(outcome.active, next_step, now_ms);
            }
        }
    }

    /// Notes whether the state machine has accepted a committed outcome, and publishes the run's events to subscribers.
    fn check_reply_and_publish(&self, group: &Group, outcome: &PendingOutcome, reply: Reply) {
        self.note_reply(outcome.active.run, reply);
        self.tell_settled(group, &outcome.record);
    }

    /// Ends a run's activity, and hands its task back to the window: the in-memory timers of its Raft group.
    /// `next_step` decides which timer, if any, is set for the task.
    fn release_task(&self, active: ActiveRun, next_step: NextStep, now_ms: u64) {
        let run = active.run;
        let target = run.target;
        let is_result_notification = run.is_result;
        // A postponed first attempt also gets a `Retry` timer, which only makes the dispatcher read the task again.
        let kind = if is_result_notification {
            TimerKind::Result
        } else {
            TimerKind::Retry
        };

        let next_timer = match next_step {
            NextStep::Nothing => Next::Nothing,
            // Nothing was due yet, so the task waits for its own timers again.
            NextStep::PutBack(stored_timers) => Next::PutBack(stored_timers),
            // Use exactly `now_ms`: the window wakes its group's loop only for a task that is already due.
            NextStep::Defer(AT_ONCE) => Next::Defer(now_ms, DueEntry { kind, target }),
            // Wait at least a millisecond, so that a time in the past cannot cause a busy loop.
            NextStep::Defer(at_ms) => Next::Defer(at_ms.max(now_ms + 1), DueEntry { kind, target }),
            // The task could not proceed, or its receiver was busy: try again after a fixed pause.
            NextStep::Requeue | NextStep::Busy => Next::Defer(now_ms + REQUEUE_MS, DueEntry { kind, target }),
        };

        let window = self.0.parts.windows.of(run.group);
        window.released(&run.ticket(), next_timer, now_ms);
        self.deactivate(active);
    }

    /// Stops counting a run as active, so that a shutdown or a leadership transfer no longer waits for it.
    pub(super) fn deactivate(&self, active: ActiveRun) {
        drop(active);
        if self.0.active.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.became_idle.notify_waiters();
        }
    }
}

/// Encodes a prefix of `outcomes` as the operations of one log entry. Stops when the entry is full, or at a run
/// that started under another term of leadership than `generation`. Also returns the number of outcomes encoded.
///
/// An empty entry has room for any one outcome.
fn encode_log_entry(outcomes: &[PendingOutcome], generation: u64, may_store_responses: bool) -> (EncodedOps, usize) {
    let mut ops = EncodedOps::default();
    let mut encoded_count = 0;

    for outcome in outcomes {
        if outcome.active.run.generation != generation {
            break;
        }
        let has_fit = push_attempt(&mut ops, &outcome.record, may_store_responses);
        if !has_fit {
            break;
        }
        encoded_count += 1;
    }

    (ops, encoded_count)
}
