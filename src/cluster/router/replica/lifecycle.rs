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
/// A generation that no leader has. An operation that depends on it is never applied.
const NO_LEADERSHIP: u64 = 0;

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
    /// No fences, because a node may still run release 0.1.0, which cannot read what a fenced write logs.
    fn unsupported() -> Self {
        Self {
            generation: None,
            fences: Vec::new(),
        }
    }

    /// No fences, because none of the writes needs one.
    fn not_needed() -> Self {
        Self {
            generation: Some(NO_LEADERSHIP),
            fences: Vec::new(),
        }
    }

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

/// Replaces `fence` with a new one for `task`.
fn renew_fence(fence: &mut Option<SendFence>, group: &Group, generation: u64, task: TaskKey) {
    // The assignment sets the new fence before it drops the old one, so no attempt can start in between.
    *fence = group.bar(generation, task);
}

fn has_lost_leadership(group: &Group, generation: u64) -> bool {
    group.leads().is_none_or(|lead| lead.generation != generation)
}

impl Replicas {
    /// Sets a fence on each task that one of `writes` deletes, or whose failure it marks as resolved, and waits briefly
    /// for the task's attempts in flight.
    ///
    /// A fence stops this leader from starting the task's callbacks, so that the response can say reliably whether one
    /// was sent. A fence holds only for one generation (one leader's time in office).
    ///
    /// `is_pending` says whether the write at an index still lacks a result; the others are ignored. All writes share
    /// the deadline `waits_until`, which is set when the call first has to wait.
    pub(super) async fn set_fences(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_pending: impl Fn(usize) -> bool,
        waits_until: &mut Option<Duration>,
    ) -> SendFences {
        let mut waiting_writes: Vec<usize> = (0..writes.len())
            .filter(|&index| needs_fence(writes[index].1) && is_pending(index))
            .collect();
        if waiting_writes.is_empty() {
            let cluster_supports_fences = self.0.hints.supports(Feature::Lifecycle);
            return if cluster_supports_fences {
                SendFences::not_needed()
            } else {
                SendFences::unsupported()
            };
        }

        // A fenced write is logged in a newer format. Unlike the check above, this one also requires that each member
        // of the group is known to read that format.
        let group_supports_fences = self.0.hints.may_record(group);
        if !group_supports_fences {
            return SendFences::unsupported();
        }

        let generation = group.leads().map_or(NO_LEADERSHIP, |lead| lead.generation);
        let mut fences = Vec::new();
        fences.resize_with(writes.len(), || None);

        let mut is_last_check = false;
        loop {
            // A fence knows only whether an attempt was in flight when it was set, so each check sets a new one. A
            // write keeps waiting while its fence cannot be set, or finds an attempt in flight.
            waiting_writes.retain(|&index| {
                let (task, _) = writes[index];
                renew_fence(&mut fences[index], group, generation, task);
                fences[index].as_ref().is_none_or(SendFence::is_in_flight)
            });
            if waiting_writes.is_empty() || is_last_check || has_lost_leadership(group, generation) {
                break;
            }

            let now = self.0.clock.monotonic();
            let deadline = *waits_until.get_or_insert(now + Duration::from_millis(DELETE_WAIT_MS));
            is_last_check = now >= deadline;

            // Before the last check, wait for pending proposals with a Raft read barrier: on a slow disk the attempt's
            // result may be among them. The delete would be committed after them anyway.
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
