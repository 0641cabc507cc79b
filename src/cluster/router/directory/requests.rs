//! The requests that read and edit the directory: the replicated cluster settings, such as tokens, quotas and alert
//! rules.

use tokio::sync::{MutexGuard, OwnedMutexGuard};

use crate::raft::Group;
use crate::router::call::Router;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use crate::router::wire::DirectoryOr;
use xcron_core::apply::View;
use xcron_core::directory::{Directory, Edit, EditLog};
use xcron_core::intent::Rejection;
use xcron_core::op::{Op, Reply};
use xcron_types::id::GroupId;

requests! { |replicas, group|
    ReadDirectory() -> Option<Directory> {
        wire: ([7], DirectoryOr(14)),
        to: (Route::Nearest, GroupId::DIRECTORY),
        serve: Some(group.store().directory()?),
    }
    ReadNewestDirectory() -> Option<Directory> {
        wire: ([15], DirectoryOr(14)),
        to: (Route::Linearizable, GroupId::DIRECTORY),
        serve: Some(group.store().directory()?),
    }
    /// Reads the directory if it is newer than `revision`. The reply is `None` otherwise.
    ReadDirectoryAfter(revision: u64, from_leader: bool) -> Option<Directory> {
        wire: ([21], DirectoryOr(14)),
        to: (if *from_leader { Route::Linearizable } else { Route::Nearest }, GroupId::DIRECTORY),
        serve: (group.store().directory_revision()? > *revision).then(|| group.store().directory()).transpose()?,
    }
    /// Edits the directory, and replies with `None`. If the same entry was edited after revision `seen`, changes
    /// nothing and replies with the current directory.
    EditDirectoryAt(edit: Edit, seen: u64) -> Option<Directory> {
        wire: ([20], DirectoryOr(6)),
        to: (Route::Write, GroupId::DIRECTORY),
        serve: replicas.edit_unless_outdated(edit, *seen).await?.directory_if_outdated,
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

/// The reply to an edit of the directory.
struct EditReply {
    directory_if_outdated: Option<Directory>,
}

impl EditReply {
    fn committed() -> Self {
        Self {
            directory_if_outdated: None,
        }
    }

    /// The edit was not committed. The sender gets the `current` directory, so that it can decide again.
    fn outdated(current: Directory) -> Self {
        Self {
            directory_if_outdated: Some(current),
        }
    }
}

/// The directory's revision, and the leadership under which this node has read it.
#[derive(Clone, Copy)]
struct DirectoryVersion {
    revision: u64,
    leader_generation: u64,
}

/// The exclusive right to edit the directory.
struct EditLock<'a> {
    recent_edits: MutexGuard<'a, EditLog>,
    _namespace_queue: OwnedMutexGuard<()>,
}

impl EditLock<'_> {
    /// Adds `edit` to the recent edits, and returns `true`. Returns `false` instead if the edit is outdated, because
    /// its entry may have changed since the sender read the directory at `seen_revision`.
    fn record_unless_outdated(&mut self, edit: &Edit, seen_revision: u64, current: DirectoryVersion) -> bool {
        self.recent_edits
            .admit(edit, seen_revision, current.leader_generation, current.revision)
    }
}

impl Replicas {
    /// Commits an edit of the directory, which holds the cluster's settings, unless the edit is outdated.
    ///
    /// The sender has read the directory at `seen_revision`. The edit is outdated if the entry that it changes may have
    /// changed since.
    async fn edit_unless_outdated(&self, edit: &Edit, seen_revision: u64) -> Result<EditReply, Refusal> {
        let mut lock = self.lock_directory_for(edit).await?;

        // Fail unless this node leads the directory's Raft group.
        let group = self.led(GroupId::DIRECTORY)?;
        let current_version = self.read_current_version(&group).await?;

        let is_allowed_while_frozen = edit.passes_freeze();
        if !is_allowed_while_frozen && group.store().directory()?.is_frozen() {
            return Err(Refusal::Frozen);
        }

        // The check uses the list of recent edits that the lock guards. An edit that passes is added to that list.
        let is_up_to_date = lock.record_unless_outdated(edit, seen_revision, current_version);
        if !is_up_to_date {
            return Ok(EditReply::outdated(group.store().directory()?));
        }

        match self.propose(&group, &Op::Edit(edit.clone())).await? {
            Reply::Done => Ok(EditReply::committed()),
            // The edit conflicts with the directory's content, for example because its name is taken.
            _ => Err(Refusal::Rejected(Rejection::Taken)),
        }
    }

    /// Waits until no other edit of the directory is running. Fails if that takes longer than a call may.
    async fn lock_directory_for(&self, edit: &Edit) -> Result<EditLock<'_>, Refusal> {
        let editing = self.editing();
        let acquire_locks = async move {
            // First wait for a turn among the edits of the same namespace, so that one namespace with many edits cannot
            // starve the others. Revocations of tokens have a separate queue.
            let namespace_turn = editing.queues.take(edit.namespace(), edit).await;
            // The mutex around the list of recent edits also serves as the lock of the whole directory.
            let recent_edits = editing.recent_edits.lock().await;
            EditLock {
                recent_edits,
                _namespace_queue: namespace_turn,
            }
        };

        tokio::time::timeout(self.0.deadline, acquire_locks)
            .await
            .map_err(|_| Refusal::Failed("too many pending changes".to_owned()))
    }

    /// Waits until all committed edits are applied, and returns the directory's version. Fails if this node's
    /// leadership has ended meanwhile, because another leader may then have made further edits.
    async fn read_current_version(&self, group: &Group) -> Result<DirectoryVersion, Refusal> {
        let leader_generation = generation_as_leader(group)?;
        self.barrier(group).await?;
        let revision = group.store().directory_revision()?;

        if generation_as_leader(group)? != leader_generation {
            return Err(Refusal::NotLeader(None));
        }
        Ok(DirectoryVersion {
            revision,
            leader_generation,
        })
    }
}
