//! What outcomes write into the list of runs and the counts, and the health that they give their task.

use std::fmt::Write;

use proptest::prelude::*;

use super::testing::{FIRST_DUE_MS, TERMS, accept, attempt, create, one_shot, recurring, settle};
use super::*;
use crate::apply::testing::MemoryGroup;
use crate::op::AttemptResult::{self, Delivered, DeliveredLast, Failed, Skipped, Stop};
use crate::op::job::{Ending, JobOp, JobTicket};
use crate::op::runs::{RemoveCounts, RemoveRuns, RunsOp};
use crate::op::{Delete, Op, Pause, RecordAttempt, Reply, Stamp};
use crate::secondary_index::{IndexTerm, index_terms_of, label};
use crate::stored::{decode_state, encode_state};
use crate::task::{Captured, OnResult, StoredReport, Trigger};
use xcron_types::limits::OUTCOMES_KEPT;
use xcron_types::v1::Health;

const RETRY: AttemptResult = AttemptResult::Retry { at_ms: 9_000 };
const FAILED: usize = Verdict::Failed as usize;

fn group_of(ops: &[Op<'_>]) -> MemoryGroup {
    let mut group = MemoryGroup::default();
    assert!(group.apply_all(ops).0.iter().all(|reply| *reply == Reply::Done));
    group
}

fn delete(task: &Task, at_ms: u64) -> Op<'static> {
    Op::Delete(Delete {
        key: task.id.key(),
        revision: 1,
        passed: None,
        at_ms,
        expire_ms: at_ms,
    })
}

/// The attempt that ends the task's first run.
fn second_attempt(task: &Task) -> RecordAttempt {
    RecordAttempt {
        attempt: 2,
        ..settle(task, 0, Failed, 7_000)
    }
}

/// The runs of one task, one for each result, a second apart.
fn runs_of(task: &Task, results: &[AttemptResult]) -> Vec<Op<'static>> {
    let ended = (0..)
        .zip(results)
        .map(|(run, result)| attempt(task, run, *result, 1_000 * (run + 1)));
    [create(task)].into_iter().chain(ended).collect()
}

/// Task, verdict and end of each row, in stored order.
fn listed(group: &MemoryGroup) -> Vec<String> {
    let line = |(_, RunRow { outcome, summary, .. })| format!("{} {} {}", summary.task, outcome.verdict, outcome.at_ms);
    group.rows().into_iter().map(line).collect()
}

fn counted(group: &MemoryGroup) -> Vec<(String, u64, ByVerdict)> {
    let minutes = |(key, row): (AuxKey, HourCounts)| {
        row.by_minute()
            .map(|(at_ms, counts)| (namespace_of(&key), at_ms, counts))
            .collect::<Vec<_>>()
    };
    group.rows().into_iter().flat_map(minutes).collect()
}

fn usage(group: &MemoryGroup) -> RunUsage {
    group.rows::<RunUsage>().remove(0).1
}

fn remove_failed(group: &MemoryGroup, before_ms: u64) -> Op<'static> {
    let is_old = |(_, row): &(AuxKey, RunRow)| row.outcome.at_ms < before_ms;
    Op::Runs(RunsOp::RemoveRuns(Box::new(RemoveRuns {
        namespace: "default".to_owned(),
        verdict: Verdict::Failed,
        removals: usage(group).lists[FAILED].removals,
        keys: group.rows().into_iter().filter(is_old).map(|(key, _)| key).collect(),
        before_ms,
    })))
}

fn remove_counts(namespace: &str, hour: u64) -> Op<'static> {
    Op::Runs(RunsOp::RemoveCounts(Box::new(RemoveCounts {
        namespace: namespace.to_owned(),
        keys: vec![HourCounts::key(HourCounts::order(namespace, hour), TaskKey([0; 16]))],
        first_hour: hour + 1,
    })))
}

