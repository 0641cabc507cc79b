//! Long backlogs at targets that do not answer, beside targets that do.

use std::collections::BTreeSet;

use super::*;

/// The size of a real window. The index has many times more rows.
const MAX: usize = 512;

fn numbered(n: usize) -> TaskKey {
    let mut key = TaskKey([0; 16]);
    key.0[..8].copy_from_slice(&(n as u64).to_be_bytes());
    key
}

#[test]
fn requests_that_hang_do_not_hold_back_the_free_places_of_their_target() {
    for quota in [4, 64] {
        let index: Index = (0..200).map(|n| ((1, numbered(n)), ENTRY)).collect();
        let mut window = opened(1, &index, 2, 8 * MAX);
        let mut taken = window.take_due(1, usize::MAX, |_| quota);
        assert_eq!(taken.len(), quota);
        // All others hang, and the rest of the lane goes through the last place.
        for _ in quota..index.len() {
            let (.., ticket) = taken.pop().expect("one was taken");
            window.released(&ticket, Next::Nothing);
            assert!(window.has_work(1));
            taken = window.take_due(1, usize::MAX, |_| quota);
            assert_eq!(taken.len(), 1);
        }
    }
}

/// Targets up to this number hang.
const HUNG: u8 = 100;

/// The loop of a group. Its targets answer between two steps, or never.
struct Loop {
    window: Window,
    index: Index,
    hung: Vec<(u64, DueEntry, Ticket)>,
    /// The fires that the healthy targets received, in order.
    delivered: Vec<DuePosition>,
    rows: usize,
}

impl Loop {
    fn new(index: Index) -> Self {
        Self {
            window: Window::new(1, 0, MAX),
            index,
            hung: Vec::new(),
            delivered: Vec::new(),
            rows: 0,
        }
    }

    /// One round, as in `fire/group.rs`.
    fn step(&mut self, now_ms: u64) {
        if let Some(refill) = self.window.begin_refill(now_ms + 1) {
            let found = read(&self.index, refill);
            self.rows += found.len();
            self.window.end_refill(refill, found.into_iter());
        }
        if let Some(refill) = self.window.begin_lanes() {
            let found = read(&self.index, refill);
            self.rows += found.len();
            self.window.end_lanes(refill, &found);
        }
        let is_hung = |target: Target| target.0[0] <= HUNG;
        let taken = self
            .window
            .take_due(now_ms, 256, |target| if is_hung(target) { 1 } else { 8 });
        for (at_ms, entry, ticket) in taken {
            assert!(self.window.begin(&ticket));
            if is_hung(ticket.target) {
                self.hung.push((at_ms, entry, ticket));
            } else {
                self.delivered.push((at_ms, ticket.work.key));
                self.end(at_ms, entry, &ticket);
            }
        }
        assert!(
            self.window.held_entries() <= MAX,
            "{} are held",
            self.window.held_entries()
        );
    }

    fn end(&mut self, at_ms: u64, entry: DueEntry, ticket: &Ticket) {
        self.index.remove(&(at_ms, ticket.work.key));
        self.window.removed(at_ms, ticket.work.key, entry);
        self.window.released(ticket, Next::Nothing);
    }

    /// One attempt at a hung target ends as delivered.
    fn recover(&mut self) {
        let Some((at_ms, entry, ticket)) = self.hung.pop() else {
            return;
        };
        self.end(at_ms, entry, &ticket);
    }
}

/// `backlog` due times, all at the instant 10, for `targets` that hang and for expired records, in turn.
fn backlog(backlog: usize, targets: u8) -> Index {
    let entry = |n: usize| match u8::try_from(n % usize::from(targets)).expect("few") {
        0 if targets > 2 => EXPIRE,
        n => fire_of(n + 1),
    };
    (0..backlog).map(|n| ((10, numbered(n)), entry(n))).collect()
}

