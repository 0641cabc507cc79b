//! Makes this node the only voter of every group that it holds. Used offline, when the majority of the nodes is lost
//! permanently.
//!
//! This breaks consensus on purpose: entries that other nodes acknowledged and this node does not have are lost. So it
//! is only done on a directory that already belongs to a new cluster (`node/recover.rs`). The nodes of the old cluster
//! can then never contact it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::raft::error::StartError;
use crate::raft::hook::AppliedHook;
use crate::raft::log::Log;
use crate::raft::machine::Machine;
use crate::raft::records::{self, AppliedPosition, Content, EntryRecord, LogId};
use xcron_core::apply::{Batch, Changes, GroupState};
use xcron_core::directory::Edit;
use xcron_core::op::{self, EncodedOps, Op, Reply};
use xcron_core::task::TaskView;
use xcron_storage::store::{GroupMeta, GroupStore, Kv, StoreError};
use xcron_storage::wal::Wal;
use xcron_types::id::{GroupCount, GroupId, NodeId};

/// A group that was found on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundGroup {
    pub group: GroupId,
    /// Its voters, as far as this node knows them.
    pub voters: BTreeSet<NodeId>,
    /// Last entry of its log here.
    pub last: u64,
    position: AppliedPosition,
}

#[cfg(any(test, feature = "testing"))]
impl FoundGroup {
    pub fn with_voter(group: GroupId, voter: NodeId) -> Self {
        let (voters, position) = ([voter].into(), AppliedPosition::default());
        Self {
            group,
            voters,
            last: 1,
            position,
        }
    }
}

/// A hook that does nothing: no tasks are fired offline.
#[derive(Debug)]
pub(super) struct NoHook;

impl AppliedHook for NoHook {
    fn applied(&self, _: GroupId, _: &GroupState, _: &Changes) {}
}

/// The state machine and the log of every group on the disk.
fn open_all(
    wal: &Wal,
    kv: &Arc<dyn Kv>,
    count: GroupCount,
) -> impl Iterator<Item = Result<(Machine, Log), StartError>> {
    let on_disk: BTreeSet<u16> = wal.groups().into_iter().collect();
    let groups = count.with_directory().filter(move |group| on_disk.contains(&group.0));
    groups.map(move |group| {
        let (store, meta) = GroupStore::open(kv.clone(), count, group)?;
        let machine = Machine::new(store, &meta, wal.clone(), Arc::new(NoHook))?;
        let log = Log::open(wal, group, &machine.position())?;
        Ok((machine, log))
    })
}

/// Every group on this disk that has ever had members. Blocks.
pub fn held(wal: &Wal, kv: &Arc<dyn Kv>, count: GroupCount) -> Result<Vec<FoundGroup>, StartError> {
    let mut held = Vec::new();
    for opened in open_all(wal, kv, count) {
        let (machine, log) = opened?;
        let position = machine.position();
        let (members, last) = if log.continues(position.applied) {
            (log.newest_members(), log.last.index)
        } else {
            (&position.members, position.applied.index)
        };
        if last > 0 {
            held.push(FoundGroup {
                group: machine.store.group(),
                voters: &members.voters | &members.outgoing,
                last,
                position,
            });
        }
    }
    Ok(held)
}

/// Applies all log entries to `kv` that it does not have yet, whether they were acknowledged or not. If a group fails,
/// the others are still replayed. Returns the first error. Blocks.
pub fn replay(wal: &Wal, kv: &Arc<dyn Kv>, count: GroupCount) -> Result<(), StartError> {
    let replay_group = |(machine, log): (Machine, Log)| {
        if log.continues(machine.position().applied) {
            machine.allow(log.last.index);
        }
        while machine.is_behind() {
            machine.apply(super::machine::BATCH_BYTES_MAX)?;
        }
        Ok(())
    };
    let mut result = Ok(());
    for opened in open_all(wal, kv, count) {
        result = result.and(opened.and_then(replay_group));
    }
    result
}

/// Applies the entries of a backup, the first of which has the index `first`. Passes each task that they delete to
/// `on_delete`, as it was just before. Blocks.
pub fn replay_entries_with(
    store: &GroupStore,
    meta: &mut GroupMeta,
    first: u64,
    entries: &[Bytes],
    mut on_delete: Option<&mut (dyn FnMut(TaskView) + '_)>,
) -> Result<(), StoreError> {
    let unreadable = |error| StoreError::Record {
        group: store.group(),
        error,
    };
    let mut batch = Batch::new(store, meta.state);
    for (index, entry) in (first..).zip(entries) {
        batch.log_index = index;
        if let Content::Operations(ops) = EntryRecord::decode(entry).map_err(unreadable)?.content {
            for op in &op::decode(ops).map_err(unreadable)? {
                let task = if on_delete.is_some() {
                    batch.task_to_delete(op)?
                } else {
                    None
                };
                if let (Reply::Done, Some(task), Some(on_delete)) = (batch.apply(op)?, task, &mut on_delete) {
                    on_delete(task);
                }
            }
        }
    }
    let (state, mut changes) = batch.finish();
    meta.state = state;
    store.commit(meta, &mut changes)
}

/// Makes `node` the only voter of these groups. The change is on disk when this returns. All entries of the logs are
/// kept, whether they were acknowledged or not.
pub async fn make_sole_voter(wal: &Wal, held: &[FoundGroup], node: NodeId) -> Result<(), StartError> {
    for held in held {
        let mut log = Log::open(wal, held.group, &held.position)?;
        if !log.continues(held.position.applied) {
            log.reset(&held.position);
        }
        log.found(node).await?;
    }
    Ok(())
}

/// Adds an edit to the log of the directory, after [`make_sole_voter`]. As an entry, it reaches every replica at the same position.
pub async fn edit_directory(wal: &Wal, held: &[FoundGroup], node: NodeId, edit: Edit) -> Result<(), StartError> {
    let found = held.iter().find(|held| held.group == GroupId::DIRECTORY);
    let position = found.map_or_default(|found| found.position.clone());
    let mut log = Log::open(wal, GroupId::DIRECTORY, &position)?;
    // The first time gives a missing directory its voter; the second commits the edit.
    log.found(node).await?;
    let operations = op::join(std::iter::once(&EncodedOps::one(&Op::Edit(edit))));
    let entry = records::encode(&EntryRecord {
        term: log.last.term,
        content: Content::Operations(&operations),
    });
    log.append(log.last.index + 1, vec![entry], Box::new(drop));
    log.found(node).await
}

/// Begins the log of a group whose rows come from a backup, and returns their position. They count as a snapshot before the log:
/// otherwise a node that joins would get the log from its first entry, and no rows.
pub async fn found_restored(wal: &Wal, group: GroupId, node: NodeId) -> Result<Vec<u8>, StartError> {
    let mut position = AppliedPosition::default();
    let mut log = Log::open(wal, group, &position)?;
    (position.applied, position.members_index) = (LogId { term: 1, index: 1 }, 1);
    position.members.voters.insert(node);
    log.reset(&position);
    log.found(node).await?;
    Ok(records::encode(&position).into())
}

#[cfg(test)]
mod tests;
