//! Converts the records of format 1 to the current format. Each conversion is a pure function of one record, so all
//! nodes get the same bytes.

use bytes::Bytes;

use crate::format1::records as old;
use crate::raft::records::{AppliedPosition, Configuration, LogId, Vote};
use xcron_core::reason::{NoAnswer, Reason};
use xcron_core::stored;
use xcron_core::target::{Target, target_of};
use xcron_core::task::{
    Bounds, Callback, Definition, Delivery, FailureStore, FireKey, GONE, HistoryLimit, Life, LiveFire, Misfire,
    Outcome, Overlap, Phase, Schedule, Task, TaskState, Verdict,
};

/// Placeholder reason, because format 1 does not record why an attempt got no response or why a run is retried.
const NOT_RECORDED: Reason = Reason::None(NoAnswer::Other);

/// The encoded rows of a task.
#[derive(Debug)]
pub(super) struct NewRows {
    pub task: Option<Bytes>,
    pub state: Bytes,
}

/// Converts a task's definition (`spec`) and state from format 1 to the current format, and encodes them.
pub(super) fn rows(rows: &old::Rows) -> NewRows {
    let spec = rows.spec.as_ref();
    let task = spec.map(|spec| stored::encode_task(&definition(spec)));

    let target = spec.map_or_else(Target::default, |spec| target_of(&spec.url));
    let state = task_state(&rows.state, target, task.as_deref());

    NewRows {
        task: task.map(Bytes::from),
        state: stored::encode_state(&state).into(),
    }
}

/// Converts a task's state. `encoded_task` is its converted definition, which is `None` for a deleted task.
/// `callback_target` identifies the host to which its callbacks go.
fn task_state(old: &old::State, callback_target: Target, encoded_task: Option<&[u8]>) -> TaskState {
    let unfinished_runs = live_runs(old);
    let outcomes = outcomes(old);
    let fields_copied_from_definition = encoded_task.map_or_default(stored::definition_summary_of);
    // Format 1 does not count the runs that have begun, so derive their number.
    let begun_runs = old.counts.delivered + old.counts.failed + unfinished_runs.len() as u64;

    // Fields that format 1 lacks get the values of a new task. `old.next_due_ms` overrides the placeholder.
    let placeholder_due_ms = 0;
    let defaults = TaskState::new(placeholder_due_ms, callback_target);

    TaskState {
        // These values are unchanged. `life` is the task's stage, such as pending or finished.
        revision: old.revision,
        life: old.life,
        next_due_ms: old.next_due_ms,
        expire_ms: old.expire_ms,
        counts: old.counts,
        // These two are only renamed.
        dues_past: old.due_times_passed,
        repeated: old.duplicate_reports,

        // These are derived above.
        begun: begun_runs,
        definition_summary: fields_copied_from_definition,
        failures: FailureStore::of_recent(retryable_failures(old, &outcomes)),
        live: unfinished_runs,
        outcomes,
        ..defaults
    }
}

/// Returns the failed runs among a task's `outcomes`. Returns none for a deleted task, whose runs cannot be retried.
fn retryable_failures(state: &old::State, outcomes: &[Outcome]) -> Vec<Outcome> {
    if state.life == Life::Deleted {
        return Vec::new();
    }
    outcomes
        .iter()
        .filter(|outcome| outcome.verdict == Verdict::Failed)
        .copied()
        .collect()
}

/// Converts a task's definition. Options that format 1 lacks get the values that keep the task's behaviour.
fn definition(spec: &old::Spec) -> Task {
    let definition = Definition {
        // `outset` is the initial state that a request may give to a new task. It is never stored.
        outset: None,
        period: None,
        overdue_after_ms: None,
        unexpected_api: None,
        owner: None,
        schedule: match spec.schedule.clone() {
            old::Schedule::Once { at_ms } => Schedule::Once { at_ms },
            old::Schedule::Cron { expression, timezone } => Schedule::Cron { expression, timezone },
        },
        callback: Callback {
            url: spec.url.clone(),
            body: spec.body.to_vec(),
            ..Callback::default()
        },
        delivery: if spec.is_at_most_once {
            Delivery::AtMostOnce
        } else {
            Delivery::AtLeastOnce
        },
        overlap: Overlap::Allow,
        misfire: Misfire::default(),
        bounds: Bounds::default(),
        history: HistoryLimit::default(),
        name: String::new(),
        labels: Vec::new(),
        flow: None,
        retry: None,
        retention_ms: None,
    };

    Task {
        id: spec.id.clone(),
        definition,
        created_ms: spec.created_ms,
        revision: spec.revision,
    }
}

/// Merges a task's retrying runs and its claimed run into one list, ordered by due time.
///
/// A claimed run is an at-most-once run that was logged before its only attempt, and has no result yet. In a
/// `LiveFire`, `fire` identifies the run, and `run` is its number.
fn live_runs(state: &old::State) -> Vec<LiveFire> {
    let retries = state.retrying.iter().map(|retry| LiveFire {
        fire: FireKey::scheduled(retry.due_ms),
        run: retry.run_number,
        attempts: retry.attempts,
        phase: Phase::Retrying {
            at_ms: retry.retry_ms,
            reason: NOT_RECORDED,
            // Assume that the failed attempt may have reached the receiver.
            is_sent: true,
        },
    });

    let claimed = state.claim.map(|claim| LiveFire {
        fire: FireKey::scheduled(claim.due_ms),
        run: claim.run_number,
        // This count does not include the claimed attempt.
        attempts: 0,
        phase: Phase::Claimed {
            generation: claim.generation,
            at_ms: claim.at_ms,
        },
    });

    let mut live: Vec<_> = retries.chain(claimed).collect();
    live.sort_by_key(|live| live.fire);
    live
}

