//! The decision for each write on a task that exists, does not exist, or was deleted.

use std::convert::Infallible;

mod arm;
mod fired;
mod replay;
mod updates;

use super::*;
use crate::apply::{Batch, GroupState};
use crate::form::invalid::Fault;
use crate::intent::When;
use crate::op::Reply;
use crate::op::tracking::TrackingOp;
use crate::reason::Reason;
use crate::task::testing::{cron, once, task, view};
use crate::task::{Delivery, Exclusion, FireKey, IdempotencyRecord, LiveFire, Outcome, TaskView, Verdict};
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::BODY_BYTES_MAX;

const HOUR: u64 = 3_600_000;
const NOW: u64 = 1_000 * HOUR + 500;

/// One task, or none.
#[derive(Clone, Default)]
struct Stored(Option<TaskView>);

impl View for Stored {
    type Error = Infallible;

    fn state(&self, _: TaskKey) -> Result<Option<TaskState>, Infallible> {
        Ok(self.0.as_ref().map(|view| view.state.clone()))
    }

    fn task(&self, _: TaskKey) -> Result<Option<Task>, Infallible> {
        Ok(self.0.as_ref().map(|view| view.task.clone()))
    }
}

fn at(now_ms: u64) -> Moment {
    Moment {
        now_ms,
        retention_ms: 24 * HOUR,
    }
}

fn request(intent: Intent) -> Request {
    Request {
        id: TaskId::parse("t").expect("valid"),
        key: 5,
        received_ms: NOW,
        intent,
    }
}

fn decided(stored: &Stored, intent: Intent) -> Result<Decision, Rejection> {
    decide(&request(intent), stored, at(NOW)).map_err(|undecided| match undecided {
        Undecided::Rejected(rejection) => rejection,
        other => panic!("{other:?}"),
    })
}

fn decide<V: View>(request: &Request, view: &V, at: Moment) -> Decided<V> {
    decide_with(request, view, at, Sends::unknown(0))
}

/// The proposed operation, without the record of its edit. Checks that it can be applied to the state that was read.
fn proposed(stored: &Stored, intent: Intent) -> Op<'static> {
    let Ok(Decision::Propose(op, _)) = decided(stored, intent) else {
        panic!("nothing is proposed")
    };
    let mut batch = Batch::new(stored, GroupState::default());
    assert_eq!(batch.apply(&op), Ok(Reply::Done), "{op:?}");

    match op {
        Op::Recorded(_, _, edit) => *edit,
        other => other,
    }
}

fn is_done(stored: &Stored, intent: Intent) -> bool {
    matches!(decided(stored, intent), Ok(Decision::Already(_)))
}

fn has(definition: Definition, due_ms: u64) -> Stored {
    Stored(Some(view(task("t", definition), due_ms)))
}

fn but(mut stored: Stored, change: impl FnOnce(&mut TaskState)) -> Stored {
    change(&mut stored.0.as_mut().expect("a task").state);
    stored
}

fn hourly() -> Definition {
    cron("0 * * * *", "http://x/")
}

fn due_of(op: &Op<'_>) -> u64 {
    match op {
        Op::Create(create) | Op::CreateDelayed(create, _) => create.due_ms,
        Op::Replace(replace) | Op::ReplaceDelayed(replace, _) | Op::ChangeSchedule(replace, _) => replace.due_ms,
        Op::Touch(touch) => touch.due_ms,
        Op::Tracking(op) if let TrackingOp::Postpone { touch, .. } = &**op => touch.due_ms,
        other => panic!("{other:?} has no due"),
    }
}

#[test]
fn a_schedule_begins_when_the_create_was_received() {
    let none = Stored::default();
    let created = |received_ms, definition: Definition| {
        let request = Request {
            received_ms,
            ..request(Intent::Create(definition))
        };
        match decide(&request, &none, at(NOW)) {
            Ok(Decision::Propose(op, written)) => {
                assert_eq!((written.revision, written.is_new), (1, true));
                Ok(due_of(&op))
            }
            Err(Undecided::Rejected(rejection)) => Err(rejection),
            other => panic!("{other:?}"),
        }
    };
    let this_hour = 1_000 * HOUR;
    assert_eq!(created(NOW, hourly()), Ok(this_hour + HOUR));
    assert_eq!(
        created(this_hour - 1, hourly()),
        Ok(this_hour),
        "the request came before the hour, and reached the leader after it"
    );
    assert_eq!(
        created(this_hour - HOUR, hourly()),
        Ok(this_hour),
        "a clock that is far behind is ignored"
    );
    assert_eq!(
        created(u64::MAX, hourly()),
        Ok(this_hour + HOUR),
        "a clock that is ahead is ignored"
    );
    assert_eq!(
        created(NOW, once(NOW - 999, "http://x/")),
        Ok(NOW - 999),
        "an instant less than a second ago"
    );
    let past = Err(Rejection::Past { now_ms: NOW });
    assert_eq!(created(NOW, once(NOW - 1_000, "http://x/")), past);
}

