//! `GET /v1/forecast`: the runs of the next 24 hours by minute, for the cluster or for one namespace.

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
use xcron_fire::dispatch::Dispatcher;
use xcron_runtime::recent::Recent;
use xcron_types::forecast::Burst;
use xcron_types::forecast::{BusyMinute, Forecast, ForecastQuery, TargetForecast};
use xcron_types::id::Namespace;
use xcron_types::json::Timestamp;
use xcron_types::limits::FORECASTS_KEPT;

const MINUTE_MS: u64 = 60_000;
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
    description: "Counts the runs of each minute, in total and for the busiest targets, and says when their bursts will end.",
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
        let kept = found.map(|at| all.remove(at).1).unwrap_or_default();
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
    let (cache, fresh) = (api.forecast.of(only.as_ref()), Recent::default());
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
    let (from_ms, outlook, bursts) =
        &*counted.ok_or_else(|| timed_out(timeout, "could not count the runs", "retry"))?;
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
        minutes: all_minutes(&target.minutes),
    });
    Ok(Json(Forecast {
        from: start(0),
        estimated: outlook.forecast.is_estimate,
        fires: minutes.values().sum(),
        minutes: all_minutes(minutes),
        busiest: busiest.collect(),
        targets: targets.collect(),
        bursts: bursts.clone(),
        incomplete: incomplete(&outlook.missing),
    }))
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

fn all_minutes(found: &BTreeMap<u16, u64>) -> Vec<u64> {
    let fires = |minute| found.get(&minute).copied().unwrap_or(0);
    (0..FORECAST_MINUTES).map(fires).collect()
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
