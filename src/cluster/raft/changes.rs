//! The changes of members that placement asks of a leader. `replica/membership.rs` takes each step through the log.

use std::collections::BTreeSet;

use crate::raft::error::ChangeError;
use crate::raft::group::Group;
use crate::raft::members::Standing;
use crate::raft::records::Configuration;
use xcron_core::reconcile::safety::Change;
use xcron_types::id::{NodeId, nodes_text};

impl Group {
    /// Adds a node as a learner: it gets a replica and does not vote.
    pub(crate) async fn add_learner(&self, node: NodeId) -> Result<(), ChangeError> {
        let add = |members: &mut Configuration| {
            members
                .learners
                .extend(Some(node).filter(|node| !members.voters.contains(node)));
            Ok(())
        };
        self.begin_change(add).await
    }

    /// Removes learners from the group.
    pub(crate) async fn remove_learners(&self, nodes: BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let remove = |members: &mut Configuration| {
            if !members.voters.is_disjoint(&nodes) {
                return Err(ChangeError(format!(
                    "cannot remove learners {}: at least one is a voter",
                    nodes_text(&nodes)
                )));
            }
            members.learners = &members.learners - &nodes;
            Ok(())
        };
        self.begin_change(remove).await
    }

    /// Makes exactly these nodes the voters, by a joint consensus change. Voters that are left out become learners. A
    /// change that would lower safety is refused. A correct placement with current information never asks for one.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>, standing: &Standing) -> Result<(), ChangeError> {
        let ready = self.members().ready(&standing.alive, self.parts().node);
        let enter_joint = |members: &mut Configuration| {
            let change = Change {
                before: &members.voters,
                after: &voters,
                ready: &ready,
                draining: &standing.draining,
                replicas: standing.replicas,
            };
            if let Err(error) = change.check() {
                self.parts().metrics.unsafe_changes.inc();
                tracing::warn!(group = self.id().0, ?change, %error, "voter change refused");
                return Err(ChangeError(error.to_string()));
            }
            members.learners = members.nodes().filter(|node| !voters.contains(node)).collect();
            members.outgoing = std::mem::replace(&mut members.voters, voters);
            Ok(())
        };
        self.begin_change(enter_joint).await?;
        self.finish_change().await
    }

    /// Ends a joint consensus, also one that another leader has begun. Its safety is not checked again.
    pub(crate) async fn finish_change(&self) -> Result<(), ChangeError> {
        let leave_joint = |members: &mut Configuration| {
            members.outgoing.clear();
            Ok(())
        };
        self.change(leave_joint).await
    }

    /// Makes a change that cannot be part of a joint consensus.
    async fn begin_change(
        &self,
        change: impl FnOnce(&mut Configuration) -> Result<(), ChangeError>,
    ) -> Result<(), ChangeError> {
        self.change(|members| {
            if members.is_joint() {
                Err(ChangeError::unfinished())
            } else {
                change(members)
            }
        })
        .await
    }

    async fn change(
        &self,
        change: impl FnOnce(&mut Configuration) -> Result<(), ChangeError>,
    ) -> Result<(), ChangeError> {
        let committed = self.with(|replica| replica.change_members(change))?.await;
        committed
            .map_err(|_| ChangeError("this node lost leadership; the change may or may not have been applied".into()))
    }

    /// Whether this node leads the group now, and `node` is no member according to the last committed membership.
    pub(super) fn confirms_removal(&self, node: NodeId) -> bool {
        self.may_act()
            && self.with(|replica| {
                !replica.log().has_open_change() && replica.log().members.nodes().all(|member| member != node)
            })
    }
}
