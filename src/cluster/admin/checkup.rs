//! Probes this node's disk, and fetches the [`Vitals`] of its peers. Peers are asked only while some node shows a
//! symptom, so a healthy cluster sends nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};

use crate::admin::Cluster;
use crate::admin::diagnosis::{DISK_SLOW_MS, PeerReading};
use crate::admin::status::{Answer, Bottlenecks, Request, node_text};
use crate::admin::vitals::{ProbeState, Vitals};
use crate::gossip::{ClusterView, Member};
use crate::placement::HandOver;
use crate::raft::Groups;
use xcron_types::id::NodeId;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Long enough for a peer that is short of CPU time to say so.
const POLL_DEADLINE: Duration = Duration::from_secs(3);
/// A peer's condition is unknown once its last response is this old.
const RESPONSE_KEPT: Duration = Duration::from_secs(8);

/// The latest measurements, shared by the loops that take them and the requests that report them.
#[derive(Default)]
pub(super) struct Checkup {
    /// `None` until the disk has been measured, and always on a single node.
    pub own: Mutex<Option<Vitals>>,
    pub hand_over: watch::Sender<HandOver>,
    responses: Mutex<BTreeMap<NodeId, CachedResponse>>,
}

/// A peer's last valid response to a poll.
struct CachedResponse {
    /// On the monotonic clock.
    received_at: Duration,
    vitals: Vitals,
}

/// Keeps at most one probe in the log's queue, and starts one at every second health sample at most.
#[derive(Default)]
pub(super) struct DiskProbe {
    /// Receives the duration of the running probe. `None` between probes.
    running: Option<oneshot::Receiver<Duration>>,
}

impl DiskProbe {
    /// Starts a probe, which times one sync of the log, or checks on the probe that is already running. Never waits.
    pub fn poll(&mut self, groups: &Groups) -> ProbeState {
        let Some(running) = &mut self.running else {
            self.running = Some(groups.probe_disk());
            return ProbeState::Started;
        };

        match running.try_recv() {
            Ok(took) => {
                self.running = None;
                ProbeState::Finished(took)
            }
            // The channel closes if the log has failed. The probe then waits forever, like one on a hung disk.
            Err(TryRecvError::Empty | TryRecvError::Closed) => ProbeState::Waiting,
        }
    }
}

impl Cluster {
    /// Returns the peers that may take this node's leaderships while it is unfit to lead.
    pub fn hand_over(&self) -> watch::Receiver<HandOver> {
        self.checkup().hand_over.subscribe()
    }

    pub(super) fn checkup(&self) -> &Checkup {
        &self.0.observing.checkup
    }

    pub(super) fn own_vitals(&self) -> Option<Vitals> {
        *self.checkup().own.lock()
    }

    /// Stores this node's latest measurements, where its peers' polls find them.
    pub(super) fn share_vitals_with_peers(&self, vitals: Vitals) {
        *self.checkup().own.lock() = Some(vitals);
    }

