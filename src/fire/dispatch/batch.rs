//! Gathers due fires that can share one request (doc/design/delivery.md#batch-delivery). `batch/send.rs` sends the batch.
//!
//! The first fire holds the request's concurrency permit. The due index has no URLs, so each candidate's task must be
//! read. A candidate that does not match returns to its queue, tagged with the kind of batch that it can join.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::fired::Fired;
use crate::dispatch::outcomes::Begun;
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Pressure, Queued};
use crate::window::Window;
use xcron_core::batch::item_bytes;
use xcron_runtime::fast_map::FastMap;
use xcron_types::limits::{BATCHED_BYTES_IN_FLIGHT_MAX, BATCHED_BYTES_MAX};

use self::send::Member;

mod send;

/// Maximum number of tasks read to fill one batch. The reader yields to the runtime after every `READ_AT_ONCE` tasks.
const READ_MAX: usize = 4_096;
const READ_AT_ONCE: usize = 64;
/// A batch with at least this many runs counts as a burst, so recording its outcomes may be delayed.
const RUNS_OF_A_BURST: usize = 64;

/// A fire (a due run) that waits in its flow's queue, with what is known about the batches that it can join.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueuedRun {
    pub(super) fire: Queued,
    /// When the fire became due, in milliseconds since the Unix epoch.
    pub(super) due_ms: u64,
    batch_kind: BatchKind,
}

/// Which batch a fire can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchKind {
    /// The fire's task has not been read yet.
    Unknown,
    None,
    /// The fire can only join a batch whose [`Fired::request_settings`] settings have this hash.
    Only(u64),
}

