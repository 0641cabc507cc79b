//! The sentences about a task's schedule, its state and its outcomes.

use super::*;
use crate::task::PauseState;
use crate::task::testing::{cron, once, task, view};

const HOUR: u64 = 3_600_000;

#[test]
fn one_instant_is_explained() {
    let mut view = view(task("t", cron("0 * * * *", "http://h/")), 20 * HOUR);
    view.task.created_ms = 5 * HOUR;
    let paused = Outcome {
        fire: FireKey::scheduled(10 * HOUR),
        revision: 1,
        count: 3,
        attempts: 0,
        verdict: Verdict::Skipped,
        reason: Reason::Paused,
        is_sent: false,
        at_ms: 13 * HOUR,
        edits: 0,
        has_reported_doubt: false,
    };
    for (due_ms, part) in [
        (HOUR, "did not exist"),
        (9 * HOUR, "not in the history"),
        (10 * HOUR, "was paused"),
        (12 * HOUR, "was paused"),
        (13 * HOUR, "not in the history"),
        (11 * HOUR + 1, "next match is 1970-01-01T12:00"),
        (21 * HOUR, "no outcome yet"),
    ] {
        let told = explain_due(&view, &[paused], due_ms, Language::English);
        assert!(told.len() == 1 && told[0].contains(part), "{due_ms}: {told:?}");
    }
}

#[test]
fn a_task_is_told_from_its_schedule_to_its_latest_fires() {
    let mut view = view(task("t", cron("0 1 * * *", "http://h/")), 25 * HOUR);
    view.task.definition.bounds.runs_max = 5;
    view.state.pause = Some(PauseState {
        at_ms: HOUR,
        until_ms: None,
        note: "audit".to_owned(),
    });
    view.state.live = vec![LiveFire {
        fire: FireKey::scheduled(HOUR),
        run: 1,
        attempts: 2,
        phase: Phase::Retrying {
            at_ms: 2 * HOUR,
            reason: Reason::Http(503),
            is_sent: true,
        },
    }];
    view.state.outcomes = vec![Outcome {
        fire: FireKey::scheduled(0),
        revision: 1,
        count: 2,
        attempts: 0,
        verdict: Verdict::Skipped,
        reason: Reason::Misfire,
        is_sent: false,
        at_ms: 1,
        edits: 0,
        has_reported_doubt: false,
    }];
    let told = explain(&view, 24 * HOUR, Language::English).join("\n");
    for part in [
        "Runs daily at 01:00 (UTC).",
        "Limits: at most 5 times.",
        "Paused since 1970-01-01T01:00:00.000Z until further notice (audit).",
        "If the task is resumed in time, the next run is at 1970-01-02T01:00:00.000Z.",
        "has had 2 attempts; the last ended with http_503. It will be retried when the task is resumed.",
        "2 runs starting at 1970-01-01T00:00:00.000Z: skipped because no node was available, or an earlier run was unfinished.",
    ] {
        assert!(told.contains(part), "{part}\n{told}");
    }
}

#[test]
fn a_list_its_exclusions_and_the_jitter_are_told() {
    let mut view = view(task("t", cron("0 1 * * *", "http://h/")), HOUR);
    let definition = &mut view.task.definition;
    definition.schedule = Schedule::Any(vec![definition.schedule.clone(), Schedule::Once { at_ms: 0 }]);
    let (expression, timezone) = ("* * 25 12 *".to_owned(), "UTC".to_owned());
    definition.bounds.exclude = vec![
        Exclusion::Cron { expression, timezone },
        Exclusion::Span {
            from_ms: 0,
            end_ms: HOUR,
        },
    ];
    definition.bounds.jitter_ms = 60_000;
    view.state.delay_ms = 17_000;
    let told = explain(&view, HOUR + 1_000, Language::English).join("\n");
    let expected = "Runs on each of these schedules, and only once when they coincide.\n\
        Runs daily at 01:00 (UTC).\n\
        Runs once at 1970-01-01T00:00:00.000Z.\n\
        Excluded: every minute, on the 25th of the month, in December (UTC).\n\
        Does not run from 1970-01-01T00:00:00.000Z until 1970-01-01T01:00:00.000Z.\n\
        Each run starts 17s after its scheduled time (jitter of up to 1m).\n\
        The next run was due at 1970-01-01T01:00:00.000Z and starts at 1970-01-01T01:00:17.000Z.";
    assert_eq!(told, expected);
}

#[test]
fn a_finished_and_an_overdue_task_say_so() {
    let mut view = view(task("t", once(HOUR, "http://h/")), HOUR);
    assert!(explain(&view, 2 * HOUR, Language::English)[1].starts_with("Due since"));
    (view.state.life, view.state.next_due_ms) = (Life::Finished, None);
    assert_eq!(
        explain(&view, 2 * HOUR, Language::English)[1],
        "Finished: no more runs are scheduled."
    );
}
