//! Gathers due runs that can share one request (doc/design/delivery.md#batch-delivery). `batch/send.rs` sends the batch.
//!
//! The first run holds the request's concurrency permit. The due index has no URLs, so each candidate's task must be
//! read. A candidate that does not match returns to its queue, tagged with the kind of batch that it can join.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::fired::Fired;
use crate::dispatch::outcomes::{AT_ONCE, ActiveRun};
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Pressure, Queued};
use crate::window::Window;
use xcron_core::batch::item_bytes;
use xcron_core::target::Target;
use xcron_runtime::fast_map::FastMap;
use xcron_types::limits::{BATCHED_BYTES_IN_FLIGHT_MAX, BATCHED_BYTES_MAX};

use self::send::Member;

mod send;

/// Once this many candidates have been tried for one batch, no further ones are fetched.
const CANDIDATES_TRIED_MAX: usize = 4_096;
/// Number of candidates that are tried before yielding to the runtime.
const CANDIDATES_PER_YIELD: usize = 64;
/// A batch with at least this many runs counts as a burst, so recording its outcomes may be delayed.
const RUNS_OF_A_BURST: usize = 64;

/// A run that waits in its flow's queue, with what is known about the batches that it can join.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueuedRun {
    pub(super) run: Queued,
    /// When the run became due, in milliseconds since the Unix epoch.
    pub(super) due_ms: u64,
    batch_kind: BatchKind,
}

/// Which batch a run can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchKind {
    /// The run's task has not been read yet.
    Unknown,
    Unbatchable,
    /// The run can only join a batch whose [`Fired::request_settings`] settings have this hash.
    Only(u64),
}

impl QueuedRun {
    pub(super) fn new(run: Queued, due_ms: u64) -> Self {
        let batch_kind = if run.is_result {
            BatchKind::Unbatchable
        } else {
            BatchKind::Unknown
        };
        Self {
            run,
            due_ms,
            batch_kind,
        }
    }
}

impl Fired {
    /// Returns the request settings that must be equal for runs of one flow to share a batch.
    fn request_settings(&self) -> impl Hash + Eq {
        (
            &self.url,
            self.method.name(),
            &self.headers,
            self.timeout_ms,
            &self.sign_with,
        )
    }

    fn batch_kind(&self) -> BatchKind {
        if self.batch_max.is_none() {
            return BatchKind::Unbatchable;
        }

        let mut hasher = DefaultHasher::new();
        self.request_settings().hash(&mut hasher);
        BatchKind::Only(hasher.finish())
    }
}

/// The bytes of the batches in flight, by namespace.
#[derive(Debug, Default)]
pub(super) struct BatchBytes {
    all: usize,
    namespaces: FastMap<Arc<str>, usize>,
}

impl BatchBytes {
    /// Reserves `bytes` for a namespace. Returns `false` if it would then hold more than half of the budget that other
    /// namespaces leave.
    fn try_reserve(&mut self, namespace: &Arc<str>, bytes: usize) -> bool {
        let used = self.namespaces.entry(namespace.clone()).or_default();
        let left_by_others = BATCHED_BYTES_IN_FLIGHT_MAX.saturating_sub(self.all - *used);
        if *used + bytes > left_by_others / 2 {
            return false;
        }

        *used += bytes;
        self.all += bytes;
        true
    }

    fn release(&mut self, namespace: &str, bytes: usize) {
        self.all -= bytes;
        match self.namespaces.get_mut(namespace) {
            Some(own) if *own > bytes => *own -= bytes,
            _ => drop(self.namespaces.remove(namespace)),
        }
    }
}

/// The result of offering a queued run to a batch.
enum JoinResult {
    /// The run has joined the batch, or has turned out to have nothing to send.
    Consumed,
    /// The run does not fit, and must go back to its queue.
    Rejected(QueuedRun),
}

/// A batch that is being gathered.
struct OpenBatch {
    members: Vec<Member>,
    /// The lowest `batch.max` among the tasks in the batch.
    runs_max: usize,
    /// Size of the first run, which is always allowed and needs no reservation.
    first_run_bytes: usize,
    /// Size of the other runs, which is reserved in [`BatchBytes`] until the request ends.
    reserved_bytes: usize,
    bytes_max: usize,
    is_full: bool,
}

impl OpenBatch {
    /// Creates a batch without members, whose size already allows for the run of `first_task`.
    fn new(first_task: &Fired, candidate_count: usize, bytes_max: usize) -> Self {
        Self {
            members: Vec::with_capacity(1 + candidate_count),
            runs_max: first_task.batch_max.unwrap_or(1).into(),
            first_run_bytes: item_bytes(&first_task.id, &first_task.body),
            reserved_bytes: 0,
            bytes_max,
            is_full: false,
        }
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        self.first_run_bytes + self.reserved_bytes + bytes <= self.bytes_max
    }
}

