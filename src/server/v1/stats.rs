//! `GET /v1/stats`: how many runs of a namespace were delivered, failed, were skipped or were cancelled, over time.

use axum::extract::State;

use crate::Shared;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Json, Operation, Query, READS, Routes};
use crate::v1::paging::incomplete;
use xcron_cluster::router::runs::{Period, RunCounts};
use xcron_core::features::runs::{ByVerdict, HOUR_MS, MINUTE_MS};
use xcron_types::id::Namespace;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::limits::RUNS_KEPT_MS;
use xcron_types::runs::{Stats, StatsBucket, StatsQuery, VerdictCounts};

const DEFAULT_PERIOD_MS: u64 = 24 * HOUR_MS;
/// The longest time range for which `step` defaults to a minute: three hours, plus the minute that rounding can add.
const BY_MINUTE_MS: u64 = 3 * HOUR_MS + MINUTE_MS;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&STATS, stats)
}

static STATS: Operation = Operation {
    id: "getStats",
    summary: "Count runs over time",
    description: "The runs that have ended in the last 7 days, by verdict. It includes those that the list of runs omits.",
    problems: &[READS],
    ..Operation::get("/v1/stats")
};

/// Counts the namespace's finished runs by verdict, in total and for each step of the requested time range.
async fn stats(
    State(api): Shared,
    Context { limit: timeout, .. }: Context,
    namespace: Namespace,
    Query(query): Query<StatsQuery>,
) -> Result<Json<Stats>, ApiError> {
    let period = period(&namespace, &query, api.clock.wall_ms())?;
    let counted = within(timeout, api.runs.count_runs(&period)).await;
    let counted = counted.ok_or_else(|| timed_out(timeout, "could not count the runs", "retry"))?;
    let RunCounts { buckets, missing } = counted.map_err(|failed| read_error(failed, "namespace"))?;

    let mut total = ByVerdict::default();
    for counts in buckets.values() {
        for (sum, count) in total.iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }

    // The response has a bucket for every step, including those without runs.
    let mut all_buckets = Vec::new();
    if period.since_ms < period.until_ms {
        let first_step = period.since_ms / period.step_ms;
        let end_step = period.until_ms.div_ceil(period.step_ms);
        for step in first_step..end_step {
            let start_ms = step * period.step_ms;
            let counts = buckets.get(&start_ms).copied().unwrap_or_default();
            all_buckets.push(StatsBucket {
                at: Timestamp::from_millis(period.since_ms.max(start_ms)),
                counts: show(counts),
            });
        }
    }

    Ok(Json(Stats {
        since: Timestamp::from_millis(period.since_ms),
        until: Timestamp::from_millis(period.until_ms),
        step: Duration::from_millis(period.step_ms),
        total: show(total),
        buckets: all_buckets,
        incomplete: incomplete(&missing),
    }))
}

/// Rounds the requested range outwards to whole minutes, limits it to the runs that are kept, and chooses the step.
fn period(namespace: &Namespace, query: &StatsQuery, now_ms: u64) -> Result<Period, ApiError> {
    if query.since.zip(query.until).is_some_and(|(since, until)| since > until) {
        return Err(ApiError::malformed("`since` must not be after `until`"));
    }

    let end_ms = (now_ms / MINUTE_MS + 1) * MINUTE_MS;
    let clamp_to_retention = |at_ms: u64| at_ms.clamp(end_ms.saturating_sub(RUNS_KEPT_MS), end_ms);

    let until_ms = query.until.map(|until| until.as_millis().next_multiple_of(MINUTE_MS));
    let until_ms = clamp_to_retention(until_ms.unwrap_or(end_ms));

    let since_ms = query.since.map(|since| since.as_millis() / MINUTE_MS * MINUTE_MS);
    let since_ms = clamp_to_retention(since_ms.unwrap_or(until_ms.saturating_sub(DEFAULT_PERIOD_MS)));

    let step_ms = match query.step.map(Duration::as_millis) {
        Some(step_ms) if step_ms.is_multiple_of(MINUTE_MS) && (1..=RUNS_KEPT_MS).contains(&step_ms) => step_ms,
        Some(_) => {
            return Err(ApiError::malformed(
                "invalid `step`: must be whole minutes, from 1m to 7d",
            ));
        }
        None if until_ms - since_ms <= BY_MINUTE_MS => MINUTE_MS,
        None => HOUR_MS,
    };

    Ok(Period {
        namespace: namespace.to_string(),
        since_ms,
        until_ms,
        step_ms,
    })
}

fn show([delivered, failed, skipped, cancelled]: ByVerdict) -> VerdictCounts {
    VerdictCounts {
        delivered,
        failed,
        skipped,
        cancelled,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::query;

    /// Formats the time range and step that `query` selects when the time is 2026-03-10T12:30:20Z.
    fn text(query: &str) -> Result<String, String> {
        let now: Timestamp = "2026-03-10T12:30:20Z".parse().expect("a timestamp");
        let query = query::parse(query).expect("a query");
        let period = period(&Namespace::default(), &query, now.as_millis()).map_err(|error| error.message)?;
        let at = |at_ms| Timestamp::from_millis(at_ms).to_string()[8..16].to_owned();
        let step = Duration::from_millis(period.step_ms);
        Ok(format!("{} {} {step}", at(period.since_ms), at(period.until_ms)))
    }

    #[test]
    fn a_period_has_whole_minutes_of_the_last_week() {
        for (query, expected) in [
            ("", "09T12:31 10T12:31 1h"),
            ("since=2026-03-10T09:30:20Z", "10T09:30 10T12:31 1m"),
            ("until=2026-03-08T00:00:01Z&step=15m", "07T00:01 08T00:01 15m"),
            (
                "since=2020-01-01T00:00:00Z&until=9999-01-01T00:00:00Z",
                "03T12:31 10T12:31 1h",
            ),
            ("until=2020-01-01T00:00:00Z", "03T12:31 03T12:31 1m"),
            ("since=2030-01-01T00:00:00Z", "10T12:31 10T12:31 1m"),
        ] {
            assert_eq!(text(query).as_deref(), Ok(expected), "{query}");
        }
    }

    #[test]
    fn a_step_must_be_whole_minutes_and_a_period_must_not_be_reversed() {
        for (query, cause) in [
            ("step=0s", "`step`"),
            ("step=90s", "`step`"),
            ("step=8d", "`step`"),
            ("since=2026-03-10T00:00:01Z&until=2026-03-10T00:00:00Z", "`since`"),
        ] {
            assert!(text(query).is_err_and(|message| message.contains(cause)), "{query}");
        }
    }
}
