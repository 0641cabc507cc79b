//! The figures of the forecast and of the overview.

use super::*;
use crate::test_clock::{client_of, start};

async fn forecast_runs(browser: &mut Client) -> [u64; 2] {
    let mut counts = [0; 2];
    for (count, path) in counts
        .iter_mut()
        .zip(["/v1/forecast", "/v1/forecast?namespace=default"])
    {
        let forecast: serde_json::Value = serde_json::from_slice(&page(browser, path).await.body).expect("JSON");
        *count = forecast["fires"].as_u64().expect("a count");
    }
    counts
}

#[tokio::test]
async fn the_forecast_counts_the_later_runs_of_a_task_that_is_retrying() {
    let node = start();
    let browser = &mut client_of(&node);
    let task = json!({"id": "t", "schedule": {"every": "1h"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(browser, Method::POST, "/v1/tasks", task).await;
    let before = forecast_runs(browser).await;

    let advance = json!({"by": "1h"}).to_string();
    browser
        .request(Method::POST, "/v1/clock/advance", advance)
        .await
        .expect("it responds");
    shows(browser, "/v1/tasks/t", r#""health":"retrying""#).await;

    assert!(before.iter().all(|runs| *runs >= 23), "{before:?}");
    assert_eq!(forecast_runs(browser).await, before);
}

#[tokio::test]
async fn the_upcoming_runs_include_a_schedule_that_is_retrying() {
    let node = start();
    let browser = &mut client_of(&node).with_cookies("");
    let task = json!({"id": "t", "schedule": {"every": "1h"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(browser, Method::POST, "/v1/tasks", task).await;

    let advance = json!({"by": "1h"}).to_string();
    browser
        .request(Method::POST, "/v1/clock/advance", advance)
        .await
        .expect("it responds");
    shows(browser, "/v1/tasks/t", r#""health":"retrying""#).await;

    let overview = page(browser, "/").await.text();
    let (_, upcoming) = overview.split_once(">Upcoming<").expect("a heading");
    assert!(upcoming.contains(r#"href="/tasks/t""#), "{upcoming}");
}

#[tokio::test]
async fn the_default_namespace_shows_no_figures_of_another() {
    let node = start();
    let browser = &mut client_of(&node).with_cookies("");
    let task = json!({"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(browser, Method::POST, "/v1/tasks?namespace=other", task).await;
    shows(browser, "/forecast?scope=cluster", "<b>1 run</b>").await;

    assert!(page(browser, "/forecast").await.text().contains("<b>0</b> runs"));
    assert!(!shows(browser, "/", "Upcoming").await.contains("data-figure"));
}
