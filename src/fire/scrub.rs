//! Searches the tasks of the groups that this node leads for next due times that do not match their schedules. Corrects them by
//! an operation in the log.
//!
//! A group is checked after each start of a leadership (a new release may have new rules for a time zone), once a day, and when a
//! clock that had jumped is trusted again. The number of tasks per second is limited, so the cost is very low.
//! `core/drift.rs` computes the correct due time. Started by `node/time.rs`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use xcron_cluster::raft::Groups;
use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::drift::corrected;
use xcron_core::op::ledger::LedgerOp;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{Op, Reschedule};
use xcron_core::task::{Task, TaskState};
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::searches::Searches;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::StoreError;
use xcron_storage::store::group::TaskRow;

/// Delay between two batches of tasks.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How often a group that is checked looks for a reason to check again.
const IDLE_DELAY: Duration = Duration::from_secs(1);
/// Tasks in a batch; this makes 500 a second.
const BATCH_TASKS: usize = 100;
/// Time after which a group is checked again.
const CHECK_INTERVAL: Duration = Duration::from_hours(24);

pub struct Scrub {
    pub groups: Groups,
    pub searches: Searches,
    pub trusted_clock: TrustedClock,
    pub clock: Arc<dyn Clock>,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
}

impl Scrub {
    /// Runs for as long as it is polled.
    pub async fn run(self) {
        let (scrub, log) = (Arc::new(self), Arc::<LogLimit<()>>::default());
        let start = |group| -> LeaderLoop { Box::pin(scrub.clone().keep(group, log.clone())) };
        supervise("checking due times", &scrub.groups, &scrub.failure, &start).await;
    }

    async fn keep(self: Arc<Self>, group: LedGroup, log: Arc<LogLimit<()>>) -> Result<Infallible, StoreError> {
        let corrections = self.trusted_clock.corrections();
        // A check begins again when the clock was corrected.
        let epoch = || *corrections.borrow();
        loop {
            let (began, mut next) = (epoch(), Some(Vec::new()));
            while let Some(from) = next.as_ref().filter(|_| epoch() == began) {
                // A batch has tasks of all namespaces.
                let _turn = group.turn("").await;
                tokio::time::sleep(BATCH_DELAY).await;
                let Some((now_ms, own)) = self.trusted_clock.wall_ms().zip(group.authority()) else {
                    continue;
                };
                let states;
                (states, next) = group.store().schedules_bounded(from, BATCH_TASKS)?;
                if let moved @ 1.. = self.look(&group, own.generation, &states, now_ms).await?
                    && let Some(unlogged) = log.line((), self.clock.monotonic())
                {
                    tracing::warn!(
                        moved,
                        group = group.id().0,
                        unlogged,
                        "corrected next run times that did not match their schedules: the clock was wrong when \
                         they were computed, or the rules of a time zone or a release have changed"
                    );
                }
            }
            let again = self.clock.monotonic() + CHECK_INTERVAL;
            while epoch() == began && self.clock.monotonic() < again {
                tokio::time::sleep(IDLE_DELAY).await;
            }
        }
    }

    /// Checks the next tasks of a group. Returns the number of corrections.
    async fn look(
        &self,
        group: &LedGroup,
        generation: u64,
        states: &[TaskRow],
        now_ms: u64,
    ) -> Result<usize, StoreError> {
        let (store, mut ops) = (group.store(), Vec::new());
        for (_, key, state) in states {
            // This also finds the ledgers of deleted tasks, which are not indexed before their upgrade.
            if state.any_ledger().is_some_and(|ledger| !ledger.is_upgraded()) {
                group.commit(LedgerOp::upgrade(*key, now_ms)).await;
            }
            // A one-shot that is due or over need not be read.
            if state.next_due_ms.is_none_or(|due_ms| due_ms <= now_ms) && state.pause.is_none() && state.dues_past < 2 {
                continue;
            }
            let Some(task) = store.task(*key)? else { continue };
            if task.definition.schedule.is_periodic() && !state.is_recurring() {
                let op = TrackingOp::Reindex {
                    key: *key,
                    revision: task.revision,
                };
                group.commit(Op::Tracking(Box::new(op))).await;
            }
            if !task.definition.bounds.exclude.is_empty() && store.has_rezoned_exclusion(*key)? {
                tracing::warn!(
                    task = task.id.as_str(),
                    timezone = task.definition.timezone(),
                    "this task's exclusions now follow the CRON_TZ= of its cron expression, which may move its runs; check it \
                     with 'xcron task explain'. Any update of the task ends this warning"
                );
            }
            // A schedule that this release cannot read is reported when it is due.
            let correct = move |task: &Task, state: &TaskState| corrected(task, state, now_ms).unwrap_or_default();
            let due_ms = self
                .searches
                .patiently(task.id.namespace(), (&task, state), correct)
                .await;
            // Many short searches add up.
            if task.definition.schedule.is_mixed(&task.definition.bounds) {
                tokio::task::yield_now().await;
            }
            ops.extend(due_ms.map(|due_ms| {
                Op::Reschedule(Reschedule {
                    key: *key,
                    generation,
                    revision: state.revision,
                    expected_ms: state.next_due_ms.unwrap_or(0),
                    next_due_ms: due_ms,
                })
            }));
        }
        let done = join_all(ops.into_iter().map(|op| group.commit(op))).await;
        Ok(done.into_iter().filter(|is_done| *is_done).count())
    }
}
