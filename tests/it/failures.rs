//! What the person on call sees of runs that are not done, and what imports and calendars do to runs, on the test clock.

use hyper::Method;
use serde_json::{Value, json};
use xcron_client::TestNode;

use crate::harness::client::Client;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::test_clock::start;

mod calendar_end;
mod kept;
mod repeats;

pub struct Setup {
    pub node: TestNode,
    pub sink: Sink,
}

impl Setup {
    pub async fn new() -> Self {
        Self {
            node: start(),
            sink: Sink::start().await,
        }
    }

    #[track_caller]
    pub fn types(&self, line: &str, code: i32, part: &str) -> String {
        ends(&format!("{line} --api {}", self.node.url()), code, part)
    }

    pub fn advance(&self, by: &str) {
        self.types(&format!("clock advance --by {by}"), 0, "");
    }

    pub async fn call(&self, method: Method, path: &str, body: Value) -> String {
        let mut client = Client::new(
            self.node
                .url()
                .trim_start_matches("http://")
                .parse()
                .expect("an address"),
        );
        if !path.starts_with("/v1/") {
            client = client.with_header("accept", "text/html");
        }
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        client.request(method, path, body).await.expect("a response").text()
    }

    pub async fn get(&self, path: &str) -> String {
        self.call(Method::GET, path, Value::Null).await
    }

    pub async fn put(&self, path: &str, body: Value) {
        let response = self.call(Method::PUT, &format!("/v1/{path}"), body).await;
        assert!(!response.contains("/problems/"), "{response}");
    }

    /// Its requests have their day in the query.
    pub async fn task(&self, id: &str, schedule: Value, path: &str) {
        let callback = json!({"url": self.sink.url(path) + "?{{due:%m%d}}", "template": true});
        self.put(
            &format!("tasks/{id}"),
            json!({"schedule": schedule, "callback": callback, "retry": "none"}),
        )
        .await;
    }

    pub fn days(&self, id: &str) -> Vec<String> {
        self.sink.of(id).into_iter().map(|arrival| arrival.query).collect()
    }

    pub async fn alert(&self, when: Value) {
        self.put(
            "channels/c",
            json!({"kind": "webhook", "url": self.sink.url("/ok/chat")}),
        )
        .await;
        self.put("alerts/a", json!({"channels": ["c"], "digest": "1s", "when": when}))
            .await;
    }

    pub async fn is_told(&self, text: &str) {
        eventually(text, async || {
            self.advance("1s");
            self.get("/v1/alerts/a/messages").await.contains(text).then_some(())
        })
        .await;
    }

    /// 1 January has failed, and the next two days were delivered.
    pub async fn with_failed_day() -> Self {
        let setup = Self::new().await;
        setup.alert(Value::Null).await;
        setup.task("clearing", daily(), "/fail/").await;
        setup.advance("2h");
        setup.task("clearing", daily(), "/ok/").await;
        setup.advance("2d");
        setup
    }

    pub fn import_into(&self, new: &Self) {
        let place = Place::new();
        std::fs::write(place.path("export"), self.types("export --all", 0, "")).expect("writable");
        new.types(&format!("import {}", place.path("export").display()), 0, "1 imported");
    }
}

pub fn daily() -> Value {
    json!({"cron": "0 1 * * *", "timezone": "UTC"})
}

