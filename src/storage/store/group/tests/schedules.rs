//! Tests which tasks the store lists for the check of due times, and which rows it reads to decide that.

use super::*;
use crate::store::testing::Failing;
use xcron_core::task::testing::{cron, old_ledger, upgraded_ledger};
use xcron_core::task::{Definition, PauseState};

fn hourly() -> Definition {
    cron("0 * * * *", "http://x/")
}

fn pending() -> TaskState {
    TaskState::new(50, Target([9; 16]))
}

fn without_due_time(dues_past: u64) -> TaskState {
    TaskState {
        next_due_ms: None,
        dues_past,
        ..pending()
    }
}

/// Writes the rows of a task. A deleted task has no definition.
fn put(store: &GroupStore, id: &str, definition: Option<Definition>, state: &TaskState) {
    let encoded = definition.map(|definition| stored::encode_task(&task(id, definition)));
    let mut changes = Changes {
        tasks: vec![(key_of(id), encoded)],
        states: vec![(key_of(id), Some(stored::encode_state(state)))],
        ..Changes::default()
    };
    store.commit(&GroupMeta::default(), &mut changes).expect("writable");
}

fn is_listed(definition: Option<Definition>, state: &TaskState) -> bool {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();
    put(&store, "a", definition, state);

    let (listed, _) = store.schedules_bounded(&[], 10).expect("readable");
    !listed.is_empty()
}

#[test]
fn no_definition_of_an_ended_order_is_read() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    create(&store, &mut meta, "deleted", 50);
    run(&store, &mut meta, &delete("deleted", 45, 200));
    put(&store, "finished", Some(once(50, "http://x/")), &without_due_time(1));

    let kv = Failing::new(store.kv().clone());
    let counted = GroupStore::unchecked(kv.clone(), store.groups(), store.group());
    let (listed, _) = counted.schedules_bounded(&[], 10).expect("readable");

    assert!(listed.is_empty());
    assert_eq!(kv.rows_read.load(Ordering::SeqCst), 2, "only the two states");
}

#[test]
fn a_pending_order_is_skipped() {
    assert!(!is_listed(Some(once(50, "http://x/")), &pending()));
}

#[test]
fn a_schedule_is_listed_before_its_first_run() {
    assert!(is_listed(Some(hourly()), &pending()));
}

#[test]
fn a_schedule_that_ended_after_two_runs_is_listed() {
    assert!(is_listed(Some(hourly()), &without_due_time(2)));
}

#[test]
fn a_paused_schedule_without_a_due_time_is_listed() {
    let mut state = without_due_time(0);
    state.pause = Some(PauseState {
        at_ms: 1,
        until_ms: None,
        note: String::new(),
    });
    assert!(is_listed(Some(hourly()), &state));
}

#[test]
fn a_deleted_task_with_a_ledger_is_listed() {
    for ledger in [old_ledger(), upgraded_ledger()] {
        let mut state = without_due_time(1);
        state.ledger = Some(Box::new(ledger));
        assert!(is_listed(None, &state), "{:?}", state.ledger);
    }
}

#[test]
fn a_deleted_task_with_a_retired_ledger_is_listed() {
    let mut state = without_due_time(1);
    state.retired_ledger = Some(Box::new(upgraded_ledger()));
    assert!(is_listed(None, &state));
}

#[test]
fn the_scan_continues_after_a_page_of_skipped_orders() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();
    let mut ids = ["a", "b"];
    ids.sort_by_key(|id| key::task(key_of(id)));
    let [order, schedule] = ids;
    put(&store, order, None, &without_due_time(0));
    put(&store, schedule, Some(hourly()), &pending());

    let (first_page, next) = store.schedules_bounded(&[], 1).expect("readable");
    assert!(first_page.is_empty());

    let next = next.expect("a task is left");
    let (second_page, _) = store.schedules_bounded(&next, 1).expect("readable");
    let keys: Vec<TaskKey> = second_page.iter().map(|(_, key, _)| *key).collect();
    assert_eq!(keys, [key_of(schedule)]);
}
