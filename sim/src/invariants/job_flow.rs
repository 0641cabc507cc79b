//! I40: a running job counts for its flow's concurrency, also after a failover: no request begins while the flow is full of jobs.

use xcron_core::task::{Outcome, Trigger};
use xcron_types::limits::{JOB_TAKEOVER_MS, STOPPING_SILENCE_MS};

use crate::history::runs::{JOB_FLOW, JOB_FLOW_CONCURRENCY, Receipt, Status};
use crate::history::{Answered, Attempt, Violation, task_id, true_us};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt};

/// The invariant.
pub const NAME: &str = "I40 jobs keep their flow's limit";

/// Time until a 202 is certainly committed, and until a fault has no more effect.
const SETTLE_US: u64 = 5_000_000;

/// Checks every request of the flow.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let jobs: Vec<(&Attempt, u64, u64)> = of_flow(run)
        .filter_map(|(facts, attempt)| running(run, facts, attempt))
        .collect();
    let wrong = of_flow(run).filter_map(|(facts, attempt)| {
        let is_running = |job: &&(&Attempt, u64, u64)| {
            !std::ptr::eq(job.0, attempt) && job.1 <= attempt.decided_us && attempt.at_us < job.2
        };
        let mut running: Vec<_> = jobs.iter().filter(is_running).map(|(job, ..)| &job.task).collect();
        running.dedup();
        let what = format!(
            "the jobs {running:?} were running, and then began {}",
            describe_attempt(attempt)
        );
        (running.len() >= JOB_FLOW_CONCURRENCY).then(|| broken(NAME, facts.id, what))
    });
    wrong.collect()
}

fn of_flow<'r, 'a>(run: &'r Run<'a>) -> impl Iterator<Item = (&'r Facts<'a>, &'a Attempt)> {
    let all = run.tasks.values();
    let all = all.flat_map(|facts| facts.all_attempts().into_iter().map(move |attempt| (facts, attempt)));
    all.filter(|(_, attempt)| attempt.is_sent && attempt.url.ends_with(&format!("/flows/{JOB_FLOW}")))
}

/// The time in which the job of this attempt has certainly held a place: until anything could end it, from its request, or with a fault
/// nearby from its first acknowledged report.
fn running<'a>(run: &Run<'_>, facts: &Facts<'_>, attempt: &'a Attempt) -> Option<(&'a Attempt, u64, u64)> {
    // If the 202 is lost, the place is free until a report comes.
    let is_only = facts
        .attempts
        .iter()
        .filter(|other| other.fire_id == attempt.fire_id)
        .count()
        == 1;
    if attempt.answered != Answered::Accepted || !attempt.is_scheduled() || !is_only {
        return None;
    }
    let reports = || facts.reports_of(attempt).map(|(report, _)| report);
    let taken = reports().filter(|report| report.receipt == Receipt::Taken);
    let is_safe = run.is_fault_free(
        attempt.at_us.saturating_sub(SETTLE_US),
        run.end_of(attempt).saturating_add(SETTLE_US),
    );
    let from_us = if is_safe {
        attempt.at_us
    } else {
        taken.map(|report| report.to_us).min()?
    };
    let is_its =
        |outcome: &&&Outcome| (outcome.fire.trigger, outcome.fire.due_ms) == (Trigger::Schedule, attempt.due_ms);
    let ended_us = earliest_end_us(run, facts, facts.outcomes.iter().find(is_its)?);
    let finals = reports().filter(|report| report.status != Status::Running);
    let until_us = finals.map(|report| report.from_us).fold(ended_us, u64::min);
    (!facts.completion()?.may_rerun).then_some((attempt, from_us, until_us))
}

/// The earliest true time at which the outcome can have ended its job. The timestamp of a leader that was just paused
/// may be ahead by more than the usual error of clocks, but no job runs on after its outcome is stored.
fn earliest_end_us(run: &Run<'_>, facts: &Facts<'_>, outcome: &Outcome) -> u64 {
    let stamped_us = true_us(outcome.at_ms).saturating_sub(run.clock_error_us());
    let task = task_id(facts.id).expect("a task with outcomes has a valid id");

    match run.history.job_outcomes.first_commit(task.key(), outcome) {
        Some(commit) => stamped_us.min(commit.at_us),
        None => stamped_us,
    }
}

/// When a job that xcron has given up by `ended_us` certainly holds nothing any more.
pub fn stopped_us(run: &Run<'_>, facts: &Facts<'_>, due_ms: u64, ended_us: u64) -> u64 {
    let reports = facts.reports.iter().filter(|(_, of)| of.due_ms == due_ms);
    // A report that has got no response has no end.
    let heard_us = reports
        .map(|(report, _)| {
            if report.to_us == u64::MAX {
                report.from_us
            } else {
                report.to_us
            }
        })
        .fold(ended_us.max(run.history.healed_us), u64::max);
    heard_us + STOPPING_SILENCE_MS * 1_000 + SETTLE_US + run.clock_error_us()
}

/// The time from which the flow certainly had room for a request that was due by `us`, if the task is one of the flow. All its
/// jobs may have come first.
pub fn has_room_from(run: &Run<'_>, facts: &Facts<'_>, us: u64, late_us: u64) -> u64 {
    let contents = facts.contents();
    if !contents
        .iter()
        .any(|task| task.url.ends_with(&format!("/flows/{JOB_FLOW}")))
    {
        return us;
    }
    let spans: Vec<(u64, u64)> = of_flow(run)
        .map(|(facts, attempt)| {
            let timeout_us = facts
                .completion()
                .map_or(0, |completion| completion.timeout_secs * 1_000_000);
            let end_us = run.end_of(attempt) + timeout_us + run.clock_error_us();
            (
                attempt.decided_us,
                stopped_us(
                    run,
                    facts,
                    attempt.due_ms,
                    end_us.max(run.history.healed_us + timeout_us.max(JOB_TAKEOVER_MS * 1_000)),
                ) + late_us,
            )
        })
        .collect();
    let mut us = us;
    loop {
        let ends = spans
            .iter()
            .filter(|span| span.0 <= us && us < span.1)
            .map(|span| span.1);
        let ends: Vec<u64> = ends.collect();
        match ends.iter().min() {
            Some(first_us) if ends.len() >= JOB_FLOW_CONCURRENCY => us = *first_us,
            _ => return us,
        }
    }
}
