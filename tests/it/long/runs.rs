//! Health, the list of runs and their counts, on real nodes.

use std::fs;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

/// Nothing listens there.
const REFUSING: &str = "http://127.0.0.1:9/";

/// One field of the items on all pages of a list. `None` while a group is missing.
async fn walk(client: &mut Client, list: &str, query: &str, field: &str) -> Option<Vec<String>> {
    let (mut all, mut token) = (Vec::new(), json!(""));
    while let Some(text) = token.as_str() {
        let path = format!("/v1/{list}?{query}&page_size=7&page_token={text}");
        let reply = client.request(Method::GET, &path, "").await.ok()?;
        let page: Value = serde_json::from_slice(&reply.body).expect("JSON");
        let items = page[list].as_array().filter(|_| page.get("incomplete").is_none())?;
        all.extend(
            items
                .iter()
                .map(|item| item[field].as_str().unwrap_or_default().to_owned()),
        );
        token = page["next_page_token"].clone();
    }
    Some(all)
}

async fn tasks_of_runs(client: &mut Client, query: &str) -> Vec<String> {
    eventually(query, async || walk(client, "runs", query, "task").await).await
}

async fn wait_for_total(client: &mut Client, query: &str, [delivered, failed, skipped, cancelled]: [u64; 4]) {
    let total = json!({"delivered": delivered, "failed": failed, "skipped": skipped, "cancelled": cancelled});
    eventually(&format!("the counts {total}"), async || {
        let reply = client
            .request(Method::GET, &format!("/v1/stats?{query}"), "")
            .await
            .ok()?;
        (serde_json::from_slice::<Value>(&reply.body).ok()?["total"] == total).then_some(())
    })
    .await;
}

/// Creates a one-shot that is due now and has one attempt.
async fn run_once(client: &mut Client, path: &str, url: &str, team: &str) {
    let task =
        json!({"schedule": {"after": "0s"}, "retry": "none", "labels": {"team": team}, "callback": {"url": url}});
    call(client, Method::PUT, &format!("/v1/tasks/{path}"), task).await;
}

