//! I23: every due time of every task has exactly one outcome, or is still open or in the future. Their number is that of the
//! schedule.

use xcron_core::reason::Reason;
use xcron_core::task::tracking::Execution;
use xcron_core::task::{
    Life, LiveFire, MisfirePolicy, Outcome, Overlap, Phase, Task as StoredTask, TaskState, Trigger, Verdict,
};
use xcron_types::v1::ResolvedBy;

use crate::history::{Attempt, Task, Violation, When, true_us};
use crate::invariants::durable_creates::is_of;
use crate::invariants::facts::{Facts, Run, broken, due, ms};
use crate::invariants::job_flow::{has_room_from, stopped_us};
use crate::invariants::loads::Loads;
use crate::invariants::no_loss::{LATE_US, RECOVERY_US};

/// The invariant.
pub const NAME: &str = "I23 full accounting";

/// How much later a retry may begin if another attempt of its task is in flight.
const WAITS_US: u64 = 15_000_000;

/// Checks every stored task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    let loads = Loads::new(run);
    for facts in run.tasks.values() {
        let Some((spec, state)) = facts.stored else { continue };
        let url = spec.as_ref().map_or("", |spec| spec.definition.callback.url.as_str());
        // Its next due time stays the oldest that waits, until an attempt for the latest has ended.
        let is_recent = |attempt: &&Attempt| run.end_of(attempt).saturating_add(WAITS_US) > run.history.ended_us;
        // So does a missed one that is made up for, and one that a replay's job has held up.
        let waits = |overlap, policy| match overlap {
            Overlap::QueueOne => true,
            Overlap::Skip => policy == MisfirePolicy::All || was_behind_replay(state),
            Overlap::Allow => false,
        };
        let queues = (spec.as_ref()).is_some_and(|spec| waits(spec.definition.overlap, spec.definition.misfire.policy));
        let mut live = state.live.iter();
        let is_open = live.any(|live| live.fire.trigger == Trigger::Schedule);
        // A job that has timed out counts for `overlap` until it has stopped. `overdue` checks that this hold ends.
        let is_held = state.tracking.holders().next().is_some();
        let is_busy = queues && (is_open || is_held || facts.all_attempts().iter().any(is_recent));
        let wrong = sums(state)
            .or_else(|| life(state))
            .or_else(|| overdue(run, &loads, url, facts, is_busy))
            .or_else(|| given_up(run, facts, state))
            .or_else(|| content(facts, spec.as_ref(), state));
        found.extend(wrong.map(|what| broken(NAME, facts.id, format!("{what}: {state:?}"))));
    }
    found
}

fn was_behind_replay(state: &TaskState) -> bool {
    let has_held = |ended: &Outcome| {
        ended.fire.trigger.is_replay() && ended.attempts > 0 && state.next_due_ms <= Some(ended.at_ms)
    };
    state.definition_summary.has_exclusive_jobs && state.outcomes.iter().any(has_held)
}

fn sums(state: &TaskState) -> Option<String> {
    let ended = state.counts.total();
    let scheduled = state.live.iter().filter(|live| live.fire.trigger == Trigger::Schedule);
    let open = scheduled.count() as u64;
    let past = state.dues_past;
    (past != ended + open).then(|| format!("{past} dues are past, {ended} have ended and {open} are open"))
}

fn life(state: &TaskState) -> Option<String> {
    let is_owing = state.next_due_ms.is_some() || !state.live.is_empty();
    let is_kept_for_ever = state.expire_ms.is_none();
    let is_pending = state.life == Life::Pending;
    let waits_for_person = state.life == Life::Finished && !state.open_failures().is_empty();
    let is_right = is_owing == is_pending && (is_kept_for_ever == is_pending || waits_for_person);
    (!is_right).then(|| {
        format!(
            "{:?}, owing: {is_owing}, with an end: {}",
            state.life, !is_kept_for_ever
        )
    })
}

/// A fire fails only after its last attempt, or if the target asks for it. An at-most-once fire fails after the first attempt
/// that was sent, and a long job after the first that was accepted, unless its task says `rerun`.
fn given_up(run: &Run<'_>, facts: &Facts<'_>, state: &TaskState) -> Option<String> {
    let most = facts.attempts_max(run.history);
    // The next fire waits for this one, and not for long.
    let may_be_awaited = facts
        .contents()
        .iter()
        .any(|task| task.rules.overlap == Overlap::QueueOne);
    let may_be_once = facts.contents().iter().any(|task| task.at_most_once);
    let is_wrong = |outcome: &&Outcome| {
        let is_begun = may_be_once && outcome.is_sent;
        let is_failed = outcome.verdict == Verdict::Failed && outcome.reason != Reason::Http(410);
        let is_job = ["job_failed", "job_timeout", "heartbeat_lost"].contains(&&*outcome.reason.name());
        let is_begun = is_begun || is_job && facts.completion().is_some_and(|completion| !completion.may_rerun);
        // An earlier execution has done the work after all.
        let is_done = state
            .tracking
            .resolution(outcome.run())
            .is_some_and(|known| known.by == ResolvedBy::LateSuccess);
        let is_early = is_failed && !is_done && outcome.attempts < most && !is_begun && !may_be_awaited;
        is_early || outcome.attempts > most
    };
    let outcome = state.outcomes.iter().find(is_wrong)?;
    Some(format!("a fire has {most} attempts, and {outcome:?} is final"))
}

