//! The state machine of one group: reads committed entries from the log, applies them in one batch, and writes once.
//!
//! `core/apply/` defines what the operations do, and `applier.rs` when this runs. The order at the end of a batch matters: commit
//! to the store, call the hook, and only then answer. So an acknowledged delete has already stopped its fire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::raft::error::{StartError, refused};
use crate::raft::hook::AppliedHook;
use crate::raft::proposal::Proposal;
use crate::raft::records::{self, AppliedPosition, Content, EntryRecord, LogId};
use xcron_core::apply::{Batch, GroupState};
use xcron_core::backup::log::LogSlice;
use xcron_core::op::{self, Reply};
use xcron_runtime::blocking::Blocking;
use xcron_storage::store::kv::lock_unless_stalled;
use xcron_storage::store::{BackupView, GroupMeta, GroupStore, Snapshot, StoreError};
use xcron_storage::wal::Wal;
use xcron_types::id::GroupId;

/// Maximum number of bytes of entries applied in one batch. Other groups wait for it.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;

/// Proposals that were applied, with their replies.
pub(super) type Answers = Vec<(Proposal, Vec<Reply>)>;

type ViewSender = oneshot::Sender<(Snapshot, LogId)>;

/// What the store holds.
#[derive(Clone, Debug)]
struct Current {
    position: AppliedPosition,
    state: GroupState,
    /// `false` while the data is replaced or removed, and after a fault.
    is_open: bool,
}

impl Current {
    fn of(group: GroupId, meta: &GroupMeta) -> Result<Self, StoreError> {
        let position = AppliedPosition::decode(&meta.applied).map_err(|error| StoreError::Record { group, error })?;
        Ok(Self {
            position,
            state: meta.state,
            is_open: true,
        })
    }

    fn meta(&self) -> GroupMeta {
        GroupMeta {
            applied: records::encode(&self.position).into(),
            state: self.state,
        }
    }
}

#[derive(Debug)]
pub(super) struct Machine {
    pub store: Arc<GroupStore>,
    wal: Wal,
    hook: Arc<dyn AppliedHook>,
    current: watch::Sender<Current>,
    /// The entries up to this index are committed, and on this node's disk.
    target: AtomicU64,
    /// The proposals in the entries that this node has made.
    waiting: Mutex<BTreeMap<LogId, Vec<Proposal>>>,
    /// Gets a view of the data at the first blank entry after this index.
    wanted_view: Mutex<Option<(u64, ViewSender)>>,
    /// Locked while the store and `current` may differ. That can be long, so the runtime never takes it.
    writing: Mutex<()>,
}

impl Machine {
    /// Starts at the position that is stored in `meta`.
    pub fn new(store: GroupStore, meta: &GroupMeta, wal: Wal, hook: Arc<dyn AppliedHook>) -> Result<Self, StoreError> {
        Ok(Self {
            current: watch::Sender::new(Current::of(store.group(), meta)?),
            store: Arc::new(store),
            wal,
            hook,
            target: AtomicU64::new(0),
            waiting: Mutex::default(),
            wanted_view: Mutex::default(),
            writing: Mutex::default(),
        })
    }

    pub fn position(&self) -> AppliedPosition {
        self.current.borrow().position.clone()
    }

    /// Index of the last entry that is applied in the store, or 0.
    pub fn applied_index(&self) -> u64 {
        self.current.borrow().position.applied.index
    }

    /// The replicated facts of the group as applied here.
    pub fn state(&self) -> GroupState {
        self.current.borrow().state
    }

    /// Whether the store holds a consistent state of the group.
    pub fn is_open(&self) -> bool {
        self.current.borrow().is_open
    }

    /// Allows the entries up to `index` to be applied.
    pub fn allow(&self, index: u64) {
        self.target.fetch_max(index, Ordering::SeqCst);
    }

    /// The last entry that may be applied.
    pub fn target(&self) -> u64 {
        self.target.load(Ordering::SeqCst)
    }

    /// Whether there is something to apply.
    pub fn is_behind(&self) -> bool {
        let current = self.current.borrow();
        current.is_open && current.position.applied.index < self.target()
    }

    /// Completes when the entries that are allowed now have been applied, or cannot be.
    pub async fn caught_up(&self) {
        let target = self.target();
        let is_reached = |now: &Current| !now.is_open || now.position.applied.index >= target;
        // The sender lives as long as this value.
        drop(self.current.subscribe().wait_for(is_reached).await);
    }

    /// Keeps the proposals of an entry until it is applied.
    pub fn expect(&self, id: LogId, proposals: Vec<Proposal>) {
        self.waiting.lock().insert(id, proposals);
    }

    pub(crate) fn has_proposals(&self) -> bool {
        !self.waiting.lock().is_empty()
    }

    /// Whether exactly one operation is ready to be applied, and was proposed here.
    pub fn has_lone_write(&self) -> bool {
        let next = self.applied_index() + 1;
        let waiting = self.waiting.lock();
        let Some((id, proposals)) = waiting.first_key_value() else {
            return false;
        };
        id.index == next && self.target() == next && matches!(&proposals[..], [only] if only.ops.count() == 1)
    }

    /// Tells all who wait that their outcome is unknown.
    pub(crate) fn abandon_proposals(&self) {
        self.waiting.lock().clear();
    }

