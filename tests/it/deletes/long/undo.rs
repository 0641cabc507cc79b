//! Tests undoing deletes with `xcron import --undelete`. Most tests use the test clock, which starts on Friday, 1
//! January 2027.

use std::process::Stdio;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::merge::merge;

use crate::failures::{Setup, daily};
use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;
use crate::harness::{eventually, wall_ms};

/// An export file that these tests use in place of a backup.
struct Backup<'s> {
    setup: &'s Setup,
    place: Place,
}

impl<'s> Backup<'s> {
    fn of(setup: &'s Setup) -> Self {
        let place = Place::new();
        std::fs::write(place.path("export"), setup.types("export --all --finished", 0, "")).expect("writable");
        Self { setup, place }
    }

    #[track_caller]
    fn revive(&self, flags: &str, code: i32, part: &str) -> String {
        self.setup.types(
            &format!("import --undelete {} {flags}", self.place.path("export").display()),
            code,
            part,
        )
    }
}

/// Creates a task whose callback URL has the due date as its query, such as `?0101`. The task runs once after 30
/// minutes, unless the merge patch `patch` sets a schedule.
async fn create(setup: &Setup, id: &str, path: &str, patch: Value) {
    let mut task = json!({"callback": {"url": setup.sink.url(path) + "?{{due:%m%d}}", "template": true}});
    if patch["schedule"].is_null() {
        task["schedule"] = json!({"after": "30m"});
    }
    let task = serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON");
    setup.put(&format!("tasks/{id}"), task).await;
}

async fn with_timers(ids: &[&str]) -> Setup {
    let setup = Setup::new().await;
    for id in ids {
        create(&setup, id, "/ok/", json!({})).await;
    }
    setup
}

fn delete_all(setup: &Setup) {
    setup.types("task delete --prefix t --yes", 0, "");
}

