//! When this node cannot reach a callback target (a scheme, host and port), finds out whether the target is down for
//! everyone or only this node is blocked. Also sends alerts through a peer if this node cannot reach their service.
//!
//! A probe opens a connection and closes it without a request. This node and one peer, called the witness, probe the
//! target alternately. The node counts as blocked only if all of the witness's probes succeed and all of its own fail,
//! so a receiver that restarts is not mistaken for a fault of the node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::admin::status::{Answer, ForwardedAlert, Request};
use crate::admin::suspects::{BlockEvidence, Suspect, SuspectTargets};
use crate::admin::{Cluster, REPORT_DEADLINE};
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::alerts::message::AlertMessage;
use xcron_types::id::{NodeHex, NodeId};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of namespaces whose targets this node probes concurrently. Each namespace has one target at a time.
const NAMESPACES_AT_ONCE: usize = 16;
/// Maximum number of peers that are tried as the witness for one target.
const WITNESSES_MAX: usize = 4;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// When this node and a peer take turns probing a callback target, each probe may take this long plus twice the
/// duration of the peer's first probe.
const SHORT_PROBE_TIMEOUT_BASE: Duration = Duration::from_millis(250);
/// Number of rounds in which this node's probe must fail while the peer's succeeds, before this node counts as blocked.
///
/// A receiver that is slow or fails at random produces that result in at most one round of four. Together with the
/// probes before and after the rounds, that makes about one false positive in 65,000 tries.
const ROUNDS: usize = 7;
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// Pause before a namespace's next callback target is probed, if the last probes did not show that the fault is this
/// node's. The pause keeps a receiver that is down from getting many probes.
const COOLDOWN: Duration = Duration::from_secs(2);
/// How long a peer may take to send an alert. Mail servers can be slow.
const ALERT_DEADLINE: Duration = Duration::from_mins(1);

/// A peer that can connect to a callback target to which this node has failed to connect.
#[derive(Clone, Copy)]
struct Witness {
    node: NodeId,
    /// How long the peer took to connect.
    latency: Duration,
}

impl Cluster {
    /// Returns the callback targets to which this node has failed to connect, or `None` if it sends no callbacks.
    pub(super) fn unreachable_targets(&self) -> Option<&SuspectTargets> {
        self.0.observing.own.suspects()
    }

