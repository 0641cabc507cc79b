//! Changes of a group's members.
//!
//! A change counts on a replica as soon as that knows it to be committed. It is proposed only after the one before was committed,
//! so a replica that can be elected is at most one change behind, and majorities of neighbouring memberships always overlap.

use raft_rs::StateRole;
use tokio::sync::oneshot;

use crate::raft::error::ChangeError;
use crate::raft::library;
use crate::raft::members::{MemberState, Members};
use crate::raft::records::{Configuration, Content};
use crate::raft::replica::Replica;
use xcron_types::id::NodeId;

impl Replica {
    /// Proposes the members that `change` makes of the present ones. The receiver gets a value when they are committed.
    pub(crate) fn change_members(
        &mut self,
        change: impl FnOnce(&mut Configuration) -> Result<(), ChangeError>,
    ) -> Result<oneshot::Receiver<()>, ChangeError> {
        let is_open = self.log().has_open_change() || !self.raft.commit_to_current_term();
        let mut members = self.log().members.clone();
        let leader = self.leader.as_mut().filter(|leader| leader.transfer.is_none());
        let leader = leader.ok_or_else(ChangeError::not_leader)?;
        if is_open {
            return Err(ChangeError::unfinished());
        }
        change(&mut members)?;
        let (changing, changed) = oneshot::channel();
        leader.changing = Some(changing);
        self.append(Content::Members(members));
        self.write();
        self.changed();
        Ok(changed)
    }

    /// Tells the library of the changes that are committed.
    pub(super) fn commit_members(&mut self) {
        loop {
            let commit = self.stored_commit();
            let Some(before) = self.raft.mut_store().commit_change(commit) else {
                return;
            };
            for change in library::conf_changes(&before, &self.log().members) {
                self.raft
                    .apply_conf_change(&change)
                    .expect("every membership has a voter");
            }
            self.writes.has_new_members = true;
            let leads = self.raft.state == StateRole::Leader;
            if let Some(leader) = self.leader.as_mut().filter(|_| leads) {
                leader.followers.retain(|node, _| self.raft.prs().get(*node).is_some());
                leader.must_beat = true;
                // The caller may have stopped waiting.
                let _ = leader.changing.take().map(|changing| changing.send(()));
                // Until the others know of it, they need the former voters for an election.
                self.raft.bcast_append();
                self.renew_lease();
            }
            // A candidate has asked the wrong voters. A leader without a vote has finished the change of another one.
            if self.raft.state != StateRole::Follower && !(leads && self.raft.promotable()) {
                self.raft.become_follower(self.raft.term, 0);
            }
        }
    }

    /// The members with the last change in the log, which may not be committed yet.
    pub fn members(&self) -> Members {
        let (committed, newest) = (&self.log().members, self.log().newest_members());
        let lag_of = |node: NodeId| {
            if node == self.raft.id {
                return Some(0);
            }
            let progress = self.raft.prs().get(node)?;
            let follower = self.leader.as_ref()?.followers.get(&node);
            let missing = self.raft.raft_log.last_index().saturating_sub(progress.matched);
            (progress.matched > 0).then(|| missing.max(follower.map_or(0, |follower| follower.backlog)))
        };
        let state = |node| MemberState {
            is_voter: newest.is_voter(node) || committed.is_voter(node),
            lag: lag_of(node),
        };
        Members {
            members: newest.nodes().map(|node| (node, state(node))).collect(),
            changing_to: (newest.is_joint() || committed.is_joint()).then(|| newest.voters.clone()),
            committed: if committed.is_joint() {
                &committed.outgoing
            } else {
                &committed.voters
            }
            .clone(),
        }
    }
}