#[test]
fn a_backlog_larger_than_many_windows_does_not_delay_other_targets() {
    for targets in [1, 3, 20, 100] {
        let mut index = backlog(20_000, targets);
        let healthy: Vec<DuePosition> = (0..500).map(|n| (20 + n as u64 / 100, numbered(100_000 + n))).collect();
        index.extend(healthy.iter().map(|at| (*at, fire_of(200))));
        let mut group = Loop::new(index);
        // Enough rounds to read everything once and to send what is due.
        for _ in 0..20_500 / 1_024 + 500 + 10 {
            group.step(100);
        }
        assert_eq!(group.delivered.len(), 500, "{targets} hung targets");
        assert!(group.delivered == healthy, "in order");
        assert!(
            group.rows < 3 * 20_500,
            "{} rows were read: {targets} hung targets",
            group.rows
        );
        assert_eq!(
            group.window.finished_before_ms(),
            Some(10),
            "entries that are only in the index are not forgotten"
        );
    }
}

#[test]
fn more_hanging_targets_than_places_do_not_block_others_forever() {
    // Each target has one entry, so no lane can leave one to the index.
    let mut index: Index = (0..2_000)
        .map(|n| {
            ((10, numbered(n)), {
                let mut target = Target([1; 16]);
                target.0[8..].copy_from_slice(&(n as u64).to_be_bytes());
                DueEntry {
                    kind: TimerKind::Fire,
                    target,
                }
            })
        })
        .collect();
    index.insert((20, numbered(5_000)), fire_of(200));
    let mut group = Loop::new(index);
    for _ in 0..4_000 {
        group.step(100);
        group.recover();
    }
    assert_eq!(group.delivered, [(20, numbered(5_000))]);
    assert!(group.index.is_empty());
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Some targets hang with any backlogs, and healthy targets have due times before, between and behind them. The healthy ones
        /// are fired, in order for each target. When the other targets recover, they are fired too.
        #[test]
        fn the_backlog_of_a_target_does_not_affect_others(
            rows in proptest::collection::vec((1..60_u64, prop_oneof![3 => 1..=HUNG, 1 => 101..105_u8], 1..60_usize), 1..150),
        ) {
            let mut index = Index::new();
            for (at, target, count) in rows {
                for _ in 0..count {
                    index.insert((at, numbered(index.len())), fire_of(target));
                }
            }
            let (all, entries) = (index.len(), index.clone());
            let healthy: BTreeSet<DuePosition> =
                index.iter().filter(|(_, entry)| entry.target.0[0] > HUNG).map(|(at, _)| *at).collect();
            let mut group = Loop::new(index);
            for _ in 0..3 * (all / 1_024 + 1) + healthy.len() {
                group.step(100);
            }
            let mut lasts: BTreeMap<Target, DuePosition> = BTreeMap::new();
            for at in &group.delivered {
                let last = lasts.insert(entries[at].target, *at);
                prop_assert!(last.is_none_or(|last| last < *at), "each target's in order");
            }
            prop_assert_eq!(group.delivered.len(), healthy.len());
            prop_assert!(group.delivered.iter().all(|at| healthy.contains(at)));
            for _ in 0..2 * all {
                group.recover();
                group.step(100);
            }
            prop_assert!(group.index.is_empty(), "{} are left behind", group.index.len());
            prop_assert_eq!((group.window.held_entries(), group.window.lanes.count()), (0, 0));
        }
    }
}

/// Each task has a flow of its own.
fn of_own_flow(n: usize) -> (DuePosition, DueEntry) {
    let target = Target(numbered(n).0);
    ((10, numbered(n)), DueEntry { target, ..ENTRY })
}