#[test]
fn a_create_is_decided_without_a_look_at_the_task_and_again_if_there_is_one() {
    let create = request(Intent::Create(hourly()));
    let unread = decide_unread(&create, at(NOW));
    assert_eq!(unread, decide(&create, &Stored::default(), at(NOW)).ok());
    let Some(Decision::Propose(op, _)) = unread else {
        panic!("nothing is proposed")
    };
    let taken = has(cron("5 * * * *", "http://x/"), 1_001 * HOUR);
    let mut batch = Batch::new(&taken, GroupState::default());
    assert_eq!(batch.apply(&op), Ok(Reply::Changed), "the other task stays");
    for read in [Intent::Create(once(NOW - 2 * HOUR, "http://x/")), Intent::Run] {
        assert_eq!(decide_unread(&request(read), at(NOW)), None);
    }
}

#[test]
fn a_repeated_create_is_a_success_and_a_different_one_is_refused() {
    let stored = has(hourly(), 1_001 * HOUR);
    assert!(is_done(&stored, Intent::Create(hourly())));
    let other = cron("0 * * * *", "http://y/");
    assert_eq!(decided(&stored, Intent::Create(other)), Err(Rejection::Taken));
    let old = once(HOUR, "http://x/");
    assert!(
        is_done(&has(old.clone(), HOUR), Intent::Create(old.clone())),
        "even after its instant has passed"
    );
    assert_eq!(
        decided(&stored, Intent::Create(old)),
        Err(Rejection::Past { now_ms: NOW }),
        "this error comes first"
    );
    let deleted = but(stored, |state| state.life = Life::Deleted);
    assert_eq!(decided(&deleted, Intent::Create(hourly())), Err(Rejection::Taken));
}

#[test]
fn a_put_creates_or_replaces_a_task_under_its_condition() {
    let none = Stored::default();
    let put = |condition| Intent::Put(cron("@daily", "http://x/"), condition);
    let Op::Create(create) = proposed(&none, put(Condition::None)) else {
        panic!("a create")
    };
    assert_eq!(create.stamp.map(|stamp| stamp.request), Some(5));
    assert!(matches!(proposed(&none, put(Condition::Absent)), Op::Create(_)));
    assert_eq!(decided(&none, put(Condition::Revision(1))), Err(Rejection::NotFound));
    let stored = has(hourly(), 1_001 * HOUR);
    for condition in [Condition::None, Condition::Revision(1)] {
        let Op::ChangeSchedule(replace, _) = proposed(&stored, put(condition)) else {
            panic!("a replacement")
        };
        assert_eq!((replace.revision, replace.stamp.request), (2, 5));
    }
    assert_eq!(
        decided(&stored, put(Condition::Revision(2))),
        Err(Rejection::Outdated { revision: 1 })
    );
    assert_eq!(
        decided(&stored, put(Condition::Absent)),
        Err(Rejection::Exists { revision: 1 })
    );
    let deleted = but(stored, |state| state.life = Life::Deleted);
    assert_eq!(decided(&deleted, put(Condition::None)), Err(Rejection::Deleted));
}

#[test]
fn a_repeated_write_gets_the_first_answer_and_is_not_done_again() {
    let answered = |state: &mut TaskState| {
        state.idempotency_records.push(IdempotencyRecord {
            request: 5,
            at_ms: 0,
            revision: 1,
        });
    };
    let stored = but(has(hourly(), 1_001 * HOUR), answered);
    let other = cron("@daily", "http://x/");
    for intent in [
        Intent::Put(other, Condition::None),
        Intent::Run,
        Intent::Touch(When::After(1)),
    ] {
        assert!(is_done(&stored, intent));
    }
}

