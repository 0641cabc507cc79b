//! Tracks a run from its start until its task is released, that is, handed back to the Raft group's window, which
//! holds the group's timers in memory.
//!
//! A queued run becomes `ActiveRun` when it starts, and `PendingOutcome` once it has an outcome to record. The task is
//! released after the log write, or at once if there is no outcome. For example, after a 200 response the task stays
//! busy until the success is committed.
//!
//! Outcomes of one group share log entries. `outbox.rs` decides which writes may wait until a burst ends.

use std::pin::pin;
use std::sync::atomic::Ordering;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue};
use crate::dispatch::loaded_task::AttemptOutcome;
use crate::dispatch::responses::push_attempt;
use crate::dispatch::{Dispatcher, Pressure, Queued, REQUEUE_MS};
use crate::outbox::{Outbox, TICK};
use crate::window::Next;
use crate::windows::GroupWindow;
use xcron_cluster::raft::{FireGuard, Group};
use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::op::{EncodedOps, Reply};
use xcron_types::id::GroupId;

/// The time in `NextStep::Defer` that makes a task due again without any delay.
pub(super) const AT_ONCE: u64 = 0;
/// The step that makes a task due again without any delay.
pub(super) const REVISIT_AT_ONCE: NextStep = NextStep::Defer(AT_ONCE);

