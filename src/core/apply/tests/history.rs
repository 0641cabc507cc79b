//! The history: old outcomes move into pages with their attempts, and old pages are removed.

use super::*;
use crate::task::HistoryLimit;
use xcron_types::limits::{HISTORY_MS, HISTORY_PAGE_OUTCOMES};

/// Delivers the due time number `n` of the task, each one second after the one before.
fn deliver(n: u64, at_ms: u64) -> Op<'static> {
    let due_ms = 100 + n * 1_000;
    let delivered = settled(at("a", 1, due_ms, Some(due_ms + 1_000)), 1, AttemptResult::Delivered);
    Op::RecordAttempt(RecordAttempt {
        took_ms: Some(7),
        at_ms,
        ..delivered
    })
}

/// The due times of all outcomes, oldest first.
fn all_dues(model: &Model) -> Vec<u64> {
    let pages = model.pages.borrow();
    let stored = pages.values().flat_map(|page| page.outcomes.iter());
    let state = model.state_of("a");
    stored
        .chain(&state.outcomes)
        .map(|outcome| outcome.fire.due_ms)
        .collect()
}

#[test]
fn old_outcomes_move_into_pages_with_their_attempts() {
    let model = led_with_task();
    for n in 0..31 {
        assert_eq!(model.one(deliver(n, 200 + n)), Reply::Done);
        model.check();
    }
    assert_eq!(all_dues(&model), (0..31).map(|n| 100 + n * 1_000).collect::<Vec<_>>());
    let state = model.state_of("a");
    assert_eq!(state.attempts.len(), state.outcomes.len());
    for page in model.pages.borrow().values() {
        assert_eq!(
            (page.outcomes.len(), page.attempts.len()),
            (HISTORY_PAGE_OUTCOMES, HISTORY_PAGE_OUTCOMES)
        );
        assert_eq!((page.attempts[0].node, page.attempts[0].took_ms), (1, 7));
    }
    assert_eq!(model.one(delete("a", 1, 50, 500)), Reply::Done);
    assert_eq!(model.one(expire("a", 500)), Reply::Done);
    assert!(model.pages.borrow().is_empty(), "they expire with the task");
}

#[test]
fn pages_are_bounded_by_number_and_age() {
    let model = led_with_task();
    let most = u64::from(HistoryLimit::default().pages()) * HISTORY_PAGE_OUTCOMES as u64;
    let ops: Vec<_> = (0..most + 100).map(|n| deliver(n, 200)).collect();
    model.apply(&ops);
    model.check();
    assert_eq!(model.pages.borrow().len(), HistoryLimit::default().pages() as usize);
    assert_eq!(all_dues(&model).last(), Some(&(100 + (most + 99) * 1_000)));
    // Outcomes of more than a week later.
    for n in 0..8 {
        model.one(deliver(most + 100 + n, 201 + HISTORY_MS));
        model.check();
    }
    let pages = model.pages.borrow();
    assert!(pages.len() <= 2, "{} pages", pages.len());
}

#[test]
fn a_trim_removes_the_oldest_pages_and_nothing_else() {
    let model = led_with_task();
    model.apply(&(0..31).map(|n| deliver(n, 200)).collect::<Vec<_>>());
    let (dues, mut state) = (all_dues(&model), model.state_of("a"));
    let trim = |id, first| model.one(Op::Trim { key: key(id), first });
    assert_eq!(trim("a", 3), Reply::Done);
    for (id, first) in [("a", 3), ("a", 1), ("a", state.pages.end + 1), ("other", 1)] {
        assert_eq!(trim(id, first), Reply::Changed, "{id} {first}");
    }
    model.check();
    state.pages.first = 3;
    assert_eq!(model.state_of("a"), state);
    assert_eq!(all_dues(&model), dues[3 * HISTORY_PAGE_OUTCOMES..]);
}
