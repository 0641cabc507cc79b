//! The disk of a node: written data, synced data, and disk faults. It is kept when the process restarts.
//!
//! Owns the files of the log (`disk/files.rs`), the store (`disk/kv.rs`), the snapshot spools (`disk/spools.rs`) and the
//! identity. A crash of the process loses no written data. A power cut loses any part of the data that was not synced. Each
//! run of the process uses the disk through a [`Mount`], which returns errors after the end of that run.

mod files;
mod kv;
mod spools;
#[cfg(test)]
mod twin_tests;
mod work;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use xcron_runtime::trusted_clock::TrustedTime;
use xcron_storage::identity::{Identity, IdentityError, IdentityStore, KnownPeer, Stage};
use xcron_storage::store::KvError;

use crate::dice::Dice;
use files::FileData;
use kv::Tables;
pub use kv::{OnCommit, SimKv};
use spools::SpoolData;
pub use work::DiskTime;

/// Sectors are written atomically.
pub const SECTOR_BYTES: usize = 512;
/// Longest time that a job waits for the processor without faults, in microseconds.
pub const OFF_CPU_US_MAX: u64 = 60_000;

/// A cheap handle to the disk of one node.
#[derive(Clone, Debug)]
pub struct Disk(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    dice: Dice,
    faults: Faults,
    /// The number of the run that may use the disk.
    run: u64,
    identity: Option<Identity>,
    peers: Vec<KnownPeer>,
    /// The highest wall time that the node trusted.
    trusted_ms: Option<u64>,
    files: BTreeMap<String, Arc<Mutex<FileData>>>,
    /// The file names after a power cut. Removals that were not synced are undone.
    durable_names: BTreeMap<String, Arc<Mutex<FileData>>>,
    tables: Tables,
    spools: BTreeMap<u16, SpoolData>,
    /// Number of operations. A power cut can be planned for a later one.
    operations: u64,
    /// The power is cut during this operation.
    cut_at: Option<u64>,
    is_cut: bool,
    /// Number of writes and syncs of the current run that have failed because of an injected fault.
    failures: u64,
    received: u64,
    /// Number of writes to the log, also on earlier disks of this node.
    log_writes: u64,
    backup: Option<Backup>,
    /// The directory was restored from a backup, and the log had been written after the backup.
    is_older: bool,
    /// Commits and syncs of the store wait, while the log works.
    is_store_stalled: bool,
    damage: Damage,
}

/// What has happened to the rows of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Damage {
    /// A row was lost.
    pub is_real: bool,
    /// The node has marked a replica as damaged.
    pub was_found: bool,
}

/// A backup of the directory.
#[derive(Clone, Debug)]
struct Backup {
    identity: Option<Identity>,
    peers: Vec<KnownPeer>,
    files: BTreeMap<String, FileData>,
    tables: Tables,
    spools: BTreeMap<u16, SpoolData>,
    log_writes: u64,
}

/// Disk faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Shortest duration of a sync, in microseconds.
    pub sync_us_min: u64,
    /// Longest duration of a sync, in microseconds.
    pub sync_us_max: u64,
    /// All further syncs of the log fail.
    pub syncs_fail: bool,
    /// All further writes to the log fail.
    pub writes_fail: bool,
    /// No space for new log segments or rows.
    pub is_full: bool,
    /// A fault of the machine, not of the disk: longest time that a job waits for the processor after a read or write, in
    /// microseconds.
    pub off_cpu_us_max: u64,
}

/// The disk as one run of the process uses it.
#[derive(Clone, Debug)]
pub struct Mount {
    disk: Disk,
    run: u64,
    work: Arc<DiskTime>,
}

fn gone() -> io::Error {
    io::Error::other("this process has ended")
}

