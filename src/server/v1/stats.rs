//! `GET /v1/stats`: how many runs of a namespace were delivered, failed, were skipped or were cancelled, over time.

use std::collections::BTreeMap;

use axum::extract::State;

use crate::Shared;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Json, Operation, Query, READS, Routes};
use crate::v1::paging::incomplete;
use xcron_cluster::router::runs::{Buckets, Period, RunCounts, StateChange};
use xcron_core::features::runs::{ByVerdict, HOUR_MS, MINUTE_MS};
use xcron_types::id::Namespace;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::limits::RUNS_KEPT_MS;
use xcron_types::runs::{StateCounts, Stats, StatsBucket, StatsQuery, VerdictCounts};
use xcron_types::v1::{RunState, Verdict};

const DEFAULT_RANGE_MS: u64 = 24 * HOUR_MS;
/// The longest time range for which `step` defaults to a minute: three hours, plus the minute that rounding can add.
const MINUTE_STEP_RANGE_MS_MAX: u64 = 3 * HOUR_MS + MINUTE_MS;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&STATS, stats)
}

static STATS: Operation = Operation {
    id: "getStats",
    summary: "Count runs over time",
    description: "The runs that have ended in the last 7 days, by verdict and by state. It includes those that the list of runs omits.",
    problems: &[READS],
    ..Operation::get("/v1/stats")
};

/// Counts the namespace's finished runs by verdict, in total and for each step of the requested time range.
async fn stats(
    State(api): Shared,
    Context { timeout, .. }: Context,
    namespace: Namespace,
    Query(query): Query<StatsQuery>,
) -> Result<Json<Stats>, ApiError> {
    let range = resolve_range(&namespace, &query, api.clock.wall_ms())?;
    let counted = within(timeout, api.runs.count_runs(&range)).await;
    let counted = counted.ok_or_else(|| timed_out(timeout, "could not count the runs", "retry"))?;
    let RunCounts {
        buckets,
        changes,
        missing,
    } = counted.map_err(|failed| read_error(failed, "namespace"))?;

    let total = sum_by_verdict(&buckets);
    Ok(Json(Stats {
        since: Timestamp::from_millis(range.since_ms),
        until: Timestamp::from_millis(range.until_ms),
        step: Duration::from_millis(range.step_ms),
        total: verdict_counts(total),
        states: state_counts(total, &changes.changes),
        approximate: changes.is_partial,
        buckets: bucket_for_each_step(&range, &buckets, changes.changes),
        incomplete: incomplete(&missing),
    }))
}

#[inline]
fn sum_by_verdict(buckets: &Buckets) -> ByVerdict {
    let mut total = ByVerdict::default();
    for counts in buckets.values() {
        for (sum, count) in total.iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }
    total
}

/// Returns one bucket for each step of `range`. A step that is missing from `counted` gets counts of zero.
#[inline]
fn bucket_for_each_step(range: &Period, counted: &Buckets, changes: Vec<StateChange>) -> Vec<StatsBucket> {
    let mut changes_by_step = BTreeMap::<u64, Vec<StateChange>>::new();
    for change in changes {
        changes_by_step.entry(change.bucket_start_ms).or_default().push(change);
    }

    let mut buckets = Vec::new();
    if range.since_ms >= range.until_ms {
        return buckets;
    }

    let first_step = range.since_ms / range.step_ms;
    let end_step = range.until_ms.div_ceil(range.step_ms);
    for step in first_step..end_step {
        let start_ms = step * range.step_ms;
        let counts = counted.get(&start_ms).copied().unwrap_or_default();
        buckets.push(StatsBucket {
            // Steps start at multiples of their length, so the first one may start before the range does.
            at: Timestamp::from_millis(range.since_ms.max(start_ms)),
            counts: verdict_counts(counts),
            states: state_counts(counts, &changes_by_step.remove(&start_ms).unwrap_or_default()),
        });
    }
    buckets
}

/// Determines the time range in which to count runs, and the length of its steps. Each step gets its own counts.
///
/// The requested range is widened to whole minutes, and then limited to the time for which runs are kept.
fn resolve_range(namespace: &Namespace, query: &StatsQuery, now_ms: u64) -> Result<Period, ApiError> {
    if query.since.zip(query.until).is_some_and(|(since, until)| since > until) {
        return Err(ApiError::malformed("`since` must not be after `until`"));
    }

    let next_minute_ms = (now_ms / MINUTE_MS + 1) * MINUTE_MS;
    let oldest_kept_ms = next_minute_ms.saturating_sub(RUNS_KEPT_MS);

    let until_ms = match query.until {
        Some(until) => until.as_millis().next_multiple_of(MINUTE_MS),
        None => next_minute_ms,
    };
    let until_ms = until_ms.clamp(oldest_kept_ms, next_minute_ms);

    let since_ms = match query.since {
        Some(since) => since.as_millis() / MINUTE_MS * MINUTE_MS,
        None => until_ms.saturating_sub(DEFAULT_RANGE_MS),
    };
    let since_ms = since_ms.clamp(oldest_kept_ms, next_minute_ms);

    let step_ms = match query.step {
        Some(step) => validate_step(step.as_millis())?,
        None if until_ms - since_ms <= MINUTE_STEP_RANGE_MS_MAX => MINUTE_MS,
        None => HOUR_MS,
    };

    // This `Period` is only the range to count. It is unrelated to the periods that a task processes.
    Ok(Period {
        namespace: namespace.to_string(),
        since_ms,
        until_ms,
        step_ms,
    })
}

fn validate_step(step_ms: u64) -> Result<u64, ApiError> {
    if step_ms.is_multiple_of(MINUTE_MS) && (1..=RUNS_KEPT_MS).contains(&step_ms) {
        return Ok(step_ms);
    }
    Err(ApiError::malformed(
        "invalid `step`: must be whole minutes, from 1m to 7d",
    ))
}

/// Counts runs by their state instead of outcomes by their verdict. `None` if that makes no difference.
fn state_counts(mut by_verdict: ByVerdict, changes: &[StateChange]) -> Option<StateCounts> {
    if changes.is_empty() {
        return None;
    }

    let mut states = StateCounts::new();
    let mut add = |state: RunState, runs: u64| {
        if runs > 0 {
            let count = states.entry(state.name().to_owned()).or_default();
            *count = count.saturating_add(runs);
        }
    };

    for change in changes {
        let unchanged = &mut by_verdict[change.verdict as usize];
        *unchanged = unchanged.saturating_sub(change.runs);
        match change.state {
            // The stored counts cannot tell a successful retry from any other success.
            Some(RunState::Repaired) => add(RunState::Succeeded, change.runs),
            Some(state) => add(state, change.runs),
            None => {}
        }
    }
    for ((_, verdict), runs) in Verdict::ALL.into_iter().zip(by_verdict) {
        add(verdict.into(), runs);
    }
    Some(states)
}

fn verdict_counts([delivered, failed, skipped, cancelled]: ByVerdict) -> VerdictCounts {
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
        let period = resolve_range(&Namespace::default(), &query, now.as_millis()).map_err(|error| error.message)?;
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
