//! How details are matched to attempts, where a page ends, and the bytes of the call.

use super::requests::{ReadBindingLimit, ReadHistory, ReadUnreachable};
use super::*;
use crate::router::EndedFire;
use crate::router::rpc::GroupRequest;
use crate::router::wire::Codec;
use xcron_core::target::Target;
use xcron_core::task::job::JobTerms;
use xcron_core::task::{Outcome, Phase, Verdict};
use xcron_types::id::TaskId;

fn key(due_ms: u64) -> AttemptKey {
    AttemptKey {
        fire: FireKey::scheduled(due_ms),
        number: 1,
    }
}

fn reported(due_ms: u64, output: &str) -> (AttemptKey, AttemptDetail) {
    let report = StoredReport {
        at_ms: 7,
        has_succeeded: Some(false),
        progress: None,
        message: String::new(),
        output: output.to_owned(),
    };
    (
        key(due_ms),
        AttemptDetail {
            report: Some(report),
            ..AttemptDetail::default()
        },
    )
}

fn attempt(due_ms: u64, at_ms: u64) -> AttemptRecord {
    AttemptRecord {
        fire: FireKey::scheduled(due_ms),
        number: 1,
        at_ms,
        took_ms: 2,
        node: 3,
        generation: 4,
        reason: Reason::Http(202),
        is_sent: true,
        log_index: 5,
    }
}

fn ended(due_ms: u64, at_ms: u64) -> EndedFire {
    let outcome = Outcome {
        fire: FireKey::scheduled(due_ms),
        revision: 1,
        count: 1,
        attempts: 1,
        verdict: Verdict::Failed,
        reason: Reason::JobFailed,
        is_sent: true,
        at_ms,
        edits: 0,
        has_reported_doubt: false,
    };
    EndedFire {
        outcome,
        attempts: vec![attempt(due_ms, at_ms)],
    }
}

/// A page of these runs, which are newest first, and a state that has them all.
fn page(fires: Vec<EndedFire>) -> (Fires, TaskState) {
    let mut state = TaskState::new(100, Target([0; 16]));
    state.outcomes = fires.iter().rev().map(|fire| fire.outcome).collect();
    state.attempts = fires.iter().rev().flat_map(|fire| fire.attempts.clone()).collect();
    (Fires { fires, next: None }, state)
}

fn summary(history: &History, attempt: &AttemptRecord) -> Option<String> {
    history.detail(attempt).map(AttemptDetail::summary)
}

#[test]
fn a_page_ends_when_its_reports_are_large_and_the_next_begins_after_it() {
    let (fires, state) = page((0..5).rev().map(|number| ended(number, 10 + number)).collect());
    let half = "x".repeat(HISTORY_DETAIL_BYTES_MAX / 2);
    let stored = || (0..5).map(|number| reported(number, &half)).collect();
    let first = History::new(fires.clone(), &state, NEWEST, stored());
    assert_eq!(
        (first.ended.fires.len(), first.ended.next, first.details.len()),
        (2, Some(3), 2)
    );
    let rest = Fires {
        fires: fires.fires[2..].to_vec(),
        next: None,
    };
    assert_eq!(History::new(rest, &state, 3, stored()).ended.next, Some(1));
}

#[test]
fn a_detail_belongs_to_the_newest_run_of_its_due_time_on_any_page() {
    let (fires, state) = page(vec![ended(1, 20), ended(1, 10)]);
    let both = History::new(fires.clone(), &state, NEWEST, vec![reported(1, "new")]);
    let summaries = [20, 10].map(|at_ms| summary(&both, &attempt(1, at_ms)));
    assert_eq!(summaries, [Some("new".to_owned()), None]);
    let older = Fires {
        fires: fires.fires[1..].to_vec(),
        next: None,
    };
    assert!(
        History::new(older, &state, 1, vec![reported(1, "new")])
            .details
            .is_empty()
    );
}

#[test]
fn the_report_of_an_attempt_that_no_leader_recorded_is_shown() {
    let (fires, state) = page(vec![EndedFire {
        attempts: Vec::new(),
        ..ended(1, 10)
    }]);
    let history = History::new(fires, &state, NEWEST, vec![reported(1, "exit 3")]);
    let attempt = &history.ended.fires[0].attempts[0];
    assert_eq!(
        (attempt.reason, summary(&history, attempt)),
        (Reason::Unknown, Some("exit 3".to_owned()))
    );
}

fn with_running_job() -> TaskState {
    let job = LongJob {
        fire: FireKey::scheduled(1),
        revision: 6,
        terms: JobTerms {
            timeout_ms: 50,
            heartbeat_ms: None,
        },
        accepted_ms: 10,
        heard_ms: Some(11),
        progress: Some(9),
        message: "m".to_owned(),
    };
    let live = |due_ms, attempts, phase| LiveFire {
        fire: FireKey::scheduled(due_ms),
        run: 1,
        attempts,
        phase,
    };
    let mut state = page(Vec::new()).1;
    state.live = vec![live(1, 1, job.phase()), live(2, 0, Phase::Queued { at_ms: 2 })];
    state.attempts = vec![attempt(1, 10)];
    state.jobs.begin(job);
    state
}

#[test]
fn a_running_job_is_on_the_first_page_with_its_heartbeat() {
    let history = |before| History::new(Fires::default(), &with_running_job(), before, Vec::new());
    let first = history(NEWEST);
    assert_eq!((first.open.len(), first.open[0].revision), (1, 6));
    assert_eq!(summary(&first, &first.open[0].attempts[0]).as_deref(), Some("m"));
    assert_eq!(history(3), History::default());
}

#[test]
fn the_bytes_of_the_call_and_its_reply_are_frozen() {
    let id = TaskId::parse("a").expect("valid");
    assert_eq!(ReadHistory(id, 2, 3).encode(), [1, 25, 0, 1, b'a', 2, 3][..]);
    let history = History::new(Fires::default(), &with_running_job(), NEWEST, Vec::new());
    let reply = Some(history);
    let bytes = [
        &[0, 1, 0, 0][..],
        // The run, its revision, its attempt, and the log indexes.
        &[
            1, 1, 0, 0, 1, 1, 3, 60, 6, 1, 1, 0, 0, 1, 10, 2, 3, 4, 0, 0xca, 1, 1, 1, 1, 5,
        ],
        // The detail.
        &[1, 1, 0, 0, 1, 10, 0, 1, 11, 0, 1, 9, 1, b'm', 0, 0],
    ]
    .concat();
    let message = ReadHistory::codec().encode(&reply);
    assert_eq!(message, [&[1, 15], &bytes[..]].concat());
    assert_eq!(ReadHistory::codec().decode(&message), Some(reply));
}

#[test]
fn the_bytes_of_the_question_about_a_target_are_frozen() {
    let call = ReadUnreachable(TaskId::parse("a").expect("valid"), Target([7; 16]));
    assert_eq!(call.encode(), [&[1, 25, 1, 1, b'a'][..], &[7; 16]].concat());
    let reply = ReadUnreachable::codec().encode(&Some((9, Reason::Http(202))));
    assert_eq!(reply, vec![1, 15, 1, 1, 9, 0, 0xca, 1]);
}

#[test]
fn the_bytes_of_the_question_about_a_limit_are_frozen() {
    let call = ReadBindingLimit(TaskId::parse("a").expect("valid"), Target([7; 16]));
    assert_eq!(call.encode(), [&[1, 25, 3, 1, b'a'][..], &[7; 16]].concat());
    assert_eq!(ReadBindingLimit::codec().encode(&Some(32)), vec![1, 15, 3, 1, 32]);
}