/// The ids of the tasks that have sent a request, once for each request.
fn sent(setup: &Setup) -> Vec<String> {
    let mut ids: Vec<_> = setup.sink.arrivals().into_iter().map(|arrival| arrival.task).collect();
    ids.sort();
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_runs_once_at_its_time_however_often_it_is_revived() {
    let setup = with_timers(&["t1", "t2"]).await;
    let backup = Backup::of(&setup);
    delete_all(&setup);
    setup.advance("10m");
    backup.revive("--prefix t1", 0, "tasks: 1 revived");
    backup.revive("", 0, "tasks: 1 not deleted, 1 revived");
    setup.advance("19m");
    assert_eq!(setup.sink.count(), 0);
    setup.advance("1m");
    backup.revive("", 0, "tasks: 2 not deleted");
    setup.advance("1h");
    assert_eq!(sent(&setup), ["t1", "t2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_shows_the_time_of_each_delete_and_writes_nothing() {
    let setup = with_timers(&["t-paid", "t-open"]).await;
    let backup = Backup::of(&setup);
    setup.types("task delete t-paid", 0, "");
    setup.advance("10m");
    delete_all(&setup);
    let rows = backup.revive(
        "--dry-run --deleted-since 2027-01-01T00:05:00Z",
        0,
        "2027-01-01T00:00:00.000Z  id    not selected",
    );
    assert!(
        rows.contains("2027-01-01T00:10:00.000Z  bulk  to revive      2027-01-01T00:30:00.000Z"),
        "{rows}"
    );
    backup.revive(
        "--dry-run --deleted-until 2027-01-01T00:05:00Z",
        1,
        "bulk  not selected",
    );
    assert_eq!(setup.types("task list -o id", 0, ""), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_wins_before_the_mistake_after_it_and_after_the_undo() {
    let setup = with_timers(&["t-before", "t-between", "t-after", "t-open"]).await;
    let backup = Backup::of(&setup);
    setup.types("task delete t-before", 0, "");
    delete_all(&setup);
    setup.types("task delete t-between", 0, "");
    backup.revive("--dry-run", 1, "1 deleted again, 1 deleted by id, 2 to revive");
    backup.revive("--only-bulk --include-deleted-again --dry-run", 0, "3 to revive");
    backup.revive("--only-bulk", 0, "1 deleted again, 1 not selected, 2 revived");
    setup.types("task delete t-after", 0, "");
    backup.revive("--prefix t-after --include-deleted-by-id", 1, "1 changed");
    setup.advance("1h");
    assert_eq!(sent(&setup), ["t-open"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_timer_that_came_due_after_the_delete_runs_late() {
    let setup = with_timers(&["t-due"]).await;
    create(&setup, "t-done", "/ok/", json!({"schedule": {"after": "1m"}})).await;
    let backup = Backup::of(&setup);
    setup.advance("10m");
    delete_all(&setup);
    setup.advance("1h");
    backup.revive("", 0, "1 finished, 1 revived");
    setup.advance("1s");
    assert_eq!(sent(&setup), ["t-done", "t-due"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_after_the_backup_stay() {
    let setup = with_timers(&["t-edited", "t-new", "t-paused", "t-moved", "t-resumed"]).await;
    setup.types("task pause t-resumed", 0, "");
    let backup = Backup::of(&setup);
    create(&setup, "t-edited", "/ok/other", json!({})).await;
    setup.types("task pause t-paused", 0, "");
    setup.types("task resume t-resumed", 0, "");
    setup
        .call(Method::POST, "/v1/tasks/t-moved/touch", json!({"after": "2h"}))
        .await;
    delete_all(&setup);
    create(
        &setup,
        "t-new?revive=true",
        "/ok/",
        json!({"schedule": {"after": "2h"}}),
    )
    .await;
    backup.revive("", 1, "1 changed, 1 not deleted, 3 revived");
    setup.advance("1h");
    assert_eq!(sent(&setup), ["t-resumed"]);
    setup.advance("1h");
    assert_eq!(sent(&setup), ["t-moved", "t-new", "t-resumed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_had_begun_is_in_doubt_and_keeps_its_id() {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    create(&setup, "t-retrying", "/fail/", json!({})).await;
    create(
        &setup,
        "t-job",
        "/accept/",
        json!({"callback": {"completion": {"timeout": "1h"}}}),
    )
    .await;
    let backup = Backup::of(&setup);
    setup.advance("30m");
    delete_all(&setup);
    backup.revive("", 0, "runs in doubt: 2");
    setup.advance("2h");
    for id in ["t-retrying", "t-job"] {
        setup.is_told(id).await;
        let [first] = &setup.sink.of(id)[..] else {
            panic!("{id} was sent again")
        };
        setup.types(&format!("task retry {id} {}", first.fire), 0, "");
        assert_eq!(setup.sink.wait_for(id, 2).await[1].fire, first.fire);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_task_continues_from_the_delete_by_its_misfire_policy() {
    let setup = Setup::new().await;
    create(&setup, "t", "/ok/", json!({"schedule": {"every": "2h", "max_runs": 3}})).await;
    for policy in ["skip", "all"] {
        create(
            &setup,
            &format!("t-{policy}"),
            "/ok/",
            json!({"schedule": {"cron": "0 */2 * * *", "timezone": "UTC"}, "misfire": {"policy": policy}}),
        )
        .await;
    }
    let backup = Backup::of(&setup);
    setup.advance("3h");
    delete_all(&setup);
    setup.advance("6h");
    backup.revive("", 0, "3 revived");
    setup.advance("4h");
    let hours = |id| {
        setup
            .sink
            .of(id)
            .iter()
            .map(|arrival| arrival.due_ms / 3_600_000 % 24)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        ["t", "t-skip", "t-all"].map(hours),
        [vec![2, 4, 6], vec![2, 10, 12], vec![2, 4, 6, 8, 10, 12]]
    );
    setup.types("check", 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_failure_returns_with_its_task() {
    let setup = Setup::with_failed_day().await;
    let backup = Backup::of(&setup);
    setup.types("task delete clearing", 0, "");
    backup.revive("--include-deleted-by-id", 0, "1 revived");
    setup.types("task retry clearing --wait", 0, "delivered");
    assert_eq!(setup.days("clearing"), ["0101", "0102", "0103", "0101"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_period_of_a_parent_and_its_child_is_done_once() {
    let setup = Setup::new().await;
    for (id, needs) in [("t-parent", Value::Null), ("t-child", json!({"tasks": ["t-parent"]}))] {
        let callback = json!({"url": setup.sink.url("/ok/?{{period}}")});
        create(
            &setup,
            id,
            "/ok/",
            json!({"schedule": daily(), "period": {"unit": "day"}, "needs": needs, "callback": callback}),
        )
        .await;
    }
    let backup = Backup::of(&setup);
    setup.advance("2h");
    delete_all(&setup);
    setup.advance("2d");
    backup.revive("--prefix t-child", 0, "1 revived");
    backup.revive("", 0, "1 revived");
    setup.advance("1d");
    for id in ["t-parent", "t-child"] {
        assert_eq!(setup.days(id), ["2026-12-31", "2027-01-01", "2027-01-02", "2027-01-03"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_tombstone_every_run_since_the_backup_is_in_doubt() {
    let setup = with_timers(&["t-past"]).await;
    create(&setup, "t-ahead", "/ok/", json!({"schedule": {"after": "60h"}})).await;
    create(&setup, "t-daily", "/ok/", json!({"schedule": daily()})).await;
    let backup = Backup::of(&setup);
    delete_all(&setup);
    setup.advance("2d");
    backup.revive("", 1, "3 forgotten");
    backup.revive("--include-forgotten", 0, "runs in doubt: 3");
    setup.advance("1d");
    assert_eq!(sent(&setup), ["t-ahead", "t-daily"]);
    assert_eq!(setup.days("t-daily"), ["0103"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_older_failures_count_among_the_runs_in_doubt() {
    let setup = Setup::new().await;
    let completion = json!({"timeout": "10m", "heartbeat": "1m"});
    let job = json!({"schedule": {"cron": "0 * * * *"}, "callback": {"completion": completion}});
    create(&setup, "t-job", "/accept/", job).await;

    // Each job loses its heartbeat, and there are more than a task stores in full.
    let advance = json!({"by": "36h30m", "wait": "10ms"});
    setup.call(Method::POST, "/v1/clock/advance", advance).await;
    let backup = Backup::of(&setup);
    delete_all(&setup);
    backup.revive("", 0, "runs in doubt: 36");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_task_does_not_return_without_its_failure() {
    let setup = Setup::with_failed_day().await;
    let backup = Backup::of(&setup);
    let other = Setup::new().await;
    let undelete = format!("import --undelete {}", backup.place.path("export").display());
    other.types(&format!("{undelete} --include-forgotten"), 1, "without --undelete");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_a_label_or_a_teams_token_selects_the_tasks() {
    let setup = with_timers(&["t1", "t1?namespace=shop"]).await;
    create(
        &setup,
        "t2?namespace=shop",
        "/ok/",
        json!({"labels": {"kind": "order"}}),
    )
    .await;
    let backup = Backup::of(&setup);
    delete_all(&setup);
    setup.types("task delete --prefix t --yes --namespace shop", 0, "");
    backup.revive("--label kind=order --dry-run", 0, "shop/t2\ntasks: 1 to revive");
    backup.revive("--namespace shop --dry-run", 0, "tasks: 2 to revive");
    backup.revive("--label kind=typo", 3, "no task in the input matches");
    let token = backup.place.path("token");
    std::fs::write(
        &token,
        setup.types("token create team --scope write --namespace shop", 0, ""),
    )
    .expect("writable");
    backup.revive(
        &format!("--token-file {} --namespace default", token.display()),
        6,
        "stopped at task t1",
    );
    backup.revive(&format!("--token-file {}", token.display()), 0, "tasks: 2 revived");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_backup_has_the_last_definition_of_a_task_that_lived_for_a_moment() {
    let place = Place::new();
    let node = place.node().set("groups", 2).start().await;
    let (api, location) = (node.address().to_string(), place.path("backup").display().to_string());
    let types = |line: &str, part: &str| ends(&format!("{line} --api {api}"), 0, part);
    let mut follow = tokio::process::Command::new(env!("CARGO_BIN_EXE_xcron"));
    follow
        .args(["backup", "follow", &location, "--api", &api])
        .stderr(Stdio::null());
    let _follower = follow.kill_on_drop(true).spawn().expect("it starts");
    let prints = async |line: String| {
        eventually(&line, async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (code, output, _) = xcron(&line, &[]);
            (code == 0 && !output.is_empty()).then_some(output)
        })
        .await
    };
    prints(format!("backup verify {location}")).await;
    let since = rfc3339_ms(wall_ms());
    types("task create --id t --after 1h --to http://127.0.0.1:9/first", "");
    types("task update t --to http://127.0.0.1:9/last", "");
    types("task delete --prefix t --yes", "");
    let deleted = prints(format!("export --backup {location} --deleted-since {since}")).await;
    std::fs::write(place.path("deleted"), deleted).expect("writable");
    types(
        &format!("import --undelete {}", place.path("deleted").display()),
        "1 revived",
    );
    types("task show t", "/last");
    types("cluster verify", "");
}

#[test]
fn a_flag_of_the_undo_is_never_ignored() {
    for line in [
        "import x --overdue run --undelete",
        "import x --from crontab --only-bulk",
        "export --data x --deleted-since 1h",
    ] {
        ends(line, 2, "cannot be used with");
    }
}
