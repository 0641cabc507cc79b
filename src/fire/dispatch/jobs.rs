//! Dispatcher support for long jobs: builds report URLs, times out overdue jobs, and publishes events when jobs end.

use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_cluster::router::jobs::{JobHost, LiveOutputs};
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::due::DueAttempt;
use xcron_core::features::jobs::ruling::decide_release;
use xcron_core::features::jobs::{JobDefaults, JobWatch, decide_overdue, reason_of};
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::{Op, Reply};
use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_core::task::{FireKey, JobTerms, StoredReport, Task, TaskState, TaskView};
use xcron_outbound::deliver::{ReportTo, redact_live_output, redact_report};
use xcron_storage::store::StoreError;
use xcron_types::id::TaskKey;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::REPORT_LATE_MS_MAX;

impl Dispatcher {
    /// Builds the headers that tell a receiver where to report the progress and result of a long job, which starts with
    /// this `attempt` at `now_ms`. Returns `None` if the run's `task` is not a long job.
    pub(super) fn job_report_headers(
        &self,
        run: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
        now_ms: u64,
    ) -> Option<Box<ReportTo>> {
        // Only a long job has `job`, which holds its time limits.
        let time_limits = task.job?;
        // The ticket is signed into the report URL, so that a report identifies its attempt.
        let ticket = job_ticket(run.key, task, attempt, time_limits, now_ms);

        let headers = self.0.parts.report_urls.headers_in(task.id.namespace(), &ticket);
        Some(Box::new(headers))
    }

    /// Enforces the deadlines of the task's long jobs. Returns the due time and entry of the timer for the next such
    /// check, if one is needed.
    ///
    /// `watch` says for how long this leader has been listening for the jobs' reports: from its `since_ms` to `now_ms`.
    pub(crate) async fn end_overdue(
        &self,
        group: &Group,
        key: TaskKey,
        watch: JobWatch,
    ) -> Result<Option<(u64, DueEntry)>, StoreError> {
        // Without the lease, this node rejects reports. It must not time jobs out then, because they may have tried to
        // report in time.
        let accepts_reports = has_leader_lease(group);

        if let Some(task) = read_task_with_state(group, key)?
            && accepts_reports
        {
            // A worker can keep running after its job has timed out or was cancelled, and blocks other runs while it
            // sends heartbeats. Unblock those runs if the heartbeats have stopped.
            release_silent_workers(group, &task, watch).await;
            // Then deal with the jobs that have not ended, but are past their deadline.
            self.time_out_or_extend_jobs(group, &task, watch).await;
        }

        // Those operations may have moved or removed the timer.
        read_job_timer(group, key)
    }

    /// Times out each of the task's jobs that is past its deadline. Extends the deadline instead if the job's reports
    /// may have been unable to reach a leader.
    async fn time_out_or_extend_jobs(&self, group: &Group, view: &TaskView, watch: JobWatch) {
        for op in decide_overdue(view, watch, self.defaults(group)) {
            if let JobOp::TimeOut { job, .. } = &op {
                self.save_output(group, view, job.fire).await;
            }

            let reply = group.propose_waiting(&Op::Job(Box::new(op.clone()))).await;
            if let Ok(Reply::Done) = reply {
                // The operation is committed, so update the metrics and publish the run's events.
                self.recorded(group, &op);
            }
        }
    }

    /// Stores the live output of a job that is about to be timed out, so that its alert can quote the last line.
    async fn save_output(&self, group: &Group, view: &TaskView, fire: FireKey) {
        if self.0.parts.space.takes_more()
            && let Some(job) = view.state.jobs.get(fire)
            && let Some(op) = self.0.live_outputs.save_op(view.task.id.key(), job)
        {
            // The timeout matters more than the output, so it is proposed whatever becomes of this operation.
            let _ = group.propose_waiting(&op).await;
        }
    }

    /// Counts a failed job in the metrics. Unless the job will be rerun, also logs it, rate-limited per target.
    fn count_and_log_failure(&self, group: &Group, key: TaskKey, fire: FireKey, reason: Reason, will_rerun: bool) {
        let parts = &self.0.parts;
        parts.metrics.job_failures.inc(reason.label());
        if will_rerun {
            parts.metrics.retries.inc();
            return;
        }

        // The task is needed only for the log line, so a deleted or unreadable task is simply not logged.
        let Ok(Some(task)) = group.store().task(key) else {
            return;
        };
        let Ok(Some(state)) = group.store().state(key) else {
            return;
        };

        // `line` returns `None` to suppress this line, and otherwise the number of lines that it has suppressed.
        if let Some(left_out) = self.0.failure_log_limit.line(state.target, parts.clock.monotonic()) {
            tracing::warn!(
                task = task.id.as_str(),
                due = rfc3339_ms(fire.due_ms),
                reason = reason.label(),
                left_out,
                "job failed; left_out counts suppressed log lines for this target"
            );
        }
    }