impl Disk {
    /// An empty disk.
    pub fn new(dice: Dice) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            dice,
            faults: Faults::default(),
            run: 0,
            identity: None,
            peers: Vec::new(),
            trusted_ms: None,
            files: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            tables: Tables::default(),
            spools: BTreeMap::new(),
            operations: 0,
            cut_at: None,
            is_cut: false,
            failures: 0,
            received: 0,
            log_writes: 0,
            backup: None,
            is_older: false,
            is_store_stalled: false,
            damage: Damage::default(),
        })))
    }

    /// Mounts the disk for a new run of the process.
    pub fn mount(&self) -> Mount {
        let mut inner = self.0.lock();
        inner.run += 1;
        inner.is_cut = false;
        inner.failures = 0;
        inner.cut_at = None;
        let work = DiskTime::new(Dice::new(inner.dice.bits(), "work"));
        Mount {
            disk: self.clone(),
            run: inner.run,
            work,
        }
    }

    /// Ends the access of the current run. Written data is kept.
    pub fn unmount(&self) {
        let mut inner = self.0.lock();
        inner.run += 1;
        inner.cut_at = None;
    }

    /// Cuts the power. Any part of the data that was not synced is lost.
    pub fn lose_power(&self) {
        self.unmount();
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        inner.files = inner.durable_names.clone();
        for file in inner.files.values() {
            file.lock().lose_power(&mut inner.dice);
        }
        inner.tables.lose_power(&mut inner.dice);
        inner.spools.retain(|_, spool| spool.survives(&mut inner.dice));
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&self) {
        self.unmount();
        let mut inner = self.0.lock();
        inner.identity = None;
        inner.peers.clear();
        inner.trusted_ms = None;
        inner.files.clear();
        inner.durable_names.clear();
        inner.tables = Tables::default();
        inner.spools.clear();
        inner.is_older = false;
    }

    /// Whether its node was drained, and so refuses to start.
    pub fn is_drained(&self) -> bool {
        self.identity().is_some_and(|identity| identity.stage == Stage::Drained)
    }

    /// Makes a backup of the directory.
    pub fn back_up(&self) {
        let mut inner = self.0.lock();
        let files = inner.files.iter();
        inner.backup = Some(Backup {
            identity: inner.identity.clone(),
            peers: inner.peers.clone(),
            files: files.map(|(name, file)| (name.clone(), file.lock().clone())).collect(),
            tables: inner.tables.clone(),
            spools: inner.spools.clone(),
            log_writes: inner.log_writes,
        });
    }

    /// Restores the last backup, if there is one.
    pub fn restore_backup(&self) {
        let mut inner = self.0.lock();
        let Some(backup) = inner.backup.clone() else { return };
        let files = backup.files.into_iter();
        inner.files = files.map(|(name, file)| (name, Arc::new(Mutex::new(file)))).collect();
        inner.durable_names = inner.files.clone();
        inner.identity = backup.identity;
        inner.peers = backup.peers;
        inner.tables = backup.tables;
        inner.spools = backup.spools;
        inner.is_older = inner.log_writes > backup.log_writes;
    }

    /// Whether the directory was restored from a backup that lacks later log writes.
    pub fn is_older(&self) -> bool {
        self.0.lock().is_older
    }

    /// Number of writes to the log.
    pub fn log_writes(&self) -> u64 {
        self.0.lock().log_writes
    }

    /// Sets the disk faults.
    pub fn set_faults(&self, faults: Faults) {
        self.0.lock().faults = faults;
    }

    /// The current disk faults.
    pub fn faults(&self) -> Faults {
        self.0.lock().faults
    }

    /// Cuts the power during the write or sync with this number, counted from now. 0 cancels it.
    pub fn cut_after(&self, operations: u64) {
        let mut inner = self.0.lock();
        inner.cut_at = (operations > 0).then_some(inner.operations + operations);
    }

    /// Whether that has happened.
    pub fn is_cut(&self) -> bool {
        self.0.lock().is_cut
    }

    /// Whether an injected fault has failed a write or a sync since the disk was last mounted.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.lock().failures > 0
    }

    /// Flips a bit of the log. Returns a description, or `None` without a log.
    pub fn corrupt_log(&self) -> Option<String> {
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        let names: Vec<_> = inner.files.keys().cloned().collect();
        let name = names.get(inner.dice.index(names.len().max(1)))?;
        let at = inner.files[name].lock().flip(&mut inner.dice)?;
        Some(format!("file {name}, byte {at}"))
    }

    /// The current rows of the store.
    pub fn rows(&self) -> Arc<dyn xcron_storage::store::kv::ReadKv> {
        self.0.lock().tables.view()
    }

    /// The identity of the node, if it has one.
    pub fn identity(&self) -> Option<Identity> {
        self.0.lock().identity.clone()
    }

    /// Number of pieces of the longest received snapshot, complete or not.
    pub fn pieces(&self) -> usize {
        let inner = self.0.lock();
        inner.spools.values().map(SpoolData::pieces).max().unwrap_or(0)
    }

    /// Number of complete snapshots received from other nodes.
    pub fn received(&self) -> u64 {
        self.0.lock().received
    }
}

