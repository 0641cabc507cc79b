//! The loop that gossips this node's health and its broken links. It also starts a drain (moving all replicas off this
//! node) if the directory, which holds the replicated cluster settings, lists this node as removed.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::admin::Cluster;
use crate::admin::health::{HealthMonitor, SAMPLE_INTERVAL, Sample, election_delay, log_change};
use crate::admin::stand_down::StandDown;
use crate::admin::status::fewer_replicas;
use crate::admin::suspects::SuspectTargets;
use crate::gossip::{ClusterView, Health, Member, UNREACHABLE_MAX};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::{NodeId, nodes_text};

/// For this long after any response from a peer, timed-out pings mean that the link is slow rather than broken. This is
/// shorter than the run of failed pings after which a link is reported, so a response from before a break cannot make
/// the link look merely slow.
const LATE_ANSWER_KEPT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Monitors this node's health and connectivity, and gossips the results. Runs until the future is dropped.
    pub async fn watch_health(self) {
        tokio::join!(
            self.sample_health(),
            self.probe_suspects(),
            self.0.routes.find_silent_leaders()
        );
    }

    async fn sample_health(&self) {
        let (mut monitor, mut replicas) = (HealthMonitor::default(), None);
        let mut stand_down = StandDown::default();
        loop {
            let view = self.0.view.borrow().clone();
            self.publish_health(&mut monitor, &mut stand_down, &view);
            self.publish_links(&view);
            let directory = self.0.directory.borrow().clone();
            if let Some(directory) = directory {
                if directory.removed_nodes.contains(&self.0.node) && !view.own().facts.draining {
                    tracing::warn!("this node was removed from its cluster while it was down");
                    self.begin_drain();
                }
                let now = self.wanted_replicas();
                if let Some(warning) = replicas.replace(now).and_then(|before| fewer_replicas(before, now)) {
                    tracing::warn!("{warning}");
                }
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn publish_health(&self, monitor: &mut HealthMonitor, stand_down: &mut StandDown, view: &ClusterView) {
        let parts = &self.0;
        let sample = Sample {
            backlog: parts.groups.kv().backlog(),
            is_in_reserve: !parts.space.takes_more(),
            progress: parts.groups.progress(),
        };
        let of_network = stand_down.observe(
            parts.groups.take_lost_leases() > 0,
            !self.egress_findings().is_empty(),
            view,
        );
        let health = monitor.observe(sample).max(of_network);
        parts.metrics.disk_in_reserve.set(sample.is_in_reserve);
        parts.metrics.store_stalled.set(health == Health::Stalled);
        parts.groups.delay_elections(election_delay(health, view));
        let before = std::mem::replace(&mut *parts.health.lock(), health);
        if before != health {
            log_change(before, health);
            self.tell(|facts| facts.health = health);
        }
    }

    /// Splits the live nodes whose pings keep timing out into those that respond late (first) and those that never
    /// respond (second).
    fn slow_and_cut_links(&self, view: &ClusterView) -> (Vec<NodeId>, Vec<NodeId>) {
        // Each connection also sends pings without a deadline, and every response records a clock offset. A recent
        // offset therefore proves that the peer responds.
        let since = self.0.clock.monotonic().saturating_sub(LATE_ANSWER_KEPT);
        let answers_late = |node: &NodeId| {
            self.0
                .peers
                .as_ref()
                .is_some_and(|peers| peers.offsets_since(since).contains_key(node))
        };
        self.0
            .routes
            .links
            .unreachable(view)
            .into_iter()
            .partition(answers_late)
    }

    pub(super) fn egress_findings(&self) -> Vec<HealthFinding> {
        self.0
            .observing
            .own
            .suspects()
            .map(SuspectTargets::findings)
            .unwrap_or_default()
    }

    pub(super) fn slow_link_finding(&self) -> Option<HealthFinding> {
        let view = self.0.view.borrow().clone();
        let nodes = nodes_text(&Some(self.slow_and_cut_links(&view).0).filter(|slow| !slow.is_empty())?);
        let message =
            format!("The link to node {nodes} is open but slow. Check its latency, packet loss and bandwidth");
        Some(HealthFinding::new(FindingKind::Node, None, message))
    }

    fn publish_links(&self, view: &ClusterView) {
        let (_, mut unreachable) = self.slow_and_cut_links(view);
        self.0.metrics.peers_unreachable.set(unreachable.len());
        unreachable.truncate(UNREACHABLE_MAX);
        let before = &view.own().facts.unreachable;
        if unreachable.iter().any(|node| !before.contains(node)) {
            tracing::warn!(
                nodes = nodes_text(&unreachable),
                "cannot reach these nodes over TCP, although gossip (UDP) shows them alive"
            );
        }
        if unreachable != *before {
            self.tell(|facts| facts.unreachable = unreachable);
        }
    }

    /// Returns this node's health as of the latest sample.
    pub fn health(&self) -> Health {
        *self.0.health.lock()
    }

    /// Returns this node and every node that it can call, directly or through a relay.
    pub fn reachable(&self) -> BTreeSet<NodeId> {
        let (view, links) = (self.0.view.borrow().clone(), &self.0.routes.links);
        // A known clock offset proves that the peer has responded, so a starting node need not wait for its first round
        // of pings.
        let answered = self
            .0
            .peers
            .as_ref()
            .map(|peers| peers.offsets_since(Duration::ZERO))
            .unwrap_or_default();
        let is_reached = |(node, member): &(&NodeId, &Member)| {
            if links.is_down(member) {
                return links.relay_for(&view, **node).is_some();
            }
            **node == view.me || links.is_up(member) || answered.contains_key(*node)
        };
        view.members.iter().filter(is_reached).map(|(node, _)| *node).collect()
    }
}
