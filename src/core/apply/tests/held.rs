//! The calls of clients beside a task's schedule: pause, resume, run, touch.

use super::*;
use crate::op::ExpectedState;

fn pause(until_ms: Option<u64>) -> Op<'static> {
    pause_at(50, until_ms)
}

fn pause_at(at_ms: u64, until_ms: Option<u64>) -> Op<'static> {
    Op::Pause(Pause {
        key: key("a"),
        revision: 1,
        until_ms,
        note: "maintenance".to_owned(),
        stamp: stamp(7, at_ms),
    })
}

fn resume(passed: Option<Passed>) -> Op<'static> {
    Op::Resume(Resume {
        key: key("a"),
        revision: 1,
        passed,
        stamp: stamp(8, 900),
        expire_ms: 5_000,
    })
}

fn run(request: u128) -> Op<'static> {
    Op::Run(Run {
        key: key("a"),
        revision: 1,
        stamp: stamp(request, 60),
    })
}

fn timers(model: &Model) -> Vec<(u64, TimerKind)> {
    let dues = model.dues.borrow();
    dues.iter().map(|((at, _), entry)| (*at, entry.kind)).collect()
}

#[test]
fn a_pause_holds_retries_and_skips_the_dues_that_pass() {
    let model = led_with_task();
    model.one(settle(
        at("a", 1, 100, Some(200)),
        1,
        AttemptResult::Retry { at_ms: 150 },
    ));
    let (replies, changes) = model.apply(&[pause(Some(700))]);
    assert_eq!((&replies[..], changes.cancelled.len()), (&[Reply::Done][..], 1));
    assert_eq!(timers(&model), [(700, TimerKind::Retry)], "the index has only its end");
    model.check();
    let passed = Passed {
        from_ms: 200,
        count: 8,
        next_due_ms: Some(1_000),
    };
    let other = Passed { from_ms: 300, ..passed };
    assert_eq!(
        model.one(resume(Some(other))),
        Reply::Changed,
        "it was decided for another due time"
    );
    assert_eq!(model.one(resume(Some(passed))), Reply::Done);
    assert_eq!(
        model.one(resume(None)),
        Reply::Changed,
        "the task is not paused any more"
    );
    let state = model.state_of("a");
    assert_eq!((state.counts.skipped, state.next_due_ms), (8, Some(1_000)));
    assert_eq!(state.outcomes[0].reason, Reason::Paused);
    assert_eq!(timers(&model), [(150, TimerKind::Retry), (1_000, TimerKind::Fire)]);
    model.check();
}

#[test]
fn a_claimed_fire_continues_during_a_pause() {
    let model = led_with_task();
    model.one(claim(at("a", 1, 100, Some(200)), 1));
    let (_, changes) = model.apply(&[pause(None)]);
    assert!(changes.cancelled.is_empty(), "no other leadership may make its attempt");
    assert_eq!(timers(&model), [(101, TimerKind::Retry)]);
    let delivered = settle(at("a", 1, 100, Some(200)), 1, AttemptResult::Delivered);
    assert_eq!(model.one(delivered), Reply::Done);
    assert_eq!(model.state_of("a").counts.delivered, 1);
    model.check();
}

#[test]
fn a_due_from_before_a_pause_is_held_and_later_ones_are_skipped() {
    let passed = Passed {
        from_ms: 200,
        count: 8,
        next_due_ms: Some(1_000),
    };
    let model = led_with_task();
    model.one(pause_at(101, None));
    assert_eq!(model.one(resume(Some(passed))), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.skipped, state.live.len(), state.next_due_ms),
        (8, 1, Some(1_000))
    );
    assert_eq!(timers(&model), [(100, TimerKind::Retry), (1_000, TimerKind::Fire)]);
    // Its attempt had begun before the pause, and is reported now.
    let delivered = settle(at("a", 1, 100, Some(200)), 1, AttemptResult::Delivered);
    assert_eq!(model.one(delivered), Reply::Done);
    let state = model.state_of("a");
    assert_eq!((state.counts.delivered, state.next_due_ms), (1, Some(1_000)));
    model.check();
}

#[test]
fn a_fire_that_a_pause_holds_is_not_claimed() {
    let model = led_with_task();
    let claim = || claim(first("a", 1), 1);
    // They were proposed at the same moment.
    assert_eq!(model.apply(&[pause(None), claim()]).0, [Reply::Done, Reply::Repeat]);
    assert_eq!(
        model.state_of("a").next_due_ms,
        Some(100),
        "it is fired when the task goes on"
    );
    model.one(resume(None));
    assert_eq!(model.one(claim()), Reply::Done);
    model.check();
}

