//! Tests of the trusted clock with a clock that is moved by hand: when it is not trusted, for how long, and how trust
//! returns.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

#[derive(Debug, Default)]
struct ManualClock {
    wall_ms: AtomicU64,
    monotonic_ms: AtomicU64,
}

impl ManualClock {
    fn pass(&self, wall_ms: u64, monotonic_ms: u64) {
        self.wall_ms.fetch_add(wall_ms, Ordering::SeqCst);
        self.monotonic_ms.fetch_add(monotonic_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic_ms.load(Ordering::SeqCst))
    }
}

fn since(trusted_clock: &TrustedClock) -> Option<Duration> {
    trusted_clock.distrust().map(|(since, _)| since)
}

#[test]
fn a_clock_that_jumped_is_not_trusted_until_it_is_compared() {
    let manual = Arc::new(ManualClock::default());
    let trusted_clock = alone(&manual, None);
    manual.pass(1_000_000, 1_000_000);
    assert_eq!(trusted_clock.wall_ms(), Some(1_000_000));
    manual.pass(3_600_000, 10);
    assert_eq!(trusted_clock.wall_ms(), None);
    let first = since(&trusted_clock);
    trusted_clock.compared(first, 3_600_000, By::Peers);
    assert_eq!(
        trusted_clock.distrust().map(|(_, distrust)| distrust),
        Some(Distrust::Jumped)
    );
    trusted_clock.compared(None, 0, By::Peers);
    assert_eq!(trusted_clock.wall_ms(), None, "the comparison was made before the jump");
    trusted_clock.compared(first, -40, By::Peers);
    assert_eq!(trusted_clock.wall_ms(), Some(4_600_000));
}

#[test]
fn a_comparison_during_another_jump_is_ignored() {
    let manual = Arc::new(ManualClock::default());
    let trusted_clock = TrustedClock::new(manual.clone(), true, HOLD, None, Arc::default());
    assert_eq!(trusted_clock.distrust(), Some((Duration::ZERO, Distrust::Unknown)));
    let first = since(&trusted_clock);
    manual.pass(10_000, 20);
    trusted_clock.compared(first, 0, By::Peers);
    assert_eq!(trusted_clock.wall_ms(), None);
}

#[test]
fn slewing_is_accepted_and_a_large_offset_is_not() {
    let manual = Arc::new(ManualClock::default());
    let trusted_clock = alone(&manual, None);
    for _ in 0..100 {
        manual.pass(1_100, 1_000);
        assert!(trusted_clock.wall_ms().is_some());
        trusted_clock.compared(None, 100, By::Peers);
    }
    trusted_clock.compared(None, 501, By::Peers);
    assert_eq!(
        trusted_clock.distrust().map(|(_, distrust)| distrust),
        Some(Distrust::Off)
    );
    trusted_clock.compared(since(&trusted_clock), 500, By::Peers);
    assert!(trusted_clock.wall_ms().is_some());
}

const HOLD: Duration = Duration::from_mins(15);
const MONTH_MS: u64 = 30 * DAY_MS;
const DAY_MS: u64 = 86_400_000;
const START_MS: u64 = 1_772_323_200_000;

fn alone(manual: &Arc<ManualClock>, kept_ms: Option<u64>) -> TrustedClock {
    TrustedClock::new(manual.clone(), false, HOLD, kept_ms, Arc::default())
}

/// A node without peers that has been running for an hour.
fn running() -> (Arc<ManualClock>, TrustedClock) {
    let manual = Arc::new(ManualClock::default());
    manual.pass(START_MS, 3_600_000);
    let trusted_clock = alone(&manual, None);
    (manual, trusted_clock)
}

/// Does the same as `cluster/admin/clocks.rs` for a node without peers.
fn ask_nobody(trusted_clock: &TrustedClock) {
    if trusted_clock.has_lasted() {
        trusted_clock.compared(since(trusted_clock), 0, By::Time);
    }
}

