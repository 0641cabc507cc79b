//! Moves the next due times of a group's tasks after a change of their calendar, in bounded steps. `core/features/calendars.rs` computes them.

use std::collections::BTreeMap;

use crate::features::calendars::{Leader, version_of};
use xcron_core::apply::View;
use xcron_core::features::calendars::{CalendarCopy, CalendarId, catch_up};
use xcron_core::features::periods::due::review;
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::flow::parts_of;
use xcron_core::op::calendar::{CalendarOp, Move, SeenCalendar};
use xcron_core::task::{Task, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;

/// Number of tasks whose due times are recomputed before yielding, so that callbacks on the same thread are not
/// delayed.
const TASKS_AT_ONCE: usize = 8;

/// Scan progress for each calendar that still has tasks scheduled under an older version.
#[derive(Default)]
pub(super) struct Sweeps {
    resume_positions: BTreeMap<CalendarId, Vec<u8>>,
    has_missed_tasks: bool,
}

impl Sweeps {
    /// Reschedules one page of tasks for each changed calendar. Returns whether any scan is unfinished.
    pub(super) async fn advance(
        &mut self,
        leader: &Leader,
        calendars: &BTreeMap<String, CalendarCopy>,
    ) -> Result<bool, StoreError> {
        let store = leader.group.store();
        let mut positions = std::mem::take(&mut self.resume_positions);
        self.has_missed_tasks = false;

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

            let mut moves = Vec::new();
            for chunk in keys.chunks(TASKS_AT_ONCE) {
                for key in chunk {
                    moves.extend(plan_reschedule(leader, version, *key).await?);
                }
                tokio::task::yield_now().await;
            }
            if !moves.is_empty() {
                leader.propose(CalendarOp::Move { seen: version, moves }).await;
            }
            drop(turn);

            if let Some(next) = next {
                self.resume_positions.insert(version.id, next);
            } else {
                self.has_missed_tasks |= has_outdated_tasks(store, version)?;
            }
        }

        Ok(!self.resume_positions.is_empty())
    }

    /// Returns whether a finished scan left outdated tasks, because they changed during the scan.
    pub(super) fn has_missed_tasks(&self) -> bool {
        self.has_missed_tasks
    }
}

/// Whether some task that uses the calendar is still scheduled under a version other than this one.
pub(super) fn has_outdated_tasks(store: &GroupStore, version: SeenCalendar) -> Result<bool, StoreError> {
    Ok(store.facet_count(version.id.users())? != store.facet_count(version.id.users_as_of(version.since_ms))?)
}

/// Computes a task's next due time under this `version` of its calendar, for the caller to commit. Returns `None` if
/// the task is up to date, or has changed meanwhile. Any change to the task's periods is committed here.
async fn plan_reschedule(leader: &Leader, version: SeenCalendar, key: TaskKey) -> Result<Option<Move>, StoreError> {
    let store = leader.group.store();
    let parts = &leader.parts;

    let Some(state) = store.state(key)? else {
        return Ok(None);
    };
    // A version is identified by the time at which it took effect.
    let is_up_to_date = state.calendar_ms == version.since_ms;
    if is_up_to_date {
        return Ok(None);
    }
    let Some(task) = store.task(key)? else { return Ok(None) };
    if task.revision != state.revision || state.extract.calendar != Some(version.id) {
        return Ok(None);
    }

    // The calendar may also decide which periods (days, weeks or months) the task must process, so update its record of
    // them.
    if state.ledger.is_some() {
        let restored = RestoredLedgers::read(store.as_ref())?;
        if let Some(op) = review(&task, &state, restored, parts.trusted_clock.best_ms()) {
            leader.group.commit(op).await;
        }
    }

    let retention_ms = task.definition.retention_ms.unwrap_or(parts.retention_ms);
    let expire_ms = parts.trusted_clock.best_ms() + retention_ms;
    let reschedule = move |task: &Task, state: &TaskState| {
        // Skip a task whose schedule this release cannot parse. The dispatcher reports that error at the task's stored
        // due time.
        let timetable = task.timetable().ok()??;
        catch_up(key, &timetable, state, expire_ms)
    };

    // The search for the next due time moves to a blocking thread if it takes long.
    let namespace = task.id.namespace();
    Ok(parts.searches.patiently(namespace, (&task, &state), reschedule).await)
}
