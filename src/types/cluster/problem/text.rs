//! Words the problems of a cluster. Monitors match on the English messages, so keep them as they are.

use std::fmt;
use std::sync::LazyLock;

use crate::cluster::problem::{AffectedGroups, ClusterProblem, NodeAddress, StandDownCause};
use crate::language::{Catalog, Language, Phrase};
use crate::limits::DIRECTORY_STALE_MS_MAX;

pub(super) static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("zh.tsv")));

impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(Language::English))
    }
}

impl ClusterProblem {
    /// Returns the problem's message in `language`: what is wrong, and then what to do about it.
    pub fn text(&self, language: Language) -> String {
        let words = Wording(language);
        match self {
            Self::ForeignCluster { cluster, from } => words.foreign_cluster(cluster, from),
            Self::FaultyReplicas {
                node,
                group,
                more,
                cause,
                repairable,
            } => words.faulty_replicas(node, *group, *more, cause, *repairable),
            Self::NoLeader {
                leaderless,
                groups,
                all_responded,
            } => words.no_leader(*leaderless, *groups, *all_responded),
            Self::TasksWithoutLeader => words.message([words.t("Some groups have no leader: their tasks do not run")]),
            Self::NoDirectoryLeader => words.no_directory_leader(),
            Self::NoContact { nodes } => words.no_contact(nodes),
            Self::LinksCut { node, peers, starved } => words.links_cut(node, peers, starved.as_deref()),
            Self::GossipMissing { node, address, starved } => words.gossip_missing(node, address, *starved),
            Self::LeaderSilent { node, address, starved } => words.leader_silent(node, address, *starved),
            Self::StoreStalled { node, starved } => words.store_stalled(node, *starved),
            Self::StoreBehind { node } => words.store_behind(node),
            Self::StandingDown { node, cause } => words.standing_down(node, *cause),
            Self::NodeDead { node, dead_secs } => words.node_dead(node, *dead_secs),
            Self::NodeReplaced { node, successor } => words.node_replaced(node, successor),
            Self::DrainWaiting { node } => words.drain_waiting(node),
            Self::TooFewReplicas {
                fewest,
                wanted,
                affected,
                nodes_needed,
                stopped,
            } => words.too_few_replicas(*fewest, *wanted, *affected, *nodes_needed, stopped),
            Self::TooFewVoters {
                fewest,
                wanted,
                affected,
            } => words.too_few_voters(*fewest, *wanted, *affected),
            Self::DiskFull { node } => words.disk_full(node),
            Self::ClockSkew { node, offset_ms } => words.clock_skew(node, *offset_ms),
            Self::Rehearsal => words.rehearsal(),
            Self::Frozen => words.frozen(),
            Self::RunsOnHold { since } => words.runs_on_hold(since),
            Self::SharedName { name, nodes } => words.shared_name(name, nodes),
            Self::StaleDirectory { node, age_secs } => words.stale_directory(node, *age_secs),
            Self::ZoneMajority { zone, exposed, groups } => words.zone_majority(zone, *exposed, *groups),
            Self::ZonesLost { zones } => words.zones_lost(zones),
            Self::ZoneMissing { node } => words.unclear_zones(words.t("node {} has no zone").with(node)),
            Self::ZonesAlike { zone, similar } => words.zones_alike(zone, similar),
            Self::ZoneLacksSpace { node, missing_mib } => words.zone_lacks_space(node, *missing_mib),
            Self::BackupBehind { since } => words.backup_behind(since),
            Self::BackupFailing { detail } => words.backup_failing(detail),
            Self::Other { message } => message.clone(),
        }
    }
}

/// Builds messages in one language.
#[derive(Clone, Copy)]
struct Wording(Language);

