//! The stored bytes of long jobs are frozen.

use super::*;
use crate::op::Skipped;
use crate::task::{EndedJob, TaskJobs};

const KEY: TaskKey = TaskKey([9; 16]);
const TERMS: JobTerms = JobTerms {
    timeout_ms: 20,
    heartbeat_ms: Some(21),
};

fn check<T: serde::Serialize>(value: &T, parts: &[&[u8]]) {
    assert_eq!(postcard::to_vec(value).expect("it encodes"), parts.concat());
}

#[test]
fn the_operations_of_receivers_are_frozen() {
    let (fire, skipped) = (FireKey::scheduled(3), Skipped::default());
    let ticket = JobTicket {
        key: KEY,
        revision: 2,
        fire,
        attempt: 4,
        expected_ms: 5,
        skipped,
        next_due_ms: Some(6),
        terms: TERMS,
        expire_ms: 7,
        edits: 0,
    };
    let of_ticket = &[&KEY.0[..], &[2, 3, 0, 0, 4, 5, 0, 0, 0, 1, 6, 20, 1, 21, 7]].concat();
    let report = || StoredReport {
        at_ms: 30,
        has_succeeded: FAILED,
        progress: Some(31),
        message: "m".into(),
        output: "o".into(),
    };
    let of_report = &[30, 1, 0, 1, 31, 1, b'm', 1, b'o'];
    let (ending, of_ending) = (
        Ending {
            attempts: 40,
            retry_ms: Some(41),
            expire_ms: 42,
        },
        &[40, 1, 41, 42],
    );

    let Op::Attempted(settle, _) = one_shot(false).settling(ticket, 200) else {
        unreachable!()
    };
    let of_settle = &postcard::to_vec(&settle).expect("it encodes");
    check(
        &JobOp::Accept {
            settle,
            captured: None,
            terms: TERMS,
        },
        &[&[0], of_settle, &[0, 20, 1, 21]],
    );
    check(
        &JobOp::Heartbeat {
            ticket,
            report: report(),
        },
        &[&[1], of_ticket, of_report],
    );
    check(
        &JobOp::Finish {
            ticket,
            report: report(),
            ending,
        },
        &[&[2], of_ticket, of_report, of_ending],
    );
    let attempt = AttemptKey { fire, number: 4 };
    check(
        &JobOp::Late {
            key: KEY,
            attempt,
            report: report(),
        },
        &[&[3], &KEY.0, &[3, 0, 0, 4], of_report],
    );
}

#[test]
fn the_operations_without_a_report_are_frozen() {
    let fire = FireKey::scheduled(3);
    let (ending, of_ending) = (
        Ending {
            attempts: 40,
            retry_ms: Some(41),
            expire_ms: 42,
        },
        &[40, 1, 41, 42],
    );
    let job = OverdueJob {
        key: KEY,
        generation: 50,
        fire,
        expected_ms: 51,
    };
    let of_job = &[&KEY.0[..], &[50, 3, 0, 0, 51]].concat();

    check(&JobOp::Extend { job, until_ms: 52 }, &[&[4], of_job, &[52]]);
    let reason = Reason::JobTimeout;
    check(
        &JobOp::TimeOut {
            job,
            reason,
            at_ms: 53,
            ending,
        },
        &[&[5], of_job, &[14, 53], of_ending],
    );
    let stamp = Stamp { request: 60, at_ms: 61 };
    let cancel = JobOp::Cancel {
        key: KEY,
        revision: 2,
        fires: vec![fire],
        stamp,
        expire_ms: 62,
    };
    check(&cancel, &[&[6], &KEY.0, &[2, 1, 3, 0, 0, 60, 61, 62]]);
}

#[test]
fn the_state_is_frozen() {
    let mut jobs = TaskJobs::default();
    for due_ms in [3, 4] {
        jobs.begin(LongJob {
            fire: FireKey::scheduled(due_ms),
            revision: 2,
            terms: TERMS,
            accepted_ms: 5,
            heard_ms: Some(6),
            progress: Some(7),
            message: "m".into(),
        });
    }
    let ended = EndedJob {
        fire: FireKey::scheduled(4),
        revision: 8,
        attempt: 9,
        reason: Reason::JobFailed,
    };
    jobs.end(ended, &[]);
    check(
        &jobs,
        &[
            &[1, 1],
            &[3, 0, 0, 2, 20, 1, 21, 5, 1, 6, 1, 7, 1, b'm'],
            &[1, 4, 0, 0, 8, 9, 13],
        ],
    );
    check(&Phase::Running { at_ms: 5 }, &[&[3, 5]]);
    assert_eq!(
        IndexTerm::job(Some(Target([1; 16])), 2),
        IndexTerm::Jobs(0x0101_0101_0101_0102)
    );
}