#[test]
fn one_shots_that_are_delivered_or_deleted_in_time_are_only_counted() {
    let [paid, sent, lost, tried] = ["paid", "sent", "lost", "tried"].map(one_shot);
    let group = group_of(&[
        Op::Runs(RunsOp::Start),
        create(&paid),
        delete(&paid, 1),
        create(&sent),
        attempt(&sent, 0, Delivered, 2),
        create(&lost),
        attempt(&lost, 0, Failed, 3),
        create(&tried),
        attempt(&tried, 0, RETRY, 4),
        delete(&tried, 5),
    ]);
    assert_eq!(listed(&group), ["lost failed 3", "tried cancelled 5"]);
    assert_eq!(counted(&group), [("default".to_owned(), 0, [1, 1, 0, 2])]);
}

#[test]
fn the_runs_of_a_recurring_task_are_listed_by_verdict_and_newest_first() {
    let group = group_of(&runs_of(&recurring("a"), &[Delivered, Failed, Skipped, Delivered]));
    let expected = [
        "a delivered 4000",
        "a delivered 1000",
        "a failed 2000",
        "a skipped 3000",
    ];
    assert_eq!(listed(&group), expected);
}

#[test]
fn a_burst_writes_one_row_for_each_namespace() {
    let names = (0..100).map(|number| format!("{}/t{number}", ["shop", "billing"][number % 2]));
    let mut ops = names.flat_map(|name| runs_of(&one_shot(&name), &[Delivered]));
    let mut group = group_of(&ops.by_ref().take(4).collect::<Vec<_>>());
    let (_, changes) = group.apply_all(&ops.collect::<Vec<_>>());
    assert_eq!(changes.auxiliary.len(), 2);
    let expected = ["billing", "shop"].map(|name| (name.to_owned(), 0, [50, 0, 0, 0]));
    assert_eq!(counted(&group), expected);
}

#[test]
fn outcomes_are_counted_in_their_minute_and_skipped_ones_for_each_due_time() {
    let task = recurring("a");
    let mut late = settle(&task, 4, Delivered, HOUR_MS);
    (late.of.expected_ms, late.of.skipped.misfires) = (FIRST_DUE_MS + 120_000, 2);
    let group = group_of(&[
        create(&task),
        attempt(&task, 0, Failed, HOUR_MS - 1),
        attempt(&task, 1, Failed, MINUTE_MS),
        Op::Attempted(late, None),
    ]);
    let counts = counted(&group)
        .into_iter()
        .map(|(_, at_ms, counts)| (at_ms / MINUTE_MS, counts));
    assert_eq!(
        counts.collect::<Vec<_>>(),
        [(1, [0, 1, 0, 0]), (59, [0, 1, 0, 0]), (60, [1, 0, 2, 0])]
    );
}

#[test]
fn a_group_that_is_not_recording_writes_what_the_first_release_writes() {
    let task = recurring("a");
    let old = |run, result| Op::RecordAttempt(settle(&task, run, result, 5));
    let (_, changes) = MemoryGroup::default().apply_all(&[create(&task), old(0, Failed), old(1, RETRY)]);
    assert_eq!(changes.auxiliary, []);
    let state = decode_state(changes.states[0].1.as_ref().expect("a state")).expect("valid");
    assert_eq!((state.failure_streak, state.is_retry_indexed), (0, false));
    assert!(
        changes
            .index_terms
            .iter()
            .all(|change| change.index_term != IndexTerm::Retrying)
    );
    assert_eq!((state.health(), state.consecutive_failures()), (Health::Failing, 1));
}

