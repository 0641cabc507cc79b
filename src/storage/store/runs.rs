//! Recounts the stored runs of a Raft group after a restore. If the restored cluster has a different number of groups,
//! each run moves to another group with its task, but the groups' per-namespace usage counters do not move with it.

use std::collections::BTreeMap;

use crate::store::commits::GroupMeta;
use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key;
use crate::store::snapshot::SCAN_ROWS;
use xcron_core::apply::{Batch, View};
use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::features::runs::output::{KeptOutput, OutputUsage};
use xcron_core::features::runs::{HourCounts, RunRow, RunUsage, namespace_of};

impl GroupStore {
    /// Recomputes each namespace's usage counters for runs and output from the restored rows. Does blocking I/O.
    pub fn recount_runs(&self, meta: &mut GroupMeta) -> Result<(), StoreError> {
        let (mut old, mut new) = (Vec::new(), BTreeMap::<String, RunUsage>::new());
        self.for_each_row(|key, row: RunRow| new.entry(namespace_of(&key)).or_default().add_run(&key, &row))?;
        self.for_each_row(|key, row: HourCounts| new.entry(namespace_of(&key)).or_default().add_hour(row.hour))?;
        self.for_each_row(|key, row: RunUsage| {
            let usage = new.entry(namespace_of(&key)).or_default();
            for (list, before) in usage.lists.iter_mut().zip(row.lists) {
                list.truncated_ms = list.truncated_ms.max(before.truncated_ms);
            }
            old.push(key);
        })?;
        let mut output = BTreeMap::<String, OutputUsage>::new();
        self.for_each_row(|key, row: KeptOutput| output.entry(namespace_of(&key)).or_default().0 += row.bytes)?;
        self.for_each_row(|key, _: OutputUsage| old.push(key))?;
        let mut batch = Batch::new(self, meta.state);
        batch.restore_usage(old, new)?;
        for (namespace, usage) in output {
            batch.restore_row(OutputUsage::row(&namespace, self.home()), usage.encode().into())?;
        }
        let (state, mut changes) = batch.finish();
        meta.state = state;
        self.commit(meta, &mut changes)
    }

    fn for_each_row<R: AuxRow>(&self, mut take: impl FnMut(AuxKey, R)) -> Result<(), StoreError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let mut rows = self.rows_bounded::<R>(&[], &from, SCAN_ROWS + 1)?;
            let unread = rows.found.split_off(rows.found.len().min(SCAN_ROWS));
            next = (unread.first().map(|(key, _)| key::auxiliary_position(key))).or(rows.stopped_at);
            rows.found.into_iter().for_each(|(key, row)| take(key, row));
        }
        Ok(())
    }
}
