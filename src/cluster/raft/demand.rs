//! The verifications that somebody has asked for on this node, and their results. `verifier.rs` runs them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_core::verify::Verified;
use xcron_types::id::GroupId;

/// Most verifications on demand whose results are kept.
const RUNS_MAX: usize = 8;

/// The verifications that are waiting on this node.
#[derive(Debug, Default)]
pub(super) struct Demand {
    state: Mutex<DemandState>,
    pub wake: Notify,
}

#[derive(Debug, Default)]
struct DemandState {
    /// The results of each run by its id, the oldest run first. `None`: the group is waiting, or is being verified.
    runs: VecDeque<(u64, BTreeMap<GroupId, Option<Verified>>)>,
    /// The groups that are waiting.
    queue: BTreeSet<GroupId>,
}

impl Demand {
    /// Has a group verified soon.
    pub fn add(&self, group: GroupId) {
        self.state.lock().queue.insert(group);
        self.wake.notify_one();
    }

    /// Has each of these groups verified once for this `run`. Returns the results so far, and how many are still to come.
    pub fn poll(&self, run: u64, led: Vec<GroupId>) -> (Vec<Verified>, usize) {
        let DemandState { runs, queue } = &mut *self.state.lock();
        let known = runs.iter().position(|(id, _)| *id == run);
        let mut groups = known.and_then(|at| runs.remove(at)).unwrap_or_default().1;
        for group in led {
            groups.entry(group).or_insert_with(|| {
                queue.insert(group);
                self.wake.notify_one();
                None
            });
        }
        let results: Vec<Verified> = groups.values().flatten().cloned().collect();
        let waiting = groups.len() - results.len();
        runs.push_back((run, groups));
        if runs.len() > RUNS_MAX {
            runs.pop_front();
        }
        (results, waiting)
    }

    /// The next group, and the runs that wait for it. A run that begins later needs a later position of the log.
    pub fn next(&self) -> Option<(GroupId, Vec<u64>)> {
        let mut state = self.state.lock();
        let group = state.queue.pop_first()?;
        let waiting = state
            .runs
            .iter()
            .filter(|(_, groups)| groups.get(&group) == Some(&None));
        Some((group, waiting.map(|(run, _)| *run).collect()))
    }

    pub fn finish(&self, group: GroupId, runs: &[u64], verified: Option<&Verified>) {
        for (_, groups) in self.state.lock().runs.iter_mut().filter(|(run, _)| runs.contains(run)) {
            match verified {
                Some(verified) => groups.insert(group, Some(verified.clone())),
                None => groups.remove(&group),
            };
        }
    }
}