#[test]
fn a_notification_is_not_a_run() {
    let mut task = one_shot("a");
    task.definition.callback.on_result = Some(OnResult {
        url: "http://r/".to_owned(),
        when: [Verdict::Delivered].into_iter().collect(),
    });
    let mut group = group_of(&runs_of(&task, &[Delivered]));
    let mut notified = settle(&task, 0, RETRY, 2_000);
    notified.of.fire = group.state_of(task.id.key()).live[0].fire;
    assert_eq!(notified.of.fire.trigger, Trigger::Result);
    group.apply(Op::Attempted(notified.clone(), None));
    assert_eq!(group.state_of(task.id.key()).health(), Health::Scheduled);
    (notified.attempt, notified.result) = (2, Failed);
    group.apply(Op::Attempted(notified, None));
    let state = group.state_of(task.id.key());
    assert_eq!((state.health(), state.consecutive_failures()), (Health::Succeeded, 0));
    assert_eq!((listed(&group).len(), counted(&group)[0].2), (0, [1, 0, 0, 0]));
}

#[test]
fn a_row_describes_its_run_after_the_task_has_gone() {
    let mut task = one_shot("a");
    task.definition.labels = vec![("team".to_owned(), "billing".to_owned())];
    let last = second_attempt(&task);
    let error = Captured::Error {
        message: format!("x{}", "é".repeat(200)),
        address: None,
    };
    let group = group_of(&[
        create(&task),
        attempt(&task, 0, RETRY, 1_000),
        Op::Attempted(last, Some(Box::new(error))),
        delete(&task, 8_000),
        Op::Expire {
            key: task.id.key(),
            at_ms: 8_000,
        },
    ]);
    let (_, RunRow { outcome, summary, .. }) = group.rows().remove(0);
    assert_eq!(
        (summary.started_ms, outcome.at_ms, outcome.attempts),
        (Some(995), 7_000, 2)
    );
    assert_eq!(summary.origin.as_deref(), Some("http://a.test"));
    assert_eq!(summary.labels, [label("team", "billing")]);
    assert_eq!(summary.excerpt, format!("x{}", "é".repeat(127)));
}

#[test]
fn a_removal_shrinks_the_list_and_says_up_to_when() {
    let mut group = group_of(&runs_of(&recurring("a"), &[Failed; 4]));
    group.apply(remove_failed(&group, 1_500));
    group.apply(remove_failed(&group, 2_500));
    assert_eq!(listed(&group), ["a failed 4000", "a failed 3000"]);
    let bytes = group.rows::<RunRow>().iter().map(|(key, row)| row.bytes(key)).sum();
    let list = usage(&group).lists[FAILED];
    assert_eq!(
        (list.runs, list.bytes, list.oldest_ms, list.truncated_ms),
        (2, bytes, 2_500, 2_001)
    );
}

#[test]
fn a_run_that_the_leaders_scan_has_missed_stays_within_reach() {
    let task = recurring("a");
    let mut group = group_of(&runs_of(&task, &[Failed; 3]));
    group.apply(remove_failed(&group, 1_500));
    let (removal, stale) = (remove_failed(&group, 2_500), remove_failed(&group, 2_600));
    group.apply(attempt(&task, 3, Failed, 1_700));
    assert_eq!(
        [group.apply(removal), group.apply(stale)],
        [Reply::Done, Reply::Changed]
    );
    assert_eq!(listed(&group), ["a failed 3000", "a failed 1700"]);
    assert!(usage(&group).lists[FAILED].oldest_ms <= 1_700);
}

#[test]
fn a_namespace_without_runs_and_counts_leaves_no_row() {
    let mut group = group_of(&runs_of(&one_shot("a"), &[Failed]));
    group.apply_all(&[remove_failed(&group, 2_000), remove_counts("default", 0)]);
    assert!(listed(&group).is_empty() && counted(&group).is_empty() && group.rows::<RunUsage>().is_empty());
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string grows");
        text
    })
}

