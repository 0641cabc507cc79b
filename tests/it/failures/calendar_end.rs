//! Runs beyond the end of their calendar. The calendar ends on Friday, 1 January 2027, and is extended on the 8th.

use hyper::Method;
use serde_json::{Value, json};

use super::Setup;

fn on_business_days(cron: &str) -> Value {
    json!({"cron": cron, "timezone": "UTC", "calendar": {"name": "bank"}})
}

fn every_missed_run() -> Value {
    json!({"misfire": {"policy": "all"}})
}

impl Setup {
    async fn with_ended_calendar(mut task: Value) -> Self {
        let setup = Self::new().await;
        setup.types("calendar set bank --valid-until 2027-01-01", 0, "");
        task["schedule"] = on_business_days("0 1 * * *");
        task["callback"] = json!({"url": setup.sink.url("/ok/?{{due:%d}}")});
        setup.put("tasks/t", task).await;
        setup.advance("180h");
        setup
    }

    /// Makes Saturday the 2nd a workday, and Monday the 4th a holiday.
    fn extend_calendar(&self) {
        let dates = "--workday 2027-01-02 --holiday 2027-01-04 --valid-until 2027-12-31";
        self.types(&format!("calendar set bank {dates}"), 0, "");
        self.advance("1m");
    }

    /// The days of January for which runs were sent, in order.
    fn sent_days(&self) -> String {
        self.days("t").join(" ")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_beyond_the_end_wait_and_become_overdue() {
    let setup = Setup::with_ended_calendar(json!({})).await;
    assert_eq!(setup.sent_days(), "01");
    assert!(setup.get("/v1/health").await.contains(r#""cause":"calendar_ended""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_run_does_not_wait() {
    let setup = Setup::with_ended_calendar(json!({})).await;
    setup.types("task run t --wait", 0, "delivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn held_runs_follow_the_misfire_policy_and_the_new_holidays() {
    let setup = Setup::with_ended_calendar(every_missed_run()).await;
    setup.extend_calendar();
    assert_eq!(setup.sent_days(), "01 02 05 06 07 08");

    let setup = Setup::with_ended_calendar(json!({"misfire": {"policy": "latest"}})).await;
    setup.extend_calendar();
    assert_eq!((setup.sent_days().as_str(), setup.open_ids().len()), ("01 08", 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_period_says_that_it_waits_for_the_calendar() {
    let setup = Setup::with_ended_calendar(json!({"period": {"unit": "business_day"}})).await;
    setup.types("task periods t", 0, "a later valid_until in its calendar");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_held_business_day_is_processed() {
    let setup = Setup::with_ended_calendar(json!({"period": {"unit": "business_day"}})).await;
    setup.extend_calendar();

    let arrivals = setup.sink.of("t");
    let periods: Vec<_> = arrivals
        .iter()
        .map(|arrival| &arrival.headers["xcron-period"])
        .collect();
    let wanted = [
        "2026-12-31",
        "2027-01-01",
        "2027-01-02",
        "2027-01-05",
        "2027-01-06",
        "2027-01-07",
    ];
    assert_eq!(periods, wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_and_a_new_schedule_keep_the_held_runs() {
    let setup = Setup::with_ended_calendar(every_missed_run()).await;
    setup.types("task pause t", 0, "");
    setup.advance("1h");
    setup.types("task resume t", 0, "");
    let later = json!({"schedule": on_business_days("0 2 * * *")});
    let edited = setup.call(Method::PATCH, "/v1/tasks/t", later).await;
    assert!(edited.contains(r#""revision":2"#), "{edited}");
    setup.advance("1h");
    assert_eq!(setup.sent_days(), "01");

    setup.extend_calendar();
    assert_eq!(setup.sent_days(), "01 02 05 06 07 08");
}
