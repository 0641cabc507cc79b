//! Groups that take every rule and calendar, and have had no alert yet, and a target for test calls.

use xcron_cluster::peer::BoxFuture;
use xcron_cluster::router::CallResult;
use xcron_cluster::router::alerts::AlertCalls;
use xcron_cluster::router::calendars::CalendarCalls;
use xcron_cluster::router::health::{HealthCalls, WorkReport};
use xcron_core::directory::Directory;
use xcron_core::features::alerts::rows::{Delivery, KeptMessage};
use xcron_core::features::calendars::CalendarId;
use xcron_core::features::overdue::assess::OverdueContext;
use xcron_core::op::calendar::CalendarUpdate;
use xcron_core::retry::{TargetAnswer, Wish};
use xcron_outbound::deliver::{Attempt, Deliver, Delivered, Delivering, MaySend};
use xcron_types::id::GroupId;

pub(super) struct FakeAlerts;

impl AlertCalls for FakeAlerts {
    fn spread_rules<'a>(&'a self, _directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>> {
        Box::pin(async { Vec::new() })
    }

    fn deliveries<'a>(&'a self, _namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn messages<'a>(&'a self, _namespace: &'a str, _rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

impl CalendarCalls for FakeAlerts {
    fn spread<'a>(&'a self, _update: &'a CalendarUpdate) -> BoxFuture<'a, Vec<GroupId>> {
        Box::pin(async { Vec::new() })
    }

    fn users(&self, _id: CalendarId) -> BoxFuture<'_, CallResult<u64>> {
        Box::pin(async { Ok(0) })
    }
}

/// Responds to every callback with 200.
#[derive(Debug)]
pub(crate) struct FakeTarget;

impl Deliver for FakeTarget {
    fn deliver(&self, _attempt: Attempt, _may_send: MaySend) -> Delivering {
        let answer = TargetAnswer::Status {
            code: 200,
            retry_after_ms: None,
            wish: Wish::Nothing,
        };
        Box::pin(async move { Delivered::Ended { answer, is_sent: true } })
    }
}

/// A cluster without unfinished work.
pub(super) struct NoWork;

impl HealthCalls for NoWork {
    fn work<'a>(&'a self, _: Option<&'a str>) -> BoxFuture<'a, WorkReport> {
        Box::pin(async { WorkReport::default() })
    }

    fn resolve_expired<'a>(&'a self, _: &'a str) -> BoxFuture<'a, CallResult<u64>> {
        Box::pin(async { Ok(0) })
    }

    fn overdue_context(&self, _: u64) -> Option<OverdueContext> {
        None
    }
}
