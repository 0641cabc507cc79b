//! The queue of on-demand verifications on this node, and their results. `verifier.rs` runs them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_core::verify::Verified;
use xcron_types::id::GroupId;

/// Maximum number of on-demand verifications whose results are kept.
const RUNS_MAX: usize = 8;

/// The groups that await an on-demand verification on this node, and the recent results.
#[derive(Debug, Default)]
pub(super) struct VerifyQueue {
    state: Mutex<VerifyQueueState>,
    pub wake: Notify,
}

#[derive(Debug, Default)]
struct VerifyQueueState {
    /// Each verification's id and its results by group, least recently polled first. `None` means that the group is
    /// queued or being verified.
    runs: VecDeque<(u64, BTreeMap<GroupId, Option<Verified>>)>,
    /// The groups that are waiting to be verified.
    queue: BTreeSet<GroupId>,
}

impl VerifyQueue {
    /// Queues a group for verification, and wakes the verifier.
    pub fn add(&self, group: GroupId) {
        self.state.lock().queue.insert(group);
        self.wake.notify_one();
    }

    /// Queues each group in `led` once for the verification with the id `run`. Returns the results so far, and the
    /// number of groups still pending.
    pub fn poll(&self, run: u64, led: Vec<GroupId>) -> (Vec<Verified>, usize) {
        let VerifyQueueState { runs, queue } = &mut *self.state.lock();
        let index = runs.iter().position(|(id, _)| *id == run);
        let (_, mut groups) = index.and_then(|index| runs.remove(index)).unwrap_or_default();

        for group in led {
            if let Entry::Vacant(entry) = groups.entry(group) {
                entry.insert(None);
                queue.insert(group);
                self.wake.notify_one();
            }
        }

        let results: Vec<Verified> = groups.values().flatten().cloned().collect();
        let waiting = groups.len() - results.len();

        // The verification moves to the back, so that the least recently polled one is evicted.
        runs.push_back((run, groups));
        if runs.len() > RUNS_MAX {
            runs.pop_front();
        }
        (results, waiting)
    }

    /// Dequeues the next group, with the ids of the verifications that are waiting for it now. A verification that
    /// starts later cannot share the result, because it must cover a later log position.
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