impl Wording {
    fn t(self, english: &'static str) -> Phrase<'static> {
        CATALOG.translate(self.0, english)
    }

    /// Joins sentences. An English message has no final full stop, because `xcron check` lists several on one line.
    fn message<const N: usize>(self, sentences: [Phrase<'_>; N]) -> String {
        let sentences = sentences.map(String::from);
        match self.0 {
            Language::English => sentences.join(". "),
            Language::Chinese => sentences.join("。") + "。",
        }
    }

    fn list(self, items: &[String], english_separator: &str) -> String {
        match self.0 {
            Language::English => items.join(english_separator),
            Language::Chinese => items.join("、"),
        }
    }

    fn addresses(self, nodes: &[NodeAddress], english_separator: &str) -> String {
        let mut items = Vec::new();
        for NodeAddress { node, address } in nodes {
            match address {
                Some(address) => items.push(self.t("{} at {}").with(node).with(address).to_string()),
                None => items.push(node.clone()),
            }
        }
        self.list(&items, english_separator)
    }

    fn foreign_cluster(self, cluster: &str, from: &str) -> String {
        let fault = self.t("Another cluster ({}) is contacting this node from {}");
        let risk = self.t("If this node was a member and lost its disk, there are now two clusters: {}");
        let advice = self.t("export this node's tasks, empty its data directory, and restart it with --join and the other cluster's secret");
        self.message([fault.with(cluster).with(from), risk.with(advice)])
    }

    fn faulty_replicas(self, node: &str, group: u16, more: usize, cause: &str, repairable: bool) -> String {
        let groups = match more {
            0 => group.to_string(),
            _ => self.t("{} (and {} more)").with(group).with(more).to_string(),
        };
        let fault = self.t("The replica of group {} on node {} has failed verification: {}");

        let outlook = if repairable {
            self.t("It is out of service until it receives a snapshot from the leader")
        } else {
            self.t("It cannot be repaired automatically: see doc/runbooks/replica-damaged.md")
        };
        self.message([fault.with(groups).with(node).with(cause), outlook])
    }

    fn no_leader(self, leaderless: usize, groups: usize, all_responded: bool) -> String {
        let fault = if all_responded {
            self.t("No leader for {} of {} groups: their tasks do not run")
        } else {
            self.t("No leader for {} of {} groups among the responding nodes: their tasks run only if the other nodes are up and have a majority")
        };
        self.message([fault.with(leaderless).with(groups)])
    }

    fn no_directory_leader(self) -> String {
        self.message([self.t(
            "No leader for the cluster directory: tasks run, but tokens, flows, quotas and replicas cannot be changed",
        )])
    }

    fn no_contact(self, nodes: &[NodeAddress]) -> String {
        let fault = self.t("No contact with nodes that hold replicas: {}");
        let advice = self.t("Check that they are running, listed in --join and reachable over TCP and UDP, and that all nodes have the same secret and time");
        self.message([fault.with(self.addresses(nodes, ", ")), advice])
    }

    fn links_cut(self, node: &str, peers: &[NodeAddress], starved: Option<&str>) -> String {
        let fault = self.t("Node {} cannot connect over TCP to node {}, although gossip (UDP) shows both alive");
        let fault = fault.with(node).with(self.addresses(peers, " and node "));
        match starved {
            Some(starved) => self.blame_cpu(fault, starved),
            None => self.message([fault, self.t("Check the firewall and routing")]),
        }
    }

    fn gossip_missing(self, node: &str, address: &str, starved: bool) -> String {
        let fault = self.t("Node {} at {} responds over TCP, but its gossip (UDP) is not arriving");
        let fault = fault.with(node).with(address);
        if starved {
            return self.blame_cpu(fault, node);
        }
        self.message([fault, self.t("Check the UDP firewall rules and the clocks")])
    }

    fn leader_silent(self, node: &str, address: &str, starved: bool) -> String {
        let fault =
            self.t("Node {} at {} is not responding over TCP, although gossip (UDP) shows it alive and leading groups");
        let fault = fault.with(node).with(address);
        if starved {
            return self.blame_cpu(fault, node);
        }
        self.message([fault, self.t("Check its network and its load")])
    }

    fn blame_cpu(self, fault: Phrase<'_>, node: &str) -> String {
        let cause = self.t("Node {} is short of CPU time").with(node);
        self.message([fault, cause, self.cpu_advice()])
    }

    fn cpu_advice(self) -> Phrase<'static> {
        self.t("Check its CPU limit, other processes and swapping")
    }

    fn store_stalled(self, node: &str, starved: bool) -> String {
        let fault = self.t("The store on node {} is stalled, so the node is not ready");
        let outlook = self.t("Healthier voters, if any, take over its groups");
        let advice = if starved {
            self.cpu_advice()
        } else {
            self.t("Check its disk")
        };
        self.message([fault.with(node), outlook, advice])
    }

    fn store_behind(self, node: &str) -> String {
        let fault = self.t("The store on node {} is behind, so the groups it leads reject new tasks");
        let outlook = self.t("Healthier voters, if any, take over its groups");
        self.message([fault.with(node), outlook, self.t("Check its disk")])
    }

    /// The translated message for a node that avoids leading Raft groups: why it does, and what to check.
    fn standing_down(self, node: &str, cause: StandDownCause) -> String {
        let (reason, advice) = match cause {
            StandDownCause::Disk => (
                self.t("its disk has been slow"),
                self.t("Check the disk's load, errors and I/O limits"),
            ),
            StandDownCause::Cpu => (self.t("it has been short of CPU time"), self.cpu_advice()),
            StandDownCause::Network => (
                self.t("it kept losing contact with its followers"),
                self.t("Check its network for packet loss"),
            ),
            StandDownCause::Egress => (
                self.t("it could not connect to a target that other nodes reach"),
                self.t("'xcron check --details' names the target"),
            ),
        };

        let fault = self.t("Node {} leaves its groups to healthier voters, if any: {}");
        self.message([fault.with(node).with(reason), advice])
    }

    fn node_dead(self, node: &str, secs: u64) -> String {
        let duration = match secs {
            0..120 => self.t("{} s").with(secs),
            120..7_200 => self.t("{} min").with(secs / 60),
            _ => self.t("{} h").with(secs / 3_600),
        };
        self.message([self.t("Node {} has been dead for {}").with(node).with(duration)])
    }

    /// The translated message for Raft groups that lack replicas. `fewest` is the replica count of the worst group. If
    /// more nodes are needed, advises restarting the `stopped` ones, or else adding new ones.
    fn too_few_replicas(
        self,
        fewest: usize,
        wanted: usize,
        affected: AffectedGroups,
        nodes_needed: usize,
        stopped: &[String],
    ) -> String {
        let shortfall = self.t("{} of {} replicas").with(fewest).with(wanted);
        let fault = self.degraded(shortfall, affected);

        let advice = match (nodes_needed, stopped) {
            // The running nodes can hold the missing replicas, so the cluster repairs itself.
            (0, _) => return self.message([fault]),
            (1, []) => self.t("Add a node"),
            (_, []) => self.t("Add {} nodes").with(nodes_needed),
            (_, [node]) => self.t("Restart node {}").with(node),
            (_, nodes) => self.t("Restart nodes {}").with(self.list(nodes, ", ")),
        };
        self.message([fault, advice])
    }

    fn too_few_voters(self, fewest: usize, wanted: usize, affected: AffectedGroups) -> String {
        let shortfall = self.t("{} of {} voters").with(fewest).with(wanted);
        let advice = self.t("Do not stop a node until the other replicas have caught up");
        self.message([self.degraded(shortfall, affected), advice])
    }

    fn degraded(self, shortfall: Phrase<'_>, affected: AffectedGroups) -> Phrase<'static> {
        match affected {
            AffectedGroups::All => self.t("Degraded: {}").with(shortfall),
            AffectedGroups::Directory => self.t("Degraded: {} in the cluster directory").with(shortfall),
            AffectedGroups::Part { count, total } => {
                let fault = self.t("Degraded: {} in {} of {} groups");
                fault.with(shortfall).with(count).with(total)
            }
        }
    }

    fn stale_directory(self, node: &str, age_secs: u64) -> String {
        let fault = self.t("The directory on node {} may be stale: its leader has not responded for {} s");
        let risk = self.t("The node may miss token revocations, pauses and quotas, and after {} s it rejects all tokens except the operator's");
        self.message([
            fault.with(node).with(age_secs),
            risk.with(DIRECTORY_STALE_MS_MAX / 1_000),
        ])
    }

    fn zones_alike(self, zone: &str, similar: &str) -> String {
        let cause = self.t("zones {} and {} differ only in letter case");
        self.unclear_zones(cause.with(zone).with(similar))
    }

    fn unclear_zones(self, cause: Phrase<'_>) -> String {
        let fault = self.t("Zone safety is unknown, because {}");
        let advice = self.t("Correct the setting `zone`, and restart that node");
        self.message([fault.with(cause), advice])
    }

    fn zone_majority(self, zone: &str, exposed: usize, groups: usize) -> String {
        let fault = self.t("Losing zone {} would stop {} of {} groups");
        let advice = self.t("Wait for 'xcron cluster moves', or add a node to the smallest zone");
        self.message([fault.with(zone).with(exposed).with(groups), advice])
    }

    fn zones_lost(self, zones: &[String]) -> String {
        let fault = self.t("No node runs in zone {}, so the loss of another zone can stop tasks");
        self.message([fault.with(self.list(zones, " or "))])
    }

    fn zone_lacks_space(self, node: &str, missing_mib: u64) -> String {
        let fault = self.t("Node {} lacks about {} MiB of disk space for its zone's replicas");
        let advice = self.t("Enlarge its disk, or add a node to its zone");
        self.message([fault.with(node).with(missing_mib), advice])
    }

    fn node_replaced(self, node: &str, successor: &str) -> String {
        let fault = self.t("Node {} is dead, and node {} has its address");
        let risk = self.t("Some groups depend on the old node until its replicas are replaced");
        self.message([fault.with(node).with(successor), risk])
    }

    fn drain_waiting(self, node: &str) -> String {
        let fault = self.t("Node {} is draining, and may have to wait until the dead node is back or replaced");
        self.message([fault.with(node)])
    }

    fn disk_full(self, node: &str) -> String {
        let fault = self.t("The disk of node {} is nearly full, so the groups it leads reject new tasks");
        let outlook = self.t("Voters with free space take them over");
        self.message([fault.with(node), outlook])
    }

    fn clock_skew(self, node: &str, offset_ms: i64) -> String {
        let fault = self.t("The clock of node {} is off by {} ms");
        let outlook = self.t("It leads no groups until the clock is corrected");
        self.message([fault.with(node).with(offset_ms), outlook])
    }

    fn shared_name(self, name: &str, nodes: &[String]) -> String {
        let fault = self.t("Nodes {} are all named {}");
        let advice = self.t("Give each its own name");
        self.message([fault.with(self.list(nodes, ", ")).with(name), advice])
    }

    fn rehearsal(self) -> String {
        let fault = self.t("This cluster is a restore rehearsal: it never runs tasks, and cannot be backed up");
        self.message([fault])
    }

    fn frozen(self) -> String {
        let fault = self.t("The cluster is frozen: no task runs or changes");
        let advice = self.t("To go on, run 'xcron cluster unfreeze'");
        self.message([fault, advice])
    }

    fn runs_on_hold(self, since: &str) -> String {
        let fault = self.t("Runs are on hold since {}");
        let advice = self.t("To resume them, run 'xcron cluster resume-runs'");
        self.message([fault.with(since), advice])
    }

    fn backup_behind(self, since: &str) -> String {
        let fault = self.t("The continuous backup has saved nothing since {}");
        let advice = self.t("Check that 'xcron backup follow' is running");
        self.message([fault.with(since), advice])
    }

    fn backup_failing(self, detail: &str) -> String {
        let fault = self.t("The continuous backup has a problem: {}");
        self.message([fault.with(detail)])
    }
}
