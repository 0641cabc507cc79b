//! `GET /v1/tasks` on three nodes: every task is on exactly one page, through each node and in both orders.

use hyper::{Method, StatusCode};
use serde_json::Value;

use crate::harness::client::{CallResult, Client, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::wall_secs;

const TASKS: u64 = 40;

/// The ids on all pages of a list.
async fn walk(client: &mut Client, query: &str) -> Vec<String> {
    let (mut ids, mut token) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/tasks?page_size=7{query}&page_token={token}");
        let reply = client.request(Method::GET, &path, "").await.expect("the node answers");
        let page: Value = serde_json::from_slice(&reply.body).expect("JSON");
        assert_eq!((reply.status, page.get("incomplete")), (StatusCode::OK, None), "{page}");
        let tasks = page["tasks"].as_array().expect("a list");
        assert!(tasks.len() <= 7, "{page}");
        ids.extend(tasks.iter().map(|task| task["id"].as_str().expect("an id").to_owned()));
        let Some(next) = page["next_page_token"].as_str() else {
            return ids;
        };
        next.clone_into(&mut token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_all_tasks() {
    let cluster = Cluster::start(3).await;
    let first = wall_secs() + 1_000;
    for number in 0..TASKS {
        // The due times are in the opposite order of the ids.
        let task = one_shot(
            &format!("t{number:02}"),
            first + TASKS - number,
            "http://127.0.0.1:9/",
            "{}",
        );
        cluster.client(0).create(task).await.done();
    }
    cluster.client(1).delete("t07").await.done();
    assert!(matches!(
        cluster.client(1).act("t08", "pause", "").await,
        CallResult::Done(_)
    ));
    let all: Vec<String> = (0..TASKS)
        .filter(|number| *number != 7)
        .map(|number| format!("t{number:02}"))
        .collect();
    let by_due: Vec<String> = all.iter().rev().filter(|id| *id != "t08").cloned().collect();
    for index in 0..3 {
        let mut client = cluster.client(index);
        let mut stored = walk(&mut client, "").await;
        stored.sort_unstable();
        assert_eq!(stored, all, "node {index}");
        assert_eq!(
            walk(&mut client, "&order=due").await,
            by_due,
            "node {index}: a paused task has no next due"
        );
        assert_eq!(walk(&mut client, "&status=paused").await, ["t08"], "node {index}");
    }
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_namespaces_can_have_the_same_id() {
    let cluster = Cluster::start(3).await;
    let body = r#"{"id":"clearing","schedule":{"every":"1h"},"callback":{"url":"http://127.0.0.1:9/"}}"#;
    for (node, namespace) in [(0, "billing"), (1, "shop")] {
        let path = format!("/v1/tasks?namespace={namespace}");
        let created = cluster.client(node).request(Method::POST, &path, body).await;
        assert_eq!(created.expect("an answer").status, StatusCode::CREATED);
    }
    let mut client = cluster.client(2);
    for namespace in ["billing", "shop"] {
        assert_eq!(
            walk(&mut client, &format!("&namespace={namespace}")).await,
            ["clearing"]
        );
    }
    assert_eq!(walk(&mut client, "").await, [""; 0], "the namespace `default` has none");
    let deleted = client
        .request(Method::DELETE, "/v1/tasks/clearing?namespace=shop", "")
        .await;
    assert_eq!(deleted.expect("an answer").status, StatusCode::OK);
    assert_eq!(walk(&mut client, "&namespace=shop").await, [""; 0]);
    assert_eq!(walk(&mut client, "&namespace=billing").await, ["clearing"]);
    cluster.terminate().await;
}
