//! I30: a due time of the past is fired once more only if a client has asked for it, and then it is, each time with a new id. A failed
//! fire that is sent again has the id that it had. A request to run a task now makes one fire.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Attempt, Call, CallResult, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, due, ms, wall_ms};
use crate::invariants::no_loss::RECOVERY_US;

/// The invariant.
pub const NAME: &str = "I30 replays";

/// How long after a backfill its attempts may begin: they are made one after the other, and each may take its whole time.
const LATE_US: u64 = 20_000_000;
/// How long after an attempt's end the leader may still be recording its outcome.
const RECORDING_US: u64 = 1_000_000;

/// Checks every task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for facts in run.tasks.values() {
        let what = unasked(facts).or_else(|| lost(run, facts)).or_else(|| runs(run, facts));
        found.extend(what.map(|what| broken(NAME, facts.id, what)));
    }
    found
}

/// An attempt without a request, or with the id of another fire.
fn unasked(facts: &Facts<'_>) -> Option<String> {
    // When each id was sent first, and by what.
    let mut known: BTreeMap<&str, &Attempt> = BTreeMap::new();
    facts.all_attempts().into_iter().find_map(|attempt| {
        let earlier = known.get(attempt.fire_id.as_str()).copied();
        known.entry(&attempt.fire_id).or_insert(attempt);
        let is_asked = |call: &Call| match call {
            Call::Backfill { from, to, .. } => {
                attempt.trigger == "backfill" && (*from..*to).contains(&(attempt.due_ms / 1_000))
            }
            Call::Redrive { fire_id, .. } => attempt.trigger == "redrive" && *fire_id == attempt.fire_id,
            Call::Run(_) => attempt.trigger == "manual",
            _ => false,
        };
        let what = if attempt.is_scheduled() {
            return None;
        } else if !facts.asked(is_asked).any(|op| op.from_us <= attempt.at_us) {
            "no client has asked for it"
        } else if attempt.trigger == "redrive" && earlier.is_none_or(|earlier| earlier.due_ms != attempt.due_ms) {
            "no failed fire had this id"
        } else if earlier.is_some_and(|earlier| earlier.trigger != attempt.trigger) && attempt.trigger == "backfill" {
            "another fire had this id"
        } else {
            return None;
        };
        Some(format!("{what}: {}", describe_attempt(attempt)))
    })
}

/// More manual fires than requests for them, or fewer than were acknowledged. Not for tasks with updates, which change the ids of fires.
fn runs(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let (_, task) = facts.acked().filter(|_| !facts.is_updated())?;
    let manual = facts.replays.iter().filter(|attempt| attempt.trigger == "manual");
    let made = manual.map(|attempt| &attempt.fire_id).collect::<BTreeSet<_>>().len();
    let asked = || facts.asked(|call| matches!(call, Call::Run(_)));
    let is_reliable = !task.at_most_once && task.url.starts_with("http://ok");
    let owed = asked().filter(|op| is_reliable && op.result == CallResult::Done && !is_excused(run, facts, op.to_us));
    let wanted = owed.count()..=asked().count();
    (!wanted.contains(&made)).then(|| format!("{made} manual fires, and {wanted:?} were asked for"))
}

/// Whether the run or the task has ended before a fire had to be made that was acknowledged at this time.
fn is_excused(run: &Run<'_>, facts: &Facts<'_>, acked_us: u64) -> bool {
    let promised_us = acked_us.max(run.history.healed_us + RECOVERY_US) + LATE_US;
    promised_us > run.history.ended_us || facts.is_deleted_by(promised_us) || facts.is_stopped_by(promised_us)
}

/// Whether the schedule ran this due time during or after a backfill's request, as it does after an outage. The backfill
/// omits such a due time, so that the work is not done twice.
fn is_left_to_schedule(facts: &Facts<'_>, due_ms: u64, requested_us: u64) -> bool {
    let Some(last_attempt) = facts.attempts.iter().rposition(|attempt| attempt.due_ms == due_ms) else {
        return false;
    };

    // An attempt has no end if its node crashed. The end of a later attempt then shows that the schedule has moved on.
    let ended_us = facts.attempts[last_attempt..]
        .iter()
        .find_map(|attempt| attempt.ended_us);
    ended_us.is_none_or(|ended_us| ended_us + RECORDING_US >= requested_us)
}

/// A due time of an acknowledged backfill without an attempt. Only for targets that always answer.
fn lost(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let (_, task) = facts.acked()?;
    if facts.is_updated() || task.at_most_once || !task.url.starts_with("http://ok") {
        return None;
    }
    let schedule = task.when.schedule()?;
    let backfills = facts.ops.iter().filter(|op| op.result == CallResult::Done);
    backfills.into_iter().find_map(|op| {
        let Call::Backfill { from, to, .. } = &op.call else {
            return None;
        };
        // What comes while the request is on its way may be left out.
        let to_ms = (to * 1_000).min(wall_ms(op.from_us).saturating_sub(run.history.skew_ms_max));
        let dues = schedule.dues(from * 1_000 - 1, to_ms);
        let is_made = |due_ms: &u64| facts.replays.iter().any(|attempt| attempt.due_ms == *due_ms);
        let lost = dues
            .into_iter()
            .filter(|due_ms| *due_ms < to_ms)
            .find(|due_ms| !is_made(due_ms) && !is_left_to_schedule(facts, *due_ms, op.from_us));
        let lost = lost.filter(|_| !is_excused(run, facts, op.to_us))?;
        Some(format!(
            "{} was to be fired once more since {}",
            due(lost),
            ms(op.to_us)
        ))
    })
}