#[test]
fn a_node_without_peers_holds_a_large_jump_for_the_waiting_time() {
    let (manual, trusted_clock) = running();
    manual.pass(MONTH_MS, 10);
    assert_eq!(trusted_clock.wall_ms(), None);
    assert_eq!(
        trusted_clock.hold().map(|hold| hold.moved_ms / 1_000),
        Some(30 * 86_400 - 1)
    );
    for _ in 0..14 {
        manual.pass(60_000, 60_000);
        ask_nobody(&trusted_clock);
        assert_eq!(trusted_clock.wall_ms(), None);
    }
    manual.pass(60_000, 60_000);
    ask_nobody(&trusted_clock);
    assert_eq!(trusted_clock.wall_ms(), Some(START_MS + MONTH_MS + 15 * 60_000));
    assert_eq!((*trusted_clock.corrections().borrow(), trusted_clock.hold()), (1, None));
}

#[test]
fn due_times_of_a_peer_are_checked_when_its_wrong_clock_is_right_again() {
    let (_, trusted_clock) = running();
    let corrections = trusted_clock.corrections();
    trusted_clock.found_wrong([2, 3].into());
    assert_eq!(*corrections.borrow(), 0);
    trusted_clock.found_wrong([3].into());
    assert_eq!((*corrections.borrow(), trusted_clock.is_wrong(3)), (1, true));
}

#[test]
fn a_clock_that_jumps_back_ends_the_hold() {
    let (manual, trusted_clock) = running();
    manual.pass(MONTH_MS, 10);
    assert!(trusted_clock.hold().is_some());
    manual.pass(60_000, 60_000);
    manual.wall_ms.fetch_sub(MONTH_MS, Ordering::SeqCst);
    assert_eq!((trusted_clock.wall_ms(), trusted_clock.hold()), (None, None));
    manual.pass(2_000, 2_000);
    ask_nobody(&trusted_clock);
    assert_eq!(trusted_clock.wall_ms(), Some(START_MS + 62_000));
    assert_eq!(
        trusted_clock.highest_ms(),
        START_MS + 62_000,
        "a time that was never trusted is not stored"
    );
}

#[test]
fn a_clock_that_was_set_back_is_held_until_it_is_accepted() {
    let (manual, trusted_clock) = running();
    assert_eq!(trusted_clock.highest_ms(), START_MS);
    manual.wall_ms.fetch_sub(DAY_MS, Ordering::SeqCst);
    assert!(trusted_clock.hold().is_some_and(|hold| hold.moved_ms < 0));
    assert_eq!(trusted_clock.highest_ms(), START_MS);
    assert!(trusted_clock.accept().is_some());
    assert_eq!(trusted_clock.highest_ms(), START_MS - DAY_MS);
}

#[test]
fn the_operator_or_the_peers_end_a_hold_immediately() {
    let (manual, trusted_clock) = running();
    assert_eq!(trusted_clock.accept(), None, "no jump is held");
    manual.pass(MONTH_MS, 10);
    assert_eq!(trusted_clock.accept().map(|moved_ms| moved_ms > 0), Some(true));
    assert!(trusted_clock.wall_ms().is_some());
    manual.pass(MONTH_MS, 10);
    assert!(trusted_clock.hold().is_some());
    trusted_clock.compared(since(&trusted_clock), 0, By::Peers);
    assert!(trusted_clock.wall_ms().is_some());
}

#[test]
fn small_steps_cannot_add_up_to_a_large_jump() {
    let (manual, trusted_clock) = running();
    let mut trusted = 0;
    for _ in 0..10 {
        manual.pass(4 * 60_000, 10);
        assert_eq!(trusted_clock.wall_ms(), None);
        for _ in 0..10 {
            manual.pass(1_000, 1_000);
            ask_nobody(&trusted_clock);
        }
        trusted += u32::from(trusted_clock.wall_ms().is_some());
    }
    assert_eq!(trusted, 1, "the second step of four minutes is above the limit");
}

#[test]
fn a_start_with_a_clock_within_a_day_is_trusted_and_others_are_held() {
    let at = |kept_ms: u64, wall_ms: u64| {
        let manual = Arc::new(ManualClock::default());
        manual.pass(wall_ms, 5_000);
        (alone(&manual, Some(kept_ms)), manual)
    };
    for trusted_ms in [START_MS - 4 * 60_000, START_MS, START_MS + DAY_MS] {
        assert_eq!(at(START_MS, trusted_ms).0.wall_ms(), Some(trusted_ms));
    }
    assert_eq!(at(START_MS, START_MS - 6 * 60_000).0.wall_ms(), None);
    let (trusted_clock, manual) = at(START_MS, START_MS + MONTH_MS);
    assert!(trusted_clock.hold().is_some());
    manual.pass(15 * 60_000, 15 * 60_000);
    assert_eq!(
        (trusted_clock.wall_ms(), trusted_clock.last_trusted_ms()),
        (None, START_MS)
    );
    ask_nobody(&trusted_clock);
    assert_eq!(trusted_clock.wall_ms(), Some(START_MS + MONTH_MS + 900_000));
}

