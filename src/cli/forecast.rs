//! `xcron forecast`: shows how many callbacks the next 24 hours have, and when most of them are due.

use std::process::ExitCode;

use anyhow::Context;
use serde::Deserialize;

use crate::cli::bench::{counted, thousands};
use crate::cli::online::Online;
use crate::cli::print;
use xcron_types::instant::{instant_ms, rfc3339_ms};

const EXAMPLES: &str = "\
Examples:
  xcron forecast
  xcron forecast --api http://10.0.0.1:8000

All times are in UTC. A herd in one minute can be spread: give its tasks other minutes.";

/// Minutes of one column of the strip.
const COLUMN_MINUTES: usize = 15;
const COLUMNS_PER_MARK: usize = 12;
const HEIGHTS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const MINUTE_MS: u64 = 60_000;

/// Arguments of `xcron forecast`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(flatten)]
    online: Online,
}

/// The answer of `GET /v1/forecast`.
#[derive(Deserialize)]
struct Answer {
    from: String,
    estimated: bool,
    fires: u64,
    minutes: Vec<u64>,
    busiest: Vec<Minute>,
    targets: Vec<Target>,
    #[serde(default)]
    incomplete: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
struct Minute {
    at: String,
    fires: u64,
}

#[derive(Deserialize)]
struct Target {
    target: String,
    fires: u64,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = args.online.api()?;
    let answer = runtime.block_on(api.get("/v1/forecast"))?;
    let answer: Answer = serde_json::from_slice(&answer)
        .context("the answer is not that of /v1/forecast: is it a node of another release?")?;
    print(&text(&answer))?;
    Ok(if answer.incomplete.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn text(answer: &Answer) -> String {
    let about = if answer.estimated { "about " } else { "" };
    let mut lines = vec![format!(
        "{about}{} in 24 hours (UTC)",
        counted(answer.fires, "callback")
    )];
    if answer.fires > 0 {
        lines.push(strip(answer));
        lines.push("busiest minutes".to_owned());
        lines.extend(answer.busiest.iter().map(|Minute { at, fires }| {
            let time = at.get(11..16).unwrap_or(at);
            format!("  {time}: {about}{}", counted(*fires, "task"))
        }));
        lines.push("busiest targets".to_owned());
        let target = |Target { target, fires }: &Target| format!("  {target}: {about}{}", thousands(*fires));
        lines.extend(answer.targets.iter().map(target));
    }
    if !answer.incomplete.is_empty() {
        let groups = answer.incomplete.len();
        lines.push(format!(
            "the tasks of {groups} groups are missing: 'xcron cluster status' says what is wrong"
        ));
    }
    lines.join("\n") + "\n"
}

/// A column for each quarter of an hour, as high as its busiest minute, and the time below every twelfth.
fn strip(answer: &Answer) -> String {
    let columns: Vec<u64> = answer
        .minutes
        .chunks(COLUMN_MINUTES)
        .map(|minutes| minutes.iter().copied().max().unwrap_or(0))
        .collect();
    let most = columns.iter().copied().max().unwrap_or(0).max(1);
    let height = |fires: &u64| {
        let steps = (fires * 8).div_ceil(most);
        HEIGHTS[usize::try_from(steps).unwrap_or(8).min(8)]
    };
    let line: String = columns.iter().map(height).collect();
    let from_ms = instant_ms(&answer.from).unwrap_or(0);
    let marks = (0..columns.len()).step_by(COLUMNS_PER_MARK).map(|column| {
        let at_ms = from_ms + (column * COLUMN_MINUTES) as u64 * MINUTE_MS;
        let time = rfc3339_ms(at_ms);
        format!("{:<COLUMNS_PER_MARK$}", time.get(11..16).unwrap_or_default())
    });
    format!("{line}\n{}", marks.collect::<String>().trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_herd_stands_out() {
        let mut minutes = vec![0; 1_440];
        (minutes[0], minutes[30], minutes[75]) = (1, 41_200, 20_000);
        let answer = Answer {
            from: "2026-03-01T23:30:00.000Z".to_owned(),
            estimated: true,
            fires: 61_201,
            minutes,
            busiest: vec![Minute {
                at: "2026-03-02T00:00:00.000Z".to_owned(),
                fires: 41_200,
            }],
            targets: vec![Target {
                target: "http://a".to_owned(),
                fires: 61_201,
            }],
            incomplete: Vec::new(),
        };
        let text = text(&answer);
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
