//! I34: a long job has exactly one outcome. It follows from a report, a timeout or a cancel, the first final report decides it, and it
//! never changes.

use xcron_core::task::{Outcome, Trigger, Verdict};
use xcron_types::limits::JOB_TAKEOVER_MS;

use crate::history::runs::{Completion, Receipt, Report, ShownRun, Status};
use crate::history::{Answered, Attempt, Call, Violation, task_id, true_us};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, describe_report, due};
use crate::invariants::no_loss::{LATE_US, RECOVERY_US};

/// The invariant.
pub const NAME: &str = "I34 one outcome";

/// Of the heartbeats within this time, only one is stored.
const HEARTBEAT_GAP_US: u64 = 1_000_000;

/// Checks every task whose runs are long jobs.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.tasks.values().filter_map(|facts| {
        let completion = facts.completion().filter(|_| facts.stored.is_some())?;
        let jobs = Jobs { run, facts, completion };
        let what = (jobs.twice().or_else(|| jobs.changed()))
            .or_else(|| facts.outcomes.iter().find_map(|outcome| jobs.unexplained(outcome)))
            .or_else(|| facts.reports.iter().find_map(|(report, of)| jobs.ignored(report, of)))
            .or_else(|| facts.attempts.iter().find_map(|attempt| jobs.endless(attempt)));
        Some(broken(NAME, facts.id, what?))
    });
    wrong.collect()
}

struct Jobs<'r, 'a> {
    run: &'r Run<'a>,
    facts: &'r Facts<'a>,
    completion: Completion,
}

impl Jobs<'_, '_> {
    /// Each id has one outcome, and one more for each redrive.
    fn twice(&self) -> Option<String> {
        let all = self.facts.runs();
        all.iter().find_map(|one| {
            let is_same = |other: &&ShownRun| (&other.fire_id, other.is_redrive) == (&one.fire_id, one.is_redrive);
            let same: Vec<_> = all.iter().filter(is_same).collect();
            let most = if one.is_redrive {
                self.facts.redrives_of(&one.fire_id)
            } else {
                1
            };
            (same.len() > most).then(|| format!("{most} outcomes are allowed, and there are {same:?}"))
        })
    }

    /// An outcome that a client has read is not among the final ones.
    fn changed(&self) -> Option<String> {
        let all = self.facts.runs();
        let mut shown = self.run.history.runs.shown.iter();
        let gone = shown.find(|shown| shown.task == self.facts.id && !all.contains(shown))?;
        Some(format!("a client has read {gone:?}, and in the end there are {all:?}"))
    }

    /// An outcome without a cause.
    fn unexplained(&self, outcome: &Outcome) -> Option<String> {
        let shown = self.facts.shown(outcome);
        let mut attempts = self.facts.all_attempts();
        attempts.retain(|attempt| attempt.fire_id == shown.fire_id && attempt.is_redrive() == shown.is_redrive);
        let by_us = true_us(outcome.at_ms) + self.run.clock_error_us();
        let has_reported = |status| (attempts.iter()).any(|attempt| self.facts.has_reported(attempt, status, by_us));
        let has_lasted = |us| attempts.iter().any(|attempt| attempt.decided_us + us <= by_us);
        let is_explained = match (outcome.verdict, shown.reason.as_str()) {
            (Verdict::Delivered, "job_succeeded") => {
                // A late success of the run itself also ends its redrive.
                self.facts.all_attempts().iter().any(|attempt| {
                    attempt.fire_id == shown.fire_id && self.facts.has_reported(attempt, Status::Succeeded, by_us)
                })
            }
            (Verdict::Delivered, _) => attempts.iter().any(|attempt| attempt.answered == Answered::Status(200)),
            (Verdict::Failed, "job_failed") => has_reported(Status::Failed),
            (Verdict::Failed, "job_timeout") => has_lasted(self.completion.timeout_secs * 1_000_000),
            (Verdict::Failed, "heartbeat_lost") => has_lasted(self.completion.patience_us()) && self.is_silent(outcome),
            (Verdict::Cancelled, _) => {
                // A late success or a backfill has done the work of a redrive.
                let has_done_it = |other: &&Attempt| {
                    other.due_ms == outcome.fire.due_ms
                        && (other.answered == Answered::Status(200)
                            || self.facts.has_reported(other, Status::Succeeded, by_us))
                };
                self.facts.is_cancelled_between(0, by_us)
                    || shown.is_redrive && self.facts.all_attempts().iter().any(has_done_it)
            }
            // I23 checks requests that have failed, and I1 skipped due times.
            (Verdict::Failed | Verdict::Skipped, _) => true,
        };
        (!is_explained).then(|| format!("nothing explains {shown:?} of {}", due(outcome.fire.due_ms)))
    }

