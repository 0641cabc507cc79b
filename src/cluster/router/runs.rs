//! The API's access to the list of runs and to their counts, and the calls between nodes for it.
//!
//! `runs/requests.rs` asks the groups, `runs/read.rs` reads one of them, and `runs/prune.rs` keeps their rows within bounds.

pub(super) mod requests;

mod output;
mod prune;
pub(super) mod read;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::router::{CallResult, Missing};
use xcron_core::features::runs::{ByVerdict, RunSummary};
use xcron_core::target::Target;
use xcron_core::task::{LiveFire, Outcome, Verdict};
use xcron_types::id::TaskId;

pub use prune::halve_runs;

/// The runs of all tasks. The results may lack the latest changes.
pub trait RunCalls: Send + Sync + 'static {
    /// Up to `limit` runs from the position `from` on. The first position is empty.
    fn list_runs<'r>(
        &'r self,
        selection: &'r RunSelection,
        from: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'r, CallResult<RunList>>;

    fn count_runs<'r>(&'r self, period: &'r Period) -> BoxFuture<'r, CallResult<RunCounts>>;
}

/// Which runs are listed. Sent between nodes, and page tokens depend on its `Debug` output: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSelection {
    pub namespace: String,
    pub kind: RunKind,
    pub task: Option<TaskId>,
    /// The hashes of the labels that the task must have.
    pub labels: Vec<u64>,
    pub target: Option<Target>,
    /// Limits the end of a finished run, and the due time of any other. In milliseconds since the Unix epoch.
    pub since_ms: u64,
    pub until_ms: u64,
}

/// Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunKind {
    /// With this verdict, or with any.
    Finished(Option<Verdict>),
    Running,
    Retrying,
}

/// Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRun {
    /// Sorts the runs of all groups.
    pub position: Vec<u8>,
    pub summary: RunSummary,
    pub stage: RunStage,
}

/// Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunStage {
    Finished(Outcome),
    InProgress {
        live: LiveFire,
        /// The revision in its `webhook-id`.
        revision: u32,
        /// Of a long job, in millionths.
        progress: Option<u32>,
    },
}

/// The runs from some position on, of one group or of several. Sent between nodes: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRuns {
    pub runs: Vec<ListedRun>,
    /// Nothing is known from this position on. `None`: there are no further runs.
    pub next: Option<Vec<u8>>,
    /// Runs that ended before this instant were removed; 0 if none.
    pub truncated_ms: u64,
}

impl FoundRuns {
    /// Notes that runs from this position on may be missing.
    pub(super) fn stop_at(&mut self, position: Option<Vec<u8>>) {
        self.next = self.next.take().into_iter().chain(position).min();
    }

    /// Sorts the runs, and keeps the first `limit` of those before which none is missing.
    pub(super) fn cut(&mut self, limit: usize) {
        self.runs
            .sort_unstable_by(|one, other| one.position.cmp(&other.position));
        self.stop_at(self.runs.get(limit).map(|run| run.position.clone()));
        if let Some(next) = &self.next {
            self.runs.retain(|run| run.position < *next);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunList {
    pub found: FoundRuns,
    pub missing: Vec<Missing>,
}

/// Which outcomes are counted. All numbers are whole minutes, in milliseconds. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub namespace: String,
    pub since_ms: u64,
    pub until_ms: u64,
    pub step_ms: u64,
}

/// The counts of the steps that have outcomes, by the start of the step.
pub type Buckets = BTreeMap<u64, ByVerdict>;

pub(super) fn add_counts(buckets: &mut Buckets, at_ms: u64, counts: ByVerdict) {
    for (sum, count) in buckets.entry(at_ms).or_default().iter_mut().zip(counts) {
        *sum = sum.saturating_add(count);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCounts {
    pub buckets: Buckets,
    pub missing: Vec<Missing>,
}

/// Asks one group for runs. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunsOf {
    pub(super) selection: RunSelection,
    pub(super) from: Vec<u8>,
    pub(super) limit: usize,
    /// The most rows of each list that are read to find them.
    pub(super) rows: usize,
}
