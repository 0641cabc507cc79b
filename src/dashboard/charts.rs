//! Bar charts over time. The node draws them as SVG, so they need no script.

use askama::Template;

use crate::arg::Arg;
use crate::format::{elapsed, grouped, share};
use crate::status::in_words;
use crate::visit::Visit;
use xcron_types::json::Timestamp;
use xcron_types::runs::Stats;

/// The y coordinate of the plot's top edge, in pixels.
const TOP: u64 = 20;
const BOTTOM: u64 = 124;
/// Minimum height of a bar segment in pixels, so that one failure stays visible beside a million successes.
const HEIGHT_MIN: u64 = 3;
const TICKS_MAX: usize = 8;
/// A chart of fewer runs leaves room for this many, so that a bar never fills the plot.
const SLOTS_MIN: usize = 12;
const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = 24 * 60;

/// One stacked bar, which shows the runs of one time interval.
pub(crate) struct Bar {
    pub(crate) at: Timestamp,
    /// The colour class and the value of each segment, from the bottom up.
    pub(crate) parts: Vec<(&'static str, u64)>,
    pub(crate) title: String,
    pub(crate) link: String,
}

#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    bars: Vec<Bar>,
    /// The number of bars for which the plot has room.
    slots: usize,
    /// The value at the top of the y axis.
    top: u64,
    top_label: String,
    /// The labels of the time axis, each with the index of its bar.
    ticks: Vec<(usize, String)>,
}

impl askama::filters::HtmlSafe for Chart {}

impl Bar {
    fn total(&self) -> u64 {
        self.parts.iter().map(|(_, value)| value).sum()
    }
}

impl Chart {
    /// Creates a chart and its axes. The bars must be in time order, and cover intervals of equal length.
    pub(crate) fn new(visit: &Visit, bars: Vec<Bar>) -> Self {
        let highest = bars.iter().map(Bar::total).max().unwrap_or(0);
        let top = round_up(highest);
        Self {
            top,
            top_label: grouped(top),
            slots: bars.len(),
            ticks: time_ticks(visit, &bars),
            bars,
        }
    }

    /// Creates a chart with one bar for each run, oldest first. The bars' values are durations in milliseconds.
    pub(crate) fn of_durations(bars: Vec<Bar>, label: impl Fn(Timestamp) -> String) -> Self {
        const LABELS: usize = 3;

        let longest_ms = bars.iter().map(Bar::total).max().unwrap_or(0);
        let unit_ms = if longest_ms > MINUTE_MS { MINUTE_MS } else { 1 };
        let top = round_up(longest_ms.div_ceil(unit_ms)).saturating_mul(unit_ms);

        let slots = bars.len().max(SLOTS_MIN);
        let labelled = bars.iter().enumerate().step_by(slots.div_ceil(LABELS));
        Self {
            top,
            top_label: elapsed(top),
            slots,
            ticks: labelled.map(|(index, bar)| (index, label(bar.at))).collect(),
            bars,
        }
    }

    /// Charts the finished runs by state, with one bar for each time bucket. Each bar links to the list of its runs.
    pub(crate) fn of_stats(visit: &Visit, stats: &Stats) -> Self {
        let bucket_ms = stats.step.as_millis();

        let mut bars = Vec::with_capacity(stats.buckets.len());
        for bucket in &stats.buckets {
            // Buckets end at multiples of their length. `at + bucket_ms` would be wrong for the first bucket, which
            // may start late.
            let at = bucket.at;
            let bucket_number = at.as_millis() / bucket_ms;
            let until = Timestamp::from_millis((bucket_number + 1) * bucket_ms);
            let totals = visit.totals(|state| bucket.count(state));

            bars.push(Bar {
                at,
                parts: totals.iter().map(|total| (total.tone, total.count)).collect(),
                title: format!("{}: {}", visit.times.absolute(at), in_words(&totals)),
                link: visit.link_to(format!("/runs?since={at}&until={until}")),
            });
        }
        Self::new(visit, bars)
    }

