//! The queue of on-demand verifications on this node, and their results. `verifier.rs` runs them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_core::verify::Verified;
use xcron_types::id::GroupId;

/// Maximum number of on-demand verifications whose results are kept.
const VERIFICATIONS_KEPT: usize = 8;

/// The results of one verification. `None` means that the group is queued or being verified.
type ResultsByGroup = BTreeMap<GroupId, Option<Verified>>;

/// The groups that await an on-demand verification on this node, and the recent results.
#[derive(Debug, Default)]
pub(super) struct VerifyQueue {
    state: Mutex<VerifyQueueState>,
    pub wake: Notify,
}

#[derive(Debug, Default)]
struct VerifyQueueState {
    /// Each verification's id and results, least recently polled first.
    verifications: VecDeque<(u64, ResultsByGroup)>,
    /// The groups that are waiting to be verified.
    queue: BTreeSet<GroupId>,
}

impl VerifyQueueState {
    /// Removes a verification and returns its results, or `None` if it is unknown.
    fn take_results(&mut self, verification_id: u64) -> Option<ResultsByGroup> {
        let index = self.verifications.iter().position(|(id, _)| *id == verification_id)?;
        let (_, results) = self.verifications.remove(index)?;
        Some(results)
    }

    /// Stores a verification as the most recently polled one. If there are too many, evicts the least recently polled.
    fn store_results(&mut self, verification_id: u64, results: ResultsByGroup) {
        self.verifications.push_back((verification_id, results));
        if self.verifications.len() > VERIFICATIONS_KEPT {
            self.verifications.pop_front();
        }
    }
}

impl VerifyQueue {
    /// Queues a group for verification, and wakes the verifier.
    pub fn add(&self, group: GroupId) {
        self.state.lock().queue.insert(group);
        self.wake.notify_one();
    }

    /// Starts or polls an on-demand verification. Queues those `led_groups` that the verification does not cover yet.
    /// Returns the results so far, and the number of groups still pending.
    pub fn poll(&self, verification_id: u64, led_groups: Vec<GroupId>) -> (Vec<Verified>, usize) {
        let mut state = self.state.lock();
        // The results are stored again below, which marks them as recently polled and so delays their eviction.
        let mut results_by_group = state.take_results(verification_id).unwrap_or_default();

        for group in led_groups {
            if let Entry::Vacant(entry) = results_by_group.entry(group) {
                // `None` marks the group as pending.
                entry.insert(None);
                state.queue.insert(group);
                self.wake.notify_one();
            }
        }

        let finished: Vec<Verified> = results_by_group.values().flatten().cloned().collect();
        let pending_count = results_by_group.len() - finished.len();

        state.store_results(verification_id, results_by_group);
        (finished, pending_count)
    }

    /// Dequeues the next group, with the ids of the verifications that are waiting for it now. A verification that
    /// starts later cannot share the result, because it must cover a later log position.
    pub fn next(&self) -> Option<(GroupId, Vec<u64>)> {
        let mut state = self.state.lock();
        let group = state.queue.pop_first()?;
        let waiting = state
            .verifications
            .iter()
            .filter(|(_, groups)| groups.get(&group) == Some(&None));
        Some((group, waiting.map(|(verification_id, _)| *verification_id).collect()))
    }

    /// Stores a group's result in the verifications `ids`. Without a result, the group is removed from them, so that a
    /// later poll can queue it again.
    pub fn finish(&self, group: GroupId, ids: &[u64], verified: Option<&Verified>) {
        for (_, groups) in self
            .state
            .lock()
            .verifications
            .iter_mut()
            .filter(|(id, _)| ids.contains(id))
        {
            match verified {
                Some(verified) => groups.insert(group, Some(verified.clone())),
                None => groups.remove(&group),
            };
        }
    }
}
