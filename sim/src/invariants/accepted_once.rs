//! I35: a job that was accepted is not sent again, unless a client redrives it, or it has failed and its task says `rerun`.
//!
//! A receiver knows that its job is accepted once a report is acknowledged. Without a fault nearby, the 202 is enough.

use crate::history::runs::{Completion, Receipt, Status};
use crate::history::{Answered, Attempt, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, describe_report};

/// The invariant.
pub const NAME: &str = "I35 accepted once";

/// Time until a 202 is certainly committed, and until a fault has no more effect.
const SETTLE_US: u64 = 5_000_000;

/// Checks every task whose runs are long jobs.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.tasks.values().filter_map(|facts| {
        let completion = facts.completion()?;
        let mut attempts = facts.all_attempts().into_iter().filter(|attempt| attempt.is_sent);
        let what = attempts.find_map(|attempt| repeated(run, facts, completion, attempt))?;
        Some(broken(NAME, facts.id, what))
    });
    wrong.collect()
}

fn repeated(run: &Run<'_>, facts: &Facts<'_>, completion: Completion, attempt: &Attempt) -> Option<String> {
    // The attempts of two redrives cannot be told apart.
    if attempt.is_redrive() && facts.redrives_of(&attempt.fire_id) > 1 {
        return None;
    }
    let mut same = facts.all_attempts();
    same.retain(|other| (&other.fire_id, other.trigger) == (&attempt.fire_id, attempt.trigger));
    let may_have_failed = facts.has_reported(attempt, Status::Failed, attempt.at_us)
        || same[0].decided_us + completion.patience_us() <= attempt.at_us + run.clock_error_us();
    let is_rerun = |accepted: &Attempt| completion.may_rerun && may_have_failed && accepted.attempt < attempt.attempt;
    let reported = facts.reports_of(attempt).find_map(|(report, of)| {
        let is_accepted = report.receipt == Receipt::Taken && report.to_us < attempt.at_us;
        (is_accepted && !is_rerun(of)).then(|| describe_report(report, of))
    });
    let answered = same.iter().find_map(|earlier| {
        let end_us = run.end_of(earlier);
        let is_accepted = earlier.answered == Answered::Accepted
            && end_us <= attempt.at_us
            && run.is_fault_free(earlier.at_us.saturating_sub(SETTLE_US), end_us + SETTLE_US);
        (is_accepted && !is_rerun(earlier)).then(|| describe_attempt(earlier))
    });
    let accepted = reported.or(answered)?;
    Some(format!("after {accepted} began {}", describe_attempt(attempt)))
}
