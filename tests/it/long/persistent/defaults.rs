//! The retries of tasks that state no policy, and the due times that `overlap` and `misfire` keep.

use hyper::Method;
use serde_json::json;

use super::Outage;

impl Outage {
    /// Creates the task `t` with these flags of `xcron task create`.
    fn type_task(&self, flags: &str) {
        let line = format!("task create --id t {flags} --to {}/work", self.shop.origin);
        self.node.types(&line, 0, "");
    }

    async fn create_original(&self, cron: &str) {
        let callback = json!({"url": format!("{}/work", self.shop.origin)});
        let task = json!({"type": 1, "format": cron, "task_id": "t", "callback": callback});
        self.node.call(Method::POST, "/xcron/createTask", task).await;
    }

    /// Pauses the shop's flow for five minutes, and returns how many runs have succeeded after it.
    async fn runs_after_paused_flow(&self) -> usize {
        self.shop.repair();
        self.node.types(&format!("flow pause {}", self.shop.origin), 0, "");
        self.node.advance("330s");
        self.node.types(&format!("flow resume {}", self.shop.origin), 0, "");
        crate::harness::eventually("the schedule to catch up", async || {
            self.node.advance("1ms");
            self.node.get("/v1/tasks/t").await.contains("00:06:00").then_some(())
        })
        .await;
        self.shop.succeeded().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_outlasts_an_outage() {
    let outage = Outage::begin().await;
    let callback = json!({"url": outage.node.sink.url("/ok/"), "on_result": {"url": outage.shop.origin}});
    outage
        .create("t", "", json!({"callback": callback, "retry": null}))
        .await;
    outage.node.advance("1h");

    outage.repair();
    outage.node.advance("1h");
    assert_eq!(outage.shop.succeeded().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_resumes_when_another_path_of_its_failing_target_works() {
    let outage = Outage::begin().await;
    outage.type_task("--after 1s");
    outage.node.advance("10h");

    outage.create("next", "/other", json!({"retry": null})).await;
    assert_eq!(outage.repair(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_got_500s_resumes_when_another_succeeds_on_its_path() {
    let outage = Outage::begin().await;
    outage.shop.respond(500, 0);
    outage.type_task("--after 1s");
    outage.node.advance("10h");

    outage.create("next", "/work", json!({"retry": null})).await;
    assert_eq!(outage.repair(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_is_retried_only_within_its_grace() {
    let outage = Outage::begin().await;
    outage.type_task("--after 1s --grace 1m");
    outage.node.advance("1h");
    assert_eq!((outage.repair(), outage.shop.received().len()), (0, 7));
    assert!(outage.node.get("/v1/tasks/t").await.contains(r#""reason":"grace""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recurring_task_of_the_original_api_sends_only_its_latest_run_after_an_outage() {
    let outage = Outage::begin().await;
    outage.create_original("0 * * * *").await;
    outage.node.advance("330m");

    outage.repair();
    outage.node.advance("30m");
    assert_eq!(outage.shop.succeeded().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_allow_or_all_sends_each_due_time_after_a_paused_flow() {
    for policy in ["--overlap allow", "--misfire all"] {
        let outage = Outage::begin().await;
        outage.type_task(&format!("--every 1m {policy}"));
        assert_eq!(outage.runs_after_paused_flow().await, 5, "{policy}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_of_the_original_api_sends_only_the_latest_even_after_a_write_back() {
    let outage = Outage::begin().await;
    outage.create_original("* * * * *").await;
    let mut task: serde_json::Value = serde_json::from_str(&outage.node.get("/v1/tasks/t").await).expect("JSON");
    task["name"] = "renamed".into();
    outage.node.put("tasks/t", task).await;
    assert_eq!(outage.runs_after_paused_flow().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn stating_allow_gives_a_task_of_the_original_api_each_due_time() {
    let outage = Outage::begin().await;
    outage.create_original("* * * * *").await;
    outage.node.types("task update t --overlap allow", 0, "");
    assert_eq!(outage.runs_after_paused_flow().await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_report_says_when_a_run_with_a_failing_handler_is_sent_again() {
    let outage = Outage::begin().await;
    outage.shop.respond(500, 0);
    outage.type_task("--after 1s");
    outage.node.advance("10h");
    outage.node.types(
        "check --details",
        1,
        "another request to its path succeeds, or else by 20",
    );
}
