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
use crate::admin::suspects::{Block, Suspect};
use crate::admin::{Cluster, REPORT_DEADLINE};
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::release::Feature;
use xcron_types::id::{NodeHex, NodeId};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of namespaces whose targets this node probes concurrently. Each namespace has one target at a time.
const NAMESPACES_AT_ONCE: usize = 16;
/// Maximum number of peers that are tried as the witness for one target.
const WITNESSES_MAX: usize = 4;
const WITNESS_DEADLINE: Duration = Duration::from_secs(3);
/// When this node and a peer take turns probing a callback target, each probe may take this long plus twice the
/// duration of the peer's first probe.
const ROUND_ALLOWANCE: Duration = Duration::from_millis(250);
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

impl Cluster {
    /// Probes the targets that this node failed to connect to, and records whether the fault is this node's. Runs until
    /// the future is dropped.
    pub(super) async fn probe_suspects(&self) {
        let Some(suspects) = self.0.observing.own.suspects() else {
            return;
        };
        let mut examinations = FuturesUnordered::new();
        let mut busy_namespaces = BTreeSet::new();

        loop {
            for suspect in suspects.due(self.0.clock.monotonic()) {
                // A namespace has one target examined at a time. Its other targets stay due for a later pass.
                let has_capacity = busy_namespaces.len() < NAMESPACES_AT_ONCE;
                if has_capacity && busy_namespaces.insert(suspect.namespace.clone()) {
                    examinations.push(async move {
                        let proof_of_block = self.examine(&suspect).await;
                        suspects.conclude(&suspect, proof_of_block.as_ref(), self.0.clock.monotonic());
                        if proof_of_block.is_none() {
                            sleep(COOLDOWN).await;
                        }
                        suspect.namespace
                    });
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

    /// Has this node and a peer take turns probing (opening a connection to) a callback target. Returns the evidence if
    /// only the peer can connect, which means that this node is blocked.
    ///
    /// That peer is the witness. Returns `None` if this node connects after all, or if the probes prove nothing.
    async fn examine(&self, suspect: &Suspect) -> Option<Block> {
        let Suspect { namespace, origin, .. } = suspect;
        let earlier_witness = suspect.block.as_ref().map(|block| block.witness);
        let pause = self.probe_pause(namespace);

        let Some((witness, witness_latency)) = self.find_witness(namespace, origin, earlier_witness, pause).await
        else {
            // An outage of the target does not end a known block. The node would take its groups back, and fail their
            // runs once the target has recovered.
            let witness = earlier_witness?;
            sleep(pause).await;
            let is_reached = self.probe(namespace, origin, WITNESS_DEADLINE).await?;
            let reached_by = BTreeSet::new();
            return (!is_reached).then_some(Block { witness, reached_by });
        };

        let probe_timeout = ROUND_ALLOWANCE + 2 * witness_latency;
        // A block that is already proven needs only the last probe below.
        let rounds = if earlier_witness.is_some() { 0 } else { ROUNDS };
        for _ in 0..rounds {
            sleep(pause).await;
            if self.probe(namespace, origin, probe_timeout).await? {
                return None;
            }
            sleep(pause).await;
            if self.probe_from(witness, namespace, origin).await? > probe_timeout {
                return None;
            }
        }

        // This node's last probe gets a longer timeout, because its earlier probes may have timed out only because it
        // is further from the target than the peer is.
        sleep(pause).await;
        let is_reached = self
            .probe(namespace, origin, probe_timeout.max(WITNESS_DEADLINE))
            .await?;
        if is_reached {
            return None;
        }

        let reached_by = self.peers_that_reach(suspect, witness, pause).await;
        Some(Block { witness, reached_by })
    }

    /// Returns `witness`, and those other voters of the groups led by this node that can connect to the target too.
    ///
    /// The probes start `pause` apart, so that the target does not get them all at once.
    async fn peers_that_reach(&self, suspect: &Suspect, witness: NodeId, pause: Duration) -> BTreeSet<NodeId> {
        let view = self.0.view.borrow().clone();
        let led_groups = self.0.groups.iter().filter(|group| group.leads().is_some());
        let mut voters: BTreeSet<NodeId> = led_groups.flat_map(|group| group.members().voters()).collect();
        voters.retain(|node| *node != view.me && *node != witness);

        let mut probes = Vec::new();
        let mut delay = Duration::ZERO;
        for peer in view.live().map(|member| &member.facts) {
            let supports_probes = Feature::Zones.is_read_by(peer.commands);
            if voters.contains(&peer.node) && supports_probes {
                delay += pause;
                probes.push(async move {
                    sleep(delay).await;
                    self.probe_from(peer.node, &suspect.namespace, &suspect.origin).await?;
                    Some(peer.node)
                });
            }
        }

        join_all(probes).await.into_iter().flatten().chain([witness]).collect()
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
    /// `earlier_witness` first, and prefers peers in other zones, which are less likely to share this node's fault.
    async fn find_witness(
        &self,
        namespace: &str,
        origin: &str,
        earlier_witness: Option<NodeId>,
        pause: Duration,
    ) -> Option<(NodeId, Duration)> {
        let view = self.0.view.borrow().clone();
        let mut peers: Vec<_> = view.live().map(|member| &member.facts).collect();
        // Peers on an older release cannot be asked to probe.
        peers.retain(|peer| peer.node != view.me && Feature::Zones.is_read_by(peer.commands));

        peers.sort_by_key(|peer| {
            let is_untried = Some(peer.node) != earlier_witness;
            let shares_zone = peer.zone == view.own().facts.zone;
            // The XOR makes different nodes choose different peers, which spreads the load.
            let tie_breaker = peer.node ^ view.me;
            // `false` sorts first, so each of these flags moves a peer back.
            (is_untried, peer.health.stands_down(), shares_zone, tie_breaker)
        });
        peers.truncate(WITNESSES_MAX);

        for peer in peers {
            sleep(pause).await;
            if let Some(took) = self.probe_from(peer.node, namespace, origin).await {
                return Some((peer.node, took));
            }
        }
        None
    }

    /// Asks `peer` to probe the target, and returns how long that took. Returns `None` if the probe failed or the peer
    /// gave no result.
    async fn probe_from(&self, peer: NodeId, namespace: &str, origin: &str) -> Option<Duration> {
        let request = Request::Probe {
            namespace: namespace.to_owned(),
            origin: origin.to_owned(),
        };
        let deadline = WITNESS_DEADLINE + REPORT_DEADLINE;

        let began = self.0.clock.monotonic();
        match self.0.routes.ask(peer, &request, deadline).await? {
            Answer::Probed(Some(true)) => Some(self.0.clock.monotonic().saturating_sub(began)),
            _ => None,
        }
    }

    /// Whether this node can connect to `origin` within `deadline`. `None` if it could not or may not try.
    async fn probe(&self, namespace: &str, origin: &str, deadline: Duration) -> Option<bool> {
        timeout(deadline, self.0.observing.own.probe(namespace, origin))
            .await
            .unwrap_or(Some(false))
    }

    pub(super) async fn probe_for_peer(&self, namespace: &str, origin: &str) -> Answer {
        Answer::Probed(self.probe(namespace, origin, WITNESS_DEADLINE).await)
    }

    /// Asks a peer to send an alert, if this node cannot or may not connect to the channel's service. Returns the
    /// service's reply, or `None` if no peer has confirmed sending the alert.
    ///
    /// This fallback is needed because a blocked node may still lead Raft groups, and so have alerts to send: only a
    /// limited number of nodes may give up their leaderships.
    pub async fn send_alert_through_peer(
        &self,
        key: String,
        channel: Channel,
        message: AlertMessage,
    ) -> Option<String> {
        // A single node has nobody to ask.
        self.0.peers.as_ref()?;

        // A probe only opens a connection, so an HTTP URL can stand for a mail server.
        let origin = match channel.target.split_once("://") {
            Some((_, server)) if channel.mail.is_some() => format!("http://{server}"),
            _ => channel.target.clone(),
        };
        // If this node can connect, a peer would do no better.
        if self.probe(&message.namespace, &origin, WITNESS_DEADLINE).await == Some(true) {
            return None;
        }

        // Any peer that can connect will do: none is preferred, and there is no pause between their probes.
        let (peer, _) = self
            .find_witness(&message.namespace, &origin, None, Duration::ZERO)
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
