//! `GET /v1/forecast`: the runs of the next 24 hours by minute, or an exact count of a few minutes, for the cluster or for one namespace.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use parking_lot::Mutex;

use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Context, Json, Operation, QueryFirst, READS, Routes};
use crate::v1::bursts::{self, Bursts};
use crate::v1::paging::incomplete;
use crate::{ApiState, Shared};
use xcron_cluster::router;
use xcron_core::flow::parts_of;
use xcron_core::forecast::FORECAST_MINUTES;
use xcron_core::forecast::exact::CountedMinutes;
use xcron_fire::dispatch::Dispatcher;
use xcron_runtime::recent::Recent;
use xcron_types::forecast::Burst;
use xcron_types::forecast::{BusyMinute, Forecast, ForecastQuery, TargetForecast};
use xcron_types::id::Namespace;
use xcron_types::json::Timestamp;
use xcron_types::limits::{FORECAST_DAYS_MAX, FORECASTS_KEPT};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// Minutes that are named as the busiest.
const BUSIEST_MAX: usize = 10;
/// A forecast is cached so many times as long as it took to make, within the following bounds.
const CACHED_FACTOR: u32 = 200;
const CACHED_MIN: Duration = Duration::from_secs(2);
const CACHED_MAX: Duration = Duration::from_mins(2);

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&FORECAST, forecast)
}

static FORECAST: Operation = Operation {
    id: "forecast",
    summary: "Forecast the next 24 hours",
    description: "Counts the runs of each minute, in total and for the busiest targets, and says when their bursts will end. \
                  Large numbers of tasks are sampled. For the exact count of a minute, pass `at`.",
    problems: &[READS],
    ..Operation::get("/v1/forecast")
};

#[derive(Debug, Default)]
pub struct Forecasts {
    /// The recently requested forecasts of the cluster and of namespaces, the latest last.
    recent: Mutex<Vec<(Option<Namespace>, Arc<CacheEntry>)>>,
    pub(super) bursts: Bursts,
}

/// A forecast with its beginning, in milliseconds since the Unix epoch.
type Counted = (u64, router::Outlook, Vec<Burst>);

#[derive(Debug, Default)]
struct CacheEntry {
    recent: Recent<Counted>,
    /// A namespace has one forecast counted at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Forecasts {
    /// The default knows nothing of bursts.
    pub fn new(dispatcher: Dispatcher) -> Self {
        Self {
            recent: Mutex::default(),
            bursts: Bursts::new(dispatcher),
        }
    }

