//! What a node has done in the last two minutes, in a form that can be added up over nodes.
//!
//! `fire/recorder.rs` counts, `cluster/admin/activity.rs` adds up. It is in memory only. The structs are sent between nodes: frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xcron_types::flows::LearnedLimits;

/// Seconds of which the attempts are known.
pub const ACTIVITY_SECS: u64 = 120;
/// Seconds over which the rate of a flow is measured.
pub const FLOW_RATE_SECS: u32 = 10;
/// Tasks that are due within these times are counted, in seconds.
pub const AHEAD_SECS: [u64; 3] = [1, 10, 60];
/// Most flows that a node tells of.
pub const ACTIVE_FLOWS_MAX: usize = 1_024;
/// Leading bits of a lateness that are kept. A quantile is at most an eighth too high.
const LATENESS_BITS: u32 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeActivity {
    /// By seconds since the Unix epoch. Seconds without an attempt are left out.
    pub seconds: BTreeMap<u64, Attempts>,
    /// By the keys of `core/flow.rs`.
    pub flows: BTreeMap<String, FlowActivity>,
    /// Tasks with a due time or a retry ahead, in the groups that the node leads.
    pub pending: u64,
    /// Those of them that are due within each of [`AHEAD_SECS`].
    pub ahead: [DueCount; 3],
    pub in_flight: u64,
    /// Fires whose time has come, as far as they are in memory.
    pub waiting: u64,
    pub disk_free_bytes: u64,
    pub disk_used_bytes: u64,
    /// How long the latest sync of the log has taken, in microseconds.
    pub sync_us: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueCount {
    pub tasks: u64,
    /// The count has stopped at its bound.
    pub has_more: bool,
}

/// What nodes have measured of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Measurements {
    /// By the keys of `core/flow.rs`.
    pub learned: BTreeMap<String, LearnedLimits>,
    /// Its kept responses and job output in each group. `None` for a group that these nodes do not lead.
    pub output_bytes: Vec<Option<u64>>,
    pub output_bytes_max: Option<u64>,
}

impl Measurements {
    pub fn add(&mut self, other: Self) {
        for (key, new) in other.learned {
            let known = self.learned.entry(key).or_insert(new);
            *known = LearnedLimits::new(
                known.connect_limit.min(new.connect_limit),
                known.batch_bytes.into_iter().chain(new.batch_bytes).min(),
            );
        }
        for (known, new) in self.output_bytes.iter_mut().zip(other.output_bytes) {
            *known = known.or(new);
        }
    }
}

/// The attempts that have ended in some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// By `Reason::label`.
    pub reasons: BTreeMap<String, u64>,
    /// First attempts, by their lateness in milliseconds, rounded up.
    lateness: BTreeMap<u64, u64>,
    lateness_max_ms: u64,
}

impl Attempts {
    /// Only first attempts have a lateness: a retry is late on purpose.
    pub fn count(&mut self, reason: &str, lateness_ms: Option<u64>) {
        match self.reasons.get_mut(reason) {
            Some(count) => *count += 1,
            None => drop(self.reasons.insert(reason.to_owned(), 1)),
        }
        if let Some(ms) = lateness_ms {
            let dropped_bits = ms.bit_width().saturating_sub(LATENESS_BITS);
            *self.lateness.entry(ms | ((1 << dropped_bits) - 1)).or_default() += 1;
            self.lateness_max_ms = self.lateness_max_ms.max(ms);
        }
    }

    pub fn add(&mut self, other: &Self) {
        for (reason, count) in &other.reasons {
            *self.reasons.entry(reason.clone()).or_default() += count;
        }
        for (ms, count) in &other.lateness {
            *self.lateness.entry(*ms).or_default() += count;
        }
        self.lateness_max_ms = self.lateness_max_ms.max(other.lateness_max_ms);
    }

    /// The number of first attempts.
    pub fn fires(&self) -> u64 {
        self.lateness.values().sum()
    }

    /// The lateness that so many percent of the fires have not exceeded; `None` without fires.
    pub fn lateness_ms(&self, percent: u64) -> Option<u64> {
        let (rank, mut seen) = ((self.fires() * percent).div_ceil(100), 0);
        self.lateness.iter().find_map(|(ms, count)| {
            seen += count;
            (seen >= rank).then_some(self.lateness_max_ms.min(*ms))
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowActivity {
    /// Requests that ended in the last [`FLOW_RATE_SECS`].
    pub attempts: u32,
    pub in_flight: u64,
    /// Fires in its queue. More may wait in the due index.
    pub waiting: u64,
    pub breaker: Breaker,
    /// Its latest attempt has failed.
    pub is_failing: bool,
}

impl FlowActivity {
    pub fn add(&mut self, other: Self) {
        self.attempts = self.attempts.saturating_add(other.attempts);
        self.in_flight += other.in_flight;
        self.waiting += other.waiting;
        self.is_failing |= other.is_failing;
        self.breaker = self.breaker.max(other.breaker);
    }
}

/// How a node treats a target because of its answers, the best first. `fire/queues.rs` has the rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Breaker {
    #[default]
    Closed,
    /// Fires wait, because it has answered 429 or 503, or not at all.
    Slowed,
    /// It does not answer, and gets only a few requests at a time.
    Open,
}

impl Breaker {
    pub fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Slowed => "slowed",
            Self::Open => "open",
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_sent_bytes_are_frozen() {
        let mut attempts = Attempts::default();
        attempts.count("dns", Some(32));
        let flow = FlowActivity {
            attempts: 2,
            in_flight: 3,
            waiting: 4,
            breaker: Breaker::Open,
            is_failing: true,
        };
        let activity = NodeActivity {
            seconds: [(9, attempts)].into(),
            flows: [("f".to_owned(), flow)].into(),
            pending: 5,
            ahead: [DueCount {
                tasks: 6,
                has_more: true,
            }; 3],
            in_flight: 7,
            waiting: 8,
            disk_free_bytes: 9,
            disk_used_bytes: 10,
            sync_us: 11,
        };
        let bytes = b"\x01\x09\x01\x03dns\x01\x01\x23\x01\x20\x01\x01f\x02\x03\x04\x02\x01\x05\x06\x01\x06\x01\x06\x01\x07\x08\x09\x0a\x0b";
        assert_eq!(postcard::to_vec(&activity).expect("it encodes"), bytes);
    }

    proptest! {
        #[test]
        fn a_quantile_over_nodes_is_never_too_low_and_at_most_an_eighth_too_high(
            mut all in prop::collection::vec((0..100_000_u64, 0..3_usize), 1..200), percent in 1..=100_usize,
        ) {
            let (mut nodes, mut sum) = (<[Attempts; 3]>::default(), Attempts::default());
            for (ms, node) in &all {
                nodes[*node].count("http_200", Some(*ms));
                nodes[*node].count("timeout", None);
            }
            for node in &nodes {
                sum.add(node);
            }
            all.sort_unstable();
            let exact = all[(all.len() * percent).div_ceil(100) - 1].0;
            let found = sum.lateness_ms(percent as u64).expect("there are fires");
            prop_assert!((exact..=exact + exact / 8).contains(&found), "{found} for {exact}");
            prop_assert_eq!(sum.lateness_ms(100), all.last().map(|(ms, _)| *ms));
            prop_assert_eq!([sum.fires(), sum.reasons["timeout"]], [all.len() as u64; 2]);
        }
    }
}
