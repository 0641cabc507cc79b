//! Counts the attempts of this node, second by second and for each flow. Pure; `dispatch.rs` calls it under a lock.

use std::collections::BTreeMap;

use xcron_core::activity::{ACTIVE_FLOWS_MAX, ACTIVITY_SECS, Attempts, FLOW_RATE_SECS, FlowActivity};
use xcron_core::target::Target;

/// A flow is forgotten so long after its last attempt began, in seconds. No attempt takes longer.
const FLOW_KEPT_SECS: u64 = 600;

#[derive(Debug, Default)]
pub(super) struct Recorder {
    /// When old counts were last dropped, in seconds since the Unix epoch.
    now_secs: u64,
    seconds: BTreeMap<u64, Attempts>,
    flows: BTreeMap<Target, Flow>,
}

#[derive(Debug)]
struct Flow {
    key: String,
    is_failing: bool,
    /// When the latest attempt began, in seconds since the Unix epoch.
    used_secs: u64,
    /// Requests by the second in which they ended, of the latest seconds that had any.
    ended: BTreeMap<u64, u32>,
}

impl Recorder {
    /// Lists the flow as active. `key` is called only for a flow that is not known yet. The attempt is not counted yet,
    /// because it may wait for its target and be withdrawn.
    pub(super) fn begin(&mut self, now_ms: u64, target: Target, key: impl FnOnce() -> String) {
        self.advance(now_ms);
        if self.flows.len() >= ACTIVE_FLOWS_MAX && !self.flows.contains_key(&target) {
            return;
        }
        let flow = self.flows.entry(target).or_insert_with(|| Flow {
            key: key(),
            is_failing: false,
            used_secs: 0,
            ended: BTreeMap::new(),
        });
        flow.used_secs = self.now_secs;
    }

    /// Counts a request that has ended towards its flow's rate.
    pub(super) fn count_request(&mut self, now_ms: u64, target: Target) {
        self.advance(now_ms);
        let Some(flow) = self.flows.get_mut(&target) else {
            return;
        };
        *flow.ended.entry(self.now_secs).or_default() += 1;
        if flow.ended.len() > FLOW_RATE_SECS as usize + 1 {
            flow.ended.pop_first();
        }
    }

    pub(super) fn end(&mut self, now_ms: u64, reason: &str, lateness_ms: Option<u64>) {
        self.advance(now_ms);
        self.seconds
            .entry(self.now_secs)
            .or_default()
            .count(reason, lateness_ms);
    }

    pub(super) fn note_result(&mut self, target: Target, has_failed: bool) {
        if let Some(flow) = self.flows.get_mut(&target) {
            flow.is_failing = has_failed;
        }
    }

    pub(super) fn seconds(&self) -> BTreeMap<u64, Attempts> {
        self.seconds.clone()
    }

    /// The key of each flow, and its attempts in the last whole seconds.
    pub(super) fn flows(&mut self, now_ms: u64) -> BTreeMap<Target, (String, FlowActivity)> {
        self.advance(now_ms);
        let measured = self.now_secs.saturating_sub(FLOW_RATE_SECS.into())..self.now_secs;
        let activity = |flow: &Flow| FlowActivity {
            attempts: flow.ended.range(measured.clone()).map(|(_, count)| count).sum(),
            is_failing: flow.is_failing,
            ..FlowActivity::default()
        };
        let flows = self.flows.iter();
        flows
            .map(|(target, flow)| (*target, (flow.key.clone(), activity(flow))))
            .collect()
    }

    /// Drops what is old, and what lies ahead of a clock that was set back.
    fn advance(&mut self, now_ms: u64) {
        let now_secs = now_ms / 1_000;
        // Two threads may arrive in another order than that in which they have read the clock.
        if (now_secs..=now_secs + 1).contains(&self.now_secs) {
            return;
        }
        self.now_secs = now_secs;
        let last = |secs: u64| now_secs.saturating_sub(secs)..=now_secs;
        self.seconds.retain(|second, _| last(ACTIVITY_SECS).contains(second));
        // When there is no room, idle flows leave it to busy ones.
        let is_full = self.flows.len() >= ACTIVE_FLOWS_MAX;
        let kept = last(if is_full { FLOW_RATE_SECS.into() } else { FLOW_KEPT_SECS });
        self.flows.retain(|_, flow| kept.contains(&flow.used_secs));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_that_of_whole_seconds_and_old_counts_are_dropped() {
        let (mut recorder, target) = (Recorder::default(), Target::default());
        for now_ms in (0..=500_000).step_by(250) {
            recorder.begin(now_ms, target, || "a".to_owned());
            recorder.count_request(now_ms, target);
            recorder.end(now_ms, "http_200", Some(1));
        }
        assert_eq!(recorder.flows(500_000)[&target].1.attempts, 40);
        assert_eq!(recorder.seconds().len(), 121);
        assert_eq!(recorder.flows(520_000)[&target].1.attempts, 0);
        assert!(
            recorder.flows(100_000).is_empty() && recorder.seconds().is_empty(),
            "the clock is set back"
        );
    }

    #[test]
    fn an_attempt_that_only_waits_does_not_count_towards_the_rate() {
        let (mut recorder, target) = (Recorder::default(), Target::default());
        recorder.begin(1_000, target, String::new);
        assert_eq!(recorder.flows(2_000)[&target].1.attempts, 0);
    }

    #[test]
    fn flows_are_bounded_and_idle_ones_make_room() {
        let mut recorder = Recorder::default();
        for number in 0..2_000_u128 {
            recorder.begin(5_000, Target(number.to_be_bytes()), String::new);
        }
        assert_eq!(recorder.flows(5_000).len(), ACTIVE_FLOWS_MAX);
        recorder.begin(20_000, Target([9; 16]), String::new);
        assert_eq!(
            recorder.flows(20_000).into_keys().collect::<Vec<_>>(),
            [Target([9; 16])]
        );
    }
}
