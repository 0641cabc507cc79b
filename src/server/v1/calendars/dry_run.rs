//! `?dry_run=true`: the runs that a change of a calendar would move, add or remove.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::{timed_out, within};
use crate::http::search::offload_if_slow;
use crate::v1::directory::ResourceCaller;
use crate::v1::reads::failed_read_error;
use xcron_cluster::router::{Consistency, Cursor, Page};
use xcron_core::features::calendars::CalendarId;
use xcron_core::features::periods::notes;
use xcron_core::secondary_index::IndexTerm;
use xcron_core::task::{Life, Task, TaskView};
use xcron_schedule::{Calendar, Day, Timetable, steps};
use xcron_types::calendars::{CalendarEffect, RunChange};
use xcron_types::json::Timestamp;
use xcron_types::limits::{CALENDAR_DRY_RUN_CHANGES_MAX, CALENDAR_DRY_RUN_TASKS_MAX, REQUEST_STEPS_MAX};

/// Time limit for reading a calendar's tasks. After it, the dry run uses the tasks read so far.
const READ_TIME: Duration = Duration::from_secs(2);
const NOTES_MAX: usize = 20;

/// Returns the runs that replacing the calendar `old` by `new` would change, and notes on past dates. `old` is `None`
/// if the calendar is being created, which changes no runs.
pub(super) async fn preview_change(
    api: &ApiState,
    caller: &ResourceCaller,
    name: &str,
    old: Option<&Calendar>,
    new: Calendar,
) -> Result<(CalendarEffect, Vec<String>), ApiError> {
    let Some(old) = old else {
        return Ok(Default::default());
    };

    let timeout = caller.timeout;
    let reading = read_calendar_tasks(api, caller, name, old, &new);
    let Some(calendar_tasks) = within(timeout, reading).await else {
        return Err(timed_out(timeout, "could not read the calendar's tasks", "retry"));
    };
    let CalendarTasks { tasks, has_more, notes } = calendar_tasks?;

    // Computing the due times can be slow, so `offload_if_slow` may move the comparison to another thread.
    let old = Arc::new(old.clone());
    let new = Arc::new(new);
    let now_ms = api.clock.wall_ms();
    let compare_runs = move || Ok(collect_run_changes(&tasks, &old, &new, now_ms));

    let mut effect = offload_if_slow(api, caller.namespace.as_str(), compare_runs).await?;
    effect.truncated |= has_more;
    Ok((effect, notes))
}

/// Collects the earliest runs of `tasks` that differ between two versions of a calendar. The result is `truncated` if
/// there are too many, or if computing their due times takes more steps than one request may use.
fn collect_run_changes(tasks: &[Task], old: &Arc<Calendar>, new: &Arc<Calendar>, now_ms: u64) -> CalendarEffect {
    let affected_dates = old.days.affected_by(&new.days, Day::at(now_ms));
    let mut effect = CalendarEffect::default();

    // `steps::within` limits the work of all schedule searches in the closure. Once the budget is spent, they find
    // nothing more, and `within` returns `None`.
    let finished = steps::within(REQUEST_STEPS_MAX, || {
        for task in tasks {
            // `None` means that the task's schedule is invalid or ignores business days, so none of its runs change.
            let task_changes = run_changes_of_task(task, old, new, &affected_dates, now_ms).unwrap_or_default();
            effect.changes.extend(task_changes);
            effect.tasks += 1;

            // Keep only the earliest changes.
            effect.changes.sort_by_key(|change| change.date);
            effect.truncated |= effect.changes.len() > CALENDAR_DRY_RUN_CHANGES_MAX;
            effect.changes.truncate(CALENDAR_DRY_RUN_CHANGES_MAX);
        }
    });

    effect.truncated |= finished.is_none();
    effect
}

/// The pending tasks that use a calendar.
#[derive(Default)]
pub(super) struct CalendarTasks {
    /// The tasks, without their callback bodies.
    pub(super) tasks: Vec<Task>,
    has_more: bool,
    /// How the calendar's new version affects the past dates of these tasks.
    pub(super) notes: Vec<String>,
}

impl CalendarTasks {
    /// Adds a task if it is still pending and uses the calendar.
    fn add_if_pending_and_using_calendar(&mut self, TaskView { mut task, state }: TaskView, calendar_id: CalendarId) {
        let uses_calendar = state.definition_summary.calendar == Some(calendar_id);
        if state.life == Life::Pending && uses_calendar {
            // Bodies can be large, and do not affect the schedule.
            task.definition.callback.body = Vec::new();
            self.tasks.push(task);
        }
    }

