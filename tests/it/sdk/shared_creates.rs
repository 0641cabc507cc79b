//! Concurrent creates of the Rust SDK, which share batch requests.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use serde_json::json;
use xcron_client::{Client, Error};
use xcron_types::v1::TaskSpec;

use crate::harness::eventually;
use crate::harness::node::{Node, Place};

fn order(number: usize, url: &str) -> TaskSpec {
    let task =
        json!({"id": format!("order-{number}"), "schedule": {"at": "2100-01-01T00:00:00Z"}, "callback": {"url": url}});
    serde_json::from_str(&task.to_string()).expect("a task")
}

fn client_of(node: &Node) -> Client {
    let builder = Client::builder().endpoint(&node.address().to_string());
    builder.retries(100).build().expect("valid")
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_share_requests_and_each_gets_its_own_result() {
    let place = Place::new();
    let node = place.node().start().await;
    let client = client_of(&node);
    let url = |number| {
        if number == 50 {
            "ftp://127.0.0.1:9/"
        } else {
            "http://127.0.0.1:9/"
        }
    };

    let creates = (0..100).map(|number| client.tasks().create(&order(number, url(number))).into_future());
    for (number, result) in join_all(creates).await.into_iter().enumerate() {
        match result {
            Ok(created) => assert!(number != 50 && created.id == format!("order-{number}")),
            Err(error) => assert!(number == 50 && matches!(error, Error::Rejected { .. }), "{error}"),
        }
    }
    let metrics = node.client().request(hyper::Method::GET, "/metrics", "").await;
    assert!(metrics.expect("it answers").text().contains(r#"call="batch""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_creates_lose_and_repeat_nothing_when_their_node_is_killed() {
    const ORDERS: usize = 2_000;
    let place = Place::new();
    let node = place.node().start().await;
    let client = client_of(&node);
    let next = AtomicUsize::new(0);

    let caller = async || {
        while let number @ ..ORDERS = next.fetch_add(1, Ordering::SeqCst) {
            let created = client.tasks().create(&order(number, "http://127.0.0.1:9/")).await;
            assert_eq!(created.expect("the node returns").revision, 1);
        }
    };
    let restart = async {
        eventually("creates are under way", async || {
            (next.load(Ordering::SeqCst) > 200).then_some(())
        })
        .await;
        let address = node.address();
        node.kill();
        place.node().listen(address).start().await
    };
    let (_, _node) = tokio::join!(join_all((0..64).map(|_| caller())), restart);

    let tasks = futures_util::StreamExt::count(client.tasks().list().page_size(1_000).items());
    assert_eq!(tasks.await, ORDERS);
}
