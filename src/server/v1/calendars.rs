//! `/v1/calendars`: calendars of business days. `core/schedule/calendar.rs` has their meaning.

use std::time::Duration;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Extended, Json, Operation, Path, PathParameter, QueryFirst, Routes};
use crate::v1::directory::{Editor, fresh, newest};
use crate::{ApiState, Shared};
use xcron_core::calendar::{CalendarId, expiry_warning};
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{flow_key, parts_of};
use xcron_core::form::calendar::{read, show};
use xcron_core::op::calendar::CalendarUpdate;
use xcron_core::schedule;
use xcron_types::alerts::Removed;
use xcron_types::calendars::{Calendar, CalendarDefinition, CalendarList, CalendarQuery};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::limits::CALENDAR_DELAY_MS;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

mod dry_run;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&DELETE, delete)
}

struct CalendarName(String);

impl PathParameter for CalendarName {
    const DESCRIPTION: &str = "The calendar's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &str = "cn";

    fn parse(text: String) -> Result<Self, ApiError> {
        TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the calendar's name {error}")))?;
        Ok(Self(text))
    }
}

static LIST: Operation = Operation {
    id: "calendars",
    summary: "List calendars",
    ..Operation::get("/v1/calendars")
};

async fn list(State(api): Shared, context: Context, namespace: Namespace) -> Result<Json<CalendarList>, ApiError> {
    let directory = fresh(&api, context.limit).await?;
    let calendars = directory.calendars_of(namespace.as_str());
    Ok(Json(CalendarList {
        calendars: calendars.map(|(name, calendar)| public(&api, name, calendar)).collect(),
    }))
}

static GET: Operation = Operation {
    id: "getCalendar",
    summary: "Get a calendar",
    problems: &[&[Code::CalendarNotFound]],
    ..Operation::get("/v1/calendars/{name}")
};

async fn get(
    State(api): Shared,
    context: Context,
    Path(CalendarName(name)): Path<CalendarName>,
    namespace: Namespace,
) -> Result<Json<Calendar>, ApiError> {
    let directory = fresh(&api, context.limit).await?;
    Ok(Json(public(
        &api,
        &name,
        find(&directory, &flow_key(&namespace, &name))?,
    )))
}

static PUT: Operation = Operation {
    id: "putCalendar",
    summary: "Create or replace a calendar",
    description: "Every run that is due after the response follows the new calendar, except in its `unconfirmed_groups`. No run \
                  is repeated, or moved into the past.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::NameTaken, Code::Unknown]],
    examples: &[r#"{"holidays":["2100-01-01","2100-02-05"],"workdays":["2100-02-14"],"valid_until":"2100-12-31"}"#],
    ..Operation::put("/v1/calendars/{name}")
};

async fn put(
    State(api): Shared,
    editor: Editor,
    Path(CalendarName(name)): Path<CalendarName>,
    QueryFirst(query): QueryFirst<CalendarQuery>,
    Json(definition): Json<CalendarDefinition>,
) -> Result<Extended<Json<Calendar>, Change>, ApiError> {
    let (days, key) = (read(&definition)?, flow_key(&editor.namespace, &name));
    let (directory, now_ms) = (newest(&api, editor.limit).await?, api.clock.wall_ms());
    let (old, new) = (
        directory.calendars.get(&key),
        directory.calendar_after(&key, &days, now_ms),
    );
    let (mut shown, edit) = (
        public(&api, &name, &new),
        Edit::PutCalendar(key.clone(), Box::new(days), now_ms),
    );
    if query.dry_run == Some(true) {
        Editor::check(&directory, &edit)?;
        shown.effect = Some(Box::pin(dry_run::effect(&api, &editor, &name, old, new)).await?);
        shown.updated_at = None;
        return Ok(Extended(Json(shown), None));
    }
    editor.edit(&api, &directory, edit).await?;
    shown.unconfirmed_groups = spread(&api, &editor, key).await?;
    if old.is_some_and(|old| old.days != new.days) && api.test_clock.is_none() {
        // Until the change has taken effect in the last group.
        tokio::time::sleep(Duration::from_millis(CALENDAR_DELAY_MS)).await;
    }
    // The dates are too many for a line of the audit log.
    let counts = serde_json::json!({
        "weekend": shown.definition.weekend,
        "holidays": new.days.holidays.len(),
        "workdays": new.days.workdays.len(),
        "valid_until": shown.definition.valid_until,
    });
    Ok(Extended(Json(shown), Some(Change::of("calendar", &counts))))
}

static DELETE: Operation = Operation {
    id: "deleteCalendar",
    summary: "Delete a calendar",
    scope: Some(Scope::Operate),
    problems: &[&[Code::CalendarNotFound, Code::CalendarInUse, Code::Unknown]],
    ..Operation::delete("/v1/calendars/{name}")
};

async fn delete(
    State(api): Shared,
    editor: Editor,
    Path(CalendarName(name)): Path<CalendarName>,
) -> Result<Json<Removed>, ApiError> {
    let (directory, key) = (newest(&api, editor.limit).await?, flow_key(&editor.namespace, &name));
    find(&directory, &key)?;
    let users = within(editor.limit, api.calendars.users(CalendarId::of_key(&key))).await;
    let users = users.ok_or_else(|| ApiError {
        code: Code::Unavailable,
        ..timed_out(editor.limit, "the calendar was not deleted", "retry")
    })?;
    if let users @ 1.. = users.map_err(|failed| read_error(failed, "id"))? {
        let message = format!(
            "the calendar is used by {users} pending task{}; it can be deleted once none uses it",
            if users == 1 { "" } else { "s" }
        );
        return Err(ApiError::new(Code::CalendarInUse, message));
    }
    editor.edit(&api, &directory, Edit::RemoveCalendar(key.clone())).await?;
    Ok(Json(Removed {
        name,
        deleted: true,
        unconfirmed_groups: spread(&api, &editor, key).await?,
    }))
}

/// Gives every group the newest version, and returns those that may lack it.
async fn spread(api: &ApiState, editor: &Editor, key: String) -> Result<Vec<u16>, ApiError> {
    let spreading = async {
        let directory = api.directory.newest().await.ok()?;
        let calendar = directory.calendars.get(&key);
        let update = CalendarUpdate {
            version: calendar.map_or(directory.calendar_version, |calendar| calendar.version),
            days: calendar.map(|calendar| calendar.days.clone()),
            key,
        };
        Some(api.calendars.spread(&update).await)
    };
    editor.unconfirmed(spreading).await
}

fn find<'d>(directory: &'d Directory, key: &str) -> Result<&'d schedule::Calendar, ApiError> {
    directory.calendars.get(key).ok_or_else(|| {
        let (namespace, name) = parts_of(key);
        ApiError::new(
            Code::CalendarNotFound,
            format!("namespace {namespace} has no calendar named {name:?}"),
        )
    })
}

fn public(api: &ApiState, name: &str, calendar: &schedule::Calendar) -> Calendar {
    Calendar {
        name: name.to_owned(),
        definition: show(&calendar.days),
        updated_at: Some(Timestamp::from_millis(calendar.since_ms)),
        warning: expiry_warning(name, &calendar.days, api.clock.wall_ms(), Language::English),
        unconfirmed_groups: Vec::new(),
        effect: None,
    }
}
