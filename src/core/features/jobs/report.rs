//! Applies a long job's report to the task's record of which workers have claimed or are working on the job.
//! `core/features/jobs/ruling.rs` decides how the report counts.

use crate::apply::failures::{end_early, failure};
use crate::apply::tracking::execution_of;
use crate::apply::write::queue;
use crate::apply::{Batch, Tally, View};
use crate::features::jobs::apply::NOT_APPLIED;
use crate::features::jobs::ruling::classify_report;
use crate::features::jobs::standing::unfinished_run;
use crate::features::jobs::start::mark_job_running;
use crate::history::ApplyRule;
use crate::op::Reply;
use crate::op::job::JobTicket;
use crate::op::tracking::{ReportKind, RuledReport, WorkerUpdate};
use crate::reason::Reason;
use crate::task::tracking::Execution;
use crate::task::{FailureStore, FireKey, Phase, RunRef, TaskState};

/// Number of low bits of a fencing token that count claims; the leader's generation goes above them. Tokens stay below
/// 2^53 for decades, so every JSON parser reads them exactly.
const FENCE_BITS: u32 = 20;

impl<V: View> Batch<'_, V> {
    /// Applies a worker's report on a long job. `report.ruling` is how the leader has classified the report.
    ///
    /// Several workers may get the same job. The first to *claim* it with a heartbeat is the only one that may run it.
    ///
    /// Replies `NOT_APPLIED` if the task has changed so that the report would now be classified differently.
    pub(crate) fn apply_job_report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(NOT_APPLIED);
        };
        if classify_report(state, ticket, report.sender, report.has_succeeded, report.at_ms) != report.ruling {
            return Ok(NOT_APPLIED);
        }

        match report.ruling {
            ReportKind::Current => self.apply_ordinary_report(report),
            ReportKind::WinsClaim => {
                // Storing the report starts the job if necessary, and only a running job can be claimed.
                self.store_report_content(report)?;
                self.grant_claim(report)
            }
            ReportKind::Late(worker_update) => {
                // The job has ended, for example by a timeout, but its worker still reports. If the task has a record
                // of that worker, note whether it is still working.
                if let Some(update) = worker_update {
                    update_late_worker(state, update, report);
                    // The new status may block or unblock other runs.
                    loaded.refresh_dispatcher();
                }
                self.apply_late_report(report)
            }
            ReportKind::StartedBeforeRestore => {
                // This cluster was restored from a backup, and the old cluster started the job after that backup.
                adopt_job_of_old_cluster(state, ticket, report.at_ms, metrics);
                self.update_failure_of_run(report, FailureStore::remove_from_ranges)?;
                self.store_report_content(report)?;
                Ok(Reply::Done)
            }
            ReportKind::Refused => {
                // The sender did not get the claim. The leader strips the heartbeat or result from such a report, so
                // this call normally stores nothing.
                self.store_report_content(report)?;
                // `Done` confirms the refusal. It does not mean that the sender may run the job.
                Ok(Reply::Done)
            }
        }
    }

    /// Stores the heartbeat or result in `report`, which can start or end the job. Returns whether it was stored.
    ///
    /// The leader leaves out content that is not worth storing, such as a heartbeat that follows another too closely.
    fn store_report_content(&mut self, report: &RuledReport) -> Result<bool, V::Error> {
        match &report.job {
            Some(store_op) => Ok(self.apply_job_op(store_op)? == Reply::Done),
            None => Ok(false),
        }
    }

    /// Applies a report from the worker that is running the job. Replies `NOT_APPLIED` if the report was not stored.
    fn apply_ordinary_report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let is_stored = self.store_report_content(report)?;
        if !is_stored {
            return Ok(NOT_APPLIED);
        }

        if report.sender.is_in_doubt {
            self.mark_run_in_doubt(report)?;
        }
        Ok(Reply::Done)
    }

    /// Stores a report that has arrived after its job ended. If the worker says that it has succeeded after all, or
    /// that it cannot tell whether the work was done, also records that with the run.
    fn apply_late_report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        self.store_report_content(report)?;

        if report.has_succeeded == Some(true) {
            let ticket = &report.ticket;
            if self.follows(ApplyRule::FiveRules)? {
                self.restore_paged_failure(ticket.key, ticket.run())?;
            }

            let task_expiry_ms = report.expire_ms;
            self.record_late_success(
                ticket.key,
                ticket.run(),
                (report.at_ms, Reason::JobSucceeded),
                task_expiry_ms,
            )?;
        } else if report.sender.is_in_doubt {
            self.mark_run_in_doubt(report)?;
        }
        Ok(Reply::Done)
    }

    /// Gives the report's sender the exclusive right to run the job, and a new fencing token. Replies `NOT_APPLIED` if
    /// the job is no longer running.
    fn grant_claim(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;

        // All jobs of a Raft group share one rising sequence of tokens. `token_row.fence` is the last one issued.
        let (token_row_key, mut token_row) = self.group_tracking()?;
        let token = next_fencing_token(token_row.fence, self.group.generation);

        let Some(state) = self.state_mut(ticket.key) else {
            return Ok(NOT_APPLIED);
        };
        let Some(winner) = claimant_of_running_job(state, report, token) else {
            return Ok(NOT_APPLIED);
        };
        let lost_attempt = attempt_of_silent_predecessor(state, &winner);
        hand_run_to_winner(state, winner, report.at_ms);

        // Raise an alert if the run's previous worker went silent, because it may have done part of the work.
        if let Some(attempt_number) = lost_attempt {
            // The run itself has not failed. This failed outcome only describes the lost attempt for the alert.
            let lost_job = failure(
                state,
                ticket.fire,
                attempt_number,
                (report.at_ms, Reason::HeartbeatLost),
            );
            self.raise_takeover(ticket.key, &lost_job)?;
        }

        token_row.fence = token;
        self.put_row(token_row_key, &token_row)?;
        Ok(Reply::Done)
    }

    /// Marks a run as in doubt, because its worker reports that it cannot tell whether the work was done.
    fn mark_run_in_doubt(&mut self, report: &RuledReport) -> Result<(), V::Error> {
        if self.follows(ApplyRule::FiveRules)? {
            self.cancel_retry_of_doubtful_run(report.ticket.key, report.ticket.run(), report.at_ms)?;
        }
        let (loaded, metrics) = self.load_task(report.ticket.key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        // A rerun could repeat work that is already done.
        fail_run_if_awaiting_rerun(state, report, metrics);
        mark_outcomes_in_doubt(state, report.ticket.fire);
        self.update_failure_of_run(report, FailureStore::put_in_doubt)
    }

    /// Applies `update` to the open failure of the report's run, even if that is stored in a range or a page.
    fn update_failure_of_run(
        &mut self,
        report: &RuledReport,
        update: fn(&mut FailureStore, RunRef),
    ) -> Result<(), V::Error> {
        if !self.follows(ApplyRule::FiveRules)? {
            return Ok(());
        }

        let key = report.ticket.key;
        let run = report.ticket.run();
        self.restore_paged_failure(key, run)?;
        if let Some(state) = self.state_mut(key) {
            update(&mut state.failures, run);
        }
        self.maintain_failure_ranges(key, report.at_ms)
    }
}

