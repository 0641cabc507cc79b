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
        let mut old_counters = Vec::new();
        let run_usage = self.measure_run_usage(&mut old_counters)?;
        let output_usage = self.measure_output_usage(&mut old_counters)?;

        // Replace all counters in one commit.
        let mut batch = Batch::new(self, meta.state);
        batch.restore_usage(old_counters, run_usage)?;
        for (namespace, usage) in output_usage {
            // A row about the whole group is stored under the group's own key, its `home`.
            let row_key = OutputUsage::row(&namespace, self.home());
            batch.restore_row(row_key, usage.encode().into())?;
        }

        let (state, mut changes) = batch.finish();
        meta.state = state;
        self.commit(meta, &mut changes)
    }

    /// Adds up each namespace's stored runs and hourly counts. Appends the keys of the counter rows that the result
    /// replaces to `old_counters`.
    fn measure_run_usage(&self, old_counters: &mut Vec<AuxKey>) -> Result<BTreeMap<String, RunUsage>, StoreError> {
        let mut by_namespace = BTreeMap::<String, RunUsage>::new();
        self.for_each_row(|key, run: RunRow| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            usage.add_run(&key, &run);
        })?;
        self.for_each_row(|key, counts: HourCounts| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            usage.add_hour(counts.hour);
        })?;

        // The remaining rows do not show up to which time a list of runs was pruned. Copy that from the old counters.
        self.for_each_row(|key, old_usage: RunUsage| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            for (list, old_list) in usage.lists.iter_mut().zip(old_usage.lists) {
                list.truncated_ms = list.truncated_ms.max(old_list.truncated_ms);
            }
            old_counters.push(key);
        })?;
        Ok(by_namespace)
    }

    /// Adds up the bytes of each namespace's stored output. Appends the keys of the counter rows that the result
    /// replaces to `old_counters`.
    fn measure_output_usage(
        &self,
        old_counters: &mut Vec<AuxKey>,
    ) -> Result<BTreeMap<String, OutputUsage>, StoreError> {
        let mut by_namespace = BTreeMap::<String, OutputUsage>::new();
        self.for_each_row(|key, output: KeptOutput| {
            let OutputUsage(total_bytes) = by_namespace.entry(namespace_of(&key)).or_default();
            *total_bytes += output.bytes;
        })?;

        self.for_each_row(|key, _: OutputUsage| old_counters.push(key))?;
        Ok(by_namespace)
    }

    /// Calls `visit` with every auxiliary row of type `R`, reading one page at a time.
    fn for_each_row<R: AuxRow>(&self, mut visit: impl FnMut(AuxKey, R)) -> Result<(), StoreError> {
        let any_prefix = &[];
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            // Read one extra row, whose position is where the next page starts.
            let page = self.rows_bounded::<R>(any_prefix, &from, SCAN_ROWS + 1)?;
            next = match page.found.get(SCAN_ROWS) {
                Some((key, _)) => Some(key::auxiliary_position(key)),
                // A short page is the last, unless the scan has stopped early after skipping many deleted rows.
                None => page.stopped_at,
            };

            for (key, row) in page.found.into_iter().take(SCAN_ROWS) {
                visit(key, row);
            }
        }
        Ok(())
    }
}
