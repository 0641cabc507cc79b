//! Tests which attempts are due under each policy.

use super::*;
use crate::target::Target;
use crate::task::{PauseState, Phase, Trigger};
use xcron_schedule::{Cron, Rhythm, Series};

const MINUTE: u64 = 60_000;

/// Every five minutes.
fn cron() -> Rules {
    let line = Cron::parse("*/5 * * * *", "UTC").expect("a good line");
    Rules {
        timetable: Some(Timetable::new(Rhythm::Single(Series::Cron(line)))),
        ..Rules::default()
    }
}

/// All due times passed while a node could fire.
fn due(state: &TaskState, now_ms: u64) -> Vec<DueAttempt> {
    due_attempts(state, &cron(), 0, now_ms).attempts
}

fn live(due_ms: u64, retry_ms: u64) -> LiveFire {
    let phase = Phase::Retrying {
        at_ms: retry_ms,
        reason: Reason::Http(500),
        is_sent: true,
    };
    LiveFire {
        fire: FireKey::scheduled(due_ms),
        run: 1,
        attempts: 2,
        phase,
    }
}

#[test]
fn no_attempt_is_early() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    assert_eq!(due(&state, 5 * MINUTE - 1), vec![]);
}

#[test]
fn a_one_shot_fires_late() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    let attempts = due_attempts(&state, &Rules::default(), 400 * MINUTE, 500 * MINUTE).attempts;
    let only = attempts[0];
    assert_eq!(
        (
            only.fire.due_ms,
            only.skipped.count(),
            only.attempt,
            only.run,
            only.next_due_ms
        ),
        (5 * MINUTE, 0, 1, 1, None)
    );
}

#[test]
fn a_cron_task_fires_its_latest_missed_due_and_skips_the_rest() {
    let state = TaskState {
        dues_past: 7,
        ..TaskState::new(5 * MINUTE, Target([0; 16]))
    };
    let only = due(&state, 22 * MINUTE)[0];
    assert_eq!(
        (only.expected_ms, only.fire.due_ms, only.skipped.count(), only.run),
        (5 * MINUTE, 20 * MINUTE, 3, 11)
    );
    assert_eq!(only.next_due_ms, Some(25 * MINUTE));
}

#[test]
fn the_schedule_goes_on_after_the_due_that_a_client_has_moved() {
    // From 10 to 5:30 and a second.
    let state = TaskState {
        is_touched: true,
        moved_from_ms: 10 * MINUTE,
        ..TaskState::new(331_000, Target([0; 16]))
    };
    assert_eq!(due(&state, 6 * MINUTE)[0].next_due_ms, Some(15 * MINUTE));
}

#[test]
fn missed_dues_are_divided_into_misfires_and_overlaps() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    // 5, 10 and 15 are skipped, 20 is fired. The node could fire from `since` on.
    let skipped = |since| due_attempts(&state, &cron(), since, 22 * MINUTE).attempts[0].skipped;
    let expected = |misfires, overlaps, overlaps_from_ms| Skipped {
        misfires,
        overlaps,
        overlaps_from_ms,
    };
    assert_eq!(skipped(0), expected(0, 3, 5 * MINUTE));
    assert_eq!(skipped(5 * MINUTE), expected(0, 3, 5 * MINUTE));
    assert_eq!(skipped(5 * MINUTE + 1), expected(1, 2, 10 * MINUTE));
    assert_eq!(skipped(10 * MINUTE), expected(1, 2, 10 * MINUTE));
    assert_eq!(skipped(15 * MINUTE), expected(2, 1, 15 * MINUTE));
    assert_eq!(skipped(15 * MINUTE + 1), expected(3, 0, 0));
    assert_eq!(skipped(21 * MINUTE), expected(3, 0, 0));
    let nothing = due_attempts(&state, &cron(), 5 * MINUTE, 6 * MINUTE).attempts[0].skipped;
    assert_eq!(nothing, Skipped::default());
}

