//! Makes a data directory of a backup: the only node of a new cluster, with any number of groups.
//!
//! No node starts on a restore that has not ended.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::config::Config;
use crate::node::audit_file;
use crate::node::error::NodeError;
use crate::node::recover::{close_log, open_log};
use xcron_cluster::raft::{StartError, recover};
use xcron_core::apply::View;
use xcron_core::auxiliary::{AuxKind, AuxRow};
use xcron_core::backup::{
    BackupCheck, BackupPart, BackupRow, BrokenBackup, Inventory, Provenance, restored_generation,
};
use xcron_core::directory::{Edit, Restored};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::op::Op;
use xcron_core::op::alert::AlertOp;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::SystemEntropy;
use xcron_storage::identity::{
    DataDirectory, Identity, IdentityError, IdentityStore, LOCK_FILE, PEERS_FILE, SECRET_FILE, Stage,
};
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::{GroupMeta, GroupStore, Kv, KvError, StoreError};
use xcron_types::id::{GroupId, NodeId};

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("{} is not empty, and a restore never overwrites data: choose another --data", .0.display())]
    NotEmpty(PathBuf),
    #[error("the restored data does not match the backup")]
    Differs,
    #[error(transparent)]
    Backup(#[from] BrokenBackup),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] NodeError),
    #[error(transparent)]
    Groups(#[from] StartError),
}

/// The directories in which a waiting node receives a backup begin so.
pub(super) const UPLOAD_PREFIX: &str = "upload-";

/// What a new volume has, or a node that has only waited for its cluster.
fn is_leftover(name: &str) -> bool {
    [SECRET_FILE, LOCK_FILE, PEERS_FILE, "lost+found"].contains(&name)
        || [
            audit_file::DONE,
            audit_file::REFUSED,
            audit_file::FORWARDED,
            UPLOAD_PREFIX,
        ]
        .iter()
        .any(|start| name.starts_with(start))
}

/// A directory that is being filled. All calls block.
pub struct Restoring {
    data: DataDirectory,
    identity: Identity,
    kv: Arc<dyn Kv>,
    groups: BTreeMap<GroupId, (GroupStore, GroupMeta)>,
    /// The highest one in the backup.
    generation: u64,
    holds_firing: bool,
    /// Without one, no run is marked or withheld.
    provenance: Option<Provenance>,
    source: BackupCheck,
    /// The newest copy of each calendar, from the group that had it first.
    calendars: BTreeMap<String, CalendarCopy>,
}

impl Restoring {
    pub fn check_empty(data: &std::path::Path) -> Result<(), RestoreError> {
        let mut files = std::fs::read_dir(data).into_iter().flatten().flatten();
        if files.any(|file| !is_leftover(&file.file_name().to_string_lossy())) {
            return Err(RestoreError::NotEmpty(data.to_owned()));
        }
        Ok(())
    }

    /// A directory whose name begins so does not count as data.
    pub const SCRATCH_PREFIX: &str = UPLOAD_PREFIX;

    /// Uses the settings `data` and `groups`.
    pub fn begin(config: &Config) -> Result<Self, RestoreError> {
        Self::check_empty(&config.data)?;
        let data = DataDirectory::open(&config.data)?;
        data.mark_restoring(true)?;
        let kv: Arc<dyn Kv> = Arc::new(FjallKv::open_sized(
            &data.state(),
            config.store.memory(),
            config.files.tables,
        )?);
        let open = |group| Ok((group, GroupStore::open(kv.clone(), config.groups, group)?));
        Ok(Self {
            groups: config
                .groups
                .with_directory()
                .map(open)
                .collect::<Result<_, StoreError>>()?,
            identity: Identity::founding(config.groups, &SystemEntropy::default()),
            data,
            kv,
            generation: 0,
            holds_firing: false,
            provenance: None,
            source: BackupCheck::default(),
            calendars: BTreeMap::new(),
        })
    }

    /// Makes the new cluster start with firing held even if the restore is exact.
    pub fn hold_firing(&mut self) {
        self.holds_firing = true;
    }

    pub fn set_provenance(&mut self, provenance: Provenance) {
        self.provenance = Some(provenance);
    }

    /// For a node that is running, and has its id already.
    pub(super) fn set_node(&mut self, node: NodeId) {
        self.identity.node = node;
    }

    /// Once all parts are added: whether the old cluster has done nothing since.
    pub fn is_exact(&self) -> bool {
        self.source.is_frozen() && self.provenance.as_ref().is_some_and(|known| !known.has_run_since)
    }

    pub fn add(&mut self, part: BackupPart) -> Result<(), RestoreError> {
        self.source.add(&part)?;
        self.generation = self.generation.max(part.head.state.generation);
        let mut by_group = BTreeMap::<GroupId, Vec<BackupRow>>::new();
        for row in part.rows {
            let group = match &row {
                BackupRow::Task(key, _) | BackupRow::State(key, _) | BackupRow::History(key, ..) => {
                    self.identity.groups.group_of(key.shard())
                }
                BackupRow::Auxiliary(key, bytes) if key.kind == AuxKind::Calendar => {
                    let copy = CalendarCopy::decode(bytes).map_err(BrokenBackup::from)?;
                    let rank = |copy: &CalendarCopy| (copy.calendar.version, Reverse(copy.calendar.since_ms));
                    if self
                        .calendars
                        .get(&copy.key)
                        .is_none_or(|known| rank(known) < rank(&copy))
                    {
                        self.calendars.insert(copy.key.clone(), copy);
                    }
                    continue;
                }
                // Flows have other homes in the new cluster.
                BackupRow::Auxiliary(key, _) if key.kind == AuxKind::FlowTurns => continue,
                BackupRow::Auxiliary(key, _) => self.identity.groups.group_of(key.home.shard()),
                BackupRow::Directory(_) => GroupId::DIRECTORY,
            };
            by_group.entry(group).or_default().push(row);
        }
        for (group, rows) in by_group {
            let (store, meta) = self.groups.get_mut(&group).expect("all groups are open");
            store.restore(meta, rows)?;
        }
        Ok(())
    }

    /// Reads everything again, and makes the directory that of a node if it has what is `wanted`.
    pub async fn finish(mut self, wanted: Inventory) -> Result<(), RestoreError> {
        let (wal, mut check) = (open_log(&self.data)?, BackupCheck::default());
        let now_ms = SystemClock::default().wall_ms();
        for (group, (store, meta)) in &mut self.groups {
            meta.applied = recover::found_restored(&wal, *group, self.identity.node).await?;
            meta.state.generation = restored_generation(self.generation, now_ms);
            store.restore(meta, Vec::new())?;
            for part in store.backup_view(0, meta.state).parts() {
                check.add(&part?)?;
            }
        }
        if check.finish()? != wanted {
            return Err(RestoreError::Differs);
        }
        let is_exact = self.is_exact();
        for (store, meta) in self.groups.values_mut() {
            store.recount_runs(meta)?;
            if is_exact {
                store.trust_ledgers(meta)?;
            }
        }
        let (store, meta) = self.groups.get_mut(&GroupId::DIRECTORY).expect("all groups are open");
        let old = store.directory()?;
        // An exact copy goes on as the old cluster would have. Any other may have tasks that were sent or deleted since.
        let must_hold = self.holds_firing || !is_exact;
        let held_ms = old.firing_held_ms.filter(|_| is_exact).or(must_hold.then_some(now_ms));
        store.edit_restored(meta, Edit::HoldFiring(held_ms))?;
        store.edit_restored(meta, Edit::frozen(None))?;
        if let Some(Provenance { at_ms, secrets, .. }) = self.provenance.take() {
            let before = old.restored().filter(|_| is_exact).cloned().unwrap_or_default();
            let doubt_ms = if is_exact {
                before.doubt_ms
            } else {
                Some((at_ms, now_ms))
            };
            store.edit_restored(
                meta,
                Edit::restored(&Restored {
                    at_ms: now_ms,
                    doubt_ms,
                    secrets,
                    ..before
                }),
            )?;
        }
        let rules = RuleSet::of(&store.directory()?);
        self.set_alert_rules(&rules)?;
        self.set_calendars()?;
        self.kv.persist().await?;
        close_log(wal, &self.data).await;
        self.identity.stage = Stage::Settled;
        self.data.save(&self.identity)?;
        Ok(self.data.mark_restoring(false)?)
    }

    /// Gives each group every calendar, because it may get tasks of any old group. Leaders then bring those tasks up to date.
    fn set_calendars(&mut self) -> Result<(), StoreError> {
        for (_, (store, meta)) in self.groups.range_mut(..GroupId::DIRECTORY) {
            let row = |copy: &CalendarCopy| {
                BackupRow::Auxiliary(CalendarId::of_key(&copy.key).row(store.home()), copy.encode().into())
            };
            store.restore(meta, self.calendars.values().map(row).collect())?;
        }
        Ok(())
    }

    /// Gives each group the rules of the restored directory, so that they hold for its first run. A group may be new, or have been
    /// backed up at another moment.
    fn set_alert_rules(&mut self, rules: &RuleSet) -> Result<(), StoreError> {
        for (_, (store, meta)) in self.groups.range_mut(..GroupId::DIRECTORY) {
            let copy: Option<RuleSet> = store.row(&RuleSet::row(store.home()))?;
            if copy.is_some() || !rules.rules.is_empty() {
                let (rules, replaces) = (rules.clone(), copy.map(|copy| copy.version));
                store.apply_restored(meta, &Op::Alert(Box::new(AlertOp::SetRules { rules, replaces })))?;
            }
        }
        Ok(())
    }
}
