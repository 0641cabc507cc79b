//! The status of a cluster: the report of each node about itself, and the combined status.
//!
//! Nodes send reports to each other (append-only). The combined status is the response of `GET /v1/cluster`.

mod causes;
mod problems;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use xcron_core::activity::Measurements;
use xcron_core::features::alerts::successes::Successes;

use crate::gossip::{ClusterView, Member};
use crate::raft::Groups;
use xcron_core::activity::NodeActivity;
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::plan::Plan;
use xcron_core::stored::{self, RecordError};
use xcron_core::verify::{Integrity, Verified};
use xcron_types::cluster::NodeAddress;
use xcron_types::id::{GroupCount, GroupId, NodeHex, NodeId};

pub(super) use causes::{Bottlenecks, first_node_short_of_cpu};
pub(super) use problems::of as problems_of;
pub(super) use warnings::removal_warning;
pub use warnings::{drain_obstacle, fewer_replicas};
pub use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeStatus};

const MESSAGE_V1: u8 = 1;

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Report the groups that you lead.
    Report,
    /// Hand over everything, and then stop.
    Drain,
    /// The asking node stops within this time, in milliseconds; `run` is its incarnation. Start nothing that needs it, and answer
    /// when the running fires are recorded.
    Ending { run: u64, within_ms: u64 },
    /// Tell what you have done in the last minutes.
    Activity,
    /// Pass this call on.
    Relay(RelayedCall),
    /// Report your replicas that have failed verification.
    Faults,
    /// Verify the groups that you lead, once for this run, and report the results so far.
    Verify { run: u64 },
    /// Tell how long ago your copy of the directory was confirmed.
    DirectoryAge,
    /// Tell what you have measured of this namespace.
    Measure(String),
    /// Report the problems that only you know of.
    Findings,
    /// Report your disk space.
    DiskUse,
    /// Connect to this target, without sending a request.
    Probe { namespace: String, origin: String },
    /// Make one attempt to send this alert.
    SendAlert(Box<ForwardedAlert>),
    /// Report the settings that all nodes should share.
    Settings,
    /// Report your disk latency, CPU delay and lost leases.
    Vitals,
    /// Report when a run last succeeded at these targets.
    Successes(Successes),
    /// Search your audit log. The search is JSON.
    Audit(String),
    /// Report a bulk operation of yours, and perhaps cancel it. The query is JSON.
    Operation(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ForwardedAlert {
    pub key: String,
    pub channel: Channel,
    pub message: AlertMessage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskUse {
    /// Free space above the reserve.
    pub spare_bytes: u64,
    pub table_bytes: u64,
    pub replicas: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RelayedCall {
    pub to: NodeId,
    /// It is a client's call; otherwise a [`Request`].
    pub is_for_router: bool,
    pub deadline_ms: u32,
    pub request: Vec<u8>,
}

/// The result of a call that was passed on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Relayed {
    Answered(Vec<u8>),
    NotSent(String),
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    Report(Report),
    Draining,
    Settled,
    Activity(NodeActivity),
    Relayed(Relayed),
    Faults(Vec<(GroupId, Integrity)>),
    /// With the number of results that are still to come.
    Verified(Vec<Verified>, usize),
    /// In milliseconds.
    DirectoryAge(u64),
    Measured(Measurements),
    /// A list of health findings, as JSON.
    Findings(String),
    DiskUse(DiskUse),
    /// Whether the target was reached. `None` if the node could not or may not try.
    Probed(Option<bool>),
    /// The service's reply. `None` if the attempt has failed.
    AlertSent(Option<String>),
    /// The node's settings as JSON, so that they can gain fields.
    Settings(String),
    /// The node's vitals as JSON, which is `null` until it has measured them.
    Vitals(String),
    Successes(Successes),
    /// A page of the node's audit log, as JSON.
    Audit(String),
    /// The bulk operation as JSON, if the node has it.
    Operation(Option<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    led: Vec<Led>,
    /// Its disk is nearly full: it takes nothing new.
    is_full: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Led {
    group: GroupId,
    generation: u64,
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    lag: u64,
    /// Members that could become leader immediately.
    caught_up: Vec<NodeId>,
}

pub(super) fn encode<T: Serialize>(message: &T) -> bytes::Bytes {
    stored::versioned(MESSAGE_V1, message).into()
}

pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, RecordError> {
    stored::decode("cluster message", MESSAGE_V1, bytes)
}

impl Report {
    /// The groups that the node leads.
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.led.iter().map(|led| led.group)
    }

    /// What this node has to say of itself.
    pub(super) fn of(groups: &Groups, is_full: bool) -> Self {
        let mut report = Self {
            is_full,
            ..Self::default()
        };
        for group in groups.iter() {
            let Some(leadership) = group.leads() else { continue };
            let members = group.members();
            let (mut voters, mut learners, mut lag, mut caught_up) = (Vec::new(), Vec::new(), 0, Vec::new());
            for (node, member) in members.members {
                if member.is_caught_up() {
                    caught_up.push(node);
                }
                lag = lag.max(member.lag.unwrap_or(0));
                if members.committed.contains(&node) {
                    voters.push(node);
                } else {
                    learners.push(node);
                }
            }
            report.led.push(Led {
                group: group.id(),
                generation: leadership.generation,
                voters,
                learners,
                lag,
                caught_up,
            });
        }
        report
    }
}

/// Returns the nodes that groups depend on but gossip does not know. `members` are those of groups without a leader.
/// `addresses` are the last known ones.
pub(super) fn unheard_nodes(
    status: &ClusterStatus,
    members: &BTreeSet<NodeId>,
    addresses: &BTreeMap<NodeId, SocketAddr>,
) -> Vec<NodeAddress> {
    let mut ids: BTreeSet<String> = problems::hidden(status).collect();
    ids.extend(members.iter().copied().map(node_text));
    ids.retain(|id| status.nodes.iter().all(|node| node.id != *id));

    let mut unheard = Vec::new();
    for id in ids {
        let last_known = addresses.iter().find(|(node, _)| node_text(**node) == id);
        unheard.push(NodeAddress::new(id, last_known.map(|(_, address)| address.to_string())));
    }
    unheard
}

/// Whether every group has a leader and none of them has the node as a member.
pub(super) fn does_without(status: &ClusterStatus, node: NodeId) -> bool {
    status.replicas_on(&node_text(node)) == Some(0)
}

/// A node id as text.
pub(crate) fn node_text(node: NodeId) -> String {
    NodeHex(node).to_string()
}

fn texts(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().copied().map(node_text).collect()
}

/// What the status is made of.
pub(super) struct Sources<'a> {
    pub view: &'a ClusterView,
    pub plan: &'a Plan,
    pub reports: &'a BTreeMap<NodeId, Report>,
    /// The nodes that an operator has removed.
    pub removed: &'a [NodeId],
}

impl Sources<'_> {
    fn group(&self, group: GroupId) -> GroupStatus {
        let runs = |node: &&NodeId| {
            self.reports.contains_key(*node) || self.view.members.get(*node).is_some_and(|member| member.is_alive)
        };
        let led = self.reports.iter().flat_map(|(node, report)| {
            let own = report.led.iter().filter(|led| led.group == group);
            own.map(|led| (*node, led))
        });
        // Two nodes may both report that they lead for a moment. The higher generation is right.
        let led = led.max_by_key(|(_, led)| led.generation);
        let gossiped = self.gossiped_leader(group).filter(|_| led.is_none());
        let voters = led.map_or(BTreeSet::new(), |(_, led)| led.voters.iter().copied().collect());
        GroupStatus {
            group: group.0,
            leader: led.map(|(node, _)| node_text(node)),
            gossiped_leader: gossiped.map(|(_, node)| node_text(node)),
            generation: led.map_or(0, |(_, led)| led.generation),
            voters: led.map_or(Vec::new(), |(_, led)| texts(&led.voters)),
            learners: led.map_or(Vec::new(), |(_, led)| texts(&led.learners)),
            planned: texts(&self.plan.places(group, &voters)),
            lag: led.map_or(0, |(_, led)| led.lag),
            copies: led.map(|(_, led)| led.caught_up.iter().filter(runs).count()),
        }
    }

    /// The generation and the id of a live node that has sent no report, and leads the group by its gossip.
    fn gossiped_leader(&self, group: GroupId) -> Option<(u64, NodeId)> {
        let silent = self
            .view
            .live()
            .filter(|member| !self.reports.contains_key(&member.facts.node));
        let led = silent.flat_map(|member| {
            let led = member.facts.led.iter().filter(|(led, _)| *led == group);
            led.map(|(_, generation)| (*generation, member.facts.node))
        });
        led.max()
    }

    fn node(&self, member: &Member, groups: &[GroupStatus], now_ms: u64) -> NodeStatus {
        let report = self.reports.get(&member.facts.node);
        let id = node_text(member.facts.node);
        let is_known = groups.iter().all(|group| group.copies.is_some());
        NodeStatus {
            api: member.facts.api.to_string(),
            peer: member.facts.peer.to_string(),
            zone: member.facts.zone.clone(),
            version: member.facts.version.clone(),
            commit: member.facts.commit.clone(),
            tzdata: member.facts.tzdata.clone(),
            alive: member.is_alive,
            draining: member.facts.draining || self.removed.contains(&member.facts.node),
            left: member.has_left,
            successor: member.successor.map(node_text),
            since_secs: now_ms.saturating_sub(member.since_ms) / 1_000,
            led: groups.iter().filter(|group| group.leader.as_ref() == Some(&id)).count(),
            replicas: is_known.then(|| groups.iter().filter(|group| group.holds(&id)).count()),
            disk_reserve: report.is_some_and(|report| report.is_full),
            health: member.facts.health.label().to_owned(),
            responds: report.is_some(),
            unreachable: texts(&member.facts.unreachable),
            clock_offset_ms: member.facts.clock_offset_ms,
            id,
        }
    }
}

/// Combines the reports into the status.
pub(super) fn picture(
    cluster: u128,
    count: GroupCount,
    sources: &Sources<'_>,
    copies_wanted: usize,
    now_ms: u64,
) -> ClusterStatus {
    let groups: Vec<GroupStatus> = count.iter().map(|group| sources.group(group)).collect();
    let nodes = sources.view.members.values().filter_map(|member| {
        let node = sources.node(member, &groups, now_ms);
        let is_gone = sources.removed.contains(&member.facts.node) && !node.alive && node.replicas == Some(0);
        (!is_gone).then_some(node)
    });
    let mut status = ClusterStatus::default();
    status.cluster = format!("{cluster:032x}");
    status.copies_wanted = copies_wanted;
    status.nodes = nodes.collect();
    status.directory = Some(sources.group(GroupId::DIRECTORY));
    status.groups = groups;
    status
}
