//! Runs the examples of the Rust SDK that the parent module has: today's, or those of a release.

use serde_json::json;
use xcron_client::Client;
use xcron_client::types::problem::Code;
use xcron_client::types::task::Verdict;

use super::{errors, nightly_clearing, paging, price_change, verify_signature};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::sdk::{URL, start, tomorrow};

#[tokio::test]
async fn the_nightly_clearing_runs_on_demand() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (_node, client) = start(&place).await;
    let outcome = nightly_clearing::run(&client, &sink.url("/ok")).await.expect("it runs");
    assert_eq!((outcome.verdict, sink.of("clearing").len()), (Verdict::Delivered, 1));
    let history = client.list_fires("clearing").await.expect("a page");
    assert_eq!(history.fires[0].outcome, outcome);
    let explanation = client.tasks().explain("clearing").await;
    let next = explanation.expect("explained").next[0].at.to_string();
    assert!(next.ends_with("T17:00:00.000Z"), "{next}");
}

#[tokio::test]
async fn the_price_change_has_the_corrected_body() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let task = price_change::run(&client, URL).await.expect("it runs");
    let body = json!(task.definition.callback.body);
    assert_eq!((task.revision, &body["price"], body.get("sale")), (2, &json!(89), None));
    assert_eq!(task.next_due_at, "2100-01-01T00:00:00Z".parse().ok());
    let stale = client
        .tasks().put(&task.id, &tomorrow(&task.id, URL))
        .if_match(1)
        .await;
    assert_eq!(stale.expect_err("outdated").code(), Some(&Code::Outdated));
}

#[tokio::test]
async fn paging_returns_every_task_once() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let mut ids = paging::run(&client, URL).await.expect("it runs");
    ids.sort();
    assert_eq!(
        ids,
        (0..120)
            .map(|number| format!("invoice-{number:03}"))
            .collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn errors_are_told_apart() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    assert!(
        errors::run(&client, "0 25 * * *")
            .await
            .starts_with("rejected as bad_schedule")
    );
    assert_eq!(errors::run(&client, "0 6 * * *").await, "created report");
    assert_eq!(errors::run(&client, "0 7 * * *").await, "another task has this id");

    // Bound but not listening, so that no other test can take the port.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let client = Client::builder().endpoint(&closed.local_addr().expect("bound").to_string());
    let message = errors::run(&client.retries(0).build().expect("valid"), "0 6 * * *").await;
    assert!(message.starts_with("no node is reachable"), "{message}");
}

#[tokio::test]
async fn the_receiver_accepts_only_its_own_secret() {
    let place = Place::new();
    let (_node, client) = crate::sdk::start_as_operator(&place).await;
    for (sign_with, reason) in [("shop", "http_204"), ("other", "http_401")] {
        let id = verify_signature::run(&client, sign_with).await.expect("it runs");
        let outcome = eventually("the outcome", async || client.tasks().get(&id).await.ok()?.outcomes.pop()).await;
        assert_eq!(outcome.reason, reason);
    }
}
