//! `xcron stats`: counts the runs that have ended, by outcome (succeeded, failed, skipped or cancelled) and time.

use std::process::ExitCode;

use crate::online::{Api, Online};
use crate::output::table::{Column, Table, rows};
use crate::output::words::{for_people, state_name};
use crate::output::{Form, Show};
use crate::print;
use crate::task::paging::require_all_groups;
use crate::values::{TimeFlag, on_node_clock, past_timestamp};
use xcron_types::json::Duration;
use xcron_types::runs::{Stats, StatsBucket, StatsQuery, VerdictCounts};
use xcron_types::text::thousands;
use xcron_types::v1::{RunState, Verdict};

const EXAMPLES: &str = "\
Examples:
  xcron stats                          the last 24 hours, by hour
  xcron stats --since 30m              by minute
  xcron stats --since 7d --step 1d     by day, in UTC
  xcron stats -o json                  one line for each step

Counts are kept for 7 days. The table omits steps without runs, except with -o wide.";

/// Arguments of `xcron stats`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Count from this time on, or for this duration, such as 12h [default: 24 hours before the end]
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_timestamp)]
    since: Option<TimeFlag>,
    /// Count up to this time, or up to this duration ago [default: now]
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_timestamp)]
    until: Option<TimeFlag>,
    /// Time covered by each row, in whole minutes [default: 1m if the range is up to 3 hours, else 1h]
    #[arg(long, value_name = "DURATION")]
    step: Option<Duration>,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

const BUCKETS: Table<StatsBucket> = Table {
    columns: &[
        Column::time("from", |bucket| bucket.at.to_string()),
        Column::text("delivered", |bucket| bucket.count(RunState::Succeeded).to_string()),
        Column::text("failed", |bucket| bucket.count(RunState::Failed).to_string()),
        Column::text("skipped", |bucket| bucket.count(RunState::Skipped).to_string()),
        Column::text("cancelled", |bucket| bucket.count(RunState::Cancelled).to_string()),
    ],
    id: |bucket| bucket.at.to_string(),
    if_empty: "no runs",
};

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args.print_counts(&args.online.api()?))?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    /// Prints how many runs ended with each outcome, per time step and in total. Fails after printing if some Raft
    /// groups did not respond.
    async fn print_counts(&self, api: &Api) -> anyhow::Result<()> {
        // A flag such as `--since 12h` counts back from the node's current time, not from this machine's.
        let query = StatsQuery {
            since: on_node_clock(api, self.since).await?,
            until: on_node_clock(api, self.until).await?,
            step: self.step,
        };
        let response = api.sdk().stats(&query).send().await?;
        let stats = &response.value;

        let mut buckets = rows::<StatsBucket>(&response.body, "buckets")?;
        // A bucket has the counts of one time step. The default table omits the steps in which no run ended.
        if self.show.form() == Form::Table {
            buckets.retain(|bucket| bucket.value.counts != VerdictCounts::default());
        }
        self.show.table(&buckets, &BUCKETS)?;

        if self.show.is_for_people() {
            self.print_totals(stats)?;
        }

        let missing_groups = stats.incomplete.len();
        require_all_groups(missing_groups)
    }

    /// Prints the time range of `stats`, and how many runs ended with each outcome in the whole range.
    fn print_totals(&self, stats: &Stats) -> std::io::Result<()> {
        // The counts cover all tasks, so no task's time zone applies.
        let times = self.show.times(None);
        let since = times.format(stats.since);
        let until = times.format(stats.until);
        print(&format!("from {since} to {until}, by {}:\n", stats.step))?;

        // The API says "delivered", which a terminal shows as "succeeded". The other outcomes have only one name.
        let success_word = for_people("delivered");
        print(&format!(
            "{} {}, {} failed, {} skipped, {} cancelled",
            thousands(stats.count(RunState::Succeeded)),
            success_word,
            thousands(stats.count(RunState::Failed)),
            thousands(stats.count(RunState::Skipped)),
            thousands(stats.count(RunState::Cancelled))
        ))?;

        for (_, state) in RunState::ALL {
            let has_column = Verdict::ALL
                .iter()
                .any(|(_, verdict)| state == RunState::from(*verdict));
            if !has_column && stats.count(state) > 0 {
                print(&format!(", {} {}", thousands(stats.count(state)), state_name(state)))?;
            }
        }
        if stats.approximate {
            print("; the oldest failures count as failed even if they are closed")?;
        }
        print("\n")
    }
}