impl QueuedRun {
    pub(super) fn new(fire: Queued, due_ms: u64) -> Self {
        let batch_kind = if fire.is_result {
            BatchKind::None
        } else {
            BatchKind::Unknown
        };
        Self {
            fire,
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
            return BatchKind::None;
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
    fn take(&mut self, namespace: &Arc<str>, bytes: usize) -> bool {
        let used = self.namespaces.entry(namespace.clone()).or_default();
        let left_by_others = BATCHED_BYTES_IN_FLIGHT_MAX.saturating_sub(self.all - *used);
        if *used + bytes > left_by_others / 2 {
            return false;
        }

        *used += bytes;
        self.all += bytes;
        true
    }

    fn give_back(&mut self, namespace: &str, bytes: usize) {
        self.all -= bytes;
        match self.namespaces.get_mut(namespace) {
            Some(own) if *own > bytes => *own -= bytes,
            _ => drop(self.namespaces.remove(namespace)),
        }
    }
}

/// A batch that is being gathered.
struct OpenBatch {
    members: Vec<Member>,
    /// The lowest `batch.max` among the tasks in the batch.
    runs_max: usize,
    /// Size of the first run, which is always allowed. `bytes` counts the other runs, which are charged to
    /// [`BatchBytes`].
    first_bytes: usize,
    bytes: usize,
    bytes_max: usize,
    is_full: bool,
}

impl Dispatcher {
    /// Takes enough candidate runs to fill the batch whose first task is `first`, and which already contains
    /// `member_count` runs. Candidates come from the flow's queue, then from each Raft group's window (its in-memory
    /// timers), which may hold due runs that are not queued yet.
    pub(super) fn candidates(&self, fire: Queued, first: &Fired, member_count: usize) -> Vec<QueuedRun> {
        let parts = &self.0.parts;
        let batch_kind = first.batch_kind();
        let room = usize::from(first.batch_max.unwrap_or(0)).saturating_sub(member_count);

        let may_join = |run: &QueuedRun| run.batch_kind == BatchKind::Unknown || run.batch_kind == batch_kind;
        let mut candidates = self.0.queues.lock().take_for_batch(fire.target, room, may_join);
        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            return candidates;
        };
        if candidates.len() >= room {
            return candidates;
        }

        let per_group_max = self.per_group_max(fire.target);
        let namespace = Arc::from(first.id.namespace());

        // Start with the first fire's group, so that no group is always served last.
        for (group, shared_window) in parts.windows.all_from(fire.group) {
            let take_due = |window: &mut Window| {
                let tickets = window.take_due_of(fire.target, now_ms, room - candidates.len(), per_group_max);
                window.admit(fire.target, &namespace);
                tickets
            };
            let tickets = shared_window.with(take_due).unwrap_or_default();
            if !tickets.is_empty() {
                // Wake the group's loop, which may need to load more of this flow's timers from the due index.
                shared_window.wake();
            }

            let fires = tickets.into_iter().map(|ticket| Queued::new(group, ticket));
            candidates.extend(fires.map(|fire| QueuedRun::new(fire, now_ms)));
            if candidates.len() >= room {
                break;
            }
        }

        candidates
    }

    /// Sends one batch request containing `first`, which holds the concurrency permit, and the fires in `others` that
    /// fit.
    pub(super) async fn batch(&self, begun: Begun, first: Box<Fired>, others: Vec<QueuedRun>) {
        let fire = begun.fire;
        let namespace = Arc::<str>::from(first.id.namespace());
        let now = self.0.parts.clock.monotonic();
        let learned_bytes_max = self.0.speeds.lock().batch_bytes(fire.target, now);

        let mut batch = OpenBatch {
            members: Vec::with_capacity(1 + others.len()),
            runs_max: first.batch_max.unwrap_or(1).into(),
            first_bytes: item_bytes(&first.id, &first.body),
            bytes: 0,
            bytes_max: learned_bytes_max.unwrap_or(BATCHED_BYTES_MAX),
            is_full: false,
        };
        let first_task = first.clone();
        batch.members.extend(self.prepare_member(begun, first).await);

        let left_over = self.fill_batch(&mut batch, fire, &first_task, &namespace, others).await;
        if !left_over.is_empty() {
            self.0.queues.lock().put_first(fire.target, left_over);
            self.0.wanted.notify_one();
            self.start_allowed();
        }

        let reports = self.send_batch(fire, batch.members).await;
        self.0.batch_bytes.lock().give_back(&namespace, batch.bytes);

        // A large batch is a burst in itself, so recording its outcomes may wait.
        let batch_pressure = if reports.len() >= RUNS_OF_A_BURST {
            Pressure::Backlog
        } else {
            Pressure::Calm
        };
        let pressure = self.finish(fire).max(batch_pressure);
        for (begun, report) in reports {
            self.end(begun, Ok(report), pressure);
        }
    }

    /// Adds the candidates that can share a request with `first_task`, the task of the batch's first `fire`. Returns
    /// the others, which must go back to their queue.
    async fn fill_batch(
        &self,
        batch: &mut OpenBatch,
        fire: Queued,
        first_task: &Fired,
        namespace: &Arc<str>,
        mut candidates: Vec<QueuedRun>,
    ) -> Vec<QueuedRun> {
        let mut rejected = Vec::new();
        let mut tasks_read = 0;

        while !candidates.is_empty() {
            let rejected_before = rejected.len();
            for candidate in candidates {
                if let Some(run) = self.try_join(batch, first_task, namespace, candidate).await {
                    rejected.push(run);
                }

                tasks_read += 1;
                if tasks_read % READ_AT_ONCE == 0 && !batch.is_full {
                    tokio::task::yield_now().await;
                }
            }

            // Look for more candidates only to replace those that were just rejected.
            if rejected.len() == rejected_before || batch.is_full || tasks_read >= READ_MAX {
                break;
            }
            candidates = self.candidates(fire, first_task, batch.members.len());
        }

        rejected
    }

    /// Adds a queued run to the batch if it has the same request settings as `first_task`, and fits. Returns the run if
    /// it must go back to the queue. `None` means that it has joined the batch, or has nothing to send.
    async fn try_join(
        &self,
        batch: &mut OpenBatch,
        first_task: &Fired,
        namespace: &Arc<str>,
        mut candidate: QueuedRun,
    ) -> Option<QueuedRun> {
        if batch.is_full || candidate.batch_kind == BatchKind::None {
            return Some(candidate);
        }

        // An unreadable task is left to the unbatched path, which handles deleted tasks and read errors.
        let fire = candidate.fire;
        let group = self.0.parts.groups.get(fire.group);
        let Some(task) = group.and_then(|group| self.read(&group, fire).ok().flatten()) else {
            candidate.batch_kind = BatchKind::None;
            return Some(candidate);
        };

        // The lowest `batch.max` of any member applies. A task that allows no batches never fits.
        let runs_max = batch.runs_max.min(task.batch_max.unwrap_or(0).into());
        if batch.members.len() >= runs_max || task.request_settings() != first_task.request_settings() {
            // Remember which batches suit this task, so that the others need not read it again.
            candidate.batch_kind = task.batch_kind();
            return Some(candidate);
        }

        // The run must fit both in this request and in the namespace's budget for all its batches in flight.
        let bytes = item_bytes(&task.id, &task.body);
        let fits = batch.first_bytes + batch.bytes + bytes <= batch.bytes_max;
        if !fits || !self.0.batch_bytes.lock().take(namespace, bytes) {
            batch.is_full = true;
            return Some(candidate);
        }
        batch.bytes += bytes;
        batch.runs_max = runs_max;

        if let Some(begun) = self.begin(fire) {
            batch.members.extend(self.prepare_member(begun, task).await);
            batch.is_full = batch.members.len() >= runs_max;
        }
        None
    }

    /// Turns the task's next attempt into a batch member. If there is nothing to send now, finishes handling the task,
    /// including recording a skipped run, and returns `None`.
    async fn prepare_member(&self, begun: Begun, task: Box<Fired>) -> Option<Member> {
        let report = match self.step(&begun.group, begun.fire, &task).await {
            Step::Due { attempt, is_last } => {
                // A task's attempts never overlap. `Defer(0)` makes the task due again at once, for a later batch.
                let next_step = if is_last { NextStep::Nothing } else { NextStep::Defer(0) };
                let Some(skip_reason) = attempt.skip else {
                    return Some(Member::new(begun, task, attempt, next_step));
                };

                let skipped = self.skip(begun.fire, &task, attempt, skip_reason);
                AttemptReport {
                    settle: Some(skipped.into()),
                    ..AttemptReport::nothing(next_step)
                }
            }
            Step::Again => AttemptReport::nothing(NextStep::Defer(0)),
            Step::Done(report) => report,
        };

        self.end(begun, Ok(report), Pressure::Calm);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_bytes_for_the_batches_of_others() {
        let (mut bytes, [a, b]) = (BatchBytes::default(), ["a", "b"].map(Arc::<str>::from));
        let fill = |bytes: &mut BatchBytes, namespace| (0..100).filter(|_| bytes.take(namespace, 1 << 20)).count();
        assert_eq!([fill(&mut bytes, &a), fill(&mut bytes, &b)], [32, 16]);
        bytes.give_back("a", 32 << 20);
        assert_eq!(fill(&mut bytes, &b), 16);
    }
}
