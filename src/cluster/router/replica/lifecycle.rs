//! Prepares the writes that delete a task, mark a failed run as resolved, or move a one-shot that is due. Sets delete
//! barriers (guards that stop the leader from starting a task's callbacks), and waits briefly for attempts in flight.

use std::time::Duration;

use crate::raft::{DeleteBarrier, Group};
use crate::router::replica::Replicas;
use xcron_core::intent::{Intent, Request, Sends, may_move_due_timer};
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_WAIT_MS;

/// How often a delete checks whether the in-flight attempt that it waits for has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// A generation that no leader has. An operation that depends on it is never applied.
const NO_LEADERSHIP: u64 = 0;

/// The delete barriers (guards that stop the leader from starting a task's callbacks) that one API call holds while its
/// writes to one Raft group are decided.
pub(super) struct DeleteBarriers {
    /// The leader generation that set the barriers.
    generation: u64,
    /// The barrier of each write, by the write's index in the call. Empty if no write needs one.
    barriers: Vec<Option<DeleteBarrier>>,
}

impl DeleteBarriers {
    /// No barriers, because none of the writes needs one.
    fn not_needed() -> Self {
        Self {
            generation: NO_LEADERSHIP,
            barriers: Vec::new(),
        }
    }

    /// For the write at index `place`, returns which of its task's runs may have been sent without being recorded yet.
    pub(super) fn sends(&self, place: usize) -> Sends {
        let barrier = self.barriers.get(place).and_then(Option::as_ref);
        barrier.map_or_else(|| Sends::unknown(self.generation), DeleteBarrier::sends)
    }

    /// Takes the barrier of the write at index `place`, so that the write's proposal can hold it. Barriers that are not
    /// taken are lifted when `self` is dropped.
    pub(super) fn take(&mut self, place: usize) -> Option<DeleteBarrier> {
        self.barriers.get_mut(place)?.take()
    }
}

fn needs_delete_barrier(request: &Request, group: &Group, now_ms: impl FnOnce() -> u64) -> bool {
    match request.intent {
        Intent::Delete(_) | Intent::DeleteIfUnsent(_) | Intent::Resolve(..) | Intent::ResolvePeriod(..) => true,
        Intent::Create(_) => false,
        _ => may_move_due_timer(request, group.store().as_ref(), now_ms()),
    }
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

/// The barriers of one API call, while it waits for the attempts in flight to finish.
struct BlockedTasks<'a> {
    group: &'a Group,
    writes: &'a [(TaskKey, &'a Request)],
    /// The leader generation for which the barriers are set.
    generation: u64,
    /// The barrier of each write, by its index in `writes`.
    barriers: Vec<Option<DeleteBarrier>>,
    /// The indexes of the writes that have no barrier yet, or whose task had an attempt in flight at the last check.
    waiting_writes: Vec<usize>,
}

impl<'a> BlockedTasks<'a> {
    /// Sets a barrier on the task of each write whose index is in `writes_to_block`.
    ///
    /// A barrier stops this leader from starting the task's callbacks, but an attempt may already be in flight.
    fn block(group: &'a Group, writes: &'a [(TaskKey, &'a Request)], writes_to_block: Vec<usize>) -> Self {
        // A node that no longer leads need not fail here: an operation that depends on `NO_LEADERSHIP` is never
        // applied.
        let generation = group.leads().map_or(NO_LEADERSHIP, |lead| lead.generation);
        let mut barriers = Vec::new();
        barriers.resize_with(writes.len(), || None);

        let mut blocked = Self {
            group,
            writes,
            generation,
            barriers,
            // Each of these writes waits until its task is blocked and has no attempt in flight.
            waiting_writes: writes_to_block,
        };
        blocked.block_waiting_writes();
        blocked
    }

    /// Sleeps for `POLL_INTERVAL`, and checks again which tasks have an attempt in flight.
    async fn sleep_and_recheck(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
        // A barrier looks for attempts only at the moment when it is set, so checking again takes a new one.
        self.block_waiting_writes();
    }

    /// Sets a new barrier for each waiting write. A write stops waiting once its barrier finds no attempt in flight.
    fn block_waiting_writes(&mut self) {
        for &index in &self.waiting_writes {
            let (task, _) = self.writes[index];
            // The assignment sets the new barrier before it drops the old one, so no attempt can start in between.
            self.barriers[index] = self.group.bar(self.generation, task);
        }

        let barriers = &self.barriers;
        self.waiting_writes
            .retain(|&index| barriers[index].as_ref().is_none_or(DeleteBarrier::is_in_flight));
    }

    /// Whether a write is still waiting, and this node is still the leader that set the barriers.
    fn should_wait(&self) -> bool {
        !self.waiting_writes.is_empty()
            && self
                .group
                .leads()
                .is_some_and(|lead| lead.generation == self.generation)
    }
}

impl Replicas {
    /// Sets a barrier on the task of each of `writes` whose decision depends on requests in flight. A barrier stops
    /// this leader from starting the task's callbacks, so that the write's response can say reliably whether one was
    /// sent. Then waits for those tasks' attempts in flight, until `deadline` at most.
    ///
    /// `is_unanswered(index)` tells whether `writes[index]` still needs a response. Only such writes get one.
    pub(super) async fn set_delete_barriers(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_unanswered: impl Fn(usize) -> bool,
        deadline: &mut SharedDeadline,
    ) -> DeleteBarriers {
        let writes_to_block: Vec<usize> = (0..writes.len())
            .filter(|&index| {
                is_unanswered(index) && needs_delete_barrier(writes[index].1, group, || self.0.clock.wall_ms())
            })
            .collect();
        if writes_to_block.is_empty() {
            return DeleteBarriers::not_needed();
        }

        let mut blocked_tasks = BlockedTasks::block(group, writes, writes_to_block);
        self.wait_for_attempts(&mut blocked_tasks, deadline).await;
        DeleteBarriers {
            // This identifies the leadership under which the barriers were set.
            generation: blocked_tasks.generation,
            barriers: blocked_tasks.barriers,
        }
    }

    /// Polls until the blocked tasks have no attempt in flight. Gives up at `deadline`, or when this node stops
    /// leading.
    async fn wait_for_attempts(&self, blocked_tasks: &mut BlockedTasks<'_>, deadline: &mut SharedDeadline) {
        while blocked_tasks.should_wait() {
            let now = self.0.clock.monotonic();
            let give_up_at = deadline.get_or_start(now);
            if now >= give_up_at {
                self.poll_one_last_time(blocked_tasks).await;
                return;
            }

            blocked_tasks.sleep_and_recheck().await;
        }
    }

    /// Waits until this replica has applied its pending log entries, and then does one more ordinary poll.
    ///
    /// On a slow disk, an attempt's result may be among those entries. The write would have to wait for them anyway.
    async fn poll_one_last_time(&self, blocked_tasks: &mut BlockedTasks<'_>) {
        let has_applied_log = self.barrier(blocked_tasks.group).await.is_ok();
        if has_applied_log {
            blocked_tasks.sleep_and_recheck().await;
        }
    }
}
