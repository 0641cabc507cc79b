//! Keeps the stored list of finished runs and the hourly run counts within their retention limits: the leader of a
//! group finds the oldest rows, and proposes their removal.

use std::convert::Infallible;
use std::time::Duration;

use crate::raft::Group;
use crate::router::replica::Replicas;
use crate::router::runs::read::lists_by_verdict;
use crate::router::scan;
use crate::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunUsage, namespace_of, namespace_prefix};
use xcron_core::op::runs::{RemoveCounts, RemoveRuns, RunsOp};
use xcron_core::op::{Op, Reply};
use xcron_core::task::Verdict;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::GroupCount;
use xcron_types::limits::{RUNS_KEPT_BYTES_MAX, RUNS_KEPT_MAX, RUNS_KEPT_MS, RUNS_REMOVED_AT_ONCE};

/// How soon a new leader first prunes its group, and how often a leader without a lease checks for one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two pruning passes over a group.
const PRUNE_INTERVAL: Duration = Duration::from_mins(1);
/// Timeout for a pruning proposal, so that a group that has lost its majority cannot block the pruning of other groups.
const PROPOSAL_DEADLINE: Duration = Duration::from_secs(5);
/// Number of namespaces whose usage rows are read in one scan.
const NAMESPACES_AT_ONCE: usize = 256;
/// Rounds of pruning allowed for each `RUNS_REMOVED_AT_ONCE` runs of a list. A round may remove less than a full batch.
const ROUNDS_PER_BATCH_MAX: u64 = 4;

/// The operations that pruning needs from a group that this node leads.
pub(super) trait PrunableGroup {
    fn store(&self) -> &GroupStore;
    /// Proposes `op`, and returns whether it was applied and took effect.
    fn propose(&self, op: RunsOp) -> impl Future<Output = bool> + Send;

    fn turn(&self, _namespace: &str) -> impl Future<Output = impl Send> + Send {
        async {}
    }
}

impl PrunableGroup for LedGroup {
    fn store(&self) -> &GroupStore {
        Group::store(self)
    }

    async fn propose(&self, op: RunsOp) -> bool {
        PrunableGroup::propose(&**self, op).await
    }

    async fn turn(&self, namespace: &str) -> impl Send {
        Self::turn(self, namespace).await
    }
}

impl PrunableGroup for Group {
    fn store(&self) -> &GroupStore {
        Self::store(self)
    }

    async fn propose(&self, op: RunsOp) -> bool {
        let reply = tokio::time::timeout(PROPOSAL_DEADLINE, self.propose_waiting(&Op::Runs(op))).await;
        matches!(reply, Ok(Ok(Reply::Done)))
    }
}

/// The retention limits for one list of runs. A group has one list per namespace and verdict.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionLimits {
    pub(super) runs: u64,
    pub(super) bytes: u64,
    /// Runs that ended before this time are removed. In milliseconds since the Unix epoch.
    pub(super) since_ms: u64,
}

impl RetentionLimits {
    pub(super) fn per_group(groups: GroupCount, now_ms: u64) -> Self {
        Self {
            runs: RUNS_KEPT_MAX / u64::from(groups.get()),
            bytes: RUNS_KEPT_BYTES_MAX / u64::from(groups.get()),
            // Round the cutoff down to the hour, so that a steady trickle of runs needs only one log entry an hour for
            // pruning.
            since_ms: now_ms.saturating_sub(RUNS_KEPT_MS) / HOUR_MS * HOUR_MS,
        }
    }

    /// Estimates how many runs must be removed to meet the count and byte limits, assuming that all runs have the same
    /// size.
    fn surplus(self, list: &ListUsage) -> u64 {
        let average = list.bytes / list.runs.max(1);
        let by_bytes = list.bytes.saturating_sub(self.bytes).div_ceil(average.max(1));
        by_bytes.max(list.runs.saturating_sub(self.runs))
    }

