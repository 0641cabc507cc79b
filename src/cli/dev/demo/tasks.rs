//! The definitions of the sample shop's tasks, with their calendar and their alert rule.

use jiff::civil::Date;
use serde_json::{Value, json};

use crate::dev::demo::jobs::CLEARING;
use crate::dev::demo::services::Services;
use xcron_client::Client;
use xcron_types::v1::{BatchItem, PauseRequest, TaskSpec};

pub(super) const ZONE: &str = "Asia/Shanghai";
/// The hour of the day, in `ZONE`, at which the prices change.
pub(super) const SALE_HOUR: i8 = 8;
pub(super) const STOCK_SYNC: &str = "stock-sync";
/// The tasks of [`create_pipeline`], each after those that it needs.
pub(super) const PIPELINE: [&str; 4] = ["bank-a", "bank-b", "card-clearing", "card-statement"];

/// Converts JSON to a `TaskSpec` by way of a string, because the callback body is kept as raw JSON text.
pub(super) fn new_task(json: &Value) -> serde_json::Result<TaskSpec> {
    serde_json::from_str(&json.to_string())
}

async fn put(client: &Client, id: &str, definition: &Value) -> anyhow::Result<()> {
    // `revive` allows the id of a deleted task to be reused.
    client.tasks().put(id, &new_task(definition)?).revive().await?;
    Ok(())
}

pub(super) async fn create_all(client: &Client, definitions: &[Value]) -> anyhow::Result<()> {
    let mut batch = Vec::new();
    for definition in definitions {
        batch.push(BatchItem::Create(new_task(definition)?));
    }
    client.tasks().batch(&batch).await?;
    Ok(())
}

/// Creates the calendar `bank`, with the holidays of last year, this year and the next.
async fn create_calendar(client: &Client, this_year: i16) -> anyhow::Result<()> {
    const HOLIDAYS: [&str; 11] = [
        "01-01", "05-01", "05-02", "05-03", "10-01", "10-02", "10-03", "10-04", "10-05", "10-06", "10-07",
    ];

    let next_year = this_year + 1;
    let mut holidays = Vec::new();
    for year in this_year - 1..=next_year {
        holidays.extend(HOLIDAYS.map(|day| format!("{year}-{day}")));
    }

    let calendar = json!({"holidays": holidays, "valid_until": format!("{next_year}-12-31")});
    client.put_calendar("bank", &serde_json::from_value(calendar)?).await?;
    Ok(())
}

/// Creates the nightly clearing and the monthly statements, with their calendar.
pub(super) async fn create_clearing(client: &Client, ledger: &str, this_year: i16) -> anyhow::Result<()> {
    create_calendar(client, this_year).await?;

    let mut clearing = cron_task("Nightly clearing", "payments", "0 1 * * *", ledger, "/clear");
    clearing["schedule"]["calendar"] = json!({"name": "bank"});
    // The demo always has a clearing job running. A retry of last night's run must not have to wait for it.
    clearing["overlap"] = json!("allow");
    let callback = &mut clearing["callback"];
    callback["headers"] = json!({"x-api-key": "not-a-real-key"});
    callback["sign_with"] = json!("ledger");
    callback["body"] = json!({"day": "{{due:%Y-%m-%d}}"});
    callback["completion"] = json!({"timeout": "2h", "heartbeat": "6m"});
    put(client, CLEARING, &clearing).await?;

    let mut statements = cron_task("Monthly statements", "payments", "0 1 1 * *", ledger, "/statements");
    statements["schedule"]["calendar"] = json!({"name": "bank", "on_holiday": "next"});
    put(client, "statements", &statements).await
}