    fn lock_response_cache(&self) -> MutexGuard<'_, BTreeMap<NodeId, CachedResponse>> {
        self.checkup().responses.lock()
    }

    pub(super) fn vitals_for_peer(&self) -> Answer {
        Answer::Vitals(serde_json::to_string(&self.own_vitals()).expect("plain structs always encode"))
    }

    /// Keeps the peers' readings current while they are needed. Runs until the future is dropped.
    pub(super) async fn poll_peers(&self) {
        loop {
            let view = self.0.view.borrow().clone();
            let must_compare = self.must_compare();
            // A successor must know every slow voter before its election, also one that has not stood down yet.
            let is_any_unfit = view.live().any(|member| member.facts.health.is_unfit_to_lead());
            let polls = self
                .running_peers(&view)
                .map(|peer| self.poll_peer(peer, must_compare, is_any_unfit));
            join_all(polls).await;

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this node may soon have to decide on a stand-down, or to choose a successor.
    fn must_compare(&self) -> bool {
        let own = self.own_vitals().unwrap_or_default();
        // This also applies to a node that leads nothing, which must notice a relapse before it takes its groups back.
        if own.disk_worst_ms() >= DISK_SLOW_MS {
            return true;
        }

        let has_symptom = self.health().is_unfit_to_lead() || own.lost_leases > 0;
        has_symptom && self.0.groups.led_count() > 0
    }

    fn running_peers<'a>(&'a self, view: &'a ClusterView) -> impl Iterator<Item = &'a Member> {
        view.members.values().filter(|member| {
            member.facts.node != view.me && member.facts.cluster.is_some() && self.0.routes.links.is_running(member)
        })
    }

    /// Asks a peer for its vitals, such as its disk latency, and caches the response. Does nothing while all is well.
    ///
    /// `must_compare` means that this node has trouble of its own, and needs every peer's figures for comparison.
    /// `is_any_unfit` means that gossip shows some node as unfit to lead. This node may then take over a leadership,
    /// and must know before the election which voters are slow.
    async fn poll_peer(&self, peer: &Member, must_compare: bool, is_any_unfit: bool) {
        let has_link_trouble = !peer.is_alive || !self.0.routes.links.is_up(peer);
        let needs_vitals = must_compare || has_link_trouble || is_any_unfit;
        if !needs_vitals {
            return;
        }

        let node = peer.facts.node;
        let answer = self.0.routes.ask(node, &Request::Vitals, POLL_DEADLINE).await;
        self.cache_response(node, answer);
    }

    /// Caches a peer's answer to a health poll. If the answer is missing or invalid, the previous one stays cached.
    fn cache_response(&self, node: NodeId, answer: Option<Answer>) {
        if let Some(Answer::Vitals(json)) = answer
            && let Ok(vitals) = serde_json::from_str(&json)
        {
            let received_at = self.0.clock.monotonic();
            self.lock_response_cache()
                .insert(node, CachedResponse { received_at, vitals });
        }
    }

    /// Returns what each running peer has recently reported about its own condition, such as its disk latency.
    ///
    /// Reads the cached responses to this node's polls, and removes the expired ones from the cache.
    pub(super) fn peer_readings(&self, view: &ClusterView) -> BTreeMap<NodeId, PeerReading> {
        let now = self.0.clock.monotonic();
        let mut cache = self.lock_response_cache();
        cache.retain(|_, cached| now < cached.received_at + RESPONSE_KEPT);

        let mut readings = BTreeMap::new();
        for peer in self.running_peers(view) {
            let node = peer.facts.node;
            let reading = match cache.get(&node) {
                Some(cached) => PeerReading::Measured(cached.vitals),
                None => PeerReading::Unknown,
            };
            readings.insert(node, reading);
        }
        readings
    }

    /// Returns the vitals of this node, and of the peers that have recently sent theirs.
    fn known_vitals(&self, view: &ClusterView) -> Vec<(NodeId, Vitals)> {
        let mut known = Vec::from_iter(self.own_vitals().map(|own| (view.me, own)));
        for (node, reading) in self.peer_readings(view) {
            if let PeerReading::Measured(vitals) = reading {
                known.push((node, vitals));
            }
        }
        known
    }

    pub(super) fn bottlenecks(&self, view: &ClusterView) -> Bottlenecks {
        let known = self.known_vitals(view).into_iter();
        known
            .filter_map(|(node, vitals)| Some((node_text(node), vitals.bottleneck?)))
            .collect()
    }

    /// Returns the typical latency of each disk that is known to be slow at this moment.
    pub(super) fn slow_disks(&self, view: &ClusterView) -> BTreeMap<NodeId, Duration> {
        self.known_vitals(view)
            .into_iter()
            .filter(|(_, vitals)| vitals.disk_typical_ms.min(vitals.disk_latest_ms) >= DISK_SLOW_MS)
            .map(|(node, vitals)| (node, Duration::from_millis(vitals.disk_typical_ms)))
            .collect()
    }
}