    /// Whether no heartbeat was acknowledged in the interval before the outcome.
    fn is_silent(&self, outcome: &Outcome) -> bool {
        let (at_us, error_us) = (true_us(outcome.at_ms), self.run.clock_error_us());
        !self.facts.reports.iter().any(|(report, of)| {
            let is_recent = report.from_us + self.completion.patience_us() > at_us + HEARTBEAT_GAP_US + error_us;
            let is_its = is_of(outcome, of) && of.attempt == outcome.attempts;
            is_its && report.receipt == Receipt::Taken && is_recent && report.to_us + error_us < at_us
        })
    }

    /// After a final report that counts, the run has the outcome that it says.
    fn ignored(&self, report: &Report, of: &Attempt) -> Option<String> {
        if report.receipt != Receipt::Taken || report.status == Status::Running || self.may_be_passed(of) {
            return None;
        }
        let outcome = self.outcome_of(of);
        let is_last = |outcome: &Outcome| outcome.attempts == of.attempt && outcome.verdict != Verdict::Cancelled;
        if self.completion.may_rerun && !outcome.is_some_and(is_last) {
            return None;
        }
        // The late success of an earlier execution ends a run that waits for its rerun.
        let has_succeeded = |other: &&Attempt| {
            other.fire_id == of.fire_id && self.facts.has_reported(other, Status::Succeeded, u64::MAX)
        };
        if self.completion.may_rerun
            && outcome.is_some_and(|outcome| outcome.verdict == Verdict::Delivered)
            && self.facts.attempts.iter().any(has_succeeded)
        {
            return None;
        }
        let reason = format!("job_{}", report.status.name());
        let is_heeded =
            outcome.is_some_and(|outcome| outcome.reason.name() == reason && self.precedes(outcome, report));
        (!is_heeded).then(|| format!("after {}, the outcome is {outcome:?}", describe_report(report, of)))
    }

    /// Whether the outcome was stored before the report was acknowledged, both in true time and by the leader's timestamp.
    fn precedes(&self, outcome: &Outcome, report: &Report) -> bool {
        let task = task_id(self.facts.id)
            .expect("a task with outcomes has a valid id")
            .key();
        let commit = self.run.history.job_outcomes.first_commit(task, outcome);
        commit.is_some_and(|commit| {
            let stamped_us = true_us(outcome.at_ms).saturating_sub(commit.leader_gain_us);
            commit.at_us <= report.to_us && stamped_us <= report.to_us + self.run.clock_error_us()
        })
    }

    /// An accepted job that has no outcome long after its timeout.
    fn endless(&self, attempt: &Attempt) -> Option<String> {
        let history = self.run.history;
        let is_last = !self.completion.may_rerun || attempt.attempt == history.attempts_max;
        if attempt.answered != Answered::Accepted || !is_last || self.may_be_passed(attempt) {
            return None;
        }
        // If the 202 was not committed, a later attempt begins the job.
        let same = self
            .facts
            .attempts
            .iter()
            .filter(|other| other.fire_id == attempt.fire_id);
        let last = same.max_by_key(|other| other.at_us)?;
        let begun_us = self.run.end_of(last).max(history.healed_us + RECOVERY_US);
        let over_us = begun_us + self.completion.timeout_secs * 1_000_000 + LATE_US + self.run.clock_error_us();
        let over_us = over_us.max(history.healed_us + RECOVERY_US + JOB_TAKEOVER_MS * 1_000 + LATE_US);
        let is_committed = self.run.is_fault_free(attempt.at_us, over_us)
            || (self.facts.reports_of(attempt)).any(|(report, _)| report.receipt == Receipt::Taken);
        let is_endless = is_committed && over_us < history.ended_us && self.outcome_of(attempt).is_none();
        is_endless.then(|| format!("no outcome after {}", describe_attempt(attempt)))
    }

    fn outcome_of(&self, attempt: &Attempt) -> Option<&Outcome> {
        let mut outcomes = self.facts.outcomes.iter().copied();
        outcomes.find(|outcome| is_of(outcome, attempt))
    }

    /// Whether the run may share its outcome: a leader that knows nothing of the attempt skips or cancels several due times at once.
    /// Redrives are left out, because the attempts of two cannot be told apart.
    fn may_be_passed(&self, attempt: &Attempt) -> bool {
        let covers = |outcome: &&Outcome| outcome.count > 1 && outcome.fire.due_ms < attempt.due_ms;
        let mut ends = self
            .facts
            .asked(|call| matches!(call, Call::Delete(_) | Call::Update { .. }));
        let is_shared = self.facts.outcomes.iter().any(covers) || ends.next().is_some();
        !attempt.is_scheduled() || is_shared && self.outcome_of(attempt).is_none()
    }
}

fn is_of(outcome: &Outcome, attempt: &Attempt) -> bool {
    attempt.is_scheduled() && (outcome.fire.trigger, outcome.fire.due_ms) == (Trigger::Schedule, attempt.due_ms)
}