impl Loop {
    /// One round with two namespaces, as in `fire/dispatch/enqueue.rs`. No fire of the first one can start while it `hangs`.
    fn step_with_namespaces(&mut self, now_ms: u64, hangs: bool) {
        if let Some(refill) = self.window.begin_refill(now_ms + 1) {
            self.window.end_refill(refill, read(&self.index, refill).into_iter());
        }
        if let Some((namespace, refill)) = self.window.begin_dropped(now_ms) {
            let found = read(&self.index, refill);
            self.rows += found.len();
            self.window.end_dropped(&namespace, refill, &found);
        }
        for (at_ms, entry, ticket) in self.window.take_due(now_ms, 256, |_| 8) {
            let is_first = at_ms == 10;
            let namespace = if is_first { "a" } else { "b" }.into();
            let is_admitted = self.window.admit(ticket.target, &namespace);
            if !(is_first && hangs) {
                self.delivered.push((at_ms, ticket.work.key));
                self.end(at_ms, entry, &ticket);
            } else if is_admitted {
                self.hung.push((at_ms, entry, ticket));
            } else {
                self.window.drop_waiting(&ticket, &namespace);
                self.window.released(&ticket, Next::Nothing);
            }
        }
        assert!(self.window.held_entries() <= MAX);
    }
}

#[test]
fn the_waiting_flows_of_one_namespace_leave_room_for_another_and_all_fire_later() {
    let mut index: Index = (0..10 * MAX).map(of_own_flow).collect();
    let others: Vec<DuePosition> = (0..100).map(|n| (20, numbered(100_000 + n))).collect();
    index.extend(others.iter().map(|at| (*at, fire_of(200))));
    let mut group = Loop::new(index);
    (0..200).for_each(|_| group.step_with_namespaces(100, true));
    assert!(
        group.delivered == others,
        "{} of the other namespace",
        group.delivered.len()
    );
    assert_eq!(group.hung.len(), MAX / 8);
    assert_eq!(group.window.finished_before_ms(), Some(10));
    (1..=10).for_each(|second| group.step_with_namespaces(second * 1_000, true));
    assert_eq!(group.rows, 10 * 16, "a few dropped fires are tried each second");
    while !group.hung.is_empty() {
        group.recover();
    }
    assert!(group.window.has_work(10_000));
    assert_eq!(
        group.window.finished_before_ms(),
        Some(10),
        "the dropped fires are still owed"
    );
    (0..200).for_each(|_| group.step_with_namespaces(10_000, false));
    assert_eq!(
        (group.index.len(), group.delivered.len()),
        (0, 10 * MAX + 100 - MAX / 8)
    );
}

#[test]
fn the_many_flows_of_one_namespace_do_not_narrow_the_lane_of_another() {
    let mut index: Index = (0..MAX / 2).map(of_own_flow).collect();
    index.extend((0..100).map(|n| ((5, numbered(100_000 + n)), fire_of(200))));
    let mut window = opened(1, &index, 11, MAX);
    let first = window.take_due(5, usize::MAX, |_| usize::MAX);
    assert_eq!(first.len(), 1, "its namespace is not known yet");
    assert!(window.admit(first[0].2.target, &"b".into()));
    assert_eq!(window.take_due(5, usize::MAX, |_| usize::MAX).len(), MAX / 8 - 1);
}

#[test]
fn a_few_dropped_fires_are_read_once_a_second_and_not_in_every_round() {
    let mut group = Loop::new((0..MAX / 8 + 3).map(of_own_flow).collect());
    (0..100).for_each(|_| group.step_with_namespaces(5_000, true));
    let rows = group.rows;
    (0..100).for_each(|_| group.step_with_namespaces(5_999, true));
    assert_eq!(group.rows, rows);
    group.step_with_namespaces(6_000, true);
    assert_eq!(group.rows, rows + 3);
}

#[test]
fn a_lane_that_is_admitted_takes_no_more_than_its_quota() {
    let index: Index = (0..9).map(|n| ((1, numbered(n)), ENTRY)).collect();
    let mut window = opened(1, &index, 2, MAX);
    assert_eq!(window.take_due(1, usize::MAX, |_| 2).len(), 2);
    assert!(window.admit(ENTRY.target, &"a".into()));
    assert_eq!(window.take_due(1, usize::MAX, |_| 2), []);
}
