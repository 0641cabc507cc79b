//! Notes what alerts must know of successful runs: that their target works, and whether they finished after their
//! deadline (`core/features/overdue/late.rs`).

use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::LoadedTask;
use xcron_cluster::router::KnownDirectory;
use xcron_core::features::alerts::successes::{Successes, WatchedTargets};
use xcron_core::features::overdue::late::{FinishedRun, LateWork};
use xcron_core::task::{FireKey, Trigger};
use xcron_types::health::HealthFinding;

#[derive(Default)]
pub(super) struct LateRuns {
    /// Has the alert rules, and the moves on which signatures depend.
    directory: OnceLock<KnownDirectory>,
    work: Mutex<LateWork>,
    targets: Mutex<WatchedTargets>,
}

impl Dispatcher {
    /// From now on, late runs are noted for the alert rules in this directory.
    pub fn note_late_runs_for(&self, directory: KnownDirectory) {
        self.0.late_runs.directory.get_or_init(|| directory);
    }

    /// The directory as this node knows it.
    pub(super) fn known_directory(&self) -> Option<std::sync::Arc<xcron_core::directory::Directory>> {
        self.0.late_runs.directory.get()?.borrow().clone()
    }

    /// The health report's findings about the runs that have recently finished late on this node.
    pub fn late_work(&self) -> Vec<HealthFinding> {
        // Each review of incidents reads these findings, also when it no longer asks for any target.
        let monotonic_ms = self.0.parts.clock.monotonic_ms();
        self.0.late_runs.targets.lock().forget_unused(monotonic_ms);

        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.0.late_runs.work.lock().findings(now_ms)
    }

    /// Fills in when a run of this node last succeeded at each of the targets.
    pub fn successes(&self, targets: Successes) -> Successes {
        let monotonic_ms = self.0.parts.clock.monotonic_ms();
        self.0.late_runs.targets.lock().read(targets, monotonic_ms)
    }

    pub(super) fn note_success_for_alerts(&self, task: &LoadedTask, fire: FireKey, finished_ms: u64) {
        // A notification of `on_result` goes to another URL.
        if fire.trigger != Trigger::Result {
            let mut targets = self.0.late_runs.targets.lock();
            targets.note_success(task.id.namespace(), &task.url, finished_ms);
        }
        self.note_if_late(task, fire, finished_ms);
    }

    /// Adds a run to the health report if it has finished after its deadline, unless that delay was already reported.
    fn note_if_late(&self, task: &LoadedTask, fire: FireKey, finished_ms: u64) {
        let mut run = FinishedRun::new(&task.id, &task.state, fire, finished_ms);
        run.created_ms = task.created_ms;
        run.overdue_after_ms = task.overdue_after_ms;
        run.paused_until_ms = task.after_pause.until_ms;
        run.task = task.stored_task.as_deref();
        let Some(delay_ms) = run.unreported_delay_ms() else {
            return;
        };

        if let Some(directory) = self.known_directory() {
            self.0
                .late_runs
                .work
                .lock()
                .add(&run, delay_ms, &task.url, &task.labels, &directory);
        }
    }
}
