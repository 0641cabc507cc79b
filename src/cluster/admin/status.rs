//! The status of a cluster: the report of each node about itself, and the combined status.
//!
//! Nodes send reports to each other (append-only). The combined status is the JSON of `GET /v1/cluster`, which `xcron cluster`
//! reads.

mod causes;
mod problems;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::gossip::{ClusterView, Member};
use crate::raft::Groups;
use xcron_core::activity::NodeActivity;
use xcron_core::plan::{Plan, odd};
use xcron_core::stored::{self, RecordError};
use xcron_core::verify::{Integrity, Verified};
use xcron_types::id::{GroupCount, GroupId, NodeHex, NodeId};

pub use warnings::fewer_replicas;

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
    /// Pass this call on. Only for nodes of `release::SECOND` or later.
    Relay(RelayedCall),
    /// Report your replicas that have failed verification.
    Faults,
    /// Verify the groups that you lead, once for this run, and report the results so far.
    Verify { run: u64 },
    /// Tell how long ago your copy of the directory was confirmed.
    DirectoryAge,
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

/// The status of a cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The id of the cluster, in hexadecimal digits.
    pub cluster: String,
    /// What is wrong, in words, the worst first; empty if all is well.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Replicas that every group should have.
    pub copies_wanted: usize,
    pub nodes: Vec<NodeStatus>,
    pub groups: Vec<GroupStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<GroupStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the JSON")]
pub struct NodeStatus {
    /// The id, in hexadecimal digits.
    pub id: String,
    pub api: String,
    /// The address for other nodes.
    pub peer: String,
    /// What fails together with it, such as a rack; empty if not set.
    pub zone: String,
    pub version: String,
    /// The commit that its program was built from, if that is known.
    #[serde(default)]
    pub commit: Option<String>,
    /// The release of its time zone rules, such as `2026a`.
    #[serde(default)]
    pub tzdata: Option<String>,
    /// Whether gossip receives messages from it.
    pub alive: bool,
    pub draining: bool,
    /// Whether it has left in order. Then it is not alive, and that is no problem.
    #[serde(default)]
    pub left: bool,
    /// Another live node that now has its address. This node cannot come back there.
    #[serde(default)]
    pub successor: Option<String>,
    /// How long it has been alive or dead, in seconds, as seen by the node that was asked.
    #[serde(default)]
    pub since_secs: u64,
    /// Number of groups that it leads.
    pub led: usize,
    /// Number of groups of which it has a replica, as their leaders report: a removed replica may not know of its removal. `null`
    /// while a group has no leader.
    pub replicas: Option<usize>,
    /// Whether its disk is so full that it takes no new tasks.
    #[serde(default)]
    pub disk_reserve: bool,
    /// How fit it is to lead groups: `healthy`, `busy`, `recovering`, `store_behind`, `disk_reserve` or `stalled`.
    #[serde(default)]
    pub health: String,
    /// Whether it has answered the node that was asked, over TCP.
    #[serde(default)]
    pub responds: bool,
    /// The live nodes to which it cannot connect over TCP.
    #[serde(default)]
    pub unreachable: Vec<String>,
    /// How far its wall clock is from its peers' median, in milliseconds, as it says itself.
    pub clock_offset_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    pub group: u16,
    /// `None` during an election, and if the leader has not answered.
    pub leader: Option<String>,
    /// Instead of `leader`: a live node that has not answered, and leads the group by its gossip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossiped_leader: Option<String>,
    pub generation: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    /// The planned nodes, the leader first.
    pub planned: Vec<String>,
    /// Log entries that the slowest replica lacks.
    pub lag: u64,
    /// Replicas that are caught up and on live nodes, as the leader reports; `null` if no leader has answered. Then the members
    /// are not known either.
    pub copies: Option<usize>,
}

impl NodeStatus {
    /// Whether it is dead while groups count on it.
    pub fn is_missing(&self) -> bool {
        !self.alive && !self.responds && !self.left && self.replicas != Some(0)
    }
}

impl GroupStatus {
    /// Whether neither a report nor gossip names a leader.
    pub fn is_leaderless(&self) -> bool {
        self.leader.is_none() && self.gossiped_leader.is_none()
    }

    /// Whether the node has a replica, as the leader reports.
    pub fn holds(&self, node: &String) -> bool {
        self.voters.contains(node) || self.learners.contains(node)
    }
}

impl ClusterStatus {
    /// Adds the problem that some nodes are not seen by gossip although groups count on them. `members` are those of groups
    /// without a leader. `addresses` are the last known ones.
    pub(super) fn with_unheard(mut self, members: &BTreeSet<NodeId>, addresses: &BTreeMap<NodeId, SocketAddr>) -> Self {
        let mut unheard: BTreeMap<String, Option<SocketAddr>> =
            problems::hidden(&self).map(|node| (node, None)).collect();
        unheard.extend(members.iter().map(|node| (node_text(*node), None)));
        unheard.retain(|id, _| self.nodes.iter().all(|node| node.id != *id));
        for (node, address) in addresses {
            unheard
                .entry(node_text(*node))
                .and_modify(|known| *known = Some(*address));
        }
        if let Some(first) = self.problems.first_mut().filter(|_| !unheard.is_empty()) {
            *first = first.replace(problems::NOT_FIRING, problems::MAYBE_FIRING);
        }
        // Comes after the groups without a leader, because it explains them.
        let at = usize::from(self.groups.iter().any(GroupStatus::is_leaderless));
        let at = at.min(self.problems.len());
        self.problems.splice(at..at, problems::unheard(&unheard));
        self
    }

    /// Number of groups that are not as safe yet as the live nodes allow: without a leader, or with fewer copies or voters.
    pub fn unsettled(&self) -> usize {
        let copies = problems::able(self).min(self.copies_wanted);
        let is_settled = |group: &&GroupStatus| {
            group.leader.is_some()
                && group.copies.is_some_and(|held| held >= copies)
                && group.voters.len() >= odd(copies)
        };
        self.all_groups().filter(|group| !is_settled(group)).count()
    }

    fn all_groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups.iter().chain(&self.directory)
    }

    /// Whether a link or a store keeps a running node from working.
    pub fn has_impaired_node(&self) -> bool {
        !causes::of_links(self).is_empty() || causes::of_stores(self).next().is_some()
    }

    /// The ids of all nodes, including members of groups that gossip does not show.
    pub fn node_ids(&self) -> BTreeSet<&String> {
        let members = self
            .all_groups()
            .flat_map(|group| group.voters.iter().chain(&group.learners));
        self.nodes.iter().map(|node| &node.id).chain(members).collect()
    }

    /// How many groups have the node as a member, the directory included. `None` unless all leaders have answered.
    pub fn replicas_on(&self, node: &String) -> Option<usize> {
        let holds = |group: &GroupStatus| group.holds(node) || group.leader.as_ref() == Some(node);
        self.all_groups()
            .map(|group| group.copies.map(|_| usize::from(holds(group))))
            .sum()
    }

    /// Whether every group has a leader and none of them has the node as a member.
    pub(super) fn does_without(&self, node: NodeId) -> bool {
        self.replicas_on(&node_text(node)) == Some(0)
    }
}

/// A node id as text.
pub fn node_text(node: NodeId) -> String {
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
    let mut status = ClusterStatus {
        cluster: format!("{cluster:032x}"),
        problems: Vec::new(),
        copies_wanted,
        nodes: nodes.collect(),
        directory: Some(sources.group(GroupId::DIRECTORY)),
        groups,
    };
    status.problems = problems::of(&status);
    status
}
