//! A run with its own body keeps that body, and changes nothing else.

use crate::edits::*;
use crate::harness::node::Place;

const MERCHANT: &str = r#"{"merchant":42}"#;

impl Shop {
    /// Puts a task that is due at 01:00, and makes two attempts for each run.
    async fn put_nightly(&self, path: &str, body: Value, period: Option<&str>) {
        let task = json!({
            "schedule": {"cron": "0 1 * * *", "timezone": "UTC"},
            "callback": {"url": self.sink.url(path), "body": body},
            "retry": {"max_attempts": 2},
            "period": period.map(|unit| json!({"unit": unit})),
        });
        self.put("t", task).await;
    }

    fn bodies(&self) -> Vec<String> {
        let arrivals = self.sink.of("t");
        let texts = arrivals
            .iter()
            .map(|arrival| String::from_utf8_lossy(&arrival.body).into_owned());
        texts.collect()
    }

    async fn fail_for_merchant(&self) {
        self.types(&format!("task run t --body {MERCHANT} --note ticket"), 0, "queued");
        self.advance(10).await;
    }

    fn repair_receiver(&self) {
        self.types(&format!("task update t --to {}", self.sink.url("/ok")), 0, "");
    }

    async fn open_failures(&self) -> usize {
        self.get("fires").await["fires"].as_array().expect("a list").len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_attempt_and_a_later_retry_have_the_body() {
    for period in [None, Some("day")] {
        let shop = Shop::open().await;
        shop.put_nightly("/fail", json!({"merchant": "all"}), period).await;
        shop.fail_for_merchant().await;
        assert_eq!(shop.get("tasks/t").await["revision"], 1);
        shop.types("check", 1, "");

        // The night's run succeeds, and must not close the failure.
        shop.repair_receiver();
        shop.advance(60).await;
        assert_eq!(shop.open_failures().await, 1, "{period:?}");

        shop.types("task retry t", 0, "");
        shop.advance(1).await;
        assert_eq!(shop.bodies(), [MERCHANT, MERCHANT, r#"{"merchant":"all"}"#, MERCHANT]);
        assert_eq!(shop.open_failures().await, 0);
        shop.types("task history t", 0, r#"with body {"merchant":42}"#);
        assert_eq!(shop.get("tasks/t/fires").await["fires"][0]["note"], "ticket");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn its_success_closes_no_period() {
    let shop = Shop::open().await;
    shop.put_nightly("/fail", json!({"day": "{{period}}"}), Some("day"))
        .await;
    shop.advance(70).await;
    shop.repair_receiver();
    let periods = shop.get("tasks/t/periods").await;

    shop.types(&format!("task run t --body {MERCHANT} --wait"), 0, "");
    assert_eq!(shop.get("tasks/t/periods").await, periods);
    assert_eq!(shop.get("tasks/t").await["consecutive_failures"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn its_success_does_not_move_last_success() {
    let shop = Shop::open().await;
    shop.put_nightly("/ok", json!({"since": "{{last_success:%H:%M}}"}), None)
        .await;
    shop.advance(30).await;
    shop.types(&format!("task run t --body {MERCHANT} --wait"), 0, "");

    shop.advance(40).await;
    assert_eq!(shop.bodies(), [MERCHANT, r#"{"since":"00:00"}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn its_failure_keeps_the_body_through_an_export() {
    let (old, new, place) = (Shop::open().await, Shop::open().await, Place::new());
    old.put_nightly("/fail", json!({}), Some("day")).await;
    old.fail_for_merchant().await;
    old.repair_receiver();

    let file = place.path("export");
    let (_, lines, _) = xcron("export", &[("XCRON_API", old.node.url())]);
    std::fs::write(&file, lines).expect("writable");
    new.advance(10).await;
    new.types(&format!("import {}", file.display()), 0, "");
    new.types("task retry t", 0, "");
    new.advance(1).await;
    assert_eq!(old.bodies(), [MERCHANT; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_gets_only_the_parameters_that_its_job_takes() {
    let shop = Shop::open().await;
    let create = format!("task create --manual --to {} --job-timeout 1h", shop.sink.url("/ok"));
    shop.types(&format!(r#"{create} --id plain --body {{"job":"a"}}"#), 0, "");
    shop.types(
        &format!(r#"{create} --id t --body {{"job":"a","merchant":"all"}}"#),
        0,
        "",
    );

    shop.types(&format!("task run plain --body {MERCHANT}"), 2, "takes no parameters");
    shop.types(r#"task run t --body {"shop":1}"#, 2, "takes only merchant");
    shop.types("task run t --body {}", 2, "lacks");
    shop.types(r#"task run t --body {"job":"b","merchant":1}"#, 2, "another job");
    shop.types(&format!("task run t --body {MERCHANT} --wait"), 0, "");

    assert_eq!(shop.sink.count(), 1);
    assert_eq!(shop.bodies(), [r#"{"merchant":42,"job":"a"}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_cannot_be_sent_as_meant_is_refused() {
    let shop = Shop::open().await;
    shop.put_nightly("/ok?day={{period}}", json!({}), Some("day")).await;
    shop.put(
        "get",
        json!({"callback": {"url": shop.sink.url("/ok"), "method": "GET"}}),
    )
    .await;

    shop.types("task run get --body {}", 2, "method");
    shop.types("task run t --body null", 2, "must not be null");
    shop.types(r#"task run t --body "{{due}}""#, 2, "placeholder {{due}}");
    shop.types("task run t --body {}", 2, "without a period");
    let with_period = json!({"body": {}, "period": "2026-12-31"});
    assert_eq!(
        shop.refusal(Method::POST, "tasks/t/run", with_period).await.as_deref(),
        Some("malformed")
    );
    let large = json!({"body": "x".repeat(20_000)});
    assert_eq!(
        shop.refusal(Method::POST, "tasks/t/run", large).await.as_deref(),
        Some("too_large")
    );
    assert!(shop.advance(1).await.is_empty());
}
