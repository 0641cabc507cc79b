//! Tests of overdue deadlines, reports and stored bytes. `tests/it/long/overdue.rs` tests the feature from a user's point of
//! view.

use std::sync::Arc;

use crate::apply::testing::MemoryGroup;
use crate::directory::Directory;
use crate::features::alerts::rows::Outbox;
use crate::features::alerts::rule::Rule;
use crate::features::alerts::rules::RuleSet;
use crate::features::overdue::assess::{Assessment, OverdueContext};
use crate::features::overdue::item::command;
use crate::features::overdue::late::FinishedRun;
use crate::features::overdue::summary::WorkSummary;
use crate::op::alert::{AlertOp, OverdueReport};
use crate::op::{Op, Reply};
use crate::stored::encode_state;
use crate::task::overdue::OverdueMarks;
use crate::task::testing::{once, task, view};
use crate::task::{FireKey, RuleId, TaskView};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::json::Timestamp;

const MINUTE_MS: u64 = 60_000;
const DUE_MS: u64 = 1_000 * MINUTE_MS;

fn timer() -> TaskView {
    view(task("t", once(DUE_MS, "http://shop/")), DUE_MS)
}

/// Returns how many minutes after its due time the one-shot task `timer` becomes overdue.
fn overdue_after_minutes(timer: &TaskView) -> u64 {
    let context = OverdueContext::new(DUE_MS, Arc::default());
    (Assessment::new(Some(&timer.task), &timer.state, &context).unfinished[0].1 - DUE_MS) / MINUTE_MS
}

#[test]
fn the_limit_counts_from_the_later_of_jitter_and_creation() {
    let mut timer = timer();
    timer.state.delay_ms = 5 * MINUTE_MS;
    assert_eq!(overdue_after_minutes(&timer), 20);
    timer.task.created_ms = DUE_MS + 30 * MINUTE_MS;
    assert_eq!(overdue_after_minutes(&timer), 45);
}

#[test]
fn a_report_that_is_proposed_twice_raises_one_event() {
    let (timer, mut group, mut directory, mut rule) =
        (timer(), MemoryGroup::default(), Directory::default(), Rule::default());
    (directory.revision, rule.when.failed_after) = (1, Some(1));
    directory.rules.insert("default/all".into(), rule);
    let (key, rules, mut report) = (timer.task.id.key(), RuleSet::of(&directory), OverdueReport::default());
    let context = OverdueContext::new(2 * DUE_MS, Arc::new(directory));
    Assessment::new(Some(&timer.task), &timer.state, &context).report(key, &rules, &mut report);
    group.apply(Op::Migrated {
        key,
        task: None,
        state: Some(encode_state(&timer.state).into()),
    });
    group.apply(Op::Alert(Box::new(AlertOp::SetRules { rules, replaces: None })));
    let replies = [(); 2].map(|()| group.apply(Op::Alert(Box::new(AlertOp::ReportOverdue(report.clone())))));
    assert_eq!(replies, [Reply::Done, Reply::Changed]);
    assert_eq!(group.rows::<Outbox>()[0].1.open.total(), 1);
}

#[test]
fn a_summary_names_the_recurring_task_among_many_timers_and_counts_all() {
    let mut summary = WorkSummary::default();
    for number in 0..500 {
        let mut finding = HealthFinding::new(FindingKind::Overdue, Some("shop"), "");
        (finding.task, finding.count, finding.recurring) = (Some(format!("t{number}")), 1, number == 400);
        summary.add(finding);
    }
    let findings = summary.findings(None);
    assert_eq!(
        (findings[0].task.as_deref(), findings.len(), summary.overdue()),
        (Some("t400"), 22, 500)
    );
}

fn failing_job(id: &str, target: &str, began_minute: u64) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::Overdue, Some("shop"), "");
    finding.task = Some(id.to_owned());
    finding.count = 1;
    finding.recurring = true;
    finding.target = Some(target.to_owned());
    finding.began_at = Some(Timestamp::from_millis(began_minute * MINUTE_MS));
    finding
}