    /// Follows up on a job's final `report`: frees its live output, counts a failure, and publishes the run's events.
    fn follow_up_on_final_report(&self, group: &Group, ticket: &JobTicket, report: &StoredReport, will_rerun: bool) {
        self.0.live_outputs.forget(ticket.key, ticket.fire);

        let end_reason = reason_of(report);
        if end_reason == Some(Reason::JobFailed) {
            self.count_and_log_failure(group, ticket.key, ticket.fire, Reason::JobFailed, will_rerun);
        }
        self.publish_skips_and_outcome(group, ticket, report.at_ms, end_reason);
    }

    /// Publishes the missed due times that were skipped in favour of a job's run, if its heartbeat at `at_ms` has
    /// recorded them.
    ///
    /// The skips are recorded with the job's start. That normally happens when the receiver accepts the job, but a
    /// heartbeat that arrives earlier records the start itself.
    fn publish_skipped_due_times(&self, group: &Group, ticket: &JobTicket, at_ms: u64) {
        if skips_due_times(ticket) {
            // The run itself has not ended.
            let end_reason = None;
            self.publish_skips_and_outcome(group, ticket, at_ms, end_reason);
        }
    }

    /// Publishes the outcomes that a job's report has recorded at `at_ms`: the missed due times that its run replaces,
    /// and the run's own outcome if it has an `end_reason`.
    fn publish_skips_and_outcome(&self, group: &Group, ticket: &JobTicket, at_ms: u64, end_reason: Option<Reason>) {
        if end_reason.is_some() {
            self.note_dropped_notification(group, ticket.key, ticket.fire);
        }
        if self.0.events.is_heard() {
            let first_skipped_ms = ticket.expected_ms;
            self.tell(group, (ticket.key, ticket.fire), first_skipped_ms, (at_ms, end_reason));
        }
    }

    /// Publishes the run's outcome to any event subscribers, if the run has ended at `at_ms` for `end_reason`.
    fn publish_outcome(&self, group: &Group, task: TaskKey, run: FireKey, at_ms: u64, end_reason: Option<Reason>) {
        self.note_dropped_notification(group, task, run);
        if self.0.events.is_heard() {
            self.tell(group, (task, run), run.due_ms, (at_ms, end_reason));
        }
    }
}

impl JobHost for Dispatcher {
    fn defaults(&self, _: &Group) -> JobDefaults {
        let parts = &self.0.parts;
        JobDefaults {
            retry: parts.retry,
            retention_ms: parts.retention_ms,
            failed_retention_ms: parts.failed_retention_ms,
        }
    }

    fn redact(&self, task: &Task, text: &str, bytes_max: usize) -> String {
        let callback = &task.definition.callback;
        let credentials = self.0.parts.deliver.credentials_for(&task.id, &callback.url);
        redact_report(callback, &credentials, text, bytes_max)
    }

    fn redact_unfinished(&self, task: &Task, text: &str, bytes_max: usize) -> String {
        let callback = &task.definition.callback;
        let credentials = self.0.parts.deliver.credentials_for(&task.id, &callback.url);
        redact_live_output(callback, &credentials, text, bytes_max)
    }

    fn live_outputs(&self) -> Option<&LiveOutputs> {
        Some(&self.0.live_outputs)
    }

    fn unreachable(&self, flow: Target) -> Option<(u64, Reason)> {
        self.unreachable(flow)
    }

    fn binding_limit(&self, flow: Target) -> Option<usize> {
        match self.0.parts.deliver.held_attempts().get(&flow) {
            Some(held) => Some(held.limit),
            None => self.0.queues.lock().binding_capacity(flow),
        }
    }

