//! Keeps the stored list of finished runs and the hourly run counts within their retention limits: the leader of a
//! group finds the oldest rows, and proposes their removal.

use std::convert::Infallible;
use std::time::Duration;

use crate::raft::Group;
use crate::router::replica::{ReplicaParts, Replicas};
use crate::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunUsage, namespace_of, namespace_prefix};
use xcron_core::op::runs::{RemoveCounts, RemoveRuns, RunsOp};
use xcron_core::op::{Op, Reply};
use xcron_core::task::Verdict;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{GroupStore, StoreError, key};
use xcron_types::id::GroupCount;
use xcron_types::limits::{RUNS_KEPT_BYTES_MAX, RUNS_KEPT_MAX, RUNS_KEPT_MS, RUNS_REMOVED_AT_ONCE};

/// How often the pruning loop wakes, and so how soon a new leader first prunes its group. Frequent wake-ups are cheap,
/// because the loop scans rows only once per `PRUNE_INTERVAL`.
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
}

impl Replicas {
    /// Turns on the list of finished runs in each Raft group that this node leads, and keeps removing the runs that
    /// exceed the retention limits. The future never completes; drop it to stop.
    pub async fn keep_runs(self, failure: Failure) {
        let start = |group| -> LeaderLoop { Box::pin(upgrade_and_prune(self.clone(), group)) };
        supervise("pruning runs", self.groups(), &failure, &start).await;
    }
}

/// Maintains one group for as long as this node leads it. The loop has two duties:
///
/// - At every poll, it turns on the features that all members support, which matters after a rolling upgrade.
/// - Once per `PRUNE_INTERVAL`, it makes sure that finished runs are recorded, and removes those that exceed the
///   retention limits.
async fn upgrade_and_prune(Replicas(parts, ..): Replicas, group: LedGroup) -> Result<Infallible, StoreError> {
    let poll_interval = poll_interval(&parts);
    let mut next_pass = Duration::ZERO;

    loop {
        tokio::time::sleep(poll_interval).await;
        enable_supported_features(&parts, &group).await;
        if parts.clock.monotonic() < next_pass || !may_prune(&parts, &group) {
            continue;
        }

        // Turn on the list of runs explicitly with `RunsOp::Start`. Otherwise, runs that are skipped or cancelled
        // before the group's first attempt would not be listed.
        if !group.store().is_recording() && !group.commit(Op::Runs(RunsOp::Start)).await {
            continue;
        }

        let retention = RetentionLimits::per_group(parts.groups.count(), parts.clock.wall_ms());
        prune(&group, |_| retention).await?;

        next_pass = parts.clock.monotonic() + PRUNE_INTERVAL;
        // A group that awaits an upgrade keeps polling, and `next_pass` spaces out its pruning. Others can sleep.
        if !needs_frequent_upgrade_checks(&group) {
            tokio::time::sleep(PRUNE_INTERVAL).await;
        }
    }
}

fn poll_interval(parts: &ReplicaParts) -> Duration {
    // Poll faster under a test clock, so that a test need not wait a second before its first run.
    let has_test_clock = parts.clock.frozen().is_some();
    if has_test_clock {
        POLL_INTERVAL / 500
    } else {
        POLL_INTERVAL
    }
}

/// Switches the group to the newest behaviour that all of its members support, unless it has that already.
async fn enable_supported_features(parts: &ReplicaParts, group: &LedGroup) {
    if let Some(upgrade_op) = parts.hints.start_op(group)
        && group.may_act()
    {
        group.commit(upgrade_op).await;
    }
}

/// Whether this node may act as the group's leader, and all members run a release that has lists of runs.
fn may_prune(parts: &ReplicaParts, group: &Group) -> bool {
    group.may_act() && parts.hints.may_record(group)
}

