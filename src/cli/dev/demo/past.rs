//! Gives the demo a past. The first node runs alone on a test clock, which moves from an earlier day to the present.
//! So every run in the dashboard's history was really sent, responded to and stored.
//!
//! Each due time costs a stop of the clock. To start in seconds, the shop's tasks are added in stages, the most frequent
//! ones last, and the last day's runs are due on the half hour.

use anyhow::Context;
use futures_util::TryStreamExt;
use jiff::{ToSpan, ZonedDateTime};

use crate::dev::demo::Demo;
use crate::dev::demo::jobs::{self, CLEARING};
use crate::dev::demo::tasks::{self, SALE_HOUR, order_timeout};
use xcron_client::Client;
use xcron_types::clock::AdvanceRequest;
use xcron_types::json::{Duration, Timestamp};

const CLEARING_DAYS: i64 = 10;
const PRICE_CHANGE_COUNT: u32 = 20;
const HALF_HOUR_SECS: u64 = 30 * 60;
/// How many orders are released in each half hour, by the shop's hour of the day.
const RELEASES_BY_HOUR: [u64; 24] = [
    4, 2, 1, 0, 0, 0, 1, 2, 4, 6, 7, 8, 10, 9, 7, 6, 6, 7, 8, 10, 12, 13, 10, 7,
];

/// The tasks that are added at one time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Pipeline,
    Clearing,
    LastDay,
}

fn timestamp(zoned: &ZonedDateTime) -> anyhow::Result<Timestamp> {
    Ok(Timestamp::from_millis(zoned.timestamp().as_millisecond().try_into()?))
}

impl Demo {
    /// The time at which the test clock must start.
    pub(crate) fn start_of_past(&self) -> anyhow::Result<Timestamp> {
        let [(first, _), ..] = self.stages()?;
        timestamp(&first)
    }

    /// The stages with their times, in order.
    fn stages(&self) -> anyhow::Result<[(ZonedDateTime, Stage); 3]> {
        let day_ago = self.started.checked_sub(24.hours())?;
        let mut stages = [
            // The pipeline's monthly statement is due on the 1st.
            (day_ago.first_of_month()?.start_of_day()?, Stage::Pipeline),
            (
                day_ago.checked_sub(CLEARING_DAYS.days())?.start_of_day()?,
                Stage::Clearing,
            ),
            (day_ago, Stage::LastDay),
        ];
        stages.sort();
        Ok(stages)
    }

    /// Adds the tasks to a node on the test clock, and advances that clock to the present.
    pub(crate) async fn record_past(&self, client: &Client) -> anyhow::Result<()> {
        let ledger = &self.services.ledger;
        let mut has_clearing = false;

        for (at, stage) in self.stages()? {
            if has_clearing {
                self.run_clearings_until(client, timestamp(&at)?).await?;
            }
            let now = advance_to(client, timestamp(&at)?).await?;

            match stage {
                Stage::Pipeline => tasks::create_pipeline(client, ledger, at.date(), self.late_day()?).await?,
                Stage::Clearing => {
                    tasks::create_clearing(client, ledger, self.started.year()).await?;
                    has_clearing = true;
                }
                Stage::LastDay => self.create_last_day(client, &at, now).await?,
            }
        }

        self.run_clearings_until(client, timestamp(&self.started)?).await?;
        advance_to(client, Timestamp::from_millis(self.clock.wall_ms())).await?;
        Ok(())
    }

    /// Creates the everyday schedules, and the timers that are due in the 24 hours from `start`. The test clock shows
    /// `now`, which is later than `start` if a clearing job was running then.
    async fn create_last_day(&self, client: &Client, start: &ZonedDateTime, now: Timestamp) -> anyhow::Result<()> {
        let shop = &self.services.shop;
        tasks::create_schedules(client, &self.services).await?;

        let sale_day = if start.hour() < SALE_HOUR {
            start.date()
        } else {
            self.started.date()
        };
        let mut timers = tasks::price_changes(shop, sale_day, PRICE_CHANGE_COUNT);

        let now_secs = now.as_millis() / 1_000;
        let end_secs = timestamp(&self.started)?.as_millis() / 1_000;
        for half_hour in now_secs / HALF_HOUR_SECS + 1..=end_secs / HALF_HOUR_SECS {
            let due_secs = half_hour * HALF_HOUR_SECS;
            let due = jiff::Timestamp::from_second(due_secs.try_into()?)?;
            let hour = due.to_zoned_datetime(start.time_zone().clone()).hour();
            // The arbitrary addition keeps the chart from looking like a staircase.
            let releases = RELEASES_BY_HOUR[usize::from(hour.unsigned_abs())] + half_hour * half_hour % 7 % 3;

            for _ in 0..releases {
                let mut timer = order_timeout(shop, timers.len() as u64, 0);
                timer["schedule"] = serde_json::json!({"at": due.to_string()});
                timers.push(timer);
            }
        }
        tasks::create_all(client, &timers).await
    }

    /// Advances the clock through each clearing job that is due by `end`, and reports its outcome when its time is up.
    /// The last job before the present fails.
    async fn run_clearings_until(&self, client: &Client, end: Timestamp) -> anyhow::Result<()> {
        let present = timestamp(&self.started)?;
        let next_due = async || anyhow::Ok(client.tasks().get(CLEARING).await?.next_due_at);

        while let Some(due) = next_due().await?
            && due <= end
        {
            advance_to(client, due).await?;
            let job = self
                .services
                .take_waiting_job()
                .context("the clearing job has not started")?;

            let is_last = next_due().await?.is_none_or(|next| next > present);
            let (took_ms, report) = jobs::past_clearing(due, is_last);
            advance_to(client, Timestamp::from_millis(due.as_millis() + took_ms).min(present)).await?;
            client.report_job(&job, &report).await?;
        }
        Ok(())
    }
}

/// Advances the test clock to `goal`, unless it is there already. Returns the time that the clock then shows.
async fn advance_to(client: &Client, goal: Timestamp) -> anyhow::Result<Timestamp> {
    let goal = goal.max(client.clock().await?.now);
    let request = AdvanceRequest {
        to: Some(goal),
        // The clock must not wait for a job, because the job waits for the clock.
        wait: Some(Duration::from_millis(1)),
        by: None,
    };

    let mut events = client.advance_clock(&request).await?;
    while events.try_next().await?.is_some() {}
    Ok(goal)
}
