//! Each notice names what is new, and its counts and ages are true. `tests/it/campaign/judge/crowds.rs` checks that on random
//! histories.

use super::*;
use crate::features::alerts::message::AlertEvent;
use crate::features::overdue::summary::WorkSummary;
use crate::task::testing::{cron, task, view};
use xcron_types::cluster::ClusterProblem;

/// The findings of `count` jobs that became overdue in `minute`.
fn jobs(prefix: &str, count: usize, minute: u64) -> Vec<HealthFinding> {
    let job = |number| {
        let mut finding = recurring(&format!("{prefix}-{number:03}"));
        finding.began_at = Some(Timestamp::from_millis(START_MS + minute * MINUTE_MS));
        finding
    };
    (0..count).map(job).collect()
}

fn clearing_is_overdue() -> EventDigest {
    EventDigest::from(AlertEvent {
        kind: EventKind::Overdue,
        at_ms: START_MS,
        task: "clearing".to_owned(),
        timezone: None,
        target: "http://shop".to_owned(),
        run: None,
        count: 1,
        consecutive_failures: 0,
        elapsed_ms: None,
        excerpt: String::new(),
        open_failures: 0,
        is_prominent: true,
    })
}

/// The findings as a health report lists them.
fn report(parts: &[&[HealthFinding]]) -> Vec<HealthFinding> {
    let mut summary = WorkSummary::default();
    for finding in parts.concat() {
        summary.add(finding);
    }
    summary.findings(None)
}

fn absent_node(id: &str) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::Node, None, format!("Node {id} is down"));
    finding.name = Some(id.to_owned());
    finding.cause = Some(format!("absent:{id}"));
    finding
}

