//! Operations on the fires of a task: a claim, a report of an attempt, and a corrected due time.

use crate::apply::{Batch, Tally, View};
use crate::features::jobs::job_of_attempt;
use crate::history::ApplyRule;
use crate::op::{AttemptResult, Claim, FireRef, RecordAttempt, Reply, Reschedule, Skipped};
use crate::reason::Reason;
use crate::task::{AttemptRecord, FireKey, Life, LiveFire, Outcome, Phase, TaskState, Trigger, Verdict};
use xcron_types::id::NodeId;
use xcron_types::limits::{ATTEMPTS_KEPT, LIVE_FIRES_MAX, RESULTS_MAX};

impl<V: View> Batch<'_, V> {
    pub(crate) fn settle(&mut self, settle: &RecordAttempt) -> Result<Reply, V::Error> {
        let of = &settle.of;
        if of.generation != self.group.generation {
            return Ok(Reply::Stale);
        }
        let (node, log_index) = (self.group.leader.unwrap_or_default(), self.log_index);
        let follows_five_rules = self.follows(ApplyRule::FiveRules)?;
        let (loaded, tally) = self.load_task(of.key)?;
        let job = (loaded.state.as_ref()).and_then(|state| job_of_attempt(state, of.revision, of.fire, settle.attempt));
        if let Some(standing) = job {
            return self.settle_job(settle, standing);
        }
        let Some(state) = loaded.firing(of.revision) else {
            if let Some(state) = &mut loaded.state {
                complete_cancelled(state, settle, node, log_index);
            }
            return Ok(Reply::Repeat);
        };
        let Some(taken) = take(state, of, settle.attempt, settle.at_ms, tally) else {
            let was_asked = |outcome: &Outcome| {
                outcome.fire == of.fire
                    && (outcome.reason == Reason::Cancelled
                        || (outcome.reason == Reason::Updated && state.failures.recent().contains(outcome)))
            };
            if state.outcomes.iter().any(was_asked) {
                complete_cancelled(state, settle, node, log_index);
            }
            state.repeated += 1;
            return Ok(Reply::Repeat);
        };
        record_attempt(state, settle, node, log_index);
        let attempts = if follows_five_rules {
            note_time_held(state, &taken, settle);
            attempts_made(&taken, settle)
        } else {
            settle.attempt
        };
        if settle.result == AttemptResult::Withheld {
            state.failures.open(Outcome {
                edits: of.revision - state.tracking.id_revision(of.revision),
                ..outcome(taken.fire, settle, Verdict::Skipped)
            });
        }
        // A leader does not start such a fire. The bound must hold even if one does.
        let is_full = state.waiting() >= LIVE_FIRES_MAX && !taken.fire.trigger.is_aside();
        match verdict(settle, taken.is_claimed(), is_full) {
            Ok(verdict) => {
                let ended = Outcome {
                    attempts,
                    ..outcome(taken.fire, settle, verdict)
                };
                conclude(state, ended, tally);
            }
            Err(at_ms) => {
                let mut retrying = LiveFire { attempts, ..taken };
                retrying.phase = Phase::Retrying {
                    at_ms,
                    reason: settle.reason,
                    is_sent: settle.is_sent,
                };
                put_back(state, retrying);
            }
        }
        if settle.result.ends_task() {
            cancel_all(state, settle.at_ms, Reason::Gone, tally);
        }
        finish_if_done(state, settle.expire_ms);
        Ok(Reply::Done)
    }

    pub(crate) fn claim(&mut self, claim: &Claim) -> Result<Reply, V::Error> {
        let of = &claim.of;
        if of.generation != self.group.generation {
            return Ok(Reply::Stale);
        }
        let follows_five_rules = self.follows(ApplyRule::FiveRules)?;
        let (loaded, tally) = self.load_task(of.key)?;
        let Some(state) = loaded
            .state_at_revision(of.revision)
            .filter(|state| state.life == Life::Pending)
        else {
            return Ok(Reply::Repeat);
        };
        let phase = Phase::Claimed {
            generation: of.generation,
            at_ms: claim.at_ms,
        };
        if let Some(held) = state.claimed() {
            let by = |phase| match phase {
                Phase::Claimed { generation, .. } => Some(generation),
                Phase::Queued { .. } | Phase::Retrying { .. } | Phase::Running { .. } => None,
            };
            let is_own = held.fire == of.fire && by(held.phase) == by(phase);
            return Ok(if is_own { Reply::Existed } else { Reply::Repeat });
        }
        // A pause that came first holds it.
        if state.pause.is_some() && of.fire.trigger == Trigger::Schedule {
            return Ok(Reply::Repeat);
        }
        let Some(taken) = take(state, of, claim.attempt, claim.at_ms, tally) else {
            return Ok(Reply::Repeat);
        };
        if follows_five_rules {
            state.note_held_until(&taken, claim.at_ms);
        }
        put_back(state, LiveFire { phase, ..taken });
        Ok(Reply::Done)
    }

    /// Makes the schedule's next due time an unfinished run.
    pub(crate) fn begin_run(&mut self, of: &FireRef) -> Result<Reply, V::Error> {
        if of.generation != self.group.generation {
            return Ok(Reply::Stale);
        }
        let (loaded, tally) = self.load_task(of.key)?;
        let Some(state) = loaded.firing(of.revision) else {
            return Ok(Reply::Repeat);
        };
        let Some(taken) = take(state, of, 1, of.fire.due_ms, tally) else {
            return Ok(Reply::Repeat);
        };
        put_back(state, taken);
        Ok(Reply::Done)
    }

    pub(crate) fn reschedule(&mut self, moved: &Reschedule) -> Result<Reply, V::Error> {
        if moved.generation != self.group.generation {
            return Ok(Reply::Stale);
        }
        let (loaded, tally) = self.load_task(moved.key)?;
        let found = loaded.state_at_revision(moved.revision).filter(|state| {
            state.life == Life::Pending && state.claimed().is_none() && state.next_due_ms == Some(moved.expected_ms)
        });
        let Some(state) = found else {
            return Ok(Reply::Changed);
        };
        state.next_due_ms = Some(moved.next_due_ms);
        tally.rescheduled += 1;
        Ok(Reply::Done)
    }
}

