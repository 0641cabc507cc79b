//! Gathers the cluster's problems from all their sources, most severe first.

use std::collections::BTreeMap;

use futures_util::future::join3;

use crate::admin::foreign::ForeignTraffic;
use crate::admin::status::{self, Answer, Request};
use crate::admin::{Cluster, names, verify};
use crate::router::DirectoryAge;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, NamedStatus};

impl Cluster {
    /// Asks all nodes, and returns the cluster's status with its problems.
    pub(super) async fn status_with_problems(&self) -> NamedStatus {
        let (status, mut problems, stale_directories) =
            join3(self.reports(), self.faulty_replicas(), self.stale_directories()).await;

        problems.extend(self.0.foreign.as_ref().and_then(ForeignTraffic::finding));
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

        // A replica's own list of members counts only while no leader is known, because it may be outdated.
        let leaderless = parts.groups.iter().filter(|group| group.leader().is_none());
        let leaderless_members = leaderless
            .flat_map(|group| group.members().members.into_keys())
            .filter(|node| !directory.removed_nodes.contains(node))
            .collect();
        // Find the nodes that groups depend on but gossip does not know, with their last known addresses.
        let unheard = status::unheard_nodes(status, &leaderless_members, &(parts.remembered)());

        let mut problems = status::problems_of(status, &self.bottlenecks(&view), unheard);
        problems.extend(directory.hold_finding());
        problems.extend(names::shared(&view, status));
        problems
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
