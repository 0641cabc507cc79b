//! The routes under `/v1/calendars`, which manage calendars of business days. `schedule/calendar.rs` defines how
//! calendars behave.

use std::time::Duration;

use crate::auth::audit::Change;
use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Operation, Routes};
use crate::v1::directory::ResourceRequest;
use crate::v1::reads::failed_read_error;
use crate::v1::resource::{self, ApiResource};
use xcron_core::directory::Directory;
use xcron_core::directory::resource::Resource;
use xcron_core::features::calendars::{CalendarId, running_out_warning};
use xcron_core::op::calendar::CalendarUpdate;
use xcron_types::calendars::Calendar;
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::limits::CALENDAR_DELAY_MS;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

mod dry_run;

/// How many tasks the refusal to delete their calendar names.
const TASKS_NAMED: usize = 3;

#[inline]
pub(crate) fn routes() -> Routes {
    resource::routes::<xcron_schedule::Calendar>([&LIST, &GET, &PUT, &DELETE])
}

static LIST: Operation = Operation {
    id: "calendars",
    summary: "List calendars",
    ..Operation::get("/v1/calendars")
};

static GET: Operation = Operation {
    id: "getCalendar",
    summary: "Get a calendar",
    problems: &[&[Code::CalendarNotFound]],
    ..Operation::get("/v1/calendars/{name}")
};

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

static DELETE: Operation = Operation {
    id: "deleteCalendar",
    summary: "Delete a calendar",
    scope: Some(Scope::Operate),
    problems: &[&[Code::CalendarNotFound, Code::CalendarInUse, Code::Unknown]],
    ..Operation::delete("/v1/calendars/{name}")
};

/// Sends the calendar's newest version to every Raft group, and returns the groups that did not confirm.
///
/// Fails if that version cannot be read, or if the request times out.
async fn send_newest_version_to_groups(request: &ResourceRequest) -> Result<Vec<u16>, ApiError> {
    let api = &request.api;
    let sending = async {
        let Ok(cluster_settings) = api.directory.newest().await else {
            // `await_unconfirmed_groups` turns this into the error that the change may not apply everywhere yet.
            return None;
        };
        let update = update_for_groups(&cluster_settings, request.resource_key());
        let unconfirmed_groups = api.calendars.spread(&update).await;
        Some(unconfirmed_groups)
    };
    request.await_unconfirmed_groups(sending).await
}

/// Builds the update that makes a Raft group's copy of the calendar `key` match the cluster's settings.
fn update_for_groups(cluster_settings: &Directory, key: String) -> CalendarUpdate {
    match cluster_settings.calendars.get(&key) {
        Some(calendar) => CalendarUpdate {
            key,
            version: calendar.version,
            days: Some(calendar.days.clone()),
        },
        // The calendar was deleted. An update without days removes it from the group. The calendar has no version of
        // its own any more, so use the counter that each change or removal of a calendar raises.
        None => CalendarUpdate {
            key,
            version: cluster_settings.calendar_version,
            days: None,
        },
    }
}

/// Counts the pending tasks that use the calendar which `request` wants to delete.
async fn count_tasks_blocking_delete(request: &ResourceRequest) -> Result<u64, ApiError> {
    let calendar_id = CalendarId::of_key(&request.resource_key());
    let counting = request.api.calendars.users(calendar_id);

    let Some(result) = within(request.timeout(), counting).await else {
        // A timeout normally has the code for an unknown result. Here it is certain that nothing has been written.
        let mut error = timed_out(request.timeout(), "the calendar was not deleted", "retry");
        error.code = Code::Unavailable;
        return Err(error);
    };
    result.map_err(failed_read_error)
}

/// Names some of the pending tasks that use the calendar, as in " (a, b)". Empty if they cannot be read.
async fn names_of_tasks(request: &ResourceRequest) -> String {
    let Ok(calendar) = request.stored_resource() else {
        return String::new();
    };
    let reading = dry_run::read_calendar_tasks(&request.api, &request.caller, &request.name, calendar, calendar);
    let Some(Ok(found)) = within(request.timeout(), Box::pin(reading)).await else {
        return String::new();
    };

    let mut ids: Vec<&str> = found.tasks.iter().take(TASKS_NAMED).map(|task| task.id.id()).collect();
    if ids.is_empty() {
        return String::new();
    }
    if found.tasks.len() > TASKS_NAMED {
        ids.push("…");
    }
    format!(" ({})", ids.join(", "))
}

