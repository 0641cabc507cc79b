//! Backfills, bulk retries and applies leave alone what is done, or may be done. The clock starts on 1 January 2027.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::Setup;
use crate::harness::node::Place;

const BACKFILL: &str = "task backfill t --from 2027-01-01 --to 2027-02-01";

impl Setup {
    async fn with_nightly_task(path: &str) -> Self {
        let setup = Self::new().await;
        setup.task("t", json!({"cron": "0 1 * * *"}), path).await;
        setup
    }

    fn send_to(&self, path: &str) {
        let url = self.sink.url(path);
        self.types(&format!("task update t --to {url}?{{{{due:%m%d}}}}"), 0, "");
    }

    /// Runs a command, lets its runs happen, and returns the days that they were sent for.
    #[track_caller]
    fn days_sent_by(&self, command: &str, code: i32, part: &str) -> Vec<String> {
        let earlier = self.days("t").len();
        self.types(command, code, part);
        self.advance("1s");
        self.days("t").split_off(earlier)
    }

    /// The one-shot `t` has failed its only attempt an hour ago.
    async fn with_failure(url: Option<&str>, flags: &str) -> Self {
        let setup = Self::new().await;
        let url = url.map_or_else(|| setup.sink.url("/fail/"), str::to_owned);
        setup.types(&format!("task create --id t --after 1m --to {url} {flags}"), 0, "");
        setup.advance("1h");
        setup
    }