#[test]
fn the_wide_range_of_a_start_is_narrowed_after_it() {
    let manual = Arc::new(ManualClock::default());
    manual.pass(START_MS, 5_000);
    let trusted_clock = alone(&manual, Some(START_MS - 1_000));
    ask_nobody(&trusted_clock);
    manual.pass(DAY_MS / 2, 10);
    assert!(
        trusted_clock.hold().is_some(),
        "half a day is a large jump for a running node"
    );
}

#[test]
fn while_the_clock_is_not_trusted_time_continues_from_before_the_jump() {
    let (manual, trusted_clock) = running();
    assert_eq!(trusted_clock.best_ms(), START_MS);
    manual.pass(MONTH_MS, 0);
    assert_eq!(trusted_clock.best_ms(), START_MS);
    manual.pass(60_000, 60_000);
    assert_eq!(trusted_clock.best_ms(), START_MS + 60_000);
    // Another jump happens before the first one was confirmed.
    manual.wall_ms.fetch_sub(2 * MONTH_MS, Ordering::SeqCst);
    assert_eq!(trusted_clock.best_ms(), START_MS + 60_000);
    assert!(trusted_clock.accept().is_some());
    assert_eq!(trusted_clock.best_ms(), START_MS + 60_000 - MONTH_MS);
}

#[test]
fn a_clock_with_a_large_offset_is_corrected_by_the_peers() {
    let (manual, trusted_clock) = running();
    trusted_clock.compared(None, 7_000, By::Peers);
    manual.pass(1_000, 1_000);
    assert_eq!(
        (trusted_clock.wall_ms(), trusted_clock.best_ms()),
        (None, START_MS - 6_000)
    );
    // The clock is corrected. This is a jump, but to the time that is already known from the peers.
    manual.wall_ms.fetch_sub(7_000, Ordering::SeqCst);
    assert_eq!(trusted_clock.best_ms(), START_MS - 6_000);
}

#[test]
fn a_start_with_a_clock_that_was_set_back_continues_from_the_last_trusted_time() {
    let manual = Arc::new(ManualClock::default());
    manual.pass(START_MS - DAY_MS, 5_000);
    assert_eq!(alone(&manual, Some(START_MS)).best_ms(), START_MS);
    // After a long stop, the clock is the best source.
    assert_eq!(alone(&manual, Some(START_MS - MONTH_MS)).best_ms(), START_MS - DAY_MS);
}

#[test]
fn the_latest_time_anywhere_survives_a_clock_that_is_set_back() {
    let manual = Arc::new(ManualClock::default());
    let trusted_clock = alone(&manual, None);
    let jump_to = |wall_ms| {
        manual.wall_ms.store(wall_ms, Ordering::SeqCst);
        trusted_clock.compared(since(&trusted_clock), 0, By::Peers);
        assert_eq!(trusted_clock.wall_ms(), Some(wall_ms));
    };
    jump_to(3_600_000);
    manual.pass(700, 700);
    jump_to(1_000);
    assert_eq!(trusted_clock.latest_anywhere_ms(), 3_600_700 + SPREAD_MS);
}

#[test]
fn the_latest_time_anywhere_ignores_a_large_jump_that_was_never_trusted() {
    let manual = Arc::new(ManualClock::default());
    let trusted_clock = alone(&manual, None);
    manual.pass(3_600_000, 10);
    assert_eq!(trusted_clock.wall_ms(), None);
    assert_eq!(trusted_clock.latest_anywhere_ms(), 10 + SPREAD_MS);
}

#[test]
fn the_latest_time_anywhere_covers_the_process_before_a_restart() {
    let trusted_clock = alone(&Arc::new(ManualClock::default()), Some(60_000));
    assert_eq!(trusted_clock.latest_anywhere_ms(), 70_000 + SPREAD_MS);
}
