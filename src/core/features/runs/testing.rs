//! Operations that give tasks outcomes, for tests of the list of runs.

use crate::op::job::JobOp;
use crate::op::{AttemptResult, Create, FireRef, Op, RecordAttempt, Skipped};
use crate::reason::Reason;
use crate::stored::encode_task;
use crate::target::target_in;
use crate::task::testing::{cron, once, task};
use crate::task::{FireKey, JobTerms, Task};
use xcron_types::id::Namespace;

/// The due time of a task's first run. No test lasts until then.
pub const FIRST_DUE_MS: u64 = 9_000_000_000_000;

/// A one-shot whose URL has its id as the host. `name` is `id` or `namespace/id`.
pub fn one_shot(name: &str) -> Task {
    let (namespace, id) = name.split_once('/').unwrap_or(("default", name));
    let mut task = task(id, once(FIRST_DUE_MS, &format!("http://{id}.test/hook?key=1")));
    task.id = task.id.within(&Namespace::parse(namespace).expect("valid"));
    task
}

/// A task that runs every minute from [`FIRST_DUE_MS`] on. Without that start, a running node would correct its due time.
pub fn recurring(name: &str) -> Task {
    let mut task = one_shot(name);
    task.definition = cron("* * * * *", &task.definition.callback.url);
    task.definition.bounds.start_ms = Some(FIRST_DUE_MS);
    task
}

pub fn create(task: &Task) -> Op<'static> {
    Op::Create(Create {
        key: task.id.key(),
        task: encode_task(task).into(),
        due_ms: FIRST_DUE_MS,
        target: target_in(task.id.other_namespace(), &task.definition.callback.url),
        stamp: None,
    })
}

/// The first attempt of the task's run with this number, from 0, in generation 0. It took 5 ms.
pub fn settle(task: &Task, run: u64, result: AttemptResult, at_ms: u64) -> RecordAttempt {
    let due_ms = FIRST_DUE_MS + run * 60_000;
    RecordAttempt {
        of: FireRef {
            key: task.id.key(),
            generation: 0,
            revision: 1,
            fire: FireKey::scheduled(due_ms),
            expected_ms: due_ms,
            skipped: Skipped::default(),
            next_due_ms: task.definition.schedule.is_periodic().then_some(due_ms + 60_000),
        },
        attempt: 1,
        result,
        reason: Reason::Http(if result == AttemptResult::Delivered { 200 } else { 500 }),
        is_sent: true,
        at_ms,
        took_ms: Some(5),
        expire_ms: 2 * FIRST_DUE_MS,
    }
}

/// The same as an operation, without a response.
pub fn attempt(task: &Task, run: u64, result: AttemptResult, at_ms: u64) -> Op<'static> {
    Op::Attempted(settle(task, run, result, at_ms), None)
}

/// The task's first run becomes a long job.
pub fn accept(task: &Task, at_ms: u64) -> Op<'static> {
    Op::Job(
        JobOp::Accept {
            settle: RecordAttempt {
                reason: Reason::Http(202),
                ..settle(task, 0, AttemptResult::Delivered, at_ms)
            },
            captured: None,
            terms: TERMS,
        }
        .into(),
    )
}

pub const TERMS: JobTerms = JobTerms {
    timeout_ms: 60_000,
    heartbeat_ms: None,
};
