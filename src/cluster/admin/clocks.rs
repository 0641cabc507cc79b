//! Compares this node's wall clock with those of its peers, and reports the result to the trusted clock.
//!
//! `trusted_clock.rs` decides whether the clock is trusted. `net/offset.rs` measures the offsets.

use std::time::Duration;

use futures_util::future::join_all;

use crate::admin::Cluster;
use crate::net::Offset;
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::trusted_clock::{By, Distrust};
use xcron_types::id::NodeId;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PING_DEADLINE: Duration = Duration::from_millis(500);

impl Cluster {
    /// Compares this node's wall clock with those of its peers, and publishes the result. Runs until it is dropped.
    pub async fn watch_clock(self) {
        let log = LogLimit::default();
        loop {
            self.compare_clocks(&log).await;
            tokio::select! {
                biased;
                () = self.0.trusted_clock.jumped() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn compare_clocks(&self, log: &LogLimit<()>) {
        let trusted_clock = &self.0.trusted_clock;
        let distrust = trusted_clock.distrust();
        let since = distrust.map(|(since, _)| since);
        self.0.metrics.clock_held.set(trusted_clock.hold().is_some());
        let Some(peers) = &self.0.peers else {
            if trusted_clock.has_lasted() {
                trusted_clock.compared(since, 0, By::Time);
            }
            return;
        };
        let view = self.0.view.borrow().clone();
        let alive: Vec<NodeId> = view.live().map(|member| member.facts.node).collect();
        self.0.metrics.nodes_alive.set(alive.len());
        let live = alive.into_iter().filter(|node| *node != self.0.node).count();
        // This includes nodes that gossip believes dead: after a jump of the clock, all of them look dead. A peer that does not
        // answer does not count.
        let others: Vec<NodeId> = view
            .members
            .keys()
            .copied()
            .filter(|node| *node != self.0.node)
            .collect();
        let ping = async |node: NodeId| (node, peers.ping(node, PING_DEADLINE).await.is_ok());
        let pings = join_all(others.iter().copied().map(ping)).await;
        self.0.routes.links.record(&view, pings);
        // Measurements from before a jump do not apply to the present clock, and must not hide later ones that are less exact.
        let offsets = peers.offsets_since(since.unwrap_or_default());
        let heard: Vec<i64> = offsets.values().map(certain_ms).collect();
        let is_held = trusted_clock.hold().is_some();
        // A large jump must be confirmed by a majority of all known nodes, not only of the live ones.
        let asked = if is_held { others.len() } else { live };
        let is_confirmed = !heard.is_empty() && heard.len() >= asked.div_ceil(2);
        let has_lasted = (live == 0 || is_held) && trusted_clock.has_lasted();
        let offset_ms = match distrust {
            // This node's own clock has jumped, so it does not count.
            Some((_, Distrust::Jumped)) if is_confirmed || has_lasted => -middle(heard),
            Some((_, Distrust::Jumped)) => view.own().facts.clock_offset_ms,
            _ => own_offset_ms(heard),
        };
        if is_confirmed {
            trusted_clock.compared(since, offset_ms, By::Peers);
        } else if has_lasted || distrust.is_none() {
            trusted_clock.compared(since, offset_ms, By::Time);
        }
        let is_right = offset_ms.unsigned_abs() <= CLOCK_OFFSET_MS_MAX;
        let is_wrong = |offset: &Offset| is_right && certain_ms(offset).unsigned_abs() > CLOCK_OFFSET_MS_MAX;
        let wrong = offsets.iter().filter(|(_, offset)| is_wrong(offset));
        trusted_clock.found_wrong(wrong.map(|(node, _)| *node).collect());
        self.0.metrics.clock_offset.set_millis(offset_ms);
        if view.own().facts.clock_offset_ms != offset_ms {
            self.gossip_facts(|facts| facts.clock_offset_ms = offset_ms);
        }
        if !is_right && let Some(unlogged) = log.line((), self.0.clock.monotonic()) {
            tracing::error!(
                offset_ms,
                unlogged,
                "clock is too far from the peers' clocks: pausing runs and giving up leaderships until it is corrected"
            );
        }
    }
}

/// The part of an offset that is certain: a slow answer has a large uncertainty.
fn certain_ms(offset: &Offset) -> i64 {
    let uncertainty = i64::try_from(offset.uncertainty_ms).unwrap_or(i64::MAX);
    match offset.offset_ms {
        ms if ms > uncertainty => ms - uncertainty,
        ms if ms < -uncertainty => ms + uncertainty,
        _ => 0,
    }
}

/// This node's clock minus the median of all clocks, including its own. `peers` are the offsets of the peers from this clock.
fn own_offset_ms(mut peers: Vec<i64>) -> i64 {
    peers.push(0);
    -middle(peers)
}

/// The median. For an even number of values, the middle one that is nearer to this node's clock: two nodes cannot tell which of
/// them is wrong.
fn middle(mut offsets_ms: Vec<i64>) -> i64 {
    offsets_ms.sort_unstable();
    let count = offsets_ms.len();
    let (low, high) = match offsets_ms.get(count.saturating_sub(1) / 2..=count / 2) {
        Some([low, high]) => (*low, *high),
        Some([only]) => (*only, *only),
        _ => (0, 0),
    };
    if low.abs() < high.abs() { low } else { high }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_compared_with_the_median() {
        assert_eq!(own_offset_ms(vec![]), 0);
        assert_eq!(
            own_offset_ms(vec![900]),
            0,
            "two nodes cannot tell which of them is wrong"
        );
        assert_eq!(own_offset_ms(vec![900, 1_000]), -900, "both others are ahead");
        assert_eq!(own_offset_ms(vec![900, 5]), -5, "one other is ahead");
        assert_eq!(own_offset_ms(vec![-700, -800, -900, 3]), 700);
    }

    #[test]
    fn only_the_certain_part_of_an_offset_counts() {
        let offset = |offset_ms, uncertainty_ms| Offset {
            offset_ms,
            uncertainty_ms,
            measured: Duration::ZERO,
        };
        assert_eq!(certain_ms(&offset(700, 100)), 600);
        assert_eq!(certain_ms(&offset(-700, 100)), -600);
        assert_eq!(certain_ms(&offset(70, 100)), 0);
    }
}
