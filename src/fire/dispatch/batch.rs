//! Gathers due runs that can share one request (doc/design/delivery.md#batch-delivery). `batch/send.rs` sends the batch.
//!
//! The first run holds the request's concurrency permit. The due index has no URLs, so each candidate's task must be
//! read. A candidate that does not match returns to its queue, tagged with the kind of batch that it can join.
//!
//! The pre-send check covers every run. If one run fails the check, nothing is sent: that run is dropped, and the
//! request is built and signed again.
//!
//! If the response has an invalid `failed` list, the whole batch is retried. Otherwise a receiver that lists task ids
//! by mistake would lose its failures silently.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::outcomes::{ActiveRun, REVISIT_AT_ONCE};
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Pressure, Queued};
use crate::keys::FlowKey;
use crate::window::{Ticket, Window};
use crate::windows::GroupWindow;
use xcron_core::batch::item_bytes;
use xcron_core::due::DueAttempt;
use xcron_runtime::fast_map::FastMap;
use xcron_types::id::GroupId;
use xcron_types::limits::BATCHED_BYTES_IN_FLIGHT_MAX;

use self::send::Member;

/// Most bytes of one request's body: the default of nginx's `client_max_body_size`.
const BATCHED_BYTES_SENT_MAX: usize = 1 << 20;

mod offered;
mod send;

/// Once this many candidates have been tried for one batch, no further ones are fetched.
const CANDIDATES_TRIED_MAX: usize = 4_096;
/// Number of candidates that are tried before yielding to the runtime.
const CANDIDATES_PER_YIELD: usize = 64;
/// A batch with at least this many runs counts as a burst, so recording its outcomes may be delayed.
const RUNS_OF_A_BURST: usize = 64;

/// A run that waits in its flow's queue, with what is known about the batches that it can join.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingRun {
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
    /// The run can only join a batch whose [`LoadedTask::request_settings`] settings have this hash.
    Only(u64),
}

impl WaitingRun {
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

    /// Creates the run that a Raft group's window has handed out under `ticket`.
    fn from_ticket(group: GroupId, ticket: Ticket, due_ms: u64) -> Self {
        Self::new(Queued::new(group, ticket), due_ms)
    }

    fn with_batch_kind(self, batch_kind: BatchKind) -> Self {
        Self { batch_kind, ..self }
    }
}

