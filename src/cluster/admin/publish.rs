//! The loop that gossips this node's health and its broken links. It also starts a drain (moving all replicas off this
//! node) if the directory, which holds the replicated cluster settings, lists this node as removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::admin::Cluster;
use crate::admin::checkup::DiskProbe;
use crate::admin::diagnosis::{Diagnosis, DiskVerdict, PeerReading, bottleneck};
use crate::admin::health::{HealthMonitor, Sample, election_delay, log_change};
use crate::admin::stand_down::{ObservedFaults, StandDown};
use crate::admin::status::{fewer_replicas, first_node_short_of_cpu, node_text};
use crate::admin::suspects::SuspectTargets;
use crate::admin::vitals::SAMPLE_INTERVAL;
use crate::admin::vitals::{Bottleneck, Vitals, VitalsHistory};
use crate::gossip::{ClusterView, Health, Member, UNREACHABLE_MAX};
use crate::net::Offset;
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

impl Monitors {
    /// Returns how late the sample at `now` is, which shows how long the process waits for the CPU. Also notes when the
    /// next sample is due.
    fn measure_cpu_delay(&mut self, now: Duration) -> Duration {
        let scheduled_at = self.next_sample_at.unwrap_or(now);
        self.next_sample_at = Some(now + SAMPLE_INTERVAL);
        now.saturating_sub(scheduled_at)
    }
}

