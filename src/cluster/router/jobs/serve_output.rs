//! Serves the writers and readers of live output, on the leader of the job's task.

use serde::{Deserialize, Serialize};

use crate::raft::Group;
use crate::router::jobs::live_output::LiveText;
use crate::router::read::look_up;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::apply::View;
use xcron_core::features::jobs::ruling::{job_of_sender, late_execution_of_sender};
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::task::{FireKey, LiveFire, LongJob, TaskState, TaskView};
use xcron_types::id::{FireId, TaskId, TaskKey};
use xcron_types::job_output::LiveOutput;
use xcron_types::json::Timestamp;
use xcron_types::limits::{JOB_OUTPUT_BYTES_MAX, LIVE_OUTPUTS_LISTED};

/// A running job with its output. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::router) struct RunningOutput {
    run: FireId,
    attempt: u16,
    text: Option<LiveText>,
}

impl From<RunningOutput> for LiveOutput {
    fn from(job: RunningOutput) -> Self {
        let mut shown = Self::default();
        shown.fire_id = job.run.to_string();
        shown.attempt = job.attempt;

        if let Some(text) = job.text {
            shown.output = Some(text.output);
            shown.lines = text.lines;
            shown.received_at = Some(Timestamp::from_millis(text.received_ms));
        }
        shown
    }
}

/// Returns the id by which API clients know a run in progress. It is derived from the task's key, and from the run's
/// due time and revision.
fn public_id_of(run: &LiveFire, task: TaskKey, state: &TaskState) -> FireId {
    let run_key = run.fire;
    let identity_within_task = state.run(run_key);
    identity_within_task.id(task)
}

impl Replicas {
    /// Replaces the output that this leader holds in memory for a running job, with the task's secrets redacted.
    /// `lines` is the number of lines that the job has written so far, if it has reported one.
    ///
    /// Returns whether the output was stored. It is not if the task is gone, `sender` is not running the job, or this
    /// node keeps no output.
    pub(super) fn put_output(
        &self,
        group: &Group,
        sender: ReportSender,
        ticket: &JobTicket,
        output: &str,
        lines: Option<u64>,
    ) -> Result<bool, Refusal> {
        let store = group.store();
        let (Some(task), Some(state)) = (store.task(ticket.key)?, store.state(ticket.key)?) else {
            return Ok(false);
        };
        let view = TaskView { task, state };

        let received_ms = self.0.clock.wall_ms();
        let Some(outputs) = self.0.jobs.live_outputs() else {
            return Ok(false);
        };

        let output = self.0.jobs.redact_unfinished(&view.task, output, JOB_OUTPUT_BYTES_MAX);
        let text = LiveText {
            output,
            lines,
            received_ms,
        };

        let namespace = view.task.id.namespace();
        if let Some(job) = job_of_sender(&view, *ticket, sender, received_ms) {
            outputs.put(namespace, ticket.key, job, text);
        } else if let Some(execution) = late_execution_of_sender(&view, *ticket, sender, received_ms) {
            outputs.put_late(namespace, ticket.key, execution, text);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Lists up to `LIVE_OUTPUTS_LISTED` of a task's running jobs, each with its latest output if this node has any.
    /// Jobs that are stopping or have resumed come last. Returns `None` if the task does not exist.
    pub(super) fn read_output(&self, group: &Group, id: &TaskId) -> Result<Option<Vec<RunningOutput>>, Refusal> {
        let Some(TaskView { state, .. }) = look_up(group, id)? else {
            return Ok(None);
        };

        let task = id.key();
        let mut jobs = Vec::new();
        for (run, job) in state.running_jobs().take(LIVE_OUTPUTS_LISTED) {
            jobs.push(RunningOutput {
                run: public_id_of(run, task, &state),
                attempt: run.attempts,
                text: self.live_text(task, job),
            });
        }

        let outputs = self.0.jobs.live_outputs();
        for execution in state.tracking.holders().take(LIVE_OUTPUTS_LISTED - jobs.len()) {
            jobs.push(RunningOutput {
                run: execution.run.id(task),
                attempt: execution.last_attempt(),
                text: outputs.and_then(|outputs| outputs.get_late(task, execution)),
            });
        }
        Ok(Some(jobs))
    }

    /// The output that the sender of a report has last sent for its running job.
    pub(super) fn last_output_of(&self, view: &TaskView, ticket: JobTicket, sender: ReportSender) -> Option<String> {
        let now_ms = self.0.clock.wall_ms();
        if let Some(job) = job_of_sender(view, ticket, sender, now_ms) {
            return Some(self.live_text(ticket.key, job)?.output);
        }

        let execution = late_execution_of_sender(view, ticket, sender, now_ms)?;
        Some(self.0.jobs.live_outputs()?.get_late(ticket.key, execution)?.output)
    }

    /// Saves the output of runs that are about to be cancelled. A running job's output is only in memory, so it would
    /// be lost otherwise.
    pub(super) async fn save_output(&self, group: &Group, view: &TaskView, runs: &[FireKey]) -> Result<(), Refusal> {
        let Some(outputs) = self.0.jobs.live_outputs() else {
            // This node keeps no output of running jobs.
            return Ok(());
        };
        // The output is optional, so the cancellation goes ahead without it.
        if self.is_disk_nearly_full() {
            return Ok(());
        }

        // Skip the runs that are not jobs, and the jobs that have no output.
        for run in runs {
            if let Some(job) = view.state.jobs.get(*run)
                && let Some(op) = outputs.save_op(view.task.id.key(), job)
            {
                self.propose(group, &op).await?;
            }
        }
        Ok(())
    }

    fn live_text(&self, task: TaskKey, job: &LongJob) -> Option<LiveText> {
        self.0.jobs.live_outputs()?.get(task, job)
    }
}
