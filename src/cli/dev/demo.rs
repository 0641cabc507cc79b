//! `xcron dev --demo`: fills the dashboard with a sample shop's order timeouts, price changes and nightly clearing, as
//! real tasks with real receivers.

mod services;

use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::services::Services;
use xcron_client::Client;
use xcron_runtime::clock::Clock;
use xcron_types::json::Timestamp;
use xcron_types::tasks::BackfillRequest;
use xcron_types::v1::{BatchItem, PauseRequest, TaskSpec, TouchRequest};

const ZONE: &str = "Asia/Shanghai";
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Number of past days that are backfilled to give the clearing task a history.
const HISTORY_DAYS: u64 = 14;
const PRICE_CHANGE_COUNT: u32 = 400;
/// The hour of the day, in `ZONE`, at which the prices change.
const SALE_HOUR: i8 = 8;
/// Number of order timeouts (one-shot tasks that release an unpaid order) that the demo creates at startup. After that,
/// it creates another every `ORDER_INTERVAL`, and deletes nine in ten a little later, as if the order had been paid.
const INITIAL_ORDER_COUNT: u64 = 300;
const ORDER_INTERVAL: Duration = Duration::from_millis(500);
const PAYMENT_DEADLINE_SECS: u64 = 30 * 60;
const PAID_AFTER_ORDERS: u64 = 20;

/// Creates the demo's receivers and tasks, and keeps creating orders in the background until the runtime ends.
/// `apis` has the nodes' URLs.
pub async fn start(apis: &[String], clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let client = Client::builder().endpoints(apis).build()?;
    let services = Services::start(apis, client.clone())?;
    let now_ms = clock.wall_ms();
    let now = jiff::Timestamp::from_millisecond(now_ms.try_into()?)?.to_zoned(TimeZone::get(ZONE)?);

    create_calendar(&client, now.year()).await?;
    create_alert(&client, &services.shop).await?;
    create_recurring_tasks(&client, &services, now_ms).await?;
    create_pipeline(&client, &services.ledger, now.date()).await?;

    let first_order = first_order_number(now_ms);
    create_one_shots(&client, &services.shop, &now, first_order).await?;

    let next_order = first_order + INITIAL_ORDER_COUNT;
    tokio::spawn(take_orders(client, services.shop, next_order));
    Ok(())
}

/// Derives the first order number from the clock, so that each start of the demo uses different numbers.
fn first_order_number(now_ms: u64) -> u64 {
    /// More than the two orders per second that the demo takes, so that a later start soon gets unused numbers.
    const NUMBERS_PER_SECOND: u64 = 10;
    /// The numbers start over after about 11 days, which keeps them short.
    const WRAP_AFTER_SECS: u64 = 1_000_000;

    let now_secs = now_ms / 1_000;
    (now_secs % WRAP_AFTER_SECS) * NUMBERS_PER_SECOND
}

/// Creates the demo's initial one-shot tasks in one batch: price changes that are all due at once, and order timeouts
/// that are due a few seconds apart. `shop` is the base URL of their receiver.
async fn create_one_shots(client: &Client, shop: &str, now: &jiff::Zoned, first_order: u64) -> anyhow::Result<()> {
    const FIRST_TIMEOUT_SECS: u64 = 10;
    const SECS_BETWEEN_TIMEOUTS: u64 = 6;

    let mut batch = Vec::new();
    let sale_day = next_sale_day(now)?;
    for number in 0..PRICE_CHANGE_COUNT {
        let task = price_change(shop, sale_day, number);
        batch.push(BatchItem::Create(new_task(&task)?));
    }

    for number in 0..INITIAL_ORDER_COUNT {
        let after_secs = FIRST_TIMEOUT_SECS + number * SECS_BETWEEN_TIMEOUTS;
        let task = order_timeout_task(shop, first_order + number, after_secs);
        batch.push(BatchItem::Create(new_task(&task)?));
    }

    client.tasks().batch(&batch).await?;
    Ok(())
}

/// The day on which the prices change: today if `SALE_HOUR` is still more than an hour away, and otherwise tomorrow.
fn next_sale_day(now: &jiff::Zoned) -> Result<jiff::civil::Date, jiff::Error> {
    if now.hour() < SALE_HOUR - 1 {
        Ok(now.date())
    } else {
        now.date().tomorrow()
    }
}