/// Converts the outcomes of a task's runs, oldest first. Infers the task's revision for each, which format 1 does not
/// record.
///
/// Outcomes with the same timestamp come from one operation, such as an attempt's report or an update of the task. This
/// walks back in time through those operations. It starts at the current revision, and subtracts 1 at each update,
/// down to the first revision, which is 1.
fn outcomes(state: &old::State) -> Vec<Outcome> {
    let mut revision = state.revision;
    let mut outcomes = Vec::new();

    for operation in operations_newest_first(state) {
        // An update's own outcomes are the runs that it cancelled, which belong to the revision before it. For example,
        // an update from revision 2 to 3 cancels runs of revision 2.
        if operation.is_update() {
            revision = revision.saturating_sub(1).max(1);
        }

        let converted = operation
            .outcomes
            .iter()
            .map(|old| outcome(old, revision, operation.cancelled_by));
        // Insert at the front, because these are older than all outcomes so far.
        outcomes.splice(0..0, converted);
    }
    outcomes
}

/// A past operation on a task, as far as it can be inferred from the outcomes that it has recorded.
struct PastOperation<'a> {
    outcomes: &'a [old::Outcome],
    /// Why the operation has cancelled runs, if it has.
    cancelled_by: Reason,
}

impl PastOperation<'_> {
    /// Whether the operation has updated the task, which shows in the runs that it has cancelled. An update of a
    /// finished task cancels nothing, and so goes unnoticed.
    fn is_update(&self) -> bool {
        let has_cancelled_runs = self.outcomes.iter().any(|old| old.verdict == old::Verdict::Cancelled);
        has_cancelled_runs && self.cancelled_by == Reason::Updated
    }
}

/// Groups a task's outcomes by the operation that has recorded them. Outcomes of one operation share a timestamp.
fn operations_newest_first(state: &old::State) -> impl Iterator<Item = PastOperation<'_>> {
    let newest_first = state.outcomes.chunk_by(|one, next| one.at_ms == next.at_ms).rev();
    newest_first.enumerate().map(move |(index, outcomes)| {
        let is_newest = index == 0;
        let cancelled_by = cancellation_reason(state, outcomes, is_newest);
        PastOperation { outcomes, cancelled_by }
    })
}

/// Converts one outcome. `cancelled_by` is used as its reason if the run was cancelled.
fn outcome(old: &old::Outcome, revision: u32, cancelled_by: Reason) -> Outcome {
    Outcome {
        fire: FireKey::scheduled(old.due_ms),
        revision,
        count: old.count,
        attempts: old.attempts,
        verdict: old.verdict.to_current_format(),
        reason: reason_of(old, cancelled_by),
        is_sent: old.attempts > 0,
        at_ms: old.at_ms,
        edits: 0,
        has_reported_doubt: false,
    }
}

/// Infers why an operation has cancelled runs, if it has. `outcomes` are those that the operation has recorded, and
/// `is_newest` says whether they are the task's latest.
fn cancellation_reason(state: &old::State, outcomes: &[old::Outcome], is_newest: bool) -> Reason {
    if outcomes.iter().any(|outcome| outcome.status == GONE) {
        // The receiver has responded with HTTP 410, which stops the task.
        Reason::Gone
    } else if state.life == Life::Deleted && is_newest {
        // No outcome can follow a delete, so only the newest ones can come from it.
        Reason::Deleted
    } else {
        Reason::Updated
    }
}

fn reason_of(outcome: &old::Outcome, cancelled_by: Reason) -> Reason {
    match (outcome.verdict, outcome.status) {
        (old::Verdict::Cancelled, _) => cancelled_by,
        (old::Verdict::SkippedMisfire, _) => Reason::Misfire,
        (old::Verdict::SkippedUnknown, _) => Reason::Unknown,
        (_, 0) => NOT_RECORDED,
        (_, GONE) => Reason::Gone,
        (_, status) => Reason::Http(status),
    }
}

/// Returns the Raft term that the current format uses for a format 1 leader. Format 1 allowed several leaders per term
/// and the current format does not, so each leader gets a separate term. Their order is preserved: the high bits come
/// from the old term, and the low bits are the upper half of the random node id.
fn term(leader: old::Leader) -> u64 {
    (leader.term + 1) << 32 | leader.node >> 32
}

/// Converts the id of a log entry. Indexes start at 0 in format 1, and at 1 in the current format.
pub(super) fn log_id(id: old::LogId) -> LogId {
    LogId {
        term: term(id.leader),
        index: id.index + 1,
    }
}

pub(super) fn vote(vote: old::Vote) -> Vote {
    Vote {
        term: term(vote.leader),
        candidate: vote.leader.node,
    }
}

pub(super) fn members(members: &old::Membership) -> Configuration {
    let mut sets = members.voters.iter().rev().cloned();
    let voters = sets.next().unwrap_or_default();
    Configuration {
        outgoing: sets.next().unwrap_or_default(),
        learners: &members.nodes - &voters,
        voters,
    }
}

pub(super) fn position(position: &old::Position) -> AppliedPosition {
    AppliedPosition {
        applied: position.applied.map_or_default(log_id),
        members_index: position.members_id.map_or(0, |id| log_id(id).index),
        members: members(&position.members),
    }
}
