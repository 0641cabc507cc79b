//! Searches the tasks of the groups that this node leads for next due times that do not match their schedules. Corrects them by
//! an operation in the log.
//!
//! A group is checked after each start of a leadership (a new release may have new rules for a time zone), once a day, and when a
//! clock that had jumped is trusted again. The number of tasks per second is limited, so the cost is very low.
//! `core/drift.rs` computes the correct due time. Started by `node/time.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use xcron_cluster::raft::{Group, Groups, Leadership};
use xcron_core::apply::View;
use xcron_core::drift::corrected;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{Op, Reply, Reschedule};
use xcron_core::task::{Task, TaskState};
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::searches::Searches;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::StoreError;
use xcron_types::id::GroupId;

/// Delay between two batches of tasks.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Further delay when all groups are checked.
const IDLE_DELAY: Duration = Duration::from_millis(800);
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

/// The progress of the check of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Round {
    leadership: Leadership,
    /// Number of clock corrections when the check began.
    corrections: u64,
    /// Whether the group could index a task anew then.
    is_tracking: bool,
    /// The next row to check, or the time at which the check was finished.
    next: Result<Vec<u8>, Duration>,
}

impl Scrub {
    /// Runs for as long as it is polled.
    pub async fn run(self) {
        let corrections = self.trusted_clock.corrections();
        let (mut rounds, log) = (BTreeMap::new(), LogLimit::default());
        loop {
            tokio::time::sleep(BATCH_DELAY).await;
            let Some(now_ms) = self.trusted_clock.wall_ms() else {
                continue;
            };
            let epoch = *corrections.borrow();
            let Some((group, round)) = self.next(&mut rounds, epoch) else {
                tokio::time::sleep(IDLE_DELAY).await;
                continue;
            };
            match self.look(&group, round, now_ms).await {
                Ok(0) => {}
                Ok(moved) => {
                    if let Some(unlogged) = log.line((), self.clock.monotonic()) {
                        tracing::warn!(
                            moved,
                            group = group.id().0,
                            unlogged,
                            "corrected next run times that did not match their schedules: the clock was wrong when \
                             they were computed, or the rules of a time zone or a release have changed"
                        );
                    }
                }
                Err(fault) => return self.failure.report(fault.to_string()),
            }
        }
    }

    /// A group that this node leads and that is not checked completely, with its progress.
    fn next<'r>(&self, rounds: &'r mut BTreeMap<GroupId, Round>, corrections: u64) -> Option<(Group, &'r mut Round)> {
        let now = self.clock.monotonic();
        for group in self.groups.with_tasks() {
            let Some(leadership) = group.authority() else {
                rounds.remove(&group.id());
                continue;
            };
            let fresh = Round {
                leadership,
                corrections,
                next: Ok(Vec::new()),
                is_tracking: group.store().has_started_tracking(),
            };
            let round = rounds.entry(group.id()).or_insert_with(|| fresh.clone());
            let is_old = matches!(round.next, Err(done) if now >= done + CHECK_INTERVAL);
            if (round.leadership, round.corrections, round.is_tracking) != (leadership, corrections, fresh.is_tracking)
                || is_old
            {
                *round = fresh;
            }
        }
        let (id, round) = rounds.iter_mut().find(|(_, round)| round.next.is_ok())?;
        Some((self.groups.get(*id)?, round))
    }

    /// Checks the next tasks of a group. Returns the number of corrections.
    async fn look(&self, group: &Group, round: &mut Round, now_ms: u64) -> Result<u64, StoreError> {
        let Ok(from) = &round.next else { return Ok(0) };
        let store = group.store();
        let (states, next) = store.states_bounded(from, BATCH_TASKS)?;
        let mut ops = Vec::new();
        for (_, key, state) in &states {
            // A one-shot that is due or over need not be read.
            if state.next_due_ms.is_none_or(|due_ms| due_ms <= now_ms) && state.pause.is_none() && state.dues_past < 2 {
                continue;
            }
            let Some(task) = store.task(*key)? else { continue };
            if round.is_tracking && task.definition.schedule.is_periodic() && !state.is_recurring() {
                let op = TrackingOp::Reindex {
                    key: *key,
                    revision: task.revision,
                };
                // If it fails, the next check finds the task again.
                let _ = group.propose_waiting(&Op::Tracking(Box::new(op))).await;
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
                    generation: round.leadership.generation,
                    revision: state.revision,
                    expected_ms: state.next_due_ms.unwrap_or(0),
                    next_due_ms: due_ms,
                })
            }));
        }
        round.next = next.ok_or_else(|| self.clock.monotonic());
        let replies = join_all(ops.iter().map(|op| group.propose_waiting(op))).await;
        // A correction that was not recorded is found by the next check.
        Ok(replies.iter().filter(|reply| matches!(reply, Ok(Reply::Done))).count() as u64)
    }
}
