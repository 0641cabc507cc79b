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

/// The fences of one API call, while it waits for the attempts in flight to finish.
struct PendingFences<'a> {
    group: &'a Group,
    /// The leader generation for which the fences are set.
    generation: u64,
    /// The fence of each write, by the write's index in the call.
    fences: Vec<Option<SendFence>>,
    /// The indexes of the writes that have no fence yet, or whose task had an attempt in flight at the last check.
    waiting_writes: Vec<usize>,
}

impl<'a> PendingFences<'a> {
    /// Starts without any fence, for a call with `write_count` writes.
    fn new(group: &'a Group, write_count: usize, waiting_writes: Vec<usize>) -> Self {
        let generation = group.leads().map_or(NO_LEADERSHIP, |lead| lead.generation);
        let mut fences = Vec::new();
        fences.resize_with(write_count, || None);

        Self {
            group,
            generation,
            fences,
            waiting_writes,
        }
    }

    /// Sets a new fence for each waiting write. A write stops waiting once its fence finds no attempt in flight.
    ///
    /// A fence looks for attempts only at the moment when it is set, so checking again takes a new one.
    fn renew(&mut self, writes: &[(TaskKey, &Request)]) {
        for &index in &self.waiting_writes {
            let (task, _) = writes[index];
            // The assignment sets the new fence before it drops the old one, so no attempt can start in between.
            self.fences[index] = self.group.bar(self.generation, task);
        }

        let fences = &self.fences;
        self.waiting_writes
            .retain(|&index| fences[index].as_ref().is_none_or(SendFence::is_in_flight));
    }

    /// Whether a write is still waiting, and this node is still the leader that set the fences.
    fn should_wait(&self) -> bool {
        !self.waiting_writes.is_empty()
            && self
                .group
                .leads()
                .is_some_and(|lead| lead.generation == self.generation)
    }
}

impl Replicas {
    /// Sets a fence on each task that one of `writes` deletes, or whose failure it marks as resolved. Then waits
    /// briefly for those tasks' attempts in flight.
    ///
    /// A fence stops this leader from starting the task's callbacks, so that the response can say reliably whether one
    /// was sent.
    ///
    /// Only the writes whose index passes `is_pending` are considered. `deadline` is shared by the whole API call, and
    /// is set when the call first has to wait.
    pub(super) async fn set_fences(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_pending: impl Fn(usize) -> bool,
        deadline: &mut Option<Duration>,
    ) -> SendFences {
        let writes_to_fence: Vec<usize> = (0..writes.len())
            .filter(|&index| needs_fence(writes[index].1) && is_pending(index))
            .collect();
        if writes_to_fence.is_empty() {
            let cluster_supports_fences = self.0.hints.supports(Feature::Lifecycle);
            return if cluster_supports_fences {
                SendFences::not_needed()
            } else {
                SendFences::unsupported()
            };
        }

        // A fenced write is logged in a format that release 0.1.0 cannot read.
        let all_members_read_format = self.0.hints.may_record(group);
        if !all_members_read_format {
            return SendFences::unsupported();
        }

        let mut pending = PendingFences::new(group, writes.len(), writes_to_fence);
        pending.renew(writes);
        self.wait_for_attempts(&mut pending, writes, deadline).await;

        SendFences {
            generation: Some(pending.generation),
            fences: pending.fences,
        }
    }

    /// Polls until the fenced tasks have no attempt in flight. Gives up at `deadline`, or when this node stops leading.
    /// If there is no deadline yet, the first wait sets it.
    async fn wait_for_attempts(
        &self,
        pending: &mut PendingFences<'_>,
        writes: &[(TaskKey, &Request)],
        deadline: &mut Option<Duration>,
    ) {
        while pending.should_wait() {
            let now = self.0.clock.monotonic();
            let give_up_at = *deadline.get_or_insert(now + Duration::from_millis(DELETE_WAIT_MS));

            if now >= give_up_at {
                // On a slow disk, the attempt's result may be in the log but not applied yet. So wait for a Raft read
                // barrier, and check one last time. The write would have to wait for those log entries anyway.
                if self.barrier(pending.group).await.is_ok() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    pending.renew(writes);
                }
                return;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
            pending.renew(writes);
        }
    }
}