    /// Returns the next batch of runs to remove from `list`, or `None` if the list is within these limits. Expired runs
    /// go first. After them, only as many runs go as the limits on count and bytes demand.
    fn next_batch(self, list: &ListUsage) -> Option<RemovalBatch> {
        if list.runs == 0 {
            return None;
        }

        let has_expired_runs = list.oldest_ms < self.since_ms;
        if has_expired_runs {
            return Some(RemovalBatch {
                runs_max: RUNS_REMOVED_AT_ONCE,
                ended_before_ms: self.since_ms,
            });
        }

        let surplus = usize::try_from(self.surplus(list)).unwrap_or(usize::MAX);
        if surplus == 0 {
            return None;
        }
        Some(RemovalBatch {
            runs_max: surplus.min(RUNS_REMOVED_AT_ONCE),
            // Take the oldest runs, however recently they have ended.
            ended_before_ms: u64::MAX,
        })
    }
}

/// A batch to remove from a list: up to `runs_max` of the oldest runs that ended before `ended_before_ms`.
#[derive(Clone, Copy)]
struct RemovalBatch {
    runs_max: usize,
    ended_before_ms: u64,
}

impl RemovalBatch {
    /// Whether `found` runs are enough for this batch. For a batch of the maximum size, half is enough, because the
    /// rest is not worth more scans.
    fn is_satisfied_by(self, found: usize) -> bool {
        let has_maximum_size = self.runs_max == RUNS_REMOVED_AT_ONCE;
        found >= self.runs_max || (has_maximum_size && 2 * found >= self.runs_max)
    }
}

impl Replicas {
    /// Turns on the list of finished runs in each Raft group that this node leads, and keeps removing the runs that
    /// exceed the retention limits. The future never completes; drop it to stop.
    pub async fn keep_runs(self, failure: Failure) {
        let start = |group| -> LeaderLoop { Box::pin(keep_pruning(self.clone(), group)) };
        supervise("pruning runs", self.groups(), &failure, &start).await;
    }
}

/// Removes the finished runs that exceed the retention limits, for as long as this node leads the group.
async fn keep_pruning(Replicas(parts, ..): Replicas, group: LedGroup) -> Result<Infallible, StoreError> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !group.may_act() {
            continue;
        }

        // Every list of runs gets the same limits, whatever its size.
        let retention = RetentionLimits::per_group(parts.groups.count(), parts.clock.last_trusted_ms());
        prune(&group, |_| retention).await?;
        tokio::time::sleep(PRUNE_INTERVAL).await;
    }
}

/// Removes the older half of each of the group's lists of runs, to free space on a full disk. Stops early if this node
/// loses the leadership.
pub async fn halve_runs(group: &Group) -> Result<(), StoreError> {
    let half = |list: &ListUsage| RetentionLimits {
        runs: list.runs.div_ceil(2),
        bytes: u64::MAX,
        since_ms: 0,
    };
    prune(group, half).await
}

