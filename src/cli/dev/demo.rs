//! `xcron dev --demo`: fills the dashboard with a sample shop's order timeouts, price changes and nightly clearing, as
//! real tasks with real receivers.
//!
//! A new cluster first gets a past (`demo/past.rs`). This file starts what happens in the present.

mod jobs;
mod past;
mod services;
mod tasks;

use std::sync::Arc;
use std::time::Duration;

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{ToSpan, ZonedDateTime};
use tokio::time::sleep;

use self::jobs::CLEARING;
use self::services::Services;
use self::tasks::{PIPELINE, SALE_HOUR, STOCK_SYNC, ZONE, new_task, order_timeout};
use xcron_client::Client;
use xcron_runtime::clock::Clock;
use xcron_types::failures::RetryRunsRequest;
use xcron_types::v1::TouchRequest;

const PRICE_CHANGE_COUNT: u32 = 400;
/// Number of order timeouts (one-shot tasks that release an unpaid order) that are pending when the demo starts. After
/// that, it creates another every `ORDER_INTERVAL`, and deletes most a little later, as if the order had been paid.
const INITIAL_ORDER_COUNT: u64 = 30;
const ORDER_INTERVAL: Duration = Duration::from_secs(2);
const PAYMENT_DEADLINE_SECS: u64 = 30 * 60;
const PAID_AFTER_ORDERS: u64 = 20;
/// One in this many orders stays unpaid.
const ORDERS_PER_UNPAID: u64 = 30;

pub struct Demo {
    services: Services,
    clock: Arc<dyn Clock>,
    /// When the demo was started, in the shop's time zone.
    started: ZonedDateTime,
}

impl Demo {
    /// Starts the demo's receivers, which serve until the runtime ends.
    pub fn new(clock: Arc<dyn Clock>) -> anyhow::Result<Self> {
        let now_ms = clock.wall_ms();
        let now = jiff::Timestamp::from_millisecond(now_ms.try_into()?)?;
        Ok(Self {
            services: Services::start(now_ms)?,
            clock,
            started: now.to_zoned_datetime(TimeZone::get(ZONE)?),
        })
    }

    /// Continues on the real clock after [`Self::record_past`]. `apis` has the nodes' URLs.
    pub(crate) async fn start_after_past(self, apis: &[String]) -> anyhow::Result<()> {
        let client = Client::builder().endpoints(apis).build()?;

        // A node forgets a target's health when it restarts. These retries fail too, and so mark the warehouse again.
        let mut retry = RetryRunsRequest::default();
        retry.target = Some(self.services.warehouse.clone());
        client.retry_runs(&retry).await?;

        self.start_present(client).await
    }

    /// Adds the sample tasks to a cluster that is already running, and whose clock therefore cannot be set back.
    pub(crate) async fn start_without_past(self, apis: &[String]) -> anyhow::Result<()> {
        let client = Client::builder().endpoints(apis).build()?;
        let ledger = &self.services.ledger;
        tasks::create_clearing(&client, ledger, self.started.year()).await?;
        tasks::create_schedules(&client, &self.services).await?;
        tasks::create_pipeline(&client, ledger, self.started.date(), self.late_day()?).await?;

        // Make the pipeline catch up on its periods now, and the stock sync fail, so that there is something to see.
        let due_now = TouchRequest::default().with_after(Duration::ZERO);
        for id in PIPELINE {
            client.tasks().touch(id, &due_now).await?;
        }
        client.tasks().run(STOCK_SYNC).await?;

        self.start_present(client).await
    }

    /// Starts a clearing job and the poller, creates the pending timers, and keeps taking orders in the background.
    async fn start_present(self, client: Client) -> anyhow::Result<()> {
        const FIRST_TIMEOUT_SECS: u64 = 10;
        const SECS_BETWEEN_TIMEOUTS: u64 = PAYMENT_DEADLINE_SECS / INITIAL_ORDER_COUNT;

        self.services.run_jobs_live(client.clone());
        client.tasks().run(CLEARING).await?;
        tasks::create_poller(&client, &self.services.ledger).await?;

        let shop = &self.services.shop;
        let first_order = self.first_order_number();
        let mut timers = tasks::price_changes(shop, next_sale_day(&self.started)?, PRICE_CHANGE_COUNT);
        for index in 0..INITIAL_ORDER_COUNT {
            let after_secs = FIRST_TIMEOUT_SECS + index * SECS_BETWEEN_TIMEOUTS;
            timers.push(order_timeout(shop, first_order + index, after_secs));
        }
        tasks::create_all(&client, &timers).await?;

        tokio::spawn(take_orders(client, shop.clone(), first_order + INITIAL_ORDER_COUNT));
        Ok(())
    }

    /// The day whose bank file is missing: the one that the pipeline's latest night has processed, by 02:00.
    fn late_day(&self) -> Result<Date, jiff::Error> {
        self.started.checked_sub(2.hours())?.date().yesterday()
    }

    /// Derives the number of the present's first order from the clock, so that each start uses different numbers.
    fn first_order_number(&self) -> u64 {
        /// More than the orders that the demo takes in a second, so that a later start soon gets unused numbers.
        const NUMBERS_PER_SECOND: u64 = 10;
        /// The numbers start over after about 11 days, which keeps them short.
        const WRAP_AFTER_SECS: u64 = 1_000_000;
        /// The orders of the past have the numbers below this one.
        const LOWEST_NUMBER: u64 = 100_000;

        let now_secs = self.clock.wall_ms() / 1_000;
        LOWEST_NUMBER + (now_secs % WRAP_AFTER_SECS) * NUMBERS_PER_SECOND
    }
}

/// The day on which the prices change: today if `SALE_HOUR` is still more than an hour away, and otherwise tomorrow.
fn next_sale_day(now: &ZonedDateTime) -> Result<Date, jiff::Error> {
    if now.hour() < SALE_HOUR - 1 {
        Ok(now.date())
    } else {
        now.date().tomorrow()
    }
}

/// Simulates a shop that takes orders forever. Each order gets a timeout task, which is deleted when the order is paid.
/// Errors are ignored, because the demo must go on when a node is killed.
async fn take_orders(client: Client, shop: String, first_order: u64) {
    for number in first_order..u64::MAX {
        if let Ok(task) = new_task(&order_timeout(&shop, number, PAYMENT_DEADLINE_SECS)) {
            drop(client.tasks().create(&task).await);
        }

        // The order that was taken `PAID_AFTER_ORDERS` orders ago is paid now, unless it is one that stays unpaid.
        if number >= first_order + PAID_AFTER_ORDERS && number % ORDERS_PER_UNPAID != 0 {
            let paid_order = format!("order-{}", number - PAID_AFTER_ORDERS);
            drop(client.tasks().delete(&paid_order).await);
        }

        sleep(ORDER_INTERVAL).await;
    }
}
