//! Reads the rows of a group for a backup, and writes those of a backup into a new group, with all indexes.
//!
//! `core/backup.rs` has their form.

use std::sync::Arc;

use crate::store::commits::GroupMeta;
use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::kv::{ReadKv, Row};
use crate::store::snapshot::{SCAN_ROWS, range};
use xcron_core::apply::View;
use xcron_core::apply::{Batch, GroupState};
use xcron_core::auxiliary::AuxKind;
use xcron_core::auxiliary::AuxRow;
use xcron_core::backup::{BackupHead, BackupPart, BackupRow};
use xcron_core::directory::Edit;
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::op::Op;
use xcron_core::stored;
use xcron_types::id::GroupId;

/// A part is closed when it has this many bytes.
const PART_BYTES: usize = 512 << 10;
/// Of the last one, only the auxiliary rows are read: the indexes follow from the states.
const TABLES: [Table; 4] = [Table::Task, Table::State, Table::History, Table::IndexTerm];

/// One group at one position of its log. The store keeps overwritten rows as long as it exists.
#[derive(Clone)]
pub struct BackupView {
    rows: Arc<dyn ReadKv>,
    pub head: BackupHead,
}

impl BackupView {
    /// The part that begins at `from`: the ordinal of a table, and a key. Blocks.
    pub fn part(&self, from: &[u8]) -> Result<BackupPart, StoreError> {
        let mut part = BackupPart {
            head: self.head,
            from: from.to_vec(),
            next: None,
            rows: Vec::new(),
        };
        let (first_table, first_key) = from.split_first().unwrap_or((&0, &[]));
        let mut bytes = 0;
        for table in TABLES.into_iter().filter(|table| *table as u8 >= *first_table) {
            let (mut from, end) = range(self.head.groups, self.head.group, table);
            if table == Table::IndexTerm {
                from = key::auxiliary_start(self.head.group, AuxKind::ALL[0]).to_vec();
            }
            if table as u8 == *first_table {
                from = from.max(first_key.to_vec());
            }
            loop {
                let rows = self.rows.scan(table, &from, &end, SCAN_ROWS)?;
                let Some((last, _)) = rows.last() else { break };
                from = [last, &[0][..]].concat();
                for row in rows {
                    if bytes >= PART_BYTES {
                        part.next = Some([&[table as u8][..], &row.0].concat());
                        return Ok(part);
                    }
                    bytes += row.0.len() + row.1.len();
                    part.rows.push(self.row(table, row).ok_or_else(|| StoreError::Torn {
                        group: self.head.group,
                        what: format!("table {} contains a row with an unexpected layout", table.name()),
                    })?);
                }
            }
        }
        Ok(part)
    }

    /// All its parts, in order. Blocks.
    pub fn parts(self) -> impl Iterator<Item = Result<BackupPart, StoreError>> {
        let mut next = Some(Vec::new());
        std::iter::from_fn(move || Some(self.part(&next.take()?).inspect(|part| next.clone_from(&part.next))))
    }

    fn row(&self, table: Table, (key, value): Row) -> Option<BackupRow> {
        Some(match table {
            Table::State if self.head.group == GroupId::DIRECTORY => BackupRow::Directory(value),
            Table::State => BackupRow::State(key::parse_task(&key)?, value),
            Table::Task => BackupRow::Task(key::parse_task(&key)?, value),
            Table::IndexTerm => BackupRow::Auxiliary(key::parse_auxiliary(&key)?, value),
            _ => {
                let (task, number) = key.split_last_chunk()?;
                BackupRow::History(key::parse_task(task)?, u32::from_be_bytes(*number), value)
            }
        })
    }
}

impl GroupStore {
    /// The rows as they are now. The caller makes sure that they are at this position.
    pub fn backup_view(&self, log_index: u64, state: GroupState) -> BackupView {
        BackupView {
            rows: self.kv().view(),
            head: BackupHead {
                groups: self.groups(),
                group: self.group(),
                log_index,
                state,
            },
        }
    }

    /// Adds rows of a backup, and counts them in `meta`. Blocks.
    pub fn restore(&self, meta: &mut GroupMeta, rows: Vec<BackupRow>) -> Result<(), StoreError> {
        self.add_rows(meta, rows, false)
    }

    /// The same into the group as it was, so that its log can be replayed.
    pub fn restore_exactly(&self, meta: &mut GroupMeta, rows: Vec<BackupRow>) -> Result<(), StoreError> {
        self.add_rows(meta, rows, true)
    }

    /// Takes back the doubt that [`Self::restore`] puts on periods. Blocks.
    pub fn trust_ledgers(&self, meta: &mut GroupMeta) -> Result<(), StoreError> {
        let key = RestoredLedgers::key([], self.home());
        let trusted = self
            .auxiliary(&key)?
            .map(|_| BackupRow::Auxiliary(key, RestoredLedgers::default().encode().into()));
        self.restore_exactly(meta, Vec::from_iter(trusted))
    }

    fn add_rows(&self, meta: &mut GroupMeta, rows: Vec<BackupRow>, is_exact: bool) -> Result<(), StoreError> {
        let add_state = if is_exact {
            Batch::restore_exactly
        } else {
            Batch::restore
        };
        let unreadable = |error| StoreError::Record {
            group: self.group(),
            error,
        };
        let (mut batch, mut tasks, mut pages) = (Batch::new(self, meta.state), Vec::new(), Vec::new());
        for row in rows {
            match row {
                BackupRow::Task(key, bytes) => tasks.push((key, Some(bytes.into()))),
                BackupRow::History(key, number, bytes) => pages.push((key, number, Some(bytes.into()))),
                BackupRow::State(key, bytes) => {
                    add_state(&mut batch, key, stored::decode_state(&bytes).map_err(unreadable)?)?;
                }
                // These are of the old cluster.
                BackupRow::Auxiliary(key, _)
                    if !is_exact && matches!(key.kind, AuxKind::RestoredLedgers | AuxKind::Freeze) => {}
                BackupRow::Auxiliary(key, bytes) => batch.restore_row(key, bytes)?,
                BackupRow::Directory(bytes) => {
                    batch.restore_directory(stored::decode_directory(&bytes).map_err(unreadable)?);
                }
            }
        }
        let (state, mut changes) = batch.finish();
        (meta.state, changes.tasks, changes.pages) = (state, tasks, pages);
        self.commit(meta, &mut changes)
    }

    /// Edits a restored directory before its log begins, so that every replica gets the edit with the rows. Blocks.
    pub fn edit_restored(&self, meta: &mut GroupMeta, edit: Edit) -> Result<(), StoreError> {
        self.apply_restored(meta, &Op::Edit(edit))
    }

    /// The same for any operation.
    pub fn apply_restored(&self, meta: &mut GroupMeta, op: &Op<'_>) -> Result<(), StoreError> {
        let mut batch = Batch::new(self, meta.state);
        batch.apply(op)?;
        let (state, mut changes) = batch.finish();
        meta.state = state;
        self.commit(meta, &mut changes)
    }
}
