//! Gathers the cluster's problems from all their sources, most severe first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures_util::future::join3;

use crate::admin::foreign::ForeignTraffic;
use crate::admin::status::{self, Answer, Request};
use crate::admin::{Cluster, names, verify};
use crate::router::DirectoryAge;
use xcron_core::directory::Directory;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, NodeAddress};
use xcron_types::id::NodeId;

impl Cluster {
    /// Queries all nodes, and returns the cluster's status with the nodes' names and all problems.
    pub(super) async fn status_with_problems(&self) -> ClusterStatus {
        let (mut status, faulty_replicas, stale_settings_problems) =
            join3(self.reports(), self.faulty_replicas(), self.stale_settings_problems()).await;

        // Operators see the problems in this order, so the most severe kinds are added first.
        let mut problems = faulty_replicas;
        problems.extend(self.gossip_from_other_cluster_problem());
        problems.extend(self.locally_known_problems(&status));
        problems.extend(stale_settings_problems);
        problems.extend(self.zone_problems(&status).await);

        let node_names = names::by_id(&self.0.view.borrow());
        status.set_names(node_names);
        for problem in problems {
            status.push_problem(problem);
        }
        status
    }

    /// Returns a problem if gossip from another cluster has recently reached this node. Only a node that creates its
    /// cluster automatically watches for such traffic.
    fn gossip_from_other_cluster_problem(&self) -> Option<ClusterProblem> {
        let monitor: &ForeignTraffic = self.0.foreign.as_ref()?;
        monitor.finding()
    }

    /// Returns the problems that can be found without asking another node. They follow from the cluster's `status`,
    /// which the caller has already collected, and from this node's copies of the gossip and the cluster's settings.
    fn locally_known_problems(&self, status: &ClusterStatus) -> Vec<ClusterProblem> {
        let gossip = self.0.view.borrow().clone();
        let settings = self.0.directory.borrow().clone().unwrap_or_default();

        let missing_nodes = self.nodes_missing_from_gossip(status, &settings);
        let mut problems = status::problems_of(status, &self.bottlenecks(&gossip), missing_nodes);

        // The settings say whether all runs are on hold, for example during a freeze.
        let runs_on_hold_problem = settings.hold_finding();
        problems.extend(runs_on_hold_problem);
        problems.extend(names::duplicate_name_problems(&gossip, status));
        problems
    }

    /// Returns the nodes that some Raft group depends on but gossip does not know, with their last known addresses.
    fn nodes_missing_from_gossip(&self, status: &ClusterStatus, settings: &Directory) -> Vec<NodeAddress> {
        let leaderless_members = self.members_of_leaderless_groups(settings);
        status::unheard_nodes(status, &leaderless_members, &self.last_known_addresses())
    }

    fn last_known_addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let read_remembered_addresses = &self.0.remembered;
        read_remembered_addresses()
    }

    /// Returns the members of the groups without a known leader, according to this node's replicas. Nodes that were
    /// removed from the cluster are left out.
    ///
    /// Groups with a leader are skipped, because the leader reports their members and a replica's list may be outdated.
    fn members_of_leaderless_groups(&self, directory: &Directory) -> BTreeSet<NodeId> {
        let leaderless = self.0.groups.iter().filter(|group| group.leader().is_none());
        leaderless
            .flat_map(|group| group.members().members.into_keys())
            .filter(|node| !directory.removed_nodes.contains(node))
            .collect()
    }

    /// Asks all nodes for the replicas that verification has found damaged or disputed, and returns them as problems.
    async fn faulty_replicas(&self) -> Vec<ClusterProblem> {
        let mut faults_by_node = BTreeMap::new();
        for (node, answer) in self.ask_all(Request::Faults).await {
            if let Answer::Faults(faults) = answer {
                faults_by_node.insert(node, faults);
            }
        }
        faults_by_node.insert(self.0.node, self.0.groups.faults());

        faults_by_node
            .iter()
            .flat_map(|(node, faults)| verify::problems(*node, faults))
            .collect()
    }

    /// Returns a problem for each node whose copy of the directory (the cluster's settings) is out of date.
    async fn stale_settings_problems(&self) -> Vec<ClusterProblem> {
        let mut ages_ms = BTreeMap::new();
        for (node, answer) in self.ask_all(Request::DirectoryAge).await {
            if let Answer::DirectoryAge(age_ms) = answer {
                ages_ms.insert(node, age_ms);
            }
        }
        ages_ms.insert(self.0.node, self.0.directory_age.ms());

        ages_ms
            .into_iter()
            .filter_map(|(node, age_ms)| DirectoryAge::finding(node, age_ms))
            .collect()
    }
}