    /// Examines each callback target to which this node has failed to connect, to find out whether the target is down
    /// or only this node is blocked. Runs until the future is dropped.
    pub(super) async fn probe_suspects(&self) {
        let Some(suspects) = self.unreachable_targets() else {
            // This node sends no callbacks.
            return;
        };
        let mut examinations = FuturesUnordered::new();
        let mut busy_namespaces = BTreeSet::new();

        loop {
            for suspect in suspects.due(self.0.clock.monotonic()) {
                // A namespace has one target examined at a time. Its other targets stay due for a later pass.
                let has_capacity = busy_namespaces.len() < NAMESPACES_AT_ONCE;
                if has_capacity && busy_namespaces.insert(suspect.namespace.clone()) {
                    examinations.push(self.examine_and_record(suspects, suspect));
                }
            }

            tokio::select! {
                biased;
                Some(namespace) = examinations.next() => {
                    busy_namespaces.remove(&namespace);
                }
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Examines one target, and records the result in `suspects`. Returns the target's namespace once its next target
    /// may be examined.
    async fn examine_and_record(&self, suspects: &SuspectTargets, suspect: Suspect) -> String {
        let block_evidence = self.examine(&suspect).await;
        suspects.conclude(&suspect, block_evidence.as_ref(), self.0.clock.monotonic());

        // The target may simply be down. Every failed callback would then start new probes, so limit their rate.
        if block_evidence.is_none() {
            sleep(COOLDOWN).await;
        }
        suspect.namespace
    }

    /// Looks for evidence that this node is blocked from a callback target: a peer, called the witness, can connect to
    /// the target while this node cannot.
    ///
    /// Returns `None` if this node connects after all, or if the connection probes are inconclusive.
    async fn examine(&self, suspect: &Suspect) -> Option<BlockEvidence> {
        // Every probe waits this long first, so that the target is not flooded with connections.
        let pause = self.probe_pause(&suspect.namespace);

        let Some(witness) = self.find_witness(suspect, pause).await else {
            // None of the peers that were asked can connect, so the target seems to be down. That gives no new
            // evidence, but does not disprove a block that an earlier examination has found.
            return self.keep_earlier_evidence_if_still_failing(suspect, pause).await;
        };
        if !self.is_block_confirmed(suspect, witness, pause).await {
            return None;
        }

        let reached_by = self.peers_that_reach(suspect, witness.node, pause).await;
        Some(BlockEvidence {
            witness: witness.node,
            reached_by,
        })
    }

    /// Finds a peer that can connect to the suspect target. Prefers the peer that could do so last time. Each probe
    /// waits for `pause` first.
    async fn find_witness(&self, suspect: &Suspect, pause: Duration) -> Option<Witness> {
        let earlier_witness = suspect.block_evidence.as_ref().map(|evidence| evidence.witness);
        let (node, latency) = self
            .find_peer_that_connects(&suspect.namespace, &suspect.origin, earlier_witness, pause)
            .await?;
        Some(Witness { node, latency })
    }

    /// Whether further probes confirm that this node cannot connect to a target that the peer `witness` has just
    /// connected to. Each probe waits for `pause` first.
    async fn is_block_confirmed(&self, suspect: &Suspect, witness: Witness, pause: Duration) -> bool {
        // A working connection from this node should not take much longer than the witness's did.
        let short_timeout = SHORT_PROBE_TIMEOUT_BASE + 2 * witness.latency;

        // The target may just be flaky. Rule that out with a series of probes, unless an earlier series already has.
        let was_confirmed_before = suspect.block_evidence.is_some();
        let is_flakiness_ruled_out = was_confirmed_before
            || self
                .only_witness_connects(suspect, witness.node, pause, short_timeout)
                .await;
        if !is_flakiness_ruled_out {
            return false;
        }

        // This node may just be further from the target than the witness. Rule that out with a generous timeout.
        let long_timeout = short_timeout.max(PROBE_TIMEOUT);
        self.fails_to_connect(suspect, pause, long_timeout).await
    }

    /// Handles a target that is down for all peers. Returns evidence only if this node was already known to be blocked
    /// from the target, and a probe after `pause` still fails.
    ///
    /// The evidence keeps this node from leading Raft groups. It must outlast the outage, because this node will still
    /// be blocked when the target recovers.
    async fn keep_earlier_evidence_if_still_failing(
        &self,
        suspect: &Suspect,
        pause: Duration,
    ) -> Option<BlockEvidence> {
        // The witness is the peer that proved the block earlier, by connecting when this node could not.
        let witness = suspect.block_evidence.as_ref()?.witness;
        if !self.fails_to_connect(suspect, pause, PROBE_TIMEOUT).await {
            return None;
        }

        Some(BlockEvidence {
            witness,
            // No peer reaches the target at present.
            reached_by: BTreeSet::new(),
        })
    }

    /// Probes the `suspect` callback target alternately from this node and from the peer `witness`. Each probe waits
    /// for `pause` first.
    ///
    /// Returns `true` if, in every round, the peer connects within `round_timeout` and this node does not.
    async fn only_witness_connects(
        &self,
        suspect: &Suspect,
        witness: NodeId,
        pause: Duration,
        round_timeout: Duration,
    ) -> bool {
        for _ in 0..ROUNDS {
            if !self.fails_to_connect(suspect, pause, round_timeout).await {
                return false;
            }

            sleep(pause).await;
            let latency = self
                .peer_connect_latency(witness, &suspect.namespace, &suspect.origin)
                .await;
            if latency.is_none_or(|latency| latency > round_timeout) {
                return false;
            }
        }
        true
    }

    /// Waits for `pause`, and probes the target from this node. Returns whether the probe fails or times out. A probe
    /// that could not be attempted does not count as a failure.
    async fn fails_to_connect(&self, suspect: &Suspect, pause: Duration, deadline: Duration) -> bool {
        sleep(pause).await;
        self.can_connect(&suspect.namespace, &suspect.origin, deadline).await == Some(false)
    }

    /// Finds the peers that can connect to `target`, among the voters of the groups that this node leads. The result
    /// always includes `proven_peer`, which has just connected and is not asked again.
    ///
    /// The probes start `pause` apart, so that the target does not get them all at once.
    async fn peers_that_reach(&self, target: &Suspect, proven_peer: NodeId, pause: Duration) -> BTreeSet<NodeId> {
        let view = self.0.view.borrow().clone();
        let led_groups = self.0.groups.iter().filter(|group| group.leads().is_some());
        let mut voters: BTreeSet<NodeId> = led_groups.flat_map(|group| group.members().voters()).collect();
        voters.retain(|node| *node != view.me && *node != proven_peer);

        let mut probes = Vec::new();
        let mut delay = Duration::ZERO;
        for peer in view.live().map(|member| &member.facts) {
            if voters.contains(&peer.node) {
                delay += pause;
                probes.push(async move {
                    sleep(delay).await;
                    let latency = self
                        .peer_connect_latency(peer.node, &target.namespace, &target.origin)
                        .await;
                    if latency.is_some() { Some(peer.node) } else { None }
                });
            }
        }

        let connected_peers = join_all(probes).await.into_iter().flatten();
        connected_peers.chain([proven_peer]).collect()
    }

    /// Returns the pause between probes that keeps a namespace below its quota of attempts per second, even if all
    /// nodes probe.
    fn probe_pause(&self, namespace: &str) -> Duration {
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        let per_second = directory.fire_quota(namespace).attempts_per_second.unwrap_or(u32::MAX);
        let nodes = self.0.view.borrow().live().count() as u64;
        PROBE_PAUSE.max(Duration::from_secs(nodes) / per_second.max(1))
    }

    /// Finds a peer that can connect to `origin`, and returns it with the duration of its probe. Tries
    /// `preferred_peer` first, and then favours other zones, which are less likely to share this node's fault.
    ///
    /// Each probe waits for `pause` first, which limits the rate of connections to the target.
    async fn find_peer_that_connects(
        &self,
        namespace: &str,
        origin: &str,
        preferred_peer: Option<NodeId>,
        pause: Duration,
    ) -> Option<(NodeId, Duration)> {
        let view = self.0.view.borrow().clone();
        let mut peers: Vec<_> = view.live().map(|member| &member.facts).collect();
        peers.retain(|peer| peer.node != view.me);

        peers.sort_by_key(|peer| {
            let is_preferred = Some(peer.node) == preferred_peer;
            let shares_zone = peer.zone == view.own().facts.zone;
            // The XOR makes different nodes choose different peers, which spreads the load.
            let tie_breaker = peer.node ^ view.me;
            // `false` sorts first, so each of these flags moves a peer back.
            (!is_preferred, peer.health.has_network_fault(), shares_zone, tie_breaker)
        });
        peers.truncate(WITNESSES_MAX);

        for peer in peers {
            sleep(pause).await;
            if let Some(took) = self.peer_connect_latency(peer.node, namespace, origin).await {
                return Some((peer.node, took));
            }
        }
        None
    }

    /// Asks `peer` to probe the target, and returns how long that took. Returns `None` if the probe failed or the peer
    /// gave no result.
    async fn peer_connect_latency(&self, peer: NodeId, namespace: &str, origin: &str) -> Option<Duration> {
        let request = Request::Probe {
            namespace: namespace.to_owned(),
            origin: origin.to_owned(),
        };
        let deadline = PROBE_TIMEOUT + REPORT_DEADLINE;

        let began = self.0.clock.monotonic();
        match self.0.routes.ask(peer, &request, deadline).await? {
            Answer::Probed(Some(true)) => Some(self.0.clock.monotonic().saturating_sub(began)),
            _ => None,
        }
    }

    /// Whether this node can connect to `origin` within `deadline`. `None` if it could not or may not try.
    async fn can_connect(&self, namespace: &str, origin: &str, deadline: Duration) -> Option<bool> {
        timeout(deadline, self.0.observing.own.probe(namespace, origin))
            .await
            .unwrap_or(Some(false))
    }

    pub(super) async fn probe_for_peer(&self, namespace: &str, origin: &str) -> Answer {
        Answer::Probed(self.can_connect(namespace, origin, PROBE_TIMEOUT).await)
    }

    /// Asks a peer to send an alert, unless this node can itself connect to the channel's service. Returns the
    /// service's reply, or `None` if no peer has confirmed sending the alert. `key` identifies the channel.
    ///
    /// This is the fallback for a node that has a faulty network but still leads a Raft group, and so must send alerts.
    pub async fn send_alert_through_peer(
        &self,
        key: String,
        channel: Channel,
        message: AlertMessage,
    ) -> Option<String> {
        let is_single_node = self.0.peers.is_none();
        if is_single_node {
            return None;
        }

        // Probes take HTTP URLs. They only open a connection, so a mail server can be probed under an HTTP URL too.
        let origin = match channel.target.split_once("://") {
            Some((_, server)) if channel.mail.is_some() => format!("http://{server}"),
            _ => channel.target.clone(),
        };
        // If this node can connect, a peer would do no better. If the probe fails or cannot be made, try a peer.
        if self.can_connect(&message.namespace, &origin, PROBE_TIMEOUT).await == Some(true) {
            return None;
        }

        // Any peer that can connect will do: none is preferred, and there is no pause between their probes.
        let (peer, _) = self
            .find_peer_that_connects(&message.namespace, &origin, None, Duration::ZERO)
            .await?;
        tracing::warn!(channel = key, node = %NodeHex(peer), "cannot connect to an alert channel; sending through another node");

        let request = Request::SendAlert(Box::new(ForwardedAlert { key, channel, message }));
        match self.0.routes.ask(peer, &request, ALERT_DEADLINE).await? {
            Answer::AlertSent(reply) => reply,
            _ => None,
        }
    }

    pub(super) async fn send_alert_for_peer(&self, alert: &ForwardedAlert) -> Answer {
        Answer::AlertSent(
            self.0
                .observing
                .own
                .send_alert(&alert.key, &alert.channel, &alert.message)
                .await,
        )
    }
}
