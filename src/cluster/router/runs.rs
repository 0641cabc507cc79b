//! The API's access to the list of runs and to their counts, and the calls between nodes for it.
//!
//! `runs/requests.rs` asks the groups, `runs/read.rs` reads one of them, `runs/states.rs` looks up what has become of
//! their runs, and `runs/prune.rs` keeps their rows within bounds.

pub(super) mod requests;

mod output;
mod prune;
pub(super) mod read;
mod states;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::router::{CallResult, Missing};
use xcron_core::features::runs::{ByVerdict, RunSummary};
use xcron_core::target::Target;
use xcron_core::task::{LiveFire, Outcome, RunStanding, Verdict};
use xcron_types::id::TaskId;
use xcron_types::v1::RunState;

pub use prune::halve_runs;

/// Lists and counts runs across tasks. The results may be slightly stale.
pub trait RunCalls: Send + Sync + 'static {
    /// Lists up to `limit` runs, starting at the cursor `from`. Pass an empty cursor for the first page.
    fn list_runs<'r>(
        &'r self,
        selection: &'r RunSelection,
        from: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'r, CallResult<RunList>>;

    fn count_runs<'r>(&'r self, period: &'r Period) -> BoxFuture<'r, CallResult<RunCounts>>;
}

/// The filter of a list of runs. The fields must not change, because it is sent between nodes and page tokens depend on
/// its `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSelection {
    pub namespace: String,
    pub kind: RunKind,
    pub task: Option<TaskId>,
    /// The hashes of the labels that the task must have.
    pub labels: Vec<u64>,
    pub target: Option<Target>,
    /// Start of the time range, in milliseconds since the Unix epoch. The range applies to the end time of a finished
    /// run, and to the due time of any other.
    pub since_ms: u64,
    pub until_ms: u64,
}

/// The status of the runs to list. Sent between nodes, so variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunKind {
    /// Finished runs with this verdict, or with any verdict if it is `None`.
    Finished(Option<Verdict>),
    Running,
    Retrying,
}

/// One entry in a list of runs. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRun {
    /// The run's sort key, by which the results of all groups are merged.
    pub position: Vec<u8>,
    pub summary: RunSummary,
    pub stage: RunStage,
}

/// Whether a listed run has finished or is in progress. Sent between nodes, so variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunStage {
    Finished(Outcome),
    InProgress {
        live: LiveFire,
        /// The version of the task's definition from which the run's `webhook-id` header is derived.
        revision: u32,
        /// The progress that a long job has reported, in millionths.
        progress: Option<u32>,
    },
}

/// A page of runs from one or more groups. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRuns {
    pub runs: Vec<ListedRun>,
    /// The cursor of the first position that has not been read. `None` means that there are no further runs.
    pub next: Option<Vec<u8>>,
    /// Runs that ended before this time have been pruned from the list. 0 means that none were pruned.
    pub truncated_ms: u64,
}

impl FoundRuns {
    /// Moves `next` back to `position` if that is earlier, because runs from there on may be missing.
    pub(super) fn end_no_later_than(&mut self, position: Option<Vec<u8>>) {
        self.next = self.next.take().into_iter().chain(position).min();
    }

    /// Sorts the runs and keeps at most `limit`. Also drops the runs at or after `next`, so that the page has no gaps.
    pub(super) fn sort_and_trim(&mut self, limit: usize) {
        self.runs
            .sort_unstable_by(|one, other| one.position.cmp(&other.position));
        self.end_no_later_than(self.runs.get(limit).map(|run| run.position.clone()));
        if let Some(next) = &self.next {
            self.runs.retain(|run| run.position < *next);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunList {
    pub found: FoundRuns,
    /// The current states of the runs that were not delivered, by their index in `found`.
    pub standings: BTreeMap<usize, RunStanding>,
    pub missing: Vec<Missing>,
}

/// The namespace, time range and bucket size for counting outcomes. All times are in milliseconds, and are multiples of
/// a minute. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub namespace: String,
    pub since_ms: u64,
    pub until_ms: u64,
    pub step_ms: u64,
}

/// Outcome counts, keyed by the start time of their bucket. Empty buckets are omitted.
pub type Buckets = BTreeMap<u64, ByVerdict>;

pub(super) fn add_counts(buckets: &mut Buckets, at_ms: u64, counts: ByVerdict) {
    for (sum, count) in buckets.entry(at_ms).or_default().iter_mut().zip(counts) {
        *sum = sum.saturating_add(count);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCounts {
    pub buckets: Buckets,
    pub changes: StateChanges,
    pub missing: Vec<Missing>,
}

/// The counted outcomes whose verdict no longer describes their run. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChanges {
    pub changes: Vec<StateChange>,
    /// Whether the oldest failures were not looked at, because there are too many.
    pub is_partial: bool,
}

/// Outcomes of one bucket that have changed alike. Sent between nodes, so the format is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChange {
    pub bucket_start_ms: u64,
    pub verdict: Verdict,
    /// `None` means that the runs are counted by their later outcomes.
    pub state: Option<RunState>,
    pub runs: u64,
}

/// Asks one group for a page of runs. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunsOf {
    pub(super) selection: RunSelection,
    pub(super) from: Vec<u8>,
    pub(super) limit: usize,
    /// Maximum number of rows to scan in each stored list while looking for matching runs.
    pub(super) rows: usize,
}