/// Whether the group still behaves like release 0.3.0 or older. A newer group is checked once per pruning pass.
fn needs_frequent_upgrade_checks(group: &Group) -> bool {
    !group.store().has_started_ledgers()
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

/// Removes the oldest entries from each namespace's lists of runs in this group. `limits_of` gives a list's retention
/// limits.
pub(super) async fn prune(
    group: &impl PrunableGroup,
    limits_of: impl Fn(&ListUsage) -> RetentionLimits,
) -> Result<(), StoreError> {
    let first_page = Vec::new();
    let mut next = Some(first_page);
    while let Some(from) = next {
        let page = read_usage_page(group.store(), &from)?;
        next = page.next;

        for (key, usage) in page.namespaces {
            let namespace = namespace_of(&key);
            for ((_, verdict), list) in Verdict::ALL.into_iter().zip(usage.lists) {
                prune_list(group, &namespace, verdict, list, limits_of(&list)).await?;
            }

            // The hourly counts have only a limit of age, which does not depend on a list's size.
            let cutoff_hour = limits_of(&ListUsage::default()).since_ms / HOUR_MS;
            if has_hourly_counts_before(&usage, cutoff_hour) {
                prune_counts(group, namespace, cutoff_hour).await?;
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

fn has_hourly_counts_before(usage: &RunUsage, cutoff_hour: u64) -> bool {
    usage.hours > 0 && usage.first_hour < cutoff_hour
}

/// The sizes of the lists of runs, for up to `NAMESPACES_AT_ONCE` namespaces.
struct UsagePage {
    namespaces: Vec<(AuxKey, RunUsage)>,
    /// The position of the next page, if there is one.
    next: Option<Vec<u8>>,
}

fn read_usage_page(store: &GroupStore, from: &[u8]) -> Result<UsagePage, StoreError> {
    // The empty prefix selects all namespaces. The extra row is where the next page begins.
    let rows = store.rows_bounded::<RunUsage>(&[], from, NAMESPACES_AT_ONCE + 1)?;
    let mut namespaces = rows.found;
    let next = match namespaces.get(NAMESPACES_AT_ONCE) {
        Some((first_unread, _)) => Some(key::auxiliary_position(first_unread)),
        None => rows.stopped_at,
    };
    namespaces.truncate(NAMESPACES_AT_ONCE);
    Ok(UsagePage { namespaces, next })
}

fn read_list_usage(store: &GroupStore, namespace: &str, verdict: Verdict) -> Result<ListUsage, StoreError> {
    let usage: Option<RunUsage> = store.row(&RunUsage::key_of(namespace, store.home()))?;
    Ok(usage.unwrap_or_default().lists[verdict as usize])
}

/// Removes the oldest of a namespace's finished runs with one `verdict`, such as failed, until their list is within
/// `limits`. Each round removes up to one batch of runs, with one Raft proposal.
async fn prune_list(
    group: &impl PrunableGroup,
    namespace: &str,
    verdict: Verdict,
    mut list: ListUsage,
    limits: RetentionLimits,
) -> Result<(), StoreError> {
    let store = group.store();
    // Each search adapts this length of time to the density of the runs, and the next search starts from the result.
    let mut search_span_ms = 1;

    // Limit the rounds by the list's current size, so that a list that keeps growing cannot starve the others. Allow
    // several rounds per batch, because a search may return only part of one.
    let full_batches = list.runs.div_ceil(RUNS_REMOVED_AT_ONCE as u64);
    let rounds_max = (full_batches + 1) * ROUNDS_PER_BATCH_MAX;
    for _ in 0..rounds_max {
        let has_expired_runs = list.oldest_ms < limits.since_ms;
        let surplus = usize::try_from(limits.surplus(&list)).unwrap_or(usize::MAX);
        if list.runs == 0 || (!has_expired_runs && surplus == 0) {
            break;
        }

        // Expired runs go first. After them, only as many go as the limits of size demand.
        let (wanted, cutoff_ms) = if has_expired_runs {
            (RUNS_REMOVED_AT_ONCE, limits.since_ms)
        } else {
            (surplus.min(RUNS_REMOVED_AT_ONCE), u64::MAX)
        };
        // Wait for this namespace's turn, so that it cannot hold up the pruning of the others.
        let _turn = group.turn(namespace).await;
        let search = OldestRunSearch {
            store,
            prefix: RunRow::prefix(namespace, verdict),
            wanted,
        };
        let (keys, all_removed_before_ms) = search.find(list.oldest_ms, cutoff_ms, &mut search_span_ms).await?;

        let remove = RemoveRuns {
            namespace: namespace.to_owned(),
            verdict,
            // The operation does nothing if another removal has changed this counter meanwhile.
            removals: list.removals,
            keys,
            before_ms: all_removed_before_ms,
        };
        if !group.propose(RunsOp::RemoveRuns(Box::new(remove))).await {
            break;
        }

        list = read_list_usage(store, namespace, verdict)?;
    }
    Ok(())
}

/// Searches for the oldest runs of a list. Scans return the newest runs first, so the search looks for time ranges that
/// are small enough to read completely.
struct OldestRunSearch<'s> {
    store: &'s GroupStore,
    prefix: Vec<u8>,
    wanted: usize,
}

impl OldestRunSearch<'_> {
    /// Finds up to `wanted` of the oldest runs that ended in `since_ms..before_ms`. Returns their keys, and the time
    /// before which no other runs remain.
    ///
    /// The store can scan runs only from newest to oldest. So this looks for time ranges at the old end that are small
    /// enough to read completely. `span_ms` is the length of the next range to try, which doubles while the runs fit,
    /// and is halved when they do not.
    async fn find(
        &self,
        mut since_ms: u64,
        mut before_ms: u64,
        span_ms: &mut u64,
    ) -> Result<(Vec<AuxKey>, u64), StoreError> {
        let mut keys = Vec::new();
        while since_ms < before_ms && keys.len() < self.wanted {
            let still_wanted = self.wanted - keys.len();
            let end_ms = before_ms.min(since_ms.saturating_add(*span_ms));
            let mut in_range = self.between(since_ms, end_ms, still_wanted + 1).await?;

            if in_range.len() <= still_wanted {
                // The whole range fits. Go on after it, with a longer one.
                keys.append(&mut in_range);
                since_ms = end_ms;
                *span_ms = span_ms.saturating_mul(2);
            } else if end_ms - since_ms > 1 {
                // The range has too many runs. Try its older half.
                before_ms = end_ms;
                *span_ms = (end_ms - since_ms) / 2;
            } else {
                // These runs all ended in the same millisecond, so the range cannot be narrowed further.
                keys.extend(in_range.into_iter().take(still_wanted));
                *span_ms = 1;
            }

            // Stop once half of the `RUNS_REMOVED_AT_ONCE` keys that one log entry can remove are found. The other half
            // is not worth more scans.
            if self.wanted == RUNS_REMOVED_AT_ONCE && 2 * keys.len() >= self.wanted {
                break;
            }
        }
        Ok((keys, since_ms))
    }

    /// Returns the keys of up to `limit` runs that ended in `since_ms..end_ms`.
    async fn between(&self, since_ms: u64, end_ms: u64, limit: usize) -> Result<Vec<AuxKey>, StoreError> {
        let position = |at_ms| [&self.prefix[..], &RunRow::boundary(at_ms)].concat();
        // The newest runs sort first, so the scan goes from `end_ms` back to `since_ms`.
        let mut next = Some(position(end_ms));
        let end = position(since_ms);

        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(from) = next
        {
            let rows = self.store.rows_between::<RunRow>(&from, &end, limit - keys.len())?;
            keys.extend(rows.found.into_iter().map(|(key, _)| key));
            next = rows.stopped_at;
            tokio::task::yield_now().await;
        }
        Ok(keys)
    }
}

/// Removes a namespace's hourly run counts before `first_hour`. Rows that do not fit into one log entry are left for
/// the next pass.
async fn prune_counts(group: &impl PrunableGroup, namespace: String, first_hour: u64) -> Result<(), StoreError> {
    let prefix = namespace_prefix(&namespace);

    // Read one row more than can be removed, to learn the first hour that remains.
    let mut rows = Vec::new();
    let mut next = Some(Vec::new());
    while rows.len() <= RUNS_REMOVED_AT_ONCE
        && let Some(from) = next
    {
        let limit = RUNS_REMOVED_AT_ONCE + 1 - rows.len();
        let scanned = group.store().rows_bounded::<HourCounts>(&prefix, &from, limit)?;
        rows.extend(scanned.found.into_iter().map(|(key, row)| (key, row.hour)));
        next = scanned.stopped_at;
        tokio::task::yield_now().await;
    }

    let expired_count = rows.partition_point(|(_, hour)| *hour < first_hour);
    let kept = rows.split_off(expired_count.min(RUNS_REMOVED_AT_ONCE));
    let remove = RemoveCounts {
        namespace,
        keys: rows.into_iter().map(|(key, _)| key).collect(),
        first_hour: kept.first().map_or(first_hour, |(_, hour)| *hour),
    };
    group.propose(RunsOp::RemoveCounts(Box::new(remove))).await;
    Ok(())
}
