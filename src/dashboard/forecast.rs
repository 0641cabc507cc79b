//! `/forecast`: a bar chart of the runs due in the next 24 hours, and the busiest targets in a selected interval. The
//! overview loads its chart from here separately, so that it need not wait for the forecast.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use askama::Template;

use crate::charts::{Bar, Chart};
use crate::format::{filter_of, grouped};
use crate::host::ACCEPTS_RECENT;
use crate::visit::{PageResult, Visit};
use xcron_types::forecast::{Forecast, TargetForecast};
use xcron_types::instant::instant_ms;
use xcron_types::json::Timestamp;

const MINUTE_MS: u64 = 60_000;
/// The length of the time interval that one bar covers.
const BAR_MS: u64 = 15 * MINUTE_MS;
const BARS: u64 = 96;

#[derive(Template)]
#[template(path = "forecast.html")]
struct ForecastPage<'a> {
    v: &'a Visit,
    forecast: Forecast,
    /// The selected time range in Unix milliseconds: that of the clicked bar, or else all 24 hours.
    chosen: Range<u64>,
}

/// Shows the runs that are due in the next 24 hours. The parameter `at` selects one bar of the chart; without it, the
/// whole day is selected.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    // `cached` accepts a forecast that is up to two minutes old, which is good enough for the chart.
    let mut request = visit.api.forecast().param("cached", true);
    if visit.is_refresh {
        request = request.header("cache-control", ACCEPTS_RECENT);
    }
    // Without a namespace, the API counts the whole cluster.
    if !visit.fields.is("scope", "cluster") {
        request = request.param("namespace", visit.namespace());
    }
    let forecast = request.await?;

    let forecast_start_ms = forecast.from.as_millis();
    let selected_span_ms = match instant_ms(visit.fields.get("at")) {
        Some(bar_start_ms) => bar_start_ms..bar_start_ms + BAR_MS,
        None => forecast_start_ms..forecast_start_ms + BARS * BAR_MS,
    };

    let page = ForecastPage {
        v: &visit,
        forecast,
        chosen: selected_span_ms,
    };
    // This page has no navigation entry of its own, so highlight that of the overview.
    let overview_section = "/";
    Ok(visit.show_in_section(overview_section, visit.t("Next 24 hours"), &page))
}

/// Selects the run counts within `span_ms` from `minutes`, which has one count per minute of the forecast.
fn counts_in_span<'m>(
    forecast: &Forecast,
    minutes: &'m [u64],
    span_ms: &Range<u64>,
) -> impl Iterator<Item = &'m u64> + Clone + use<'m> {
    let at = |ms: u64| usize::try_from(ms.saturating_sub(forecast.from.as_millis()) / MINUTE_MS).unwrap_or(usize::MAX);
    minutes.iter().take(at(span_ms.end)).skip(at(span_ms.start))
}

impl ForecastPage<'_> {
    /// Builds the forecast chart. A bar's height is its busiest minute, so that a burst stands out from a steady load.
    /// Bars start on the quarter hour, so their links stay the same between page loads.
    fn chart(&self) -> Chart {
        let first_ms = self.forecast.from.as_millis() / BAR_MS * BAR_MS;
        let bars = (0..BARS).map(|index| self.bar(first_ms + index * BAR_MS));
        Chart::new(self.v, bars.collect())
    }

    /// Builds the bar for the quarter of an hour that begins at `start_ms`. Its height is the number of runs in its
    /// busiest minute, and the selected bar has another colour.
    fn bar(&self, start_ms: u64) -> Bar {
        let visit = self.v;
        let at = Timestamp::from_millis(start_ms);
        let span_ms = start_ms..start_ms + BAR_MS;

        let runs_per_minute = counts_in_span(&self.forecast, &self.forecast.minutes, &span_ms);
        let peak = runs_per_minute.clone().copied().max().unwrap_or(0);
        let total: u64 = runs_per_minute.sum();

        let is_selected = self.chosen == span_ms;
        // "warn" only highlights the bar, and does not mean that anything is wrong.
        let colour_class = if is_selected { "warn" } else { "busy" };
        let title = visit.t("{}: {} runs in 15 minutes");
        Bar {
            at,
            parts: vec![(colour_class, peak)],
            title: title.with(visit.times.absolute(at)).with(grouped(total)).into(),
            link: self.link_to_bar(start_ms),
        }
    }

    /// The link that selects the bar in which `at_ms` lies.
    fn link_to_bar(&self, at_ms: u64) -> String {
        let bar_start = Timestamp::from_millis(at_ms / BAR_MS * BAR_MS);
        self.v.here_with("at", bar_start, &[])
    }

    fn span(&self) -> (Timestamp, Timestamp) {
        [self.chosen.start, self.chosen.end].map(Timestamp::from_millis).into()
    }

    /// The targets that have runs in the selected time range, each with its run count, busiest first.
    fn busiest(&self) -> Vec<(&TargetForecast, u64)> {
        let targets = self.forecast.targets.iter();
        let counted = targets.map(|target| {
            (
                target,
                counts_in_span(&self.forecast, &target.minutes, &self.chosen).sum(),
            )
        });
        let mut busiest: Vec<(_, u64)> = counted.filter(|(_, fires)| *fires > 0).collect();
        busiest.sort_by_key(|(_, fires)| Reverse(*fires));
        busiest
    }
}
