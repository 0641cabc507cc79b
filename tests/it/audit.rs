//! The audit log outlives a restart, and is one list for all nodes.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::failures::{Setup, daily};
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;

async fn put(client: &mut Client, id: &str) {
    let task = json!({"schedule": daily(), "callback": {"url": "http://127.0.0.1:9/"}});
    let path = format!("/v1/tasks/{id}");
    let reply = client.request(Method::PUT, &path, task.to_string()).await;
    assert_eq!(reply.expect("it responds").status, StatusCode::CREATED);
}

async fn page(client: &mut Client, query: &str) -> Value {
    let path = format!("/v1/audit?{query}");
    let reply = client.request(Method::GET, &path, "").await.expect("it responds");
    serde_json::from_slice(&reply.body).expect("JSON")
}

/// The tasks of the changes, read one on a page, in alphabetical order. `None` if a node is missing.
async fn changed_tasks(client: &mut Client) -> Option<Vec<String>> {
    let (mut tasks, mut token) = (Vec::new(), String::new());
    loop {
        let log = page(
            client,
            &format!("kind=change&search=/v1/tasks&page_size=1&page_token={token}"),
        )
        .await;
        if !log["missing_nodes"].is_null() {
            return None;
        }
        tasks.extend(log["entries"][0]["task"].as_str().map(str::to_owned));

        let Some(next) = log["next_page_token"].as_str() else {
            tasks.sort();
            return Some(tasks);
        };
        next.clone_into(&mut token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_listed_once_after_each_restart() {
    let place = Place::new();
    let ids = ["a", "b"];
    for (index, id) in ids.into_iter().enumerate() {
        let node = place.node().set("groups", 1).start().await;
        put(&mut node.client(), id).await;

        let listed = eventually("the files are read", async || changed_tasks(&mut node.client()).await).await;
        assert_eq!(listed, ids[..=index]);
        node.terminate().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_the_changes_of_all_and_names_a_missing_one() {
    let mut cluster = Cluster::start(3).await;
    for (index, id) in ["a", "b", "c"].into_iter().enumerate() {
        put(&mut cluster.client(index), id).await;
    }
    let listed = eventually("all respond", async || changed_tasks(&mut cluster.client(1)).await).await;
    assert_eq!(listed, ["a", "b", "c"]);

    // A follower may get an edit before it has applied the create.
    for round in 0..6 {
        let id = format!("new-{round}");
        put(&mut cluster.client(round % 3), &id).await;
        let mut other = cluster.client((round + 1) % 3);
        let paused = other.request(Method::POST, &format!("/v1/tasks/{id}/pause"), "").await;
        assert_eq!(paused.expect("it responds").status, StatusCode::OK);

        let log = page(&mut other, &format!("task={id}&search=pause")).await;
        assert_eq!(log["entries"][0]["action"], "pause", "{log}");
    }
    for round in 0..6 {
        let id = format!("brief-{round}");
        put(&mut cluster.client(round % 3), &id).await;
        let mut other = cluster.client((round + 1) % 3);
        let deleted = other.request(Method::DELETE, &format!("/v1/tasks/{id}"), "").await;
        assert_eq!(deleted.expect("it responds").status, StatusCode::OK);

        let log = page(&mut other, &format!("task={id}&search=delete")).await;
        assert_eq!(log["entries"][0]["action"], "delete", "{log}");
    }

    cluster.kill(2);
    let command = format!("audit --search /v1/tasks/a --api http://{}", cluster.apis()[0]);
    let (code, output, errors) = xcron(&command, &[]);
    assert!(output.contains("anybody"), "{output}");
    assert!(
        code != 0 && errors.contains("are missing: it does not respond"),
        "{errors}"
    );

    let mut browser = cluster.client(0).with_header("accept", "text/html");
    let shown = browser.request(Method::GET, "/audit", "").await.expect("it responds");
    assert!(shown.text().contains("are missing: it does not respond"));
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_and_the_dashboard_show_changes_without_reads() {
    let setup = Setup::new().await;
    setup.task("clearing", daily(), "/ok/").await;
    setup.get("/v1/tokens").await;

    assert!(!setup.types("audit", 0, "clearing").contains("/v1/tokens"));
    setup.types("audit --kind read", 0, "/v1/tokens");

    let shown = setup.get("/audit").await;
    assert!(shown.contains("PUT /v1/tasks/clearing") && !shown.contains("GET /v1/tokens"));
    assert!(setup.get("/audit?kind=all&search=get").await.contains("GET /v1/tokens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_that_changes_nothing_is_no_change() {
    let setup = Setup::new().await;
    for path in ["/ok/", "/ok/", "/ok/other", "/ok/other"] {
        setup.task("clearing", daily(), path).await;
    }

    let requests = setup.types("audit --task clearing -o id", 0, "");
    assert_eq!(requests.lines().count(), 2, "{requests}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_node_is_an_error_and_no_empty_list() {
    let setup = Setup::new().await;
    let command = format!("audit --node nowhere --api {}", setup.node.url());
    ends(&command, 2, "no node has the name or id");
}
