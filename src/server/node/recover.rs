//! Works on a data directory while no node runs on it: reads its content, and does the work of `xcron recover`.
//!
//! Every operation holds the lock of the directory.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OnceCell;

use crate::config::Config;
use crate::node::error::NodeError;
use xcron_cluster::raft::StartError;
use xcron_cluster::raft::recover::{self, FoundGroup};
use xcron_core::apply::View;
use xcron_core::directory::{Directory, Edit};
use xcron_core::export::GroupSet;
use xcron_core::features::periods::form::{retired_calendar_key, show_retired};
use xcron_core::stored;
use xcron_core::task::{Task, TaskState};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_storage::header_keys::HeaderKeys;
use xcron_storage::identity::{
    DataDirectory, Identity, IdentityError, IdentityStore, LOG_DIRECTORY, STATE_DIRECTORY, Stage,
};
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::overlay::Overlay;
use xcron_storage::store::{GroupStore, Kv, KvError, StoreError};
use xcron_storage::wal::{self, OwnThread, RunWriter, Wal};
use xcron_types::id::{GroupCount, GroupId, NodeId, TaskKey};
use xcron_types::ledgers::RetiredLedger;

/// Tasks that are read from the disk at once.
const PAGE: usize = 1_000;
/// The end of the task rows: higher than every shard number.
const END: [u8; 2] = [0xff, 0xff];

fn never_used(path: &Path) -> NodeError {
    let what = "no cluster node has ever run here".to_owned();
    IdentityError::Nothing(path.to_owned(), what).into()
}

pub(super) fn open_log(data: &DataDirectory) -> Result<Wal, NodeError> {
    let (files, clock) = (Arc::new(data.open_log()?), Arc::new(SystemClock::default()));
    let options = wal::Options {
        new_log_id: SystemEntropy::default().next_u64(),
        ..wal::Options::default()
    };
    let (wal, writer) = wal::open(files, options, clock, Arc::default(), Arc::default())?;
    // Every job that waits for the log receives the error.
    OwnThread::default()
        .start(writer, Box::new(drop))
        .map_err(NodeError::Thread)?;
    Ok(wal)
}

