//! The Rust SDK against a real node: its examples, and the responses that they do not decode.

mod shared_creates;
mod shop;

mod recovery {
    mod kills;
}

/// A module with the examples in this folder, and their tests.
macro_rules! examples {
    ($module:ident, $folder:literal, $tests:literal) => {
        #[path = $folder]
        #[expect(dead_code, reason = "their mains are for people")]
        mod $module {
            mod errors;
            mod nightly_clearing;
            pub mod order_timeout;
            mod paging;
            pub mod price_change;
            #[path = $tests]
            #[allow(clippy::duplicate_mod, reason = "the same tests for each release")]
            mod tests;
            mod verify_signature;
        }
    };
}

examples!(
    examples,
    "../../src/client/examples",
    "../../../tests/it/sdk/examples.rs"
);
// The examples of the previous release.
examples!(releases, "../releases/6b0957a/examples", "../../../it/sdk/examples.rs");

use std::time::Duration;

use futures_util::TryStreamExt;
use serde_json::Value;
use xcron_client::types::fires::{FailedFilter, RedriveRequest};
use xcron_client::types::operations::{BulkAction, BulkRequest, OperationStatus};
use xcron_client::types::tasks::Filter;
use xcron_client::types::v1::{Callback, PauseRequest, RetryPreset, Schedule, TaskSpec};
use xcron_client::{Client, Error};

use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

/// No task that uses it becomes due.
const URL: &str = "http://127.0.0.1:9/";

/// The client has a team's token with the scope `write`.
async fn start(place: &Place) -> (Node, Client) {
    let (node, _) = start_as_operator(place).await;
    let api = node.address().to_string();
    (
        node,
        Client::builder()
            .endpoint(&api)
            .token(crate::harness::command::TeamTokens::new(&api).write)
            .build()
            .expect("an address"),
    )
}

async fn start_as_operator(place: &Place) -> (Node, Client) {
    let node = place.node().start().await;
    let client = Client::new(&node.address().to_string()).expect("an address");
    (node, client)
}

fn tomorrow(id: &str, url: &str) -> TaskSpec {
    TaskSpec::new(Schedule::after(Duration::from_hours(24)), Callback::new(url)).with_id(id)
}

/// The SDK repeats these writes after an unknown outcome.
#[tokio::test]
async fn a_repeated_write_has_the_same_result() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let mut task = tomorrow("", URL);
    task.id = None;
    let create = client.tasks().create(&task).idempotency_key("k");
    let created = create.clone().await.expect("created");
    assert_eq!(create.await.expect("repeated"), created);
    let delete = client.tasks().delete(&created.id);
    let deleted = delete.clone().await.expect("deleted");
    assert_eq!(delete.await.expect("repeated"), deleted);
}

#[tokio::test]
async fn an_idempotency_key_may_have_text_beyond_ascii() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    let mut task = tomorrow("", URL);
    task.id = None;
    let create = client.tasks().create(&task).idempotency_key("订单-4711");
    let created = create.clone().await.expect("created");
    assert_eq!(create.await.expect("repeated"), created);
}

#[tokio::test]
async fn a_dry_run_of_an_action_is_rejected_and_not_applied() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    client.tasks().create(&tomorrow("a", URL)).await.expect("created");
    let result = client.tasks().pause("a", &PauseRequest::default()).dry_run().await;
    assert!(matches!(result, Err(Error::Rejected { .. })), "{result:?}");
    assert_eq!(client.tasks().get("a").await.expect("found").paused, None);
}

#[tokio::test]
async fn a_bulk_action_is_previewed_confirmed_and_followed() {
    let place = Place::new();
    let (_node, client) = start(&place).await;
    client.tasks().create(&tomorrow("a", URL)).await.expect("created");
    let filter = Filter {
        id_prefix: Some("a".to_owned()),
        ..Filter::default()
    };
    let mut bulk = BulkRequest::new(filter, BulkAction::Pause);
    bulk.confirm = Some(client.bulk_preview(&bulk).await.expect("previewed").confirm);
    let id = client.bulk(&bulk).await.expect("started").id;
    let is_done = async || Some(client.get_operation(&id).await.ok()?).filter(|it| it.status == OperationStatus::Done);
    assert_eq!(eventually("the operation's end", is_done).await.done, 1);
    assert!(client.tasks().get("a").await.expect("found").paused.is_some());
}

#[tokio::test]
async fn a_failed_run_is_listed_and_redriven() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (_node, client) = start(&place).await;
    let task = tomorrow("a", &sink.url("/fail")).with_retry(RetryPreset::None);
    client.tasks().create(&task).await.expect("created");
    client.tasks().run("a").await.expect("started");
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
    let (_node, client) = start_as_operator(&place).await;
    client.tasks().create(&tomorrow("a", URL)).await.expect("created");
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
