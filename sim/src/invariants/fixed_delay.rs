//! I47: the runs of a task with a fixed delay form one chain. Each is due at least the delay after the end of the
//! previous one, and the chain goes on after every fault.

use xcron_core::task::{Outcome, Trigger};

use crate::history::Violation;
use crate::history::chains::{DELAYS_MS, PREFIX};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, due, wall_ms};

/// The invariant.
pub const NAME: &str = "I47 fixed delay";

/// Longest silence of a chain at the end of a run: a job's timeout, its time to stop, and the delay.
const SILENCE_MS_MAX: u64 = 45_000;

/// Checks every task with a fixed delay.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for facts in run.apart.iter().filter(|facts| facts.id.starts_with(PREFIX)) {
        let faults = [early_run(facts), forked_run(facts), silence(run, facts)];
        violations.extend(faults.into_iter().flatten().map(|what| broken(NAME, facts.id, what)));
    }
    violations
}

fn early_run(facts: &Facts<'_>) -> Option<String> {
    let was_attempted = |outcome: &&Outcome| outcome.fire.trigger == Trigger::Schedule && outcome.attempts > 0;
    let runs: Vec<&Outcome> = facts.outcomes.iter().copied().filter(was_attempted).collect();

    let pair = runs
        .windows(2)
        .find(|pair| pair[1].fire.due_ms < pair[0].at_ms + DELAYS_MS[0])?;
    Some(format!(
        "{} is due too soon after the end of {:?}",
        due(pair[1].fire.due_ms),
        pair[0]
    ))
}

/// Describes a request for a due time that is no part of the stored chain.
fn forked_run(facts: &Facts<'_>) -> Option<String> {
    let (_, state) = facts.stored?;
    let ended = facts.outcomes.iter().map(|outcome| outcome.fire.due_ms);
    let open = state.live.iter().map(|live| live.fire.due_ms);
    let chain: Vec<u64> = ended.chain(open).chain(state.next_due_ms).collect();

    let stray = facts
        .attempts
        .iter()
        .find(|attempt| attempt.is_sent && !chain.contains(&attempt.due_ms))?;
    Some(format!("a run outside the chain: {}", describe_attempt(stray)))
}

fn silence(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let last = facts.attempts.last()?;
    let since_us = last.at_us.max(run.history.healed_us);
    // A manual run is no part of the chain, but the chain waits for it.
    let manual = facts
        .outcomes
        .iter()
        .filter(|outcome| outcome.fire.trigger == Trigger::Manual);
    let since_ms = manual.map(|outcome| outcome.at_ms).fold(wall_ms(since_us), u64::max);

    let has_stopped = since_ms + SILENCE_MS_MAX < wall_ms(run.history.ended_us);
    has_stopped.then(|| format!("the chain has stopped after {}", describe_attempt(last)))
}
