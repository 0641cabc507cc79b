//! The loop that gossips this node's health and its broken links. It also starts a drain (moving all replicas off this
//! node) if the directory, which holds the replicated cluster settings, lists this node as removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::admin::Cluster;
use crate::admin::checkup::DiskProbe;
use crate::admin::diagnosis::{DiskVerdict, PeerReading, Symptoms, bottleneck};
use crate::admin::health::{HealthMonitor, Sample, election_delay, log_change};
use crate::admin::stand_down::{FaultSigns, StandDown};
use crate::admin::status::{fewer_replicas, first_node_short_of_cpu, node_text};
use crate::admin::suspects::SuspectTargets;
use crate::admin::vitals::SAMPLE_INTERVAL;
use crate::admin::vitals::{Vitals, VitalsHistory};
use crate::gossip::{ClusterView, Health, UNREACHABLE_MAX};
use crate::placement::HandOver;
use xcron_core::directory::Directory;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::{NodeId, nodes_text};

/// For this long after any response from a peer, timed-out pings mean that the link is slow rather than broken. This is
/// shorter than the run of failed pings after which a link is reported, so a response from before a break cannot make
/// the link look merely slow.
const LATE_ANSWER_KEPT: Duration = Duration::from_secs(5);

/// The state that the health loop keeps from one sample to the next.
#[derive(Default)]
struct Monitors {
    store: HealthMonitor,
    disk_probe: DiskProbe,
    history: VitalsHistory,
    disk: DiskVerdict,
    stand_down: StandDown,
    /// When the next sample should be taken, on the monotonic clock.
    next_sample_at: Option<Duration>,
}

/// The live peers whose pings keep timing out.
struct FailingLinks {
    /// The peers that do respond, but too late.
    slow: Vec<NodeId>,
    /// The peers that do not respond at all.
    cut: Vec<NodeId>,
}

impl Cluster {
    /// Monitors this node's health and connectivity, and gossips the results. Runs until the future is dropped.
    pub async fn watch_health(self) {
        tokio::join!(
            self.sample_health(),
            self.probe_suspects(),
            self.poll_peers(),
            self.0.routes.find_silent_leaders()
        );
    }

