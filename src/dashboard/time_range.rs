//! The time range of a list of runs, from the query parameter `last` (such as `24h`), or from `since` and `until`.

use crate::error::PageError;
use crate::visit::Visit;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::runs::StatsQuery;

const MINUTE_MS: u64 = 60_000;
/// Approximate maximum number of bars in a chart, which determines the interval per bar.
const BARS_MAX: u64 = 64;

pub(crate) struct TimeRange {
    pub(crate) since: Timestamp,
    /// The end of the range. `None` means now.
    pub(crate) until: Option<Timestamp>,
}

impl TimeRange {
    pub(crate) fn of(visit: &Visit) -> Result<Self, PageError> {
        let last: Duration = (visit.fields.given("last").unwrap_or("24h").parse())
            .map_err(|error| PageError::bad_request(format!("`last` {error}")))?;
        let until = visit.instant("until")?;
        let before_ms = until.map_or(0, |until| visit.server.now_ms().saturating_sub(until.as_millis()));
        let since = visit
            .instant("since")?
            .unwrap_or(visit.times.ago(before_ms + last.as_millis()));
        Ok(Self { since, until })
    }

    pub(crate) fn stats(&self, now: Timestamp) -> StatsQuery {
        let until_ms = self.until.unwrap_or(now).as_millis();
        let minutes = until_ms.saturating_sub(self.since.as_millis()) / MINUTE_MS;
        let step = [1, 5, 10, 30, 60].into_iter().find(|step| minutes / step <= BARS_MAX);

        StatsQuery {
            since: Some(self.since),
            until: self.until,
            step: Some(Duration::from_millis(step.unwrap_or(180) * MINUTE_MS)),
        }
    }
}
