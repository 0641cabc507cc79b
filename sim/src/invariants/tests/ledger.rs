//! Tests of I44, on one due time of each of the ledger's tasks.

use super::runs::{finds, posted};
use super::{Sample, attempt, once, wall};
use crate::history::ledger::{Execution, LedgerEntry, PRICES, RERUN, RULE, TASKS};
use crate::history::runs::Posted;
use crate::history::{Answered, Attempt};
use crate::invariants::done_once::NAME;

/// After all attempts of the sample, so that indexes of attempts stay.
const DUE_MS: u64 = 140_000;
const CLEARING: &str = TASKS[1];

fn request(task: &str, number: u16) -> Attempt {
    attempt(DUE_MS + u64::from(number), &once(task, DUE_MS), DUE_MS, number, 1, 200)
}

fn execute(sample: &mut Sample, request: Attempt, is_done: bool) {
    sample.history.ledger.executions.push(Execution {
        attempt: sample.history.attempts.len(),
        claimed_us: request.at_us,
        is_done,
        confirmed_us: is_done.then_some(request.at_us + 1),
    });
    sample.history.attempts.push(request);
}

/// The clearing fails, the other job succeeds in its rerun, and the prices arrive.
fn prepare(sample: &mut Sample) {
    execute(sample, request(CLEARING, 1), false);
    execute(sample, request(RERUN, 1), false);
    execute(sample, request(RERUN, 2), true);
    let history = &mut sample.history;
    history.attempts.push(request(PRICES, 1));
    history.ledger.owed_ms = wall(DUE_MS)..wall(DUE_MS + 1);
    history.ledger.entries.push(LedgerEntry {
        task: CLEARING.into(),
        due_ms: wall(DUE_MS),
        dues: 1,
        verdict: "failed".into(),
        reason: "job_failed".into(),
        is_old: true,
        is_open_or_resolved: true,
    });
    history.runs.posted.push(Posted {
        channel: RULE.into(),
        ..posted(1)
    });
}

#[test]
fn a_run_is_done_only_once() {
    let renamed = || Attempt {
        fire_id: "other".into(),
        ..request(PRICES, 2)
    };
    finds(
        NAME,
        prepare,
        &[
            ("a second id", &|sample| sample.history.attempts.push(renamed())),
            ("a second start without `rerun`", &|sample| {
                execute(sample, request(CLEARING, 2), true);
            }),
            ("a rerun after the success", &|sample| {
                execute(sample, request(RERUN, 3), true);
            }),
        ],
    );
}

#[test]
fn a_run_that_is_not_done_is_listed_open_and_alerted() {
    finds(
        NAME,
        prepare,
        &[
            ("no entry", &|sample| sample.history.ledger.entries.clear()),
            ("listed as delivered", &|sample| {
                sample.history.ledger.entries[0].verdict = "delivered".into();
            }),
            ("not open", &|sample| {
                sample.history.ledger.entries[0].is_open_or_resolved = false;
            }),
            ("no message", &|sample| sample.history.runs.posted.clear()),
            ("a lost request", &|sample| {
                sample.history.attempts.last_mut().expect("the prices").answered = Answered::Lost;
            }),
        ],
    );
}
