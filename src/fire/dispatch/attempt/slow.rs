//! Notices slow requests, and takes them and the runs that wait behind them out of the way of others.
//! `queues/slow.rs` has the rules.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::dispatch::batch::WaitingRun;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use crate::queues::SlowLimits;
use xcron_core::target::path_hash;
use xcron_outbound::deliver::{Attempting, Exchanged, Learned};

/// A request is slow after this long, including its wait for the target's adaptive limit.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(1);
/// A slow request with a larger body keeps its permit, so that the permits still bound the memory of requests.
const SMALL_BODY_BYTES_MAX: usize = 8 << 10;
/// How often a stopping node checks whether its slow requests have ended.
const QUIET_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The runs that one request carries.
#[derive(Clone, Copy)]
pub(in crate::dispatch) struct RequestRuns<'a> {
    pub(in crate::dispatch) permit_holder: Queued,
    /// All runs of a batch. Empty for any other request.
    pub(in crate::dispatch) batched: &'a [Queued],
}

impl LoadedTask {
    /// The hash of the path to which the task's callbacks or its notifications go, before placeholders are replaced.
    pub(in crate::dispatch) fn path(&self, is_result: bool) -> u64 {
        match &self.stored_task {
            _ if is_result => path_hash(self.on_result.as_deref().unwrap_or_default()),
            Some(stored) => path_hash(&stored.definition.callback.url),
            None => path_hash(&self.url),
        }
    }
}

impl Dispatcher {
    /// Call this before any run starts.
    pub fn set_slow_limits(&self, limits: SlowLimits) {
        self.0.queues.lock().set_slow_limits(limits);
    }

    /// Completes once the requests that are in flight now have ended. Other runs go on as usual.
    pub async fn outlast_current_requests(&self) {
        self.0.is_told_to_stop.store(true, Ordering::SeqCst);
        while self.0.calling[0].load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(QUIET_POLL_INTERVAL).await;
        }
    }

    /// Completes once no slow request is in flight, and every attempt that this node has handed over has ended. Paths
    /// that are slow get no further request from now on, and all others go on.
    pub async fn wind_down(&self) {
        self.0.queues.lock().wind_down();
        let parts = &self.0.parts;

        loop {
            for group in parts.groups.with_tasks().filter(|group| group.leads().is_some()) {
                group.fires_settled().await;
            }
            if self.0.queues.lock().slow_requests() == 0 && !parts.windows.handovers.has_own_attempts() {
                return;
            }
            tokio::time::sleep(QUIET_POLL_INTERVAL).await;
        }
    }

    /// Puts a run that has just got its permit back to wait, if its path is blocked. Returns whether it has done so.
    pub(in crate::dispatch) fn set_aside_if_blocked(&self, waiting: WaitingRun, task: &LoadedTask) -> bool {
        let run = waiting.run;
        let path = {
            let queues = self.0.queues.lock();
            if !queues.has_slow_paths(run.target) {
                return false;
            }
            let path = task.path(run.is_result);
            if !queues.must_set_aside(run.target, path) {
                return false;
            }
            path
        };

        let window = self.0.parts.windows.of(run.group);
        if window
            .with(|window| window.queue_again(&run.ticket()))
            .flatten()
            .is_none()
        {
            // The task has changed, or the leadership has ended. The run's next check ends it.
            return false;
        }

        self.release_connect_permit(run);
        let mut queues = self.0.queues.lock();
        let is_aside = queues.set_aside(run.target, path, waiting);
        if queues.needs_permit(run.target) {
            self.wake_flow_limiter();
        }
        drop(queues);

        if is_aside {
            self.make_room_in_window(run);
        }
        true
    }

    /// Waits for the end of a slow request.
    pub(super) async fn finish_slow_request(
        &self,
        runs: RequestRuns<'_>,
        path: u64,
        body_bytes: usize,
        attempting: Attempting,
    ) -> (Exchanged, Learned) {
        let flow = runs.permit_holder.flow();
        let window = self.0.parts.windows.of(runs.permit_holder.group);
        let is_sent = window.with(|window| window.is_sent(&runs.permit_holder.ticket())) == Some(true);

        let request = {
            let mut queues = self.0.queues.lock();
            let mut request = queues.begin_slow(flow, path);
            if body_bytes <= SMALL_BODY_BYTES_MAX {
                queues.try_release_permit(flow, &mut request, is_sent);
            }
            request
        };
        for run in [&runs.permit_holder].into_iter().chain(runs.batched) {
            self.make_room_in_window(*run);
        }
        self.start_allowed();

        let ended = attempting.await;
        self.0.queues.lock().end_slow(flow, &request);
        ended
    }

    /// Lets the run's window hand out the next due run of the same flow, which may be for another path.
    fn make_room_in_window(&self, run: Queued) {
        let parts = &self.0.parts;
        let has_backlog = false;
        let window = parts.windows.of(run.group);
        window.set_aside(&run.ticket(), has_backlog, parts.trusted_clock.best_ms());
    }
}