#[test]
fn a_job_that_fails_beside_hundreds_is_named_once_even_in_the_smallest_chat() {
    let crowd = jobs("report", 300, 0);
    let mut chat = Chat::new();
    chat.pass(3, &report(&[&crowd]));
    chat.pass(50, &report(&[&crowd, &jobs("late", 1, 3)]));

    assert_eq!(chat.minutes(), [0, 10]);
    let text = render(&chat.message(), ChannelKind::Wecom, None).text;
    for part in [
        "xcron: late-000 is overdue",
        "at least 97 more tasks",
        "Newly affected: late-000",
        "with 301 overdue",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn old_failures_that_enter_the_report_as_others_recover_are_not_news() {
    let crowd = jobs("report", 300, 0);
    let mut chat = Chat::new();
    chat.pass(20, &report(&[&crowd]));
    chat.pass(2, &report(&[&crowd[100..]]));
    chat.pass(2, &report(&[&crowd[200..]]));
    assert_eq!(chat.minutes(), [0]);
}

#[test]
fn a_target_that_newer_ones_push_out_of_the_report_is_not_called_resolved() {
    let mut summary = orders(50);
    summary.target = None;

    let mut chat = Chat::new();
    chat.pass(1, &[orders(1)]);
    chat.pass(30, &[summary]);
    assert!(!chat.last().contains("Resolved"), "{}", chat.last());
}

#[test]
fn a_hold_does_not_end_the_incident_of_failed_jobs_beyond_the_log() {
    let mut findings = jobs("report", 40, 0);
    for (number, finding) in findings.iter_mut().enumerate() {
        finding.kind = FindingKind::OpenFailures;
        finding.target = Some(format!("http://host-{}", number / TASKS_MAX));
    }

    let mut chat = Chat::new();
    chat.pass(1, &findings);
    chat.directory.firing_held_ms = Some(chat.now_ms());
    chat.pass(30, &findings);
    assert_eq!(chat.minutes(), [0]);
}

#[test]
fn a_new_cause_is_sent_at_once_and_is_not_called_worse() {
    let mut refused = orders(5);
    refused.reason = Some("refused".to_owned());

    let mut chat = Chat::new();
    chat.pass(2, &[orders(5)]);
    chat.pass(1, &[refused]);
    assert_eq!(chat.minutes(), [0, 2]);
    assert!(chat.last().contains("\nFailing for 2m: 5 overdue"), "{}", chat.last());
}

#[test]
fn an_incident_keeps_its_age_when_its_first_task_recovers() {
    let mut chat = Chat::new();
    chat.pass(30, &[recurring("a")]);
    chat.pass(1, &[recurring("a"), recurring("b")]);
    chat.pass(1, &[recurring("b"), clearing()]);
    assert!(chat.last().contains(" for 31m: clearing"), "{}", chat.last());
}

#[test]
fn a_count_says_at_least_while_a_part_of_the_report_is_unknown() {
    let mut chat = Chat::new();
    chat.pass(1, &[orders(7), unreadable_group()]);
    assert!(chat.last().contains("with at least 7 overdue."), "{}", chat.last());
}

fn unreadable_group() -> HealthFinding {
    HealthFinding::new(FindingKind::Unknown, None, "Could not read a group")
}

#[test]
fn overdue_orders_in_an_unreadable_group_are_not_called_past() {
    let mut chat = Chat::new();
    chat.add_event(EventKind::Overdue);
    chat.pass(1, &[unreadable_group()]);
    assert!(chat.last().contains("New: "), "{}", chat.last());
}

#[test]
fn an_overdue_task_in_an_unreadable_group_is_not_called_past() {
    let mut chat = Chat::new();
    let clearing = task("clearing", cron("0 1 * * *", "http://shop/clear"));
    chat.overdue_tasks.push(view(clearing, START_MS));
    chat.log.new_events = clearing_is_overdue();

    chat.pass(1, &[unreadable_group()]);
    assert!(chat.last().contains("New: clearing"), "{}", chat.last());
}

#[test]
fn many_failed_periods_that_are_also_overdue_are_not_counted_twice() {
    let mut overdue = clearing();
    overdue.count = 30;
    let mut failed = overdue.clone();
    failed.kind = FindingKind::OpenFailures;

    let mut chat = Chat::new();
    chat.pass(1, &[overdue, failed]);
    assert!(chat.last().contains("with at least 30 failed."), "{}", chat.last());
}

#[test]
fn a_failed_period_that_becomes_overdue_is_no_new_failure() {
    let mut failed = clearing();
    failed.kind = FindingKind::OpenFailures;

    let mut chat = Chat::new();
    chat.pass(1, &[failed.clone(), orders(1)]);
    chat.succeed();
    chat.pass(14, std::slice::from_ref(&failed));
    let notices = chat.notices.len();
    chat.pass(15, &[failed, clearing()]);
    assert_eq!(chat.notices.len(), notices, "{}", chat.last());
}

#[test]
fn a_dead_node_is_one_incident_whatever_follows_from_it() {
    let problem = |problem| HealthFinding::of_problem(FindingKind::Cluster, problem);
    let dead = problem(ClusterProblem::NodeDead {
        node: "a".to_owned(),
        dead_secs: 600,
    });
    let no_contact = problem(ClusterProblem::NoContact { nodes: Vec::new() });

    let mut chat = Chat::new();
    chat.pass(15, &[dead.clone(), absent_node("a")]);
    chat.pass(15, &[dead, no_contact, absent_node("a")]);
    chat.pass(15, &[absent_node("a")]);
    assert_eq!(chat.minutes(), [10]);
    assert!(chat.last().contains("Open: 1 incident."), "{}", chat.last());

    chat.pass(11, &[absent_node("a"), absent_node("b")]);
    assert!(chat.last().contains("\nWorse, open for 55m"), "{}", chat.last());
}

#[test]
fn a_rule_that_a_team_takes_over_repeats_nothing_about_nodes() {
    let mut chat = Chat::new();
    chat.pass(11, &[dead_node()]);
    chat.rule().is_of_team = true;
    chat.pass(10, &[orders(1)]);

    assert!(chat.is_last_notice_for_team);
    assert!(chat.notices[1..].iter().all(|(_, text)| !text.contains("Node a")));
}

#[test]
fn an_overdue_event_that_arrives_after_the_all_clear_is_no_news() {
    let mut chat = Chat::new();
    chat.pass(5, &[clearing()]);
    chat.pass(10, &[]);

    chat.log.new_events = clearing_is_overdue();
    chat.pass(30, &[]);
    assert_eq!(chat.minutes(), [0, 10]);
}