/// Closes a log from [`open_log`], and waits until it can be opened again. Its writer's thread holds its lock until it ends.
pub(super) async fn close_log(wal: Wal, data: &DataDirectory) {
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    const POLLS_MAX: usize = 3_000;

    drop(wal);
    for _ in 0..POLLS_MAX {
        if data.open_log().is_ok() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A locked data directory without a running node.
pub struct Offline {
    data: DataDirectory,
    identity: Identity,
    kv: Arc<dyn Kv>,
    header_keys: HeaderKeys,
    /// Opened at its first use, and only once: its own thread releases its lock some time after the last handle was dropped.
    /// Commands that only read the state do not need it.
    log: OnceCell<Wal>,
}

/// The content of a directory.
#[derive(Clone, Debug)]
pub struct Survey {
    pub cluster: u128,
    pub node: NodeId,
    /// Number of groups of the cluster.
    pub groups: GroupCount,
    /// The directory is an older copy.
    pub is_superseded: bool,
    /// The groups with a replica here.
    pub held: Vec<FoundGroup>,
    /// All other nodes that vote in one of these groups.
    pub others: BTreeSet<NodeId>,
}

impl Survey {
    pub fn holds(&self, group: GroupId) -> bool {
        self.held.iter().any(|held| held.group == group)
    }

    /// The groups of tasks without a replica here.
    pub fn missing(&self) -> GroupSet {
        let all = (0..self.groups.get()).map(GroupId);
        all.filter(|group| !self.holds(*group)).collect()
    }
}

impl Offline {
    /// Opens the directory that `config` names. Fails if it never belonged to a node of a cluster.
    pub fn open(config: &Config) -> Result<Self, NodeError> {
        match Self::salvage(config)? {
            (whole, None) => Ok(whole),
            (_, Some(damage)) => Err(damage),
        }
    }

    /// The same, but a state that is missing or damaged is taken for empty, and its error is returned. The log may still have
    /// the tasks.
    pub fn salvage(config: &Config) -> Result<(Self, Option<NodeError>), NodeError> {
        let path: &Path = &config.data;
        if !path.is_dir() {
            let what = "no such directory".to_owned();
            return Err(IdentityError::Nothing(path.to_owned(), what).into());
        }
        // Before the lock, whose file would be the first trace of xcron in a wrong directory.
        if !DataDirectory::is_in(path) {
            return Err(never_used(path));
        }
        let data = DataDirectory::open(path)?;
        let Some(identity) = data.stored()? else {
            data.identity()?;
            return Err(never_used(path));
        };
        let open = || FjallKv::open_to_salvage(&data.state(), config.store.cache_bytes, config.files.tables);
        let empty = |damage: NodeError| -> (Arc<dyn Kv>, _) { (Arc::new(Overlay::empty()), Some(damage)) };
        let (kv, damage) = match data.require(&identity, STATE_DIRECTORY).map(|()| open()) {
            Ok(Ok(kv)) => (Arc::new(kv) as Arc<dyn Kv>, None),
            Ok(Err(damage @ KvError::Damaged { .. })) => empty(damage.into()),
            Ok(Err(error)) => return Err(error.into()),
            Err(missing) => empty(missing.into()),
        };
        let offline = Self {
            data,
            identity,
            kv,
            header_keys: super::secret::header_keys(config)?,
            log: OnceCell::new(),
        };
        Ok((offline, damage))
    }

    async fn log(&self) -> Result<&Wal, NodeError> {
        self.data.require(&self.identity, LOG_DIRECTORY)?;
        self.log.get_or_try_init(async || open_log(&self.data)).await
    }

    /// Applies the log in memory, so that later reads include entries that the state on disk does not have yet. The directory
    /// does not change. After an error, the entries that could not be applied are missing.
    pub async fn replay(&mut self) -> Result<(), NodeError> {
        let wal = self.log().await?.clone();
        let state: Arc<dyn Kv> = Arc::new(Overlay::new(self.kv.clone()));
        self.kv = state.clone();
        Ok(recover::replay(&wal, &state, self.identity.groups)?)
    }

    pub async fn survey(&self) -> Result<Survey, NodeError> {
        self.survey_in(self.log().await?)
    }

    /// Tokens, flows, quotas, channels and alert rules; empty if this node has no replica of them.
    pub fn directory(&self) -> Result<Directory, NodeError> {
        let read = || -> Result<Directory, StoreError> {
            GroupStore::open(self.kv.clone(), self.identity.groups, GroupId::DIRECTORY)?
                .0
                .directory()
        };
        Ok(self.header_keys.open_directory(read().map_err(StartError::from)?))
    }

    pub fn groups(&self) -> GroupCount {
        self.identity.groups
    }

    fn survey_in(&self, wal: &Wal) -> Result<Survey, NodeError> {
        let Identity {
            node, cluster, groups, ..
        } = self.identity;
        let held = recover::held(wal, &self.kv, groups)?;
        let voters = held.iter().flat_map(|held| &held.voters).copied();
        Ok(Survey {
            cluster,
            node,
            groups,
            is_superseded: self.identity.stage == Stage::Superseded,
            others: voters.filter(|voter| *voter != node).collect(),
            held,
        })
    }

    /// Makes the node the only one of a new cluster, with the replicas that are here. Returns the id of the new cluster. If this
    /// is interrupted, it can be repeated: from the first step on, the directory belongs to no other cluster.
    pub async fn become_sole_voter(self) -> Result<u128, NodeError> {
        let fresh = Identity::founding(self.identity.groups, &SystemEntropy::default());
        let wal = self.log().await?;
        let survey = self.survey_in(wal)?;
        self.data.save(&Identity {
            node: self.identity.node,
            start: self.identity.start,
            ..fresh
        })?;
        self.data.keep_peers(Vec::new()).await?;
        recover::make_sole_voter(wal, &survey.held, survey.node).await?;
        // A lost write may have been a delete or a pause, so a person decides when the runs go on.
        let hold = Edit::HoldFiring(Some(SystemClock::default().wall_ms()));
        recover::edit_directory(wal, &survey.held, survey.node, hold).await?;
        self.data.note_sound()?;
        Ok(fresh.cluster)
    }

    /// Calls `take` with every task, in the order of their keys, until it fails.
    pub fn each_task<E: From<NodeError>>(
        &self,
        mut take: impl FnMut(Task, TaskState) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut from = key::shard(0).to_vec();
        loop {
            let rows = self.kv.scan(Table::Task, &from, &END, PAGE).map_err(NodeError::from)?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = [last.as_ref(), &[0]].concat();
            for (key, task) in rows {
                let state = self.kv.get(Table::State, &key).map_err(NodeError::from)?;
                let found = self.task(&key, &task, state.as_deref()).map_err(NodeError::from)?;
                if let Some((task, state)) = found {
                    take(task, state)?;
                }
            }
        }
    }

    /// Passes every retired ledger to `take`, with the key of its task. `directory` supplies the calendars.
    pub fn each_retired_ledger<E: From<NodeError>>(
        &self,
        directory: Option<&Directory>,
        mut take: impl FnMut(TaskKey, RetiredLedger) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut from = key::shard(0).to_vec();
        loop {
            // The directory's row follows the last shard in this table.
            let end = key::shard(xcron_types::id::GroupId::DIRECTORY.0);
            let rows = self.kv.scan(Table::State, &from, &end, PAGE).map_err(NodeError::from)?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = [last.as_ref(), &[0]].concat();
            for (row, state) in rows {
                let Some(key) = key::parse_task(&row) else { continue };
                let state =
                    stored::decode_state(&state).map_err(|error| NodeError::from(self.damaged(&row, &error)))?;
                let calendar = retired_calendar_key(&state).and_then(|key| directory?.calendars.get(&key));
                show_retired(&state, calendar).map_or(Ok(()), |ledger| take(key, ledger))?;
            }
        }
    }

    fn damaged(&self, key: &[u8], error: &stored::RecordError) -> KvError {
        KvError::Damaged {
            path: self.data.state().display().to_string(),
            what: format!("row {key:02x?}: {error}"),
        }
    }

    /// `None` if the task has no state.
    fn task(&self, key: &[u8], task: &[u8], state: Option<&[u8]>) -> Result<Option<(Task, TaskState)>, KvError> {
        let Some(state) = state else { return Ok(None) };

        let task = stored::decode_task(task).map_err(|error| self.damaged(key, &error))?;
        let state = stored::decode_state(state).map_err(|error| self.damaged(key, &error))?;
        Ok(Some((self.header_keys.open(task), state)))
    }
}