/// Removes the oldest finished runs and hourly counts of every namespace in the group. `limits_of` returns the
/// retention limits for a list of runs, given its current size.
pub(super) async fn prune(
    group: &impl PrunableGroup,
    limits_of: impl Fn(&ListUsage) -> RetentionLimits,
) -> Result<(), StoreError> {
    let mut cursor = Some(scan::START);
    while let Some(from) = cursor {
        // Each namespace has one usage row, with the sizes of its lists of runs.
        let page = scan::rows_from::<RunUsage>(group.store(), &from, NAMESPACES_AT_ONCE)?;
        cursor = page.next;

        for (row_key, usage) in page.rows {
            prune_namespace(group, namespace_of(&row_key), &usage, &limits_of).await?;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Removes one namespace's oldest finished runs and hourly counts. `usage` has the current sizes of its lists of runs,
/// and `limits_of` returns the retention limits for such a list.
async fn prune_namespace(
    group: &impl PrunableGroup,
    namespace: String,
    usage: &RunUsage,
    limits_of: &impl Fn(&ListUsage) -> RetentionLimits,
) -> Result<(), StoreError> {
    for (verdict, list) in lists_by_verdict(usage) {
        prune_list(group, &namespace, verdict, list, limits_of(&list)).await?;
    }

    // Hourly counts are kept as far back as runs. That cutoff time does not depend on a list's size, so ask for the
    // limits of an arbitrary list.
    let any_list = ListUsage::default();
    let keep_since_ms = limits_of(&any_list).since_ms;
    let cutoff_hour = keep_since_ms / HOUR_MS;
    if has_hourly_counts_before(usage, cutoff_hour) {
        prune_counts(group, namespace, cutoff_hour).await?;
    }
    Ok(())
}

fn has_hourly_counts_before(usage: &RunUsage, cutoff_hour: u64) -> bool {
    usage.hours > 0 && usage.first_hour < cutoff_hour
}

fn read_list_usage(store: &GroupStore, namespace: &str, verdict: Verdict) -> Result<ListUsage, StoreError> {
    let usage: Option<RunUsage> = store.row(&RunUsage::key_of(namespace, store.home()))?;
    Ok(usage.unwrap_or_default().lists[verdict as usize])
}

/// Returns how many rounds of pruning a list gets in one pass. The limit keeps a list that grows as fast as it is
/// pruned from starving the others.
fn rounds_max(list: &ListUsage) -> u64 {
    let batches = list.runs.div_ceil(RUNS_REMOVED_AT_ONCE as u64);
    (batches + 1) * ROUNDS_PER_BATCH_MAX
}

/// Removes the oldest of a namespace's finished runs with one `verdict`, such as failed, until their list is within
/// `limits`. Each round removes up to one batch of runs, with one Raft proposal.
///
/// If a proposal fails or the rounds run out, the remaining runs are left for the next pruning.
async fn prune_list(
    group: &impl PrunableGroup,
    namespace: &str,
    verdict: Verdict,
    mut list: ListUsage,
    limits: RetentionLimits,
) -> Result<(), StoreError> {
    let store = group.store();
    let mut search = OldestRunSearch::new(store, namespace, verdict);

    for _ in 0..rounds_max(&list) {
        let Some(batch) = limits.next_batch(&list) else {
            break;
        };

        // Namespaces take turns, so that this one cannot hold up the pruning of the others.
        let _turn = group.turn(namespace).await;
        let oldest_runs = search.find(batch, list.oldest_ms).await?;
        let is_removed = group.propose(removal_op(namespace, verdict, &list, oldest_runs)).await;
        if !is_removed {
            break;
        }

        list = read_list_usage(store, namespace, verdict)?;
    }
    Ok(())
}

/// Builds the operation that removes `runs` from a namespace's list of the runs with this `verdict`.
fn removal_op(namespace: &str, verdict: Verdict, list: &ListUsage, runs: OldestRuns) -> RunsOp {
    RunsOp::RemoveRuns(Box::new(RemoveRuns {
        namespace: namespace.to_owned(),
        verdict,
        // This counts the removals from the list so far. The operation does nothing if another one has come between.
        removals: list.removals,
        keys: runs.keys,
        before_ms: runs.complete_before_ms,
    }))
}

struct OldestRuns {
    keys: Vec<AuxKey>,
    /// Every run that ended before this time is in `keys`.
    complete_before_ms: u64,
}

/// Searches for the oldest runs of a list. Scans return the newest runs first, so the search looks for time ranges that
/// are small enough to read completely.
struct OldestRunSearch<'s> {
    store: &'s GroupStore,
    namespace: &'s str,
    verdict: Verdict,
    /// The length of the next time range to read. It adapts to how close together the runs are, and carries over from
    /// one batch to the next.
    span_ms: u64,
}

impl<'s> OldestRunSearch<'s> {
    fn new(store: &'s GroupStore, namespace: &'s str, verdict: Verdict) -> Self {
        Self {
            store,
            namespace,
            verdict,
            span_ms: 1,
        }
    }

    /// Finds the list's oldest runs, to fill one `batch` for removal. No run of the list has ended before `oldest_ms`.
    ///
    /// The store scans runs only from newest to oldest, so a scan that is cut short misses the oldest ones. This
    /// therefore reads short time ranges completely, one after the other.
    ///
    /// `self.span_ms` is the length of the next range. It doubles after a complete read, and is halved if a range has
    /// too many runs. It carries over to the next batch as a first guess.
    async fn find(&mut self, batch: RemovalBatch, oldest_ms: u64) -> Result<OldestRuns, StoreError> {
        let list_prefix = RunRow::prefix(self.namespace, self.verdict);
        let mut keys = Vec::new();
        let mut unread = oldest_ms..batch.ended_before_ms;

        // A batch takes at most `runs_max` runs. If that is the largest size allowed, half as many are enough, which
        // saves scans.
        while !unread.is_empty() && !batch.is_satisfied_by(keys.len()) {
            let still_wanted = batch.runs_max - keys.len();
            let range_end_ms = unread.end.min(unread.start.saturating_add(self.span_ms));
            let range_length_ms = range_end_ms - unread.start;
            // Read one run more than wanted, to learn whether the range has too many.
            let mut found = self
                .keys_between(&list_prefix, unread.start, range_end_ms, still_wanted + 1)
                .await?;

            if found.len() <= still_wanted {
                // The range was read completely. Continue after it, with a longer one.
                keys.append(&mut found);
                unread.start = range_end_ms;
                self.span_ms = self.span_ms.saturating_mul(2);
            } else if range_length_ms > 1 {
                // The range has more runs than wanted, so no later run matters. Try its older half.
                unread.end = range_end_ms;
                self.span_ms = range_length_ms / 2;
            } else {
                // These runs all ended in the same millisecond, so any of them can fill up the batch.
                keys.extend(found.into_iter().take(still_wanted));
                self.span_ms = 1;
                break;
            }
        }

        Ok(OldestRuns {
            keys,
            complete_before_ms: unread.start,
        })
    }

    /// Returns the keys of up to `limit` runs that ended in `since_ms..end_ms`, from the list with this key prefix.
    async fn keys_between(
        &self,
        list_prefix: &[u8],
        since_ms: u64,
        end_ms: u64,
        limit: usize,
    ) -> Result<Vec<AuxKey>, StoreError> {
        let position = |at_ms| [list_prefix, &RunRow::boundary(at_ms)[..]].concat();
        // The newest runs sort first, so the scan goes from `end_ms` back to `since_ms`.
        let mut next = Some(position(end_ms));
        let end = position(since_ms);

        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(from) = next
        {
            let rows = self.store.rows_between::<RunRow>(&from, &end, limit - keys.len())?;
            keys.extend(rows.found.into_iter().map(|(key, _)| key));
            // A scan stops early if it meets many deleted rows.
            next = rows.stopped_at;
            tokio::task::yield_now().await;
        }
        Ok(keys)
    }
}

/// Removes a namespace's hourly run counts before `cutoff_hour`. Rows that do not fit into one log entry are left for
/// the next pass.
async fn prune_counts(group: &impl PrunableGroup, namespace: String, cutoff_hour: u64) -> Result<(), StoreError> {
    // Read one row more than can be removed, to learn the first hour that remains.
    let mut oldest = oldest_hours(group.store(), &namespace, RUNS_REMOVED_AT_ONCE + 1).await?;

    let expired_count = oldest.partition_point(|(_, hour)| *hour < cutoff_hour);
    let removed_count = expired_count.min(RUNS_REMOVED_AT_ONCE);
    // If no row remains, `cutoff_hour` will do, because the stored `first_hour` is only a lower bound.
    let first_remaining_hour = oldest.get(removed_count).map_or(cutoff_hour, |(_, hour)| *hour);
    oldest.truncate(removed_count);

    let remove = RemoveCounts {
        namespace,
        keys: oldest.into_iter().map(|(key, _)| key).collect(),
        first_hour: first_remaining_hour,
    };
    // If the proposal fails, the next pass finds the same rows again.
    group.propose(RunsOp::RemoveCounts(Box::new(remove))).await;
    Ok(())
}

/// Returns the key and the hour of a namespace's `limit` oldest rows of hourly run counts.
async fn oldest_hours(store: &GroupStore, namespace: &str, limit: usize) -> Result<Vec<(AuxKey, u64)>, StoreError> {
    let prefix = namespace_prefix(namespace);
    let mut hours = Vec::new();
    let mut cursor = Some(scan::START);

    while hours.len() < limit
        && let Some(from) = cursor
    {
        let scanned = store.rows_bounded::<HourCounts>(&prefix, &from, limit - hours.len())?;
        hours.extend(scanned.found.into_iter().map(|(key, row)| (key, row.hour)));
        // One scan is enough, unless it has stopped early because it met many deleted rows.
        cursor = scanned.stopped_at;
        tokio::task::yield_now().await;
    }
    Ok(hours)
}
