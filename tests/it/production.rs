//! A node among others: a supervisor, names, a sign-on proxy, and what it foresees.

use hyper::Method;
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::Place;

async fn shows(client: &mut Client, path: &str, part: &str) -> String {
    eventually(part, async || {
        Some(client.request(Method::GET, path, "").await.ok()?.text()).filter(|text| text.contains(part))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_idles_when_it_is_started_again() {
    let mut cluster = Cluster::start(2).await;
    cluster.drain(1, 0).await;
    let node = cluster.launch_again(1).argument("--idle-when-drained").spawn();
    shows(&mut cluster.client(1), "/readyz", "was drained").await;
    assert!(node.terminate().await.status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advertised_name_is_looked_up() {
    let (place, mapped) = (Place::new(), free_address());
    let launch = place.node().set_text("peer_listen", &free_address().to_string());
    let node = launch
        .set_text("peer_advertise", &format!("localhost:{}", mapped.port()))
        .start()
        .await;
    shows(&mut node.client(), "/v1/cluster", &mapped.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_name_is_a_problem_until_its_task_is_gone() {
    let place = Place::new();
    let node = place
        .node()
        .set_text("fire.deny_targets", "127.0.0.0/8,::1/128")
        .start()
        .await;
    let (mut client, task) = (
        node.client(),
        json!({"schedule": {"after": "9h"}, "callback": {"url": "http://localhost:9/"}}),
    );
    call(&mut client, Method::PUT, "/v1/tasks/t", task).await;
    shows(&mut client, "/v1/tasks/t/explain", "block localhost").await;
    shows(&mut client, "/metrics", "\nxcron_targets_blocked 1").await;
    ends(&format!("check --api {}", node.address()), 1, "block localhost");
    client.delete("t").await.done();
    shows(&mut client, "/metrics", "\nxcron_targets_blocked 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_listed_token_names_a_person_and_it_gains_no_right() {
    let place = Place::new();
    let node = place.node().set_text("sign_on_tokens", "proxy").start().await;
    for name in ["other", "proxy"] {
        let token = ends(
            &format!("token create {name} --scope read --api {}", node.address()),
            0,
            "xcron_",
        );
        let mut client = node
            .client()
            .with_token(token.trim())
            .with_header("xcron-person", "operator");
        assert_eq!(
            client
                .request(Method::POST, "/v1/cluster/freeze", "")
                .await
                .expect("it responds")
                .status,
            403
        );
    }
    assert!(
        shows(&mut node.client(), "/v1/audit", "proxy (operator)")
            .await
            .contains(r#""who":"other""#)
    );
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_sampled_forecast_has_every_recurring_task() {
        let place = Place::new();
        let node = place.node().set("groups", 16).start().await;
        let mut client = node.client();
        for from in (0..30_000).step_by(2_000) {
            let order = |number| json!({"id": format!("o{number}"), "schedule": {"after": "9h"}, "callback": {"url": "http://127.0.0.1:9/"}});
            call(
                &mut client,
                Method::POST,
                "/v1/tasks:batch",
                (from..from + 2_000).map(order).collect(),
            )
            .await;
        }
        let task = json!({"schedule": {"cron": "* * * * *"}, "callback": {"url": "http://127.0.0.1:9/"}});
        call(&mut client, Method::PUT, "/v1/tasks/minutely", task).await;
        let forecast: Value =
            serde_json::from_str(&shows(&mut client, "/v1/forecast", r#""estimated":true"#).await).expect("JSON");
        assert_eq!(forecast["minutes"][60], 1);
        assert!(
            forecast["fires"].as_u64().expect("a count").abs_diff(31_440) < 1_000,
            "{}",
            forecast["fires"]
        );
    }
}