/// Keeps the time for which `run` has been held, or is postponed by `settle`, out of its plan.
fn note_time_held(state: &mut TaskState, run: &LiveFire, settle: &RecordAttempt) {
    match (settle.took_ms, settle.result) {
        (Some(took_ms), _) => state.note_held_until(run, settle.at_ms.saturating_sub(took_ms)),
        (None, AttemptResult::Retry { at_ms }) => state.note_held_until(run, at_ms),
        (None, _) => {}
    }
}

/// The number of attempts of `run` after `settle`. A record that only postpones or ends the run adds none.
fn attempts_made(run: &LiveFire, settle: &RecordAttempt) -> u16 {
    // After a claim or a restore, a request may have been sent without a record of its duration.
    let may_be_sent = settle.took_ms.is_some() || run.is_claimed() || settle.reason == Reason::Unknown;
    if may_be_sent { settle.attempt } else { run.attempts }
}

/// Adds the attempt to the history, if one was made.
fn record_attempt(state: &mut TaskState, settle: &RecordAttempt, node: NodeId, log_index: u64) {
    let Some(took_ms) = settle.took_ms else { return };
    state.attempts.push(AttemptRecord {
        fire: settle.of.fire,
        number: settle.attempt,
        at_ms: settle.at_ms,
        took_ms,
        node,
        log_index,
        generation: settle.of.generation,
        reason: settle.reason,
        is_sent: settle.is_sent,
    });
    if state.attempts.len() > ATTEMPTS_KEPT {
        state.attempts.remove(0);
    }
}

/// Adds the attempt to a fire that was cancelled while the attempt was being made. Its outcome stays "cancelled", but it must not say
/// that no request was sent.
fn complete_cancelled(state: &mut TaskState, settle: &RecordAttempt, node: NodeId, log_index: u64) {
    let is_of = |outcome: &&mut Outcome| {
        outcome.fire == settle.of.fire
            && outcome.revision == settle.of.revision
            && outcome.verdict == Verdict::Cancelled
    };
    let Some(outcome) = state.outcomes.iter_mut().find(is_of) else {
        return;
    };
    outcome.attempts = outcome.attempts.max(settle.attempt);
    outcome.is_sent |= settle.is_sent;
    record_new_attempt(state, settle, (node, log_index));
}

/// Adds the attempt to the history, unless it is there. Returns whether it has added one.
pub(crate) fn record_new_attempt(
    state: &mut TaskState,
    settle: &RecordAttempt,
    (node, log_index): (NodeId, u64),
) -> bool {
    let is_known = |known: &AttemptRecord| known.fire == settle.of.fire && known.number == settle.attempt;
    let is_new = settle.took_ms.is_some() && !state.attempts.iter().any(is_known);
    if is_new {
        record_attempt(state, settle, node, log_index);
    }
    is_new
}

