//! `/forecast`: the next 24 hours as a heat strip, and the targets of a part of them. The overview loads the strip from here, so that
//! it need not wait for the count.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use askama::Template;

use crate::format::{TimestampExt, filter_of, grouped};
use crate::visit::{PageResult, Visit};
use xcron_types::forecast::{Forecast, TargetForecast};
use xcron_types::instant::instant_ms;
use xcron_types::json::Timestamp;

const MINUTE_MS: u64 = 60_000;
/// The time that one cell stands for.
const CELL_MS: u64 = 30 * MINUTE_MS;
const CELLS: u64 = 48;
/// Shades of a cell with runs.
const SHADES: u64 = 5;

#[derive(Template)]
#[template(path = "forecast.html")]
struct ForecastPage<'a> {
    v: &'a Visit,
    forecast: Forecast,
    /// The cell that was clicked, or all of them.
    chosen: Range<u64>,
}

struct Cell {
    from: Timestamp,
    fires: u64,
    shade: u64,
}

impl Cell {
    fn clock(&self) -> String {
        self.from.to_string()[11..16].to_owned()
    }
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let forecast = v.api.forecast().param("cached", true).await?;
    let from_ms = forecast.from.as_millis();
    let chosen = match instant_ms(v.fields.get("at")) {
        Some(at_ms) => at_ms..at_ms + CELL_MS,
        None => from_ms..from_ms + CELLS * CELL_MS,
    };
    Ok(v.show(
        v.t("Next 24 hours"),
        &ForecastPage {
            v: &v,
            forecast,
            chosen,
        },
    ))
}

/// The runs in a span of time. `minutes` has a count for each minute of the forecast.
fn sum(forecast: &Forecast, minutes: &[u64], span_ms: &Range<u64>) -> u64 {
    let at = |ms: u64| usize::try_from(ms.saturating_sub(forecast.from.as_millis()) / MINUTE_MS).unwrap_or(usize::MAX);
    minutes.iter().take(at(span_ms.end)).skip(at(span_ms.start)).sum()
}

/// Cells begin at full and half hours, so their URLs are stable.
fn cells(forecast: &Forecast) -> Vec<Cell> {
    let begins = (0..CELLS).map(|cell| (forecast.from.as_millis() / CELL_MS + cell) * CELL_MS);
    let fires = |from_ms| sum(forecast, &forecast.minutes, &(from_ms..from_ms + CELL_MS));
    let most = begins.clone().map(fires).max().unwrap_or(0).max(1);
    let cell = |from_ms| Cell {
        from: Timestamp::from_millis(from_ms),
        fires: fires(from_ms),
        shade: (fires(from_ms) * SHADES).div_ceil(most),
    };
    begins.map(cell).collect()
}

impl ForecastPage<'_> {
    fn span(&self) -> (Timestamp, Timestamp) {
        [self.chosen.start, self.chosen.end].map(Timestamp::from_millis).into()
    }

    /// The targets with runs in the chosen time, the busiest first.
    fn busiest(&self) -> Vec<(&TargetForecast, u64)> {
        let targets = self.forecast.targets.iter();
        let counted = targets.map(|target| (target, sum(&self.forecast, &target.minutes, &self.chosen)));
        let mut busiest: Vec<_> = counted.filter(|(_, fires)| *fires > 0).collect();
        busiest.sort_by_key(|(_, fires)| Reverse(*fires));
        busiest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_run_is_visible_beside_a_million() {
        let mut minutes = vec![0; 1_440];
        (minutes[19], minutes[20]) = (1, 1_000_000);
        let forecast = Forecast {
            from: "2026-12-24T00:10:00Z".parse().expect("valid"),
            fires: 1_000_001,
            estimated: false,
            minutes,
            busiest: Vec::new(),
            targets: Vec::new(),
            bursts: Vec::new(),
            incomplete: Vec::new(),
        };
        let cells = cells(&forecast);
        assert_eq!((cells[0].shade, cells[1].shade, cells[2].shade), (1, SHADES, 0));
        assert_eq!(cells[1].clock(), "00:30");
    }
}
