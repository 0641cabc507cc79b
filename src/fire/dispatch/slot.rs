//! A slot is a task of the runtime that makes one fire after the other, as long as the queues have any for it.
//!
//! Its outcomes go to the log while it makes the next attempt. So a burst spawns as many tasks as there are callbacks in flight.

use std::sync::atomic::Ordering;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue};
use crate::dispatch::batch::WaitingRun;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::outcomes::ActiveRun;
use crate::dispatch::{Dispatcher, Pressure};

/// A fire that holds a permit to be in flight, with its task.
struct Started {
    active: ActiveRun,
    task: Result<Option<Box<LoadedTask>>, Requeue>,
    /// If it opens a batch: the fires that may join it.
    others: Vec<WaitingRun>,
}

impl Dispatcher {
    /// Starts a slot for each fire that the limits allow.
    pub(super) fn start_allowed(&self) {
        while let Some(started) = self.start() {
            tokio::spawn(self.clone().slot(started));
        }
    }

    pub(super) fn may_start_runs(&self) -> bool {
        self.0.knows_limits.load(Ordering::SeqCst) && !self.0.is_held.load(Ordering::SeqCst)
    }

    fn start(&self) -> Option<Started> {
        while self.may_start_runs() {
            if let Some(started) = self.start_fire(self.pop()?) {
                return Some(started);
            }
        }
        None
    }

    /// The task is read here, and not in its slot: a batch must take its fires before they get slots of their own.
    fn start_fire(&self, waiting: WaitingRun) -> Option<Started> {
        let fire = waiting.run;
        let Some(active) = self.activate(fire) else {
            self.release_permit(fire);
            return None;
        };
        let mut task = self.load_task(&active.group, fire);
        if matches!(&task, Ok(Some(task)) if self.set_aside_if_blocked(waiting, task)) {
            self.deactivate(active);
            return None;
        }

        let others = match &mut task {
            Ok(Some(first)) if first.batch_max.is_some() => self.take_batch_candidates(fire, first, 1),
            Ok(Some(first)) => self.open_offered_batch(waiting, first),
            _ => Vec::new(),
        };
        Some(Started { active, task, others })
    }

    fn pop(&self) -> Option<WaitingRun> {
        let now = self.0.parts.clock.monotonic();
        let mut queues = self.0.queues.lock();
        if let Some((_, waiting)) = queues.pop_at(now) {
            if self.0.parts.lacks_files {
                self.0.connecting.lock().insert(waiting.run.id());
            }
            return Some(waiting);
        }
        let turn = queues.next_turn(now)?;
        let mut planned = self.0.next_turn.lock();
        if planned.is_none_or(|planned| turn < planned) {
            *planned = Some(turn);
            self.0.wanted.notify_one();
        }
        None
    }

    /// Ends a fire. Returns the next one of its flow, if that has got its permit and nothing else may start.
    fn succeed(&self, active: ActiveRun, report: Result<AttemptReport, Requeue>) -> Option<Started> {
        let is_busy = report
            .as_ref()
            .is_ok_and(|report| matches!(report.next_step, NextStep::Busy));
        if is_busy && self.queue_again(active.run) {
            self.release_permit(active.run);
            self.deactivate(active);
            return None;
        }

        let next = (self.may_start_runs()).then(|| self.0.queues.lock().succeed(active.run.target));
        let next = next.flatten();
        let pressure = if next.is_some() {
            Pressure::Backlog
        } else {
            self.release_permit(active.run)
        };
        self.record_and_release(active, report, pressure);
        self.start_fire(next?)
    }

    async fn slot(self, first: Started) {
        let mut next = Some(first);
        while let Some(Started { active, task, others }) = next {
            next = match task {
                Ok(Some(task)) if task.batch_max.is_some() => {
                    // Boxed, so that the future of a slot stays small.
                    Box::pin(self.gather_and_send_batch(active, task, others)).await;
                    None
                }
                Ok(Some(task)) => {
                    let report = self.attempts(&active.group, active.run, task).await;
                    self.succeed(active, report)
                }
                Ok(None) => self.succeed(active, Ok(AttemptReport::default())),
                Err(Requeue) => self.succeed(active, Err(Requeue)),
            };
            if next.is_none() {
                next = self.start();
                self.start_allowed();
            }
            // Fires that end without a request never wait.
            tokio::task::consume_budget().await;
        }
    }
}
