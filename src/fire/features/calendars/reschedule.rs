//! Moves the next due times of a group's tasks after a change of their calendar, in bounded steps. `core/features/calendars.rs` computes them.

use std::collections::BTreeMap;

use crate::features::calendars::{CalendarParts, Leader, version_of};
use xcron_core::apply::View;
use xcron_core::features::calendars::{CalendarCopy, CalendarId, catch_up};
use xcron_core::features::periods::due::review;
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::flow::parts_of;
use xcron_core::op::calendar::{CalendarOp, Move, SeenCalendar};
use xcron_core::task::{Task, TaskState, TaskView};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;

/// Number of tasks whose due times are recomputed before yielding, so that callbacks on the same thread are not
/// delayed.
const TASKS_AT_ONCE: usize = 8;

/// What remains to be done after one page of each changed calendar's tasks has been rescheduled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// Some calendar has further pages of tasks.
    MorePages,
    /// All pages are done, but some tasks are still outdated, for example because they changed during the scan.
    NeedsAnotherScan,
}

/// Scan progress for each calendar that still has tasks scheduled under an older version.
#[derive(Default)]
pub(super) struct Rescheduler {
    resume_positions: BTreeMap<CalendarId, Vec<u8>>,
}

impl Rescheduler {
    /// Reschedules one page of tasks for each changed calendar, and returns what remains to be done.
    pub(super) async fn reschedule_next_pages(
        &mut self,
        leader: &Leader,
        calendars: &BTreeMap<String, CalendarCopy>,
    ) -> Result<Progress, StoreError> {
        let store = leader.group.store();
        let mut next_positions = BTreeMap::new();
        let mut has_left_outdated_tasks = false;

        for (calendar_key, copy) in calendars {
            let calendar = version_of(copy);
            if !has_outdated_tasks(store, calendar)? {
                continue;
            }

            let (namespace, _name) = parts_of(calendar_key);
            // A new scan starts at the empty position, which is the first page.
            let from = self.resume_positions.remove(&calendar.id).unwrap_or_default();
            if let Some(next_page) = reschedule_page(leader, namespace, calendar, &from).await? {
                next_positions.insert(calendar.id, next_page);
            } else {
                // That was the last page. A task that changed while it was being rescheduled was skipped, and may still
                // be outdated.
                has_left_outdated_tasks |= has_outdated_tasks(store, calendar)?;
            }
        }
        self.resume_positions = next_positions;

        if !self.resume_positions.is_empty() {
            Ok(Progress::MorePages)
        } else if has_left_outdated_tasks {
            Ok(Progress::NeedsAnotherScan)
        } else {
            Ok(Progress::Done)
        }
    }
}

/// Whether some task that uses the calendar is still scheduled under a version other than this one.
pub(super) fn has_outdated_tasks(store: &GroupStore, version: SeenCalendar) -> Result<bool, StoreError> {
    Ok(store.index_count(version.id.users())? != store.index_count(version.id.users_as_of(version.since_ms))?)
}

/// Reschedules the page of the `calendar`'s tasks that starts at `from`. Returns where the next page starts, or `None`
/// after the last page.
async fn reschedule_page(
    leader: &Leader,
    namespace: &str,
    calendar: SeenCalendar,
    from: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    // Namespaces take turns at background work, so that a large one cannot hold up the others.
    let _turn = leader.group.turn(namespace).await;
    let (keys, next_page) = leader.tasks_of(calendar.id, from)?;
    reschedule_tasks(leader, calendar, &keys).await?;
    Ok(next_page)
}

/// Brings the tasks in line with a new `version` of their calendar. If a write fails, the tasks stay outdated, and a
/// later scan finds them.
async fn reschedule_tasks(leader: &Leader, version: SeenCalendar, keys: &[TaskKey]) -> Result<(), StoreError> {
    let mut moves = Vec::new();
    for chunk in keys.chunks(TASKS_AT_ONCE) {
        for &key in chunk {
            let Some(TaskView { task, state }) = read_task_if_outdated(leader.group.store(), version, key)? else {
                continue;
            };
            // The calendar also decides the task's periods: the days, weeks or months that it must process. These are
            // written now, task by task, while the new due times are collected in `moves`.
            update_periods(leader, &task, &state).await?;
            moves.extend(recompute_due_time(&leader.parts, key, &task, &state).await);
        }
        tokio::task::yield_now().await;
    }

    // Write all new due times in one log entry, which names the version that they were computed from.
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
    // A calendar version is identified by `since_ms`, the time at which it took effect. `calendar_ms` is the `since_ms`
    // of the version under which the task was scheduled.
    let is_up_to_date = state.calendar_ms == version.since_ms;
    if is_up_to_date {
        return Ok(None);
    }

    let Some(task) = store.task(key)? else { return Ok(None) };
    let was_edited_between_reads = task.revision != state.revision;
    // `definition_summary` is the state's copy of some fields of the task's definition.
    let still_uses_calendar = state.definition_summary.calendar == Some(version.id);
    if was_edited_between_reads || !still_uses_calendar {
        return Ok(None);
    }
    Ok(Some(TaskView { task, state }))
}

/// Updates the task's ledger (its record of periods), if it has one that is outdated. A failed write is ignored,
/// because the dispatcher makes the same update before the task's next attempt.
async fn update_periods(leader: &Leader, task: &Task, state: &TaskState) -> Result<(), StoreError> {
    if state.ledger.is_none() {
        return Ok(());
    }

    // After a restore from a backup, the update must allow for periods that the old cluster may have run.
    let last_restore = RestoredLedgers::read(leader.group.store().as_ref())?;
    let update_if_outdated = review(task, state, last_restore, leader.parts.trusted_clock.best_ms());
    if let Some(update) = update_if_outdated {
        leader.group.commit(update).await;
    }
    Ok(())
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
