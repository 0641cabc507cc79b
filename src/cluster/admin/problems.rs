//! Gathers the cluster's problems from all their sources, most severe first.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join3;

use crate::admin::foreign::ForeignTraffic;
use crate::admin::status::{self, Answer, Request};
use crate::admin::{Cluster, names, verify};
use crate::router::DirectoryAge;
use xcron_core::directory::Directory;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, NamedStatus};
use xcron_types::id::NodeId;

impl Cluster {
    /// Queries all nodes, and returns the cluster's status with the nodes' names and all problems, most severe first.
    pub(super) async fn status_with_problems(&self) -> NamedStatus {
        let (status, replica_problems, stale_directories) =
            join3(self.reports(), self.faulty_replicas(), self.stale_directories()).await;

        let mut problems = replica_problems;
        let foreign_cluster = self.0.foreign.as_ref().and_then(ForeignTraffic::finding);
        problems.extend(foreign_cluster);
        problems.extend(self.locally_known_problems(&status));
        problems.extend(stale_directories);
        problems.extend(self.zone_problems(&status).await);

        let mut named = NamedStatus::new(status, names::by_id(&self.0.view.borrow()));
        for problem in problems {
            named.push_problem(problem);
        }
        named
    }

    /// Returns the problems that follow from `status` and this node's own state, without asking another node.
    fn locally_known_problems(&self, status: &ClusterStatus) -> Vec<ClusterProblem> {
        let parts = &self.0;
        let view = parts.view.borrow().clone();
        let directory = parts.directory.borrow().clone().unwrap_or_default();

        let leaderless_members = self.members_of_leaderless_groups(&directory);
        let last_known_addresses = (parts.remembered)();
        let missing_from_gossip = status::unheard_nodes(status, &leaderless_members, &last_known_addresses);

        let mut problems = status::problems_of(status, &self.bottlenecks(&view), missing_from_gossip);
        // Report it if runs are on hold in the whole cluster.
        problems.extend(directory.hold_finding());
        problems.extend(names::duplicate_name_problems(&view, status));
        problems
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

    /// Returns a problem for each node whose copy of the directory is out of date.
    async fn stale_directories(&self) -> Vec<ClusterProblem> {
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
