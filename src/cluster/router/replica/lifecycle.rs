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

/// The time until which one API call may wait for attempts in flight, in total. The clock starts at its first wait.
#[derive(Default)]
pub(super) struct SharedDeadline {
    /// On the monotonic clock.
    at: Option<Duration>,
}

impl SharedDeadline {
    /// Returns the deadline. The first call sets it to `DELETE_WAIT_MS` after `now`.
    fn get_or_start(&mut self, now: Duration) -> Duration {
        *self.at.get_or_insert(now + Duration::from_millis(DELETE_WAIT_MS))
    }
}

/// The fences of one API call, while it waits for the attempts in flight to finish.
struct FencedTasks<'a> {
    group: &'a Group,
    writes: &'a [(TaskKey, &'a Request)],
    /// The leader generation for which the fences are set.
    generation: u64,
    /// The fence of each write, by its index in `writes`.
    fences: Vec<Option<SendFence>>,
    /// The indexes of the writes that have no fence yet, or whose task had an attempt in flight at the last check.
    waiting_writes: Vec<usize>,
}

impl<'a> FencedTasks<'a> {
    /// Sets a fence on the task of each write whose index is in `writes_to_fence`.
    ///
    /// A fence stops this leader from starting the task's callbacks, but an attempt may already be in flight.
    fn fence(group: &'a Group, writes: &'a [(TaskKey, &'a Request)], writes_to_fence: Vec<usize>) -> Self {
        // A node that no longer leads need not fail here: an operation that depends on `NO_LEADERSHIP` is never
        // applied.
        let generation = group.leads().map_or(NO_LEADERSHIP, |lead| lead.generation);
        let mut fences = Vec::new();
        fences.resize_with(writes.len(), || None);

        let mut fenced = Self {
            group,
            writes,
            generation,
            fences,
            // Each of these writes waits until its task is fenced and has no attempt in flight.
            waiting_writes: writes_to_fence,
        };
        fenced.fence_waiting_writes();
        fenced
    }

    /// Sleeps for `POLL_INTERVAL`, and checks again which tasks have an attempt in flight.
    async fn sleep_and_recheck(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
        // A fence looks for attempts only at the moment when it is set, so checking again takes a new one.
        self.fence_waiting_writes();
    }

    /// Sets a new fence for each waiting write. A write stops waiting once its fence finds no attempt in flight.
    fn fence_waiting_writes(&mut self) {
        for &index in &self.waiting_writes {
            let (task, _) = self.writes[index];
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
    /// Fences each task that one of `writes` deletes, or whose failure it marks as resolved. A fence stops this leader
    /// from starting the task's callbacks, so that the write's response can say reliably whether one was sent. Then
    /// waits for those tasks' attempts in flight, until `deadline` at most.
    ///
    /// `is_unanswered(index)` tells whether `writes[index]` still needs a response. Only such writes are fenced.
    pub(super) async fn set_fences(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_unanswered: impl Fn(usize) -> bool,
        deadline: &mut SharedDeadline,
    ) -> SendFences {
        let writes_to_fence: Vec<usize> = (0..writes.len())
            .filter(|&index| needs_fence(writes[index].1) && is_unanswered(index))
            .collect();
        if writes_to_fence.is_empty() {
            // No write needs a fence. The result still says whether the cluster supports fences.
            return self.no_fences();
        }
        // Release 0.1.0 cannot read fenced writes in the log. While a member may run it, the writes go unfenced.
        if !self.can_log_fenced_writes(group) {
            return SendFences::unsupported();
        }

        let mut fenced_tasks = FencedTasks::fence(group, writes, writes_to_fence);
        self.wait_for_attempts(&mut fenced_tasks, deadline).await;
        SendFences {
            // This identifies the leadership under which the fences were set.
            generation: Some(fenced_tasks.generation),
            fences: fenced_tasks.fences,
        }
    }

    /// Returns the empty set of fences for writes that need none. It still tells the code that decides those writes
    /// whether the cluster must stay compatible with release 0.1.0.
    fn no_fences(&self) -> SendFences {
        if self.0.hints.supports(Feature::Lifecycle) {
            SendFences::not_needed()
        } else {
            SendFences::unsupported()
        }
    }

    /// Whether all members of the group are known to read the log format of a fenced write, which release 0.1.0 cannot.
    fn can_log_fenced_writes(&self, group: &Group) -> bool {
        self.0.hints.may_record(group)
    }

    /// Polls until the fenced tasks have no attempt in flight. Gives up at `deadline`, or when this node stops leading.
    async fn wait_for_attempts(&self, fenced_tasks: &mut FencedTasks<'_>, deadline: &mut SharedDeadline) {
        while fenced_tasks.should_wait() {
            let now = self.0.clock.monotonic();
            let give_up_at = deadline.get_or_start(now);
            if now >= give_up_at {
                self.poll_one_last_time(fenced_tasks).await;
                return;
            }

            fenced_tasks.sleep_and_recheck().await;
        }
    }

    /// Waits until this replica has applied its pending log entries, and then does one more ordinary poll.
    ///
    /// On a slow disk, an attempt's result may be among those entries. The write would have to wait for them anyway.
    async fn poll_one_last_time(&self, fenced_tasks: &mut FencedTasks<'_>) {
        let has_applied_log = self.barrier(fenced_tasks.group).await.is_ok();
        if has_applied_log {
            fenced_tasks.sleep_and_recheck().await;
        }
    }
}
