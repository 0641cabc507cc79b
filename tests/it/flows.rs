//! The limits of flows on three nodes: they hold whichever node fires a task, and nothing is lost by them.

use std::collections::BTreeSet;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

const TASKS: usize = 30;

pub async fn call(client: &mut Client, method: Method, path: &str, body: Value) -> Value {
    let reply = client
        .request(method, path, body.to_string())
        .await
        .expect("it answers");
    assert!(reply.status.is_success(), "{path}: {}", reply.text());
    serde_json::from_slice(&reply.body).expect("JSON")
}

/// Creates tasks of one flow that are due now.
async fn create(clients: &mut [Client], flow: &str, url: &str) {
    for number in 0..TASKS {
        let task = json!({
            "id": format!("{flow}-{number}"), "flow": flow, "schedule": {"after": "1s"}, "callback": {"url": url},
        });
        let client = number % clients.len();
        call(&mut clients[client], Method::POST, "/v1/tasks", task).await;
    }
}

fn arrived(sink: &Sink, flow: &str) -> usize {
    let arrivals = sink.arrivals();
    let own = arrivals.iter().filter(|arrival| arrival.task.starts_with(flow));
    own.map(|arrival| arrival.task.clone()).collect::<BTreeSet<_>>().len()
}

async fn every_node_shows_what_the_flows_do(clients: &mut [Client]) {
    create(clients, "dead", "http://127.0.0.1:9/").await;
    for client in clients {
        eventually("the activity of all nodes is added up", async || {
            let listed = call(client, Method::GET, "/v1/flows?activity=true", json!({})).await;
            let [dead, free, paused, single] = [0, 1, 2, 3].map(|at| &listed["flows"][at]["activity"]);
            let found = json!([dead["breaker"], free["breaker"], paused["waiting"], single["in_flight"]]);
            (found == json!(["open", "closed", TASKS, 1])).then_some(())
        })
        .await;
        let others = call(
            client,
            Method::GET,
            "/v1/flows?activity=true&namespace=other",
            json!({}),
        )
        .await;
        assert_eq!(others["flows"], json!([]));
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_limits_of_a_flow_hold_in_the_whole_cluster() {
        let sink = Sink::start().await;
        let cluster = Cluster::start(3).await;
        let mut client = cluster.client(0);
        let paused = call(
            &mut client,
            Method::POST,
            "/v1/flows/paused/pause",
            json!({"note": "repair"}),
        )
        .await;
        assert_eq!(paused["paused"]["note"], "repair");
        let one = json!({"concurrency": 1});
        assert_eq!(
            call(&mut client, Method::PUT, "/v1/flows/single", one).await["concurrency"],
            1
        );
        for index in 0..3 {
            eventually("every node knows the limits", async || {
                let known = call(&mut cluster.client(index), Method::GET, "/v1/flows", json!({})).await;
                (known["flows"].as_array().map(Vec::len) == Some(2)).then_some(())
            })
            .await;
        }

        // One callback hangs: no other of its flow begins, on any node.
        let mut clients: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
        create(&mut clients, "single", &sink.url("/hang/x")).await;
        create(&mut clients, "paused", &sink.url("/ok/x")).await;
        create(&mut clients, "free", &sink.url("/ok/x")).await;
        eventually("those without limits arrive", async || {
            (arrived(&sink, "free") == TASKS).then_some(())
        })
        .await;
        eventually("the first of its flow arrives", async || {
            (arrived(&sink, "single") > 0).then_some(())
        })
        .await;
        assert_eq!((arrived(&sink, "single"), arrived(&sink, "paused")), (1, 0));
        let explained = call(&mut client, Method::GET, "/v1/tasks/paused-1/explain", json!({})).await;
        assert!(explained.to_string().contains("paused since"), "{explained}");

        every_node_shows_what_the_flows_do(&mut clients).await;

        sink.release();
        call(&mut client, Method::POST, "/v1/flows/paused/resume", json!({})).await;
        eventually("the rest arrives", async || {
            (arrived(&sink, "single") == TASKS && arrived(&sink, "paused") == TASKS).then_some(())
        })
        .await;
        let (status, wrong) = {
            let reply = client
                .request(Method::PUT, "/v1/flows/x", r#"{"rate":"fast"}"#)
                .await
                .expect("it answers");
            (reply.status, reply.text())
        };
        assert!(status == StatusCode::BAD_REQUEST && wrong.contains("100/s"), "{wrong}");
        cluster.terminate().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_coordinates_the_flow_itself_sends_every_callback() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/flows/rated",
        json!({"rate": "100/s"}),
    )
    .await;
    // One alone is the last of its flow, and so is each of the others at some time.
    create(&mut [node.client()], "rated", &sink.url("/ok/x")).await;
    eventually("all arrive", async || (arrived(&sink, "rated") == TASKS).then_some(())).await;
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_flow_stays_paused_when_its_node_starts_again() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    call(&mut node.client(), Method::POST, "/v1/flows/paused/pause", json!({})).await;
    create(&mut [node.client()], "paused", &sink.url("/ok/x")).await;
    node.kill();
    let node = place.node().start().await;
    // They were due before these.
    create(&mut [node.client()], "free", &sink.url("/ok/x")).await;
    eventually("those without limits arrive", async || {
        (arrived(&sink, "free") == TASKS).then_some(())
    })
    .await;
    assert_eq!(arrived(&sink, "paused"), 0);
    let waiting = format!("xcron_flow_waiting{{flow=\"default/paused\"}} {TASKS}\n");
    eventually("the metrics show what waits", async || {
        let metrics = node.client().request(Method::GET, "/metrics", "").await;
        metrics.expect("it answers").text().contains(&waiting).then_some(())
    })
    .await;
    call(&mut node.client(), Method::POST, "/v1/flows/paused/resume", json!({})).await;
    eventually("the rest arrives", async || {
        (arrived(&sink, "paused") == TASKS).then_some(())
    })
    .await;
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_concurrency_overrides_the_adaptive_limit() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    call(
        &mut client,
        Method::PUT,
        "/v1/flows/explicit",
        json!({"concurrency": 200}),
    )
    .await;
    // The first flow fills the adaptive limit of the path with its first wave.
    for (flow, runs, total) in [("adaptive", 8, 8), ("explicit", 100, 8 + 100)] {
        let task = json!({"flow": flow, "schedule": {"after": "0s"}, "callback": {"url": sink.url("/hang")}});
        call(&mut client, Method::POST, "/v1/tasks:batch", json!(vec![task; runs])).await;
        sink.wait_for_count(total).await;
    }
    assert_eq!(sink.count(), 8 + 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_target_holds_its_runs_in_a_named_flow_but_no_others() {
    let setup = crate::failures::Setup::new().await;
    let other = Sink::start().await;
    let target = setup.sink.url("");
    setup.types(
        &format!("task create --id held --after 1m --flow prices --to {target}/ok/"),
        0,
        "",
    );
    setup.types(
        &format!(
            "task create --id free --after 2m --flow prices --to {}",
            other.url("/ok/")
        ),
        0,
        "",
    );
    setup.types(&format!("flow pause {target}"), 0, "");

    setup.advance("3m");
    assert_eq!((setup.sink.of("held").len(), other.of("free").len()), (0, 1));
    setup.types("task explain held", 0, "has been paused");

    setup.types(&format!("flow resume {target}"), 0, "");
    eventually("the held run", async || setup.sink.of("held").pop()).await;
}
