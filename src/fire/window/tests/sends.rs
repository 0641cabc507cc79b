//! The bar of a delete against the last look of an attempt.

use super::*;
use xcron_cluster::raft::Unrecorded::{DueUntil, InFlight};
use xcron_types::limits::UNRECORDED_TASKS_MAX;

/// Starts a fire of this task that is due at `due_ms`.
fn begun(window: &mut Window, key: TaskKey, due_ms: u64) -> Ticket {
    window.added(due_ms, key, ENTRY);
    let ticket = window.take_due(due_ms, 1, |_| 10)[0].2;
    assert!(window.begin(&ticket));
    ticket
}

fn first_window() -> Window {
    opened(1, &Index::new(), 10_000, 100)
}

#[test]
fn a_bar_stops_a_task_that_comes_into_the_window_later_until_its_last_lift() {
    let mut window = first_window();
    assert_eq!([window.bar(key(1)), window.bar(key(1))], [Some(DueUntil(0)); 2]);
    let (barred, other) = (begun(&mut window, key(1), 5), begun(&mut window, key(2), 5));
    assert!(window.pass(&other, 5));
    for _ in 0..2 {
        assert!(!window.pass(&barred, 5));
        window.lift(key(1));
    }
    assert!(window.pass(&barred, 5));
}

#[test]
fn an_attempt_is_in_flight_from_its_last_look_to_its_release() {
    for next in [Next::Nothing, Next::Defer(9, ENTRY)] {
        let mut window = first_window();
        let ticket = begun(&mut window, key(1), 5);
        assert!(window.pass(&ticket, 5));
        assert_eq!(window.bar(key(1)), Some(InFlight));
        window.released(&ticket, next);
        assert_eq!(window.bar(key(1)), Some(DueUntil(0)));
    }
}

#[test]
fn unrecorded_attempts_stay_in_doubt_one_by_one_and_then_all_together() {
    let mut window = first_window();
    for due_ms in 1..=UNRECORDED_TASKS_MAX as u64 + 1 {
        assert_eq!(window.bar(key(0xff)), Some(DueUntil(0)));
        let key = TaskKey(u128::from(due_ms).to_be_bytes());
        let ticket = begun(&mut window, key, due_ms);
        assert!(window.pass(&ticket, due_ms));
        window.note_unrecorded(&ticket);
        window.released(&ticket, Next::Nothing);
        assert_eq!(window.bar(key), Some(DueUntil(due_ms)));
    }
    assert_eq!(window.bar(key(0xff)), Some(DueUntil(UNRECORDED_TASKS_MAX as u64 + 1)));
}

#[test]
fn a_later_leader_proves_nothing_before_it_knows_the_time() {
    let mut window = opened(2, &Index::new(), 10, 100);
    assert_eq!(window.bar(key(1)), None);
    window.note_earlier_leaders(|| 7);
    window.note_earlier_leaders(|| 9);
    assert_eq!(window.bar(key(1)), Some(DueUntil(7)));
}

#[test]
fn a_window_that_replaces_one_of_the_same_leadership_keeps_its_bars_and_doubts_its_attempts() {
    let (mut former, mut window) = (first_window(), first_window());
    former.bar(key(1));
    window.continue_bars(&mut former);
    let ticket = begun(&mut window, key(1), 5);
    assert!(!window.pass(&ticket, 5));
    assert_eq!(window.bar(key(2)), None);
}
