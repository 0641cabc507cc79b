//! I1: a task with an acknowledged create fires at each due time, unless it was deleted before. If a periodic task could not
//! fire at several due times, it fires for the latest of them.

use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, MisfirePolicy, Outcome, Overlap};
use xcron_types::limits::{CLOCK_OFFSET_MS_MAX, LIVE_FIRES_MAX};

use crate::history::{Answered, Attempt, Call, Rules, Task, Violation, When, true_us};
use crate::invariants::facts::{Facts, Run, broken, due, is_heard_2xx, ms, wall_ms};
use crate::invariants::job_flow::{has_room_from, stopped_us};
use crate::invariants::loads::Loads;

/// The invariant.
pub const NAME: &str = "I1 no loss";

/// How late a fire may be without faults.
pub const LATE_US: u64 = 2_000_000;
/// Time after the last fault until all missed fires are made.
pub const RECOVERY_US: u64 = 10_000_000;
/// Time to connect, in which an attempt is not visible: the product's `fire.connect_timeout_ms`.
const CONNECTS_US: u64 = 5_000_000;
/// How long after a fault it may still affect a fire.
const NEAR_US: u64 = 5_000_000;
/// Time from the end of an attempt until the task's next one, if that has waited for it.
const TURN_US: u64 = 500_000;
/// How long a transfer of leadership pauses its group: the product's `placement::PAUSE_MAX`, and an election.
const TRANSFER_US: u64 = 1_300_000;

/// Checks every task with an acknowledged create.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let loads = Loads::new(run);
    let mut found = Vec::new();
    for facts in run.tasks.values() {
        found.extend(lost(run, facts, &loads).map(|what| broken(NAME, facts.id, what)));
    }
    found
}

/// The first due time without a fire.
fn lost(run: &Run<'_>, facts: &Facts<'_>, loads: &Loads<'_>) -> Option<String> {
    let (create, task) = facts.certain()?;
    let schedule = task.when.schedule()?;
    // The node may have a fast clock, and may have accepted the task just before its answer.
    let accepted_ms = wall_ms(create.to_us) + 1 + run.history.skew_ms_max;
    let dues = schedule.dues(accepted_ms, wall_ms(run.history.ended_us));
    // Each skip that a client has asked for may have taken one due time.
    let skips: Vec<u64> = facts
        .asked(|call| matches!(call, Call::SkipNext(_)))
        .map(|op| op.from_us)
        .collect();
    let mut skipped = 0;
    dues.iter().enumerate().find_map(|(place, due_ms)| {
        let due_ms = *due_ms;
        let due_us = true_us(due_ms);
        let start_us = due_us + task.rules.jitter_secs * 1_000_000;
        let promised_us = promise(run, facts, create.to_us, start_us);
        let held_us = replayed_job_end_us(run, facts, task, due_us, promised_us);
        let promised_us = held_us.map_or(promised_us, |end_us| {
            promise(run, facts, create.to_us, end_us.max(start_us))
        });
        // An attempt that was on its way when only the content was updated counts.
        let is_of_old = |attempt: &Attempt| {
            let contents = facts.contents_of(attempt);
            attempt.at_us <= create.to_us && contents.iter().any(|content| content.has_schedule_of(task))
        };
        let attempts = facts.attempts.iter().copied();
        let mut attempts = attempts.filter(|attempt| attempt.body == task.body || is_of_old(attempt));
        let is_made = |attempt: &&Attempt| {
            let is_in_time = attempt.decided_us <= promised_us;
            attempt.due_ms == due_ms
                && (is_in_time || loads.keep_busy(&task.url, due_us, promised_us, attempt.decided_us))
        };
        // A later fire of a periodic task replaces those that were missed, or waited for a busy target until it was due.
        let next_us = dues.get(place + 1).map(|next_ms| true_us(*next_ms));
        let may_wait = |next_us| loads.keep_waiting(&task.url, due_us, next_us, run.history.ended_us);
        let is_missed = is_recorded_as_missed(facts, due_ms);
        let is_replaced = due_us < run.history.healed_us + RECOVERY_US || !is_missed && next_us.is_some_and(may_wait);
        let may_skip = !matches!(task.when, When::Once(_)) && is_replaced;
        let is_skipped = |attempt: &&Attempt| may_skip && attempt.due_ms > due_ms && attempt.decided_us <= promised_us;
        let is_excused = promised_us + CONNECTS_US > run.history.ended_us
            || facts.is_deleted_by(promised_us)
            || facts.is_stopped_by(promised_us)
            || held_us.is_some()
                && (task.rules.overlap == Overlap::Skip || next_us.is_some_and(|us| us <= promised_us))
            // It may have been claimed under an earlier content.
|| facts.contents().iter().any(|task| may_be_unknown(run, task, due_us, promised_us))
            || may_be_passed_over(run, facts, task, due_ms, promised_us)
            || is_attempted_through(run, facts, due_ms, dues.get(place + 1).copied())
            || loads.keep_waiting(&task.url, due_us, promised_us, run.history.ended_us);
        if is_excused || attempts.any(|attempt| is_made(&attempt) || is_skipped(&attempt)) {
            return None;
        }
        let until_us = due_us + run.history.skew_ms_max * 1_000;
        if skipped < skips.iter().filter(|asked_us| **asked_us < until_us).count() {
            skipped += 1;
            return None;
        }
        let first = facts.attempts.iter().find(|attempt| attempt.due_ms == due_ms);
        let came = first.map_or("it never did".to_owned(), |attempt| {
            format!("it began at {}", ms(attempt.at_us))
        });
        Some(format!(
            "{} of a task acknowledged by node {} at {}: an attempt was to begin by {}, and {came}",
            due(due_ms),
            create.node,
            ms(create.to_us),
            ms(promised_us)
        ))
    })
}