/// `sent` is delivered, `lost` fails, `stuck` waits for a retry, and the recurring `nightly` fails twice.
async fn fill(client: &mut Client, sink: &Sink) {
    run_once(client, "sent", &sink.url("/ok/x"), "a").await;
    run_once(client, "lost", REFUSING, "a").await;
    let (retry, callback) = (
        json!({"max_attempts": 2, "initial_delay": "1h", "max_delay": "1h"}),
        json!({"url": REFUSING}),
    );
    let stuck = json!({"schedule": {"after": "0s"}, "retry": retry, "callback": callback});
    call(client, Method::PUT, "/v1/tasks/stuck", stuck).await;
    wait_for_total(client, "", [1, 1, 0, 0]).await;
    let nightly = json!({"schedule": {"every": "365d"}, "retry": "none", "callback": {"url": sink.url("/fail/x")}});
    call(client, Method::PUT, "/v1/tasks/nightly", nightly).await;
    for failed in [2, 3] {
        call(client, Method::POST, "/v1/tasks/nightly/run", json!({})).await;
        wait_for_total(client, "", [1, failed, 0, 0]).await;
    }
    eventually("the retry", async || {
        (client.show("stuck").await.done()["health"] == "retrying").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_the_runs_of_a_namespace_also_after_a_failover() {
    let (mut cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    let mut client = cluster.client(0);
    for number in 0..20 {
        run_once(
            &mut client,
            &format!("t{number}"),
            &sink.url("/fail/x"),
            ["a", "b"][number % 2],
        )
        .await;
    }
    run_once(&mut client, "t0?namespace=shop", REFUSING, "a").await;
    wait_for_total(&mut client, "", [0, 20, 0, 0]).await;
    wait_for_total(&mut client, "namespace=shop", [0, 1, 0, 0]).await;
    client.delete("t4").await.done();
    let all = tasks_of_runs(&mut client, "").await;
    cluster.kill(0);
    for index in [1, 2] {
        let mut client = cluster.client(index);
        eventually("the same runs", async || {
            (tasks_of_runs(&mut client, "").await == all).then_some(())
        })
        .await;
    }
    let mut client = cluster.client(1);
    let ended = eventually("the ends", async || walk(&mut client, "runs", "", "ended_at").await).await;
    assert!(ended.len() == 20 && ended.iter().rev().is_sorted(), "{ended:?}");
    for (query, count) in [
        ("label=team%3Db".to_owned(), 10),
        ("task=t4".to_owned(), 1),
        ("verdict=skipped".to_owned(), 0),
        (format!("target={}", sink.url("")), 20),
        (format!("target={REFUSING}"), 0),
        (format!("since={}", ended[19]), 20),
        (format!("until={}", ended[19]), 0),
        ("namespace=shop&task=t0".to_owned(), 1),
    ] {
        assert_eq!(tasks_of_runs(&mut client, &query).await.len(), count, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_shows_health_runs_and_counts() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 2).start().await;
    fill(&mut node.client(), &sink).await;
    let run = |line: &str| ends(&format!("{line} --api {}", node.address()), 0, "");
    for (health, ids) in [
        ("succeeded", "sent\n"),
        ("failed", "lost\n"),
        ("retrying", "stuck\n"),
        ("failing", "nightly\n"),
        ("running", ""),
    ] {
        assert_eq!(run(&format!("task list --health {health} -o id")), ids);
    }
    assert!(run("task show nightly -o json").contains(r#""health":"failing","consecutive_failures":2"#));
    let brief = |line: &str| {
        let run: Value = serde_json::from_str(line).expect("JSON");
        format!("{} {} {}", run["task"], run["status"], run["reason"]).replace('"', "")
    };
    let expected = [
        "stuck retrying refused",
        "nightly finished http_500",
        "nightly finished http_500",
        "lost finished refused",
    ];
    assert_eq!(
        run("runs --since 12h -o json").lines().map(brief).collect::<Vec<_>>(),
        expected
    );
    assert!(run("runs --status failed --task lost").contains("refused"));
    assert!(run("stats --since 1h").contains("1 delivered, 3 failed, 0 skipped, 0 cancelled"));
    assert!(run("task pause --health failing --yes").contains("1 task done"));
    assert_eq!(run("task list --health paused -o id"), "nightly\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_sees_only_its_namespace_and_responses_only_with_scope_write() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let mut client = node.client();
    run_once(&mut client, "own?namespace=shop", REFUSING, "a").await;
    run_once(&mut client, "foreign", REFUSING, "a").await;
    wait_for_total(&mut client, "namespace=shop", [0, 1, 0, 0]).await;
    wait_for_total(&mut client, "", [0, 1, 0, 0]).await;
    for (scope, has_excerpt) in [("read", false), ("write", true)] {
        let token = json!({"name": scope, "scope": scope, "namespace": "shop"});
        let token = call(&mut client, Method::POST, "/v1/tokens", token).await;
        let mut team = node.client().with_token(token["token"].as_str().expect("a token"));
        assert_eq!(tasks_of_runs(&mut team, "").await, ["own"]);
        let page = call(&mut team, Method::GET, "/v1/runs", json!(null)).await;
        assert_eq!(page["runs"][0].get("excerpt").is_some(), has_excerpt, "{page}");
        for path in ["/v1/runs?namespace=default", "/v1/stats?namespace=default"] {
            let reply = team.request(Method::GET, path, "").await.expect("it responds");
            assert_eq!(reply.status, StatusCode::FORBIDDEN, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_and_counts_outlast_a_recovery_and_a_restore_into_more_groups() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (backup, data) = (
        place.path("backup").display().to_string(),
        place.data().display().to_string(),
    );
    let node = place.node().set("groups", 2).start().await;
    fill(&mut node.client(), &sink).await;
    ends(&format!("backup create {backup} --api {}", node.address()), 0, "saved");
    node.kill();
    for (line, groups) in [
        (format!("recover --as-sole-voter --yes --data {data}"), 2),
        (format!("backup restore {backup} --groups 16 --data {data}"), 16),
    ] {
        ends(&line, 0, "");
        let node = place.node().set("groups", groups).start().await;
        let mut client = node.client();
        wait_for_total(&mut client, "", [1, 3, 0, 0]).await;
        assert_eq!(
            tasks_of_runs(&mut client, "").await,
            ["nightly", "nightly", "lost"],
            "{line}"
        );
        assert_eq!(tasks_of_runs(&mut client, "status=retrying").await, ["stuck"], "{line}");
        ends(&format!("cluster verify --api {}", node.address()), 0, "");
        node.kill();
        fs::remove_dir_all(place.data()).expect("there");
    }
}