/// The final verdict after an attempt, or the time of the next attempt as the error.
fn verdict(settle: &RecordAttempt, is_claimed: bool, is_full: bool) -> Result<Verdict, u64> {
    match settle.result {
        // The request of a claimed fire is sent once at most, even if its leader asks for a retry. Old logs have
        // retries after an unknown result.
        AttemptResult::Retry { .. } if is_claimed && settle.is_sent && settle.reason != Reason::Unknown => {
            Ok(Verdict::Failed)
        }
        AttemptResult::Retry { .. } if is_full => Ok(Verdict::Failed),
        AttemptResult::Retry { at_ms } => Err(at_ms),
        AttemptResult::Delivered | AttemptResult::DeliveredLast => Ok(Verdict::Delivered),
        AttemptResult::Failed | AttemptResult::Stop => Ok(Verdict::Failed),
        AttemptResult::Unknown | AttemptResult::Withheld | AttemptResult::Skipped => Ok(Verdict::Skipped),
    }
}

/// Removes the reported fire from the state: a live fire, or the next due time, after which the schedule advances. `None` if the
/// fire has its final outcome already, or if this attempt or a later one was reported before.
pub(crate) fn take(
    state: &mut TaskState,
    of: &FireRef,
    attempt: u16,
    at_ms: u64,
    tally: &mut Tally,
) -> Option<LiveFire> {
    if let Some(at) = state.live.iter().position(|live| live.fire == of.fire) {
        let is_next = attempt > state.live[at].attempts;
        if is_next {
            state.pin_template_inputs(of.fire, of.revision);
        }
        return is_next.then(|| state.live.remove(at));
    }
    if of.fire.trigger != Trigger::Schedule || state.next_due_ms != Some(of.expected_ms) {
        return None;
    }
    let shared = state
        .tracking
        .due_time_kept_by_edit
        .filter(|shared| of.revision < shared.revision);
    let next_due_ms = shared.map_or(of.next_due_ms, |shared| shared.following_ms);
    if shared.is_some() && next_due_ms.is_some_and(|next_ms| next_ms <= of.fire.due_ms) {
        return None;
    }
    let Skipped {
        misfires,
        overlaps,
        overlaps_from_ms,
    } = of.skipped;
    skip(state, of.expected_ms, misfires, Reason::Misfire, at_ms, tally);
    skip(state, overlaps_from_ms, overlaps, Reason::Overlap, at_ms, tally);
    state.dues_past += 1;
    state.begun += u64::from(attempt > 0);
    state.next_due_ms = next_due_ms;
    // A run from before a change of the calendar may have begun under the old one, and so may its next due time.
    state.calendar_ms = state.calendar_ms.min(of.fire.due_ms.saturating_sub(1));
    state.pin_template_inputs(of.fire, of.revision);
    state.forget_move();
    Some(LiveFire {
        fire: of.fire,
        run: state.dues_past,
        attempts: 0,
        phase: Phase::Queued { at_ms: of.fire.due_ms },
    })
}

/// Inserts a live fire. The list stays sorted.
pub(crate) fn put_back(state: &mut TaskState, live: LiveFire) {
    let at = state.live.partition_point(|other| other.fire < live.fire);
    state.live.insert(at, live);
}

/// Records `count` due times of the schedule, from `from_ms` on, as skipped.
pub(crate) fn skip(state: &mut TaskState, from_ms: u64, count: u64, reason: Reason, at_ms: u64, tally: &mut Tally) {
    if count == 0 {
        return;
    }
    state.dues_past += count;
    let skipped = Outcome {
        fire: FireKey::scheduled(from_ms),
        revision: state.revision,
        count,
        attempts: 0,
        verdict: Verdict::Skipped,
        reason,
        is_sent: false,
        at_ms,
        edits: 0,
        has_reported_doubt: false,
    };
    conclude(state, skipped, tally);
}

fn outcome(fire: FireKey, settle: &RecordAttempt, verdict: Verdict) -> Outcome {
    Outcome {
        fire,
        revision: settle.of.revision,
        count: 1,
        attempts: settle.attempt,
        verdict,
        reason: settle.reason,
        is_sent: settle.is_sent,
        at_ms: settle.at_ms,
        edits: 0,
        has_reported_doubt: false,
    }
}

/// Counts a final outcome and adds it to the state. `archive.rs` moves old ones into the history.
pub(crate) fn conclude(state: &mut TaskState, mut outcome: Outcome, tally: &mut Tally) {
    outcome.edits = outcome.revision - state.tracking.id_revision(outcome.revision);
    let FireKey { trigger, number, .. } = outcome.fire;
    if trigger.is_scheduled() {
        *state.counts.of(outcome.verdict) += outcome.count;
    }
    tally.count(&outcome);
    if state.definition_summary.is_template {
        state.templated.note_success(outcome.success_ms());
    }
    if trigger == Trigger::Result {
        state.results.retain(|(result, _)| *result != number);
    } else {
        queue_result(state, outcome);
        if outcome.verdict == Verdict::Failed {
            state.failures.open(outcome);
        }
    }
    state.outcomes.push(outcome);
}

