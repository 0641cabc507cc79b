//! Sends the calls for calendars to the leaders of their groups.

use futures_util::{StreamExt, stream};

use crate::peer::BoxFuture;
use crate::router::calendars::{CalendarCalls, CalendarsCall, CalendarsReply};
use crate::router::call::{GROUPS_AT_ONCE, Router, unavailable};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};
use xcron_core::calendar::CalendarId;
use xcron_core::intent::{Rejection, Request, Written};
use xcron_core::op::calendar::CalendarUpdate;
use xcron_types::id::GroupId;

impl Router {
    /// A group that lacks a calendar may only be behind the directory. Then the write is not refused for good.
    pub(super) async fn check_unknown_calendars(&self, requests: &[Request], results: &mut [CallResult<Written>]) {
        let newest = self.search(GroupId::DIRECTORY, &GroupCall::ReadNewestDirectory).await;
        for (request, result) in requests.iter().zip(results) {
            if let Err(Failed::Rejected(Rejection::UnknownCalendar(name))) = result {
                let key = format!("{}/{name}", request.id.namespace());
                if !matches!(&newest, Ok(GroupReply::Directory(directory)) if !directory.calendars.contains_key(&key)) {
                    *result = Err(unavailable(&format!(
                        "the task's group does not have the calendar {name:?} yet"
                    )));
                }
            }
        }
    }
}

pub(super) fn lacks_calendar(result: &CallResult<Written>) -> bool {
    matches!(result, Err(Failed::Rejected(Rejection::UnknownCalendar(_))))
}

impl CalendarCalls for Router {
    fn spread<'a>(&'a self, update: &'a CalendarUpdate) -> BoxFuture<'a, Vec<GroupId>> {
        Box::pin(self.tell_all(move |group| GroupCall::Calendars(CalendarsCall::Set(group, Box::new(update.clone())))))
    }

    fn users(&self, id: CalendarId) -> BoxFuture<'_, CallResult<u64>> {
        Box::pin(async move {
            let ask = |group| async move {
                self.search(group, &GroupCall::Calendars(CalendarsCall::Users(group, id)))
                    .await
            };
            let groups: Vec<GroupId> = self.groups().count().iter().collect();
            let (mut replies, mut users) = (stream::iter(groups).map(ask).buffer_unordered(GROUPS_AT_ONCE), 0);
            while let Some(reply) = replies.next().await {
                let GroupReply::Calendars(CalendarsReply::Users(count)) = reply? else {
                    return Err(unavailable("unexpected response from the group"));
                };
                users += count;
            }
            Ok(users)
        })
    }
}
