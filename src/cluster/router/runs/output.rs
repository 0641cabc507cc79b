//! Keeps each namespace's responses and job output within its quota: the leader of a group proposes to drop the oldest.
//! The causes of open failures are spared, up to half of the quota.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use crate::router::alerts::alert_rows;
use crate::router::replica::Replicas;
use crate::router::scan;
use crate::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::namespace_of;
use xcron_core::features::runs::output::{KeptOutput, OutputUsage};
use xcron_core::op::Op;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::task::AttemptKey;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{GroupStore, StoreError, key};
use xcron_types::id::TaskKey;
use xcron_types::limits::RUNS_REMOVED_AT_ONCE;

/// Minimum bytes of output that a namespace may keep in one group, so that the newest output always fits.
const SHARE_MIN: u64 = 64 << 10;
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of scans for one namespace in one pruning round. The rest waits for the next round, so that other
/// namespaces are not starved.
const SCANS_MAX: usize = 256;
/// Maximum number of open failures whose output a group spares for one namespace. Each round reads their tasks again.
const SPARED_MAX: usize = 256;

impl Replicas {
    /// Drops the oldest responses and job output of each namespace that has more than `bytes_max`. The future never
    /// completes; drop it to stop.
    pub async fn keep_output(self, bytes_max: u64, failure: Failure) {
        let share = SHARE_MIN.max(bytes_max / u64::from(self.groups().count().get()));
        let start = |group| -> LeaderLoop { Box::pin(keep(group, share)) };
        supervise("pruning output", self.groups(), &failure, &start).await;
    }
}

async fn keep(group: LedGroup, share: u64) -> Result<Infallible, StoreError> {
    let mut seen = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let position = group.applied_index();
        if seen.replace(position) != Some(position) {
            prune(&group, share).await?;
        }
    }
}

/// Drops the oldest output of each namespace that has more than `bytes_max` of it in the group.
async fn prune(group: &LedGroup, bytes_max: u64) -> Result<(), StoreError> {
    let all_namespaces = &[];
    let usage_by_namespace = alert_rows::<OutputUsage>(group.store(), all_namespaces).await?;

    for (usage_key, OutputUsage(bytes)) in usage_by_namespace {
        let eviction = Eviction::new(bytes, bytes_max);
        match prune_namespace(group, &usage_key, eviction).await? {
            PruneOutcome::Finished => {}
            // This node may no longer lead the group. If it does, a later pass tries again.
            PruneOutcome::CommitFailed => break,
        }
    }
    Ok(())
}

enum PruneOutcome {
    Finished,
    CommitFailed,
}

/// Identifies a stored output by its task and the attempt that has produced it.
type OutputId = (TaskKey, AttemptKey);
type OutputRow = (AuxKey, KeptOutput);

