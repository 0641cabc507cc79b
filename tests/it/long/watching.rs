//! What operators watch with: the alerts and the dashboard of scripts/deploy, `check`, `doctor`, the log, and systemd's socket.

mod scrape;

use std::fs;
use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};
use tokio::net::UnixDatagram;

use crate::flows::call;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::{ends, xcron};
use crate::harness::namespace::not_run;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{PATIENCE, eventually};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const ALERTS: &str = include_str!("../../../scripts/deploy/alerts.yml");

fn of_alerts(key: &str) -> impl Iterator<Item = &'static str> {
    ALERTS.lines().filter_map(move |line| line.trim().strip_prefix(key))
}

fn expressions() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(include_str!("../../../scripts/deploy/grafana.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("a list").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().expect("a list"));
    let mut all: Vec<&str> = targets.map(|target| target["expr"].as_str().expect("a text")).collect();
    all.extend(of_alerts("expr: ").collect::<Vec<_>>());
    all.iter().map(|text| text.replace("$__rate_interval", "1m")).collect()
}

#[test]
fn every_expression_parses_and_every_alert_has_its_runbook() {
    assert_eq!(of_alerts("- alert: ").count(), of_alerts("runbook_url: ").count());
    for (name, page) in of_alerts("- alert: ").zip(of_alerts("runbook_url: ")) {
        assert!(
            fs::read_to_string(format!("{ROOT}/{page}"))
                .expect(page)
                .starts_with(&format!("# {name}\n"))
        );
    }
    let rules: Vec<Value> = (0..)
        .zip(expressions())
        .map(|(at, expr)| json!({"record": format!("r{at}"), "expr": expr}))
        .collect();
    let place = Place::new();
    fs::write(
        place.path("rules"),
        json!({"groups": [{"name": "all", "rules": rules}]}).to_string(),
    )
    .expect("writable");
    let alerts = format!("{ROOT}/scripts/deploy/alerts.yml");
    match Command::new("promtool")
        .args(["check", "rules", &alerts])
        .arg(place.path("rules"))
        .output()
    {
        Ok(checked) => assert!(checked.status.success(), "{checked:?}"),
        Err(_) => not_run("the syntax of alerts and queries", "needs promtool"),
    }
}

#[test]
fn alerts_fire_for_the_node_that_has_the_fault() {
    let cases = format!("{ROOT}/tests/it/long/watching/alerts.yml");
    match Command::new("promtool").args(["test", "rules", &cases]).output() {
        Ok(tested) => assert!(tested.status.success(), "{tested:?}"),
        Err(_) => not_run(
            "long::watching::alerts_fire_for_the_node_that_has_the_fault",
            "needs promtool",
        ),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_has_every_metric_that_is_watched_and_check_follows_its_failures() {
    let mut cluster = Cluster::start(3).await;
    let task = json!({"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(&mut cluster.client(0), Method::POST, "/v1/tasks", task).await;
    let page = cluster
        .client(0)
        .request(Method::GET, "/metrics", "")
        .await
        .expect("an answer")
        .text();
    let all = expressions().join(" ");
    let words = all.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    let names: Vec<&str> = words
        .filter(|word| word.starts_with("xcron_") || word.starts_with("process_"))
        .collect();
    assert!(names.len() > 40, "{names:?}");
    for name in names {
        assert!(
            page.lines().any(|line| line.split([' ', '{']).next() == Some(name)),
            "{name}"
        );
    }
    let check = format!("check --api {}", cluster.apis()[0]);
    assert_eq!(xcron(&check, &[("XCRON_TOKEN", "xcron_forged")]).0, 3);
    for (wanted, word, next) in [(0, "OK", 2), (1, "WARNING", 1), (2, "CRITICAL", 0)] {
        eventually(word, async || {
            let (code, line, _) = xcron(&check, &[]);
            (code == wanted && line.starts_with(word)).then_some(())
        })
        .await;
        cluster.kill(next);
    }
    assert!(ends(&check, 2, "cannot reach").contains("refused"), "it has the cause");
    ends("check --bad", 3, "--bad");
}

#[test]
fn doctor_finds_what_would_stop_a_node_and_leaves_nothing() {
    let (place, taken) = (
        Place::new(),
        std::net::TcpListener::bind("127.0.0.1:0").expect("a port"),
    );
    let settings = format!("doctor --config {ROOT}/scripts/deploy/xcron.toml");
    let doctor = format!("{settings} --data {} --listen", place.data().display());
    ends(&format!("{doctor} 127.0.0.1:0"), 0, "a sync takes");
    ends(
        &format!("{doctor} {}", taken.local_addr().expect("bound")),
        1,
        "PROBLEM  listen",
    );
    ends(
        &format!("{doctor} 127.0.0.1:0 --secret-file /dev/null"),
        1,
        "contains no key",
    );
    ends(&format!("{settings} --data /dev/null/a"), 1, "PROBLEM  disk");
    let free = free_address();
    ends(
        &format!("{doctor} {free} --metrics-listen {free}"),
        1,
        "PROBLEM  metrics_listen",
    );
    assert!(!place.data().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn systemd_is_told_and_the_log_has_the_ids_of_requests_and_fires() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let socket = UnixDatagram::bind(place.path("notify")).expect("a socket");
    let hears = async |wanted: &str| {
        let mut told = Vec::with_capacity(256);
        while !told.starts_with(wanted.as_bytes()) {
            told.clear();
            socket.recv_buf(&mut told).await.expect("it is open");
        }
    };
    let systemd = format!(
        "export NOTIFY_SOCKET={} WATCHDOG_USEC=4000000 WATCHDOG_PID=$$",
        place.path("notify").display()
    );
    let launch = place.node().before(&systemd).set_text("log.format", "json");
    let mut node = launch.set_text("log.filter", "xcron::spans=debug").spawn();
    for wanted in ["READY=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"] {
        tokio::time::timeout(PATIENCE, hears(wanted)).await.expect(wanted);
    }
    node.ready().await.expect("it serves");
    let task = json!({"schedule": {"after": "1s"}, "callback": {"url": sink.url("/ok/x")}});
    let reply = node
        .client()
        .request(Method::PUT, "/v1/tasks/a", task.to_string())
        .await
        .expect("an answer");
    let request = reply.headers["xcron-request-id"].to_str().expect("text");
    let fire = sink.wait_for("a", 1).await.remove(0).fire;
    let (ended, told) = tokio::join!(node.terminate(), tokio::time::timeout(PATIENCE, hears("STOPPING=1")));
    told.expect("the stop is told");
    for field in [format!(r#""request":"{request}""#), format!(r#""fire":"{fire}""#)] {
        assert!(ended.stderr.contains(&field), "{field}: {ended}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_pauses_and_permits_are_counted() {
    let place = Place::new();
    let node = place.node().start().await;
    let mut client = node.client();
    ends(
        &format!("flow set paced --rate 100/s --api {}", node.address()),
        0,
        "paced",
    );
    let task = json!({"schedule": {"every": "1s"}, "flow": "paced", "callback": {"url": "http://127.0.0.1:9/"}});
    for path in ["/v1/tasks/a", "/v1/tasks/b"] {
        call(&mut client, Method::PUT, path, task.clone()).await;
    }
    call(&mut client, Method::POST, "/v1/tasks/b/pause", json!({})).await;
    for name in [
        "retries_scheduled_total",
        "fires_throttled_total",
        "tasks_paused",
        "window_entries",
        "api_requests_in_flight",
    ] {
        eventually(name, async || {
            (client.count(&format!("xcron_{name}")).await > 0).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_answered_by_threads_of_their_own() {
    let place = Place::new();
    let node = place.node().start().await;
    let written_bytes = || -> usize {
        let threads = fs::read_dir(format!("/proc/{}/task", node.id()))
            .expect("it runs")
            .flatten();
        let written = threads.filter_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name == "xcron-api\n")?;
            read("io")?
                .lines()
                .find_map(|line| line.strip_prefix("wchar: ")?.parse::<usize>().ok())
        });
        written.sum()
    };
    let page = node
        .client()
        .request(Method::GET, "/metrics", "")
        .await
        .expect("an answer");
    eventually("they have written it", async || {
        (written_bytes() >= page.body.len()).then_some(())
    })
    .await;
}