#[test]
fn hundreds_of_failing_jobs_hide_no_newer_one_none_with_periods_and_none_at_another_target() {
    let mut clearing = failing_job("z", "http://shop", 0);
    clearing.periods = vec!["2027-03-02".to_owned()];

    for other in [
        failing_job("z", "http://shop", 61),
        clearing,
        failing_job("z", "http://ledger", 60),
    ] {
        let mut summary = WorkSummary::default();
        summary.add(other.clone());
        for number in 0..500 {
            summary.add(failing_job(&format!("job-{number}"), "http://shop", 60));
        }
        assert!(summary.findings(None).contains(&other), "{other:?}");
        assert_eq!(summary.overdue(), 501);
    }
}

#[test]
fn a_hold_moves_no_deadline() {
    let timer = timer();
    let now_ms = DUE_MS + 20 * MINUTE_MS;
    let directory = Directory {
        firing_held_ms: Some(now_ms),
        ..Directory::default()
    };

    let context = OverdueContext::new(now_ms, Arc::new(directory));
    assert_eq!(
        Assessment::new(Some(&timer.task), &timer.state, &context).overdue_count(),
        1
    );
}

#[test]
fn a_summary_counts_by_target_within_its_bound() {
    let mut summary = WorkSummary::default();
    for number in 0..500 {
        let mut finding = HealthFinding::new(FindingKind::Overdue, Some("shop"), "");
        finding.count = 1;
        finding.target = Some(format!("http://h{}", number % 50));
        summary.add(finding);
    }

    let findings = summary.findings(None);
    assert_eq!((findings[0].count, findings.len(), summary.overdue()), (10, 17, 500));
}

#[test]
fn a_run_has_finished_late_only_after_a_deadline_that_counts_from_its_creation() {
    let timer = timer();
    let delay_minutes = |created_ms, overdue_after_ms, finished_minute| {
        let finished_ms = DUE_MS + finished_minute * MINUTE_MS;
        let mut run = FinishedRun::new(&timer.task.id, &timer.state, FireKey::scheduled(DUE_MS), finished_ms);
        run.created_ms = created_ms;
        run.overdue_after_ms = overdue_after_ms;
        run.unreported_delay_ms().map(|delay_ms| delay_ms / MINUTE_MS)
    };

    assert_eq!(delay_minutes(0, None, 15), None);
    assert_eq!(delay_minutes(0, None, 16), Some(16));
    assert_eq!(delay_minutes(0, Some(10_000), 1), Some(1));
    assert_eq!(delay_minutes(DUE_MS + 10 * MINUTE_MS, None, 16), None);
}

#[test]
fn a_name_in_a_command_is_never_a_flag_or_shell_syntax() {
    assert_eq!(
        command("a", "task retry", "--all", ""),
        "xcron task retry --namespace=a -- '--all'"
    );
    assert_eq!(
        command("default", "flow show", "http://a'$b", ""),
        r"xcron flow show -- 'http://a'\''$b'"
    );
}

#[test]
fn the_bytes_of_a_report_and_its_marks_are_frozen() {
    let mut marks = OverdueMarks::default();
    (marks.version, marks.rules, marks.reminded_ms, marks.resumed_ms) = (2, vec![RuleId([3; 8])], 4, 5);
    marks.set_reported([6, 7, 9].map(FireKey::scheduled).into_iter());
    let key = timer().task.id.key();
    let report = OverdueReport {
        marks: vec![(key, marks)],
        ..OverdueReport::default()
    };
    let expected = [&[12, 1][..], &key.0, &[2, 1], &[3; 8], &[2, 6, 7, 9, 9, 4, 5, 0]].concat();
    assert_eq!(
        postcard::to_vec(&AlertOp::ReportOverdue(report)).expect("it encodes"),
        expected
    );
}

#[test]
fn a_summary_counts_timers_by_their_last_error() {
    let mut summary = WorkSummary::default();
    for number in 0..300 {
        let mut finding = HealthFinding::new(FindingKind::OpenFailures, Some("shop"), "");
        finding.task = Some(format!("t{number}"));
        finding.count = 1;
        finding.reason = Some(["http_404", "http_503"][number % 2].to_owned());
        summary.add(finding);
    }

    let findings = summary.findings(None);
    let not_found = findings
        .iter()
        .filter(|finding| finding.reason.as_deref() == Some("http_404"));
    assert_eq!(not_found.map(|finding| finding.count).sum::<u64>(), 150);
}
