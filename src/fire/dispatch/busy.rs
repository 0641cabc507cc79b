//! Handles a receiver that says it is busy. The run goes to the back of its queue, and nothing is written to the log, so
//! the response is neither an attempt nor a failure. A run that waits too long becomes overdue like any other.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::dispatch::batch::WaitingRun;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use crate::queues::{LoadSignal, Reaction};
use xcron_core::flow::timers_flow_of;
use xcron_core::target::Target;
use xcron_outbound::deliver::BusyRule;

/// On the test clock, a flow's busy responses count as attempts after so many in a row, which take about ten seconds.
/// Otherwise a hung application would keep an advance from ever ending.
const TEST_CLOCK_STREAK_MAX: u32 = 36;

impl LoadedTask {
    /// Whether a busy response can leave no trace. An at-most-once run and a job have state in the log, and a misfire
    /// policy could skip a run that seems never to have been sent.
    pub(super) fn may_wait_while_busy(&self) -> bool {
        let can_misfire = self.rules.timetable.is_some() || self.rules.misfire.grace_ms.is_some();
        !self.at_most_once && self.job.is_none() && !can_misfire
    }
}

impl Dispatcher {
    /// Chooses how the task's receiver can say that it is busy, which postpones the run without using up an attempt.
    /// For a transactional timer a plain 429 is enough, whereas other tasks also need the header `xcron-busy`.
    pub(super) fn busy_rule(&self, flow: Target, task: &LoadedTask) -> BusyRule {
        let has_own_batches = task.batch_max.is_some() && !task.is_batch_offered;
        if has_own_batches || !task.may_wait_while_busy() {
            return BusyRule::Never;
        }
        if self.0.parts.trusted_clock.is_frozen() {
            // A run waits only before its first attempt, or each of its retries would stall the advance again.
            let is_retry = task.state.retrying().next().is_some();
            if is_retry || self.0.queues.lock().busy_streak(flow) >= TEST_CLOCK_STREAK_MAX {
                return BusyRule::Never;
            }
        }

        match task.flow.as_deref().and_then(timers_flow_of) {
            Some(_) => BusyRule::Status,
            None => BusyRule::Header,
        }
    }

    /// Lowers the flow's limit after a busy response to a request that began at `began`. Pauses if the limit cannot fall
    /// any further.
    pub(super) async fn slow_down(&self, run: Queued, began: Duration) {
        self.0.busy_responses.inc();
        let nodes = self.0.sending_nodes.load(Ordering::Relaxed);
        let now = self.0.parts.clock.monotonic();

        let pause = {
            let mut queues = self.0.queues.lock();
            queues.record_reaction(run.target, Reaction::Answer, began);
            queues.note_load(run.target, LoadSignal::Busy(run.key), nodes, now)
        };
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Puts a run that is still in flight at the back of its queue, because the receiver may be busy only for this run.
    /// Returns `false` if the task has changed or the leadership has ended.
    pub(super) fn queue_again(&self, run: Queued) -> bool {
        let window = self.0.parts.windows.of(run.group);
        let Some(due_ms) = window.with(|window| window.queue_again(&run.ticket())).flatten() else {
            return false;
        };

        self.0.queues.lock().put_last(run.target, WaitingRun::new(run, due_ms));
        true
    }
}
