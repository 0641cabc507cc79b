//! The requests that read and edit the directory: the replicated cluster settings, such as tokens, quotas and alert
//! rules.

use crate::raft::Group;
use crate::router::call::Router;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use crate::router::wire::DirectoryOr;
use xcron_core::apply::View;
use xcron_core::directory::{Directory, Edit};
use xcron_core::intent::Rejection;
use xcron_core::op::{Op, Reply};
use xcron_core::release::Feature;
use xcron_types::id::GroupId;

requests! { |replicas, group|
    ReadDirectory() -> Option<Directory> {
        wire: ([7], DirectoryOr(14), Feature::Base),
        to: (Route::Nearest, GroupId::DIRECTORY),
        serve: Some(group.store().directory()?),
    }
    ReadNewestDirectory() -> Option<Directory> {
        wire: ([15], DirectoryOr(14), Feature::Base),
        to: (Route::Linearizable, GroupId::DIRECTORY),
        serve: Some(group.store().directory()?),
    }
    /// Reads the directory if it is newer than `revision`. The reply is `None` otherwise.
    ReadDirectoryAfter(revision: u64, from_leader: bool) -> Option<Directory> {
        wire: ([21], DirectoryOr(14), Feature::DirectoryRevisions),
        to: (if *from_leader { Route::Linearizable } else { Route::Nearest }, GroupId::DIRECTORY),
        serve: (group.store().directory_revision()? > *revision).then(|| group.store().directory()).transpose()?,
    }
    /// Edits the directory without checking for concurrent edits. Nodes of release 0.1.0 send this request instead of
    /// `EditDirectoryAt`.
    EditDirectory(edit: Edit) -> Option<Directory> {
        wire: ([6], DirectoryOr(6), edit.feature()),
        to: (Route::Write, GroupId::DIRECTORY),
        serve: replicas.edit_unless_outdated(edit, None).await?,
    }
    /// Edits the directory, and replies with `None`. If the same entry was edited after revision `seen`, changes
    /// nothing and replies with the current directory.
    EditDirectoryAt(edit: Edit, seen: u64) -> Option<Directory> {
        wire: ([20], DirectoryOr(6), edit.feature().max(Feature::DirectoryRevisions)),
        to: (Route::Write, GroupId::DIRECTORY),
        serve: replicas.edit_unless_outdated(edit, Some(*seen)).await?,
    }
}

impl Router {
    /// Reads the directory linearizably. Returns `None` if the directory's leader does not respond.
    pub(in crate::router) async fn newest_directory(&self) -> Option<Directory> {
        self.call(ReadNewestDirectory()).await.ok()?
    }
}

/// Returns the generation of this node's leadership of the group. Fails if it does not lead.
fn generation_as_leader(group: &Group) -> Result<u64, Refusal> {
    let leadership = group.leads().ok_or(Refusal::NotLeader(None))?;
    Ok(leadership.generation)
}

impl Replicas {
    /// Commits an edit of the directory, which holds the cluster's settings. `seen_revision` is the revision on which
    /// the sender based the edit; without one, the edit is never outdated.
    ///
    /// Returns `None` if the edit was committed. If the edited entry may have changed since `seen_revision`, commits
    /// nothing and returns the current directory, so that the sender can decide again.
    async fn edit_unless_outdated(
        &self,
        edit: &Edit,
        seen_revision: Option<u64>,
    ) -> Result<Option<Directory>, Refusal> {
        let Self(parts, editing, _) = self;

        // The lock on `recent_edits` lets one edit run at a time. Queue by namespace first, so that one namespace with
        // many edits cannot starve the others.
        let acquire_locks = async {
            let queue_guard = editing.queues.take(edit.namespace(), edit).await;
            let recent_edits = editing.recent_edits.lock().await;
            (queue_guard, recent_edits)
        };
        let Ok((_queue_guard, mut recent_edits)) = tokio::time::timeout(parts.deadline, acquire_locks).await else {
            return Err(Refusal::Failed("too many pending changes".to_owned()));
        };

        // Fail unless this node leads the directory's group.
        let group = self.led(GroupId::DIRECTORY)?;
        let leader_generation = generation_as_leader(&group)?;
        let current_revision = self.read_current_revision(&group, leader_generation).await?;

        if !edit.passes_freeze() && group.store().directory()?.is_frozen() {
            return Err(Refusal::Frozen);
        }

        // `admit` refuses an outdated edit, and records any other in `recent_edits`.
        let seen_revision = seen_revision.unwrap_or(current_revision);
        let is_admitted = recent_edits.admit(edit, seen_revision, leader_generation, current_revision);
        if !is_admitted {
            return Ok(Some(group.store().directory()?));
        }

        match self.propose(&group, &Op::Edit(edit.clone())).await? {
            Reply::Done => Ok(None),
            // The edit conflicts with the directory's content, for example because its name is taken.
            _ => Err(Refusal::Rejected(Rejection::Taken)),
        }
    }

    /// Waits until all committed edits are applied, and returns the directory's revision. Fails if the leadership
    /// `leader_generation` has ended meanwhile, because another leader may then have made further edits.
    async fn read_current_revision(&self, group: &Group, leader_generation: u64) -> Result<u64, Refusal> {
        self.barrier(group).await?;
        let revision = group.store().directory_revision()?;

        if generation_as_leader(group)? != leader_generation {
            return Err(Refusal::NotLeader(None));
        }
        Ok(revision)
    }
}