    /// Follows up on a committed job operation: frees live output, counts failures, and publishes the run's events.
    ///
    /// In the operations, `key` identifies a task, and `fire` one run of that task.
    fn recorded(&self, group: &Group, op: &JobOp) {
        match op {
            // A run can replace earlier, missed due times, which are recorded as skipped when its job starts. A
            // heartbeat records that start if it arrives before the receiver's acceptance of the job is stored.
            JobOp::Heartbeat { ticket, report } => self.publish_skipped_due_times(group, ticket, report.at_ms),
            JobOp::Finish { ticket, report, ending } => {
                let will_rerun = ending.retry_ms.is_some();
                self.follow_up_on_final_report(group, ticket, report, will_rerun);
            }
            JobOp::TimeOut {
                job,
                reason,
                at_ms,
                ending,
            } => {
                self.0.live_outputs.forget(job.key, job.fire);

                let will_rerun = ending.retry_ms.is_some();
                self.count_and_log_failure(group, job.key, job.fire, *reason, will_rerun);
                self.publish_outcome(group, job.key, job.fire, *at_ms, Some(*reason));
            }
            JobOp::Cancel { key, fires, stamp, .. } => {
                for fire in fires {
                    self.0.live_outputs.forget(*key, *fire);
                    self.publish_outcome(group, *key, *fire, stamp.at_ms, Some(Reason::Cancelled));
                }
            }
            // A report that arrives after its job has timed out can still end a run that is waiting to be rerun.
            JobOp::Late { key, attempt, report } => {
                self.publish_outcome(group, *key, attempt.fire, report.at_ms, reason_of(report));
            }
            // Starting a job or extending its deadline needs no follow-up here.
            JobOp::Accept { .. } | JobOp::Extend { .. } => {}
        }
    }
}

/// Builds the ticket for a long job's `attempt`, which starts at `now_ms`. It is encoded in the URL to which the
/// job sends its reports, and tells the server which attempt they are about.
fn job_ticket(
    task_key: TaskKey,
    task: &LoadedTask,
    attempt: DueAttempt,
    time_limits: JobTerms,
    now_ms: u64,
) -> JobTicket {
    // The URL must outlast the request, the job, and the time in which a late report is still accepted.
    let url_lifetime_ms = task.timeout_ms + time_limits.timeout_ms + REPORT_LATE_MS_MAX;

    JobTicket {
        key: task_key,
        revision: task.state.revision,
        // A run can keep its id when its task is edited. The id is derived from the revision `revision - edits`.
        edits: edits_since_run_id(&task.state, attempt.fire),
        fire: attempt.fire,
        attempt: attempt.attempt,

        // Recording the job's start moves the task's due time from `expected_ms` to `next_due_ms`, past this run and
        // any `skipped` due times. The ticket carries these values, because a report that arrives before the start is
        // recorded has to record it.
        expected_ms: attempt.expected_ms,
        skipped: attempt.skipped,
        next_due_ms: attempt.next_due_ms,

        terms: time_limits,
        expire_ms: now_ms.saturating_add(url_lifetime_ms),
    }
}

/// Counts the edits of a task since the revision from which a run's id is derived. A run can keep its id when its task
/// is edited. For example, an id from revision 3 of a task that is now at revision 5 gives 2.
fn edits_since_run_id(state: &TaskState, run: FireKey) -> u32 {
    state.revision - state.id_revision(run)
}

/// Whether this node leads the Raft group, and no other leader can have been elected. Only then does it accept the
/// reports of jobs.
fn has_leader_lease(group: &Group) -> bool {
    group.may_act()
}

/// Reads a task's definition and state. Returns `None` if the task was deleted.
fn read_task_with_state(group: &Group, key: TaskKey) -> Result<Option<TaskView>, StoreError> {
    let store = group.store();
    match (store.state(key)?, store.task(key)?) {
        (Some(state), Some(task)) => Ok(Some(TaskView { task, state })),
        _ => Ok(None),
    }
}

/// Reads the due time and entry of the timer at which the deadlines of the task's jobs are next checked, if any.
fn read_job_timer(group: &Group, key: TaskKey) -> Result<Option<(u64, DueEntry)>, StoreError> {
    let Some(state) = group.store().state(key)? else {
        return Ok(None);
    };
    let timers = timers_of(&state);
    Ok(timers.into_iter().find(|(_, entry)| entry.kind == TimerKind::Job))
}

/// Stops waiting for the task's workers that have been silent for too long. A worker may still be running after its
/// job has ended, so until then it blocks other runs.
async fn release_silent_workers(group: &Group, view: &TaskView, watch: JobWatch) {
    if let Some(op) = decide_release(view, watch) {
        // A failed proposal can be ignored: the job's timer stays in the due index and triggers another try.
        let _ = group.propose_waiting(&Op::Tracking(Box::new(op))).await;
    }
}

/// Whether the job's run replaces earlier due times. `expected_ms` was the task's next due time when the run started.
fn skips_due_times(ticket: &JobTicket) -> bool {
    ticket.expected_ms < ticket.fire.due_ms
}