/// If the run that `report` is about waits for a rerun, ends it as failed instead.
fn fail_run_if_awaiting_rerun(state: &mut TaskState, report: &RuledReport, metrics: &mut Tally) {
    let Some(run) = unfinished_run(state, report.ticket.fire) else {
        return;
    };
    let Phase::Retrying { reason, .. } = run.phase else {
        return;
    };

    let outcome = failure(state, run.fire, run.attempts, (report.at_ms, reason));
    // If this was the task's last run, the task finishes and expires at this time.
    let task_expiry_ms = report.expire_ms;
    end_early(state, outcome, task_expiry_ms, metrics);
}

/// Marks every copy of the outcome of the run `fire` as in doubt, unless the run has succeeded.
fn mark_outcomes_in_doubt(state: &mut TaskState, fire: FireKey) {
    state.failures.put_recent_in_doubt(fire);

    let history = state.outcomes.iter_mut();
    let pending_on_result_calls = state.results.iter_mut().map(|(_, outcome)| outcome);

    for outcome in history.chain(pending_on_result_calls) {
        let is_unsuccessful = outcome.is_undone();
        if outcome.fire == fire && is_unsuccessful {
            outcome.has_reported_doubt = true;
        }
    }
}

/// Stores the new status of a worker whose `report` has arrived after its job ended.
fn update_late_worker(state: &mut TaskState, update: WorkerUpdate, report: &RuledReport) {
    state.tracking.edit(|tracked| {
        let worker = &mut tracked.executions[update.index];
        worker.status = update.status;

        // A final report tells the worker's result, which was unknown while the worker was silent.
        let is_final_report = report.has_succeeded.is_some();
        if is_final_report {
            worker.is_in_doubt = false;
        }
    });
}

/// A fencing token that is greater than `latest_token`, and than all tokens of earlier leaders.
fn next_fencing_token(latest_token: u64, leader_generation: u64) -> u64 {
    // A token has the leader's generation in its high bits, and counts claims in its low bits.
    let first_token_of_leader = leader_generation << FENCE_BITS;
    (latest_token + 1).max(first_token_of_leader)
}

/// Builds the record of the worker that wins a job with `report`. `None` if the job is not running.
fn claimant_of_running_job(state: &TaskState, report: &RuledReport, fencing_token: u64) -> Option<Execution> {
    let job = state.jobs.get(report.ticket.fire)?;
    let mut worker = execution_of(state, job);

    // A report wins a job only if it names a claimant, so this is always `Some`.
    worker.claim = report.sender.claimant.map(|claimant| (claimant, fencing_token));
    Some(worker)
}

/// If the worker that had the run before `winner` went silent without a result, returns the number of its last attempt.
fn attempt_of_silent_predecessor(state: &TaskState, winner: &Execution) -> Option<u16> {
    let is_other_worker_of_run =
        |worker: &&Execution| worker.run == winner.run && worker.claimant() != winner.claimant();

    // The records of workers are ordered from oldest to newest.
    let predecessor = state.tracking.executions.iter().rfind(is_other_worker_of_run)?;
    predecessor.is_in_doubt.then_some(predecessor.attempt)
}

/// Records `winner` as the worker of its run, and marks the run's other workers as superseded.
fn hand_run_to_winner(state: &mut TaskState, winner: Execution, at_ms: u64) {
    state.tracking.edit(|tracked| {
        // The winner may have worked on this run before. Its new record replaces the old one.
        let is_own_record = |old: &Execution| old.run == winner.run && old.claimant() == winner.claimant();
        tracked.executions.retain(|old| !is_own_record(old));

        for other in tracked.executions.iter_mut().filter(|other| other.run == winner.run) {
            other.supersede(at_ms);
        }
        tracked.add(winner);
    });
}

/// Gives a restored task a run for a job that the old cluster started after the backup, and marks that job as running.
fn adopt_job_of_old_cluster(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) {
    // Unscheduled runs are numbered, and later ones must not reuse this run's number.
    state.manual_fires = state.manual_fires.max(ticket.fire.number);
    state.failures.take_recent(|failed| failed.run() == ticket.run());
    queue(state, ticket.fire, at_ms);
    mark_job_running(state, ticket, at_ms, metrics);
}