#[test]
fn a_put_of_the_same_definition_changes_nothing_unless_the_task_has_ended() {
    let put = |definition: &Definition, condition| Intent::Put(definition.clone(), condition);
    let stored = has(hourly(), 1_001 * HOUR);
    assert!(is_done(&stored, put(&hourly(), Condition::None)));
    assert!(
        is_done(&stored, put(&hourly(), Condition::Absent)),
        "a repetition of the create"
    );
    assert!(
        is_done(&stored, put(&hourly(), Condition::Revision(0))),
        "a repetition of the replacement"
    );
    assert!(!is_done(&stored, put(&hourly(), Condition::Revision(1))));
    let ended = but(stored, |state| state.life = Life::Finished);
    assert!(
        !is_done(&ended, put(&hourly(), Condition::None)),
        "a periodic task starts again"
    );
    let fired = once(1_000 * HOUR, "http://x/");
    let ended = but(has(fired.clone(), 0), |state| state.life = Life::Finished);
    assert!(
        is_done(&ended, put(&fired, Condition::None)),
        "a timer does not start again"
    );
}

#[test]
fn a_replacement_does_not_fire_a_due_again() {
    let fired = |state: &mut TaskState| {
        state.outcomes.push(Outcome {
            revision: 1,
            fire: FireKey::scheduled(1_001 * HOUR),
            count: 1,
            attempts: 1,
            verdict: Verdict::Delivered,
            reason: Reason::Http(200),
            is_sent: true,
            at_ms: 0,
            edits: 0,
            has_reported_doubt: false,
        });
    };
    // Another schedule with the same next due times.
    let other = cron("0 * * 1-11 *", "http://y/");
    let put = || Intent::Put(other.clone(), Condition::None);
    let stored = has(hourly(), 1_002 * HOUR);
    assert_eq!(due_of(&proposed(&stored, put())), 1_001 * HOUR);
    let ahead = but(stored, fired);
    assert_eq!(
        due_of(&proposed(&ahead, put())),
        1_002 * HOUR,
        "the clock of an earlier leader was ahead"
    );
}

#[test]
fn a_patch_changes_only_the_fields_it_names() {
    let mut old = hourly();
    old.callback.body = br#"{"a":1,"b":2}"#.to_vec();
    let stored = has(old, 1_001 * HOUR);
    let patch = r#"{"callback":{"body":{"b":null,"c":3}},"delivery":"at_most_once"}"#.to_owned();
    let Op::Replace(replace) = proposed(&stored, Intent::Patch(patch, Condition::Revision(1))) else {
        panic!("a replacement")
    };
    let task = stored::decode_task(&replace.task).expect("just encoded");
    let mut expected = hourly();
    expected.callback.body = br#"{"a":1,"c":3}"#.to_vec();
    expected.delivery = Delivery::AtMostOnce;
    assert_eq!(task.definition, expected);
    assert!(is_done(&stored, Intent::Patch("{}".to_owned(), Condition::None)));
    let none = decided(&Stored::default(), Intent::Patch("{}".to_owned(), Condition::None));
    assert_eq!(none, Err(Rejection::NotFound));
}

#[test]
fn a_delete_is_done_once() {
    let stored = has(hourly(), 1_001 * HOUR);
    let delete = || Intent::Delete(Condition::None);
    assert!(matches!(
        proposed(&stored, delete()),
        Op::Lifecycle(LifecycleOp::Delete { .. })
    ));
    assert_eq!(decided(&Stored::default(), delete()), Err(Rejection::NotFound));
    let deleted = but(stored, |state| state.life = Life::Deleted);
    assert!(matches!(
        proposed(&deleted, delete()),
        Op::Lifecycle(LifecycleOp::DeleteAgain { .. })
    ));
}

#[test]
fn dues_during_a_pause_are_skipped_and_a_one_shot_is_held() {
    let paused = |stored| {
        but(stored, |state: &mut TaskState| {
            state.pause = Some(crate::task::PauseState {
                at_ms: 0,
                until_ms: None,
                note: String::new(),
            });
        })
    };
    let periodic = paused(has(hourly(), 990 * HOUR));
    let passed = Some(Passed {
        from_ms: 990 * HOUR,
        count: 11,
        next_due_ms: Some(1_001 * HOUR),
    });
    let Op::Resume(resume) = proposed(&periodic, Intent::Resume) else {
        panic!("a resume")
    };
    assert_eq!(resume.passed, passed);
    let Op::Lifecycle(LifecycleOp::Delete { delete, .. }) = proposed(&periodic, Intent::Delete(Condition::None)) else {
        panic!("a delete")
    };
    assert_eq!(delete.passed, passed);
    let Op::Resume(resume) = proposed(&paused(has(once(990 * HOUR, "http://x/"), 990 * HOUR)), Intent::Resume) else {
        panic!("a resume")
    };
    assert_eq!(resume.passed, None);
    assert!(
        is_done(&has(hourly(), 1_001 * HOUR), Intent::Resume),
        "it is not paused"
    );
}