#[test]
fn the_bytes_of_rows_and_operations_are_frozen() {
    fn row<R: AuxRow>(group: &MemoryGroup) -> String {
        let (key, row) = group.rows::<R>().remove(0);
        format!("{} {}", hex(&key.order), hex(&row.encode()))
    }
    let group = group_of(&runs_of(&one_shot("a"), &[Failed]));
    let ops = [
        Op::Runs(RunsOp::Start),
        remove_failed(&group, 2_000),
        remove_counts("n", 1),
    ];
    let ops = ops.map(|op| hex(&postcard::to_vec(&op).expect("encodes")));
    let rows = [
        row::<RunRow>(&group),
        row::<HourCounts>(&group),
        row::<RunUsage>(&group),
    ];
    let expected = [
        "64656661756c740001fffffffffffffc17fffff7d086326ffffffffffffffffffe \
         0180a0b6cef7850200000101010100f40301e807016101e3078ae81572b06eab5d323b9f6509e2df2e010d687474703a2f2f612e746573740000",
        "64656661756c74000000000000000000 0100010000010000",
        "64656661756c7400 01000000000000016be80701e80700000000000000000000000000000100",
        "1800",
        "18010764656661756c74010001022164656661756c740001fffffffffffffc17fffff7d086326ffffffffffffffffffe\
         ca978112ca1bbdcafac231b39a23dc4dd00f",
        "1802016e01030a6e0000000000000000010000000000000000000000000000000002",
    ];
    assert_eq!([rows, ops].concat(), expected);
}

#[test]
fn a_finished_task_has_the_health_of_its_last_run() {
    for (task, result, health) in [
        (one_shot("a"), Delivered, Health::Succeeded),
        (one_shot("a"), Failed, Health::Failed),
        (one_shot("a"), Skipped, Health::Skipped),
        // Its next due time is cancelled after that run.
        (recurring("a"), DeliveredLast, Health::Succeeded),
        (recurring("a"), Stop, Health::Failed),
    ] {
        let state = group_of(&runs_of(&task, &[result])).state_of(task.id.key());
        assert_eq!(state.health(), health, "{result:?}");
    }
}

#[test]
fn a_pending_task_has_the_first_health_that_applies() {
    let task = recurring("a");
    let mut group = group_of(&[create(&task)]);
    let pause = Op::Pause(Pause {
        key: task.id.key(),
        revision: 1,
        until_ms: None,
        note: String::new(),
        stamp: Stamp { request: 1, at_ms: 3 },
    });
    assert_eq!(group.state_of(task.id.key()).health(), Health::Scheduled);
    for (op, health) in [
        (attempt(&task, 0, RETRY, 1), Health::Retrying),
        (attempt(&task, 1, Failed, 2), Health::Failing),
        (pause, Health::Paused),
    ] {
        group.apply(op);
        assert_eq!(group.state_of(task.id.key()).health(), health);
    }
    let mut accepted = settle(&task, 0, Delivered, 4);
    (accepted.attempt, accepted.reason) = (2, crate::reason::Reason::Http(202));
    let (settle, captured, terms) = (accepted, None, TERMS);
    group.apply(Op::Job(
        JobOp::Accept {
            settle,
            captured,
            terms,
        }
        .into(),
    ));
    assert_eq!(group.state_of(task.id.key()).health(), Health::Running);
}

#[test]
fn a_one_shot_that_was_a_long_job_is_listed_with_its_output() {
    let task = one_shot("a");
    let ticket = JobTicket {
        key: task.id.key(),
        revision: 1,
        fire: FireKey::scheduled(FIRST_DUE_MS),
        attempt: 1,
        expected_ms: FIRST_DUE_MS,
        skipped: crate::op::Skipped::default(),
        next_due_ms: None,
        terms: TERMS,
        expire_ms: 9_000,
        edits: 0,
    };
    let report = StoredReport {
        at_ms: 5_000,
        has_succeeded: Some(true),
        progress: None,
        message: String::new(),
        output: "cleared".to_owned(),
    };
    let ending = Ending {
        attempts: 1,
        retry_ms: None,
        expire_ms: 9_000,
    };
    let group = group_of(&[
        create(&task),
        accept(&task, 1_000),
        Op::Job(JobOp::Finish { ticket, report, ending }.into()),
    ]);
    assert_eq!(listed(&group), ["a delivered 5000"]);
    let summary = group.rows::<RunRow>().remove(0).1.summary;
    assert_eq!((summary.started_ms, &*summary.excerpt), (Some(995), "cleared"));
}

