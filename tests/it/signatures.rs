//! Which secrets sign a callback, before and after its receiver moves.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use xcron_client::TestNode;
use xcron_types::signature::SigningSecret;

use crate::harness::client::one_shot;
use crate::harness::command::ends;
use crate::harness::sink::{Arrival, Sink};
use crate::test_clock::{START_SECS, client_of, start};

/// A node, and the receivers `old`, `new` and `other`.
struct Setup {
    node: TestNode,
    old: Sink,
    new: Sink,
    other: Sink,
}

impl Setup {
    async fn start() -> Self {
        Self {
            node: start(),
            old: Sink::start().await,
            new: Sink::start().await,
            other: Sink::start().await,
        }
    }

    fn run(&self, line: &str) -> String {
        ends(&format!("{line} --api {}", self.node.url()), 0, "")
    }

    fn move_old_to_new(&self, path: &str) {
        self.run(&format!(
            "task move {} {} --yes",
            self.old.url("/ok"),
            self.new.url(path)
        ));
    }

    async fn advance(&self) {
        self.node.advance(Duration::from_hours(1)).await.expect("it advances");
    }

    /// The receivers whose secrets verify the request, and `shop` if the secret with that name does.
    fn signers(&self, request: &Arrival) -> Vec<&'static str> {
        let header = |name: &str| request.headers[name].to_str().expect("text");
        let subjects = [
            ("old", self.old.url("/any/path")),
            ("new", self.new.url("")),
            ("other", self.other.url("/")),
            ("shop", "shop".to_owned()),
        ];

        let mut signers = Vec::new();
        for (name, subject) in subjects {
            let secret = SigningSecret::parse(self.run(&format!("secret {subject}")).trim()).expect("a secret");
            let (id, timestamp) = (header("webhook-id"), header("webhook-timestamp"));
            if secret.verify(id, timestamp, &request.body, header("webhook-signature")) {
                signers.push(name);
            }
        }
        assert_eq!(header("webhook-signature").split(' ').count(), signers.len());
        signers
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_request_is_signed_for_its_own_target() {
    let setup = Setup::start().await;
    let url = setup.old.url("/ok/run");
    let result_url = setup.other.url("/ok/result");
    setup.run(&format!(
        "task create --id plain --after 30m --to {url} --on-result {result_url}"
    ));
    setup.run(&format!("task create --id batched --after 30m --to {url} --batch"));
    let mut client = client_of(&setup.node);
    client
        .create(one_shot("original", START_SECS + 60, &url, "{}"))
        .await
        .done();
    let test_call = json!({"callback": {"url": url}}).to_string();
    client
        .request(Method::POST, "/v1/callbacks:test", test_call)
        .await
        .expect("a response");
    setup.advance().await;

    assert_eq!(setup.old.count(), 4);
    for request in setup.old.arrivals() {
        assert_eq!(setup.signers(&request), ["old"]);
    }
    assert_eq!(setup.signers(&setup.other.arrivals()[0]), ["other"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_secret_signs_alone_and_cannot_be_that_of_a_target() {
    let setup = Setup::start().await;
    let create = format!(
        "task create --id named --after 30m --to {} --sign-with",
        setup.old.url("/ok/run")
    );
    let with_origin = format!("{create} {} --api {}", setup.other.url(""), setup.node.url());
    ends(&with_origin, 2, "sign_with");

    setup.run(&format!("{create} shop"));
    setup.move_old_to_new("/ok");
    setup.advance().await;
    assert_eq!(setup.signers(&setup.new.of("named")[0]), ["shop"]);
}