    #[track_caller]
    fn apply(&self, flags: &str, schedule: &Value, body: &str, code: i32, part: &str) {
        let path = if body.starts_with("stop") { "/stop/" } else { "/ok/" };
        let task = json!({"id": "t", "schedule": schedule, "callback": {"url": self.sink.url(path), "body": body}});
        let place = Place::new();
        std::fs::write(place.path("f.json"), json!({"tasks": [task]}).to_string()).expect("writable");
        let file = place.path("f.json");
        self.types(&format!("apply --yes -f {} {flags}", file.display()), code, part);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_retries_a_failed_night_under_its_id_and_leaves_the_others() {
    let setup = Setup::with_nightly_task("/ok/").await;
    for path in ["/fail/", "/ok/", "/ok/"] {
        setup.advance("1d");
        setup.send_to(path);
    }

    assert_eq!(setup.days_sent_by(BACKFILL, 0, "2 left out"), ["0102"]);
    let ids: BTreeSet<_> = setup.sink.of("t").into_iter().map(|arrival| arrival.fire).collect();
    assert_eq!(ids.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_runs_the_nights_of_a_pause_once() {
    for resumes in [false, true] {
        let setup = Setup::with_nightly_task("/ok/").await;
        setup.advance("1d");
        setup.types("task pause t", 0, "");
        setup.advance("3d");
        if resumes {
            setup.types("task resume t", 0, "");
            setup.advance("1d");
        }

        assert_eq!(setup.days_sent_by(BACKFILL, 0, "3 runs"), ["0102", "0103", "0104"]);
        assert!(setup.days_sent_by(BACKFILL, 0, "0 runs").is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_runs_the_nights_before_the_task_once() {
    let setup = Setup::with_nightly_task("/ok/").await;
    let command = "task backfill t --from 2026-12-30 --to 2027-01-01";
    assert_eq!(setup.days_sent_by(command, 0, ""), ["1230", "1231"]);
    assert!(setup.days_sent_by(command, 0, "").is_empty());

    setup.advance("60d");
    assert!(setup.days_sent_by(command, 4, "2 due times").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_nights_that_the_history_has_forgotten() {
    let setup = Setup::with_nightly_task("/ok/").await;
    setup.advance("60d");
    assert!(setup.days_sent_by(BACKFILL, 4, "31 due times").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_nights_that_ran_at_another_hour() {
    let setup = Setup::with_nightly_task("/ok/").await;
    setup.advance("2d");
    let schedule = json!({"schedule": {"cron": "0 2 * * *"}});
    setup.call(Method::PATCH, "/v1/tasks/t", schedule).await;
    assert!(setup.days_sent_by(BACKFILL, 4, "--again").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_nights_that_a_person_has_resolved_or_skipped() {
    let setup = Setup::with_nightly_task("/fail/").await;
    setup.advance("1d");
    setup.types("task resolve t --note by-hand", 0, "");
    setup.types("task skip-next t", 0, "");
    setup.advance("1d");
    assert!(setup.days_sent_by(BACKFILL, 0, "2 left out").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_a_night_that_is_being_retried_or_was_sent_at_most_once() {
    for (flags, code) in [("--retry persistent", 0), ("--at-most-once", 4)] {
        let setup = Setup::new().await;
        let url = setup.sink.url("/fail/");
        setup.types(&format!("task create --id t --every 1d --to {url} {flags}"), 0, "");
        setup.advance("25h");
        let command = "task backfill t --from 2027-01-01T12:00:00Z --to 2027-02-01";
        setup.types(command, code, "0 runs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_runs_failures_that_are_only_counted() {
    let setup = Setup::new().await;
    let url = setup.sink.url("/fail/");
    setup.types(&format!("task create --id t --every 1m --retry none --to {url}"), 0, "");
    setup.advance("2430s");
    setup.types(
        "task backfill t --from 2027-01-01T00:00:30Z --to 2027-02-01",
        0,
        "40 runs",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_with_again_repeats_what_is_done() {
    let setup = Setup::with_nightly_task("/ok/").await;
    setup.advance("2d");
    assert_eq!(
        setup.days_sent_by(&format!("{BACKFILL} --again"), 0, ""),
        ["0101", "0102"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_retry_resends_an_at_most_once_run_only_on_request() {
    let setup = Setup::with_failure(None, "--at-most-once").await;
    let by_filter = json!({"since": "2027-01-01T00:00:00Z"});
    setup.call(Method::POST, "/v1/fires:redrive", by_filter).await;
    let response = setup.call(Method::POST, "/v1/fires:retry", json!({"all": true})).await;
    assert!(response.contains(r#""cause":"in_doubt""#), "{response}");
    assert!(setup.get("/failed").await.contains("data-in-doubt"));
    setup.advance("1s");
    assert_eq!(setup.sink.count(), 1);

    assert_eq!(setup.days_sent_by("task retry --all --in-doubt", 0, "").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_retry_takes_an_at_most_once_run_that_was_never_sent() {
    let setup = Setup::with_failure(Some("http://127.0.0.1:9/"), "--at-most-once --retry none").await;
    setup.types("task retry --all", 0, "retrying 1 run");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_retry_sends_nothing_after_its_grace() {
    for (grace, attempts) in [("10m", 1), ("2h", 2)] {
        let setup = Setup::with_failure(None, &format!("--retry none --grace {grace}")).await;
        let response = setup.call(Method::POST, "/v1/fires:retry", json!({"all": true})).await;
        setup.advance("1s");
        assert_eq!(setup.sink.count(), attempts);
        assert_eq!(response.contains(r#""cause":"grace""#), attempts == 1, "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_never_restarts_a_task_that_has_had_its_runs() {
    let instalments = json!({"cron": "0 9 * * *", "timezone": "UTC", "max_runs": 3});
    let endless = json!({"cron": "0 9 * * *", "timezone": "UTC"});
    for (schedule, body, runs) in [(instalments, "pay", 3), (endless, "stop", 1)] {
        let setup = Setup::new().await;
        setup.apply("--owner shop", &schedule, body, 0, "1 created");
        setup.advance("4d");

        for body in [body.to_owned(), format!("{body} edited")] {
            setup.advance("400d");
            setup.apply("--owner shop", &schedule, &body, 0, "no changes");
        }
        let mut later = schedule.clone();
        later["cron"] = json!("0 10 * * *");
        let (code, text) = if body == "pay" {
            (0, "no changes")
        } else {
            (2, "would start it again")
        };
        setup.apply("--owner shop", &later, body, code, text);

        setup.advance("4d");
        assert_eq!(setup.sink.count(), runs);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_does_not_repeat_a_one_shot_that_ran_early() {
    let setup = Setup::new().await;
    let schedule = json!({"at": "2027-02-01T00:00:00Z"});
    setup.apply("--owner shop", &schedule, "pay", 0, "1 created");
    setup.types("task touch t --after 1h", 0, "");
    setup.advance("2h");
    setup.advance("20d");

    setup.apply("--owner shop", &schedule, "pay", 0, "no changes");
    setup.advance("20d");
    assert_eq!(setup.sink.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_refuses_max_runs_without_an_owner() {
    let schedule = json!({"every": "1d", "max_runs": 3});
    Setup::new().await.apply("", &schedule, "pay", 2, "needs --owner");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_still_fixes_the_url_of_a_finished_task_with_failures() {
    let setup = Setup::new().await;
    let schedule = json!({"every": "1d", "max_runs": 1});
    let callback = json!({"url": setup.sink.url("/fail/")});
    let task = json!({"schedule": schedule, "callback": callback, "retry": "none", "owner": "shop"});
    setup.put("tasks/t", task).await;
    setup.advance("2d");
    setup.apply("--owner shop", &schedule, "pay", 0, "1 updated");
}
