//! The calls for calendars: each version goes to every group, and the groups know which tasks name a calendar.

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::router::CallResult;
use xcron_core::calendar::CalendarId;
use xcron_core::op::calendar::CalendarUpdate;
use xcron_types::id::GroupId;

/// The API's access to the groups' calendars.
pub trait CalendarCalls: Send + Sync + 'static {
    /// Gives every group this version, and returns the groups that may lack it. Their leaders fetch it later.
    fn spread<'a>(&'a self, update: &'a CalendarUpdate) -> BoxFuture<'a, Vec<GroupId>>;

    /// How many pending tasks name the calendar.
    fn users(&self, id: CalendarId) -> BoxFuture<'_, CallResult<u64>>;
}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CalendarsCall {
    Set(GroupId, Box<CalendarUpdate>),
    Users(GroupId, CalendarId),
}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CalendarsReply {
    Set,
    Users(u64),
}