#[test]
fn a_run_is_a_fire_beside_the_schedule_that_is_counted_apart() {
    let model = led_with_task();
    model.one(pause(None));
    assert_eq!(model.apply(&[run(1), run(2)]).0, [Reply::Done, Reply::Done]);
    let live = model.state_of("a").live;
    let number = |live: &LiveFire| (live.fire.due_ms, live.fire.trigger, live.fire.number, live.phase);
    let queued = Phase::Queued { at_ms: 60 };
    assert_eq!(
        live.iter().map(number).collect::<Vec<_>>(),
        [(60, Trigger::Manual, 1, queued), (60, Trigger::Manual, 2, queued)]
    );
    assert_ne!(live[0].fire.id(key("a"), 1), live[1].fire.id(key("a"), 1));
    assert_eq!(
        timers(&model),
        [(60, TimerKind::Retry)],
        "a pause does not hold manual fires"
    );
    let of = FireRef {
        fire: live[0].fire,
        ..first("a", 1)
    };
    assert_eq!(model.one(settle(of, 1, AttemptResult::Delivered)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts, state.outcomes.len(), state.next_due_ms),
        (Counts::default(), 1, Some(100))
    );
    model.check();
}

#[test]
fn a_request_that_is_decided_twice_is_done_once() {
    let model = led_with_task();
    assert_eq!(model.apply(&[run(1), run(1)]).0, [Reply::Done, Reply::Done]);
    assert_eq!(model.state_of("a").live.len(), 1);
    for op in [pause(None), resume(None), pause(None)] {
        model.one(op);
    }
    assert_eq!(
        model.state_of("a").pause,
        None,
        "the late repetition does not pause it again"
    );
    model.check();
}

#[test]
fn a_manual_fire_makes_a_finished_task_pending_until_it_ends() {
    let model = led_with_task();
    model.one(settle(first("a", 1), 1, AttemptResult::Delivered));
    assert_eq!(model.one(run(1)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!((state.life, state.expire_ms), (Life::Pending, None));
    model.check();
    let of = FireRef {
        fire: state.live[0].fire,
        ..first("a", 1)
    };
    assert_eq!(model.one(settle(of, 1, AttemptResult::Failed)), Reply::Done);
    assert_eq!(model.state_of("a").life, Life::Finished);
    model.check();
}

#[test]
fn a_touch_moves_only_the_due_that_the_leader_saw() {
    let model = led_with_task();
    let touch = |expected_ms, due_ms| {
        Op::Touch(Touch {
            key: key("a"),
            revision: 1,
            expected_ms,
            due_ms,
            stamp: stamp(u128::from(due_ms), 60),
        })
    };
    assert_eq!(model.one(touch(99, 500)), Reply::Changed);
    let (replies, changes) = model.apply(&[touch(100, 500)]);
    assert_eq!(replies, [Reply::Done]);
    assert_eq!(
        changes.cancelled,
        [key("a")],
        "the fire that was queued for the old due time does not start"
    );
    assert_eq!(timers(&model), [(500, TimerKind::Fire)]);
    let late = settle(first("a", 1), 1, AttemptResult::Delivered);
    assert_eq!(model.one(late), Reply::Repeat, "its due time was moved");
    let answered = model.state_of("a").answer_to(500).map(|done| done.revision);
    assert_eq!(answered, Some(1));
    model.check();
}

#[test]
fn the_newest_writes_are_remembered() {
    let model = led_with_task();
    for request in 1..=20 {
        model.one(Op::Touch(Touch {
            key: key("a"),
            revision: 1,
            expected_ms: 100,
            due_ms: 100,
            stamp: stamp(request, 60),
        }));
    }
    let state = model.state_of("a");
    assert_eq!((state.answer_to(4), state.answer_to(5).is_some()), (None, true));
    model.check();
}

#[test]
fn a_kept_due_must_still_be_the_next_one() {
    let model = led_with_task();
    let Op::Replace(replace) = replace("a", "http://y/", 100, 2) else {
        panic!("a replacement")
    };
    let kept = |next_due_ms, ended| {
        Op::Replace(Replace {
            seen: Some(ExpectedState {
                next_due_ms: Some(next_due_ms),
                ended,
            }),
            ..replace.clone()
        })
    };
    assert_eq!(model.one(kept(90, 0)), Reply::Changed, "the task was touched since");
    assert_eq!(model.one(kept(100, 1)), Reply::Changed, "another fire has ended since");
    assert_eq!(model.one(kept(100, 0)), Reply::Done);
    model.check();
}

/// An update that does not change the schedule, decided for the present state.
fn renamed(model: &Model, revision: u32, due_ms: u64) -> Op<'static> {
    let Op::Replace(replace) = replace("a", "http://y/", due_ms, revision) else {
        panic!("a replacement")
    };
    Op::Replace(Replace {
        seen: Some(ExpectedState::of(&model.state_of("a"))),
        ..replace
    })
}

#[test]
fn an_attempt_that_an_update_overtakes_counts_and_is_not_repeated() {
    let model = led_with_task();
    // Its request is on its way.
    let delivered = settle(at("a", 1, 100, Some(200)), 1, AttemptResult::Delivered);
    let (replies, changes) = model.apply(&[renamed(&model, 2, 100)]);
    assert_eq!(
        (&replies[..], &changes.cancelled[..]),
        (&[Reply::Done][..], &[key("a")][..])
    );
    assert_eq!(model.one(renamed(&model, 3, 100)), Reply::Done);
    assert_eq!(model.one(delivered), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.delivered, state.counts.cancelled, state.next_due_ms),
        (1, 0, Some(200))
    );
    assert_eq!(
        state.outcomes[0].revision, 1,
        "the target has got the id of this revision"
    );
    assert_eq!(
        model.one(replace("a", "http://y/", 300, 4)),
        Reply::Done,
        "another schedule"
    );
    let of = FireRef {
        revision: 3,
        ..at("a", 1, 200, Some(300))
    };
    let late = settle(of, 1, AttemptResult::Delivered);
    assert_eq!(model.one(late), Reply::Repeat);
    model.check();
}

