//! Channels and alert rules as resources of real nodes, through the API and the command line.

use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use services::Services;
use xcron_types::signature::SigningSecret;

mod pagers;
mod services;

/// The status and the problem code of a response.
async fn ask(client: &mut Client, method: Method, path: &str, body: &Value) -> (u16, String) {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let reply = client.request(method, path, body).await.expect("it responds");
    let json: Value = serde_json::from_slice(&reply.body).expect("JSON");
    (
        reply.status.as_u16(),
        json["code"].as_str().unwrap_or_default().to_owned(),
    )
}

async fn get(client: &mut Client, path: &str) -> String {
    client.request(Method::GET, path, "").await.expect("it responds").text()
}

/// Runs a command against the node, and checks its exit code and a part of what it prints.
#[track_caller]
fn on(node: &Node, line: &str, code: i32, part: &str) -> String {
    ends(&format!("{line} --api http://{}", node.address()), code, part)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_sets_tests_and_deletes_channels_and_rules() {
    let Some(services) = Services::chats() else { return };
    let place = Place::new();
    let node = place.node().start().await;
    let (robot, file) = (services.chat("dingtalk"), place.path("url"));
    let [url, secret] = ["url", "secret"].map(|field| robot[field].as_str().expect("text"));
    std::fs::write(&file, format!("\u{feff}{url}\r\n")).expect("writable");
    let set = format!("channel set robot --kind dingtalk --api http://{}", node.address());
    ends(&format!("{set} --url-file {}", file.display()), 0, "***");
    on(&node, "channel test robot", 1, "invalid timestamp");
    ends(
        &format!("{set} --secret-env ROBOT"),
        2,
        "the variable ROBOT: it is not set",
    );
    assert_eq!(xcron(&format!("{set} --secret-env ROBOT"), &[("ROBOT", secret)]).0, 0);
    on(
        &node,
        "channel test robot",
        0,
        r#"sent to robot: HTTP 200: {"errcode": 0"#,
    );
    assert!(
        services.received().await[0]["text"]
            .to_string()
            .contains("xcron: test message")
    );

    on(
        &node,
        "alert set billing --channel robto",
        2,
        "no channel named \"robto\"",
    );
    on(
        &node,
        "alert set billing --channel robot --label team=billing --failed-after 3 --late 1m",
        0,
        "billing",
    );
    on(&node, "alert list", 0, "failed 3 times, 1m late");
    on(&node, "channel list", 0, "billing");
    on(&node, "channel delete robot", 4, "used by the alert rule \"billing\"");
    on(&node, "alert delete billing", 0, "deleted billing");
    on(&node, "alert show billing", 3, "no alert rule named");
    on(&node, "channel delete robot", 0, "deleted robot");
    on(&node, "channel show robot", 3, "no channel named");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_shows_that_it_fails_until_it_is_corrected_and_gets_the_alert() {
    let Some(services) = Services::chats() else { return };
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place
        .node()
        .set_text("public_url", "https://a.test,https://b.test")
        .start()
        .await;
    let (mut client, path, right) = (node.client(), "/v1/channels/chat", services.chat("wecom"));
    let wrong = right.to_string().replace("hush-the-key", "hush-a-wrong-one");
    call(&mut client, Method::PUT, path, wrong.parse().expect("JSON")).await;
    // An incident can be reported before its event has arrived, which would make the number of waiting events vary.
    on(&node, "alert set all --channel chat --incidents=false", 0, "all");
    let task =
        json!({"id": "t", "schedule": {"after": "0s"}, "retry": "none", "callback": {"url": sink.url("/fail/x")}});
    call(&mut client, Method::POST, "/v1/tasks", task).await;
    let shown_once = async |field: &str| {
        let shown = async || get(&mut node.client(), path).await.parse::<Value>().ok();
        eventually(field, async || {
            shown().await.filter(|channel| !channel[field].is_null())
        })
        .await
    };
    let failing = shown_once("failing").await;
    assert!(
        failing["waiting"] == 1 && failing["failing"]["error"].to_string().contains("93000"),
        "{failing}"
    );
    assert!(!(failing.to_string() + &node.stderr()).contains("hush"));
    call(&mut client, Method::PUT, path, right).await;
    let working = shown_once("last_sent_at").await;
    assert!(working["waiting"] == 0 && working["failing"].is_null(), "{working}");
    let text = services.received().await[0]["text"].to_string();
    let link = format!("https://a.test/tasks/t/runs/{}?namespace=default", sink.of("t")[0].fire);
    assert!(
        text.contains("xcron: t failed") && text.contains("http_500") && text.contains(&link),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_is_signed_and_each_test_has_its_own_id() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    on(
        &node,
        &format!(
            "channel set hook --kind webhook --sign-with ops --url {}",
            sink.url("/ok/x")
        ),
        0,
        "hook",
    );
    on(&node, "channel test hook", 0, "HTTP 200");
    on(&node, "channel test hook", 0, "HTTP 200");
    let secrets: Value = get(&mut node.client(), "/v1/secrets/ops").await.parse().expect("JSON");
    let secret = secrets["secrets"][0]
        .as_str()
        .and_then(SigningSecret::parse)
        .expect("a secret");
    let arrivals = sink.arrivals();
    assert_ne!(arrivals[0].fire, arrivals[1].fire);
    for arrival in arrivals {
        let header = |name| arrival.headers[name].to_str().expect("text");
        assert!(secret.verify(
            &arrival.fire,
            header("webhook-timestamp"),
            &arrival.body,
            header("webhook-signature")
        ));
        assert_eq!(
            serde_json::from_slice::<Value>(&arrival.body).expect("JSON")["id"],
            arrival.fire
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_only_in_an_export_which_an_import_restores() {
    let Some(services) = Services::chats() else { return };
    let (place, other) = (Place::new(), Place::new());
    let (keys, export) = (place.path("keys"), place.path("export"));
    std::fs::write(&keys, "the first key of the headers").expect("writable");
    let node = place
        .node()
        .set_text("header_key_file", keys.to_str().expect("text"))
        .start()
        .await;
    let (mut client, path) = (node.client(), "/v1/channels/bot?namespace=a");
    let mut seen = call(&mut client, Method::PUT, path, services.chat("feishu"))
        .await
        .to_string();
    call(
        &mut client,
        Method::PUT,
        path,
        json!({"kind": "feishu", "url": "***", "secret": "***"}),
    )
    .await;
    call(
        &mut client,
        Method::PUT,
        "/v1/alerts/all?namespace=a",
        json!({"channels": ["bot"]}),
    )
    .await;
    on(&node, "channel test bot --namespace a", 0, "success");
    for path in [path, "/v1/channels?namespace=a", "/v1/audit"] {
        seen += &get(&mut client, path).await;
    }
    assert!(seen.contains("putChannel") && !(seen + &node.stderr()).contains("hush"));
    assert_eq!(on(&node, "export --tasks-only", 0, ""), "");
    assert_eq!(on(&node, "export --all --namespace b", 0, ""), "");
    let lines = on(&node, "export --namespace a", 0, "hush-the-secret");
    node.terminate().await;
    let is_stored = |text| {
        Command::new("grep")
            .args(["-rqF", text])
            .arg(place.data())
            .status()
            .expect("grep")
            .success()
    };
    assert!(is_stored("a/bot") && !is_stored("hush"));
    let offline = format!("export --all --data {}", place.data().display());
    ends(&offline, 1, "--header-key-file");
    assert_eq!(
        ends(&format!("{offline} --header-key-file {}", keys.display()), 0, ""),
        lines
    );

    let keyless = place.node().start().await;
    on(&keyless, "channel test bot --namespace a", 1, "header_key_file");

    std::fs::write(&export, &lines).expect("writable");
    let (node, import) = (other.node().start().await, format!("import {}", export.display()));
    for _ in 0..2 {
        on(&node, &import, 0, "alert rules imported or already present: 2 of 2");
    }
    assert_eq!(on(&node, "export --all", 0, ""), lines);
    on(&node, "alert set all --namespace a --channel bot --skipped", 0, "all");
    on(
        &node,
        &import,
        1,
        "alert rule \"all\" of a: it has a different definition",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_needs_the_scope_operate_and_reaches_only_its_namespace() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let hook = json!({"kind": "webhook", "url": sink.url("/ok/x")});
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/channels/theirs?namespace=b",
        hook.clone(),
    )
    .await;
    let with_scope = async |scope: &str| {
        let token = json!({"name": scope, "scope": scope, "namespace": "a"});
        let made = call(&mut node.client(), Method::POST, "/v1/tokens", token).await;
        node.client().with_token(made["token"].as_str().expect("text"))
    };
    let mut clients = [with_scope("write").await, with_scope("operate").await];
    let (none, rule) = (Value::Null, json!({"channels": ["theirs"]}));
    for (client, method, path, body, wanted) in [
        (0, Method::PUT, "/v1/channels/own", &hook, (403, "not_allowed")),
        (1, Method::PUT, "/v1/channels/own", &hook, (200, "")),
        (0, Method::POST, "/v1/channels/own/test", &none, (403, "not_allowed")),
        (0, Method::GET, "/v1/channels/own", &none, (200, "")),
        (1, Method::GET, "/v1/channels/theirs", &none, (404, "channel_not_found")),
        (
            1,
            Method::DELETE,
            "/v1/channels/theirs?namespace=b",
            &none,
            (403, "not_allowed"),
        ),
        (1, Method::PUT, "/v1/alerts/own", &rule, (422, "unknown_channel")),
    ] {
        let (status, code) = ask(&mut clients[client], method, path, body).await;
        assert_eq!((status, code.as_str()), wanted, "{path}");
    }
    assert_eq!(sink.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_one_node_is_seen_by_the_next_request_to_another() {
    let (cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    cluster.at_rest().await;
    let hook = json!({"kind": "webhook", "url": sink.url("/ok/x")});
    for number in 0..3 {
        let [mut first, mut second, mut third] = [0, 1, 2].map(|next| cluster.client((number + next) % 3));
        let (path, rule) = (
            format!("/v1/channels/c{number}"),
            json!({"channels": [format!("c{number}")]}),
        );
        call(&mut first, Method::PUT, &path, hook.clone()).await;
        call(&mut second, Method::PUT, "/v1/alerts/r", rule).await;
        let refused = ask(&mut third, Method::DELETE, &path, &Value::Null).await;
        assert_eq!(refused, (409, "channel_in_use".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_tests_four_channels_at_a_time_and_any_number_in_a_row() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    for (namespace, path) in [("a", "/hang"), ("b", "/ok")] {
        let hook = json!({"kind": "webhook", "url": sink.url(path)});
        call(
            &mut node.client(),
            Method::PUT,
            &format!("/v1/channels/c?namespace={namespace}"),
            hook,
        )
        .await;
    }
    let test = async |namespace: &str| {
        let path = format!("/v1/channels/c/test?namespace={namespace}");
        ask(&mut node.client(), Method::POST, &path, &Value::Null).await.0
    };
    let further = async {
        sink.wait_for_count(4).await;
        assert_eq!((test("a").await, sink.count()), (429, 4));
        for _ in 0..5 {
            assert_eq!(test("b").await, 200);
        }
        sink.release();
    };
    tokio::join!(futures_util::future::join_all((0..4).map(|_| test("a"))), further);
}
