//! The exact count of a minute, beside many timers that are due at other times.
//!
//! `XCRON_TEST_TIMERS` sets the number of those timers.

use serde_json::Value;

use super::*;
use crate::harness::setting;
use crate::test_clock::{client_of, start};

const BATCH: u64 = 2_000;

async fn create(client: &mut Client, namespace: &str, count: u64, schedule: Value) {
    let task = json!({"schedule": schedule, "callback": {"url": "http://127.0.0.1:9/"}});
    let path = format!("/v1/tasks:batch?namespace={namespace}");
    for first in (0..count).step_by(usize::try_from(BATCH).expect("small")) {
        let tasks = (first..count.min(first + BATCH)).map(|_| task.clone());
        let response = call(client, Method::POST, &path, tasks.collect()).await;
        let results = response["results"].as_array().expect("a list");
        assert_eq!(results.iter().find(|result| result["status"] != 201), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_forecast_counts_a_minute_exactly_beside_many_timers() {
    let node = start();
    let browser = &mut client_of(&node).with_cookies("");
    let client = &mut client_of(&node);

    let timers = setting("XCRON_TEST_TIMERS", 4_000);
    let burst = timers / 10;
    create(client, "default", timers, json!({"at": "2027-02-01T08:00:00Z"})).await;
    create(client, "default", burst, json!({"at": "2027-01-07T23:59:00Z"})).await;
    create(client, "default", 123, json!({"at": "2027-01-01T08:00:00Z"})).await;
    create(client, "default", 30, json!({"at": "2027-01-01T08:01:00Z"})).await;
    create(client, "default", 5, json!({"cron": "0 8 * * *", "timezone": "UTC"})).await;
    create(client, "other", 7, json!({"at": "2027-01-01T08:00:59Z"})).await;

    for (query, runs) in [
        ("at=2027-01-01T08:00:00Z", 128),
        ("at=2027-01-01T08:00:00Z&minutes=15", 158),
        ("at=2027-01-01T08:00:00Z&scope=cluster", 135),
        ("at=2027-01-01T08:00:00Z&namespace=other", 7),
        ("at=2027-01-07T08:00:00Z", 5),
        ("at=2027-01-07T23:59:00Z", burst),
        ("", 158),
    ] {
        let shown = page(browser, &format!("/forecast?{query}")).await.text();
        let total = format!(r#"<b id="total">{}</b>"#, xcron_types::text::thousands(runs));
        assert!(shown.contains(&total), "{query}: {shown}");
    }
}