/// A fire that should have been made long ago. `is_busy`: the next fire waits for one that is
/// being attempted.
fn overdue(run: &Run<'_>, loads: &Loads<'_>, url: &str, facts: &Facts<'_>, is_busy: bool) -> Option<String> {
    let (_, state) = facts.stored?;
    let healed_us = run.history.healed_us;
    let ended_us = run.history.ended_us;
    let promised_from = |at_ms: u64| (true_us(at_ms) + LATE_US + WAITS_US).max(healed_us + RECOVERY_US + WAITS_US);
    let is_overdue = |at_ms: u64| {
        // An attempt that would start in an exclusion waits for its end.
        let end_of_exclusion = |task: &&Task| match task.when {
            When::Mixed { from, to, .. } if true_us(from * 1_000) <= promised_from(at_ms) => to * 1_000,
            _ => 0,
        };
        let held_until_ms = facts.contents().iter().map(end_of_exclusion).max();
        let promised_us = promised_from(at_ms.max(held_until_ms.unwrap_or(0)));
        // Two attempts of a task are never made at once, so it may wait for all others.
        let attempted_us = |attempt: &&Attempt| {
            run.end_of(attempt)
                .saturating_sub(attempt.decided_us.max(true_us(at_ms)))
        };
        let promised_us = promised_us + facts.all_attempts().iter().map(attempted_us).sum::<u64>();
        let promised_us = has_room_from(run, facts, promised_us, RECOVERY_US);
        let is_late = promised_us + run.history.skew_ms_max * 1_000 < ended_us;
        is_late && !loads.keep_waiting(url, true_us(at_ms), promised_us, ended_us)
    };
    // A rerun waits until the job that has timed out has stopped. If that hold has just ended, the state no longer shows it.
    let may_just_have_waited = |live: &LiveFire| {
        matches!(
            live.phase,
            Phase::Retrying {
                reason: Reason::JobTimeout,
                ..
            }
        ) && stopped_us(run, facts, live.fire.due_ms, true_us(live.at_ms())) > ended_us
    };
    // Replays wait for each other, and for every due time of the schedule.
    let live = state
        .live
        .iter()
        .filter(|live| !live.fire.trigger.is_replay() && !state.is_behind_job(live) && !may_just_have_waited(live));
    // What waits for a stopping job is not overdue, but that job's hold can be.
    let holds = state.tracking.holders().filter_map(Execution::holds_until_ms);
    let next = state.next_due_ms.map(|due_ms| due_ms + state.delay_ms);
    let next = next.filter(|_| !is_busy && !state.waits_for_job());
    let at = next.into_iter().chain(live.map(LiveFire::at_ms)).chain(holds);
    let at_ms = at.into_iter().find(|at_ms| is_overdue(*at_ms))?;
    Some(format!("{} still waits at {}", due(at_ms), ms(run.history.ended_us)))
}

/// The counts fit one of the possible contents.
fn content(facts: &Facts<'_>, spec: Option<&StoredTask>, state: &TaskState) -> Option<String> {
    if facts.is_updated() || state.is_touched {
        // The number of due times of earlier contents cannot be known from outside. A client may have moved the next one.
        return None;
    }
    let contents = facts.contents();
    let mut fits = contents
        .into_iter()
        .filter(|task| spec.is_none_or(|spec| is_of(spec, task)));
    let first = fits.next()?;
    let complaint = numbers(first, spec, state)?;
    fits.all(|task| numbers(task, spec, state).is_some())
        .then_some(complaint)
}

fn numbers(task: &Task, spec: Option<&StoredTask>, state: &TaskState) -> Option<String> {
    let known = state.dues_past + u64::from(state.next_due_ms.is_some());
    if let When::Once(second) = task.when {
        let is_its = |at_ms: u64| at_ms == second * 1_000;
        let fires = state
            .live
            .iter()
            .map(|live| live.fire)
            .chain(state.outcomes.iter().map(|outcome| outcome.fire));
        // A manual fire has the instant of its request, also when it is sent again. I30 counts those.
        let fires = fires.filter(|fire| match fire.trigger {
            Trigger::Redrive(origin) => origin.beside.is_none(),
            trigger => trigger != Trigger::Manual,
        });
        let mut dues = fires.map(|fire| fire.due_ms).chain(state.next_due_ms);
        let is_right = known == 1 && dues.all(is_its);
        return (!is_right).then(|| format!("a one-shot of {second} s has {known} dues"));
    }
    let schedule = task.when.schedule()?;
    // A finished task may have ended at any time. Only a pending task has a next due time to count up to.
    let (created_ms, next_ms) = (spec?.created_ms, state.next_due_ms?);
    let dues = schedule.dues(created_ms, next_ms);
    let is_right = dues.last() == Some(&next_ms) && dues.len() as u64 == known;
    (!is_right).then(|| {
        let (count, last) = (dues.len(), dues.last());
        format!(
            "created at {created_ms}, next {}: {known} dues are accounted for, {:?} has {count} up to {last:?}",
            due(next_ms),
            task.when
        )
    })
}
