//! Gives each flow that matches a pattern its limits for as long as it is active, and drops them afterwards.
//! `flows/patterns.rs` decides whose turn it is.

use std::collections::{BTreeMap, BTreeSet};

use crate::flows::Keeper;
use crate::flows::child_flows::LimitedQueue;
use crate::flows::flow::{Flow, Turn};
use crate::queues::{MatchedFlow, PatternFinder, TargetLoad};
use xcron_core::flow::{Pace, target_of_flow};
use xcron_core::target::Target;

impl Keeper {
    pub(super) fn pattern_finder(&self) -> Option<PatternFinder<Target>> {
        let directory = self.patterns.clone()?;
        Some(Box::new(move |key| Some(target_of_flow(directory.pattern_of(key)?))))
    }

    /// The limits of a flow's pattern. `None` if it matches none.
    fn pattern_pace(&self, key: &str) -> Option<Pace> {
        let directory = self.patterns.as_ref()?;
        Some(self.pace_of(directory, directory.pattern_of(key)?))
    }

    /// Applies changed limits to the active flows, and drops those that match no pattern or are now `limited` by their
    /// own. The queues then list their matched flows again.
    pub(super) fn rematch_active_flows(&mut self, limited: &BTreeSet<Target>) {
        self.matched.clear_lines();
        for matched in self.matched.active().cloned().collect::<Vec<_>>() {
            match self.pattern_pace(&matched.key) {
                Some(pace) if !limited.contains(&matched.flow) => {
                    self.flows
                        .entry(matched.flow)
                        .and_modify(|flow| flow.change(Some(pace)));
                }
                _ => {
                    self.flows.remove(&matched.flow);
                    self.matched.forget_active(matched.flow);
                }
            }
        }
    }

    /// Ends the turns of the flows that are done, and begins those of the next. `queues` are those of the pass that has
    /// just been made. Returns when another pass is needed.
    pub(super) fn take_turns(&mut self, queues: &[LimitedQueue], now_us: u64) -> u64 {
        let newly_led = self.jobs.take_newly_led();
        if self.patterns.is_none() {
            return u64::MAX;
        }

        let busy_by_host = self.end_turns(queues, now_us);
        // This comes after the turns have ended, because a flow that was idle in `queues` may have got runs since.
        for matched in self.parts.dispatcher.take_newly_matched() {
            if !self.has_stored_limits(matched.flow) {
                self.matched.add(matched);
            }
        }

        let mut activated = self.matched.activate(&busy_by_host, now_us);
        for group in newly_led {
            for matched in self.parts.dispatcher.flows_with_jobs(group) {
                let is_matched = !self.has_stored_limits(matched.flow) && self.pattern_pace(&matched.key).is_some();
                if is_matched && self.matched.activate_out_of_turn(&matched) {
                    activated.push(matched);
                }
            }
        }
        for matched in &activated {
            self.begin_turn(matched);
        }

        for matched in self.matched.active() {
            if let Some(turn) = self.flows.get_mut(&matched.flow).and_then(|flow| flow.turn.as_mut()) {
                turn.do_others_wait = self.matched.has_line(matched.host);
            }
        }
        if activated.is_empty() {
            self.matched.next_wake_up_us().unwrap_or(u64::MAX)
        } else {
            now_us
        }
    }

    fn has_stored_limits(&self, flow: Target) -> bool {
        self.flows.get(&flow).is_some_and(|flow| flow.turn.is_none())
    }

    fn begin_turn(&mut self, matched: &MatchedFlow<Target>) {
        let pace = self.pattern_pace(&matched.key).unwrap_or_default();
        if pace.concurrency.is_some() {
            self.jobs.add(matched.flow);
        }

        let mut flow = Flow::new(&matched.key, Some(pace), None);
        flow.turn = Some(Turn::default());
        self.flows.insert(matched.flow, flow);
    }

    /// Drops the active flows that hold nothing. Returns how many of the others are busy, by host.
    fn end_turns(&mut self, queues: &[LimitedQueue], now_us: u64) -> BTreeMap<Target, usize> {
        let load_after_pass = |queue: &LimitedQueue| TargetLoad {
            held: queue.load.held + queue.may_start as usize,
            ..queue.load
        };
        let loads: BTreeMap<_, _> = queues
            .iter()
            .map(|queue| (queue.flow, load_after_pass(queue)))
            .collect();
        let active: Vec<_> = self
            .matched
            .active()
            .map(|matched| (matched.flow, matched.host))
            .collect();

        let mut busy_by_host = BTreeMap::new();
        for (target, host) in active {
            let flow = &self.flows[&target];
            let load = loads.get(&target).copied();
            let load_or_none = load.unwrap_or(TargetLoad { wanting: 0, held: 0 });
            if !flow.may_end_turn(load_or_none) {
                *busy_by_host.entry(host).or_default() += usize::from(flow.takes_place(load_or_none));
                continue;
            }

            match load {
                Some(_) => self.matched.end_turn(target, flow.refused_until_us(), now_us),
                None => self.matched.forget_active(target),
            }
            self.flows.remove(&target);
            self.jobs.remove(target);
        }
        busy_by_host
    }
}
