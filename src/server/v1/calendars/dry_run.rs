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
    let read = within(editor.limit, tasks(api, editor, name, [old, &new])).await;
    let (tasks, has_more, notes) =
        read.ok_or_else(|| timed_out(editor.limit, "could not read the calendar's tasks", "retry"))??;
    let (tasks, versions, now_ms) = (Arc::new(tasks), [old.clone(), new].map(Arc::new), api.clock.wall_ms());
    let search = move || {
        let dates = versions[0].days.affected_by(&versions[1].days, Day::at(now_ms));
        let mut effect = CalendarEffect {
            truncated: has_more,
            ..CalendarEffect::default()
        };
        let examine = |task: &Task| {
            effect
                .changes
                .extend(changes(task, &versions, &dates, now_ms).unwrap_or_default());
            effect.tasks += 1;
            effect.changes.sort_by_key(|change| change.date);
            effect.truncated |= effect.changes.len() > CALENDAR_DRY_RUN_CHANGES_MAX;
            effect.changes.truncate(CALENDAR_DRY_RUN_CHANGES_MAX);
        };
        let is_whole = steps::within(REQUEST_STEPS_MAX, || tasks.iter().for_each(examine)).is_some();
        effect.truncated |= !is_whole;
        Ok(effect)
    };
    Ok((run_search(api, editor.namespace.as_str(), search).await?, notes))
}

/// Reads the pending tasks that use a calendar. Returns the tasks without their callback bodies, whether there may be
/// more, and notes on how the new version affects their past dates.
pub(super) async fn tasks(
    api: &ApiState,
    editor: &Editor,
    name: &str,
    [old, new]: [&Calendar; 2],
) -> Result<(Vec<Task>, bool, Vec<String>), ApiError> {
    let mut notes = Vec::new();
    let id = CalendarId::of(editor.namespace.as_str(), name);
    let (began, mut tasks, mut next) = (api.clock.monotonic(), Vec::new(), Some(Cursor::default()));
    while let Some(from) =
        next.take_if(|_| tasks.len() <= CALENDAR_DRY_RUN_TASKS_MAX && api.clock.monotonic() < began + READ_TIME)
    {
        let page = api
            .tasks
            .page_of(
                &editor.namespace,
                Some(Facet::Label(id.label())),
                from,
                Consistency::Stale,
            )
            .await;
        let page = page.map_err(|failed| read_error(failed, "id"))?;
        for mut view in page.tasks {
            if notes.len() < NOTES_MAX {
                notes.extend(of_calendar(&view, &old.days, &new.days, api.clock.wall_ms()));
            }
            view.task.definition.callback.body = Vec::new();
            tasks.extend(
                (view.state.life == Life::Pending && view.state.extract.calendar == Some(id)).then_some(view.task),
            );
        }
        next = page.next;
    }
    let has_more = next.is_some() || tasks.len() > CALENDAR_DRY_RUN_TASKS_MAX;
    tasks.truncate(CALENDAR_DRY_RUN_TASKS_MAX);
    notes.extend((notes.len() >= NOTES_MAX).then(|| "More tasks may be affected.".to_owned()));
    Ok((tasks, has_more, notes))
}

fn changes(task: &Task, versions: &[Arc<Calendar>; 2], dates: &BTreeSet<Day>, now_ms: u64) -> Option<Vec<RunChange>> {
    let [old, new] = versions.each_ref().map(|calendar| {
        let mut task = task.clone();
        task.definition.bounds.calendar.as_mut()?.attached = Some(calendar.clone());
        task.timetable().ok()?
    });
    let (old, new) = old.zip(new)?;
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
    Some(changes.take(CALENDAR_DRY_RUN_CHANGES_MAX + 1).collect())
}