#[test]
fn a_refused_pause_run_or_touch_has_a_reason() {
    let stored = has(hourly(), 1_001 * HOUR);
    let pause = |until_ms| Intent::Pause {
        until_ms,
        note: String::new(),
    };
    let past = Err(Rejection::Past { now_ms: NOW });
    assert!(matches!(proposed(&stored, pause(Some(NOW + 1))), Op::Pause(_)));
    assert_eq!(decided(&stored, pause(Some(NOW))), past);
    assert_eq!(decided(&stored, Intent::Touch(When::At(HOUR))), past);
    assert_eq!(due_of(&proposed(&stored, Intent::Touch(When::After(7)))), NOW + 7);
    let ended = but(stored.clone(), |state| {
        state.life = Life::Finished;
        state.next_due_ms = None;
    });
    assert_eq!(decided(&ended, pause(None)), Err(Rejection::Finished));
    assert_eq!(decided(&ended, Intent::Touch(When::After(1))), Err(Rejection::Finished));
    assert!(
        matches!(proposed(&ended, Intent::Run), Op::Run(_)),
        "a finished task can be run"
    );
    let full = but(stored, |state| {
        let live = |number| crate::task::LiveFire {
            fire: FireKey {
                due_ms: 1,
                trigger: crate::task::Trigger::Manual,
                number,
            },
            run: 0,
            attempts: 0,
            phase: crate::task::Phase::Queued { at_ms: 1 },
        };
        state.live = (1..=8).map(live).collect();
    });
    assert_eq!(decided(&full, Intent::Run), Err(Rejection::Busy { waiting: 8 }));
}

#[test]
fn a_task_that_is_replaced_while_it_is_read_is_read_again() {
    let mut stored = has(hourly(), 1_001 * HOUR);
    stored.0.as_mut().expect("a task").state.revision = 2;
    let put = request(Intent::Put(hourly(), Condition::None));
    assert_eq!(decide(&put, &stored, at(NOW)), Err(Undecided::Raced));
}