    /// Gossips this node's health and broken links at every sample. Also reacts to two changes of the cluster's
    /// settings: the removal of this node, and a lower number of replicas. Runs until the future is dropped.
    async fn sample_health(&self) {
        let mut monitors = Monitors::default();
        let mut last_replicas = None;

        loop {
            let view = self.0.view.borrow().clone();
            self.publish_health(&mut monitors, &view);
            self.publish_links(&view);

            let directory = self.0.directory.borrow().clone();
            if let Some(directory) = directory {
                self.drain_if_removed(&directory, &view);

                let replicas = self.wanted_replicas();
                if let Some(previous_replicas) = last_replicas
                    && let Some(warning) = fewer_replicas(previous_replicas, replicas)
                {
                    tracing::warn!("{warning}");
                }
                last_replicas = Some(replicas);
            }

            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Starts to drain this node if the cluster's settings list it as removed, unless it is already draining.
    fn drain_if_removed(&self, directory: &Directory, view: &ClusterView) {
        if directory.removed_nodes.contains(&self.0.node) && !view.own().facts.draining {
            tracing::warn!("this node was removed from its cluster while it was down");
            self.begin_drain();
        }
    }

    /// Measures this node's disk latency, CPU delay and rate of lost leases, and stores them for its peers to fetch.
    ///
    /// `lost_leases` is the number of groups whose leader lease has run out since the last sample. A single node has no
    /// peer to compare with, and measures nothing.
    fn update_vitals(&self, monitors: &mut Monitors, lost_leases: usize) -> Vitals {
        let parts = &self.0;
        if parts.gossip.is_none() {
            return Vitals::default();
        }

        // The lateness of this sample shows how long the process waits for the CPU.
        let now = parts.clock.monotonic();
        let scheduled_at = monitors.next_sample_at.unwrap_or(now);
        let cpu_delay = now.saturating_sub(scheduled_at);
        monitors.next_sample_at = Some(now + SAMPLE_INTERVAL);

        // A group whose lease was lost may no longer be led, but still belongs in the total.
        let led_groups = parts.groups.led_count().max(lost_leases).max(1);
        let lost_permille = (1_000 * lost_leases / led_groups) as u64;

        let disk_probe = monitors.disk_probe.poll(&parts.groups);
        let mut vitals = monitors.history.observe(disk_probe, cpu_delay, lost_permille);

        // A node stays unfit to lead for a while after its fault. Keep the previous bottleneck for that time, so that
        // the health report still names the cause.
        vitals.bottleneck = bottleneck(&vitals);
        if vitals.bottleneck.is_none() && self.health().is_unfit_to_lead() {
            vitals.bottleneck = self.own_vitals().and_then(|previous| previous.bottleneck);
        }

        // Before the first measurement, peers would mistake the latency of 0 for a fast disk.
        if monitors.history.has_measured_disk() {
            *self.checkup().own.lock() = Some(vitals);
        }
        vitals
    }

    /// Checks this node for a slow disk, lost leases and blocked callback targets. Returns its symptoms, with the worse
    /// of the resulting health and `store_health`.
    ///
    /// Each of these faults can make the node stand down, which means giving up its Raft leaderships. So this also
    /// publishes which peers may take them over.
    fn diagnose(&self, monitors: &mut Monitors, store_health: Health, view: &ClusterView) -> Symptoms {
        let lost_leases = self.0.groups.take_lost_leases();
        let vitals = self.update_vitals(monitors, lost_leases);
        let peer_vitals = self.peer_readings(view);
        let unblocked_peers = self.unreachable_targets().and_then(SuspectTargets::unblocked_peers);

        let signs = FaultSigns {
            has_lost_lease: lost_leases > 0,
            // `unblocked_peers` is `None` unless this node is blocked from some callback target.
            is_blocked: unblocked_peers.is_some(),
            is_disk_slow: monitors.disk.observe(&vitals, &peer_vitals),
        };
        let stand_down_health = monitors.stand_down.observe(signs, view);
        let symptoms = Symptoms {
            // `Health` is ordered from best to worst.
            health: store_health.max(stand_down_health),
            vitals,
            // `StoreBehind` here means standing down for a slow disk. It lasts for a while after the disk recovers.
            has_slow_disk: stand_down_health == Health::StoreBehind,
            unblocked_peers,
        };

        self.publish_successors(&symptoms, peer_vitals);
        symptoms
    }

    /// Tells placement which of `peers` are free of this node's fault, and so may take over its leaderships.
    fn publish_successors(&self, symptoms: &Symptoms, mut peers: BTreeMap<NodeId, PeerReading>) {
        peers.retain(|peer, reading| symptoms.may_hand_over_to(*peer, reading));
        self.checkup().hand_over.send_replace(HandOver {
            has_slow_disk: symptoms.has_slow_disk,
            successors: Some(peers.into_keys().collect()),
        });
    }

    /// Takes one health sample, and updates the metrics and election timing from it. Logs and gossips a change of
    /// health.
    fn publish_health(&self, monitors: &mut Monitors, view: &ClusterView) {
        let parts = &self.0;
        let sample = Sample {
            backlog: parts.groups.kv().backlog(),
            is_disk_nearly_full: !parts.space.takes_more(),
            progress: parts.groups.progress(),
        };
        let store_health = monitors.store.observe(sample);
        let Symptoms { health, vitals, .. } = self.diagnose(monitors, store_health, view);

        parts.metrics.disk_in_reserve.set(sample.is_disk_nearly_full);
        parts.metrics.store_stalled.set(health == Health::Stalled);

        // Give votes from slow disks more time, and let healthier nodes start an election first.
        parts.groups.allow_for_slow_disks(&self.slow_disks(view));
        parts.groups.delay_elections(election_delay(health, view));

        let before = std::mem::replace(&mut *parts.health.lock(), health);
        if before != health {
            log_change(before, health, vitals.bottleneck);
            self.gossip_facts(|facts| facts.health = health);
        }
    }

    /// Returns the live peers whose pings keep timing out, split by whether they still respond at all.
    fn failing_links(&self, view: &ClusterView) -> FailingLinks {
        // Each connection also sends pings without a deadline, and every response records a clock offset. A recent
        // offset therefore proves that the peer responds.
        let since = self.0.clock.monotonic().saturating_sub(LATE_ANSWER_KEPT);
        let peers = self.0.peers.as_ref();
        let responds_late = |node: &NodeId| peers.is_some_and(|peers| peers.offsets_since(since).contains_key(node));

        let timing_out = self.0.routes.links.unreachable(view);
        let (slow, cut): (Vec<NodeId>, Vec<NodeId>) = timing_out.into_iter().partition(responds_late);
        FailingLinks { slow, cut }
    }

    pub(super) fn egress_findings(&self) -> Vec<HealthFinding> {
        self.unreachable_targets()
            .map(SuspectTargets::findings)
            .unwrap_or_default()
    }

    /// Returns the health report's entry for the peers that respond to pings too late, or `None` if there are none.
    pub(super) fn slow_link_finding(&self) -> Option<HealthFinding> {
        let view = self.0.view.borrow().clone();
        let slow_peers = self.failing_links(&view).slow;
        if slow_peers.is_empty() {
            return None;
        }

        let link_ends: Vec<String> = slow_peers.iter().copied().chain([view.me]).map(node_text).collect();
        // A node that is short of CPU time looks like a slow network, so rule that out first.
        let advice = match first_node_short_of_cpu(&link_ends, &self.bottlenecks(&view)) {
            Some(node) => {
                format!("Node {node} is short of CPU time. Check its CPU limit, other processes and swapping")
            }
            None => "Check the network's latency, packet loss and bandwidth".to_owned(),
        };
        let message = format!(
            "The link to node {} is open but slow. {advice}",
            nodes_text(&slow_peers)
        );
        Some(HealthFinding::new(FindingKind::Node, None, message))
    }

    /// Gossips which live nodes this one cannot reach over TCP, if that has changed. Warns when a node joins the list.
    fn publish_links(&self, view: &ClusterView) {
        let mut unreachable = self.failing_links(view).cut;
        self.0.metrics.peers_unreachable.set(unreachable.len());
        unreachable.truncate(UNREACHABLE_MAX);

        let published = &view.own().facts.unreachable;
        if unreachable.iter().any(|node| !published.contains(node)) {
            tracing::warn!(
                nodes = nodes_text(&unreachable),
                "cannot reach these nodes over TCP, although gossip (UDP) shows them alive"
            );
        }

        if unreachable != *published {
            self.gossip_facts(|facts| facts.unreachable = unreachable);
        }
    }

    /// Returns this node's health as of the latest sample.
    pub fn health(&self) -> Health {
        *self.0.health.lock()
    }

    /// Returns this node and every node that it can call, directly or through a relay.
    pub fn reachable(&self) -> BTreeSet<NodeId> {
        let view = self.0.view.borrow().clone();
        let links = &self.0.routes.links;

        // A peer's clock offset is measured from its responses, so a known offset proves that the peer is reachable.
        // A node that has just started can use this before its first round of pings.
        let since_startup = Duration::ZERO;
        let peers = self.0.peers.as_ref();
        let clock_offsets = peers
            .map(|peers| peers.offsets_since(since_startup))
            .unwrap_or_default();

        let mut reachable = BTreeSet::new();
        for (&node, member) in &view.members {
            let is_reached = if links.is_down(member) {
                links.relay_for(&view, node).is_some()
            } else {
                // A link is neither up nor down before its first ping, or while too few pings have failed to tell.
                node == view.me || links.is_up(member) || clock_offsets.contains_key(&node)
            };
            if is_reached {
                reachable.insert(node);
            }
        }
        reachable
    }
}