#[test]
fn retries_and_claims_go_on_after_an_update_of_the_content() {
    let model = led_with_task();
    model.one(settle(at("a", 1, 100, None), 1, AttemptResult::Retry { at_ms: 150 }));
    assert_eq!(model.one(renamed(&model, 2, 100)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.next_due_ms, state.live.len(), state.live[0].attempts),
        (None, 1, 1)
    );
    assert_eq!(timers(&model), [(150, TimerKind::Retry)]);
    model.check();
    let second = FireRef {
        revision: 2,
        ..at("a", 1, 100, None)
    };
    assert_eq!(model.one(claim(second, 2)), Reply::Done);
    assert_eq!(model.one(renamed(&model, 3, 100)), Reply::Done);
    assert!(
        model.state_of("a").claimed().is_some(),
        "its only attempt may be on its way"
    );
    assert_eq!(model.one(settle(second, 2, AttemptResult::Failed)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!((state.counts.failed, state.life), (1, Life::Finished));
    model.check();
}

#[test]
fn a_delay_moves_the_entries_of_the_index_and_not_the_dues() {
    let model = Model::default();
    model.one(Op::Lead { node: 1 });
    let Op::Create(create) = create("a", 100) else {
        panic!("it is a create");
    };
    model.one(Op::CreateDelayed(create, 30));
    assert_eq!(timers(&model), [(130, TimerKind::Fire)]);
    model.one(settle(at("a", 1, 100, Some(200)), 1, AttemptResult::Delivered));
    assert_eq!(
        (timers(&model), model.state_of("a").next_due_ms),
        (vec![(230, TimerKind::Fire)], Some(200))
    );
    // Due before the pause, and to start during it: it is held, and starts not before its time.
    model.one(pause_at(210, None));
    let passed = Passed {
        from_ms: 300,
        count: 1,
        next_due_ms: Some(400),
    };
    assert_eq!(model.one(resume(Some(passed))), Reply::Done);
    assert_eq!(timers(&model), [(230, TimerKind::Retry), (430, TimerKind::Fire)]);
    let Op::Replace(replace) = replace("a", "http://y/", 500, 2) else {
        panic!("it is a replacement");
    };
    model.one(Op::ReplaceDelayed(replace.clone(), 5));
    assert_eq!(timers(&model), [(505, TimerKind::Fire)]);
    let plain = Replace { revision: 3, ..replace };
    model.one(Op::Replace(plain));
    assert_eq!(timers(&model), [(500, TimerKind::Fire)]);
    model.check();
}

#[test]
fn an_update_that_keeps_the_next_due_time_cancels_nothing() {
    let model = led_with_task();
    assert_eq!(model.one(replace("a", "http://y/", 100, 2)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!((state.next_due_ms, state.dues_past), (Some(100), 0));
    assert_eq!((state.counts.cancelled, state.outcomes.len()), (0, 0));
    model.check();
}

#[test]
fn a_due_time_that_waits_for_an_earlier_fire_has_no_entry_and_a_manual_fire_has_one() {
    let model = led_with_task();
    model.one(settle(
        at("a", 1, 100, Some(200)),
        1,
        AttemptResult::Retry { at_ms: 900 },
    ));
    model.one(run(7));
    let mut state = model.state_of("a");
    let instants = |state: &TaskState| timers_of(state).into_keys().collect::<Vec<_>>();
    assert_eq!(instants(&state), [60, 200, 900]);
    state.definition_summary.is_queued = true;
    assert_eq!(instants(&state), [60, 900]);
}
