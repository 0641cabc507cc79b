//! Sends a backlog of transactional timers in batches, while their application offers to take them
//! (doc/design/timers.md#batches).
//!
//! Such a batch records only successes. Any other run is sent again alone, without having used up an attempt, so that
//! its error, its retries and its history are those of a single callback.

use crate::dispatch::batch::{BatchKind, WaitingRun};
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use xcron_core::batch::is_json;
use xcron_core::flow::timers_flow_of;

impl LoadedTask {
    /// Lets the task join an offered batch of up to `runs_max`, if it is a timer as an SDK creates it, and has not been
    /// tried yet. With another retry policy, the extra call of its handler could exceed the user's limit.
    pub(super) fn accept_offer(&mut self, runs_max: u16) {
        let is_plain = self.batch_max.is_none() && self.stored_task.is_none() && self.may_wait_while_busy();
        let is_untried = self.state.live.is_empty() && self.retry.is_unlimited();
        let has_json_body = self.method.has_body() && is_json(&self.body);

        if is_plain && is_untried && has_json_body && self.response_rules.success_if.is_none() {
            self.batch_max = Some(runs_max);
            self.is_batch_offered = true;
        }
    }
}

impl Dispatcher {
    /// Takes the runs that may share a request with `first`, a run of `task`, and marks `task` for a batch. Returns no
    /// runs, and leaves `task` as it was, unless the flow has both an offer and a backlog.
    pub(in crate::dispatch) fn open_offered_batch(&self, first: WaitingRun, task: &mut LoadedTask) -> Vec<WaitingRun> {
        let is_timer = task.flow.as_deref().and_then(timers_flow_of).is_some();
        if !is_timer || first.batch_kind == BatchKind::Unbatchable || self.0.parts.trusted_clock.is_frozen() {
            return Vec::new();
        }
        let Some(runs_max) = self.0.queues.lock().offered_batch(first.run.flow()) else {
            return Vec::new();
        };

        task.accept_offer(runs_max);
        if !task.is_batch_offered {
            return Vec::new();
        }

        let candidates = self.take_batch_candidates(first.run, task, 1);
        if candidates.is_empty() {
            task.batch_max = None;
            task.is_batch_offered = false;
        }
        candidates
    }

    /// Puts a run of an offered batch at the front of its queue, to be sent alone. Returns `false` if the task has
    /// changed or the leadership has ended.
    pub(super) fn queue_alone(&self, run: Queued) -> bool {
        let ticket = run.ticket();
        let window = self.0.parts.windows.of(run.group);
        let due_ms = window.with(|window| {
            // The handler may have run, so a delete must not report that the run was never sent.
            window.note_unrecorded(&ticket);
            window.queue_again(&ticket)
        });
        let Some(due_ms) = due_ms.flatten() else {
            return false;
        };

        let waiting = WaitingRun::new(run, due_ms).with_batch_kind(BatchKind::Unbatchable);
        self.0.queues.lock().put_first(run.flow(), vec![waiting]);
        true
    }
}