impl AttemptReport {
    /// A report whose `outcome` must be written to the log before the task takes its `next_step`.
    pub(super) fn with_outcome(outcome: impl Into<AttemptOutcome>, next_step: NextStep) -> Self {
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

impl ActiveRun {
    /// Registers the run with its Raft group, so that a transfer of the group's leadership waits until it is dropped.
    fn new(run: Queued, group: Group) -> Self {
        Self {
            run,
            _transfer_guard: group.begin_fire(),
            group,
        }
    }
}

impl Queued {
    /// Tells when this run's task should be due again, in the form that the window (the in-memory timer queue) takes.
    ///
    /// A [`NextStep`] may just say "try again". The resulting [`Next`] has the exact time, and the timer to insert.
    pub(super) fn window_instruction(&self, next_step: NextStep, now_ms: u64) -> Next {
        // A timer stores the key of its flow in the field `target`.
        let target = self.flow();
        let kind = self.timer_kind_for_next_try();

        match next_step {
            NextStep::Nothing => Next::Nothing,
            // Nothing was due yet, so the task waits for its own timers again.
            NextStep::PutBack(stored_timers) => Next::PutBack(stored_timers),
            // Use exactly `now_ms`, because releasing a task wakes the group's loop only if work is already due.
            NextStep::Defer(AT_ONCE) => Next::Defer(now_ms, DueEntry { kind, target }),
            // Wait at least a millisecond, so that a time in the past cannot cause a busy loop.
            NextStep::Defer(at_ms) => Next::Defer(at_ms.max(now_ms + 1), DueEntry { kind, target }),
            // The task could not proceed, or its receiver was busy: try again after a fixed pause.
            NextStep::Requeue | NextStep::Busy | NextStep::SendAlone => {
                Next::Defer(now_ms + REQUEUE_MS, DueEntry { kind, target })
            }
        }
    }

    /// The kind of timer that brings this run back to the dispatcher. A postponed first attempt also gets a `Retry`
    /// timer, which only makes the dispatcher read the task again.
    fn timer_kind_for_next_try(&self) -> TimerKind {
        if self.is_result_notification() {
            TimerKind::Result
        } else {
            TimerKind::Retry
        }
    }
}

/// A run whose last outcome is not recorded yet.
pub(super) struct PendingOutcome {
    active: ActiveRun,
    record: AttemptOutcome,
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
        let window = self.0.parts.windows.of(run.group);

        let has_started = try_mark_started(window, &run);
        if has_started && let Some(group) = self.0.parts.groups.get(run.group) {
            self.0.active.fetch_add(1, Ordering::SeqCst);
            return Some(ActiveRun::new(run, group));
        }

        window.released(&run.ticket(), Next::Nothing, self.0.parts.trusted_clock.best_ms());
        None
    }

    /// Finishes a run, and releases its task so that the task's next run can start. If `report` has an outcome, a
    /// background writer first writes that to the Raft log.
    ///
    /// `pressure` says how busy the run's queue is, which decides whether the write may be delayed.
    pub(super) fn record_and_release(
        &self,
        active: ActiveRun,
        report: Result<AttemptReport, Requeue>,
        pressure: Pressure,
    ) {
        // `Err(Requeue)` means that the task could not proceed, and is to be tried again shortly.
        let report = report.unwrap_or(AttemptReport::without_outcome(NextStep::Requeue));
        let Some(outcome) = report.outcome else {
            self.release_task(active, report.next_step, self.0.parts.trusted_clock.best_ms());
            return;
        };

        let pending_write = PendingOutcome {
            active,
            record: outcome,
            next_step: report.next_step,
            // This guard makes a stopping node wait for the write. If an at-most-once run lost its outcome, it could
            // not be sent again to get another.
            _at_most_once_guard: report.at_most_once_guard,
        };

        // The outbox buffers unwritten outcomes. During a burst it holds them back, so that log writes do not compete
        // with the remaining callbacks.
        let is_burst = pressure > Pressure::Calm;
        let mut outbox = self.0.outbox.lock();
        if report.may_delay_write && is_burst && outbox.has_room() {
            self.write_later(&mut outbox, pending_write, pressure);
        } else {
            self.write_now(&mut outbox, pending_write);
        }
    }

    /// Holds an outcome back in the `outbox` until the burst eases. Starts the writer of such outcomes if it is not
    /// running.
    fn write_later(&self, outbox: &mut Outbox<PendingOutcome>, outcome: PendingOutcome, pressure: Pressure) {
        let group = outcome.active.run.group;
        let has_waiting_runs = pressure == Pressure::Backlog;
        // The flow's next run must not have to wait for the delayed write.
        self.make_room_for_next_run(&outcome, has_waiting_runs);

        // The outbox counts the outcomes of flows with waiting runs, to notice when the burst eases.
        let needs_writer = outbox.push_delayed(group, outcome, has_waiting_runs, self.0.parts.clock.monotonic());
        if needs_writer {
            tokio::spawn(self.clone().write_delayed());
        }
    }

    /// Adds an outcome to those that its Raft group writes next. Starts a writer for them unless one is about to run.
    fn write_now(&self, outbox: &mut Outbox<PendingOutcome>, outcome: PendingOutcome) {
        let group = outcome.active.run.group;
        let needs_writer = outbox.push_immediate(group, outcome);
        if needs_writer {
            self.spawn_immediate_writer(group);
        }
    }

    /// Tells the window of the run's Raft group that the request has ended, so that another run can take its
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
                    // Check whether the burst has eased, and which outcomes have become urgent.
                    self.tick_outbox();
                }
                () = self.0.write_finished.notified() => {}
            }

            let now = self.0.parts.clock.monotonic();
            let mut outbox = self.0.outbox.lock();
            while let Some(outcomes) = outbox.take_due_write(now) {
                self.spawn_delayed_write(outcomes);
            }

            // The outbox notes that this loop ends, so that the next delayed outcome starts a new one.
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

    /// Performs the periodic check (tick) of the outbox, which holds run outcomes back during a burst. The outbox finds
    /// out whether the burst has eased, and expedites the outcomes that someone is waiting for.
    fn tick_outbox(&self) {
        let groups = self.groups_with_delayed_outcomes();
        let is_stopping = self.0.is_stopping.load(Ordering::SeqCst);

        let mut urgent_groups = Vec::new();
        for group in &groups {
            let has_waiting_client = self.read_and_clear_waiting_client_flag(group.id());
            if has_waiting_client || is_stopping || may_lose_leadership(group) {
                urgent_groups.push(group.id());
            }
        }

        self.0.outbox.lock().tick_and_expedite(urgent_groups.into_iter());
    }

    /// Lists the Raft groups that have outcomes held back in the outbox.
    fn groups_with_delayed_outcomes(&self) -> Vec<Group> {
        let outbox = self.0.outbox.lock();
        outbox
            .oldest_of_each_group()
            .map(|(_, outcome)| outcome.active.group.clone())
            .collect()
    }

    /// Whether a client has begun to wait for one of the Raft group's outcomes since the last call.
    fn read_and_clear_waiting_client_flag(&self, group: GroupId) -> bool {
        let window = self.0.parts.windows.of(group);
        window.take_awaited()
    }

    /// Writes run outcomes of one Raft group to its log, in as many entries as they need. Then publishes them to event
    /// subscribers, and releases their tasks so that the tasks' next runs can start.
    async fn write_outcomes(&self, mut outcomes: Vec<PendingOutcome>) {
        while let Some(first) = outcomes.first() {
            // All the outcomes belong to the same Raft group, so take it from the first one's run.
            let group = first.active.group.clone();
            let first_run = first.active.run;

            let (entry, outcome_count) = encode_log_entry(&outcomes, first_run.generation);

            // The retries stop when the term of leadership (`generation`) in which `first_run` started has ended.
            let replies_if_committed = self.propose_with_retries(&group, first_run, &entry).await;

            let entry_outcomes = outcomes.drain(..outcome_count);
            match replies_if_committed {
                Some(replies) => self.publish_and_release(&group, entry_outcomes, &replies),
                // The entry may not have reached the log, so its tasks must be tried again.
                None => self.requeue_tasks(entry_outcomes),
            }
        }
    }

    /// Publishes the `outcomes` of a committed log entry, and hands their tasks back to the window. `replies` has
    /// the state machine's reply to each of the entry's operations.
    fn publish_and_release(&self, group: &Group, outcomes: impl Iterator<Item = PendingOutcome>, replies: &[Reply]) {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        let mut reply_index = 0;

        for outcome in outcomes {
            // An outcome's first operation records the attempt. A second may list the run for an early retry, but its
            // reply says nothing about the attempt and is skipped.
            let attempt_reply = replies[reply_index];
            reply_index += outcome.log_operation_count();

            self.check_reply_and_publish(group, &outcome, attempt_reply);
            self.release_task(outcome.active, outcome.next_step, now_ms);
        }
    }

    /// Discards the `outcomes`, and has the window try their tasks again after a pause.
    fn requeue_tasks(&self, outcomes: impl Iterator<Item = PendingOutcome>) {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        for outcome in outcomes {
            self.release_task(outcome.active, NextStep::Requeue, now_ms);
        }
    }

    /// Notes whether the state machine has accepted a committed outcome, and publishes the run's events to subscribers.
    fn check_reply_and_publish(&self, group: &Group, outcome: &PendingOutcome, reply: Reply) {
        self.note_reply(outcome.active.run, reply);
        self.tell_settled(group, &outcome.record);
    }

    /// Hands a run's task back to the window of its Raft group, and stops counting the run as active. `next_step`
    /// decides when, if at all, the task is tried again.
    fn release_task(&self, active: ActiveRun, next_step: NextStep, now_ms: u64) {
        let run = active.run;
        let instruction = run.window_instruction(next_step, now_ms);

        // The window knows the run by the ticket under which it handed the run out.
        let window = self.0.parts.windows.of(run.group);
        window.released(&run.ticket(), instruction, now_ms);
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

/// Marks a run as started in its Raft group's `window`. Returns `false` if the run's task has changed, or this node
/// no longer leads the group.
fn try_mark_started(window: &GroupWindow, run: &Queued) -> bool {
    let has_started_if_leader = window.with(|timers| timers.begin(&run.ticket()));
    has_started_if_leader.unwrap_or(false)
}

/// Whether this node may soon stop leading the Raft group. The sign is that it may not start runs, as during a
/// leadership transfer or after its lease has expired.
fn may_lose_leadership(group: &Group) -> bool {
    !group.may_fire()
}

/// Encodes a prefix of `outcomes` as the operations of one log entry. Stops when the entry is full, or at a run
/// that started under another term of leadership than `generation`. Also returns the number of outcomes encoded.
///
/// An empty entry has room for any one outcome.
fn encode_log_entry(outcomes: &[PendingOutcome], generation: u64) -> (EncodedOps, usize) {
    let mut ops = EncodedOps::default();
    let mut encoded_count = 0;

    for outcome in outcomes {
        if outcome.active.run.generation != generation {
            break;
        }
        let has_fit = push_attempt(&mut ops, &outcome.record);
        if !has_fit {
            break;
        }
        encoded_count += 1;
    }

    (ops, encoded_count)
}