/// Whether the task says that no node could fire this due time.
fn is_recorded_as_missed(facts: &Facts<'_>, due_ms: u64) -> bool {
    let is_its = |outcome: &Outcome| outcome.fire.due_ms == due_ms && outcome.reason == Reason::Misfire;
    facts.stored.is_some_and(|(_, state)| state.outcomes.iter().any(is_its))
}

/// Attempts of earlier due times were on their way until the next one, one right after the other: only that one is fired then.
fn is_attempted_through(run: &Run<'_>, facts: &Facts<'_>, due_ms: u64, next_ms: Option<u64>) -> bool {
    let attempts = facts.all_attempts();
    let mut busy_until_us = 0_u64;
    for attempt in attempts.iter().filter(|attempt| attempt.due_ms < due_ms) {
        if attempt.decided_us <= busy_until_us.max(true_us(due_ms) + LATE_US) {
            busy_until_us = busy_until_us.max(next_turn_us(run, attempt));
        }
    }
    next_ms.is_some_and(|next_ms| busy_until_us >= true_us(next_ms))
}

/// The time by which an attempt must begin that has waited for `previous`. A transfer of leadership that pauses the
/// group in between extends the time, but never beyond the lateness that any fire is allowed.
fn next_turn_us(run: &Run<'_>, previous: &Attempt) -> u64 {
    let ended_us = run.end_of(previous);
    let mut turn_us = ended_us.saturating_add(TURN_US);

    for &(group, paused_us) in &run.history.transfer_pauses {
        if group == previous.group && paused_us <= turn_us {
            turn_us = turn_us.max(paused_us + TRANSFER_US + TURN_US);
        }
    }
    turn_us.min(ended_us.saturating_add(LATE_US))
}

/// By its rules, a due time may be skipped or wait: no node could fire, or an earlier fire has no outcome yet.
fn may_be_passed_over(run: &Run<'_>, facts: &Facts<'_>, task: &Task, due_ms: u64, promised_us: u64) -> bool {
    let Rules { overlap, misfire, .. } = task.rules;
    if misfire == MisfirePolicy::Skip && !run.is_fault_free(true_us(due_ms).saturating_sub(NEAR_US), promised_us) {
        return true;
    }
    // A run that a fault or its jitter delays waits for the end of an exclusion.
    if let When::Mixed { from, to, .. } = task.when
        && due_ms < to * 1_000
        && (task.rules.jitter_secs > 0 || !run.is_fault_free(true_us(due_ms).saturating_sub(NEAR_US), promised_us))
        && true_us(from * 1_000) <= promised_us
    {
        return true;
    }
    let due_us = true_us(due_ms);
    let fires = facts.fires();
    let earlier = fires.iter().filter(|((earlier_ms, _), _)| *earlier_ms < due_ms);
    let is_open = |attempts: &[&Attempt]| {
        let has_ended = |attempt: &&&Attempt| {
            is_heard_2xx(attempt)
                || attempt.answered == Answered::Status(410)
                || attempt.attempt >= facts.attempts_max(run.history)
        };
        let ended = attempts.iter().find(has_ended);
        let until_us = match facts.completion() {
            // I34 checks that it comes in time.
            Some(_) => job_end_us(run, facts, attempts[0].due_ms),
            None => ended.map(|last| run.end_of(last)),
        };
        let until_us = until_us.map_or(u64::MAX, |end_us| end_us.saturating_add(LATE_US));
        attempts[0].at_us <= promised_us && until_us >= due_us
    };
    let open = earlier.filter(|(_, attempts)| is_open(attempts)).count();
    open >= if overlap == Overlap::Allow { LIVE_FIRES_MAX } else { 1 }
}