    /// Cuts the tasks down to their limit, and marks the tasks or the notes as incomplete if they reached theirs.
    fn truncate_and_mark_if_incomplete(&mut self) {
        self.has_more |= self.tasks.len() > CALENDAR_DRY_RUN_TASKS_MAX;
        self.tasks.truncate(CALENDAR_DRY_RUN_TASKS_MAX);
        if self.notes.len() >= NOTES_MAX {
            self.notes.push("More tasks may be affected.".to_owned());
        }
    }
}

/// Reads the pending tasks that use the calendar `name`. Stops early and sets `has_more` after `READ_TIME`, or when
/// there are more tasks than a dry run may check.
///
/// Also collects notes on how the change from `old` to `new` affects past dates. Those concern finished tasks too.
pub(super) async fn read_calendar_tasks(
    api: &ApiState,
    caller: &ResourceCaller,
    name: &str,
    old: &Calendar,
    new: &Calendar,
) -> Result<CalendarTasks, ApiError> {
    let calendar_id = CalendarId::of(caller.namespace.as_str(), name);
    let deadline = api.clock.monotonic() + READ_TIME;

    let mut found = CalendarTasks::default();
    let mut next_page = Some(Cursor::default());
    while found.tasks.len() <= CALENDAR_DRY_RUN_TASKS_MAX && api.clock.monotonic() < deadline {
        let Some(from) = next_page.take() else { break };
        let page = read_page_of_calendar_index(api, caller, calendar_id, from).await?;

        for view in page.tasks {
            if found.notes.len() < NOTES_MAX {
                let notes = notes::of_calendar(&view, &old.days, &new.days, api.clock.wall_ms());
                found.notes.extend(notes);
            }
            found.add_if_pending_and_using_calendar(view, calendar_id);
        }
        next_page = page.next;
    }

    found.has_more = next_page.is_some();
    found.truncate_and_mark_if_incomplete();
    Ok(found)
}

/// Reads one page of the tasks that are indexed under a calendar. The index only narrows the search, so the page can
/// contain other tasks too.
async fn read_page_of_calendar_index(
    api: &ApiState,
    caller: &ResourceCaller,
    calendar_id: CalendarId,
    from: Cursor,
) -> Result<Page, ApiError> {
    // A calendar's tasks are indexed under an internal label.
    let index = Some(IndexTerm::Label(calendar_id.label()));
    let reading = api.tasks.page_of(&caller.namespace, index, from, Consistency::Stale);
    reading.await.map_err(failed_read_error)
}

/// Lists how one task's runs on `dates` move, appear or disappear if its calendar changes from `old` to `new`. Returns
/// `None` if the task's schedule is invalid or does not use business days.
fn run_changes_of_task(
    task: &Task,
    old: &Arc<Calendar>,
    new: &Arc<Calendar>,
    dates: &BTreeSet<Day>,
    now_ms: u64,
) -> Option<Vec<RunChange>> {
    let old_timetable = timetable_with(task, old)?;
    let new_timetable = timetable_with(task, new)?;

    let old_business_schedule = old_timetable.business()?;
    let new_business_schedule = new_timetable.business()?;

    let future_runs = bounds_of_future_runs(&old_timetable, now_ms);
    let changes = old_business_schedule
        .changes(new_business_schedule, dates, future_runs)
        .map(|(day, change, old_due_ms, new_due_ms)| RunChange {
            task: task.id.id().to_owned(),
            date: day.date(),
            change,
            from: old_due_ms.map(Timestamp::from_millis),
            to: new_due_ms.map(Timestamp::from_millis),
        });

    // One more than the limit tells the caller that the list is truncated.
    Some(changes.take(CALENDAR_DRY_RUN_CHANGES_MAX + 1).collect())
}

/// Returns the two times between which all future runs of a timetable lie. Both are exclusive.
fn bounds_of_future_runs(timetable: &Timetable, now_ms: u64) -> (u64, u64) {
    // A run can be due exactly at the timetable's start.
    let just_before_start_ms = timetable.start_ms.saturating_sub(1);
    (now_ms.max(just_before_start_ms), timetable.end_ms)
}

/// Returns the timetable that the task would have with this version of its calendar, or `None` if it has no calendar or
/// no valid timetable.
fn timetable_with(task: &Task, calendar: &Arc<Calendar>) -> Option<Timetable> {
    let mut task = task.clone();
    task.definition.bounds.calendar.as_mut()?.attached = Some(calendar.clone());
    task.timetable().ok()?
}