/// Queues the call that tells the client of this outcome, if the task asks for it.
fn queue_result(state: &mut TaskState, outcome: Outcome) {
    let is_told = (state.definition_summary.on_result).is_some_and(|call| call.when.includes(outcome.verdict));
    if !is_told || outcome.reason == Reason::NothingDue || state.results.len() >= RESULTS_MAX {
        return;
    }
    let number = state.next_number();
    state.results.push((number, outcome));
    let result = LiveFire {
        fire: FireKey {
            due_ms: outcome.at_ms,
            trigger: Trigger::Result,
            number,
        },
        run: 0,
        attempts: 0,
        phase: Phase::Queued { at_ms: outcome.at_ms },
    };
    put_back(state, result);
}

/// Cancels every live fire and the next due time.
pub(crate) fn cancel_all(state: &mut TaskState, at_ms: u64, reason: Reason, tally: &mut Tally) {
    // A response is about one period. If it ended the task, the later ones would be dropped.
    if reason == Reason::Gone && state.ledger.is_some() {
        return;
    }
    let next = state.next_due_ms.take().map(FireKey::scheduled);
    state.dues_past += u64::from(next.is_some());
    state.definition_summary.stays_pending &= reason != Reason::Gone;
    // The target ends the task, but the client is still told of it.
    let is_kept = |live: &LiveFire| match live.fire.trigger {
        Trigger::Result => reason == Reason::Gone,
        Trigger::Period(_) => reason == Reason::Updated,
        _ => false,
    };
    cancel(state, is_kept, next, (at_ms, reason), tally);
}

/// The same because the target has asked for it, except for the fire whose job it has accepted.
pub(crate) fn end_task(state: &mut TaskState, accepted: FireKey, at_ms: u64, tally: &mut Tally) {
    let place = state
        .live
        .iter()
        .position(|live| live.fire == accepted && live.is_running());
    let kept = place.map(|place| state.live.remove(place));
    cancel_all(state, at_ms, Reason::Gone, tally);
    if let Some(kept) = kept {
        put_back(state, kept);
    }
}

/// Cancels the calls to `on_result`.
pub(crate) fn cancel_results(state: &mut TaskState, at_ms: u64, reason: Reason, tally: &mut Tally) {
    let is_kept = |live: &LiveFire| live.fire.trigger != Trigger::Result;
    cancel(state, is_kept, None, (at_ms, reason), tally);
}

/// Cancels the live fires that are not kept, and `next`.
pub(crate) fn cancel(
    state: &mut TaskState,
    is_kept: impl FnMut(&LiveFire) -> bool,
    next: Option<FireKey>,
    (at_ms, reason): (u64, Reason),
    tally: &mut Tally,
) {
    let (kept, live): (Vec<_>, Vec<_>) = std::mem::take(&mut state.live).into_iter().partition(is_kept);
    state.live = kept;
    let live = live.into_iter().map(|live| {
        // The attempt of a claimed fire may have been made.
        let attempts = live.attempts.saturating_add(u16::from(live.is_claimed()));
        (live.fire, attempts, live.is_sent())
    });
    for (fire, attempts, is_sent) in live.chain(next.map(|fire| (fire, 0, false))) {
        let job = state.end_job(fire, attempts, reason);
        let cancelled = Outcome {
            fire,
            revision: job.map_or(state.revision, |job| job.revision),
            count: 1,
            attempts,
            verdict: Verdict::Cancelled,
            reason,
            is_sent,
            at_ms,
            edits: 0,
            has_reported_doubt: false,
        };
        conclude(state, cancelled, tally);
    }
}

/// Marks the task as finished if nothing is due any more.
pub(crate) fn finish_if_done(state: &mut TaskState, expire_ms: u64) {
    if state.next_due_ms.is_none()
        && state.live.is_empty()
        && !state.definition_summary.stays_pending
        && !state.ledger_has_work()
    {
        state.life = Life::Finished;
        // Its children may still ask for its periods.
        state.expire_ms =
            Some(expire_ms.saturating_add(state.ledger.as_ref().map_or(0, |_| xcron_types::limits::LEDGER_KEPT_MS)));
        state.pause = None;
    }
}