/// Creates the shop's everyday schedules, among them a paused one and a failing one, and an alert rule.
pub(super) async fn create_schedules(client: &Client, services: &Services) -> anyhow::Result<()> {
    let Services {
        ledger,
        shop,
        warehouse,
        ..
    } = services;

    let channel = json!({"kind": "webhook", "url": format!("{shop}/alerts")});
    client.put_channel("on-call", &serde_json::from_value(channel)?).await?;
    let rule = json!({"channels": ["on-call"]});
    client.put_alert("everything", &serde_json::from_value(rule)?).await?;
    // A target with limits stays on the dashboard's list between its callbacks.
    let limits = json!({"concurrency": 4});
    client.put_flow(warehouse, &serde_json::from_value(limits)?).await?;

    // With `last_success`, a run covers the work of earlier ones that have failed, and so closes their failures.
    let mut stock_sync = cron_task("Stock sync", "warehouse", "*/30 * * * *", warehouse, "/sync");
    stock_sync["callback"]["body"] = json!({"changed_since": "{{last_success}}"});
    put(client, STOCK_SYNC, &stock_sync).await?;

    for (id, name, team, cron, origin) in [
        ("rates", "Exchange rates", "payments", "*/30 * * * *", ledger),
        ("search-index", "Search index", "catalog", "30 * * * *", shop),
        ("sales-report", "Sales report", "catalog", "0 9 * * MON", shop),
        ("newsletter", "Newsletter", "catalog", "0 10 * * FRI", shop),
    ] {
        put(client, id, &cron_task(name, team, cron, origin, &format!("/{id}"))).await?;
    }

    let pause = PauseRequest::default().with_note("Waiting for the new template");
    client.tasks().pause("newsletter", &pause).await?;
    Ok(())
}

/// Creates a poller: a short job that runs again a few seconds after each run has ended.
pub(super) async fn create_poller(client: &Client, ledger: &str) -> anyhow::Result<()> {
    let poller = json!({
        "name": "Payment events",
        "labels": {"team": "payments"},
        "schedule": {"every": "15s", "fixed_delay": true},
        "callback": {"url": format!("{ledger}/poll"), "completion": {"timeout": "1m"}},
    });
    put(client, "payment-events", &poller).await
}

/// Creates four demo tasks that depend on each other: `card-statement` needs `card-clearing`, which needs `bank-a` and
/// `bank-b`. They process every day or month since the start of last month.
///
/// `receiver_url` is the base URL of their callbacks. `bank-b` fails for `late_day`, so that a task waits for it.
pub(super) async fn create_pipeline(
    client: &Client,
    receiver_url: &str,
    today: Date,
    late_day: Date,
) -> anyhow::Result<()> {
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
        let url = format!("{receiver_url}/{id}?late={late_day}");
        let task = json!({
            "name": name,
            "labels": {"team": "cards"},
            "schedule": {"cron": cron, "timezone": ZONE},
            "period": period,
            "needs": needs,
            "callback": {"url": url, "body": {"period": "{{period}}"}},
            "retry": "none",
        });
        put(client, id, &task).await?;
    }
    Ok(())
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

/// The timers that change the prices of `count` articles at `SALE_HOUR` on `day`.
pub(super) fn price_changes(shop: &str, day: Date, count: u32) -> Vec<Value> {
    let price_change = |sku| {
        json!({
            "id": format!("price-{day}-{sku}"),
            "labels": {"team": "catalog"},
            "retry": "persistent",
            "schedule": {"at": format!("{day} {SALE_HOUR:02}:00:00"), "timezone": ZONE},
            "misfire": {"grace": "1m"},
            "callback": {"url": format!("{shop}/price"), "body": {"sku": sku, "cents": 999}},
        })
    };
    (4_700..4_700 + count).map(price_change).collect()
}

/// The timer that releases an order unless it is paid within `after_secs`.
pub(super) fn order_timeout(shop: &str, number: u64, after_secs: u64) -> Value {
    json!({
        "id": format!("order-{number}"),
        "labels": {"team": "orders"},
        "schedule": {"after": format!("{after_secs}s")},
        "callback": {"url": format!("{shop}/release"), "body": {"order": number}},
        "misfire": {"grace": "1m"},
        "retention": "10m",
        "retry": "persistent",
    })
}
