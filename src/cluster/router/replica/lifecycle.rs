//! Prepares the writes that delete a task or mark a failed run as resolved. Sets fences (guards that stop the leader
//! from starting a task's callbacks), and waits briefly for attempts in flight.

use std::time::Duration;

use crate::raft::{Group, SendFence};
use crate::router::replica::Replicas;
use xcron_core::intent::{Intent, Request, Sends};
use xcron_core::release::Feature;
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_WAIT_MS;

/// How often a delete checks whether the in-flight attempt that it waits for has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// The fences (guards that stop the leader from starting a task's callbacks) that one API call holds while its writes
/// to one Raft group are decided.
pub(super) struct SendFences {
    /// The leader generation that set the fences. `None` while the cluster must stay compatible with release 0.1.0, in
    /// which case no fences are set.
    generation: Option<u64>,
    /// The fence of each write, by the write's index in the call. Empty if no write needs one.
    fences: Vec<Option<SendFence>>,
}

impl SendFences {
    /// For the write at index `place`, returns which of its task's runs may have been sent without being recorded yet.
    /// Returns `None` while the cluster must stay compatible with release 0.1.0.
    pub(super) fn sends(&self, place: usize) -> Option<Sends> {
        let fence = self.fences.get(place).and_then(Option::as_ref);
        fence.map(SendFence::sends).or(self.generation.map(Sends::unknown))
    }

    /// Takes the fence of the write at index `place`, so that the write's proposal can hold it. Fences that are not
    /// taken are lifted when `self` is dropped.
    pub(super) fn take(&mut self, place: usize) -> Option<SendFence> {
        self.fences.get_mut(place)?.take()
    }
}

fn needs_fence(request: &Request) -> bool {
    matches!(
        request.intent,
        Intent::Delete(_) | Intent::DeleteIfUnsent(_) | Intent::Resolve(..) | Intent::ResolvePeriod(..)
    )
}

impl Replicas {
    /// Blocks the callbacks of the tasks that `writes` delete or whose failures they mark as resolved, and waits for
    /// their in-flight attempts. Only the writes whose index satisfies `is_open` count.
    ///
    /// All writes share the deadline `waits_until`, which is set when the call first has to wait.
    ///
    /// The guard that blocks a task's callbacks is a fence. It lets the response say reliably whether a callback was
    /// sent, and holds only for one generation (one leader's time in office).
    pub(super) async fn bar(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_open: impl Fn(usize) -> bool,
        waits_until: &mut Option<Duration>,
    ) -> SendFences {
        let mut fences = Vec::new();
        let mut waiting_writes: Vec<usize> = (0..writes.len())
            .filter(|&index| needs_fence(writes[index].1) && is_open(index))
            .collect();
        if waiting_writes.is_empty() {
            // Without a fence, it matters only whether there is a generation, and not which.
            let generation = self.0.hints.supports(Feature::Lifecycle).then_some(0);
            return SendFences { generation, fences };
        }
        // A member of the group may still run release 0.1.0, which cannot read what a fenced write logs.
        if !self.0.hints.may_record(group) {
            return SendFences {
                generation: None,
                fences,
            };
        }

        // If this node no longer leads, 0 is safe, because no operation with generation 0 is applied.
        let generation = group.leads().map_or(0, |lead| lead.generation);
        fences.resize_with(writes.len(), || None);

        let mut is_last_check = false;
        loop {
            waiting_writes.retain(|&index| {
                // The assignment sets the new fence before it drops the old one, so no attempt can start in between.
                fences[index] = group.bar(generation, writes[index].0);
                // Keep waiting if the fence could not be set, or an attempt is still in flight.
                fences[index].as_ref().is_none_or(SendFence::is_in_flight)
            });
            if waiting_writes.is_empty()
                || is_last_check
                || group.leads().is_none_or(|lead| lead.generation != generation)
            {
                break;
            }

            let now = self.0.clock.monotonic();
            let deadline = *waits_until.get_or_insert(now + Duration::from_millis(DELETE_WAIT_MS));
            is_last_check = now >= deadline;

            // Before the last check, wait for pending proposals: on a slow disk the attempt's result may be among them.
            // The delete would be committed after them anyway.
            if is_last_check && self.barrier(group).await.is_err() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        SendFences {
            generation: Some(generation),
            fences,
        }
    }
}