impl LoadedTask {
    /// Returns the request settings that must be equal for runs of one flow to share a batch.
    fn request_settings(&self) -> impl Hash + Eq {
        (
            &self.url,
            self.method.name(),
            &self.headers,
            self.timeout_ms,
            &self.sign_with,
            self.is_batch_offered,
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
    Accepted,
    /// The run does not fit, and must go back to its queue.
    Rejected(WaitingRun),
}

/// A batch that is being gathered.
struct OpenBatch {
    /// The run with which the batch began. The request uses its concurrency permit.
    first_run: Queued,
    /// The task of `first_run`, whose request settings all members must share.
    first_task: Box<LoadedTask>,
    namespace: Arc<str>,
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
    /// Creates a batch without members, whose size already allows for `first_run`.
    fn new(first_run: Queued, first_task: &LoadedTask, candidate_count: usize, bytes_max: usize) -> Self {
        Self {
            first_run,
            first_task: Box::new(first_task.clone()),
            namespace: first_task.id.namespace().into(),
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

    /// How many runs the batch may have once `task` has joined: the lowest `batch.max` among its tasks. Returns 0 if
    /// `task` allows no batches.
    fn runs_max_with(&self, task: &LoadedTask) -> usize {
        self.runs_max.min(task.batch_max.unwrap_or(0).into())
    }

    /// Whether `task` allows a batch with this many runs, and sends the same kind of request as the first task.
    fn suits(&self, task: &LoadedTask) -> bool {
        self.members.len() < self.runs_max_with(task) && task.request_settings() == self.first_task.request_settings()
    }
}

/// A search for one flow's runs that are due by `now_ms`, but are not queued yet.
struct DueRunSearch {
    flow: FlowKey,
    namespace: Arc<str>,
    now_ms: u64,
    /// How many of the flow's runs one Raft group may have queued or in flight.
    per_group_max: usize,
}

impl DueRunSearch {
    /// Takes up to `count_max` due runs of the flow from one Raft group's `window` (its timers in memory), and returns
    /// the tickets that identify them. Takes none if this node does not lead the group.
    fn take_from(&self, window: &GroupWindow, count_max: usize) -> Vec<Ticket> {
        let take_due = |timers: &mut Window| {
            // A run that does not fit the batch waits in the queue, so its flow must be within the namespace's limit.
            if !timers.would_admit(self.flow, &self.namespace) {
                return Vec::new();
            }

            // `count_max` limits this call, and `per_group_max` the flow's total of queued and in-flight runs.
            let tickets = timers.take_due_of(self.flow, self.now_ms, count_max, self.per_group_max);
            timers.admit(self.flow, &self.namespace);
            tickets
        };
        let tickets = window.with(take_due).unwrap_or_default();

        if !tickets.is_empty() {
            // Wake the loop that refills the window, which may now need to load more of the flow's timers from disk.
            window.wake();
        }
        tickets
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
        first_task: &LoadedTask,
        member_count: usize,
    ) -> Vec<WaitingRun> {
        let parts = &self.0.parts;
        let flow = first_run.flow();
        let batch_kind = first_task.batch_kind();
        // `batch_max` is `None` if the task allows no batches.
        let room = usize::from(first_task.batch_max.unwrap_or(0)).saturating_sub(member_count);

        // Runs of the same `batch_kind` have the same URL, headers and other request settings. A run's kind is
        // `Unknown` until its task has been read. Take such a run too: it is checked when it joins.
        let may_join = |run: &WaitingRun| run.batch_kind == BatchKind::Unknown || run.batch_kind == batch_kind;
        let mut candidates = self.0.queues.lock().take_for_batch(flow, room, may_join);
        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment, so it cannot tell which other runs are due.
            return candidates;
        };
        if candidates.len() >= room {
            return candidates;
        }

        let search = DueRunSearch {
            flow,
            now_ms,
            // The most runs of this flow that one Raft group may have queued or in flight.
            per_group_max: self.per_group_max(flow),
            namespace: first_task.id.namespace().into(),
        };
        // Start with the first run's Raft group, so that no group is always served last.
        self.add_unqueued_candidates(&mut candidates, room, &search, first_run.group);
        candidates
    }

    /// Tops `candidates` up to `wanted` runs, with runs that are due but have not reached the dispatcher's queues yet.
    /// `candidates` must start with fewer than `wanted`.
    ///
    /// Such runs are still in their Raft group's window, which holds the group's timers in memory. Searches one group
    /// after another, starting with `first_group`.
    fn add_unqueued_candidates(
        &self,
        candidates: &mut Vec<WaitingRun>,
        wanted: usize,
        search: &DueRunSearch,
        first_group: GroupId,
    ) {
        for (group, window) in self.0.parts.windows.all_from(first_group) {
            let missing_count = wanted - candidates.len();
            let due_runs = search.take_from(window, missing_count);

            let to_candidate = |due_run: Ticket| WaitingRun::from_ticket(group, due_run, search.now_ms);
            candidates.extend(due_runs.into_iter().map(to_candidate));
            if candidates.len() >= wanted {
                break;
            }
        }
    }

    /// Sends one batch request, and records the outcome of each run in it. The batch consists of `first` and those
    /// `candidates` that fit. The other candidates return to their queue.
    ///
    /// `first` is a run of `task` that has left the queue, but has sent nothing yet.
    pub(super) async fn gather_and_send_batch(
        &self,
        first: ActiveRun,
        task: Box<LoadedTask>,
        candidates: Vec<WaitingRun>,
    ) {
        // The request counts once against the concurrency limits, using the permit that the first run already holds.
        let permit_holder = first.run;
        let flow = permit_holder.flow();
        let mut batch = OpenBatch::new(permit_holder, &task, candidates.len(), self.batch_bytes_max(flow));

        // The first run becomes the batch's first member, unless it turns out to have nothing to send.
        if let Some(member) = self.prepare_member(first, task).await {
            batch.members.push(member);
        }
        let left_over = self.fill_batch(&mut batch, candidates).await;
        self.return_to_queue(flow, left_over);

        let reports = self.send_and_release_reserved_bytes(batch).await;
        self.finish_batch(permit_holder, reports);
    }

    /// Sends the batch, and then returns the bytes that its runs have reserved to their namespace's memory budget.
    async fn send_and_release_reserved_bytes(&self, batch: OpenBatch) -> Vec<(ActiveRun, AttemptReport)> {
        let reports = self.send_batch(batch.first_run, batch.members).await;
        self.0
            .batch_bytes
            .lock()
            .release(&batch.namespace, batch.reserved_bytes);
        reports
    }

    /// The size limit for the flow's batches, which is lower for a while after the receiver has responded 413.
    fn batch_bytes_max(&self, flow: FlowKey) -> usize {
        let now = self.0.parts.clock.monotonic();
        let lowered_limit = self.0.flow_statistics.lock().batch_bytes(flow, now);
        lowered_limit.unwrap_or(BATCHED_BYTES_SENT_MAX)
    }

    /// Puts runs back at the front of their flow's queue, and starts as many as the limits allow.
    fn return_to_queue(&self, flow: FlowKey, runs: Vec<WaitingRun>) {
        if !runs.is_empty() {
            self.0.queues.lock().put_first(flow, runs);
            self.wake_flow_limiter();
            self.start_allowed();
        }
    }

    /// Frees the concurrency permit that `first_run` held for a batch, and records the outcome of each run.
    fn finish_batch(&self, first_run: Queued, reports: Vec<(ActiveRun, AttemptReport)>) {
        // Runs must return to their queue while the request still counts as in flight.
        let mut ended = Vec::with_capacity(reports.len());
        for (active, report) in reports {
            let is_queued = match report.next_step {
                NextStep::Busy => self.queue_again(active.run),
                NextStep::SendAlone => self.queue_alone(active.run),
                _ => false,
            };
            if is_queued {
                self.deactivate(active);
            } else {
                ended.push((active, report));
            }
        }

        // While the queue is busy, writing outcomes may be delayed in favour of sending. A large batch is a burst in
        // itself, so it counts as a backlog.
        let mut queue_pressure = self.release_permit(first_run);
        if ended.len() >= RUNS_OF_A_BURST {
            queue_pressure = Pressure::Backlog;
        }

        for (active, report) in ended {
            self.record_and_release(active, Ok(report), queue_pressure);
        }
    }

    /// Adds the candidates that can share the batch's request. Returns the others, which must go back to their queue.
    async fn fill_batch(&self, batch: &mut OpenBatch, mut candidates: Vec<WaitingRun>) -> Vec<WaitingRun> {
        let mut rejected = Vec::new();
        let mut tried_count = 0;

        // Each round tries all the candidates, and then fetches new ones for the places that are still free.
        while !candidates.is_empty() {
            let rejected_before = rejected.len();
            for candidate in candidates {
                if let JoinResult::Rejected(run) = self.try_join(batch, candidate).await {
                    rejected.push(run);
                }

                // Each try reads a task from the store, so let other futures run now and then. That is needless once
                // the batch is full, because `try_join` then rejects candidates without reading.
                tried_count += 1;
                if tried_count % CANDIDATES_PER_YIELD == 0 && !batch.is_full {
                    tokio::task::yield_now().await;
                }
            }

            // Only a rejection makes another round worthwhile. The candidates were fetched to fill all free places, so
            // if all were accepted, either no place is left or no more runs were due.
            let has_rejected_any = rejected.len() > rejected_before;
            if !has_rejected_any || batch.is_full || tried_count >= CANDIDATES_TRIED_MAX {
                break;
            }
            candidates = self.take_batch_candidates(batch.first_run, &batch.first_task, batch.members.len());
        }

        rejected
    }

    /// Reads the task of a queued run, and accepts the run for the batch if it can share the request and there is room.
    async fn try_join(&self, batch: &mut OpenBatch, candidate: WaitingRun) -> JoinResult {
        if batch.is_full || candidate.batch_kind == BatchKind::Unbatchable {
            return JoinResult::Rejected(candidate);
        }

        let Some(mut task) = self.load_task_if_usable(candidate.run) else {
            // Let the run start on its own, because that path handles deleted tasks and read errors.
            return JoinResult::Rejected(candidate.with_batch_kind(BatchKind::Unbatchable));
        };
        if batch.first_task.is_batch_offered
            && let Some(runs_max) = batch.first_task.batch_max
        {
            task.accept_offer(runs_max);
        }
        if !batch.suits(&task) {
            // Remember which batches would suit the run, so that other batches need not read its task again.
            return JoinResult::Rejected(candidate.with_batch_kind(task.batch_kind()));
        }

        // The run needs room both in the request's body and in its namespace's memory budget for batches.
        let has_reserved = self.try_reserve_bytes(batch, &task);
        if !has_reserved {
            batch.is_full = true;
            return JoinResult::Rejected(candidate);
        }

        self.start_and_add_run(batch, candidate.run, task).await;
        JoinResult::Accepted
    }

    /// Loads the run's task. Returns `None` if it was deleted, or cannot be read or used at the moment.
    fn load_task_if_usable(&self, run: Queued) -> Option<Box<LoadedTask>> {
        let group = self.0.parts.groups.get(run.group)?;
        self.load_task(&group, run).ok().flatten()
    }

    /// Reserves the bytes for one run of `task`, both in the batch's request and in the memory budget that all of the
    /// namespace's batches share. Returns `false`, and reserves nothing, if either lacks the room.
    fn try_reserve_bytes(&self, batch: &mut OpenBatch, task: &LoadedTask) -> bool {
        let bytes = item_bytes(&task.id, &task.body);
        if !batch.has_room_for(bytes) {
            return false;
        }

        let has_reserved = self.0.batch_bytes.lock().try_reserve(&batch.namespace, bytes);
        if has_reserved {
            batch.reserved_bytes += bytes;
        }
        has_reserved
    }

    /// Starts a run of `task`, and adds it to the batch if it has an attempt to send.
    async fn start_and_add_run(&self, batch: &mut OpenBatch, run: Queued, task: Box<LoadedTask>) {
        batch.runs_max = batch.runs_max_with(&task);

        let Some(active) = self.activate(run) else {
            // The task has changed, or this node no longer leads its Raft group.
            return;
        };
        if let Some(member) = self.prepare_member(active, task).await {
            batch.members.push(member);
        }
        batch.is_full = batch.members.len() >= batch.runs_max;
    }

    /// Prepares a run that the dispatcher has started (`active`) for a batch, by finding the attempt that its `task`
    /// should make now. If there is nothing to send, finishes the run and returns `None`.
    async fn prepare_member(&self, active: ActiveRun, task: Box<LoadedTask>) -> Option<Member> {
        let step = self.decide_step(&active.group, active.run, &task).await;

        match step {
            Step::Due {
                attempt,
                is_only_due_attempt,
            } => self.member_unless_skipped(active, task, attempt, is_only_due_attempt),
            Step::ReloadTask => {
                // This copy of the task is out of date. Have the run queued again, so that its task is read afresh.
                self.finish_unsent(active, AttemptReport::without_outcome(REVISIT_AT_ONCE));
                None
            }
            Step::SendNothing(report) => {
                self.finish_unsent(active, report);
                None
            }
        }
    }

    /// Turns a due attempt into a batch member. If the attempt is to be skipped, for example because it is too late,
    /// records that instead and returns `None`.
    fn member_unless_skipped(
        &self,
        active: ActiveRun,
        task: Box<LoadedTask>,
        attempt: DueAttempt,
        is_only_due_attempt: bool,
    ) -> Option<Member> {
        // A task makes one attempt at a time. If it has more that are due, the dispatcher must come back to the task as
        // soon as this one has ended. Otherwise no extra visit is needed.
        let next_step: NextStep = if is_only_due_attempt {
            NextStep::Nothing
        } else {
            REVISIT_AT_ONCE
        };

        if let Some(reason) = attempt.skip {
            let skipped = self.skip_record(active.run, &task, attempt, reason);
            self.finish_unsent(active, AttemptReport::with_outcome(skipped, next_step));
            return None;
        }
        Some(Member::new(active, task, attempt, next_step))
    }

    /// Finishes a run that sends no request: records any outcome in `report`, and hands the task back to its window.
    fn finish_unsent(&self, active: ActiveRun, report: AttemptReport) {
        // Only a busy queue delays the writing of outcomes, so `Calm` has this one written at once.
        self.record_and_release(active, Ok(report), Pressure::Calm);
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