    fn x(&self, number: impl Arg<usize>) -> String {
        share(number.value() as u64, self.slots as u64)
    }

    fn width(&self) -> String {
        share(3, 4 * self.slots as u64)
    }

    /// The width of a bar's link, which fills its column so that a low bar is easy to hit.
    fn slot_width(&self) -> String {
        share(1, self.slots as u64)
    }

    /// The colour class, top y coordinate and height of each non-empty segment of the bar.
    fn rectangles(&self, bar: &Bar) -> Vec<(&'static str, u64, u64)> {
        let mut rectangles = Vec::new();
        let mut y = BOTTOM;
        for &(tone, value) in &bar.parts {
            if value > 0 {
                let height = (value.saturating_mul(BOTTOM - TOP) / self.top).max(HEIGHT_MIN);
                y = y.saturating_sub(height);
                rectangles.push((tone, y, height));
            }
        }
        rectangles
    }
}

/// Rounds the axis maximum up to a round number, of which `value` is at least three quarters.
fn round_up(value: u64) -> u64 {
    if value <= 10 {
        return value.max(1);
    }

    let power = 10_u64.pow(value.ilog10() - 1);
    let steps = [10, 12, 15, 20, 25, 30, 40, 50, 60, 80, 100].map(|factor| power.saturating_mul(factor));
    steps.into_iter().find(|step| *step >= value).unwrap_or(value)
}

/// Returns the labels of the time axis, each with the index of its bar. Labels fall on round times in the visitor's
/// time zone, such as every full hour or every midnight.
fn time_ticks(visit: &Visit, bars: &[Bar]) -> Vec<(usize, String)> {
    let [first, .., last] = bars else {
        return Vec::new();
    };
    let spacing_minutes = tick_spacing_minutes(last.at.as_millis() - first.at.as_millis());

    // Divide each day into slots of `spacing_minutes`, and label a bar if it is in another slot than the bar before it.
    let mut ticks = Vec::new();
    let mut previous_slot = None;
    for (index, bar) in bars.iter().enumerate() {
        let local = visit.times.zoned(bar.at);
        let minute_of_day = i64::from(local.hour()) * 60 + i64::from(local.minute());
        let slot = (local.date(), minute_of_day.unsigned_abs() / spacing_minutes);

        // The first bar gets no label, because it may begin in the middle of a slot.
        if previous_slot.is_some_and(|previous| previous != slot) {
            let label = match spacing_minutes {
                DAY_MINUTES => visit.times.weekday(local.weekday()).into(),
                _ => visit.times.clock(bar.at),
            };
            ticks.push((index, label));
        }
        previous_slot = Some(slot);
    }
    ticks
}

/// Chooses the shortest round distance between labels that does not crowd an axis of `span_ms`. It is at most a day.
fn tick_spacing_minutes(span_ms: u64) -> u64 {
    let span_minutes = span_ms / MINUTE_MS;
    [10, 30, 60, 240]
        .into_iter()
        .find(|spacing| span_minutes / spacing < TICKS_MAX as u64)
        .unwrap_or(DAY_MINUTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_is_visible_beside_a_million_deliveries() {
        let bar = Bar {
            at: Timestamp::default(),
            parts: vec![("good", 1_000_000), ("off", 0), ("bad", 1)],
            title: String::new(),
            link: String::new(),
        };
        let chart = Chart {
            bars: Vec::new(),
            top: round_up(bar.total()),
            top_label: String::new(),
            slots: 0,
            ticks: Vec::new(),
        };
        assert_eq!(chart.rectangles(&bar), [("good", 38, 86), ("bad", 35, HEIGHT_MIN)]);
    }

    #[test]
    fn the_highest_bar_fills_most_of_the_plot() {
        for value in 1..5_000 {
            let top = round_up(value);
            assert!(value <= top && 4 * value >= 3 * top, "{value} of {top}");
        }
    }
}
