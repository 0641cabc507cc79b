//! `xcron forecast`: shows how many callbacks are due in the next 24 hours, and when they peak.

use std::process::ExitCode;

use crate::online::Online;
use crate::output::Format;
use crate::terminal;
use xcron_types::forecast::Forecast;
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;
use xcron_types::text::{counted, thousands};

const EXAMPLES: &str = "\
Examples:
  xcron forecast
  xcron forecast --at 2100-01-04T08:00:00+08:00
  xcron forecast --api http://10.0.0.1:8000

All times are in UTC. To flatten a peak, give its tasks a --jitter or different minutes.";

/// The chart has a column for every 15 minutes, unless the terminal is narrower.
const COLUMNS_MAX: usize = 96;
const COLUMNS_PER_MARK: usize = 12;
const HEIGHTS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const MINUTE_MS: u64 = 60_000;

/// Arguments of `xcron forecast`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Count the callbacks of this minute exactly, up to seven days ahead
    #[arg(long, value_name = "TIMESTAMP")]
    at: Option<Timestamp>,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    format: Format,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = args.online.api()?;
    let mut request = api.sdk().forecast();
    if let Some(at) = args.at {
        request = request.param("at", at);
    }
    let forecast = runtime.block_on(request.into_future())?;
    let width = terminal::width().map_or(COLUMNS_MAX, usize::from);
    args.format.result(&text(&forecast, width), &forecast)?;
    Ok(if forecast.incomplete.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn text(forecast: &Forecast, width: usize) -> String {
    let about = if forecast.estimated { "about " } else { "" };
    let is_one_minute = forecast.minutes.len() == 1;
    let span = if is_one_minute {
        format!("in the minute from {}", forecast.from)
    } else {
        "in 24 hours (UTC)".to_owned()
    };
    let mut lines = vec![format!("{about}{} {span}", counted(forecast.fires, "callback"))];
    if forecast.fires > 0 && !is_one_minute {
        lines.push(chart(forecast, width));
        lines.push("busiest minutes".to_owned());
        lines.extend(forecast.busiest.iter().map(|minute| {
            let time = clock_time(minute.at.as_millis());
            format!("  {time}: {about}{}", counted(minute.fires, "task"))
        }));
    }
    if forecast.fires > 0 {
        lines.push("busiest targets".to_owned());
        let targets = forecast.targets.iter();
        lines.extend(targets.map(|busy| format!("  {}: {about}{}", busy.target, thousands(busy.fires))));
    }
    if !forecast.bursts.is_empty() {
        lines.push("bursts".to_owned());
        lines.extend(forecast.bursts.iter().map(|burst| format!("  {}", burst.text)));
    }
    if !forecast.incomplete.is_empty() {
        let groups = counted(forecast.incomplete.len() as u64, "group");
        lines.push(format!(
            "incomplete result: {groups} did not respond; 'xcron cluster status' shows what is wrong"
        ));
    }
    lines.join("\n") + "\n"
}

/// A bar chart in which each column is as high as its busiest minute, with the time below every twelfth.
fn chart(forecast: &Forecast, width: usize) -> String {
    let column_minutes = 15 * COLUMNS_MAX.div_ceil(width);
    let columns: Vec<u64> = forecast
        .minutes
        .chunks(column_minutes)
        .map(|minutes| minutes.iter().copied().max().unwrap_or(0))
        .collect();
    let most = columns.iter().copied().max().unwrap_or(0).max(1);
    let height = |fires: &u64| {
        let steps = (fires * 8).div_ceil(most);
        HEIGHTS[usize::try_from(steps).unwrap_or(8).min(8)]
    };
    let line: String = columns.iter().map(height).collect();
    let marks = (0..columns.len()).step_by(COLUMNS_PER_MARK).map(|column| {
        let at_ms = forecast.from.as_millis() + (column * column_minutes) as u64 * MINUTE_MS;
        format!("{:<COLUMNS_PER_MARK$}", clock_time(at_ms))
    });
    format!("{line}\n{}", marks.collect::<String>().trim_end())
}

/// Hours and minutes in UTC.
fn clock_time(ms: u64) -> String {
    rfc3339_ms(ms)[11..16].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::forecast::{BusyMinute, TargetForecast};

    fn forecast() -> Forecast {
        let mut minutes = vec![0; 1_440];
        (minutes[0], minutes[30], minutes[75]) = (1, 41_200, 20_000);
        Forecast {
            from: "2026-03-01T23:30:00.000Z".parse().expect("a timestamp"),
            estimated: true,
            fires: 61_201,
            minutes,
            busiest: vec![BusyMinute {
                at: "2026-03-02T00:00:00.000Z".parse().expect("a timestamp"),
                fires: 41_200,
            }],
            targets: vec![TargetForecast {
                namespace: "default".to_owned(),
                minutes: Vec::new(),
                target: "http://a".to_owned(),
                fires: 61_201,
            }],
            bursts: Vec::new(),
            incomplete: Vec::new(),
        }
    }

    #[test]
    fn the_chart_fits_a_narrow_terminal() {
        let chart = chart(&forecast(), 80);
        assert!(
            chart.starts_with("▁█▄ ") && chart.contains("\n23:30       05:30 "),
            "{chart}"
        );
        assert!(chart.lines().all(|line| line.chars().count() <= 80), "{chart}");
    }

    #[test]
    fn a_peak_stands_out() {
        let text = text(&forecast(), COLUMNS_MAX);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "about 61,201 callbacks in 24 hours (UTC)");
        assert!(lines[1].starts_with("▁ █  ▄ "), "{text}");
        assert!(lines[2].starts_with("23:30       02:30 "), "{text}");
        assert!(
            text.contains("00:00: about 41,200 tasks") && text.contains("http://a: about 61,201"),
            "{text}"
        );
    }
}
