//! Tests of periods that cannot use the test clock: a restore, and each Raft group's limit on retired ledgers (the
//! period records of tasks that were deleted or lost their `period`).

use hyper::Method;
use serde_json::json;

use crate::clock::WrongClock;
use crate::flows::call;
use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};
use xcron_types::id::{GroupCount, TaskId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::RETIRED_LEDGERS_MAX;

#[tokio::test(flavor = "multi_thread")]
async fn overdue_fail_sends_no_period_that_came_due_during_the_hold() {
    let (old, new, sink) = (Place::new(), Place::new(), Sink::start().await);
    let (node, backup) = (old.node().start().await, old.path("backup"));
    let Some(clock) = WrongClock::new(&new, "overdue_fail_sends_no_period_that_came_due_during_the_hold") else {
        return;
    };
    let due_ms = wall_ms() + 240_000;
    let task = json!({
        "schedule": {"every": "1h", "anchor": rfc3339_ms(due_ms)},
        "period": {"unit": "day", "first": rfc3339_ms(due_ms - 3 * 86_400_000)[..10]},
        "callback": {"url": sink.url("/ok/")},
    });
    call(&mut node.client(), Method::PUT, "/v1/tasks/t", task).await;
    ends(
        &format!("backup create {} --api {}", backup.display(), node.address()),
        0,
        "",
    );
    node.kill();
    ends(
        &format!(
            "backup restore {} --data {} --hold-runs",
            backup.display(),
            new.data().display()
        ),
        0,
        "",
    );
    let node = clock.before(new.node()).start().await;

    // A node follows a step of less than five minutes by itself.
    clock.set(241);
    eventually("the node's clock is past the due time", async || {
        let reading = call(&mut node.client(), Method::GET, "/v1/clock", json!({})).await;
        (reading["now"].as_str()? > rfc3339_ms(due_ms).as_str()).then_some(())
    })
    .await;
    ends(
        &format!("cluster resume-runs --overdue fail --api {}", node.address()),
        0,
        "",
    );
    eventually("all three have failed", async || {
        let listed = xcron(&format!("task periods t --api {}", node.address()), &[]).1;
        (listed.matches("failed").count() == 3).then_some(())
    })
    .await;
    assert_eq!(sink.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_with_too_many_retired_ledgers_begins_no_other_until_a_purge() {
    let (place, groups) = (Place::new(), GroupCount::new(64).expect("valid"));
    let node = place.node().set("groups", 64).start().await;
    let is_in_first_group = |id: &String| groups.group_of(TaskId::parse(id).expect("valid").key().shard()).0 == 0;
    let ids: Vec<_> = (0..u32::MAX)
        .map(|number| format!("t{number}"))
        .filter(is_in_first_group)
        .take(RETIRED_LEDGERS_MAX / 64 + 1)
        .collect();
    let mut client = node.client();
    for id in &ids[1..] {
        let ledger = json!({"unit": "day", "ledger": {"first": "2026-02-01", "next": "2026-02-02", "states": "m"}});
        call(
            &mut client,
            Method::POST,
            &format!("/v1/tasks/{id}/import-ledger"),
            ledger,
        )
        .await;
    }
    let task = |line: &str, code, part| ends(&format!("task {line} --api {}", node.address()), code, part);
    let create = format!(
        "create --id {} --every 24h --period day --to http://127.0.0.1:9/",
        ids[0]
    );
    task(&create, 4, "too many ledgers");
    assert_eq!(task("ledgers --limit 999 -o id", 0, "").lines().count(), ids.len() - 1);
    task(&format!("purge-ledger {} --note unused", ids[1]), 0, "purged");
    task(&create, 0, "created");
}
