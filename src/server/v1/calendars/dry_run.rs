//! `?dry_run=true`: the runs that a change of a calendar would move, add or remove.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::search::run_search;
use crate::v1::directory::Editor;
use xcron_cluster::router::{Consistency, Cursor};
use xcron_core::features::calendars::CalendarId;
use xcron_core::features::periods::notes::of_calendar;
use xcron_core::secondary_index::Facet;
use xcron_core::task::{Life, Task};
use xcron_schedule::{Calendar, Day, steps};
use xcron_types::calendars::{CalendarEffect, RunChange};
use xcron_types::json::Timestamp;
use xcron_types::limits::{CALENDAR_DRY_RUN_CHANGES_MAX, CALENDAR_DRY_RUN_TASKS_MAX, REQUEST_STEPS_MAX};

/// Time limit for reading a calendar's tasks. After it, the dry run uses the tasks read so far.
const READ_TIME: Duration = Duration::from_secs(2);
const NOTES_MAX: usize = 20;

/// Returns the runs that replacing the calendar `old` by `new` would change, and notes on past dates.
pub(super) async fn effect(
    api: &ApiState,
    editor: &Editor,
    name: &str,
    old: Option<&Calendar>,
    new: Calendar,
) -> Result<(CalendarEffect, Vec<String>), ApiError> {
    let Some(old) = old else {
        return Ok(Default::default());
    };

    let reading = read_users(api, editor, name, old, &new);
    let Some(users) = within(editor.limit, reading).await else {
        return Err(timed_out(editor.limit, "could not read the calendar's tasks", "retry"));
    };
    let CalendarUsers { tasks, has_more, notes } = users?;

    let old = Arc::new(old.clone());
    let new = Arc::new(new);
    let now_ms = api.clock.wall_ms();
    let search = move || Ok(compare(&tasks, &old, &new, now_ms));

    let mut effect = run_search(api, editor.namespace.as_str(), search).await?;
    effect.truncated |= has_more;
    Ok((effect, notes))
}

/// Collects the earliest changes to the runs of `tasks`, as far as one request's search steps allow.
fn compare(tasks: &[Task], old: &Arc<Calendar>, new: &Arc<Calendar>, now_ms: u64) -> CalendarEffect {
    let dates = old.days.affected_by(&new.days, Day::at(now_ms));
    let mut effect = CalendarEffect::default();

    let finished = steps::within(REQUEST_STEPS_MAX, || {
        for task in tasks {
            let task_changes = changes(task, old, new, &dates, now_ms).unwrap_or_default();
            effect.changes.extend(task_changes);
            effect.tasks += 1;

            effect.changes.sort_by_key(|change| change.date);
            effect.truncated |= effect.changes.len() > CALENDAR_DRY_RUN_CHANGES_MAX;
            effect.changes.truncate(CALENDAR_DRY_RUN_CHANGES_MAX);
        }
    });

    effect.truncated |= finished.is_none();
    effect
}

/// The pending tasks that use a calendar.
pub(super) struct CalendarUsers {
    /// The tasks, without their callback bodies.
    tasks: Vec<Task>,
    has_more: bool,
    /// How the calendar's new version affects the past dates of these tasks.
    pub(super) notes: Vec<String>,
}

/// Reads the pending tasks that use a calendar, up to the limits on their number and on time.
pub(super) async fn read_users(
    api: &ApiState,
    editor: &Editor,
    name: &str,
    old: &Calendar,
    new: &Calendar,
) -> Result<CalendarUsers, ApiError> {
    let id = CalendarId::of(editor.namespace.as_str(), name);
    let deadline = api.clock.monotonic() + READ_TIME;

    let mut tasks = Vec::new();
    let mut notes = Vec::new();
    let mut next = Some(Cursor::default());
    while tasks.len() <= CALENDAR_DRY_RUN_TASKS_MAX && api.clock.monotonic() < deadline {
        let Some(from) = next.take() else { break };
        let index = Some(Facet::Label(id.label()));
        let reading = api.tasks.page_of(&editor.namespace, index, from, Consistency::Stale);
        let page = reading.await.map_err(|failed| read_error(failed, "id"))?;

        for mut view in page.tasks {
            if notes.len() < NOTES_MAX {
                notes.extend(of_calendar(&view, &old.days, &new.days, api.clock.wall_ms()));
            }
            if view.state.life == Life::Pending && view.state.extract.calendar == Some(id) {
                // Bodies can be large, and do not affect the schedule.
                view.task.definition.callback.body = Vec::new();
                tasks.push(view.task);
            }
        }
        next = page.next;
    }

    let has_more = next.is_some() || tasks.len() > CALENDAR_DRY_RUN_TASKS_MAX;
    tasks.truncate(CALENDAR_DRY_RUN_TASKS_MAX);
    if notes.len() >= NOTES_MAX {
        notes.push("More tasks may be affected.".to_owned());
    }
    Ok(CalendarUsers { tasks, has_more, notes })
}

/// Compares one task's runs on `dates` under two versions of its calendar. Returns `None` if it has no business days.
fn changes(
    task: &Task,
    old: &Arc<Calendar>,
    new: &Arc<Calendar>,
    dates: &BTreeSet<Day>,
    now_ms: u64,
) -> Option<Vec<RunChange>> {
    let timetable_with = |calendar: &Arc<Calendar>| {
        let mut task = task.clone();
        task.definition.bounds.calendar.as_mut()?.attached = Some(calendar.clone());
        task.timetable().ok()?
    };
    let old = timetable_with(old)?;
    let new = timetable_with(new)?;

    let span = (now_ms.max(old.start_ms.saturating_sub(1)), old.end_ms);
    let changes = old
        .business()?
        .changes(new.business()?, dates, span)
        .map(|(date, change, from_ms, to_ms)| RunChange {
            task: task.id.id().to_owned(),
            date: date.date(),
            change,
            from: from_ms.map(Timestamp::from_millis),
            to: to_ms.map(Timestamp::from_millis),
        });

    // One more than the limit tells the caller that the list is truncated.
    Some(changes.take(CALENDAR_DRY_RUN_CHANGES_MAX + 1).collect())
}
