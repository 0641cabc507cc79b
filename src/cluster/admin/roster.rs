//! Keeps the *roster*, the list of nodes that should be running, in the directory. Gossip forgets a dead node after ten
//! minutes or a restart, and its groups forget it once its replicas are rebuilt. The roster only feeds the health report,
//! and tells whose audit logs are missing.
//!
//! Every node adds what it sees in gossip, because a leader cannot witness its own crash. A calm cluster writes
//! nothing. The roster names its cluster, so that a restore or a
//! recovery starts with an empty one.

mod findings;
mod list;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::time::Duration;

use crate::admin::Cluster;
use crate::admin::roster::list::Roster;
use crate::peer::BoxFuture;
use crate::router::DirectoryCalls;
use xcron_core::directory::{Directory, Edit};
use xcron_types::cluster::ClusterStatus;
use xcron_types::health::HealthFinding;
use xcron_types::id::NodeId;

const UPDATE_INTERVAL: Duration = Duration::from_secs(3);

/// Another node that is in the cluster, or is remembered to have been.
pub(super) struct OtherNode {
    pub(super) node: NodeId,
    pub(super) name: Option<String>,
    pub(super) has_left: bool,
}

impl Cluster {
    /// The other nodes on the roster, and those that were removed.
    pub(super) fn other_nodes(&self) -> Vec<OtherNode> {
        let directory = self.0.directory.borrow().clone().unwrap_or_default();

        let listed = self
            .roster(&directory)
            .nodes
            .into_iter()
            .map(|(node, entry)| OtherNode {
                node,
                name: entry.name,
                has_left: entry.retired_ms.is_some(),
            });
        let removed = directory.removed_nodes.iter().map(|&node| OtherNode {
            node,
            name: None,
            has_left: true,
        });
        listed
            .chain(removed)
            .filter(|other| other.node != self.0.node)
            .collect()
    }

    /// Keeps adding what this node knows by gossip to the stored roster.
    ///
    /// Every node does so, because the directory's leader cannot witness its own crash. If a write fails or is
    /// overwritten, the next round repeats it.
    pub fn keep_roster<'a>(&'a self, directory: &'a dyn DirectoryCalls) -> BoxFuture<'a, Infallible> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(UPDATE_INTERVAL).await;
                if directory
                    .known()
                    .is_some_and(|known| self.roster_edit(&known).is_some())
                    && let Ok(newest) = directory.newest().await
                    && let Some(edit) = self.roster_edit(&newest)
                    && let Err(error) = directory.edit(edit).await
                {
                    tracing::debug!(?error, "failed to update the list of nodes");
                }
            }
        })
    }

    fn roster_edit(&self, directory: &Directory) -> Option<Edit> {
        let roster = self.roster(directory);
        (roster != Roster::stored(directory, self.0.cluster)).then(|| Edit::roster(&roster))
    }

    /// Returns the stored roster, with what this node knows in addition.
    pub(super) fn roster(&self, directory: &Directory) -> Roster {
        let mut roster = Roster::stored(directory, self.0.cluster);
        if let Some(gossip) = &self.0.gossip {
            let view = self.0.view.borrow().clone();
            roster.update(&view, &directory.removed_nodes, self.0.trusted_clock.best_ms());
            roster.mark_crashes(&gossip.vanished());
        }
        roster
    }

    pub(super) fn check_roster(&self, status: &ClusterStatus) -> Vec<HealthFinding> {
        let Some(gossip) = &self.0.gossip else {
            return Vec::new();
        };
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        findings::of(
            &self.roster(&directory),
            status,
            &gossip.refusals(),
            self.0.trusted_clock.best_ms(),
        )
    }
}