    /// Applies one batch. Blocks. After an error, nothing more is applied.
    pub fn apply(&self, bytes_max: usize) -> Result<Answers, StartError> {
        let _writing = self.writing.lock();
        if !self.is_behind() {
            return Ok(Vec::new());
        }
        self.apply_batch(bytes_max)
            .inspect_err(|_| self.current.send_modify(|current| current.is_open = false))
    }

    fn apply_batch(&self, bytes_max: usize) -> Result<Answers, StartError> {
        let (group, mut next) = (self.store.group(), self.current.borrow().clone());
        let unreadable = |error| StoreError::Record { group, error };
        let (first, last) = (next.position.applied.index + 1, self.target());
        let entries = self.wal.read(group.0, first, last + 1, bytes_max);
        let (mut batch, mut answers) = (Batch::new(self.store.as_ref(), next.state), Vec::new());
        let mut wants_view = None;
        for (index, bytes) in (first..).zip(entries.map_err(refused(group))?) {
            let EntryRecord { term, content } = EntryRecord::decode(&bytes).map_err(unreadable)?;
            next.position.applied = LogId { term, index };
            batch.log_index = index;
            match content {
                Content::Blank => {
                    wants_view = self.wanted_view.lock().take_if(|(after, _)| *after < index);
                    if wants_view.is_some() {
                        break;
                    }
                }
                Content::Members(members) => (next.position.members_index, next.position.members) = (index, members),
                Content::Operations(ops) => {
                    let ops = op::decode(ops).map_err(unreadable)?;
                    let mut ops = ops.iter();
                    for proposal in self.take_proposals(next.position.applied) {
                        let own = ops.by_ref().take(proposal.ops.count());
                        answers.push((proposal, own.map(|op| batch.apply(op)).collect::<Result<_, _>>()?));
                    }
                    ops.try_for_each(|op| batch.apply_uncounted(op).map(drop))?;
                }
            }
        }
        let (state, mut changes) = batch.finish();
        next.state = state;
        self.store.commit(&next.meta(), &mut changes)?;
        if let Some((_, view)) = wants_view.filter(|(_, view)| !view.is_closed()) {
            drop(view.send((Snapshot::take(&self.store, next.meta()), next.position.applied)));
        }
        self.current.send_if_modified(|current| {
            *current = next;
            // A notification takes eight locks, and usually nobody waits.
            self.current.receiver_count() > 0
        });
        self.hook.applied(self.store.group(), &state, &changes);
        Ok(answers)
    }

    /// The proposals in this entry. Drops those of earlier terms, whose entries another leader has replaced.
    fn take_proposals(&self, id: LogId) -> Vec<Proposal> {
        let mut waiting = self.waiting.lock();
        while let Some(replaced) = waiting.first_entry().filter(|first| *first.key() < id) {
            replaced.remove();
        }
        waiting.remove(&id).unwrap_or_default()
    }

    /// Waits for a running batch, and applies no further one.
    pub async fn close(self: &Arc<Self>, blocking: &Arc<dyn Blocking>) {
        let machine = self.clone();
        let close = move || {
            let _writing = machine.writing.lock();
            machine.current.send_modify(|current| current.is_open = false);
            machine.abandon_proposals();
        };
        blocking.run(close).await;
    }

    /// A view of the data, and its last entry. `None` if the data is not consistent, or a batch waits for a stalled store. Blocks.
    pub fn snapshot(&self) -> Option<(Snapshot, LogId)> {
        let _writing = lock_unless_stalled(&self.writing, self.store.kv().as_ref())?;
        let current = self.current.borrow().clone();
        current
            .is_open
            .then(|| (Snapshot::take(&self.store, current.meta()), current.position.applied))
    }

    /// The same at the first blank entry after the index `after`. It replaces an earlier request.
    pub(crate) fn view_at_blank(&self, after: u64) -> oneshot::Receiver<(Snapshot, LogId)> {
        let (sender, view) = oneshot::channel();
        *self.wanted_view.lock() = Some((after, sender));
        view
    }

    /// Whether a verification is waiting for the view that it requested with [`Self::view_at_blank`].
    pub(crate) fn owes_view(&self) -> bool {
        (self.wanted_view.lock().as_ref()).is_some_and(|(_, sender)| !sender.is_closed())
    }

    /// A view of the data for a backup. Blocks.
    pub fn backup_view(&self) -> Option<BackupView> {
        let _writing = lock_unless_stalled(&self.writing, self.store.kv().as_ref())?;
        let Current {
            position,
            state,
            is_open,
        } = self.current.borrow().clone();
        is_open.then(|| self.store.backup_view(position.applied.index, state))
    }

    /// Blocks.
    pub(crate) fn log_after(&self, after: u64, bytes_max: usize) -> Result<LogSlice, StartError> {
        let (group, Current { position, state, .. }) = (self.store.group(), self.current.borrow().clone());
        let applied = position.applied.index;
        let mut slice = LogSlice {
            after: after.min(applied),
            ..LogSlice::default()
        };
        if after < applied {
            slice.entries = self
                .wal
                .read(group.0, after + 1, applied + 1, bytes_max)
                .map_err(refused(group))?;
        }
        slice.digest = (slice.last() == applied).then_some(state.digest);
        Ok(slice)
    }

    /// Replaces the data by a snapshot. It is on disk when this returns.
    pub async fn install(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        blocking: &Arc<dyn Blocking>,
    ) -> Result<(), StoreError> {
        let next = Current::of(self.store.group(), &snapshot.meta)?;
        self.close(blocking).await;
        self.store.install(snapshot, blocking).await?;
        self.current.send_replace(next);
        Ok(())
    }
}
