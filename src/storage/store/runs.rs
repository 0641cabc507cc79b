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

/// Newly computed usage counters of one kind, and the stored ones that they replace.
struct Recount<Usage> {
    by_namespace: BTreeMap<String, Usage>,
    old_counter_keys: Vec<AuxKey>,
}

impl GroupStore {
    /// Recomputes each namespace's usage counters for runs and output, and replaces all old counters in one commit.
    /// Does blocking I/O.
    ///
    /// Restoring a backup can move runs to another Raft group, but their counters do not move with them.
    pub fn recount_runs(&self, meta: &mut GroupMeta) -> Result<(), StoreError> {
        let runs = self.measure_run_usage()?;
        let output = self.measure_output_usage()?;
        let mut all_old_counter_keys = runs.old_counter_keys;
        all_old_counter_keys.extend(output.old_counter_keys);

        // Delete the old counters of both kinds, and write the new ones for runs.
        let mut batch = Batch::new(self, meta.state);
        batch.restore_usage(all_old_counter_keys, runs.by_namespace)?;

        // The batch has no special method for the output counters, so write them as plain rows.
        for (namespace, usage) in output.by_namespace {
            // A namespace's counter belongs to no task, so it is stored under `home`, the key for group-wide rows.
            let row_key = OutputUsage::row(&namespace, self.home());
            batch.restore_row(row_key, usage.encode().into())?;
        }

        let (state, mut changes) = batch.finish();
        meta.state = state;
        self.commit(meta, &mut changes)
    }

    /// Recomputes each namespace's usage counters from its stored runs and its counts of outcomes per hour. Also
    /// returns the keys of the old counters, for the caller to delete.
    fn measure_run_usage(&self) -> Result<Recount<RunUsage>, StoreError> {
        let mut by_namespace = BTreeMap::<String, RunUsage>::new();
        self.for_each_row_of_type::<RunRow>(|key, run| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            usage.add_run(&key, &run);
        })?;
        self.for_each_row_of_type::<HourCounts>(|key, counts| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            // Usage tracks only how many hourly rows exist, and which is the oldest.
            usage.add_hour(counts.hour);
        })?;

        // Only the old counters know up to which time runs have been pruned, so carry those times over.
        let mut old_counter_keys = Vec::new();
        self.for_each_row_of_type::<RunUsage>(|key, old_usage| {
            let usage = by_namespace.entry(namespace_of(&key)).or_default();
            copy_pruning_times(&old_usage, usage);
            old_counter_keys.push(key);
        })?;
        Ok(Recount {
            by_namespace,
            old_counter_keys,
        })
    }

    /// Adds up the bytes of each namespace's stored output.
    fn measure_output_usage(&self) -> Result<Recount<OutputUsage>, StoreError> {
        let mut by_namespace = BTreeMap::<String, OutputUsage>::new();
        self.for_each_row_of_type::<KeptOutput>(|key, output| {
            let OutputUsage(total_bytes) = by_namespace.entry(namespace_of(&key)).or_default();
            *total_bytes += output.bytes;
        })?;

        let mut old_counter_keys = Vec::new();
        self.for_each_row_of_type::<OutputUsage>(|key, _| old_counter_keys.push(key))?;
        Ok(Recount {
            by_namespace,
            old_counter_keys,
        })
    }

    /// Calls `visit` with every auxiliary row of type `R`, reading one page at a time. Auxiliary rows hold the data
    /// that is stored outside the tasks, such as listed runs.
    fn for_each_row_of_type<R: AuxRow>(&self, mut visit: impl FnMut(AuxKey, R)) -> Result<(), StoreError> {
        let any_prefix = &[];
        // Where the next page starts, or `None` after the last page. The empty position sorts before every row.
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

/// Copies up to which time each list of runs has been pruned from `old_usage` to `new_usage`. That time cannot be
/// recomputed from the remaining runs.
fn copy_pruning_times(old_usage: &RunUsage, new_usage: &mut RunUsage) {
    for (new_list, old_list) in new_usage.lists.iter_mut().zip(&old_usage.lists) {
        new_list.truncated_ms = new_list.truncated_ms.max(old_list.truncated_ms);
    }
}