#[test]
fn retries_and_the_next_due_are_independent() {
    let state = TaskState {
        live: vec![live(5 * MINUTE, 6 * MINUTE)],
        dues_past: 1,
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    assert_eq!(due(&state, 6 * MINUTE - 1), vec![]);
    let seen = |state: &TaskState, now_ms| -> Vec<_> {
        let due = due(state, now_ms);
        due.iter()
            .map(|a| (a.fire.due_ms, a.attempt, a.not_before_ms))
            .collect()
    };
    assert_eq!(
        seen(&state, 10 * MINUTE),
        [(5 * MINUTE, 3, 6 * MINUTE), (10 * MINUTE, 1, 10 * MINUTE)]
    );
    let state = TaskState {
        live: vec![live(MINUTE, 6 * MINUTE), live(5 * MINUTE, 11 * MINUTE)],
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    let attempts = seen(&state, 12 * MINUTE);
    let order: Vec<_> = attempts.into_iter().map(|(due_ms, ..)| due_ms / MINUTE).collect();
    assert_eq!(
        order,
        [1, 10, 5],
        "a due does not wait behind retries that come after it"
    );
}

#[test]
fn at_the_limit_of_waiting_fires_the_next_due_is_skipped() {
    let live: Vec<_> = (0..LIVE_FIRES_MAX as u64)
        .map(|n| live(n * MINUTE, 60 * MINUTE))
        .collect();
    let state = TaskState {
        live,
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    let only = due(&state, 10 * MINUTE)[0];
    assert_eq!((only.fire.due_ms, only.skip), (10 * MINUTE, Some(Reason::Overlap)));
    let state = TaskState {
        live: state.live[1..].to_vec(),
        ..state
    };
    assert_eq!(due(&state, 10 * MINUTE)[0].skip, None);
}

#[test]
fn each_missed_due_time_is_made_up_for_even_if_the_target_fails() {
    let live: Vec<_> = (0..LIVE_FIRES_MAX as u64)
        .map(|n| live(n * MINUTE, (60 + n) * MINUTE))
        .collect();
    let state = TaskState {
        live,
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    let mut rules = cron();
    rules.misfire.policy = MisfirePolicy::All;
    let due = |since| due_attempts(&state, &rules, since, 31 * MINUTE);
    assert_eq!(
        (due(30 * MINUTE).attempts, due(30 * MINUTE).waits_until_ms),
        (vec![], Some(60 * MINUTE))
    );
    assert_eq!(due(0).waits_until_ms, Some(60 * MINUTE), "also if it was only held up");
}

#[test]
fn a_stated_allow_or_all_runs_each_due_time_that_was_held_up() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    let concurrent = Rules {
        is_concurrent: true,
        ..cron()
    };
    let mut all = cron();
    (all.misfire.policy, all.overlap) = (MisfirePolicy::All, Overlap::QueueOne);

    for rules in [concurrent, all] {
        let first = due_attempts(&state, &rules, 0, 22 * MINUTE).attempts[0];
        assert_eq!((first.fire.due_ms, first.skipped.count()), (5 * MINUTE, 0));
    }
}

#[test]
fn a_stated_allow_skips_only_misfires() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    let rules = Rules {
        is_concurrent: true,
        ..cron()
    };
    let first = due_attempts(&state, &rules, 12 * MINUTE, 22 * MINUTE).attempts[0];
    assert_eq!((first.fire.due_ms, first.skipped.misfires), (10 * MINUTE, 1));
}

#[test]
fn missed_dues_follow_the_policy() {
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    let first = |misfire: Misfire, since: u64| {
        let rules = Rules { misfire, ..cron() };
        let first = due_attempts(&state, &rules, since, 22 * MINUTE).attempts[0];
        (
            first.fire.due_ms / MINUTE,
            first.skipped.count(),
            first.next_due_ms.map(|at| at / MINUTE),
            first.skip,
        )
    };
    let with = |policy| Misfire { policy, grace_ms: None };
    assert_eq!(first(with(MisfirePolicy::All), 21 * MINUTE), (5, 0, Some(10), None));
    assert_eq!(
        first(with(MisfirePolicy::Skip), 21 * MINUTE),
        (20, 3, Some(25), Some(Reason::Misfire))
    );
    assert_eq!(
        first(with(MisfirePolicy::Skip), 20 * MINUTE),
        (20, 3, Some(25), Some(Reason::Misfire)),
        "it is late, although a node could have sent it"
    );
    let rules = Rules {
        misfire: with(MisfirePolicy::Skip),
        ..cron()
    };
    let moved = |late_ms| due_attempts(&state, &rules, 5 * MINUTE + 1, 5 * MINUTE + late_ms).attempts[0].skip;
    assert_eq!(moved(MISFIRE_MS_MIN), None, "the leadership has only moved");
    assert_eq!(moved(MISFIRE_MS_MIN + 1), Some(Reason::Misfire));
    let grace = |grace_ms| Misfire {
        grace_ms: Some(grace_ms),
        ..Misfire::default()
    };
    assert_eq!(first(grace(2 * MINUTE), 0).3, None);
    assert_eq!(first(grace(2 * MINUTE - 1), 0).3, Some(Reason::Grace));
    let once = Rules {
        misfire: grace(MINUTE),
        ..Rules::default()
    };
    assert_eq!(
        due_attempts(&state, &once, 0, 7 * MINUTE).attempts[0].skip,
        Some(Reason::Grace)
    );
}

#[test]
fn a_due_beside_an_earlier_fire_follows_the_policy() {
    let state = TaskState {
        live: vec![live(5 * MINUTE, 12 * MINUTE)],
        dues_past: 1,
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    let with = |overlap| {
        let mut state = state.clone();
        state.definition_summary.is_queued = overlap == Overlap::QueueOne;
        due_attempts(&state, &Rules { overlap, ..cron() }, 0, 10 * MINUTE)
    };
    assert_eq!(with(Overlap::Allow).attempts[0].skip, None);
    assert_eq!(with(Overlap::Skip).attempts[0].skip, Some(Reason::Overlap));
    assert_eq!(
        with(Overlap::QueueOne),
        DueNow::default(),
        "it comes when that one has ended"
    );
}

#[test]
fn the_last_run_has_no_next_due() {
    let mut rules = cron();
    rules.timetable.as_mut().expect("periodic").runs_max = 2;
    let next = |begun| {
        let state = TaskState {
            begun,
            ..TaskState::new(5 * MINUTE, Target([0; 16]))
        };
        due_attempts(&state, &rules, 0, 5 * MINUTE).attempts[0].next_due_ms
    };
    assert_eq!([0, 1].map(next), [Some(10 * MINUTE), None]);
    rules.misfire.grace_ms = Some(1);
    let state = TaskState {
        begun: 1,
        ..TaskState::new(5 * MINUTE, Target([0; 16]))
    };
    let skipped = due_attempts(&state, &rules, 0, 6 * MINUTE).attempts[0];
    assert_eq!(
        (skipped.skip, skipped.next_due_ms),
        (Some(Reason::Grace), Some(10 * MINUTE)),
        "it was no run"
    );
}

/// A delay moves the starts, and nothing else: what happens is what would happen that much earlier without it.
#[test]
fn a_delayed_task_is_judged_by_the_start_of_its_fires() {
    let delay_ms = 3 * MINUTE;
    let state = TaskState::new(5 * MINUTE, Target([0; 16]));
    let delayed = TaskState {
        delay_ms,
        ..state.clone()
    };
    let policies = MisfirePolicy::ALL.map(|(_, policy)| policy);
    for (since, now, policy) in (0..30).flat_map(|since| (since..40).map(move |now| (since, now, policies[now % 3]))) {
        let (since, now) = (since as u64 * MINUTE, now as u64 * MINUTE);
        let misfire = Misfire {
            policy,
            grace_ms: Some(4 * MINUTE),
        };
        let rules = Rules { misfire, ..cron() };
        let mut expected = due_attempts(&state, &rules, since, now);
        for attempt in &mut expected.attempts {
            attempt.not_before_ms += delay_ms;
        }
        let found = due_attempts(&delayed, &rules, since + delay_ms, now + delay_ms);
        assert_eq!(found, expected, "{since} {now}");
    }
    assert_eq!(due(&delayed, 8 * MINUTE - 1), vec![]);
    assert_eq!(due(&delayed, 8 * MINUTE)[0].fire.due_ms, 5 * MINUTE);
}

#[test]
fn a_pause_holds_all_but_manual_fires() {
    let fire = FireKey {
        due_ms: 7 * MINUTE,
        trigger: Trigger::Manual,
        number: 1,
    };
    let manual = LiveFire {
        fire,
        run: 0,
        attempts: 0,
        phase: Phase::Queued { at_ms: 7 * MINUTE },
    };
    let pause = PauseState {
        at_ms: 0,
        until_ms: None,
        note: String::new(),
    };
    let state = TaskState {
        live: vec![live(5 * MINUTE, 6 * MINUTE), manual],
        pause: Some(pause),
        ..TaskState::new(10 * MINUTE, Target([0; 16]))
    };
    let due = due(&state, 12 * MINUTE);
    assert_eq!(due.iter().map(|attempt| attempt.fire).collect::<Vec<_>>(), [fire]);
}
