//! Makes a data directory of a backup: the only node of a new cluster, with any number of groups.
//!
//! No node starts on a restore that has not ended.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::config::Config;
use crate::node::error::NodeError;
use crate::node::recover::open_log;
use xcron_cluster::raft::{StartError, recover};
use xcron_core::apply::View;
use xcron_core::auxiliary::{AuxKind, AuxRow};
use xcron_core::backup::{BackupCheck, BackupPart, BackupRow, BrokenBackup, Inventory, restored_generation};
use xcron_core::directory::Edit;
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::op::Op;
use xcron_core::op::alert::AlertOp;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::SystemEntropy;
use xcron_storage::identity::{DataDirectory, Identity, IdentityError, IdentityStore, SECRET_FILE, Stage};
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::{GroupMeta, GroupStore, Kv, KvError, StoreError};
use xcron_types::id::GroupId;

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

/// A directory that is being filled. All calls block.
pub struct Restoring {
    data: DataDirectory,
    identity: Identity,
    kv: Arc<dyn Kv>,
    groups: BTreeMap<GroupId, (GroupStore, GroupMeta)>,
    /// The highest one in the backup.
    generation: u64,
    holds_firing: bool,
    /// The newest copy of each calendar, from the group that had it first.
    calendars: BTreeMap<String, CalendarCopy>,
}

impl Restoring {
    /// Uses the settings `data` and `groups`.
    pub fn begin(config: &Config) -> Result<Self, RestoreError> {
        let mut files = std::fs::read_dir(&config.data).into_iter().flatten().flatten();
        if files.any(|file| file.file_name() != SECRET_FILE && file.file_name() != "lost+found") {
            return Err(RestoreError::NotEmpty(config.data.clone()));
        }
        let data = DataDirectory::open(&config.data)?;
        data.mark_restoring(true)?;
        let kv: Arc<dyn Kv> = Arc::new(FjallKv::open(
            &data.state(),
            config.store.cache_bytes,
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
            calendars: BTreeMap::new(),
        })
    }

    /// Makes the new cluster start with firing held.
    pub fn hold_firing(&mut self) {
        self.holds_firing = true;
    }

    pub fn add(&mut self, part: BackupPart) -> Result<(), RestoreError> {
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
            let (view, mut next) = (store.backup_view(0, meta.state), Some(Vec::new()));
            while let Some(from) = next {
                let part = view.part(&from)?;
                check.add(&part)?;
                next = part.next;
            }
        }
        if check.finish()? != wanted {
            return Err(RestoreError::Differs);
        }
        for (store, meta) in self.groups.values_mut() {
            store.recount_runs(meta)?;
        }
        // This also ends a hold that the backup has.
        let (store, meta) = self.groups.get_mut(&GroupId::DIRECTORY).expect("all groups are open");
        store.edit_restored(meta, Edit::HoldFiring(self.holds_firing.then_some(now_ms)))?;
        let rules = RuleSet::of(&store.directory()?);
        self.set_alert_rules(&rules)?;
        self.set_calendars()?;
        self.kv.persist().await?;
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