impl Inner {
    /// Counts a write or sync. An error if the power is cut during it.
    fn operate(&mut self, run: u64) -> io::Result<()> {
        if run != self.run || self.is_cut {
            return Err(gone());
        }
        self.operations += 1;
        if self.cut_at == Some(self.operations) {
            self.is_cut = true;
        }
        Ok(())
    }

    fn read(&self, run: u64) -> io::Result<()> {
        (run == self.run && !self.is_cut).then_some(()).ok_or_else(gone)
    }
}

impl Mount {
    /// The jobs of this run, and the time that its runtime was blocked.
    pub fn disk_time(&self) -> Arc<DiskTime> {
        self.work.clone()
    }

    /// The duration of the next sync.
    pub fn sync_time(&self) -> Duration {
        let mut inner = self.disk.0.lock();
        let (least, most) = (inner.faults.sync_us_min, inner.faults.sync_us_max);
        Duration::from_micros(inner.dice.within(least..most.max(least + 1)))
    }

    /// Writes one small file atomically.
    fn write(&self, name: &str, change: impl FnOnce(&mut Inner)) -> Result<(), IdentityError> {
        let mut inner = self.disk.0.lock();
        let written = inner.operate(self.run);
        written.map_err(|error| IdentityError::Io {
            path: name.into(),
            what: "cannot be written",
            error,
        })?;
        if !inner.is_cut {
            change(&mut inner);
        }
        Ok(())
    }

    fn kv_error(error: &io::Error) -> KvError {
        KvError::Disk {
            path: "state".into(),
            what: error.to_string(),
        }
    }
}

impl TrustedTime for Mount {
    fn load(&self) -> Option<u64> {
        self.disk.0.lock().trusted_ms
    }

    fn keep(&self, wall_ms: u64) -> BoxFuture<'_, io::Result<()>> {
        let mut inner = self.disk.0.lock();
        let kept = inner.read(self.run);
        if kept.is_ok() {
            inner.trusted_ms = Some(wall_ms);
        }
        Box::pin(std::future::ready(kept))
    }
}

impl IdentityStore for Mount {
    fn identity(&self) -> Result<Option<Identity>, IdentityError> {
        match self.disk.0.lock().identity.clone() {
            Some(identity) if identity.stage == Stage::Superseded => Err(self.superseded()),
            Some(identity) if identity.stage == Stage::Drained => Err(IdentityError::Drained("disk".into())),
            identity => Ok(identity),
        }
    }

    fn save(&self, identity: &Identity) -> Result<(), IdentityError> {
        self.write("identity", |inner| inner.identity = Some(identity.clone()))
    }

    fn peers(&self) -> Result<Vec<KnownPeer>, IdentityError> {
        Ok(self.disk.0.lock().peers.clone())
    }

    fn keep_peers(&self, peers: Vec<KnownPeer>) -> BoxFuture<'_, Result<(), IdentityError>> {
        let kept = self.write("peers", |inner| inner.peers = peers);
        Box::pin(async move { kept })
    }

    fn note_sound(&self) -> Result<(), IdentityError> {
        Ok(())
    }

    fn superseded(&self) -> IdentityError {
        IdentityError::Superseded("disk".into())
    }
}