/// The end of a job that a redrive or a backfill has started, if it counts for `overlap` at this due time.
fn replayed_job_end_us(run: &Run<'_>, facts: &Facts<'_>, task: &Task, due_us: u64, promised_us: u64) -> Option<u64> {
    task.rules.completion.filter(|_| task.rules.overlap != Overlap::Allow)?;
    let end_us = |attempt: &&Attempt| {
        let is_accepted = attempt.answered == Answered::Accepted || facts.reports_of(attempt).next().is_some();
        let is_its = |outcome: &&&Outcome| {
            (outcome.fire.due_ms, outcome.fire.trigger.name()) == (attempt.due_ms, attempt.trigger)
        };
        let ends = facts.outcomes.iter().filter(is_its);
        let mut ends = ends.map(|outcome| held_until_us(run, facts, outcome));
        // I34 checks that an outcome comes in time. Without one, the job outlasts the run.
        let end_us = ends
            .find(|end_us| *end_us >= attempt.at_us)
            .unwrap_or(run.history.ended_us);
        (is_accepted && attempt.at_us <= promised_us && end_us >= due_us).then_some(end_us)
    };
    facts.replays.iter().filter_map(end_us).max()
}

/// The latest time at which the job of this due time counts for `overlap`.
fn job_end_us(run: &Run<'_>, facts: &Facts<'_>, due_ms: u64) -> Option<u64> {
    let mut outcomes = facts.outcomes.iter();
    let outcome = outcomes.find(|outcome| outcome.fire == FireKey::scheduled(due_ms))?;
    Some(held_until_us(run, facts, outcome))
}

/// The time of a job's outcome, or later if xcron may have stopped waiting for an execution that went on.
fn held_until_us(run: &Run<'_>, facts: &Facts<'_>, outcome: &Outcome) -> u64 {
    let ended_us = true_us(outcome.at_ms) + run.clock_error_us();
    let has_ended = outcome.attempts <= 1
        && matches!(
            outcome.reason,
            Reason::JobSucceeded | Reason::JobFailed | Reason::Http(_)
        );
    if has_ended {
        ended_us
    } else {
        stopped_us(run, facts, outcome.fire.due_ms, ended_us)
    }
}

/// With a fault nearby, an at-most-once fire may be skipped although no target has received it.
fn may_be_unknown(run: &Run<'_>, task: &Task, due_us: u64, promised_us: u64) -> bool {
    task.at_most_once && !run.is_fault_free(due_us.saturating_sub(NEAR_US), promised_us)
}

/// The time by which the attempt for a due time must begin.
fn promise(run: &Run<'_>, facts: &Facts<'_>, acked_us: u64, due_us: u64) -> u64 {
    // A node with a larger clock offset does not lead.
    let skew_us = run.history.skew_ms_max.min(2 * CLOCK_OFFSET_MS_MAX) * 1_000;
    let healed_us = run.history.healed_us;
    let recovered_us = if healed_us > 0 { healed_us + RECOVERY_US } else { 0 };
    let mut promised_us = (due_us.max(acked_us) + LATE_US + skew_us).max(recovered_us);
    // Attempts of one task do not overlap, so an attempt that connects or is in flight delays the next one.
    for attempt in facts.all_attempts() {
        if attempt.decided_us <= promised_us && run.end_of(attempt) > due_us && true_us(attempt.due_ms) < due_us {
            promised_us = promised_us.max(run.end_of(attempt).saturating_add(LATE_US));
        }
    }
    // One that had connected while a transfer of leadership was tried must connect again.
    for (task, at_us) in &run.history.withdrawn {
        if task == facts.id && (due_us..=promised_us + CONNECTS_US).contains(at_us) {
            promised_us = promised_us.max(at_us + CONNECTS_US + LATE_US);
        }
    }
    has_room_from(run, facts, promised_us, RECOVERY_US)
}