impl ApiResource for xcron_schedule::Calendar {
    const NAME: &'static str = "The calendar's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &'static str = "cn";
    const NOT_FOUND: Code = Code::CalendarNotFound;
    type Response = Calendar;

    fn to_response(&self, request: &ResourceRequest, name: &str, owner: Option<String>) -> Calendar {
        let mut calendar = Calendar::default();
        name.clone_into(&mut calendar.name);
        calendar.definition = self.show();
        calendar.updated_at = Some(Timestamp::from_millis(self.since_ms));
        calendar.warning = running_out_warning(name, &self.days, request.api.clock.wall_ms(), Language::English);
        calendar.owner = owner;
        calendar
    }

    fn notes_of(response: &mut Calendar) -> &mut Vec<String> {
        &mut response.notes
    }

    fn refuse_mistakes(&self, request: &ResourceRequest) -> Result<(), xcron_types::json::Invalid> {
        let stored = request.stored_resource::<Self>().ok();
        xcron_core::form::calendar::require_end(&self.days, stored.map(|stored| &stored.days))
    }

    /// Adds to the response which runs would change if this calendar replaced the stored one.
    async fn add_dry_run_effects(
        &self,
        request: &ResourceRequest,
        response: &mut Self::Response,
    ) -> Result<(), ApiError> {
        // The lookup fails only if the calendar does not exist yet.
        let stored_calendar = request.stored_resource().ok();
        let new_calendar = self.clone();
        let effect = dry_run::preview_change(
            &request.api,
            &request.caller,
            &request.name,
            stored_calendar,
            new_calendar,
        );
        let (effect, notes) = Box::pin(effect).await?;

        response.effect = Some(effect);
        // A dry run stores nothing, so there is no time of update.
        response.updated_at = None;
        response.notes = notes;
        Ok(())
    }

    /// Sends the newly written calendar to the Raft groups. If its dates have changed, also adds notes on the affected
    /// tasks to the response, as a dry run does, and waits until the new dates take effect.
    async fn after_write(&self, request: &ResourceRequest, response: &mut Self::Response) -> Result<(), ApiError> {
        response.unconfirmed_groups = send_newest_version_to_groups(request).await?;

        // `stored_resource` returns the calendar from before the write, and fails if there was none.
        let old = match request.stored_resource::<Self>() {
            Ok(old) if old.days != self.days => old,
            _ => return Ok(()),
        };

        // The write has already succeeded, so a failure of this read only omits the notes.
        let reading = Box::pin(dry_run::read_calendar_tasks(
            &request.api,
            &request.caller,
            &request.name,
            old,
            self,
        ));
        if let Some(Ok(calendar_tasks)) = within(request.timeout(), reading).await {
            response.notes = calendar_tasks.notes;
        }

        let has_real_clock = request.api.test_clock.is_none();
        if has_real_clock {
            // A calendar change takes effect in each Raft group only after `CALENDAR_DELAY_MS`. Delay the response by
            // that time, so that all runs due after the response follow the new calendar.
            tokio::time::sleep(Duration::from_millis(CALENDAR_DELAY_MS)).await;
        }
        Ok(())
    }

    /// Deletes the calendar, unless a pending task uses it. Returns the Raft groups that have not confirmed the delete.
    async fn delete(request: &ResourceRequest) -> Result<Vec<u16>, ApiError> {
        let task_count = count_tasks_blocking_delete(request).await?;
        if task_count > 0 {
            let plural = if task_count == 1 { "" } else { "s" };
            let names = names_of_tasks(request).await;
            let message = format!(
                "the calendar is used by {task_count} pending task{plural}{names}; it can be deleted once none uses it"
            );
            return Err(ApiError::new(Code::CalendarInUse, message));
        }

        request.edit(Self::remove(request.resource_key())).await?;
        send_newest_version_to_groups(request).await
    }

    /// Summarises the calendar for the audit log with counts, because the dates would not fit on one line.
    fn audit_change(&self) -> Change {
        let definition = self.show();
        let counts = serde_json::json!({
            "weekend": definition.weekend,
            "holidays": definition.holidays.len(),
            "workdays": definition.workdays.len(),
            "valid_until": definition.valid_until,
        });
        Change::of(Self::WORD, &counts)
    }
}
