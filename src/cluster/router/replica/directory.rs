//! Reads the directory from this node's replica, and edits it if this node leads it.

use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::turns::Turns;
use crate::router::wire::GroupReply;
use xcron_core::apply::View;
use xcron_core::directory::{Directory, Edit, EditLog};
use xcron_core::intent::Rejection;
use xcron_core::op::{Op, Reply};
use xcron_types::id::GroupId;

/// Lets one edit be decided at a time.
#[derive(Default)]
pub(super) struct Editing {
    /// By the namespace that is edited.
    turns: Turns,
    log: tokio::sync::Mutex<EditLog>,
}

impl Replicas {
    /// Makes an edit, unless the same thing was edited after the revision that its sender has `seen`: then the answer is the
    /// directory. The first release names no revision.
    pub(super) async fn edit(&self, edit: &Edit, seen: Option<u64>) -> Result<GroupReply, Refusal> {
        self.led(GroupId::DIRECTORY)?;
        let turn = async { (self.1.turns.take(edit.namespace(), edit).await, self.1.log.lock().await) };
        let turn = tokio::time::timeout(self.0.deadline, turn).await;
        let (_turn, mut log) = turn.map_err(|_| Refusal::Failed("too many pending changes".to_owned()))?;
        let group = self.led(GroupId::DIRECTORY)?;
        let lead = group.leads().ok_or(Refusal::NotLeader(None))?;
        self.barrier(&group).await?;
        let revision = group.store().directory_revision()?;
        if group.leads().is_none_or(|now| now.generation != lead.generation) {
            return Err(Refusal::NotLeader(None));
        }
        if !log.admit(edit, seen.unwrap_or(revision), lead.generation, revision) {
            return self.directory().await.map(GroupReply::Directory);
        }
        match self.propose(&group, &Op::Edit(edit.clone())).await? {
            Reply::Done => Ok(GroupReply::Edited),
            _ => Err(Refusal::Rejected(Rejection::Taken)),
        }
    }

    /// The directory, unless its revision is `after` or an earlier one. `from_leader`: with every edit that was acknowledged before.
    pub(super) async fn read_directory(&self, after: Option<u64>, from_leader: bool) -> Result<GroupReply, Refusal> {
        if from_leader {
            self.barrier(&self.led(GroupId::DIRECTORY)?).await?;
        }
        if let Some(after) = after
            && self.held(GroupId::DIRECTORY).await?.store().directory_revision()? <= after
        {
            return Ok(GroupReply::Unchanged);
        }
        self.directory().await.map(GroupReply::Directory)
    }

    async fn directory(&self) -> Result<Directory, Refusal> {
        Ok(self.held(GroupId::DIRECTORY).await?.store().directory()?)
    }
}
