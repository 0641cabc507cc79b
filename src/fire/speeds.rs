//! This node's measurements of each flow's target: its speed, and whether connecting in advance succeeded.
//!
//! The table is bounded and kept only in memory. The forecast and `explain` read it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use xcron_core::burst::Speed;
use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_runtime::fast_map::FastMap;
use xcron_types::flows::LearnedLimits;
use xcron_types::limits::WATCHED_FLOWS_MAX;

/// Minimum number of consecutive backlogged runs needed to measure a target's throughput.
const BACKLOG_RUNS_MIN: u64 = 256;
/// Each response has a weight of `1 / SMOOTHING` in the moving average of response times.
const SMOOTHING: u64 = 8;
/// How long a target is shown as unreachable after connecting to it in advance has failed, in milliseconds.
const UNREACHABLE_MS: u64 = 60_000;
/// How long a batch size limit learned from an HTTP 413 response is kept. Over a day, so that the limit still applies
/// to the next daily burst. A target that rejects even a single run may be misconfigured, so its limit expires after
/// `BATCH_SIZE_DOUBTED`.
const BATCH_SIZE_KEPT: Duration = Duration::from_hours(25);
const BATCH_SIZE_DOUBTED: Duration = Duration::from_mins(1);

/// A request that got a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Responded {
    /// Monotonic time at which the request started.
    pub(crate) began: Duration,
    pub(crate) took: Duration,
    pub(crate) runs: u64,
    /// Whether the flow has a backlog that no flow limit holds back, so that its throughput reflects the target's
    /// speed.
    pub(crate) has_backlog: bool,
    pub(crate) connect_limit: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Speeds {
    flows: FastMap<Target, FlowMeasurements>,
}

#[derive(Debug, Default)]
struct FlowMeasurements {
    namespace: Box<str>,
    last_used: Duration,
    speed: Option<Speed>,
    backlog: Option<Backlog>,
    unreachable: Option<(u64, Reason)>,
    connect_limit: Option<usize>,
    /// The learned size limit for batches, in bytes, and its expiry time.
    batch_bytes: Option<(usize, Duration)>,
}

/// A stretch of time in which a flow has always had runs waiting.
#[derive(Debug)]
struct Backlog {
    began: Duration,
    runs_sent: u64,
}

/// A flow's place in the order of eviction. The lowest is evicted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    /// How many flows of the same namespace were used more recently. The flow with the most goes first.
    newer_flows_in_namespace: Reverse<usize>,
    /// Breaks ties between namespaces: the flow that was used longest ago goes first.
    last_used: Duration,
    flow_key: Target,
}

impl Speeds {
    /// Updates the flow's average response time and, while the flow has a backlog, its throughput.
    ///
    /// Also marks the receiver as reachable, and stores `connect_limit`, the sender's adaptive limit on concurrent
    /// requests to it.
    pub(crate) fn note_response(&mut self, flow_key: Target, namespace: &str, response: Responded) {
        let ended = response.began + response.took;
        let flow = self.flow(flow_key, namespace, ended);
        flow.unreachable = None;
        flow.connect_limit = response.connect_limit;

        // The response time is an exponential moving average, which starts at the first measurement.
        let took_us = micros(response.took);
        let speed = flow.speed.get_or_insert(Speed {
            response_us: took_us,
            runs_per_s: None,
        });
        speed.response_us = (speed.response_us * (SMOOTHING - 1) + took_us) / SMOOTHING;

        // Without a backlog, the throughput says nothing about how fast the receiver could be.
        if !response.has_backlog {
            flow.backlog = None;
            return;
        }

        let backlog = flow.backlog.get_or_insert(Backlog {
            began: response.began,
            runs_sent: 0,
        });
        backlog.runs_sent += response.runs;
        if backlog.runs_sent >= BACKLOG_RUNS_MIN {
            let elapsed_us = micros(ended.saturating_sub(backlog.began));
            speed.runs_per_s = (backlog.runs_sent * 1_000_000).checked_div(elapsed_us);
        }
    }

    /// Records the result of connecting in advance. `failed` has the wall-clock time and reason of a failure, or is
    /// `None` on success.
    pub(crate) fn note_reachability(
        &mut self,
        target: Target,
        namespace: &str,
        failed: Option<(u64, Reason)>,
        now: Duration,
    ) {
        self.flow(target, namespace, now).unreachable = failed;
    }

    /// Handles a 413 response by limiting the flow's batches to half the rejected size. If the batch had only one run,
    /// makes the existing limit expire soon instead.
    pub(crate) fn adapt_batch_size_limit(
        &mut self,
        target: Target,
        namespace: &str,
        runs: usize,
        bytes: usize,
        now: Duration,
    ) {
        let known = self.batch_bytes(target, now);
        self.flow(target, namespace, now).batch_bytes = match runs {
            1 => known.map(|known| (known, now + BATCH_SIZE_DOUBTED)),
            _ => Some((known.unwrap_or(usize::MAX).min(bytes / 2), now + BATCH_SIZE_KEPT)),
        };
    }

