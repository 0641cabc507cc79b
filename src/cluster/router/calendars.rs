//! Routes the requests for calendars: sends each new version to every group, and counts the tasks that use a calendar.

use std::pin::pin;

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::call::{Router, unavailable};
use crate::router::refusal::Refusal;
use crate::router::replica::{Replicas, replied, while_leading};
use crate::router::rpc::{Route, requests};
use crate::router::{CallResult, Failed};
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::intent::{Rejection, Request, Written};
use xcron_core::op::calendar::CalendarUpdate;
use xcron_types::id::GroupId;

/// The API's access to the copies of calendars that each Raft group stores for its tasks.
pub trait CalendarCalls: Send + Sync + 'static {
    /// Sends a calendar version to every group, and returns the groups that did not confirm. The leaders of those
    /// groups fetch it later.
    fn spread<'a>(&'a self, update: &'a CalendarUpdate) -> BoxFuture<'a, Vec<GroupId>>;

    /// Counts the pending tasks that use the calendar.
    fn users(&self, id: CalendarId) -> BoxFuture<'_, CallResult<u64>>;
}

requests! { |replicas, group|
    SetCalendar(id: GroupId, update: CalendarUpdate) -> () {
        wire: ([29, 0], [21, 0]),
        to: (Route::Write, id),
        serve: set(replicas, group, update).await?,
    }
    CountUsers(id: GroupId, calendar: CalendarId) -> u64 {
        wire: ([29, 1], [21, 1]),
        to: (Route::Linearizable, id),
        serve: group.store().index_count(calendar.users())?.tasks,
    }
}

async fn set(Replicas(parts, ..): &Replicas, group: &Group, update: &CalendarUpdate) -> Result<(), Refusal> {
    let copy = CalendarCopy::read(group.store().as_ref(), CalendarId::of_key(&update.key))?;
    if copy.is_none_or(|copy| copy.calendar.version < update.version) {
        let set = pin!(group.set_calendar(update.clone(), parts.clock.as_ref()));
        replied(group, while_leading(group, parts.deadline, set).await)?;
    }
    Ok(())
}

impl Router {
    /// Turns each "unknown calendar" rejection in `results` into a retryable error if the calendar may exist after all.
    ///
    /// A new calendar is stored in the cluster's directory first, and reaches the groups that hold the tasks later.
    pub(super) async fn make_calendar_errors_retryable(
        &self,
        requests: &[Request],
        results: &mut [CallResult<Written>],
    ) {
        let directory = self.newest_directory().await;
        for (request, result) in requests.iter().zip(results) {
            if let Err(Failed::Rejected(Rejection::UnknownCalendar(name))) = result {
                let key = format!("{}/{name}", request.id.namespace());
                let may_exist = match &directory {
                    Some(directory) => directory.calendars.contains_key(&key),
                    // The directory's leader did not respond.
                    None => true,
                };
                if may_exist {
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
        Box::pin(self.tell_all(move |group| SetCalendar(group, update.clone())))
    }

    fn users(&self, id: CalendarId) -> BoxFuture<'_, CallResult<u64>> {
        Box::pin(async move {
            let mut users = 0;
            self.ask_all(|group| CountUsers(group, id), |_, count| users += count)
                .await?;
            Ok(users)
        })
    }
}
