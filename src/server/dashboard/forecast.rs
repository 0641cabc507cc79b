//! `/forecast`: the next 24 hours as a heat strip, and who is called in a part of them. The overview loads the strip from here, so that
//! it need not wait for the count.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use askama::Template;
use serde::Deserialize;
use serde_json::Value;

use crate::dashboard::model::{Instant, filter_of, grouped};
use crate::dashboard::visit::{Page, Visit};
use xcron_types::instant::instant_ms;

const MINUTE_MS: u64 = 60_000;
/// The time that one cell stands for.
const CELL_MS: u64 = 30 * MINUTE_MS;
const CELLS: u64 = 48;
/// Shades of a cell with fires.
const SHADES: u64 = 5;

#[derive(Template)]
#[template(path = "forecast.html")]
struct ForecastPage<'a> {
    v: &'a Visit,
    forecast: Forecast,
    /// The cell that was clicked, or all of them.
    chosen: Range<u64>,
}

#[derive(Deserialize)]
struct Forecast {
    from: Instant,
    fires: u64,
    estimated: bool,
    minutes: Vec<u64>,
    targets: Vec<Target>,
    #[serde(default)]
    incomplete: Vec<Value>,
}

#[derive(Deserialize)]
struct Target {
    #[serde(rename = "target")]
    name: String,
    namespace: String,
    minutes: Vec<u64>,
}

struct Cell {
    from: Instant,
    fires: u64,
    shade: u64,
}

impl Cell {
    fn clock(&self) -> String {
        self.from.rfc3339()[11..16].to_owned()
    }
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    let forecast: Forecast = v.api.get("/v1/forecast?cached=true").await?;
    let chosen = match instant_ms(v.fields.get("at")) {
        Some(at_ms) => at_ms..at_ms + CELL_MS,
        None => forecast.from.0..forecast.from.0 + CELLS * CELL_MS,
    };
    Ok(v.show(
        v.t("The next 24 hours"),
        &ForecastPage {
            v: &v,
            forecast,
            chosen,
        },
    ))
}

impl Forecast {
    fn sum(&self, minutes: &[u64], span_ms: &Range<u64>) -> u64 {
        let at = |ms: u64| usize::try_from(ms.saturating_sub(self.from.0) / MINUTE_MS).unwrap_or(usize::MAX);
        minutes.iter().take(at(span_ms.end)).skip(at(span_ms.start)).sum()
    }

    /// They begin at full and half hours, so their addresses stay the same.
    fn cells(&self) -> Vec<Cell> {
        let begins = (0..CELLS).map(|cell| (self.from.0 / CELL_MS + cell) * CELL_MS);
        let fires = |from_ms| self.sum(&self.minutes, &(from_ms..from_ms + CELL_MS));
        let most = begins.clone().map(fires).max().unwrap_or(0).max(1);
        let cell = |from_ms| Cell {
            from: Instant(from_ms),
            fires: fires(from_ms),
            shade: (fires(from_ms) * SHADES).div_ceil(most),
        };
        begins.map(cell).collect()
    }
}

impl ForecastPage<'_> {
    fn span(&self) -> (Instant, Instant) {
        (Instant(self.chosen.start), Instant(self.chosen.end))
    }

    /// The targets with fires in the chosen time, the busiest first.
    fn called(&self) -> Vec<(&Target, u64)> {
        let targets = self.forecast.targets.iter();
        let counted = targets.map(|target| (target, self.forecast.sum(&target.minutes, &self.chosen)));
        let mut called: Vec<_> = counted.filter(|(_, fires)| *fires > 0).collect();
        called.sort_by_key(|(_, fires)| Reverse(*fires));
        called
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_fire_is_visible_beside_a_million() {
        let mut minutes = vec![0; 1_440];
        (minutes[19], minutes[20]) = (1, 1_000_000);
        let forecast = Forecast {
            from: Instant::read("2026-12-24T00:10:00.000Z"),
            fires: 1_000_001,
            estimated: false,
            minutes,
            targets: Vec::new(),
            incomplete: Vec::new(),
        };
        let cells = forecast.cells();
        assert_eq!((cells[0].shade, cells[1].shade, cells[2].shade), (1, SHADES, 0));
        assert_eq!(cells[1].clock(), "00:30");
    }
}