/// Creates the calendar `bank`, with the holidays of this year and the next.
async fn create_calendar(client: &Client, this_year: i16) -> anyhow::Result<()> {
    const HOLIDAYS: [&str; 11] = [
        "01-01", "05-01", "05-02", "05-03", "10-01", "10-02", "10-03", "10-04", "10-05", "10-06", "10-07",
    ];

    let next_year = this_year + 1;
    let mut holidays = Vec::new();
    for year in [this_year, next_year] {
        holidays.extend(HOLIDAYS.map(|day| format!("{year}-{day}")));
    }

    let calendar = json!({"holidays": holidays, "valid_until": format!("{next_year}-12-31")});
    client.put_calendar("bank", &serde_json::from_value(calendar)?).await?;
    Ok(())
}

async fn create_alert(client: &Client, shop: &str) -> anyhow::Result<()> {
    let channel = json!({"kind": "webhook", "url": format!("{shop}/alerts")});
    client.put_channel("on-call", &serde_json::from_value(channel)?).await?;

    let rule = json!({"match": {"labels": {"team": "warehouse"}}, "channels": ["on-call"]});
    client.put_alert("warehouse", &serde_json::from_value(rule)?).await?;
    Ok(())
}

/// Creates the demo's recurring tasks, so that the dashboard shows a paused one, one with a history, and a failing one.
async fn create_recurring_tasks(client: &Client, services: &Services, now_ms: u64) -> anyhow::Result<()> {
    for (id, definition) in recurring_tasks(services) {
        // `revive` allows the id of a deleted task to be reused.
        client.tasks().put(id, &new_task(&definition)?).revive().await?;
    }

    let pause = PauseRequest::default().with_note("Waiting for the new template");
    client.tasks().pause("newsletter", &pause).await?;

    let past_days = BackfillRequest {
        from: Timestamp::from_millis(now_ms - HISTORY_DAYS * DAY_MS),
        to: Timestamp::from_millis(now_ms),
    };
    client.backfill("clearing", &past_days).await?;

    // Run this task now, so that the dashboard shows a failure. Its receiver always responds with an error.
    client.tasks().run("stock-sync").await?;
    Ok(())
}

/// Creates four demo tasks that depend on each other: `card-statement` needs `card-clearing`, which needs `bank-a` and
/// `bank-b`. They process every day or month since the start of last month.
///
/// `receiver_url` is the base URL of their callbacks.
async fn create_pipeline(client: &Client, receiver_url: &str, today: jiff::civil::Date) -> anyhow::Result<()> {
    let end_of_last_month = today.first_of_month().yesterday()?;
    let start_of_last_month = end_of_last_month.first_of_month();
    // A task's `period` is the day or month that each run processes. `catch_up` limits how many periods one due time
    // may start, so it must cover every day since the start of last month.
    let daily = json!({"unit": "day", "first": start_of_last_month.to_string(), "catch_up": 100});
    let monthly = json!({"unit": "month", "first": end_of_last_month.strftime("%Y-%m").to_string()});
    let banks = json!({"tasks": ["bank-a", "bank-b"]});
    let clearing = json!({"tasks": ["card-clearing"]});

    for (id, name, cron, period, needs) in [
        ("bank-a", "File of bank A", "30 1 * * *", &daily, None),
        ("bank-b", "File of bank B", "30 1 * * *", &daily, None),
        ("card-clearing", "Card clearing", "0 2 * * *", &daily, Some(banks)),
        (
            "card-statement",
            "Card statement",
            "0 2 1 * *",
            &monthly,
            Some(clearing),
        ),
    ] {
        // `late` tells the receiver for which day `bank-b` should fail, so that the demo shows tasks that wait for it.
        let url = format!("{receiver_url}/{id}?late={end_of_last_month}");
        let task = json!({
            "name": name,
            "labels": {"team": "cards"},
            "schedule": {"cron": cron, "timezone": ZONE},
            "period": period,
            "needs": needs,
            "callback": {"url": url, "template": true, "body": {"period": "{{period}}"}},
            "retry": "none",
        });
        // `revive` allows the id of a deleted task to be reused.
        client.tasks().put(id, &new_task(&task)?).revive().await?;

        // Make the task due now, so that it catches up on its past periods at once.
        let due_now = TouchRequest::default().with_after(Duration::ZERO);
        client.tasks().touch(id, &due_now).await?;
    }
    Ok(())
}

