//! Namespaces with more lanes than a window holds.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;

const MAX: usize = 512;
const AHEAD_MS: u64 = 100;

/// The first byte of a lane names its namespace.
fn lane(namespace: u8, flow: u16) -> Target {
    let mut lane = Target([namespace; 16]);
    lane.0[14..].copy_from_slice(&flow.to_be_bytes());
    lane
}

fn namespace_of(lane: Target) -> Arc<str> {
    lane.0[0].to_string().into()
}

/// The loop of a group, as in `fire/group.rs`. The runs of the namespaces in `stuck` wait in the dispatcher.
struct Group {
    window: Window,
    index: Index,
    stuck: BTreeSet<u8>,
    waiting: Vec<Taken>,
}

impl Group {
    fn new(runs: impl Iterator<Item = (u64, Target)>, stuck: &[u8]) -> Self {
        let entry = |(number, (at_ms, target)): (usize, _)| {
            let key = TaskKey(
                (number as u128)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
                    .to_be_bytes(),
            );
            ((at_ms, key), DueEntry { target, ..ENTRY })
        };
        Self {
            window: Window::new(1, 0, MAX),
            index: runs.enumerate().map(entry).collect(),
            stuck: stuck.iter().copied().collect(),
            waiting: Vec::new(),
        }
    }

    /// Works until the loop would sleep, and returns the number of index rows that it has read.
    fn settle(&mut self, now_ms: u64) -> usize {
        let mut rows = 0;
        for _ in 0..10_000 {
            let read = self.read(now_ms);
            let taken = self.window.take_due(now_ms, 256, |_| 8);
            if read.is_none() && taken.is_empty() {
                return rows;
            }

            rows += read.unwrap_or(0);
            for run in taken {
                self.dispatch(run);
            }
            assert!(self.window.held_entries() <= MAX);
        }
        panic!("the loop never sleeps");
    }

    fn read(&mut self, now_ms: u64) -> Option<usize> {
        if let Some(lanes) = self.window.lanes_to_shed() {
            let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
            for (_, lane) in lanes {
                by_namespace.entry(namespace_of(lane)).or_default().push(lane);
            }
            self.window.shed_lanes(&by_namespace);
        }

        let mut pages = Vec::new();
        if let Some(page) = self.window.begin_refill(now_ms + AHEAD_MS) {
            let found = read(&self.index, page);
            pages.push(found.len());
            self.window.end_refill(page, found.into_iter());
        }
        if let Some(page) = self.window.begin_lanes() {
            let found = read(&self.index, page);
            pages.push(found.len());
            self.window.end_lanes(page, &found);
        }
        if let Some((namespace, mut page)) = self.window.begin_dropped(now_ms) {
            let mut found = read(&self.index, page);
            pages.push(found.len());
            page.stopped_at = next_page_start(&page, &found);
            found.retain(|(.., entry)| namespace_of(entry.target) == namespace);
            self.window.end_dropped(&namespace, page, &found);
        }
        pages.into_iter().reduce(|all, rows| all + rows)
    }

    fn dispatch(&mut self, run: Taken) {
        let (at_ms, entry, ticket) = run;
        let namespace = namespace_of(ticket.target);
        let is_admitted = self.window.admit(ticket.target, &namespace);

        if !self.stuck.contains(&ticket.target.0[0]) {
            self.index.remove(&(at_ms, ticket.work.key));
            self.window.removed(at_ms, ticket.work.key, entry);
            self.window.released(&ticket, Next::Nothing);
        } else if is_admitted {
            self.waiting.push(run);
        } else {
            self.window.drop_waiting(&ticket, &namespace);
            self.window.released(&ticket, Next::Nothing);
        }
    }

    fn repair(&mut self) {
        self.stuck.clear();
        for run in std::mem::take(&mut self.waiting) {
            self.dispatch(run);
        }
    }

    /// The number of runs that are due, and neither delivered nor in a stuck namespace.
    fn late(&self, now_ms: u64) -> usize {
        let due = self.index.range(..(now_ms + 1, LOWEST_KEY));
        due.filter(|(_, entry)| !self.stuck.contains(&entry.target.0[0]))
            .count()
    }
}

#[test]
fn a_burst_in_many_flows_is_passed_before_it_is_due() {
    let burst = (0..20_000).map(|number| (50, lane(1, number % 1_000)));
    let mut group = Group::new(burst.chain([(50, lane(2, 0)), (51, lane(2, 0))]), &[1]);
    group.settle(0);
    assert_eq!(group.window.end_ms(), AHEAD_MS);

    let rows = group.settle(51);
    assert_eq!(group.late(51), 0);
    assert!(rows < 5_000, "{rows} rows were read at the due time");
}

#[test]
fn the_loop_wakes_for_runs_that_were_shed() {
    let mut group = Group::new((0..1_000).map(|flow| (10 + u64::from(flow / 20), lane(1, flow))), &[]);
    let mut now_ms = 0;
    loop {
        group.settle(now_ms);
        let wake_ms = group
            .window
            .next_due_ms()
            .into_iter()
            .chain(group.window.next_reload_ms(now_ms));
        let Some(wake_ms) = wake_ms.min() else { break };

        assert_eq!(group.late(wake_ms - 1), 0);
        now_ms = wake_ms;
    }
    assert!(group.index.is_empty());
}

#[test]
fn a_namespace_at_its_limit_of_lanes_gets_no_further_one() {
    let mut group = Group::new((0..1_000).map(|flow| (1, lane(1, flow))), &[1]);
    group.settle(1);

    let admitted = group.waiting[0].2.target;
    let asked = [admitted, lane(1, 5_000), lane(2, 0)].map(|lane| group.window.would_admit(lane, &namespace_of(lane)));
    assert_eq!(asked, [true, false, true]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Namespaces 1 and 2 are stuck until the end, and 3 and 4 are healthy.
    #[test]
    fn no_namespace_delays_another_and_no_run_is_lost(
        bursts in prop::collection::vec((1..5_u8, 1..300_u64, 1..40_u64, 1..600_u16, 1..900_u16), 1..7),
    ) {
        let runs = bursts.into_iter().flat_map(|(namespace, from_ms, spread_ms, flows, runs)| {
            (0..runs).map(move |run| (from_ms + u64::from(run) % spread_ms, lane(namespace, run % flows)))
        });
        let mut group = Group::new(runs, &[1, 2]);
        for now_ms in (0..=350).step_by(10) {
            group.settle(now_ms);
            prop_assert_eq!(group.late(now_ms), 0, "at {}", now_ms);
        }

        group.repair();
        group.settle(350);
        prop_assert_eq!(group.index.len(), 0);
    }
}