impl Dispatcher {
    /// Takes enough due runs to fill a batch that already has `member_count` runs. The batch began with `first_run`, a
    /// run of `first_task`.
    ///
    /// The runs come from the queue of `first_run`. If that has too few, adds due runs that are not queued yet.
    pub(super) fn take_batch_candidates(
        &self,
        first_run: Queued,
        first_task: &Fired,
        member_count: usize,
    ) -> Vec<QueuedRun> {
        let parts = &self.0.parts;
        let flow = first_run.target;
        let batch_kind = first_task.batch_kind();
        let room = usize::from(first_task.batch_max.unwrap_or(0)).saturating_sub(member_count);

        let may_join = |run: &QueuedRun| run.batch_kind == BatchKind::Unknown || run.batch_kind == batch_kind;
        let mut candidates = self.0.queues.lock().take_for_batch(flow, room, may_join);
        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment, so it cannot tell which other runs are due.
            return candidates;
        };
        if candidates.len() >= room {
            return candidates;
        }

        self.add_unqueued_candidates(&mut candidates, room, first_run, first_task, now_ms);
        candidates
    }

    /// Fills `candidates` up to `wanted` runs with due runs that are not queued yet, but belong in the same queue as
    /// `first_run`. Takes them straight from each Raft group's window (its in-memory timers).
    fn add_unqueued_candidates(
        &self,
        candidates: &mut Vec<QueuedRun>,
        wanted: usize,
        first_run: Queued,
        first_task: &Fired,
        now_ms: u64,
    ) {
        let flow = first_run.target;
        let per_group_max = self.per_group_max(flow);
        let namespace = Arc::from(first_task.id.namespace());

        // Start with the first run's group, so that no group is always served last.
        for (group, shared_window) in self.0.parts.windows.all_from(first_run.group) {
            let take_due = |window: &mut Window| {
                let tickets = window.take_due_of(flow, now_ms, wanted - candidates.len(), per_group_max);
                // Count the flow towards its namespace's limit on flows in memory. The limit only applies to runs that
                // wait. These runs are about to be sent, so a refusal is ignored.
                window.admit(flow, &namespace);
                tickets
            };
            let tickets = shared_window.with(take_due).unwrap_or_default();
            if !tickets.is_empty() {
                // Wake the group's loop, which may need to load more of this flow's timers from disk.
                shared_window.wake();
            }

            let runs = tickets.into_iter().map(|ticket| Queued::new(group, ticket));
            candidates.extend(runs.map(|run| QueuedRun::new(run, now_ms)));
            if candidates.len() >= wanted {
                break;
            }
        }
    }

    /// Sends the run `first` in one request with those `candidates` that fit, and records each run's outcome. The other
    /// candidates return to their queue.
    ///
    /// `task` is the loaded task of `first`, whose concurrency permit covers the whole request.
    pub(super) async fn gather_and_send_batch(&self, first: ActiveRun, task: Box<Fired>, candidates: Vec<QueuedRun>) {
        let first_run = first.run;
        let flow = first_run.target;
        let namespace = Arc::<str>::from(task.id.namespace());

        let mut batch = OpenBatch::new(&task, candidates.len(), self.batch_bytes_max(flow));
        let first_task = task.clone();
        // The first run may turn out to have nothing to send. The batch then goes ahead without it.
        let first_member = self.prepare_member(first, task).await;
        batch.members.extend(first_member);

        // Each run that joins reserves its size in the namespace's memory budget, until the request has ended.
        let left_over = self
            .fill_batch(&mut batch, first_run, &first_task, &namespace, candidates)
            .await;
        self.return_to_queue(flow, left_over);

        let reports = self.send_batch(first_run, batch.members).await;
        self.0.batch_bytes.lock().release(&namespace, batch.reserved_bytes);

        self.finish_batch(first_run, reports);
    }

    /// The size limit for the flow's batches, which is lower for a while after the receiver has responded 413.
    fn batch_bytes_max(&self, flow: Target) -> usize {
        let now = self.0.parts.clock.monotonic();
        let lowered_limit = self.0.flow_statistics.lock().batch_bytes(flow, now);
        lowered_limit.unwrap_or(BATCHED_BYTES_MAX)
    }

    /// Puts runs back at the front of their flow's queue, and starts as many as the limits allow.
    fn return_to_queue(&self, flow: Target, runs: Vec<QueuedRun>) {
        if !runs.is_empty() {
            self.0.queues.lock().put_first(flow, runs);
            self.wake_flow_limiter();
            self.start_allowed();
        }
    }

    /// Frees the concurrency permit that `first_run` held for a batch, and records the outcome of each run.
    fn finish_batch(&self, first_run: Queued, reports: Vec<(ActiveRun, AttemptReport)>) {
        // While the queue is busy, writing outcomes may be delayed in favour of sending. A large batch is a burst in
        // itself, so it counts as a backlog.
        let mut queue_pressure = self.release_permit(first_run);
        if reports.len() >= RUNS_OF_A_BURST {
            queue_pressure = Pressure::Backlog;
        }

        for (active, report) in reports {
            self.record_and_release(active, Ok(report), queue_pressure);
        }
    }

    /// Adds the candidates that can share a request with `first_task`, the task of `first_run`. Returns the others,
    /// which must go back to their queue.
    async fn fill_batch(
        &self,
        batch: &mut OpenBatch,
        first_run: Queued,
        first_task: &Fired,
        namespace: &Arc<str>,
        mut candidates: Vec<QueuedRun>,
    ) -> Vec<QueuedRun> {
        let mut rejected = Vec::new();
        let mut tried_count = 0;

        while !candidates.is_empty() {
            let rejected_before = rejected.len();
            for candidate in candidates {
                if let JoinResult::Rejected(run) = self.try_join(batch, first_task, namespace, candidate).await {
                    rejected.push(run);
                }

                // Trying a candidate reads its task, which blocks this thread. A full batch reads no more tasks.
                tried_count += 1;
                if tried_count % CANDIDATES_PER_YIELD == 0 && !batch.is_full {
                    tokio::task::yield_now().await;
                }
            }

            // Look for more candidates only to replace those that were just rejected.
            let has_rejected_any = rejected.len() > rejected_before;
            if !has_rejected_any || batch.is_full || tried_count >= CANDIDATES_TRIED_MAX {
                break;
            }
            candidates = self.take_batch_candidates(first_run, first_task, batch.members.len());
        }

        rejected
    }

    /// Reads the task of a queued run, and adds the run to the batch if it fits and has the same request settings as
    /// `first_task`, the task with which the batch began. Marks the batch as full once no more runs fit.
    async fn try_join(
        &self,
        batch: &mut OpenBatch,
        first_task: &Fired,
        namespace: &Arc<str>,
        mut candidate: QueuedRun,
    ) -> JoinResult {
        if batch.is_full || candidate.batch_kind == BatchKind::Unbatchable {
            return JoinResult::Rejected(candidate);
        }

        // An unreadable task is left to the unbatched path, which handles deleted tasks and read errors.
        let run = candidate.run;
        let group = self.0.parts.groups.get(run.group);
        let Some(task) = group.and_then(|group| self.load_task(&group, run).ok().flatten()) else {
            candidate.batch_kind = BatchKind::Unbatchable;
            return JoinResult::Rejected(candidate);
        };

        // The lowest `batch.max` of any member applies. A task that allows no batches never fits.
        let runs_max = batch.runs_max.min(task.batch_max.unwrap_or(0).into());
        if batch.members.len() >= runs_max || task.request_settings() != first_task.request_settings() {
            // Tag the run with the kind of batch that it can join, so that other kinds need not read its task.
            candidate.batch_kind = task.batch_kind();
            return JoinResult::Rejected(candidate);
        }

        // The run must fit both in this request and in the namespace's budget for all its batches in flight.
        let bytes = item_bytes(&task.id, &task.body);
        if !batch.has_room_for(bytes) || !self.0.batch_bytes.lock().try_reserve(namespace, bytes) {
            batch.is_full = true;
            return JoinResult::Rejected(candidate);
        }
        batch.reserved_bytes += bytes;
        batch.runs_max = runs_max;

        // Mark the run as started, which fails if its task has changed or leadership was lost. Its bytes stay reserved
        // until the batch ends either way.
        if let Some(active) = self.activate(run) {
            let member_if_due = self.prepare_member(active, task).await;
            batch.members.extend(member_if_due);
            batch.is_full = batch.members.len() >= runs_max;
        }
        JoinResult::Consumed
    }

    /// Turns the next due attempt of the run's `task` into a batch member. If there is nothing to send now, records
    /// any outcome, hands the task back to the scheduler and returns `None`.
    async fn prepare_member(&self, active: ActiveRun, task: Box<Fired>) -> Option<Member> {
        let revisit_at_once = NextStep::Defer(AT_ONCE);

        let report = match self.decide_step(&active.group, active.run, &task).await {
            Step::Due {
                attempt,
                is_only_due_attempt,
            } => {
                // A task's attempts never overlap, so any others must go into a later batch.
                let next_step = if is_only_due_attempt {
                    NextStep::Nothing
                } else {
                    revisit_at_once
                };
                let Some(skip_reason) = attempt.skip else {
                    return Some(Member::new(active, task, attempt, next_step));
                };

                let skipped_outcome = self.skip_record(active.run, &task, attempt, skip_reason);
                AttemptReport::with_outcome(skipped_outcome, next_step)
            }
            Step::ReloadTask => AttemptReport::without_outcome(revisit_at_once),
            Step::SendNothing(report) => report,
        };

        // `Calm` has the outcome written at once. Writes are only delayed while a queue is under pressure.
        self.record_and_release(active, Ok(report), Pressure::Calm);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_bytes_for_the_batches_of_others() {
        let (mut bytes, [a, b]) = (BatchBytes::default(), ["a", "b"].map(Arc::<str>::from));
        let fill =
            |bytes: &mut BatchBytes, namespace| (0..100).filter(|_| bytes.try_reserve(namespace, 1 << 20)).count();
        assert_eq!([fill(&mut bytes, &a), fill(&mut bytes, &b)], [32, 16]);
        bytes.release("a", 32 << 20);
        assert_eq!(fill(&mut bytes, &b), 16);
    }
}