    pub(crate) fn batch_bytes(&self, target: Target, now: Duration) -> Option<usize> {
        let (bytes, until) = self.flows.get(&target)?.batch_bytes?;
        (now < until).then_some(bytes)
    }

    pub(crate) fn learned(&self, target: Target, now: Duration) -> Option<LearnedLimits> {
        Some(LearnedLimits::new(
            self.flows.get(&target)?.connect_limit?,
            self.batch_bytes(target, now),
        ))
    }

    pub(crate) fn speed(&self, target: Target) -> Option<Speed> {
        self.flows.get(&target)?.speed
    }

    pub(crate) fn unreachable(&self, target: Target, now_ms: u64) -> Option<(u64, Reason)> {
        (self.flows.get(&target)?.unreachable).filter(|(at_ms, _)| at_ms.abs_diff(now_ms) < UNREACHABLE_MS)
    }

    pub(crate) fn count_unreachable(&self, now_ms: u64) -> usize {
        let unreachable = self.flows.keys().filter_map(|target| self.unreachable(*target, now_ms));
        unreachable.count()
    }

    fn flow(&mut self, target: Target, namespace: &str, now: Duration) -> &mut FlowMeasurements {
        if self.flows.len() >= WATCHED_FLOWS_MAX && !self.flows.contains_key(&target) {
            self.make_room();
        }
        let flow = self.flows.entry(target).or_insert_with(|| FlowMeasurements {
            namespace: namespace.into(),
            ..FlowMeasurements::default()
        });
        flow.last_used = now;
        flow
    }

    /// Frees an eighth of the capacity, `WATCHED_FLOWS_MAX`. Evicts the least recently used flows of the namespaces
    /// that have the most.
    ///
    /// For example, one namespace has 100 flows and another 10. The first loses its 90 least recently used flows before
    /// the second loses any.
    fn make_room(&mut self) {
        let mut ranks = self.eviction_ranks();
        ranks.sort_unstable();

        for evicted in ranks.into_iter().take(WATCHED_FLOWS_MAX / 8) {
            self.flows.remove(&evicted.flow_key);
        }
    }

    /// Ranks every flow for eviction, by counting the flows of its namespace that were used more recently.
    fn eviction_ranks(&self) -> Vec<EvictionRank> {
        let mut newest_first: Vec<(&Target, &FlowMeasurements)> = self.flows.iter().collect();
        newest_first.sort_unstable_by_key(|(flow_key, flow)| Reverse((flow.last_used, **flow_key)));

        let mut seen_by_namespace = BTreeMap::<&str, usize>::new();
        let mut ranks = Vec::with_capacity(newest_first.len());
        for (flow_key, flow) in newest_first {
            let seen = seen_by_namespace.entry(&*flow.namespace).or_default();
            ranks.push(EvictionRank {
                newer_flows_in_namespace: Reverse(*seen),
                last_used: flow.last_used,
                flow_key: *flow_key,
            });
            *seen += 1;
        }
        ranks
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::reason::NoAnswer;

    const FLOW: Target = Target([0xff; 16]);

    fn response(began_ms: u64, has_backlog: bool) -> Responded {
        Responded {
            connect_limit: None,
            began: Duration::from_millis(began_ms),
            took: Duration::from_millis(2),
            runs: 1,
            has_backlog,
        }
    }

    #[test]
    fn only_a_backlog_measures_the_rate() {
        for (has_backlog, runs_per_s) in [(true, Some(500)), (false, None)] {
            let mut speeds = Speeds::default();
            (0..500).for_each(|n| speeds.note_response(FLOW, "a", response(2 * n, has_backlog)));
            speeds.note_response(FLOW, "a", response(60_000, false));
            let response_us = 2_000;
            assert_eq!(
                speeds.speed(FLOW),
                Some(Speed {
                    response_us,
                    runs_per_s
                })
            );
        }
    }

    #[test]
    fn a_target_is_unreachable_until_it_responds_or_for_a_minute() {
        let (mut speeds, failed) = (Speeds::default(), Some((5, Reason::None(NoAnswer::Refused))));
        speeds.note_reachability(FLOW, "a", failed, Duration::ZERO);
        assert_eq!(
            [6, 5 + UNREACHABLE_MS].map(|now_ms| speeds.unreachable(FLOW, now_ms)),
            [failed, None]
        );
        speeds.note_response(FLOW, "a", response(7, false));
        assert_eq!(speeds.count_unreachable(9), 0);
    }

    #[test]
    fn many_flows_of_one_namespace_push_out_only_its_own() {
        let mut speeds = Speeds::default();
        speeds.note_response(FLOW, "a", response(0, false));
        for n in 1..5_000_u16 {
            speeds.note_response(Target(u128::from(n).to_be_bytes()), "b", response(n.into(), false));
        }
        assert!(speeds.speed(FLOW).is_some() && speeds.flows.len() <= WATCHED_FLOWS_MAX);
    }
}