fn url(url: &str) -> Intent {
    Intent::Patch(format!(r#"{{"callback":{{"url":"{url}"}}}}"#), Condition::None)
}

fn paused(stored: Stored, at_ms: u64, until_ms: Option<u64>) -> Stored {
    but(stored, |state| {
        state.pause = Some(crate::task::PauseState {
            at_ms,
            until_ms,
            note: String::new(),
        });
    })
}

#[test]
fn a_patched_body_has_the_same_limit_as_a_new_one() {
    let patch = |bytes: usize| format!(r#"{{"callback":{{"body":{{"b":"{}"}}}}}}"#, "x".repeat(bytes));
    let mut old = hourly();
    old.callback.body = format!("{{\"a\":\"{}\"}}", "x".repeat(BODY_BYTES_MAX / 2)).into_bytes();
    let stored = has(old, 1_001 * HOUR);
    proposed(&stored, Intent::Patch(patch(BODY_BYTES_MAX / 2 - 50), Condition::None));
    let refused = decided(&stored, Intent::Patch(patch(BODY_BYTES_MAX / 2), Condition::None));
    assert!(matches!(refused, Err(Rejection::Invalid(invalid)) if invalid.fault == Fault::TooLarge));
}

#[test]
fn a_pause_skips_only_the_dues_within_it() {
    let passed = |stored: &Stored| match proposed(stored, Intent::Resume) {
        Op::Resume(resume) => resume
            .passed
            .map(|passed| (passed.from_ms, passed.count, passed.next_due_ms)),
        other => panic!("{other:?}"),
    };
    let due_ms = 1_000 * HOUR;
    let stored = || has(hourly(), due_ms);
    assert_eq!(
        passed(&paused(stored(), due_ms - 1, None)),
        Some((due_ms, 1, Some(due_ms + HOUR)))
    );
    assert_eq!(
        passed(&paused(stored(), due_ms + 1, None)),
        None,
        "it may be firing already"
    );
    let earlier_ms = due_ms - 5 * HOUR;
    let held = paused(has(hourly(), earlier_ms), earlier_ms + 1, None);
    assert_eq!(
        passed(&held),
        Some((earlier_ms + HOUR, 5, Some(due_ms + HOUR))),
        "the due time from before the pause is not counted"
    );
    assert_eq!(
        passed(&paused(stored(), 0, Some(due_ms))),
        None,
        "this due time ends the pause"
    );
}

#[test]
fn a_touch_never_fires_the_same_due_twice() {
    let touch = |at_ms| Intent::Touch(When::At(at_ms));
    let fired_ms = 1_000 * HOUR;
    let stored = but(has(hourly(), fired_ms + HOUR), |state| {
        state.outcomes.push(Outcome {
            revision: 1,
            fire: FireKey::scheduled(fired_ms),
            count: 1,
            attempts: 1,
            verdict: Verdict::Delivered,
            reason: Reason::Http(200),
            is_sent: true,
            at_ms: fired_ms + 9,
            edits: 0,
            has_reported_doubt: false,
        });
    });
    assert_eq!(due_of(&proposed(&stored, touch(fired_ms))), fired_ms + 1);
    let has_come = has(hourly(), fired_ms);
    assert_eq!(decided(&has_come, touch(NOW + 7)), Err(Rejection::Firing));
    let comes_soon = has(hourly(), NOW + 90);
    assert_eq!(
        decided(&comes_soon, touch(NOW + 700)),
        Err(Rejection::Firing),
        "it may be fired before the touch is committed"
    );
    assert_eq!(due_of(&proposed(&paused(has_come, 0, None), touch(NOW + 7))), NOW + 7);
}

#[test]
fn a_jitter_is_a_delay_of_the_task_below_its_shortest_interval() {
    let spread = |jitter_ms| {
        let mut definition = hourly();
        definition.bounds.jitter_ms = jitter_ms;
        definition
    };
    let Op::CreateDelayed(create, delay_ms) = proposed(&Stored::default(), Intent::Create(spread(HOUR - 1))) else {
        panic!("it has no delay");
    };
    assert_eq!(create.due_ms, 1_001 * HOUR, "the due time is that of the schedule");
    assert!((1..HOUR).contains(&delay_ms), "{delay_ms}");
    let refused = decided(&Stored::default(), Intent::Create(spread(HOUR)));
    let Err(Rejection::BadSchedule(why)) = refused else {
        panic!("{refused:?}");
    };
    assert!(
        why.contains("`schedule.jitter` must be shorter") && why.contains("1h"),
        "{why}"
    );
}

#[test]
fn a_due_that_waits_for_its_delay_can_be_moved_and_survives_a_patch() {
    let mut spread = hourly();
    spread.bounds.jitter_ms = HOUR / 2;
    let started = |delay_ms| but(has(spread.clone(), 1_000 * HOUR), |state| state.delay_ms = delay_ms);
    let rename = || Intent::Patch(r#"{"name":"n"}"#.to_owned(), Condition::None);
    let waiting = started(HOUR / 4);
    assert_eq!(due_of(&proposed(&waiting, rename())), 1_000 * HOUR);
    assert_eq!(
        due_of(&proposed(&waiting, Intent::Touch(When::After(HOUR)))),
        NOW + HOUR
    );
    let firing = started(400);
    assert_eq!(
        due_of(&proposed(&firing, rename())),
        1_000 * HOUR,
        "its fire has started, and goes on"
    );
    assert_eq!(
        decided(&firing, Intent::Touch(When::After(HOUR))),
        Err(Rejection::Firing)
    );
}

#[test]
fn exclusions_that_leave_nothing_are_refused() {
    let mut never = hourly();
    let (expression, timezone) = ("0 * * * *".to_owned(), "UTC".to_owned());
    never.bounds.exclude = vec![Exclusion::Cron { expression, timezone }];
    let refused = decided(&Stored::default(), Intent::Create(never.clone()));
    assert!(
        matches!(&refused, Err(Rejection::BadSchedule(why)) if why.contains("cannot be found within 500000 steps")),
        "{refused:?}"
    );
    never.bounds.end_ms = Some(NOW + 10_000 * HOUR);
    let why = "`schedule.exclude` excludes all future runs".to_owned();
    assert_eq!(
        decided(&Stored::default(), Intent::Create(never)),
        Err(Rejection::BadSchedule(why))
    );
}
