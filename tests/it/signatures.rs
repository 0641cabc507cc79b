//! Which secrets sign a callback, before and after its receiver moves.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use xcron_client::TestNode;
use xcron_types::signature::SigningSecret;

use crate::harness::client::one_shot;
use crate::harness::command::ends;
use crate::harness::node::Place;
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

    fn create(&self, id: &str, url: &str) {
        self.run(&format!("task create --id {id} --after 30m --to {url}"));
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

#[tokio::test(flavor = "multi_thread")]
async fn after_a_move_the_old_secret_verifies_moved_and_new_tasks_and_no_others() {
    let setup = Setup::start().await;
    setup.create("moved", &setup.old.url("/ok/run"));
    setup.move_old_to_new("/ok/v2");
    setup.create("later", &setup.new.url("/ok/v2/run"));
    setup.create("unrelated", &setup.other.url("/ok/run"));
    setup.create("left", &setup.old.url("/ok/run"));
    setup.advance().await;

    assert_eq!(setup.signers(&setup.new.of("moved")[0]), ["old", "new"]);
    assert_eq!(setup.signers(&setup.new.of("later")[0]), ["old", "new"]);
    assert_eq!(setup.signers(&setup.other.of("unrelated")[0]), ["other"]);
    assert_eq!(setup.signers(&setup.old.of("left")[0]), ["old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_finds_no_task_still_covers_the_new_target_in_its_namespace_only() {
    let setup = Setup::start().await;
    setup.create("early", &setup.new.url("/ok/run"));
    setup.move_old_to_new("/ok");
    setup.run(&format!(
        "task move {} {} --yes --namespace team",
        setup.other.url(""),
        setup.new.url("")
    ));
    setup.advance().await;
    assert_eq!(setup.signers(&setup.new.of("early")[0]), ["old", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_keeps_the_old_signature_only_if_it_keeps_the_path() {
    let setup = Setup::start().await;
    for (id, path) in [("moved", "/ok/run"), ("redirected", "/ok/debug")] {
        setup.create(id, &setup.old.url("/ok/run"));
        setup.run(&format!("task update {id} --to {}", setup.new.url(path)));
        setup.run(&format!("task update {id} --name renamed"));
    }
    setup.advance().await;

    assert_eq!(setup.signers(&setup.new.of("moved")[0]), ["old", "new"]);
    assert_eq!(setup.signers(&setup.new.of("redirected")[0]), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_apply_has_moved_keeps_the_old_signature_and_is_not_changed_again() {
    let (setup, place) = (Setup::start().await, Place::new());
    let file = place.path("xcron.yaml");
    let tasks = "tasks: [{id: a, schedule: {every: 40m}, callback: {url: '${SHOP}/ok/run'}}]";
    std::fs::write(&file, tasks).expect("room");
    for shop in [&setup.old, &setup.new, &setup.new] {
        setup
            .node
            .apply(&file, &[("SHOP", &shop.url(""))])
            .expect("it is valid");
    }
    setup.advance().await;

    assert_eq!(
        setup.node.client().tasks().get("a").await.expect("it exists").revision,
        2
    );
    assert_eq!(setup.signers(&setup.new.of("a")[0]), ["old", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_the_signatures_of_former_origins() {
    let (mut setup, place) = (Setup::start().await, Place::new());
    setup.move_old_to_new("/ok");
    setup.create("left", &setup.old.url("/ok/run"));
    for id in ["edited", "paused"] {
        setup.run(&format!(
            "task create --id {id} --every 40m --to {}",
            setup.other.url("/ok/run")
        ));
        setup.run(&format!("task update {id} --to {}", setup.new.url("/ok/run")));
    }
    setup.run("task pause paused");
    let file = place.path("tasks.ndjson");
    std::fs::write(&file, setup.run("export --all")).expect("room");

    setup.node = start();
    for _ in 0..2 {
        setup.run(&format!("import {}", file.display()));
    }
    setup.run("task resume paused");
    setup.advance().await;

    for id in ["edited", "paused"] {
        assert_eq!(setup.signers(&setup.new.of(id)[0]), ["old", "new", "other"]);
    }
    assert_eq!(setup.signers(&setup.old.of("left")[0]), ["old"]);
}
