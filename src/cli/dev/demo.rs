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
const PRICES: u32 = 400;
/// Number of order timeouts (one-shot tasks that release an unpaid order) that the demo creates at startup. After that,
/// it creates another every `ORDER_INTERVAL`, and deletes nine in ten a little later, as if the order had been paid.
const ORDERS: u64 = 300;
const ORDER_INTERVAL: Duration = Duration::from_millis(500);
const PAID_AFTER_ORDERS: u64 = 20;

/// Creates the demo's receivers and tasks, and keeps creating orders in the background until the runtime ends.
pub async fn start(apis: &[String], clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let client = Client::builder().endpoints(apis).build()?;
    let (services, now_ms) = (Services::start(apis, client.clone())?, clock.wall_ms());
    let now = jiff::Timestamp::from_millisecond(now_ms.try_into()?)?.to_zoned(TimeZone::get(ZONE)?);
    let days = [
        "01-01", "05-01", "05-02", "05-03", "10-01", "10-02", "10-03", "10-04", "10-05", "10-06", "10-07",
    ];
    let years = now.year()..=now.year() + 1;
    let holidays: Vec<_> = years.flat_map(|year| days.map(|day| format!("{year}-{day}"))).collect();
    let calendar = json!({"holidays": holidays, "valid_until": format!("{}-12-31", now.year() + 1)});
    client.put_calendar("bank", &serde_json::from_value(calendar)?).await?;
    let channel = json!({"kind": "webhook", "url": format!("{}/alerts", services.shop)});
    client.put_channel("on-call", &serde_json::from_value(channel)?).await?;
    let rule = json!({"match": {"labels": {"team": "warehouse"}}, "channels": ["on-call"]});
    client.put_alert("warehouse", &serde_json::from_value(rule)?).await?;
    for (id, definition) in schedules(&services) {
        client
            .tasks()
            .put(id, &serde_json::from_str(&definition.to_string())?)
            .revive()
            .await?;
    }
    let pause = PauseRequest::default().with_note("Waiting for the new template");
    client.tasks().pause("newsletter", &pause).await?;
    let (from, to) = (
        Timestamp::from_millis(now_ms - HISTORY_DAYS * DAY_MS),
        Timestamp::from_millis(now_ms),
    );
    client.backfill("clearing", &BackfillRequest { from, to }).await?;
    client.tasks().run("stock-sync").await?;
    pipeline(&client, &services.ledger, now.date()).await?;

    let day = if now.hour() < 7 {
        now.date()
    } else {
        now.date().tomorrow()?
    };
    let price = |sku: u32| {
        json!({
            "id": format!("price-{day}-{}", 4_700 + sku), "labels": {"team": "catalog"}, "retry": "persistent",
            "schedule": {"at": format!("{day} 08:00:00"), "timezone": ZONE}, "misfire": {"grace": "1m"},
            "callback": {"url": format!("{}/price", services.shop), "body": {"sku": 4_700 + sku, "cents": 999}},
        })
    };
    // Derive the order numbers from the clock, so that each start of the demo uses different ones.
    let first = now_ms / 1_000 % 1_000_000 * 10;
    let waiting = (0..ORDERS).map(|number| order(&services.shop, first + number, 10 + number * 6));
    let tasks = (0..PRICES)
        .map(price)
        .chain(waiting)
        .map(|task| Ok(BatchItem::Create(new_task(&task)?)));
    client
        .tasks()
        .batch(&tasks.collect::<anyhow::Result<Vec<_>>>()?)
        .await?;
    tokio::spawn(take_orders(client, services.shop, first + ORDERS));
    Ok(())
}

