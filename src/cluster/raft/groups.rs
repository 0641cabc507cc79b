//! The Raft groups that this node hosts. Recovers the groups on its disk, creates those of a new cluster, and starts a
//! replica when the leader of another group contacts this node.
//!
//! `group.rs` is one group; `serve.rs` answers its other replicas.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::JoinHandle;

use crate::raft::applier::Applier;
use crate::raft::burst::BurstWatch;
use crate::raft::checks::Checks;
use crate::raft::demand::VerifyQueue;
use crate::raft::departing::Departing;
use crate::raft::error::StartError;
use crate::raft::group::{Group, Shared};
use crate::raft::handover::HandoverRequest;
use crate::raft::installs::Installs;
use crate::raft::leading::follow_leadership;
use crate::raft::log::Log;
use crate::raft::machine::Machine;
use crate::raft::parts::RaftParts;
use crate::raft::replica::Replica;
use crate::raft::slots::Slots;
use crate::raft::{engine, tombstone};
use xcron_core::verify::Integrity;
use xcron_runtime::blocking::Blocking;
use xcron_runtime::log_limit::LogLimit;
use xcron_storage::store::{GroupStore, Inbox, StoreError, departure, install};
use xcron_types::id::{GroupCount, GroupId, NodeId, TaskKey};

/// Most tasks that start replicas for the leaders of other nodes.
const HOSTING_MAX: usize = 16;

pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    pub(super) slots: Arc<Slots>,
    /// Locked while a group starts, so that it is not started twice. The set contains the groups whose replicas are
    /// being removed from this node.
    pub(super) starting: Mutex<BTreeSet<GroupId>>,
    pub(super) hosting: Arc<Semaphore>,
    hosted: mpsc::Sender<Group>,
    inbox: Arc<Inbox>,
    /// Snapshots that other nodes have asked this node to install.
    pub(super) installs: Installs,
    pub(super) checks: Checks,
    pub(super) log_limit: LogLimit<&'static str>,
    engine: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.engine.abort();
        self.slots.iter().for_each(|group| group.with(Replica::halt));
    }
}

/// The groups that this node hosts, by number.
#[derive(Clone)]
pub struct Groups(pub(super) Arc<Inner>);

impl Groups {
    /// The requests of this node's transfers of leadership. Only the first caller gets any.
    pub fn handover_requests(&self) -> mpsc::Receiver<HandoverRequest> {
        let (sender, receiver) = mpsc::channel(self.count().get().into());
        self.0.shared.handovers.get_or_init(|| sender);
        receiver
    }

    /// Recovers every group that is on this node's disk. With `founds_cluster`, also creates the missing groups with
    /// this node as their only voter; this is only for a new cluster. The receiver gets each hosted group with tasks
    /// once, including groups that are hosted later.
    pub async fn start(parts: RaftParts, founds_cluster: bool) -> Result<(Self, mpsc::Receiver<Group>), StartError> {
        let count = parts.count;
        let (hosted, receiver) = mpsc::channel(usize::from(count.get()));
        let slots = Arc::new(Slots::new(count));
        let shared = Arc::new(Shared {
            applier: Arc::new(Applier::new(
                parts.applying.clone(),
                parts.kv.clone(),
                parts.failure.clone(),
                parts.clock.clone(),
                parts.metrics.clone(),
            )),
            parts: Arc::new(parts),
            wake: Arc::default(),
            decoded_rules: Arc::default(),
            burst: BurstWatch::default(),
            led_changed: Arc::default(),
            led_begun: tokio::sync::Notify::new(),
            departing: Departing::default(),
            handovers: std::sync::OnceLock::new(),
            demand: VerifyQueue::default(),
            check_turns: Default::default(),
        });
        let groups = Self(Arc::new(Inner {
            engine: engine::spawn(shared.clone(), slots.clone()),
            inbox: Arc::new(Inbox::new(shared.parts.spools.clone(), count)),
            shared,
            slots,
            starting: Mutex::default(),
            hosting: Arc::new(Semaphore::new(HOSTING_MAX)),
            hosted,
            installs: Installs::default(),
            checks: Checks::default(),
            log_limit: LogLimit::default(),
        }));
        for id in count.with_directory() {
            tombstone::finish(groups.parts(), id).await?;
            if founds_cluster {
                // A recovered node has made its promises to another cluster. They could keep it from ever leading this group.
                departure::forget(groups.parts().kv.as_ref(), id).await?;
            }
        }
        let on_disk: BTreeSet<u16> = groups.parts().wal.groups().into_iter().collect();
        // No group runs before all have been read, so a directory that is refused stays as it is.
        let mut opened = Vec::new();
        for id in count
            .with_directory()
            .filter(|id| founds_cluster || on_disk.contains(&id.0))
        {
            opened.push(groups.open(id, founds_cluster).await?);
        }
        for group in &opened {
            groups.add(group);
        }
        Ok((groups, receiver))
    }

    pub(super) fn parts(&self) -> &RaftParts {
        &self.0.shared.parts
    }

    pub(super) fn inbox(&self) -> &Arc<Inbox> {
        &self.0.inbox
    }

    /// Whether this node is sending a burst of runs, so that background work should pause. True for at most 30 seconds in a row, and
    /// for at most half of the time.
    pub fn is_in_burst(&self) -> bool {
        self.0.shared.burst.is_burst()
    }

