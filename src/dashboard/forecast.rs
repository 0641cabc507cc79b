//! `/forecast`: a bar chart of the runs due in the next 24 hours, and the exact count of any minute in the next seven days.
//! The overview loads its chart from here separately, so that it need not wait for the forecast.

use std::sync::Arc;

use askama::Template;

use crate::arg::Arg;
use crate::charts::{Bar, Chart};
use crate::error::PageError;
use crate::fields::with_parameter;
use crate::format::{filter_of, grouped};
use crate::host::ACCEPTS_RECENT;
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::forecast::Forecast;
use xcron_types::json::Timestamp;
use xcron_types::limits::{FORECAST_DAYS_MAX, FORECAST_SPAN_MINUTES_MAX as BAR_MINUTES};

const MINUTE_MS: u64 = 60_000;
const BAR_MS: u64 = BAR_MINUTES * MINUTE_MS;

#[derive(Template)]
#[template(path = "forecast.html")]
struct ForecastPage<'a> {
    v: &'a Visit,
    /// The next 24 hours, which may be estimated from a sample.
    day: Forecast,
    /// The count of the minute or the bar that the visitor has selected.
    selected: Option<Forecast>,
}

/// The parameter `at` selects a minute, and `minutes` widens that to a bar of the chart.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    // `cached` accepts a forecast that is up to two minutes old, which is good enough for the chart.
    let mut day = request_in_scope(&visit).param("cached", true);
    if visit.is_refresh {
        day = day.header("cache-control", ACCEPTS_RECENT);
    }

    let mut page = ForecastPage {
        v: &visit,
        day: day.await?,
        selected: None,
    };
    match count_selected(&visit).await {
        Ok(selected) => page.selected = selected,
        Err(error) => visit.set_page_error(error),
    }

    // This page has no navigation entry of its own, so highlight that of the overview.
    let overview_section = "/";
    Ok(visit.show_in_section(overview_section, visit.t("Forecast"), &page))
}

/// Without a namespace, the API counts the whole cluster.
fn request_in_scope(visit: &Visit) -> Request<Forecast> {
    if visit.fields.is("scope", "cluster") {
        visit.api.forecast()
    } else {
        visit.api.forecast().param("namespace", visit.namespace())
    }
}

async fn count_selected(visit: &Visit) -> Result<Option<Forecast>, PageError> {
    let Some(at) = visit.instant("at")? else {
        return Ok(None);
    };
    let minutes = visit.fields.number("minutes").map_or(1, u64::from);

    let now_ms = visit.server.now_ms();
    let begin_ms = at.as_millis() / MINUTE_MS * MINUTE_MS;
    if begin_ms + minutes * MINUTE_MS <= now_ms || begin_ms > now_ms + FORECAST_DAYS_MAX * 24 * 60 * MINUTE_MS {
        let advice = visit.t("Choose a time in the next {} days.").with(FORECAST_DAYS_MAX);
        return Err(PageError::bad_request(advice));
    }

    let request = request_in_scope(visit).param("at", at).param("minutes", minutes);
    Ok(Some(request.await?))
}

/// Formats one of the forecast's counts. Every count on the page goes through here, so that none looks exact if it is not.
fn figure(forecast: &Forecast, count: impl Arg<u64>) -> String {
    let about = if forecast.estimated { "≈ " } else { "" };
    let at_least = if forecast.incomplete.is_empty() { "" } else { "+" };
    format!("{about}{}{at_least}", grouped(count.value()))
}

/// The start of each of the forecast's minutes, with its number of runs.
fn minutes_of(forecast: &Forecast) -> impl Iterator<Item = (Timestamp, u64)> {
    let starts_ms = (0..).map(|index| forecast.from.as_millis() + index * MINUTE_MS);
    starts_ms
        .map(Timestamp::from_millis)
        .zip(forecast.minutes.iter().copied())
}

fn end_of(forecast: &Forecast) -> Timestamp {
    Timestamp::from_millis(forecast.from.as_millis() + forecast.minutes.len() as u64 * MINUTE_MS)
}

impl ForecastPage<'_> {
    /// The forecast whose minutes and targets are listed.
    fn listed(&self) -> &Forecast {
        self.selected.as_ref().unwrap_or(&self.day)
    }

    /// The selected minutes that have runs, or else the day's busiest.
    fn listed_minutes(&self) -> Vec<(Timestamp, u64)> {
        match &self.selected {
            Some(selected) if selected.minutes.len() == 1 => Vec::new(),
            Some(selected) => minutes_of(selected).filter(|(_, runs)| *runs > 0).collect(),
            None => self
                .day
                .busiest
                .iter()
                .map(|minute| (minute.at, minute.fires))
                .collect(),
        }
    }

    /// The runs of the targets that have no row.
    fn runs_of_other_targets(&self) -> u64 {
        let listed = self.listed();
        listed
            .fires
            .saturating_sub(listed.targets.iter().map(|target| target.fires).sum())
    }

    /// Bars start on the quarter hour, so their links stay the same between page loads. The first and the last may
    /// therefore be partial.
    fn chart(&self) -> Chart {
        let minutes: Vec<_> = minutes_of(&self.day).collect();
        let bars = minutes.chunk_by(|(left, _), (right, _)| left.as_millis() / BAR_MS == right.as_millis() / BAR_MS);
        Chart::new(self.v, bars.map(|minutes| self.bar(minutes)).collect())
    }

    /// A bar's height is its busiest minute, so that a burst stands out from a steady load.
    fn bar(&self, minutes: &[(Timestamp, u64)]) -> Bar {
        let visit = self.v;
        let first_minute = minutes[0].0;
        let at = Timestamp::from_millis(first_minute.as_millis() / BAR_MS * BAR_MS);
        let peak = minutes.iter().map(|(_, runs)| *runs).max().unwrap_or(0);
        let total: u64 = minutes.iter().map(|(_, runs)| *runs).sum();

        let is_selected = (self.selected.as_ref())
            .is_some_and(|selected| selected.from.as_millis() / BAR_MS * BAR_MS == at.as_millis());
        // "warn" only highlights the bar, and does not mean that anything is wrong.
        let colour_class = if is_selected { "warn" } else { "busy" };
        let title = visit
            .t("{}: {} runs in {} minutes")
            .with(visit.times.absolute(first_minute))
            .with(figure(&self.day, total))
            .with(minutes.len());
        Bar {
            at,
            parts: vec![(colour_class, peak)],
            title: title.into(),
            link: with_parameter(&self.link_to_minute(at), "minutes", &BAR_MINUTES.to_string()),
        }
    }

    fn link_to_minute(&self, at: impl Arg<Timestamp>) -> String {
        self.v.here_with("at", at.value(), &["minutes"])
    }

    /// The value of the input for a minute, in the visitor's time zone.
    fn selected_minute(&self) -> String {
        let at = self.v.instant("at").ok().flatten();
        at.map_or_default(|at| self.v.times.zoned(at).strftime("%Y-%m-%dT%H:%M").to_string())
    }
}
