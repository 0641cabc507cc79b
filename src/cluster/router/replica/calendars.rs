//! Serves the calls for calendars from this node's replicas.

use std::pin::pin;

use crate::router::calendars::{CalendarsCall, CalendarsReply};
use crate::router::refusal::Refusal;
use crate::router::replica::{Replicas, replied, while_leading};
use xcron_core::calendar::{CalendarCopy, CalendarId};

impl Replicas {
    pub(super) async fn calendars(&self, call: &CalendarsCall) -> Result<CalendarsReply, Refusal> {
        match call {
            CalendarsCall::Set(group, update) => {
                let group = self.led(*group)?;
                let copy = CalendarCopy::read(group.store().as_ref(), CalendarId::of_key(&update.key))?;
                if copy.is_none_or(|copy| copy.calendar.version < update.version) {
                    let set = pin!(group.set_calendar((**update).clone(), self.0.clock.as_ref()));
                    replied(&group, while_leading(&group, self.0.deadline, set).await)?;
                }
                Ok(CalendarsReply::Set)
            }
            CalendarsCall::Users(group, id) => {
                let group = self.led(*group)?;
                self.barrier(&group).await?;
                Ok(CalendarsReply::Users(group.store().facet_count(id.users())?.tasks))
            }
        }
    }
}