#[test]
fn a_task_is_in_the_index_of_retries_until_its_run_ends() {
    let task = one_shot("a");
    let is_indexed = |group: &MemoryGroup| {
        let state = decode_state(&encode_state(&group.state_of(task.id.key()))).expect("valid");
        index_terms_of(&state).any(|index_term| index_term == IndexTerm::Retrying)
    };
    for end in [Op::Attempted(second_attempt(&task), None), delete(&task, 2_000)] {
        let mut group = group_of(&runs_of(&task, &[RETRY]));
        assert!(is_indexed(&group));
        group.apply(end);
        assert!(!is_indexed(&group));
    }
}

#[test]
fn failures_from_before_the_upgrade_stay_in_the_streak() {
    let task = recurring("a");
    let old = |run| Op::RecordAttempt(settle(&task, run, Failed, 5));
    let mut group = group_of(&[create(&task), old(0), old(1)]);
    for run in 2..2 + 2 * OUTCOMES_KEPT as u64 {
        group.apply(attempt(&task, run, Skipped, 6 + run));
    }
    assert_eq!(group.state_of(task.id.key()).consecutive_failures(), 2);
}

proptest! {
    #[test]
    fn the_streak_is_the_number_of_failures_since_the_last_success(
        results in prop::collection::vec(prop::sample::select(vec![Delivered, Failed, Failed, Failed, Skipped]), 0..40),
    ) {
        let task = recurring("a");
        let latest = results.iter().rev().take_while(|result| **result != Delivered);
        let streak = group_of(&runs_of(&task, &results)).state_of(task.id.key()).consecutive_failures();
        prop_assert_eq!(streak as usize, latest.filter(|result| **result == Failed).count());
    }
}

mod long {
    use super::*;

    proptest! {
        #[test]
        fn the_size_of_batches_changes_no_row(
            steps in prop::collection::vec((0..4_usize, 0..7_u8, 0..3 * HOUR_MS), 1..60),
            batch_ops in 2..70_usize,
        ) {
            let tasks = [recurring("a"), recurring("n/b"), one_shot("c"), one_shot("n/d")];
            let (mut ops, mut runs) = (tasks.iter().map(create).collect::<Vec<_>>(), [0; 4]);
            for (number, kind, at_ms) in steps {
                let task = &tasks[number];
                ops.push(match kind {
                    0 => delete(task, at_ms),
                    1 => remove_counts(task.id.namespace(), at_ms / HOUR_MS),
                    _ => {
                        runs[number] += 1;
                        attempt(task, runs[number] - 1, [Delivered, Failed, RETRY][usize::from(kind % 3)], at_ms)
                    }
                });
            }
            let [single, batched] = [1, batch_ops].map(|size| {
                let mut group = MemoryGroup::default();
                ops.chunks(size).for_each(|ops| drop(group.apply_all(ops)));
                group
            });
            prop_assert_eq!(single, batched);
        }
    }
}

#[test]
fn a_row_stores_its_resolution_as_a_section() {
    let group = group_of(&runs_of(&one_shot("a"), &[Failed]));
    let (_, mut row) = group.rows::<RunRow>().remove(0);
    let plain = row.encode();
    row.resolution = Some(Resolution {
        run: FireKey::scheduled(5).run(1),
        by: xcron_types::v1::ResolvedBy::Redrive,
        at_ms: 7,
        note: String::new(),
    });

    let bytes = row.encode();
    assert_eq!(bytes, [&plain[..], &[1, 1, 6, 5, 1, 0, 0, 7, 0]].concat());
    assert_eq!(RunRow::decode(&bytes), Ok(row));
}
