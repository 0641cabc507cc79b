//! I41: the list of runs and the counts match the outcomes. The list has each failed or skipped run, each job and each run of a
//! recurring task once, newest first, and nothing else that has not happened.

use std::collections::BTreeSet;

use xcron_core::task::{Outcome, Verdict};

use crate::history::runs::{Listing, ShownRun};
use crate::history::{Violation, When, true_us};
use crate::invariants::facts::{Facts, Run, broken};

/// The invariant.
pub const NAME: &str = "I41 runs are listed";

/// Time from the end of a run until its outcome is committed.
const COMMIT_US: u64 = 2_000_000;

/// Checks the list, if a client has read it.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let Some(listing) = &run.history.runs.listing else {
        return Vec::new();
    };
    let is_earlier = |outcome: &Outcome| true_us(outcome.at_ms) + run.clock_error_us() + COMMIT_US < listing.from_us;
    // A revival drops the outcomes that the list could be compared with.
    let tasks = run.tasks.values().filter(|facts| facts.revivals().next().is_none());
    let wrong = tasks.filter_map(|facts| Some(broken(NAME, facts.id, differs(facts, listing, is_earlier)?)));
    let unordered = listing.runs.windows(2).find(|pair| pair[0].at_ms < pair[1].at_ms);
    let whole = [
        unordered.map(|pair| format!("the list is not in order: {pair:?}")),
        miscounted(run, Verdict::Delivered, listing.delivered, is_earlier),
        miscounted(run, Verdict::Failed, listing.failed, is_earlier),
    ];
    let whole = whole.into_iter().flatten().map(|what| Violation {
        invariant: NAME,
        task: None,
        what,
    });
    wrong.chain(whole).collect()
}

fn differs(facts: &Facts<'_>, listing: &Listing, is_earlier: impl Fn(&Outcome) -> bool) -> Option<String> {
    let mut listed: Vec<&ShownRun> = listing.runs.iter().filter(|listed| listed.task == facts.id).collect();
    let is_recurring = (facts.contents().iter()).all(|task| !matches!(task.when, When::Once(_) | When::After { .. }));
    for outcome in &facts.outcomes {
        let shown = facts.shown(outcome);
        let is_same =
            |one: &&ShownRun| (&one.verdict, &one.reason, one.at_ms) == (&shown.verdict, &shown.reason, shown.at_ms);
        let is_owed = match outcome.verdict {
            Verdict::Failed | Verdict::Skipped => true,
            Verdict::Delivered | Verdict::Cancelled => is_recurring || shown.reason == "job_succeeded",
        };
        match listed.iter().position(is_same) {
            Some(place) => drop(listed.swap_remove(place)),
            None if is_owed && is_earlier(outcome) => return Some(format!("{shown:?} is not listed")),
            None => {}
        }
    }
    Some(format!(
        "{:?} is listed, and is no outcome, or is listed twice",
        listed.first()?
    ))
}

fn miscounted(run: &Run<'_>, verdict: Verdict, counted: u64, is_earlier: impl Fn(&Outcome) -> bool) -> Option<String> {
    let (mut least, mut most) = (0, 0);
    for facts in run.tasks.values().chain(&run.apart) {
        for outcome in facts.outcomes.iter().filter(|outcome| outcome.verdict == verdict) {
            least += u64::from(is_earlier(outcome));
            most += 1;
        }
        if facts.revivals().next().is_some() {
            let attempts = facts.all_attempts().into_iter();
            let runs: BTreeSet<_> = attempts.map(|attempt| (&attempt.fire_id, attempt.trigger)).collect();
            most += runs.len() as u64;
        }
    }
    (!(least..=most).contains(&counted))
        .then(|| format!("{least} to {most} runs are {verdict:?}, and {counted} are counted"))
}
