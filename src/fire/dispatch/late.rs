//! Notes what alerts must know of successful runs: that their target works, and whether they finished after their
//! deadline (`core/features/overdue/late.rs`). Also notes the work that is lost without an open failure.

use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::LoadedTask;
use xcron_cluster::raft::Group;
use xcron_cluster::router::KnownDirectory;
use xcron_core::apply::View;
use xcron_core::features::alerts::loss::Loss;
use xcron_core::features::alerts::successes::{Successes, WatchedTargets};
use xcron_core::features::overdue::late::{FinishedRun, LateWork};
use xcron_core::op::{AttemptResult, RecordAttempt};
use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, TaskState, Trigger, Verdict};
use xcron_types::health::HealthFinding;
use xcron_types::id::TaskKey;
use xcron_types::limits::RESULTS_MAX;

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

    /// Adds the work to the health report that `record` loses without leaving an open failure, if there is any.
    pub(super) fn note_lost_work(&self, task: &LoadedTask, record: &RecordAttempt) {
        let note = |loss, url: &str| {
            let Some(directory) = self.known_directory() else {
                return;
            };
            let run = FinishedRun::new(&task.id, &task.state, record.of.fire, record.at_ms);
            let mut work = self.0.late_runs.work.lock();
            work.add_loss(&run, loss, url, &task.labels, &directory);
        };

        let is_skipped_as_late = matches!(record.reason, Reason::Grace | Reason::Misfire);
        if is_skipped_as_late || (record.result == AttemptResult::Unknown && task.state.is_recurring()) {
            note(Loss::SkippedRun, &task.url);
        }
        if let Some(url) = &task.on_result
            && loses_notification(task, record)
        {
            note(Loss::Notification, url);
        }
    }

    /// Adds the notification of a job that has just ended to the health report, if the task had no room for it.
    pub(super) fn note_dropped_notification(&self, group: &Group, key: TaskKey, fire: FireKey) {
        let store = group.store();
        let Ok(Some(state)) = store.state(key) else { return };
        if state.results.len() < RESULTS_MAX || state.results.iter().any(|(_, outcome)| outcome.fire == fire) {
            return;
        }

        if let Some(outcome) = state.outcomes.iter().rfind(|outcome| outcome.fire == fire)
            && wants_notification(&state, outcome.verdict)
            && let Ok(Some(task)) = store.task(key)
            && let Some(on_result) = &task.definition.callback.on_result
            && let Some(directory) = self.known_directory()
        {
            let run = FinishedRun::new(&task.id, &state, fire, outcome.at_ms);
            let labels = &task.definition.labels;
            let mut work = self.0.late_runs.work.lock();
            work.add_loss(&run, Loss::Notification, &on_result.url, labels, &directory);
        }
    }

    /// Adds a run to the health report if it has finished after its deadline, unless that delay was already reported.
    fn note_if_late(&self, task: &LoadedTask, fire: FireKey, finished_ms: u64) {
        let mut run = FinishedRun::new(&task.id, &task.state, fire, finished_ms);
        run.created_ms = task.created_ms;
        run.overdue_after_ms = task.overdue_after_ms;
        run.paused_until_ms = task.paused_until_ms;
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

/// Whether `record` gives a notification up, or ends a run for whose notification the task has no room.
fn loses_notification(task: &LoadedTask, record: &RecordAttempt) -> bool {
    let verdict = match record.result {
        AttemptResult::Retry { .. } => return false,
        AttemptResult::Delivered | AttemptResult::DeliveredLast => Verdict::Delivered,
        AttemptResult::Failed | AttemptResult::Stop => Verdict::Failed,
        AttemptResult::Unknown | AttemptResult::Withheld | AttemptResult::Skipped => Verdict::Skipped,
    };
    if record.of.fire.trigger == Trigger::Result {
        return verdict != Verdict::Delivered;
    }

    wants_notification(&task.state, verdict) && task.state.results.len() >= RESULTS_MAX
}

fn wants_notification(state: &TaskState, verdict: Verdict) -> bool {
    (state.definition_summary.on_result).is_some_and(|call| call.when.includes(verdict))
}