    /// The threads for long reads of the store.
    pub fn blocking(&self) -> &Arc<dyn Blocking> {
        &self.parts().blocking
    }

    pub fn metrics(&self) -> &Arc<crate::raft::Metrics> {
        &self.parts().metrics
    }

    /// The store of all groups.
    pub fn kv(&self) -> &Arc<dyn xcron_storage::store::Kv> {
        &self.parts().kv
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.parts().node
    }

    /// The number of groups of the cluster.
    pub fn count(&self) -> GroupCount {
        self.parts().count
    }

    /// The group that owns a task.
    pub fn group_of(&self, key: TaskKey) -> GroupId {
        self.count().group_of(key.shard())
    }

    /// A group by its number; `None` if this node has no replica of it.
    pub fn get(&self, id: GroupId) -> Option<Group> {
        self.0.slots.get(id)
    }

    /// Every group that this node hosts, in order of number. The directory group comes last.
    pub fn iter(&self) -> impl Iterator<Item = Group> + '_ {
        self.0.slots.iter()
    }

    /// Completes when a leadership of this node has begun or ended since the last call. Only one task may wait here.
    pub(crate) async fn led_changed(&self) {
        self.0.shared.led_changed.notified().await;
    }

    /// Completes when a leadership of this node begins after this call.
    pub(crate) fn led_begun(&self) -> impl Future<Output = ()> {
        self.0.shared.led_begun.notified()
    }

    /// Every hosted group that has tasks.
    pub fn with_tasks(&self) -> impl Iterator<Item = Group> + '_ {
        self.iter().filter(|group| group.id() != GroupId::DIRECTORY)
    }

    /// Returns the group's replica on this node. If there is none, starts an empty one, which the leader will fill.
    pub async fn host(&self, id: GroupId) -> Result<Group, StartError> {
        if let Some(group) = self.get(id) {
            return Ok(group);
        }
        let leaving = self.0.starting.lock().await;
        if let Some(group) = self.get(id) {
            return Ok(group);
        }
        if leaving.contains(&id) {
            return Err(StartError::Leaving(id));
        }
        self.host_now(id).await
    }

    /// Opens a group that is not hosted yet.
    pub(super) async fn host_now(&self, id: GroupId) -> Result<Group, StartError> {
        self.0.installs.forget(id);
        let group = self.open(id, false).await?;
        self.add(&group);
        Ok(group)
    }

    /// Passes a group to the engine and to the firing code.
    fn add(&self, group: &Group) {
        self.0.slots.put(group.id(), Some(group.clone()));
        self.0.shared.wake.add(group.id());
        if group.id() != GroupId::DIRECTORY {
            // The channel has room for every group, and each is sent once. When the node stops, the receiver may be closed.
            let _ = self.0.hosted.try_send(group.clone());
        }
    }

    /// Stops every group. Acknowledged entries are already on disk.
    pub async fn shutdown(&self) {
        self.0.hosting.close();
        join_all(self.iter().map(async |group| group.end().await)).await;
    }

    async fn open(&self, id: GroupId, founds_cluster: bool) -> Result<Group, StartError> {
        let (shared, parts) = (&self.0.shared, self.parts());
        install::resume(&parts.kv, parts.count, id, &parts.spools, &parts.blocking).await?;
        let (mut store, meta) = GroupStore::open(parts.kv.clone(), parts.count, id)?;
        store.header_keys = parts.header_keys.clone();
        store.decoded_rules = shared.decoded_rules.clone();
        let machine = Arc::new(Machine::new(store, &meta, parts.wal.clone(), parts.hook.clone())?);
        let (wal, position) = (parts.wal.clone(), machine.position());
        let (log, position) = parts
            .blocking
            .run(move || (Log::open(&wal, id, &position), position))
            .await;
        let mut log = log?;
        if !log.continues(position.applied) {
            // Only a snapshot takes the state beyond the log, and nobody sends one to the only voter.
            if position.members.is_only_voter(parts.node) {
                return Err(StartError::LogBehindState {
                    group: id,
                    applied: position.applied.index,
                    last: log.last.index,
                });
            }
            // A process that was killed may have installed it without a sync.
            parts.kv.persist().await.map_err(StoreError::from)?;
            log.reset(&position);
        }
        let former_log_end = tombstone::restore(parts, id, &mut log).await?;
        if founds_cluster && log.last.index == 0 {
            log.found(parts.node).await?;
        }
        // Nobody could repair the only voter.
        let damage = machine
            .store
            .damage()?
            .filter(|_| !log.members.is_only_voter(parts.node));
        let ((term, led_term), (claims, leadership)) = (watch::channel(None), watch::channel(None));
        let mut replica = Replica::new(
            (shared.parts.clone(), shared.wake.clone()),
            machine.clone(),
            log,
            former_log_end,
            term,
        );
        if let Some(cause) = damage {
            tracing::error!(
                group = id.0,
                cause,
                "a replica on this node is still damaged; waiting for a snapshot"
            );
            machine.close(&parts.blocking).await;
            replica.set_integrity(Integrity::Damaged(cause));
            replica.await_repair();
        }
        let group = Group::new(shared.clone(), replica, machine, leadership);
        tokio::spawn(follow_leadership(
            Arc::downgrade(&group.0),
            led_term,
            claims,
            shared.led_changed.clone(),
        ));
        Ok(group)
    }
}
