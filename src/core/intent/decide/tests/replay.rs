//! Due times of the past, failed fires, and the next due time that is skipped.

use super::*;
use xcron_types::id::FireId;

#[test]
fn a_backfill_has_the_due_times_of_its_span() {
    let stored = has(hourly(), 1_001 * HOUR);
    let backfill = |from_ms, to_ms| Intent::Backfill { from_ms, to_ms };
    let Op::Backfill(filled) = proposed(&stored, backfill(10 * HOUR, 12 * HOUR)) else {
        panic!("it is a backfill")
    };
    assert_eq!(filled.dues_ms, [10 * HOUR, 11 * HOUR]);
    assert!(is_done(&stored, backfill(10 * HOUR + 1, 11 * HOUR)), "there is none");
    let Op::Backfill(filled) = proposed(&stored, backfill(NOW - HOUR, u64::MAX)) else {
        panic!("it is a backfill")
    };
    assert!(filled.dues_ms.iter().all(|due_ms| *due_ms <= NOW), "no fire is early");
    let this_hour = NOW / HOUR * HOUR;
    let waits = has(hourly(), this_hour);
    assert!(
        is_done(&waits, backfill(this_hour, u64::MAX)),
        "the schedule itself is about to fire it"
    );
    let held = paused(waits, this_hour - 1, None);
    assert!(matches!(
        proposed(&held, backfill(this_hour, u64::MAX)),
        Op::Backfill(_)
    ));
    assert_eq!(
        decided(&stored, backfill(0, 102 * HOUR)),
        Err(Rejection::Busy { waiting: 0 })
    );
}

#[test]
fn a_failed_fire_is_found_by_its_id() {
    let fire = FireKey::scheduled(HOUR);
    let outcome = Outcome {
        fire,
        revision: 1,
        count: 1,
        attempts: 6,
        verdict: Verdict::Failed,
        reason: Reason::Http(500),
        is_sent: true,
        at_ms: HOUR,
        edits: 0,
        has_reported_doubt: false,
    };
    // The URL was corrected since then.
    let stored = but(has(hourly(), 1_001 * HOUR), |state| {
        state.failures.open(outcome);
        state.revision = 2;
    });
    let stored = Stored(stored.0.map(|mut view| {
        view.task.revision = 2;
        view
    }));
    let key = TaskId::parse("t").expect("valid").key();
    let Op::Redrive(redrive) = proposed(&stored, Intent::Redrive(fire.id(key, 1))) else {
        panic!("it is a redrive")
    };
    assert_eq!((redrive.fire, redrive.fired_revision, redrive.revision), (fire, 1, 2));
    let other = FireId::parse(&"0".repeat(32)).expect("an id");
    assert_eq!(decided(&stored, Intent::Redrive(other)), Err(Rejection::NotFailed));
}

/// A task whose next due time, a year ahead, was skipped could not fire before that year was over.
#[test]
fn a_skipped_due_time_does_not_hold_back_a_new_schedule() {
    let year = 365 * 24 * HOUR;
    let next_ms = NOW.next_multiple_of(HOUR) + year;
    let stored = but(has(hourly(), next_ms + HOUR), |state| {
        state.is_touched = true;
        state.outcomes.push(Outcome {
            fire: FireKey::scheduled(next_ms),
            revision: state.revision,
            count: 1,
            attempts: 0,
            verdict: Verdict::Skipped,
            reason: Reason::Asked,
            is_sent: false,
            at_ms: NOW,
            edits: 0,
            has_reported_doubt: false,
        });
    });
    let put = Intent::Put(cron("*/5 * * * *", "http://x/"), Condition::None);
    assert_eq!(due_of(&proposed(&stored, put)), NOW.next_multiple_of(5 * 60_000));
    assert_eq!(due_of(&proposed(&stored, Intent::Touch(When::After(7)))), NOW + 7);
    let at_the_skipped = || Intent::Touch(When::At(next_ms));
    assert_eq!(
        due_of(&proposed(&stored, at_the_skipped())),
        next_ms + 1,
        "the skipped one has an outcome"
    );
    let updated = but(stored, |state| state.outcomes[0].revision -= 1);
    let due_ms = due_of(&proposed(&updated, at_the_skipped()));
    assert_eq!(due_ms, next_ms, "that was another revision");
}

#[test]
fn the_next_due_is_skipped_unless_it_has_come() {
    let skipped = |stored: &Stored| match proposed(stored, Intent::SkipNext) {
        Op::SkipNext(skip) => (skip.expected_ms, skip.next_due_ms),
        other => panic!("{other:?}"),
    };
    let next_ms = NOW.next_multiple_of(HOUR) + HOUR;
    assert_eq!(skipped(&has(hourly(), next_ms)), (next_ms, Some(next_ms + HOUR)));
    assert_eq!(skipped(&has(once(next_ms, "http://x/"), next_ms)), (next_ms, None));
    let soon = has(once(NOW + 90, "http://x/"), NOW + 90);
    assert_eq!(decided(&soon, Intent::SkipNext), Err(Rejection::Firing));
    let ended = but(soon, |state| state.next_due_ms = None);
    assert_eq!(decided(&ended, Intent::SkipNext), Err(Rejection::Finished));
    let last_ms = NOW / HOUR * HOUR;
    let held = paused(has(hourly(), last_ms), last_ms - HOUR, None);
    assert_eq!(
        skipped(&held),
        (last_ms + HOUR, Some(last_ms + 2 * HOUR)),
        "those of the pause are skipped anyway"
    );
}
