//! The operations on calendars.

use http::Method;

use crate::client::Client;
use crate::request::Request;
use xcron_types::alerts::Removed;
use xcron_types::calendars::{Calendar, CalendarDefinition, CalendarList};

/// Calendars: which days are business days.
impl Client {
    /// Lists the calendars.
    pub fn list_calendars(&self) -> Request<CalendarList> {
        self.scoped(Method::GET, "/v1/calendars")
    }

    /// Reads a calendar.
    pub fn get_calendar(&self, name: &str) -> Request<Calendar> {
        self.resource(Method::GET, "calendar", Some(name))
    }

    /// Creates or replaces a calendar, and reschedules the tasks that use it.
    pub fn put_calendar(&self, name: &str, definition: &CalendarDefinition) -> Request<Calendar> {
        self.resource(Method::PUT, "calendar", Some(name)).body(definition)
    }

    /// Validates a calendar without storing it. The response's `effect` lists the runs that [`Self::put_calendar`]
    /// would move, add or remove.
    pub fn preview_calendar(&self, name: &str, definition: &CalendarDefinition) -> Request<Calendar> {
        self.put_calendar(name, definition).param("dry_run", true).read_only()
    }

    /// Deletes a calendar. Fails if a pending task still uses the calendar.
    pub fn delete_calendar(&self, name: &str) -> Request<Removed> {
        self.resource(Method::DELETE, "calendar", Some(name))
    }
}
