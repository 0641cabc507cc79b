//! Moves the next due times of a group's tasks after a change of their calendar, in bounded steps. `core/features/calendars.rs` computes them.

use std::collections::BTreeMap;

use crate::features::calendars::{CalendarParts, Leader, version_of};
use xcron_core::apply::View;
use xcron_core::features::calendars::{CalendarCopy, CalendarId, catch_up};
use xcron_core::features::periods::due::review;
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::flow::parts_of;
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, Move, SeenCalendar};
use xcron_core::task::{Task, TaskState, TaskView};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;

/// Number of tasks whose due times are recomputed before yielding, so that callbacks on the same thread are not
/// delayed.
const TASKS_AT_ONCE: usize = 8;

/// Scan progress for each calendar that still has tasks scheduled under an older version.
#[derive(Default)]
pub(super) struct Rescheduler {
    resume_positions: BTreeMap<CalendarId, Vec<u8>>,
    needs_another_scan: bool,
}

impl Rescheduler {
    /// Reschedules one page of tasks for each changed calendar. Returns whether any scan is unfinished.
    pub(super) async fn reschedule_next_pages(
        &mut self,
        leader: &Leader,
        calendars: &BTreeMap<String, CalendarCopy>,
    ) -> Result<bool, StoreError> {
        let store = leader.group.store();
        let mut positions = std::mem::take(&mut self.resume_positions);
        self.needs_another_scan = false;

        for (calendar_key, copy) in calendars {
            let version = version_of(copy);
            if !has_outdated_tasks(store, version)? {
                continue;
            }

            // Namespaces take turns at background work, so that a large one cannot hold up the others.
            let (namespace, _) = parts_of(calendar_key);
            let turn = leader.group.turn(namespace).await;
            let from = positions.remove(&version.id).unwrap_or_default();
            let (keys, next) = leader.tasks_of(version.id, &from)?;
            reschedule_tasks(leader, version, &keys).await?;
            drop(turn);

            if let Some(next) = next {
                self.resume_positions.insert(version.id, next);
            } else {
                // The scan is finished, but it has skipped any tasks that changed meanwhile.
                self.needs_another_scan |= has_outdated_tasks(store, version)?;
            }
        }

        Ok(!self.resume_positions.is_empty())
    }

    /// Returns whether a finished scan left outdated tasks, because they changed during the scan.
    pub(super) fn needs_another_scan(&self) -> bool {
        self.needs_another_scan
    }
}

/// Whether some task that uses the calendar is still scheduled under a version other than this one.
pub(super) fn has_outdated_tasks(store: &GroupStore, version: SeenCalendar) -> Result<bool, StoreError> {
    Ok(store.facet_count(version.id.users())? != store.facet_count(version.id.users_as_of(version.since_ms))?)
}

/// Moves the tasks' next due times to those under this `version` of their calendar, in one log entry.
async fn reschedule_tasks(leader: &Leader, version: SeenCalendar, keys: &[TaskKey]) -> Result<(), StoreError> {
    let mut moves = Vec::new();
    for chunk in keys.chunks(TASKS_AT_ONCE) {
        for &key in chunk {
            let Some(TaskView { task, state }) = read_task_if_outdated(leader.group.store(), version, key)? else {
                continue;
            };

            // The calendar may also decide which periods (days, weeks or months) the task must process.
            if let Some(op) = op_to_update_periods(leader, &task, &state)? {
                leader.group.commit(op).await;
            }
            moves.extend(recompute_due_time(&leader.parts, key, &task, &state).await);
        }
        tokio::task::yield_now().await;
    }

    if !moves.is_empty() {
        leader.propose(CalendarOp::Move { seen: version, moves }).await;
    }
    Ok(())
}

/// Reads the task if it is still scheduled under another version of its calendar than `version`. Returns `None` if the
/// task is up to date, or has been edited or deleted meanwhile.
fn read_task_if_outdated(
    store: &GroupStore,
    version: SeenCalendar,
    key: TaskKey,
) -> Result<Option<TaskView>, StoreError> {
    let Some(state) = store.state(key)? else {
        return Ok(None);
    };
    // A version is identified by the time at which it took effect.
    let is_up_to_date = state.calendar_ms == version.since_ms;
    if is_up_to_date {
        return Ok(None);
    }

    let Some(task) = store.task(key)? else { return Ok(None) };
    let was_edited_between_reads = task.revision != state.revision;
    let still_uses_calendar = state.extract.calendar == Some(version.id);
    if was_edited_between_reads || !still_uses_calendar {
        return Ok(None);
    }
    Ok(Some(TaskView { task, state }))
}

/// Returns the operation that updates the task's ledger (its record of periods), if it has one that is outdated.
fn op_to_update_periods(leader: &Leader, task: &Task, state: &TaskState) -> Result<Option<Op<'static>>, StoreError> {
    if state.ledger.is_none() {
        return Ok(None);
    }

    // After a restore from a backup, the update must allow for periods that the old cluster may have run.
    let last_restore = RestoredLedgers::read(leader.group.store().as_ref())?;
    Ok(review(task, state, last_restore, leader.parts.trusted_clock.best_ms()))
}

/// Computes the task's next due time under the present version of its calendar, on a blocking thread if that takes
/// long. Returns `None` if the task needs no update.
async fn recompute_due_time(parts: &CalendarParts, key: TaskKey, task: &Task, state: &TaskState) -> Option<Move> {
    // If the calendar leaves no further run, the task ends and is kept until `expire_ms`.
    let retention_ms = task.definition.retention_ms.unwrap_or(parts.retention_ms);
    let expire_ms = parts.trusted_clock.best_ms() + retention_ms;
    let reschedule = move |task: &Task, state: &TaskState| {
        // Skip a task whose schedule this release cannot parse. The dispatcher reports that error at the task's stored
        // due time.
        let timetable = task.timetable().ok()??;
        catch_up(key, &timetable, state, expire_ms)
    };

    let namespace = task.id.namespace();
    parts.searches.patiently(namespace, (task, state), reschedule).await
}