/// Creates four demo tasks that depend on each other: two that process a daily bank file, a daily clearing that needs
/// both, and a monthly statement that needs the clearing. They process every day or month since the start of last
/// month. One bank task fails for that month's last day. `ledger` is the base URL of their receiver.
async fn pipeline(client: &Client, ledger: &str, today: jiff::civil::Date) -> anyhow::Result<()> {
    let late = today.first_of_month().yesterday()?;
    let daily = json!({"unit": "day", "first": late.first_of_month().to_string(), "catch_up": 100});
    let monthly = json!({"unit": "month", "first": late.strftime("%Y-%m").to_string()});
    let tasks = [
        ("bank-a", "File of bank A", "30 1 * * *", &daily, None),
        ("bank-b", "File of bank B", "30 1 * * *", &daily, None),
        (
            "card-clearing",
            "Card clearing",
            "0 2 * * *",
            &daily,
            Some(json!({"tasks": ["bank-a", "bank-b"]})),
        ),
        (
            "card-statement",
            "Card statement",
            "0 2 1 * *",
            &monthly,
            Some(json!({"tasks": ["card-clearing"]})),
        ),
    ];
    for (id, name, cron, period, needs) in tasks {
        let task = json!({
            "name": name, "labels": {"team": "cards"}, "schedule": {"cron": cron, "timezone": ZONE}, "period": period, "needs": needs,
            "callback": {"url": format!("{ledger}/{id}?late={late}"), "template": true, "body": {"period": "{{period}}"}}, "retry": "none",
        });
        client.tasks().put(id, &new_task(&task)?).revive().await?;
        // Make the task due now, so that it catches up on its past periods at once.
        client
            .tasks()
            .touch(id, &TouchRequest::default().with_after(Duration::ZERO))
            .await?;
    }
    Ok(())
}

/// Converts JSON to a `TaskSpec` by way of a string, because the callback body is kept as raw JSON text.
fn new_task(json: &Value) -> serde_json::Result<TaskSpec> {
    serde_json::from_str(&json.to_string())
}

fn schedules(
    Services {
        ledger,
        shop,
        warehouse,
    }: &Services,
) -> [(&'static str, Value); 7] {
    let task = |name: &str, team: &str, schedule: Value, callback: Value| json!({"name": name, "labels": {"team": team}, "schedule": schedule, "callback": callback, "retry": "quick"});
    let cron = |cron: &str| json!({"cron": cron, "timezone": ZONE});
    let by_calendar = |cron: &str, calendar: Value| json!({"cron": cron, "timezone": ZONE, "calendar": calendar});
    let to = |url: String| json!({ "url": url });
    let clear = json!({
        "url": format!("{ledger}/clear"), "headers": {"x-api-key": "not-a-real-key"}, "sign_with": "ledger",
        "body": {"day": "{{due:%Y-%m-%d}}"}, "template": true, "completion": {"timeout": "2h", "heartbeat": "1m"},
    });
    let (nightly, monthly) = (json!({"name": "bank"}), json!({"name": "bank", "on_holiday": "next"}));
    [
        (
            "clearing",
            task("Nightly clearing", "payments", by_calendar("0 1 * * *", nightly), clear),
        ),
        (
            "statements",
            task(
                "Monthly statements",
                "payments",
                by_calendar("0 1 1 * *", monthly),
                to(format!("{ledger}/statements")),
            ),
        ),
        (
            "rates",
            task(
                "Exchange rates",
                "payments",
                cron("*/20 * * * * *"),
                to(format!("{ledger}/rates")),
            ),
        ),
        (
            "stock-sync",
            task(
                "Stock sync",
                "warehouse",
                cron("* * * * *"),
                to(format!("{warehouse}/sync")),
            ),
        ),
        (
            "search-index",
            task(
                "Search index",
                "catalog",
                cron("30 * * * * *"),
                to(format!("{shop}/reindex")),
            ),
        ),
        (
            "sales-report",
            task(
                "Sales report",
                "catalog",
                cron("0 9 * * MON"),
                to(format!("{shop}/report")),
            ),
        ),
        (
            "newsletter",
            task(
                "Newsletter",
                "catalog",
                cron("0 10 * * FRI"),
                to(format!("{shop}/newsletter")),
            ),
        ),
    ]
}

fn order(shop: &str, number: u64, after_secs: u64) -> Value {
    json!({
        "id": format!("order-{number}"), "labels": {"team": "orders"}, "schedule": {"after": format!("{after_secs}s")},
        "callback": {"url": format!("{shop}/release"), "body": {"order": number}}, "misfire": {"grace": "1m"}, "retention": "10m",
        "retry": "persistent",
    })
}

/// Creates order timeouts forever, and deletes most of them as if paid. Errors, as when a node is killed, are ignored,
/// because one order more or less does not matter.
async fn take_orders(client: Client, shop: String, first: u64) {
    for number in first.. {
        if let Ok(task) = new_task(&order(&shop, number, 30 * 60)) {
            drop(client.tasks().create(&task).await);
        }
        if number >= first + PAID_AFTER_ORDERS && number % 10 != 0 {
            drop(
                client
                    .tasks()
                    .delete(&format!("order-{}", number - PAID_AFTER_ORDERS))
                    .await,
            );
        }
        sleep(ORDER_INTERVAL).await;
    }
}