    fn of(&self, namespace: Option<&Namespace>) -> Arc<CacheEntry> {
        let mut all = self.recent.lock();
        let found = all.iter().position(|(other, _)| other.as_ref() == namespace);
        let kept = found.map_or_default(|at| all.remove(at).1);
        all.push((namespace.cloned(), kept.clone()));
        let mut surplus = all.len().saturating_sub(FORECASTS_KEPT);
        all.retain(|(_, kept)| {
            let is_dropped = surplus > 0 && Arc::strong_count(kept) == 1;
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
        kept
    }
}

async fn forecast(
    State(api): Shared,
    Context { timeout, .. }: Context,
    only: Option<Namespace>,
    QueryFirst(query): QueryFirst<ForecastQuery>,
) -> Result<Json<Forecast>, ApiError> {
    let cache = api.forecast.of(only.as_ref());
    let out_of_time = || timed_out(timeout, "could not count the runs", "retry");

    if let Some(span) = requested_span(&query, api.clock.wall_ms())? {
        let counting = async {
            let _turn = cache.turn.lock().await;
            api.tasks.count_runs(only, span).await
        };
        let outlook = within(timeout, counting).await.ok_or_else(out_of_time)?;
        let minute_count = u16::try_from(span.end_ms / MINUTE_MS - span.from_ms / MINUTE_MS).unwrap_or(0);
        return Ok(Json(response(span.from_ms, minute_count, &outlook, Vec::new())));
    }

    let fresh = Recent::default();
    let recent = if query.cached == Some(true) {
        &cache.recent
    } else {
        &fresh
    };
    let counting = async {
        let _turn = cache.turn.lock().await;
        Box::pin(count(&api, only)).await
    };
    let counted = within(timeout, recent.get(api.clock.as_ref(), counting)).await;
    let (from_ms, outlook, bursts) = &*counted.ok_or_else(out_of_time)?;
    Ok(Json(response(*from_ms, FORECAST_MINUTES, outlook, bursts.clone())))
}

/// The part of the requested minutes that has not passed. `None` if the request is for the next 24 hours.
fn requested_span(query: &ForecastQuery, now_ms: u64) -> Result<Option<CountedMinutes>, ApiError> {
    let Some(at) = query.at else {
        if query.minutes.is_some() {
            return Err(ApiError::malformed("`minutes` requires `at`"));
        }
        return Ok(None);
    };

    let begin_ms = at.as_millis() / MINUTE_MS * MINUTE_MS;
    let end_ms = begin_ms + query.minutes.map_or(1, |minutes| minutes.0) * MINUTE_MS;
    if end_ms <= now_ms || begin_ms > now_ms + FORECAST_DAYS_MAX * DAY_MS {
        let message = format!("`at` must be in the next {FORECAST_DAYS_MAX} days");
        return Err(ApiError::malformed(message));
    }

    let from_ms = begin_ms.max(now_ms);
    Ok(Some(CountedMinutes { from_ms, end_ms }))
}

fn response(from_ms: u64, minute_count: u16, outlook: &router::Outlook, bursts: Vec<Burst>) -> Forecast {
    let start = |minute: u16| Timestamp::from_millis((from_ms / MINUTE_MS + u64::from(minute)) * MINUTE_MS);
    let minutes = &outlook.forecast.minutes;
    let mut busiest: Vec<_> = minutes
        .iter()
        .map(|(minute, fires)| (Reverse(*fires), *minute))
        .collect();
    busiest.sort_unstable();
    let busiest = busiest
        .into_iter()
        .take(BUSIEST_MAX)
        .map(|(Reverse(fires), minute)| BusyMinute {
            at: start(minute),
            fires,
        });
    let targets = outlook.targets.iter().map(|(key, target)| TargetForecast {
        namespace: parts_of(key).0.to_owned(),
        target: parts_of(key).1.to_owned(),
        fires: target.fires(),
        minutes: all_minutes(&target.minutes, minute_count),
    });
    Forecast {
        from: start(0),
        estimated: outlook.forecast.is_estimate,
        fires: minutes.values().sum(),
        minutes: all_minutes(minutes, minute_count),
        busiest: busiest.collect(),
        targets: targets.collect(),
        bursts,
        incomplete: incomplete(&outlook.missing),
    }
}

/// The forecast from now on, and how long it may be cached.
async fn count(api: &ApiState, only: Option<Namespace>) -> (Counted, Duration) {
    let (from_ms, began) = (api.clock.wall_ms(), api.clock.monotonic());
    let outlook = match only {
        Some(namespace) => api.tasks.forecast_of(namespace, from_ms).await,
        None => api.tasks.forecast(from_ms).await,
    };
    let bursts = bursts::for_forecast(api, from_ms, &outlook).await;
    let took = api.clock.monotonic().saturating_sub(began);
    // With missing groups the time was spent waiting, and they may be back soon.
    let longest = if outlook.missing.is_empty() {
        CACHED_MAX
    } else {
        CACHED_MIN
    };
    (
        (from_ms, outlook, bursts),
        (took * CACHED_FACTOR).clamp(CACHED_MIN, longest),
    )
}

fn all_minutes(found: &BTreeMap<u16, u64>, minute_count: u16) -> Vec<u64> {
    let fires = |minute| found.get(&minute).copied().unwrap_or(0);
    (0..minute_count).map(fires).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_forecasts_are_kept_and_one_that_is_counted_stays() {
        let forecasts = Forecasts::default();
        let counted = forecasts.of(None);
        for number in 0..10 * FORECASTS_KEPT {
            forecasts.of(Some(&Namespace::parse(&number.to_string()).expect("a name")));
        }
        assert_eq!(forecasts.recent.lock().len(), FORECASTS_KEPT);
        assert!(Arc::ptr_eq(&counted, &forecasts.of(None)));
    }
}
