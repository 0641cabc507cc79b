//! The record of a task's edits outlasts the loss of a node, and a restore.

use super::*;
use crate::harness::command::xcron;

/// Runs a command through one node with a token, until it succeeds. Returns its output.
async fn types(cluster: &Cluster, node: usize, token: &str, line: &str) -> String {
    let api = cluster.apis()[node].to_string();
    eventually(line, async || {
        let (code, output, errors) = xcron(line, &[("XCRON_API", &api), ("XCRON_TOKEN", token)]);
        assert!(code != 2, "{line}: {errors}");
        (code == 0).then_some(output)
    })
    .await
}

async fn start_secured(cluster: &mut Cluster) {
    for index in 0..cluster.len() {
        let launch = cluster.launch_again(index).set_text("require_token", "true");
        cluster.spawn_as(index, &launch);
    }
    for index in 0..cluster.len() {
        cluster.ready(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_says_who_edited_the_clearing_and_puts_it_back() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let mut cluster = Cluster::start(3).await;
    let api = cluster.apis()[0];
    let [admin, alice, bob] = [("root", "admin"), ("alice", "write"), ("bob", "write")].map(|(name, scope)| {
        let token = ends(&format!("token create {name} --scope {scope} --api {api}"), 0, "");
        token.trim().to_owned()
    });

    // It is due every second, so a day that a rollback had reopened would be cleared again at once.
    let clearing = json!({
        "schedule": {"cron": "* * * * * *", "timezone": "UTC"},
        "period": {"unit": "day"},
        "callback": {"url": sink.url("/ok"), "body": {"day": "{{period}}"}},
    });
    call(&mut cluster.client(0), Method::PUT, "/v1/tasks/clearing", clearing).await;
    eventually("a day is cleared", async || {
        let periods = get(&mut cluster.client(0), "/v1/tasks/clearing/periods?state=succeeded").await;
        periods["periods"].get(0).map(drop)
    })
    .await;
    cluster.kill_all();
    start_secured(&mut cluster).await;

    types(&cluster, 0, &alice, "task update clearing --cron @daily --note cutoff").await;
    cluster.kill(0);
    types(&cluster, 1, &bob, "task update clearing --timeout 9s").await;

    let backup = place.path("backup").display().to_string();
    types(&cluster, 2, &admin, &format!("backup create {backup}")).await;
    cluster.kill_all();
    for index in 0..3 {
        cluster.wipe(index);
    }
    ends(
        &format!("backup restore {backup} --data {}", cluster.data(0).display()),
        0,
        "",
    );
    start_secured(&mut cluster).await;
    types(&cluster, 0, &admin, "cluster resume-runs").await;

    let record = types(&cluster, 1, &alice, "task revisions clearing").await;
    let mut rest = record.as_str();
    for part in [
        "by bob",
        r#"callback.timeout: (none) -> "9s""#,
        "by alice",
        "note: cutoff",
        r#""* * * * * *" -> "@daily""#,
    ] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part} in {record}")).1;
    }

    types(&cluster, 2, &alice, "task rollback clearing 1").await;
    let mut client = cluster.client(1).with_token(&alice);
    let task = get(&mut client, "/v1/tasks/clearing").await;
    assert_eq!(task["schedule"]["cron"], "* * * * * *");
    eventually("a due time has passed", async || {
        let later = get(&mut client, "/v1/tasks/clearing").await;
        (later["next_due_at"] != task["next_due_at"]).then_some(())
    })
    .await;

    let days: Vec<_> = sink.of("clearing").into_iter().map(|arrival| arrival.body).collect();
    assert!(days.windows(2).all(|pair| pair[0] < pair[1]), "{days:?}");
}
