//! The pages in a real browser, with their scripts, on three nodes.

use hyper::Method;
use serde_json::json;

use super::call;
use crate::harness::browser::Browser;
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::sink::Sink;

#[tokio::test(flavor = "multi_thread")]
async fn a_person_works_with_a_cluster_while_its_nodes_die() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let (mut cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    let nodes: Vec<String> = cluster.apis().iter().map(|api| format!("http://{api}")).collect();
    life_of_a_task(&mut browser, &nodes, &sink).await;
    failed_fire(&mut browser, &nodes[1], &sink).await;
    nodes_die(&mut browser, &nodes[0], &mut cluster).await;
    each_scope(&mut browser, &nodes[0], &cluster).await;

    let (asked, mut complaints) = browser.records().await;
    let is_own = |url: &&String| url.starts_with("data:") || nodes.iter().any(|node| url.starts_with(node));
    let foreign: Vec<_> = asked.iter().filter(|url| !is_own(url)).collect();
    assert!(asked.len() > 10 && foreign.is_empty(), "{foreign:?} of {}", asked.len());
    complaints.retain(|text| text.contains("Content Security Policy") || text.contains("Uncaught"));
    assert!(complaints.is_empty(), "{complaints:?}");
    let inline = "document.head.appendChild(document.createElement('script')).text = 'window.ran = 1', window.ran";
    assert!(browser.value(inline).await.is_null(), "a script in the page has run");
}

async fn life_of_a_task(browser: &mut Browser, nodes: &[String], sink: &Sink) {
    browser.open(&format!("{}/new?kind=every", nodes[0])).await;
    browser.write("[name=every]", "1s").await;
    browser.shows("#preview", "Runs every 1s").await;
    browser.write("[name=url]", &sink.url("/ok")).await;
    browser.write("[name=id]", "watched").await;
    browser.press("[value=create]").await;
    browser.shows("#fires", "Succeeded").await;
    // Each node shows the fires, whichever has made them.
    for node in nodes {
        browser.open(node).await;
        browser
            .until("document.querySelector('.chart rect') && document.querySelector('#day .bars rect')")
            .await;
    }
    browser.write("body", "?").await;
    browser.press("dialog button").await;
    browser.write("body", "gs").await;
    browser.shows("h1", "Schedules").await;
    browser.press("td a").await;
    browser.press("#actions [value^=pause]").await;
    browser.write("dialog [name=note]", "the bank is closed").await;
    browser.press("dialog .primary").await;
    browser.shows("#state", "the bank is closed").await;
    browser.press("[value=resume]").await;
    browser.shows("#state", "Healthy").await;
    browser.press("[value^=delete]").await;
    browser.press("dialog .danger").await;
    browser.shows("main", "Task deleted").await;
}

async fn failed_fire(browser: &mut Browser, node: &str, sink: &Sink) {
    browser
        .open(&format!(
            "{node}/new?value=0s&id=fails&retry=none&url={}",
            sink.url("/fail")
        ))
        .await;
    browser.press("[value=create]").await;
    browser.shows("#fires", "HTTP 500").await;
    eventually("the fire is listed", async || {
        browser.open(&format!("{node}/failed")).await;
        (browser.value("document.querySelector('[name=fire]') != null").await == true).then_some(())
    })
    .await;
    browser.press("#select-all").await;
    browser.press("[value=marked]").await;
    browser.shows("main", "Retries started: 1").await;
    sink.wait_for("fails", 2).await;
}

/// The page is opened once. At the end its node needs a token.
async fn nodes_die(browser: &mut Browser, node: &str, cluster: &mut Cluster) {
    browser.open(&format!("{node}/cluster")).await;
    cluster.kill(2);
    browser.shows("#findings", "is down").await;
    browser.shows("#changes", "became leader of groups").await;
    cluster.kill(1);
    browser.shows("main", "Some groups have no leader").await;
    cluster.kill(0);
    browser.shows("main", "This node is not responding").await;
    cluster.spawn_as(0, &cluster.launch_again(0).argument("--require-token"));
    cluster.restart(1).await;
    cluster.ready(0).await;
    browser.shows("main", "Log in with a token").await;
}

async fn each_scope(browser: &mut Browser, node: &str, cluster: &Cluster) {
    let controls = [
        ("/tasks/fails", "#explain"),
        ("/tasks/fails", "[value^=run]"),
        ("/cluster", "[value^=drain]"),
        ("/tokens", "[name=scope]"),
    ];
    for (rank, scope) in ["read", "write", "operate", "admin"].into_iter().enumerate() {
        let made = call(
            &mut cluster.client(1),
            Method::POST,
            "/v1/tokens",
            json!({"name": scope, "scope": scope}),
        )
        .await;
        let token = made["token"].as_str().expect("a text");
        eventually("the node knows the token", async || {
            let reply = cluster
                .client(0)
                .with_token(token)
                .request(Method::GET, "/v1/whoami", "")
                .await;
            reply.ok()?.status.is_success().then_some(())
        })
        .await;
        browser.open(&format!("{node}/login")).await;
        browser.write("[name=token]", token).await;
        browser.press("[action='/login'] button").await;
        browser.shows("main dl", scope).await;
        for (needed, (path, control)) in controls.into_iter().enumerate() {
            browser.open(&format!("{node}{path}")).await;
            let is_there = browser
                .value(&format!("document.querySelector('{control}') != null"))
                .await;
            assert_eq!(is_there, rank >= needed, "{scope}: {control}");
        }
    }
}
