//! A replacement for fjall in memory, with the same tables, atomic batches and views, and the same behaviour after a crash.
//! Committed rows survive the process. A power cut keeps a prefix of the commits, which includes everything that was
//! persisted.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use xcron_storage::store::BACKLOG_FULL;
use xcron_storage::store::KvError;
use xcron_storage::store::key::{self, Fact, Table};
use xcron_storage::store::kv::{Kv, ReadKv, Row, Write};
use xcron_types::id::GroupId;

use crate::dice::Dice;
use crate::disk::work::STALL_STEP_US;
use crate::disk::{Damage, Disk, Mount};

type Rows = BTreeMap<Vec<u8>, Bytes>;

/// The tables, and the commits that a power cut can undo.
#[derive(Clone, Debug, Default)]
pub(super) struct Tables {
    live: [Arc<Rows>; Table::ALL.len()],
    durable: [Arc<Rows>; Table::ALL.len()],
    unsynced: Vec<Vec<Write>>,
    /// Number of synced commits.
    synced: usize,
}

fn apply(tables: &mut [Arc<Rows>; Table::ALL.len()], writes: &[Write]) {
    for write in writes {
        let rows = Arc::make_mut(&mut tables[write.table as usize]);
        match &write.value {
            Some(value) => drop(rows.insert(write.key.clone(), Bytes::from(value.clone()))),
            None => drop(rows.remove(&write.key)),
        }
    }
}

impl Tables {
    pub(super) fn view(&self) -> Arc<View> {
        Arc::new(View(self.live.clone()))
    }

    pub(super) fn lose_power(&mut self, dice: &mut Dice) {
        let kept = dice.index(self.unsynced.len() + 1);
        self.synced += self.unsynced.len();
        for writes in &std::mem::take(&mut self.unsynced)[..kept] {
            apply(&mut self.durable, writes);
        }
        self.live = self.durable.clone();
    }
}

impl Disk {
    /// While this is set, commits and syncs of the store wait. Reads go on.
    pub fn stall_store(&self, is_stalled: bool) {
        self.0.lock().is_store_stalled = is_stalled;
    }

    /// Removes a row, also from what a power cut would leave. No error tells of it.
    pub fn lose_row(&self, table: Table, key: &[u8]) {
        let mut inner = self.0.lock();
        let lost = vec![Write {
            table,
            key: key.to_vec(),
            value: None,
        }];
        apply(&mut inner.tables.live, &lost);
        apply(&mut inner.tables.durable, &lost);
        for writes in &mut inner.tables.unsynced {
            writes.retain(|write| (write.table, write.key.as_slice()) != (table, key));
        }
        inner.damage.is_real = true;
    }

    /// What has happened to the rows.
    pub fn damage(&self) -> Damage {
        self.0.lock().damage
    }
}

/// Called after each commit, with its writes and the rows after it.
pub type OnCommit = Arc<dyn Fn(&[Write], &dyn ReadKv) + Send + Sync>;

/// The store of one run of the process.
#[derive(Clone)]
pub struct SimKv {
    mount: Mount,
    on_commit: OnCommit,
}

impl SimKv {
    /// The store on this disk. `on_commit` is called after each commit.
    pub fn new(mount: Mount, on_commit: OnCommit) -> Self {
        Self { mount, on_commit }
    }
}

impl fmt::Debug for SimKv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimKv").finish_non_exhaustive()
    }
}

/// A view that later commits do not change.
#[derive(Debug)]
pub(super) struct View([Arc<Rows>; Table::ALL.len()]);

impl ReadKv for View {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        Ok(self.0[table as usize].get(key).cloned())
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let range = (Bound::Included(from), Bound::Excluded(to));
        let rows = self.0[table as usize].range::<[u8], _>(range).take(limit);
        Ok(rows
            .map(|(key, value)| (Bytes::copy_from_slice(key), value.clone()))
            .collect())
    }
}

impl SimKv {
    fn now(&self) -> Result<Arc<View>, KvError> {
        let inner = self.mount.disk.0.lock();
        let read = inner.read(self.mount.run);
        read.map_err(|error| Mount::kv_error(&error))?;
        Ok(inner.tables.view())
    }
}

impl ReadKv for SimKv {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.mount.reads(1);
        self.now()?.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        self.mount.reads(limit.min(64) as u64);
        self.now()?.scan(table, from, to, limit)
    }
}

impl SimKv {
    fn write(&self, writes: &[Write]) -> Result<(), KvError> {
        let bytes = writes
            .iter()
            .map(|write| write.key.len() + write.value.as_ref().map_or(0, Vec::len));
        self.mount
            .writes(bytes.sum::<usize>() as u64 + 300 * writes.len() as u64);
        let rows = {
            let mut inner = self.mount.disk.0.lock();
            let failed = inner.operate(self.mount.run).and_then(|()| {
                let is_full = inner.faults.is_full;
                inner.failures += u64::from(is_full);
                let full = || std::io::ErrorKind::StorageFull.into();
                (!is_full).then_some(()).ok_or_else(full)
            });
            failed.map_err(|error| Mount::kv_error(&error))?;
            if inner.is_cut && inner.dice.chance(500) {
                return Err(Mount::kv_error(&std::io::Error::other("the power was cut")));
            }
            let damaged = key::fact(Fact::Damaged, GroupId(0));
            inner.damage.was_found |=
                (writes.iter()).any(|write| write.value.is_some() && write.key.starts_with(&damaged[..3]));
            apply(&mut inner.tables.live, writes);
            inner.tables.unsynced.push(writes.to_vec());
            inner.tables.view()
        };
        (self.on_commit)(writes, rows.as_ref());
        self.mount.wrote();
        Ok(())
    }
}

impl Kv for SimKv {
    fn commit(&self, writes: Vec<Write>) -> Result<(), KvError> {
        self.mount.waits_for_store();
        self.write(&writes)
    }

    fn commit_fact(&self, write: Write) -> Result<(), KvError> {
        self.write(&[write])
    }

    fn persist(&self) -> Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>> {
        let mount = self.mount.clone();
        let upto = {
            let inner = mount.disk.0.lock();
            inner.tables.synced + inner.tables.unsynced.len()
        };
        Box::pin(async move {
            while mount.is_store_stalled() {
                tokio::time::sleep(Duration::from_micros(STALL_STEP_US)).await;
            }
            tokio::time::sleep(mount.sync_time()).await;
            let mut inner = mount.disk.0.lock();
            let operated = inner.operate(mount.run);
            operated.map_err(|error| Mount::kv_error(&error))?;
            if inner.is_cut || inner.faults.syncs_fail {
                inner.failures += 1;
                return Err(Mount::kv_error(&std::io::Error::other("injected: the sync failed")));
            }
            let tables = &mut inner.tables;
            // Another persist may have finished earlier.
            let count = upto.saturating_sub(tables.synced);
            tables.synced += count;
            let synced: Vec<_> = tables.unsynced.drain(..count).collect();
            for writes in &synced {
                apply(&mut tables.durable, writes);
            }
            Ok(())
        })
    }

    fn check(&self) -> Result<(), KvError> {
        self.now().map(drop)
    }

    fn backlog(&self) -> usize {
        if self.mount.is_store_stalled() { BACKLOG_FULL } else { 0 }
    }

    fn view(&self) -> Arc<dyn ReadKv> {
        self.mount.disk.0.lock().tables.view()
    }
}