#[tokio::test(flavor = "multi_thread")]
async fn later_successes_give_no_all_clear_until_the_failed_day_is_resolved() {
    let setup = Setup::with_failed_day().await;
    setup.is_told("Open failures: 1").await;
    setup.types("check", 1, "open failures: clearing");
    assert!(setup.get("/").await.contains("A run of clearing failed"));
    setup.types("task resolve clearing --note by-hand", 0, "clearing");
    // Viewers share the overview for a few seconds.
    eventually("the all-clear", async || {
        setup.get("/").await.contains("Nothing needs attention").then_some(())
    })
    .await;
    assert!(
        setup
            .get("/v1/tasks/clearing/fires")
            .await
            .contains(r#""note":"by-hand""#)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_sends_the_day_that_its_page_shows_once_and_under_its_id() {
    let setup = Setup::with_failed_day().await;
    let id = setup.sink.of("clearing")[0].fire.clone();
    assert!(setup.get(&format!("/tasks/clearing/runs/{id}")).await.contains("0101"));
    setup.types("task retry clearing --wait", 0, "delivered");
    setup.types("task retry clearing", 4, "no open failure");
    assert_eq!(setup.days("clearing"), ["0101", "0102", "0103", "0101"]);
    assert_eq!(setup.sink.of("clearing")[3].fire, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_stays_open_until_its_retry_has_succeeded() {
    let setup = Setup::with_failed_day().await;
    setup.task("clearing", daily(), "/hang/").await;
    setup.types("task retry clearing", 0, "retrying");
    assert!(setup.get("/").await.contains("has not succeeded yet"));
    assert!(!setup.get("/v1/fires").await.contains("clearing"));
    setup.sink.release();
    setup.advance("1s");
    assert!(!setup.get("/v1/fires?open=true").await.contains("clearing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_timer_stays_in_the_health_report_while_its_retry_waits() {
    let setup = Setup::new().await;
    setup.task("order", json!({"after": "30m"}), "/fail/").await;
    setup.advance("1h");
    setup.types(&format!("flow pause {}", setup.sink.url("")), 0, "");
    setup.types("task retry order", 0, "retrying");
    assert!(setup.get("/v1/health").await.contains("has not succeeded yet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn check_names_the_failures_of_every_namespace_unless_it_is_given_one() {
    let setup = Setup::new().await;
    setup.task("t?namespace=billing", daily(), "/fail/").await;
    setup.advance("2h");
    setup.types("check", 1, "open failures: billing/t");
    assert!(!setup.types("check --namespace shop", 0, "OK").contains("billing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_or_foreign_resolve_changes_nothing_and_names_the_cause() {
    let setup = Setup::with_failed_day().await;
    let fires = json!([{"task": "clearing", "fire_id": setup.sink.of("clearing")[0].fire}]);
    for (query, note, cause) in [
        ("", " ".to_owned(), "`note`"),
        ("", "x".repeat(257), "`note`"),
        ("?namespace=other", "x".to_owned(), "task_not_found"),
    ] {
        let response = setup
            .call(
                Method::POST,
                &format!("/v1/fires:resolve{query}"),
                json!({"fires": fires, "note": note}),
            )
            .await;
        assert!(response.contains(cause), "{response}");
    }
    setup.types("runs --failed", 0, "clearing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_claim_wins_nothing_and_names_the_cause() {
    let setup = Setup::new().await;
    let callback = json!({"url": setup.sink.url("/accept/"), "completion": {"timeout": "1h"}});
    setup
        .put("tasks/job", json!({"schedule": {"after": "0s"}, "callback": callback}))
        .await;
    let headers = setup.sink.wait_for("job", 1).await.remove(0).headers;
    let url = headers["xcron-report-url"].to_str().expect("ASCII");
    for (claimant, part) in [
        ("", "`claimant`"),
        ("a b", "`claimant`"),
        (&"x".repeat(65), "`claimant`"),
        ("a", "fence"),
    ] {
        let response = setup
            .call(
                Method::POST,
                &url[url.find("/v1/").expect("a path")..],
                json!({"status": "running", "claimant": claimant}),
            )
            .await;
        assert!(response.contains(part), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_410_fails_its_run_and_the_schedule_goes_on() {
    for schedule in [daily(), json!({"every": "1d", "fixed_delay": true})] {
        let setup = Setup::new().await;
        setup.task("t", schedule, "/withdrawn/").await;
        setup.advance("25h");
        setup.types("check", 1, "open failures: t");

        let failed = setup.sink.count();
        setup.sink.release();
        setup.advance("2d");
        assert_eq!(setup.sink.count(), failed + 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_410_does_not_end_the_schedule_of_a_job() {
    let setup = Setup::new().await;
    let callback = json!({"url": setup.sink.url("/gone/"), "completion": {"timeout": "1h"}});
    let task = json!({"schedule": daily(), "callback": callback});
    setup.put("tasks/t", task).await;

    setup.advance("3d");
    assert_eq!(setup.sink.count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unsent_timer_is_deleted_and_its_page_says_who_won() {
    let setup = Setup::new().await;
    setup.task("late", json!({"after": "1m"}), "/fail/").await;
    setup.task("paid", json!({"after": "30m"}), "/ok/").await;
    setup.advance("5m");
    setup.types("task delete late --if-unsent", 4, "not deleted");
    setup.types("task delete paid --if-unsent", 0, "never will be");
    assert!(setup.get("/tasks/paid").await.contains("The delete came first"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calendar_change_adds_runs_before_a_skipped_one_and_leaves_that_skipped() {
    let setup = Setup::new().await;
    setup
        .put(
            "calendars/c",
            json!({"weekend": [], "valid_until": "2199-12-31", "holidays": ["2027-01-01", "2027-01-02"]}),
        )
        .await;
    setup
        .task(
            "t",
            json!({"cron": "0 1 * * *", "timezone": "UTC", "calendar": {"name": "c"}}),
            "/ok/",
        )
        .await;
    setup.types("task skip-next t", 0, "");
    setup.put("calendars/c", json!({"weekend": []})).await;
    setup.advance("4d");
    assert_eq!(setup.days("t"), ["0101", "0102", "0104"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_schedules_that_begins_with_an_instant_is_recurring() {
    let setup = Setup::new().await;
    setup
        .task("t", json!({"any": [{"at": "2036-01-01T00:00:00Z"}, daily()]}), "/fail/")
        .await;
    setup.advance("2h");
    assert!(setup.get("/v1/tasks/t").await.contains(r#""health":"failing""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_repeat_a_run_whose_day_became_a_holiday_and_outranks_the_old_cluster() {
    let (old, new) = (Setup::new().await, Setup::new().await);
    old.put("calendars/c", json!({"weekend": []})).await;
    old.task(
        "t",
        json!({"cron": "0 1 1 * *", "timezone": "UTC", "calendar": {"name": "c", "on_holiday": "next"}}),
        "/ok/",
    )
    .await;
    old.advance("2h");
    old.put(
        "calendars/c",
        json!({"weekend": [], "valid_until": "2199-12-31", "holidays": ["2027-01-01"]}),
    )
    .await;
    new.advance("2h");
    old.import_into(&new);
    // The check of due times runs at any moment. A change of the calendar computes the next run again at once.
    new.put(
        "calendars/c",
        json!({"weekend": [], "valid_until": "2199-12-31", "holidays": ["2027-01-01", "2027-12-24"]}),
    )
    .await;
    new.advance("32d");
    assert_eq!(old.days("t"), ["0101", "0201"]);
    assert!(old.sink.of("t")[1].generation > old.sink.of("t")[0].generation);
}

#[tokio::test(flavor = "multi_thread")]
async fn max_wait_counts_on_after_an_import() {
    let (old, new) = (Setup::new().await, Setup::new().await);
    let restart = format!(
        "task create --id t --after 50m --restart --max-wait 1h --to {}",
        old.sink.url("/ok/")
    );
    old.types(&restart, 0, "");
    old.import_into(&new);
    new.advance("40m");
    new.types(&restart, 0, "");
    assert!(
        new.get("/v1/tasks/t")
            .await
            .contains(r#""next_due_at":"2027-01-01T01:00:00"#)
    );
}
