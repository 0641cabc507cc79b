//! The Rust SDK against a real node: its examples, and the responses that they do not decode.

#[path = "../../src/client/examples/errors.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod errors;
mod kills;
#[path = "../../src/client/examples/nightly_clearing.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod nightly_clearing;
#[path = "../../src/client/examples/order_timeout.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod order_timeout;
#[path = "../../src/client/examples/paging.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod paging;
#[path = "../../src/client/examples/price_change.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod price_change;
#[path = "../../src/client/examples/verify_signature.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod verify_signature;

use std::time::Duration;

use futures_util::TryStreamExt;
use serde_json::{Value, json};
use xcron_client::types::explain::ExplainQuery;
use xcron_client::types::fires::{FailedFilter, RedriveRequest};
use xcron_client::types::operations::{BulkAction, BulkRequest, OperationStatus};
use xcron_client::types::problem::Code;
use xcron_client::types::task::{Callback, NewTask, RetryPreset, Schedule, Verdict};
use xcron_client::types::tasks::{Filter, PauseRequest};
use xcron_client::{Client, Error};

use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

/// No task that uses it becomes due.
const URL: &str = "http://127.0.0.1:9/";

async fn start(place: &Place) -> (Node, Client) {
    let node = place.node().start().await;
    let client = Client::new(&node.address().to_string()).expect("an address");
    (node, client)
}

fn tomorrow(id: &str, url: &str) -> NewTask {
    NewTask::new(Schedule::after(Duration::from_hours(24)), Callback::new(url)).with_id(id)
}

#[tokio::test]
async fn the_nightly_clearing_runs_on_demand() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (_node, client) = start(&place).await;
    let outcome = nightly_clearing::run(&client, &sink.url("/ok")).await.expect("it runs");
    assert_eq!((outcome.verdict, sink.of("clearing").len()), (Verdict::Delivered, 1));
    let history = client.list_fires("clearing").await.expect("a page");
    assert_eq!(history.fires[0].outcome, outcome);
    let explanation = client.explain_task("clearing", &ExplainQuery::default()).await;
    let next = explanation.expect("explained").next[0].at.to_string();
    assert!(next.ends_with("T17:00:00.000Z"), "{next}");
}

#[tokio::test]
async fn the_price_change_has_the_corrected_body() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let task = price_change::run(&client, URL).await.expect("it runs");
    let body = json!({"sku": 4711, "price": 89}).into();
    assert_eq!((task.revision, &task.definition.callback.body), (2, &Some(body)));
    assert_eq!(task.next_due_at, "2100-01-01T00:00:00Z".parse().ok());
    let stale = client
        .replace_task(&task.id, &tomorrow("", URL).into())
        .if_match(1)
        .await;
    assert_eq!(stale.expect_err("outdated").code(), Some(&Code::Outdated));
}

#[tokio::test]
async fn a_payment_deletes_only_its_own_timeout() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    for order in [1, 1, 2] {
        order_timeout::on_order(&client, order, URL).await.expect("created");
    }
    for order in [1, 1, 3] {
        order_timeout::on_payment(&client, order).await.expect("deleted");
    }
    let tasks = client.list_tasks(&Filter::default()).items().map_ok(|task| task.id);
    assert_eq!(tasks.try_collect::<Vec<_>>().await.expect("listed"), ["order-2"]);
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
    let (_node, client) = start(&place).await;
    for (sign_with, reason) in [("shop", "http_204"), ("other", "http_401")] {
        let id = verify_signature::run(&client, sign_with).await.expect("it runs");
        let outcome = eventually("the outcome", async || client.get_task(&id).await.ok()?.outcomes.pop()).await;
        assert_eq!(outcome.reason, reason);
    }
}

/// The SDK repeats these writes after an unknown outcome.
#[tokio::test]
async fn a_repeated_write_has_the_same_result() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let task = NewTask {
        id: None,
        ..tomorrow("", URL)
    };
    let create = client.create_task(&task).idempotency_key("k");
    let created = create.clone().await.expect("created");
    assert_eq!(create.await.expect("repeated"), created);
    let delete = client.delete_task(&created.id);
    let deleted = delete.clone().await.expect("deleted");
    assert_eq!(delete.await.expect("repeated"), deleted);
}

#[tokio::test]
async fn a_dry_run_of_an_action_is_rejected_and_not_applied() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    client.create_task(&tomorrow("a", URL)).await.expect("created");
    let result = client.pause_task("a", &PauseRequest::default()).dry_run().await;
    assert!(matches!(result, Err(Error::Rejected { .. })), "{result:?}");
    assert_eq!(client.get_task("a").await.expect("found").paused, None);
}

#[tokio::test]
async fn a_bulk_action_is_previewed_confirmed_and_followed() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    client.create_task(&tomorrow("a", URL)).await.expect("created");
    let filter = Filter {
        id_prefix: Some("a".to_owned()),
        ..Filter::default()
    };
    let mut bulk = BulkRequest::new(filter, BulkAction::Pause);
    bulk.confirm = Some(client.bulk_preview(&bulk).await.expect("previewed").confirm);
    let id = client.bulk(&bulk).await.expect("started").id;
    let is_done = async || Some(client.get_operation(&id).await.ok()?).filter(|it| it.status == OperationStatus::Done);
    assert_eq!(eventually("the operation's end", is_done).await.done, 1);
    assert!(client.get_task("a").await.expect("found").paused.is_some());
}

#[tokio::test]
async fn a_failed_run_is_listed_and_redriven() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (_node, client) = start(&place).await;
    let task = NewTask {
        retry: Some(RetryPreset::None.into()),
        ..tomorrow("a", &sink.url("/fail"))
    };
    client.create_task(&task).await.expect("created");
    client.run_task("a").await.expect("started");
    let failed = async || client.list_failed(&FailedFilter::default()).await.ok()?.fires.pop();
    assert_eq!(eventually("the failed run", failed).await.task, "a");
    let redrive = RedriveRequest {
        since: "2020-01-01T00:00:00Z".parse().ok(),
        ..RedriveRequest::default()
    };
    assert_eq!(client.redrive(&redrive).await.expect("redriven").redriven, 1);
    sink.wait_for("a", 2).await;
}

#[tokio::test]
async fn an_export_is_a_stream_of_lines() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    client.create_task(&tomorrow("a", URL)).await.expect("created");
    let lines = client
        .export(false)
        .lines::<Value>()
        .map_ok(|line| line["task"]["id"].clone());
    assert_eq!(lines.try_collect::<Vec<_>>().await.expect("exported"), ["a"]);
}

#[tokio::test]
async fn a_ca_file_makes_a_private_certificate_trusted() {
    let (place, files) = (Place::new(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates"));
    let node = place.node().set_text("tls_cert_file", &format!("{files}/node.pem"));
    let node = node
        .set_text("tls_key_file", &format!("{files}/node.key"))
        .start()
        .await;
    let builder = Client::builder()
        .endpoint(&format!("https://{}", node.address()))
        .retries(0);
    let trusting = builder
        .clone()
        .ca_file(format!("{files}/ca.pem"))
        .build()
        .expect("valid");
    trusting.limits().await.expect("trusted");
    // Without any system certificates, the client cannot even be built.
    let untrusted = async { builder.build()?.limits().await }.await;
    assert!(
        matches!(untrusted, Err(Error::NotSent { .. } | Error::Invalid(_))),
        "{untrusted:?}"
    );
}
