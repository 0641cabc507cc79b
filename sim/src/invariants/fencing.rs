//! I14: the state machine itself rejects reports of an earlier leadership, and repeated reports of one attempt. It does not
//! rely on its callers.
//!
//! Such messages are rare. So they are replayed here on each final state, and the result is dropped.

use std::convert::Infallible;

use xcron_core::apply::{Batch, GroupState, View};
use xcron_core::op::job::{JobOp, OverdueJob};
use xcron_core::op::{AttemptResult, Claim, FireRef, Op, RecordAttempt, Reply, Skipped};
use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, Life, Task, TaskState};
use xcron_types::id::TaskKey;

use crate::history::Violation;
use crate::invariants::facts::Run;
use crate::invariants::view::GroupView;

/// The invariant.
pub const NAME: &str = "I14 fencing";

/// The operations that report an attempt.
const REPORTS: [fn(RecordAttempt) -> Op<'static>; 2] = [Op::RecordAttempt, |settle| Op::Attempted(settle, None)];

/// A store with one task only.
struct One<'a>(&'a TaskState);

impl View for One<'_> {
    type Error = Infallible;

    fn state(&self, _: TaskKey) -> Result<Option<TaskState>, Infallible> {
        Ok(Some(self.0.clone()))
    }

    fn task(&self, _: TaskKey) -> Result<Option<Task>, Infallible> {
        Ok(None)
    }
}

/// Replays reports for every pending task of every replica.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (node, view) in run.replicas() {
        let pending = view.tasks.iter().filter(|(_, (_, state))| state.life == Life::Pending);
        let wrong = pending.filter_map(|(key, (_, state))| {
            let key = TaskKey(*key);
            let mut reported = REPORTS
                .into_iter()
                .filter_map(|report| replies(view, key, state, report));
            (reported.find_map(|replies| wrong(replies, Reply::Repeat)))
                .or_else(|| wrong(claims(view, key, state)?, Reply::Existed))
                .or_else(|| wrong(extensions(view, key, state)?, Reply::Changed))
        });
        found.extend(wrong.map(|what| Violation {
            invariant: NAME,
            task: None,
            what: format!("node {node}, group {}: {what}", view.group),
        }));
    }
    found
}

/// The replies to the reports of an earlier and a later leadership, and to two equal reports of the current one.
fn replies(
    view: &GroupView,
    key: TaskKey,
    state: &TaskState,
    op: fn(RecordAttempt) -> Op<'static>,
) -> Option<[Reply; 4]> {
    let live = state.live.first().map(|live| (live.fire, live.attempts + 1));
    let next = state.next_due_ms.map(|due_ms| (FireKey::scheduled(due_ms), 1));
    let (fire, attempt) = live.or(next)?;
    let due_ms = fire.due_ms;
    let report = |generation| {
        op(RecordAttempt {
            took_ms: Some(1),
            of: fire_ref(key, generation, state, fire),
            attempt,
            result: AttemptResult::Retry { at_ms: due_ms + 1_000 },
            reason: Reason::Http(500),
            is_sent: true,
            at_ms: due_ms,
            expire_ms: due_ms + 1_000_000,
        })
    };
    let one = One(state);
    let mut batch = Batch::new(&one, group(view));
    let generations = generations(view)?;
    Some(generations.map(|generation| batch.apply(&report(generation)).unwrap_or_else(|never| match never {})))
}

/// The replies to the claims of an earlier and a later leadership, and to two equal claims of the current one. `None` if
/// nothing can be claimed.
fn claims(view: &GroupView, key: TaskKey, state: &TaskState) -> Option<[Reply; 4]> {
    // A paused task is not claimed either.
    let is_free = state.claimed().is_none() && state.pause.is_none();
    let due_ms = state.next_due_ms.filter(|_| is_free)?;
    let claim = |generation| {
        Op::Claim(Claim {
            of: fire_ref(key, generation, state, FireKey::scheduled(due_ms)),
            attempt: 1,
            at_ms: due_ms,
        })
    };
    let one = One(state);
    let mut batch = Batch::new(&one, group(view));
    let generations = generations(view)?;
    Some(generations.map(|generation| batch.apply(&claim(generation)).unwrap_or_else(|never| match never {})))
}

/// The same for the operations that give an overdue job more time. `None` if no job is running.
fn extensions(view: &GroupView, key: TaskKey, state: &TaskState) -> Option<[Reply; 4]> {
    let live = state.live.iter().find(|live| live.is_running())?;
    let extend = |generation| {
        let job = OverdueJob {
            key,
            generation,
            fire: live.fire,
            expected_ms: live.at_ms(),
        };
        let until_ms = live.at_ms() + 1;
        Op::Job(Box::new(JobOp::Extend { job, until_ms }))
    };
    let one = One(state);
    let mut batch = Batch::new(&one, group(view));
    let generations = generations(view)?;
    Some(generations.map(|generation| batch.apply(&extend(generation)).unwrap_or_else(|never| match never {})))
}

/// The fire, as a leader of this generation names it when it sees this state.
fn fire_ref(key: TaskKey, generation: u64, state: &TaskState, fire: FireKey) -> FireRef {
    FireRef {
        key,
        generation,
        revision: state.revision,
        fire,
        expected_ms: fire.due_ms,
        skipped: Skipped::default(),
        next_due_ms: None,
    }
}

fn group(view: &GroupView) -> GroupState {
    GroupState {
        generation: view.generation,
        leader: view.leader,
        pending: 1,
        digest: view.digest,
    }
}

/// The generation before, the next one, and the current one twice.
fn generations(view: &GroupView) -> Option<[u64; 4]> {
    let older = view.generation.checked_sub(1)?;
    Some([older, view.generation + 1, view.generation, view.generation])
}

fn wrong([older, later, first, second]: [Reply; 4], again: Reply) -> Option<String> {
    let expected = [Reply::Stale, Reply::Stale, Reply::Done, again];
    (([older, later, first, second]) != expected).then(|| {
        format!(
            "reports or claims of an older and a later leadership, of this one, and of this one again, got {older:?}, {later:?}, {first:?}, {second:?}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_replies_are_found() {
        let (done, stale, repeat) = (Reply::Done, Reply::Stale, Reply::Repeat);
        assert_eq!(wrong([stale, stale, done, repeat], repeat), None);
        for bad in [
            [done, stale, done, repeat],
            [stale, done, done, repeat],
            [stale, stale, repeat, repeat],
            [stale, stale, done, done],
        ] {
            assert!(wrong(bad, repeat).is_some(), "{bad:?}");
        }
    }

    #[test]
    fn the_state_machine_rejects_old_leaders() {
        let view = GroupView {
            generation: 4,
            ..GroupView::default()
        };
        let said = replies(
            &view,
            TaskKey([1; 16]),
            &TaskState::new(5_000, xcron_core::target::Target([7; 16])),
            REPORTS[1],
        );
        assert_eq!(wrong(said.expect("a task that waits"), Reply::Repeat), None);
        let said = claims(
            &view,
            TaskKey([1; 16]),
            &TaskState::new(5_000, xcron_core::target::Target([7; 16])),
        );
        assert_eq!(wrong(said.expect("a task that waits"), Reply::Existed), None);
    }
}