/// Converts JSON to a `TaskSpec` by way of a string, because the callback body is kept as raw JSON text.
fn new_task(json: &Value) -> serde_json::Result<TaskSpec> {
    serde_json::from_str(&json.to_string())
}

/// The ids and definitions of the shop's recurring tasks.
fn recurring_tasks(services: &Services) -> [(&'static str, Value); 7] {
    // These are the base URLs of the receivers. `ledger` is the shop's accounting service.
    let Services {
        ledger,
        shop,
        warehouse,
    } = services;

    let mut clearing = cron_task("Nightly clearing", "payments", "0 1 * * *", ledger, "/clear");
    clearing["schedule"]["calendar"] = json!({"name": "bank"});
    let callback = &mut clearing["callback"];
    callback["headers"] = json!({"x-api-key": "not-a-real-key"});
    callback["sign_with"] = json!("ledger");
    callback["body"] = json!({"day": "{{due:%Y-%m-%d}}"});
    callback["template"] = json!(true);
    callback["completion"] = json!({"timeout": "2h", "heartbeat": "1m"});

    let mut statements = cron_task("Monthly statements", "payments", "0 1 1 * *", ledger, "/statements");
    statements["schedule"]["calendar"] = json!({"name": "bank", "on_holiday": "next"});

    // In a cron expression with six fields, the first is the seconds.
    let rates = cron_task("Exchange rates", "payments", "*/20 * * * * *", ledger, "/rates");
    let stock_sync = cron_task("Stock sync", "warehouse", "* * * * *", warehouse, "/sync");
    let search_index = cron_task("Search index", "catalog", "30 * * * * *", shop, "/reindex");
    let sales_report = cron_task("Sales report", "catalog", "0 9 * * MON", shop, "/report");
    let newsletter = cron_task("Newsletter", "catalog", "0 10 * * FRI", shop, "/newsletter");

    [
        ("clearing", clearing),
        ("statements", statements),
        ("rates", rates),
        ("stock-sync", stock_sync),
        ("search-index", search_index),
        ("sales-report", sales_report),
        ("newsletter", newsletter),
    ]
}

fn cron_task(name: &str, team: &str, cron: &str, origin: &str, path: &str) -> Value {
    json!({
        "name": name,
        "labels": {"team": team},
        "schedule": {"cron": cron, "timezone": ZONE},
        "callback": {"url": format!("{origin}{path}")},
        "retry": "quick",
    })
}

fn price_change(shop: &str, day: jiff::civil::Date, number: u32) -> Value {
    let sku = 4_700 + number;
    json!({
        "id": format!("price-{day}-{sku}"),
        "labels": {"team": "catalog"},
        "retry": "persistent",
        "schedule": {"at": format!("{day} {SALE_HOUR:02}:00:00"), "timezone": ZONE},
        "misfire": {"grace": "1m"},
        "callback": {"url": format!("{shop}/price"), "body": {"sku": sku, "cents": 999}},
    })
}

fn order_timeout_task(shop: &str, number: u64, after_secs: u64) -> Value {
    json!({
        "id": format!("order-{number}"), "labels": {"team": "orders"}, "schedule": {"after": format!("{after_secs}s")},
        "callback": {"url": format!("{shop}/release"), "body": {"order": number}}, "misfire": {"grace": "1m"}, "retention": "10m",
        "retry": "persistent",
    })
}

/// Simulates a shop that takes orders forever. Each order gets a timeout task, which is deleted when the order is paid.
/// Errors are ignored, because the demo must go on when a node is killed.
async fn take_orders(client: Client, shop: String, first_order: u64) {
    for number in first_order.. {
        if let Ok(task) = new_task(&order_timeout_task(&shop, number, PAYMENT_DEADLINE_SECS)) {
            drop(client.tasks().create(&task).await);
        }

        // The order that was taken `PAID_AFTER_ORDERS` orders ago is paid now, but every tenth one stays unpaid.
        if number >= first_order + PAID_AFTER_ORDERS && number % 10 != 0 {
            let paid_order = format!("order-{}", number - PAID_AFTER_ORDERS);
            drop(client.tasks().delete(&paid_order).await);
        }

        sleep(ORDER_INTERVAL).await;
    }
}
