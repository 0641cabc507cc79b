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

    /// Creates or replaces a calendar, and moves the runs of its tasks.
    pub fn put_calendar(&self, name: &str, definition: &CalendarDefinition) -> Request<Calendar> {
        self.resource(Method::PUT, "calendar", Some(name)).body(definition)
    }

    /// Lists the runs that [`Self::put_calendar`] would move, add or remove, in `effect`.
    pub fn preview_calendar(&self, name: &str, definition: &CalendarDefinition) -> Request<Calendar> {
        self.put_calendar(name, definition).param("dry_run", true).read_only()
    }

    /// Deletes a calendar that no pending task names.
    pub fn delete_calendar(&self, name: &str) -> Request<Removed> {
        self.resource(Method::DELETE, "calendar", Some(name))
    }
}