/// Returns the number of lost leader leases per 1,000 groups that this node leads. For example, 2 losses in 8 groups
/// give 250.
fn lost_leases_per_thousand_groups(lost_leases: usize, led_groups: usize) -> u64 {
    // Losing a lease can end the leadership, so there may be more losses than led groups. Cap the result at 1,000.
    let groups = led_groups.max(lost_leases);
    (1_000 * lost_leases).checked_div(groups).unwrap_or(0) as u64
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

    /// Checks this node's health and links every `SAMPLE_INTERVAL`, and gossips any changes. Runs until the future is
    /// dropped.
    ///
    /// Also watches the directory, which holds the cluster's settings. Drains this node if it has been removed, and
    /// warns if the wanted number of replicas falls.
    async fn sample_health(&self) {
        let mut monitors = Monitors::default();
        let mut last_replica_count = None;

        loop {
            let view = self.0.view.borrow().clone();
            self.publish_health(&mut monitors, &view);
            self.publish_links(&view);

            let directory = self.0.directory.borrow().clone();
            if let Some(directory) = directory {
                self.drain_if_removed(&directory, &view);

                let replica_count = self.wanted_replicas();
                if let Some(previous_count) = last_replica_count
                    && let Some(warning) = fewer_replicas(previous_count, replica_count)
                {
                    tracing::warn!("{warning}");
                }
                last_replica_count = Some(replica_count);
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

    /// Measures this node's vitals (its disk latency, CPU delay and rate of lost leases), and shares them with its
    /// peers.
    ///
    /// `lost_leases` is the number of groups whose leader lease has run out since the last sample.
    fn update_vitals(&self, monitors: &mut Monitors, lost_leases: usize) -> Vitals {
        // Vitals are only used for comparison with peers.
        let is_single_node = self.0.gossip.is_none();
        if is_single_node {
            return Vitals::default();
        }

        let groups = &self.0.groups;
        let cpu_delay = monitors.measure_cpu_delay(self.0.clock.monotonic());
        let lease_loss_rate = lost_leases_per_thousand_groups(lost_leases, groups.led_count());
        let disk_probe = monitors.disk_probe.poll(groups);

        let mut vitals = monitors.history.observe(disk_probe, cpu_delay, lease_loss_rate);
        vitals.bottleneck = self.bottleneck_to_report(&vitals);

        // Before the first measurement, peers would mistake the latency of 0 for a fast disk.
        if monitors.history.has_measured_disk() {
            self.share_vitals_with_peers(vitals);
        }
        vitals
    }

    /// Returns what slows this node down according to its latest `vitals`, if anything does.
    ///
    /// A node stays unfit to lead for a while after its fault has ended. For that time, this keeps returning the last
    /// bottleneck, so that the health report can still say why the node is unfit.
    fn bottleneck_to_report(&self, vitals: &Vitals) -> Option<Bottleneck> {
        let current_bottleneck = bottleneck(vitals);
        if current_bottleneck.is_none() && self.health().is_unfit_to_lead() {
            let previous_vitals = self.own_vitals()?;
            return previous_vitals.bottleneck;
        }
        current_bottleneck
    }

    /// Checks this node for lost leader leases, blocked callback targets and a slow disk. Each of these faults can make
    /// the node stand down, which means giving up its Raft leaderships. Also publishes which peers may take over those
    /// leaderships.
    ///
    /// The caller has already checked the store, with the result `store_health`. The diagnosis reports that health if
    /// it is worse than the one found here.
    fn diagnose(&self, monitors: &mut Monitors, store_health: Health, view: &ClusterView) -> Diagnosis {
        let lost_leases = self.0.groups.take_lost_leases();
        let own_vitals = self.update_vitals(monitors, lost_leases);
        let peer_vitals = self.peer_readings(view);
        let egress_block = self.unreachable_targets().and_then(SuspectTargets::egress_block);

        let faults = ObservedFaults {
            has_lost_lease: lost_leases > 0,
            is_blocked: egress_block.is_some(),
            is_disk_slow: monitors.disk.observe(&own_vitals, &peer_vitals),
        };
        let stand_down_health = monitors.stand_down.observe(faults, view);

        let diagnosis = Diagnosis {
            // `Health` is ordered from best to worst.
            health: store_health.max(stand_down_health),
            vitals: own_vitals,
            // Unlike `faults.is_disk_slow`, this stays true for a while after the disk has recovered.
            has_slow_disk: monitors.stand_down.is_caused_by_slow_disk(),
            unblocked_peers: egress_block.map(|block| block.unblocked_peers),
        };
        self.publish_successors(&diagnosis, peer_vitals);
        diagnosis
    }

    /// Tells placement which of `peers` are free of this node's fault, and so may take over its leaderships.
    fn publish_successors(&self, diagnosis: &Diagnosis, mut peers: BTreeMap<NodeId, PeerReading>) {
        peers.retain(|peer, reading| diagnosis.may_hand_over_to(*peer, reading));
        self.checkup().hand_over.send_replace(HandOver {
            has_slow_disk: diagnosis.has_slow_disk,
            successors: Some(peers.into_keys().collect()),
        });
    }

    /// Takes one health sample, and updates the metrics and election timing from it. Logs and gossips a change of
    /// health.
    fn publish_health(&self, monitors: &mut Monitors, view: &ClusterView) {
        let sample = self.sample_store();
        let store_health = monitors.store.observe(sample);
        let diagnosis = self.diagnose(monitors, store_health, view);

        self.update_health_metrics(sample, diagnosis.health);
        self.adjust_election_timing(diagnosis.health, view);
        self.set_health(&diagnosis);
    }

    /// Reads the store's current backlog, disk space and progress in applying the Raft logs.
    fn sample_store(&self) -> Sample {
        let groups = &self.0.groups;
        let backlog = groups.kv().backlog();
        let has_room_for_new_data = self.0.space.takes_more();
        Sample {
            backlog,
            is_disk_nearly_full: !has_room_for_new_data,
            progress: groups.progress(),
        }
    }

    fn update_health_metrics(&self, sample: Sample, health: Health) {
        let metrics = &self.0.metrics;
        // A nearly full disk has only its reserved space left.
        metrics.disk_in_reserve.set(sample.is_disk_nearly_full);
        metrics.store_stalled.set(health == Health::Stalled);
    }

    /// Gives nodes with slow disks more time to vote, and lets healthier nodes start an election before this one does.
    fn adjust_election_timing(&self, own_health: Health, view: &ClusterView) {
        let groups = &self.0.groups;
        groups.allow_for_slow_disks(&self.slow_disks(view));
        groups.delay_elections(election_delay(own_health, view));
    }

    /// Stores the diagnosed health as this node's current one. If it has changed, logs and gossips it.
    fn set_health(&self, diagnosis: &Diagnosis) {
        let health = diagnosis.health;
        let before = std::mem::replace(&mut *self.0.health.lock(), health);
        if before != health {
            log_change(before, health, diagnosis.vitals.bottleneck);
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
        self.unreachable_targets().map_or_default(SuspectTargets::findings)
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
        // A link is `cut` if the peer does not respond at all. Peers that are merely slow are not published.
        let mut unreachable = self.failing_links(view).cut;
        self.0.metrics.peers_unreachable.set(unreachable.len());
        // The metric counts all of these peers, but gossip carries only a limited number.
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
        let responsive_peers = self.peers_that_have_responded();

        let mut reachable = BTreeSet::new();
        for (&node, member) in &view.members {
            let has_responded = responsive_peers.contains_key(&node);
            if self.can_call(member, has_responded, &view) {
                reachable.insert(node);
            }
        }
        reachable
    }

    /// Whether this node can call `member`, directly or through a relay. `has_responded` says whether any response has
    /// recently come from that member.
    fn can_call(&self, member: &Member, has_responded: bool, view: &ClusterView) -> bool {
        let links = &self.0.routes.links;
        let node = member.facts.node;

        if links.is_down(member) {
            links.relay_for(view, node).is_some()
        } else if node == view.me || links.is_up(member) {
            true
        } else {
            // There have been too few pings to tell whether the link works, for example right after startup.
            has_responded
        }
    }

    /// Returns the peers that have recently responded to this node, each with the clock offset that its responses show.
    fn peers_that_have_responded(&self) -> BTreeMap<NodeId, Offset> {
        let Some(peers) = &self.0.peers else {
            return BTreeMap::new();
        };
        // The monotonic clock starts at zero, so this covers all responses that are still on record.
        peers.offsets_since(Duration::ZERO)
    }
}
