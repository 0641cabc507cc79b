//! What an import does with unfinished runs, and what a file for `xcron apply` cannot hold. All on the test clock.

use super::*;
use crate::failures::daily;

async fn at(time: &str) -> Setup {
    let setup = Setup::new().await;
    setup.advance(time);
    setup
}

async fn task(setup: &Setup, id: &str) -> Value {
    setup.get(&format!("/v1/tasks/{id}")).await.parse().expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_timer_arrives_with_its_rule_and_keeps_its_id() {
    let (old, new) = (Setup::new().await, at("1h").await);
    old.alert(Value::Null).await;
    old.task("order", json!({"after": "1m"}), "/fail/").await;
    old.advance("1h");

    Exported::of(&old).import(&new, "", 0, "alert rules imported");
    new.types("task retry order", 0, "");
    let sent = old.sink.wait_for("order", 2).await;
    assert_eq!(sent[1].fire, sent[0].fire);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_arrives_in_doubt_and_is_not_started_again() {
    let (old, new) = (Setup::new().await, at("1m").await);
    let callback = json!({"url": old.sink.url("/accept/"), "completion": {"timeout": "1h"}});
    old.put("tasks/job", json!({"schedule": {"after": "1m"}, "callback": callback}))
        .await;
    old.advance("1m");

    Exported::of(&old).import(&new, "--overdue run", 0, "1 imported");
    new.advance("2h");
    assert_eq!(old.sink.count(), 1);
    assert_eq!(task(&new, "job").await["outcomes"][0]["reason"], "restored");
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_once_runs_since_the_export_are_in_doubt() {
    let (old, new) = (Setup::new().await, at("2d").await);
    let callback = json!({"url": old.sink.url("/ok/")});
    let payout = json!({"schedule": daily(), "callback": callback, "delivery": "at_most_once"});
    old.put("tasks/payout", payout).await;

    Exported::of(&old).import(&new, "", 0, "1 imported");
    new.advance("1m");
    assert_eq!(old.sink.count(), 0);
    assert_eq!(task(&new, "payout").await["open_failures"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn dated_runs_since_the_export_are_sent() {
    let (old, new) = (Setup::new().await, at("3d").await);
    old.task("clearing", daily(), "/ok/").await;

    Exported::of(&old).import(&new, "", 0, "1 imported");
    new.advance("1m");
    assert_eq!(old.days("clearing"), ["0101", "0102", "0103"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_lost_runs_arrives_with_their_ids() {
    let (old, new) = (Setup::new().await, at("1011h").await);
    old.task("hourly", json!({"every": "1h"}), "/ok/").await;
    old.types(&format!("flow pause {}", old.sink.url("")), 0, "");
    old.advance("1010h");
    old.types(&format!("flow resume {}", old.sink.url("")), 0, "");
    old.advance("1h");

    Exported::of(&old).import(&new, "", 0, "1 imported");
    let ids = "runs --failed --limit 2000 -o id";
    let lost = old.types(ids, 0, "");
    assert_eq!(lost.lines().count(), 1_009);
    assert_eq!(new.types(ids, 0, ""), lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_was_deployed_first_gets_the_exported_failures() {
    let (old, new) = (Setup::with_failed_day().await, at("50h").await);
    let callback = json!({"url": old.sink.url("/ok/?{{due:%m%d}}"), "template": true});
    let clearing = json!({"schedule": daily(), "callback": callback, "retry": "none"});
    new.put("tasks/clearing", clearing).await;

    Exported::of(&old).import(&new, "", 0, "1 imported");
    assert_eq!(task(&new, "clearing").await["open_failures"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_fails_if_a_task_with_runs_of_its_own_lacks_the_exported_failures() {
    let (old, new) = (Setup::with_failed_day().await, at("50h").await);
    let callback = json!({"url": old.sink.url("/ok/?{{due:%m%d}}"), "template": true});
    let clearing = json!({"schedule": daily(), "callback": callback, "retry": "none"});
    new.put("tasks/clearing", clearing).await;
    new.advance("1d");

    Exported::of(&old).import(&new, "", 1, "lacks the export's unfinished runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_does_not_reopen_a_resolved_failure() {
    let (old, new) = (Setup::with_failed_day().await, at("50h").await);
    let file = Exported::of(&old);
    file.import(&new, "", 0, "1 imported");
    new.types("task resolve clearing --note by-hand", 0, "");

    file.import(&new, "", 0, "1 imported");
    assert!(task(&new, "clearing").await["open_failures"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declared_task_that_has_had_its_runs_arrives_finished() {
    let (old, new) = (Setup::new().await, at("3h").await);
    let callback = json!({"url": old.sink.url("/ok/")});
    let instalments = json!({"schedule": {"every": "1h", "max_runs": 2}, "callback": callback, "owner": "shop"});
    old.put("tasks/instalments", instalments).await;
    old.advance("3h");

    Exported::of(&old).import(&new, "", 0, "1 imported");
    assert_eq!(task(&new, "instalments").await["status"], "finished");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_for_apply_has_the_pause_of_a_task() {
    let setup = Setup::new().await;
    setup.task("t", daily(), "/ok/").await;
    setup.types("task pause t --note moving", 0, "");
    setup.types("export --as yaml", 0, "note: moving");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_for_apply_is_refused_if_it_would_lack_something() {
    for (schedule, path, what) in [
        (json!({"after": "1m"}), "/fail/", "open failures of task t"),
        (json!({"after": "1d"}), "/ok/", "countdown (`after`) of task t"),
        (json!({"every": "1h", "max_runs": 3}), "/ok/", "`max_runs` of task t"),
        (daily(), "/ok/", "pause of flow f"),
    ] {
        let setup = Setup::new().await;
        setup.task("t", schedule, path).await;
        setup.advance("1h");
        if what.contains("flow") {
            setup.types("flow pause f", 0, "");
        }

        assert_eq!(setup.types("export --as yaml", 4, what), "");
        setup.types("export --as yaml --definitions-only", 0, "tasks:");
    }
}
