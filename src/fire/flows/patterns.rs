//! Decides which of the flows under a pattern may ask for slots, so that 100,000 of them cost no more than a few
//! hundred. Pure.
//!
//! ```text
//! gets runs -> in line -> active -> idle, and forgotten
//!                 ^          |
//!                 +- asleep -+  after one response from the ledger, if others are in line
//! ```
//!
//! For example, 2,000 customers of one shop have runs. 256 ask for slots. Each that has finished the runs of its grant
//! goes to the back of the line, so a customer with a long backlog takes turns with the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::queues::MatchedFlow;
use xcron_core::target::Target;

/// Most flows of one namespace and target that ask for slots or have requests in flight, on one node.
const BUSY_PER_HOST_MAX: usize = 256;
/// A flow that got no slot sleeps at least this long for each sleeping flow, which bounds the requests to the ledgers.
/// In microseconds.
const SLEEP_PER_SLEEPER_US: u64 = 1_000;

#[derive(Default)]
pub(super) struct PatternLines {
    /// Every flow that is in line, active or asleep.
    known: BTreeMap<Target, MatchedFlow<Target>>,
    /// The flows that are in line, by host. No line is empty.
    lines: BTreeMap<Target, VecDeque<Target>>,
    /// The flows that are asleep, each after the time at which it returns to its line.
    asleep: BTreeSet<(u64, Target)>,
    active: BTreeSet<Target>,
}

impl PatternLines {
    pub(super) fn active(&self) -> impl Iterator<Item = &MatchedFlow<Target>> {
        self.active.iter().map(|flow| &self.known[flow])
    }

    pub(super) fn has_line(&self, host: Target) -> bool {
        self.lines.contains_key(&host)
    }

    /// Puts a flow in line, unless it is known.
    pub(super) fn add(&mut self, flow: MatchedFlow<Target>) {
        if !self.known.contains_key(&flow.flow) {
            self.lines.entry(flow.host).or_default().push_back(flow.flow);
            self.known.insert(flow.flow, flow);
        }
    }

    /// Makes a flow active at once. Returns `false` if it already was.
    pub(super) fn activate_out_of_turn(&mut self, flow: &MatchedFlow<Target>) -> bool {
        if let Some(known) = self.known.insert(flow.flow, flow.clone()) {
            self.asleep.retain(|(_, other)| *other != flow.flow);
            if let Some(line) = self.lines.get_mut(&known.host) {
                line.retain(|other| *other != flow.flow);
            }
            self.lines.retain(|_, line| !line.is_empty());
        }
        self.active.insert(flow.flow)
    }

    /// Activates the flows at the front of each line as far as `busy_by_host` leaves room, and returns them.
    pub(super) fn activate(&mut self, busy_by_host: &BTreeMap<Target, usize>, now_us: u64) -> Vec<MatchedFlow<Target>> {
        for (_, flow) in self.asleep.extract_if(..(now_us, Target::default()), |_| true) {
            self.lines.entry(self.known[&flow].host).or_default().push_back(flow);
        }

        let mut activated = Vec::new();
        self.lines.retain(|host, line| {
            let room = BUSY_PER_HOST_MAX.saturating_sub(busy_by_host.get(host).copied().unwrap_or(0));
            activated.extend(line.drain(..room.min(line.len())).map(|flow| self.known[&flow].clone()));
            !line.is_empty()
        });
        self.active.extend(activated.iter().map(|flow| flow.flow));
        activated
    }

    /// Ends the turn of a flow that still has runs. `refused_until_us` is when it may ask again, if it got no slot.
    pub(super) fn end_turn(&mut self, flow: Target, refused_until_us: Option<u64>, now_us: u64) {
        let shortest_sleep_us = SLEEP_PER_SLEEPER_US * self.asleep.len() as u64;
        let wakes_us = refused_until_us.map_or(0, |until_us| until_us.max(now_us + shortest_sleep_us));
        self.active.remove(&flow);
        self.asleep.insert((wakes_us, flow));
    }

    pub(super) fn forget_active(&mut self, flow: Target) {
        self.active.remove(&flow);
        self.known.remove(&flow);
    }

    /// Forgets every flow that is not active.
    pub(super) fn clear_lines(&mut self) {
        self.lines.clear();
        self.asleep.clear();
        self.known.retain(|flow, _| self.active.contains(flow));
    }

    pub(super) fn next_wake_up_us(&self) -> Option<u64> {
        self.asleep.first().map(|(wakes_us, _)| *wakes_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: Target = Target([0xff; 16]);

    fn customer(number: u128, host: Target) -> MatchedFlow<Target> {
        MatchedFlow {
            flow: Target(number.to_be_bytes()),
            key: "a/customer".into(),
            host,
        }
    }

    fn with_customers(count: u128) -> PatternLines {
        let mut lines = PatternLines::default();
        (0..count).for_each(|number| lines.add(customer(number, SHOP)));
        lines
    }

    #[test]
    fn a_hundred_thousand_flows_take_turns_and_leave_nothing_behind() {
        let mut lines = with_customers(100_000);
        let mut served = 0;
        while lines.has_line(SHOP) {
            let activated = lines.activate(&BTreeMap::new(), 1);
            assert!(activated.len() <= BUSY_PER_HOST_MAX);
            served += activated.len();
            for flow in activated {
                lines.forget_active(flow.flow);
            }
        }
        assert_eq!((served, lines.known.len()), (100_000, 0));
    }

    #[test]
    fn a_full_host_delays_no_other() {
        let mut lines = with_customers(1_000);
        lines.add(customer(1_000, Target([1; 16])));
        let activated = lines.activate(&BTreeMap::from([(SHOP, BUSY_PER_HOST_MAX)]), 1);
        assert_eq!(
            Vec::from_iter(activated.iter().map(|flow| flow.host)),
            [Target([1; 16])]
        );
    }

    #[test]
    fn a_refused_flow_sleeps_until_it_may_ask_again() {
        let mut lines = with_customers(1);
        let flow = lines.activate(&BTreeMap::new(), 1)[0].flow;
        lines.end_turn(flow, Some(500), 1);
        assert_eq!(
            [400, 600].map(|now_us| lines.activate(&BTreeMap::new(), now_us).len()),
            [0, 1]
        );
    }
}
