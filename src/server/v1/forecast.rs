//! `GET /v1/forecast`: the fires of the next 24 hours, minute by minute, in all and for the busiest targets: of the
//! cluster, or of one namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::auth::team::{ONLY, only};
use crate::compat::envelope::respond;
use crate::http::call::{choice, timed_out, within};
use crate::http::context::Context;
use crate::openapi::{Answer, CACHED, Call, READS};
use crate::v1::answer;
use xcron_cluster::router;
use xcron_core::flow::parts_of;
use xcron_core::forecast::FORECAST_MINUTES;
use xcron_runtime::recent::Recent;
use xcron_types::id::Namespace;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::FORECASTS_KEPT;

const MINUTE_MS: u64 = 60_000;
/// Minutes that are named as the busiest.
const BUSIEST_MAX: usize = 10;
/// A forecast is cached so many times as long as it took to make, within the following bounds.
const CACHED_FACTOR: u32 = 200;
const CACHED_MIN: Duration = Duration::from_secs(2);
const CACHED_MAX: Duration = Duration::from_mins(2);

pub(super) static FORECAST: Call = Call {
    id: "forecast",
    title: "Shows how many fires each minute of the next 24 hours has",
    parameters: &[CACHED, ONLY],
    answers: &[Answer::json::<Outlook>(200, "In all, and for the busiest targets")],
    problems: &[READS],
    ..Call::get("/v1/forecast")
};

/// The forecasts of the cluster and of namespaces that were asked for lately, the latest last.
#[derive(Debug, Default)]
pub struct Forecasts(Mutex<Vec<(Option<Namespace>, Arc<Kept>)>>);

#[derive(Debug, Default)]
struct Kept {
    /// With its beginning, in milliseconds since the Unix epoch.
    recent: Recent<(u64, router::Outlook)>,
    /// A namespace has one forecast counted at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Forecasts {
    fn of(&self, namespace: Option<&Namespace>) -> Arc<Kept> {
        let mut all = self.0.lock();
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

#[derive(Serialize, JsonSchema)]
struct Outlook {
    /// The beginning of the first minute. What was due in it before the request is not counted.
    from: String,
    /// Whether some fires were estimated.
    estimated: bool,
    fires: u64,
    /// The fires of each minute.
    minutes: Vec<u64>,
    /// The minutes with the most fires, the busiest first.
    busiest: Vec<BusyMinute>,
    targets: Vec<TargetAnswer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    incomplete: Vec<Incomplete>,
}

#[derive(Serialize, JsonSchema)]
struct BusyMinute {
    at: String,
    fires: u64,
}

#[derive(Serialize, JsonSchema)]
struct TargetAnswer {
    namespace: String,
    /// Scheme, host and port, or the `flow` of tasks that have one.
    target: String,
    fires: u64,
    minutes: Vec<u64>,
}

/// A group whose fires are missing.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "MissingGroup")]
struct Incomplete {
    group: u16,
    reason: String,
}

/// `GET /v1/forecast`.
pub(super) async fn forecast(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let cached = choice(request.uri().query().unwrap_or_default(), &CACHED);
    let only = only(request.uri().query());
    drop(request);
    answer(&api, &FORECAST, async {
        let (only, own) = (only?, Recent::default());
        let kept = api.forecast.of(only.as_ref());
        let recent = if cached? == Some("true") { &kept.recent } else { &own };
        let counting = async {
            let _turn = kept.turn.lock().await;
            count(&api, only).await
        };
        let counted = within(limit, recent.get(api.clock.as_ref(), counting)).await;
        let (from_ms, outlook) =
            &*counted.ok_or_else(|| timed_out(limit, "the fires were not counted", "try again"))?;
        let begin_ms = from_ms / MINUTE_MS * MINUTE_MS;
        let found = &outlook.forecast.minutes;
        let mut order: Vec<(u16, u64)> = found.iter().map(|(minute, fires)| (*minute, *fires)).collect();
        order.sort_by_key(|(minute, fires)| (std::cmp::Reverse(*fires), *minute));
        let busiest = order.into_iter().take(BUSIEST_MAX).map(|(minute, fires)| BusyMinute {
            at: rfc3339_ms(begin_ms + u64::from(minute) * MINUTE_MS),
            fires,
        });
        let body = Outlook {
            from: rfc3339_ms(begin_ms),
            estimated: outlook.forecast.is_estimate,
            fires: found.values().sum(),
            minutes: all_minutes(found),
            busiest: busiest.collect(),
            targets: outlook
                .targets
                .iter()
                .map(|(key, target)| TargetAnswer {
                    namespace: parts_of(key).0.to_owned(),
                    target: parts_of(key).1.to_owned(),
                    fires: target.fires(),
                    minutes: all_minutes(&target.minutes),
                })
                .collect(),
            incomplete: outlook
                .missing
                .iter()
                .map(|missing| Incomplete {
                    group: missing.group.0,
                    reason: missing.reason.clone(),
                })
                .collect(),
        };
        let body = serde_json::to_vec(&body).expect("plain structs always encode");
        Ok(respond(StatusCode::OK, body))
    })
    .await
}

/// The forecast from now on, and how long it may be cached.
async fn count(api: &ApiState, only: Option<Namespace>) -> ((u64, router::Outlook), Duration) {
    let (from_ms, began) = (api.clock.wall_ms(), api.clock.monotonic());
    let outlook = match only {
        Some(namespace) => api.tasks.forecast_of(namespace, from_ms).await,
        None => api.tasks.forecast(from_ms).await,
    };
    let took = api.clock.monotonic().saturating_sub(began);
    // With missing groups the time was spent waiting, and they may be back soon.
    let longest = if outlook.missing.is_empty() {
        CACHED_MAX
    } else {
        CACHED_MIN
    };
    ((from_ms, outlook), (took * CACHED_FACTOR).clamp(CACHED_MIN, longest))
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
        assert_eq!(forecasts.0.lock().len(), FORECASTS_KEPT);
        assert!(Arc::ptr_eq(&counted, &forecasts.of(None)));
    }
}