/// Scans one namespace's stored responses and job output, oldest first, and drops what `eviction` chooses until enough
/// bytes are freed. `usage_key` is the key of the row that has the namespace's total size.
///
/// Also returns `Finished` after `SCANS_MAX` pages, so that other namespaces are not starved.
async fn prune_namespace(
    group: &LedGroup,
    usage_key: &AuxKey,
    mut eviction: Eviction,
) -> Result<PruneOutcome, StoreError> {
    let store = group.store();
    let mut output_scan = OutputScan::of_namespace(usage_key);

    for _ in 0..SCANS_MAX {
        if eviction.has_freed_enough() {
            break;
        }
        let Some(rows) = output_scan.next_page(store)? else {
            break;
        };

        let outputs_to_drop = eviction.choose(store, rows)?;
        if !outputs_to_drop.is_empty() {
            let is_committed = group.commit(drop_op(usage_key, outputs_to_drop)).await;
            if !is_committed {
                return Ok(PruneOutcome::CommitFailed);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(PruneOutcome::Finished)
}

/// Reads one namespace's stored outputs page by page, oldest first.
struct OutputScan<'a> {
    namespace_prefix: &'a [u8],
    /// Where the next page begins. `None` at the end.
    cursor: Option<Vec<u8>>,
}

impl<'a> OutputScan<'a> {
    /// `usage_key` is the key of the row that has the namespace's total.
    fn of_namespace(usage_key: &'a AuxKey) -> Self {
        Self {
            // The keys of a namespace's output rows all begin with the sort key of its usage row.
            namespace_prefix: &usage_key.order,
            cursor: Some(scan::START),
        }
    }

    /// Reads the next page, or returns `None` once a page has found that no rows are left.
    ///
    /// A page begins with the last row of the previous one, unless that row has been deleted meanwhile.
    fn next_page(&mut self, store: &GroupStore) -> Result<Option<Vec<OutputRow>>, StoreError> {
        let Some(from) = self.cursor.take() else {
            return Ok(None);
        };
        let scanned = store.rows_bounded::<KeptOutput>(self.namespace_prefix, &from, RUNS_REMOVED_AT_ONCE)?;

        // A scan stops early if it meets many deleted rows. The next one then continues from there.
        let last_row = scanned.found.last();
        self.cursor = scanned
            .stopped_at
            .or_else(|| last_row.map(|(row_key, _)| key::auxiliary_position(row_key)));
        Ok(Some(scanned.found))
    }
}

/// The operation that drops the output of `attempts`.
fn drop_op(usage_key: &AuxKey, attempts: Vec<OutputId>) -> Op<'static> {
    let namespace = namespace_of(usage_key);
    Op::Tracking(Box::new(TrackingOp::DropOutput { namespace, attempts }))
}

/// Chooses which of a namespace's outputs to drop, during one round of pruning.
struct Eviction {
    bytes_to_free: u64,
    spared: SparedOutputs,
    spared_bytes_max: u64,
}

impl Eviction {
    /// Plans to reduce `used_bytes` to `bytes_max`. Spared output may take up half of that limit.
    fn new(used_bytes: u64, bytes_max: u64) -> Self {
        Self {
            bytes_to_free: used_bytes.saturating_sub(bytes_max),
            spared: SparedOutputs::default(),
            spared_bytes_max: bytes_max / 2,
        }
    }

    fn has_freed_enough(&self) -> bool {
        self.bytes_to_free == 0
    }

    /// Goes through `rows` until enough bytes are freed, and returns the outputs that must be dropped.
    fn choose(&mut self, store: &GroupStore, rows: Vec<OutputRow>) -> Result<Vec<OutputId>, StoreError> {
        let mut outputs_to_drop = Vec::new();
        for (row_key, output) in rows {
            if self.has_freed_enough() {
                break;
            }

            for (dropped_key, dropped) in self.spare_or_drop(store, row_key, output)? {
                outputs_to_drop.push((task_of(&dropped_key), dropped.attempt));
                self.bytes_to_free = self.bytes_to_free.saturating_sub(dropped.bytes);
            }
        }
        Ok(outputs_to_drop)
    }

    /// Decides whether to drop one attempt's stored `output`. Returns the outputs to drop, usually just this one.
    ///
    /// The output of a failed run that still needs attention is spared instead. The room for spared outputs is limited,
    /// so older ones may have to be dropped in its place.
    fn spare_or_drop(
        &mut self,
        store: &GroupStore,
        row_key: AuxKey,
        output: KeptOutput,
    ) -> Result<Vec<OutputRow>, StoreError> {
        // The caller reads rows in pages, and starts each page at the last row of the previous one. If that row was
        // spared, it still exists and arrives here a second time.
        let is_already_spared = self.spared.is_newest(&row_key);
        if is_already_spared {
            return Ok(Vec::new());
        }

        if explains_open_failure(store, task_of(&row_key), output.attempt)? {
            let displaced = self.spared.add_and_make_room(row_key, output, self.spared_bytes_max);
            Ok(displaced)
        } else {
            Ok(vec![(row_key, output)])
        }
    }
}

/// Returns the task that a row of output belongs to.
fn task_of(row_key: &AuxKey) -> TaskKey {
    row_key.home
}

/// Whether the attempt's output shows why a run failed, and that run still needs attention.
fn explains_open_failure(store: &GroupStore, task: TaskKey, attempt: AttemptKey) -> Result<bool, StoreError> {
    let state = store.state(task)?;
    Ok(state.is_some_and(|state| state.explains_open_failure(attempt)))
}

/// The outputs that one round of pruning has passed over, because they explain a namespace's open failures.
#[derive(Default)]
struct SparedOutputs {
    rows: VecDeque<(AuxKey, KeptOutput)>,
    bytes: u64,
}

impl SparedOutputs {
    /// Whether this row is the one that was spared last.
    fn is_newest(&self, row_key: &AuxKey) -> bool {
        self.rows.back().is_some_and(|(last, _)| last == row_key)
    }

    /// Spares one more output. Returns the oldest outputs, if they must make room for it.
    fn add_and_make_room(&mut self, row: AuxKey, kept: KeptOutput, bytes_max: u64) -> Vec<OutputRow> {
        self.rows.push_back((row, kept));
        self.bytes += kept.bytes;

        let mut displaced = Vec::new();
        while (self.bytes > bytes_max || self.rows.len() > SPARED_MAX)
            && let Some((row, kept)) = self.rows.pop_front()
        {
            self.bytes -= kept.bytes;
            displaced.push((row, kept));
        }
        displaced
    }
}
