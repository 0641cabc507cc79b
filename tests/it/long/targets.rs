//! A hung target must not delay other targets: backlogs larger than the windows, many hung targets, and tasks that move to
//! another target. The tests check which callbacks arrive while the hung ones are still open, and no times.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use serde_json::json;
use tokio::net::UdpSocket;
use tokio::sync::watch;

use crate::flows::call;
use crate::harness::client::{CallResult, Client, one_shot};
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, namespace, wall_ms, wall_secs};

mod blocked;

/// Clients that create at the same time.
const CLIENTS: usize = 16;
/// Timeout of an attempt in milliseconds, so that none ends during a test.
const FOR_EVER_MS: u64 = 600_000;

/// Creates one-shots with these ids and URLs, all due after `after_secs` seconds.
async fn create_all(node: &Node, after_secs: u64, tasks: Vec<(String, String)>) {
    let clients = (0..CLIENTS).map(|number| {
        let (tasks, mut client) = (&tasks, node.client());
        async move {
            for (id, url) in tasks.iter().skip(number).step_by(CLIENTS) {
                client
                    .create_soon(wall_secs() + after_secs, |due| one_shot(id, due, url, "{}"))
                    .await;
            }
        }
    });
    join_all(clients).await;
}

fn tasks(prefix: &str, number: usize, url: &str) -> Vec<(String, String)> {
    (0..number).map(|n| (format!("{prefix}-{n}"), url.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_backlog_of_one_target_delays_no_other() {
    let (place, hung, quick) = (Place::new(), Sink::start().await, Sink::start().await);
    // Each of the 32 groups holds 64 entries in memory. The hung target has twice as many in each.
    let node = place
        .node()
        .set("groups", 32)
        .set("fire.window_tasks_max", 2_048)
        .set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    create_all(&node, 1, tasks("hung", 4_096, &hung.url("/hang"))).await;
    create_all(&node, 2, tasks("quick", 400, &quick.url("/ok"))).await;
    quick.wait_for_count(400).await;
    let begun = hung.count();
    assert!((1..=256).contains(&begun), "{begun} calls hang, 256 are allowed");
    hung.release();
    hung.wait_for_count(4_096).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(
        (hung.count(), quick.count()),
        (4_096, 400),
        "once each, and none is lost"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_on_a_hanging_path_delays_no_other_path_of_its_target() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 2).start().await;
    // More than the target's limit, and than its queues in both groups hold.
    create_all(&node, 1, tasks("hung", 1_000, &sink.url("/hang"))).await;
    create_all(&node, 2, tasks("quick", 100, &sink.url("/ok"))).await;
    for number in 0..100 {
        sink.wait_for(&format!("quick-{number}"), 1).await;
    }

    sink.release();
    sink.wait_for_count(1_100).await;
    let runs: HashSet<_> = sink.arrivals().into_iter().map(|arrival| arrival.fire).collect();
    assert_eq!((runs.len(), sink.count()), (1_100, 1_100), "once each");
}

#[tokio::test(flavor = "multi_thread")]
async fn more_hanging_hosts_than_permits_delay_no_new_host() {
    let (place, hung, quick) = (Place::new(), Sink::start_as_many().await, Sink::start().await);
    let node = place.node().start().await;
    let task = |n: usize| {
        let url = hung.url_at(&format!("127.4.{}.{}", n / 250, n % 250 + 1), "/hang");
        json!({"schedule": {"after": "0s"}, "callback": {"url": url}})
    };
    let hosts: Vec<_> = (0..900).map(task).collect();
    call(&mut node.client(), Method::POST, "/v1/tasks:batch", json!(hosts)).await;
    hung.wait_for_count(900).await;

    create_all(&node, 1, tasks("quick", 50, &quick.url("/ok"))).await;
    quick.wait_for_count(50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_hung_targets_delay_no_other() {
    let place = Place::new();
    let hung = join_all((0..12).map(|_| Sink::start())).await;
    let quick = join_all((0..3).map(|_| Sink::start())).await;
    let node = place
        .node()
        .set("fire.in_flight_max", 64)
        .set("fire.in_flight_per_target_max", 64)
        .set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    for (n, sink) in hung.iter().enumerate() {
        create_all(&node, 1, tasks(&format!("hung{n}"), 64, &sink.url("/hang"))).await;
    }
    for sink in &hung {
        sink.wait_for_count(1).await;
    }
    for (n, sink) in quick.iter().enumerate() {
        create_all(&node, 2, tasks(&format!("quick{n}"), 50, &sink.url("/ok"))).await;
    }
    for sink in &quick {
        sink.wait_for_count(50).await;
    }
    let begun: usize = hung.iter().map(Sink::count).sum();
    assert!(begun <= 64, "{begun} calls hang, 64 are allowed");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_1024_open_files_a_hundred_hosts_that_answered_and_then_hang_delay_no_other() {
    let (place, quick) = (Place::new(), Sink::start().await);
    let hung = join_all((0..100).map(|_| Sink::start())).await;
    let node = place
        .node()
        .before("ulimit -n 1024")
        .set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    let mut client = node.client();
    for (path, each, arrived) in [("/ok", 1, 1), ("/hang", 5, 2)] {
        let task = |sink: &Sink| json!({"schedule": {"after": "1s"}, "callback": {"url": sink.url(path)}});
        let tasks: Vec<_> = (0..each).flat_map(|_| hung.iter().map(task)).collect();
        call(&mut client, Method::POST, "/v1/tasks:batch", json!(tasks)).await;
        for sink in &hung {
            sink.wait_for_count(arrived).await;
        }
    }
    create_all(&node, 1, tasks("quick", 50, &quick.url("/ok"))).await;
    quick.wait_for_count(50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_hanging_flows_than_places_and_windows_hold_delay_no_other_namespace_and_fire_later() {
    let (place, hung, quick) = (Place::new(), Sink::start().await, Sink::start().await);
    let node = place.node().set("groups", 2).set("fire.window_tasks_max", 512);
    let node = node.set("fire.in_flight_max", 64).set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    let task =
        |n| json!({"schedule": {"after": "0s"}, "flow": format!("f{n}"), "callback": {"url": hung.url("/hang")}});
    let flows: Vec<_> = (0..1_000).map(task).collect();
    call(
        &mut node.client(),
        Method::POST,
        "/v1/tasks:batch?namespace=a",
        json!(flows),
    )
    .await;
    hung.wait_for_count(1).await;
    create_all(&node, 1, tasks("quick", 50, &quick.url("/ok"))).await;
    quick.wait_for_count(50).await;
    assert!(hung.count() <= 48, "{} calls hang", hung.count());
    hung.release();
    hung.wait_for_count(1_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_updated_leaves_the_queue_of_its_old_target() {
    let (place, hung, quick) = (Place::new(), Sink::start().await, Sink::start().await);
    let node = place
        .node()
        .set("fire.in_flight_per_target_max", 2)
        .set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    create_all(&node, 1, tasks("moved", 100, &hung.url("/hang"))).await;
    hung.wait_for_count(2).await;
    let mut client = node.client();
    let mut moved = 0;
    for n in 0..100 {
        let id = format!("moved-{n}");
        if !hung.of(&id).is_empty() {
            continue;
        }
        let change = json!({ "schedule": { "after": "500ms" }, "callback": { "url": quick.url("/ok") } });
        let result = client.update(&id, None, change.to_string()).await;
        assert!(matches!(result, CallResult::Done(_)), "{result:?}");
        moved += 1;
    }
    assert!(moved >= 90, "{moved} waited");
    quick.wait_for_count(moved).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(quick.count(), moved, "once each");
    assert!(
        hung.count() <= 2 + (100 - moved),
        "nothing that was moved went to the old target"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flows_concurrency_takes_effect_above_the_usual_limits() {
    let (place, shop) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let flow = shop.url("").replace(':', "%3A").replace('/', "%2F");
    let limits = json!({ "concurrency": 900 });
    call(&mut node.client(), Method::PUT, &format!("/v1/flows/{flow}"), limits).await;

    create_all(&node, 1, tasks("price", 1_000, &shop.url("/hang"))).await;
    shop.wait_for_count(900).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_concurrency_that_the_nodes_cannot_reach_is_refused() {
    let place = Place::new();
    let node = place.node().set("fire.in_flight_per_target_max", 100).start().await;

    let limits = json!({ "concurrency": 101 }).to_string();
    let reply = node.client().request(Method::PUT, "/v1/flows/prices", limits).await;
    let text = reply.expect("it responds").text();
    assert!(text.contains("`concurrency` must be at most 100,"), "{text}");
}

/// A name server in this network namespace. Names that begin with `quick` resolve to loopback, and other queries get no
/// answer. The receiver shows the other names.
async fn name_server() -> watch::Receiver<HashSet<Vec<u8>>> {
    let socket = UdpSocket::bind("127.0.0.1:53")
        .await
        .expect("the port is free in a namespace");
    let (sender, receiver) = watch::channel(HashSet::new());
    tokio::spawn(async move {
        let mut question = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut question).await {
            // One question: a name that ends with a zero byte, its type and its class.
            let end = 12
                + question[12..length]
                    .iter()
                    .position(|byte| *byte == 0)
                    .expect("a name ends")
                + 5;
            if !question[13..].starts_with(b"quick") {
                sender.send_if_modified(|dead| dead.insert(question[12..end - 4].to_vec()));
                continue;
            }
            let count = u8::from(question[end - 3] == 1);
            let mut answer = vec![question[0], question[1], 0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0];
            answer.extend_from_slice(&question[12..end]);
            if count == 1 {
                answer.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, 1]);
            }
            // The client may have closed its socket.
            let _ = socket.send_to(&answer, client).await;
        }
    });
    receiver
}

/// Whether the test runs in new namespaces, with a working loopback interface and this test's name server.
fn has_own_name_server(test: &str) -> bool {
    let needs = "needs user, mount and network namespaces (unshare -rmn), and ip";
    if !namespace::is_inside(&["--map-root-user", "--mount", "--net"], test, needs) {
        return false;
    }
    let run = |program: &str, arguments: &[&str]| {
        let status = Command::new(program).args(arguments).status();
        assert!(status.is_ok_and(|status| status.success()), "{program} {arguments:?}");
    };
    let place = Place::new();
    let file = place.path("resolv.conf");
    std::fs::write(&file, "nameserver 127.0.0.1\n").expect("the file can be written");
    // The bound file is still in use after it is removed.
    run("mount", &["--bind", file.to_str().expect("text"), "/etc/resolv.conf"]);
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn unresolved_target_names_delay_no_other_target() {
    if !has_own_name_server("long::targets::unresolved_target_names_delay_no_other_target") {
        return;
    }
    let mut dead_names = name_server().await;
    let (place, quick) = (Place::new(), Sink::start().await);
    let node = place
        .node()
        .set("fire.in_flight_max", 64)
        .set("fire.in_flight_per_target_max", 64)
        .set("fire.connect_timeout_ms", FOR_EVER_MS)
        .set("fire.timeout_ms", FOR_EVER_MS);
    let node = node.start().await;
    let dead = (0..600)
        .map(|n| (format!("dead{n}"), format!("http://dead{n}.test/")))
        .collect();
    create_all(&node, 1, dead).await;
    let mut client = node.client();
    // More than the limit of requests in flight. Fires that wait for a name do not count for it.
    dead_names
        .wait_for(|names| names.len() >= 200)
        .await
        .expect("it runs on");
    let names = (0..40).map(|n| (format!("quick{n}"), quick.url_at(&format!("quick{n}.test"), "/ok")));
    create_all(&node, 1, names.collect()).await;
    quick.wait_for_count(40).await;
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.id()))
        .expect("it runs")
        .count();
    assert!(threads < 64, "{threads} threads: a lookup takes none");
    assert_eq!(quick.count(), 40, "once each");
    eventually("the reason of an attempt that failed", async || {
        let result = client.show("dead0").await.done();
        (result["retrying"][0]["reason"] == "dns").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_follows_the_variables_of_the_resolver() {
    if !has_own_name_server("long::targets::a_node_follows_the_variables_of_the_resolver") {
        return;
    }
    let mut dead_names = name_server().await;
    let place = Place::new();
    // Without `ndots`, the name is first asked for as it is, and that question is never answered.
    let variables = "export LOCALDOMAIN=own.test RES_OPTIONS=ndots:2";
    let node = place.node().set("groups", 1).before(variables).start().await;
    create_all(&node, 1, tasks("short", 1, "http://api.shop/")).await;
    let asked = dead_names
        .wait_for(|names| !names.is_empty())
        .await
        .expect("it runs on")
        .clone();
    assert_eq!(asked, HashSet::from([b"\x03api\x04shop\x03own\x04test\0".to_vec()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn unresolved_join_names_do_not_block_the_start() {
    if !has_own_name_server("long::targets::unresolved_join_names_do_not_block_the_start") {
        return;
    }
    name_server().await;
    let (place, sink) = (Place::new(), Sink::start().await);
    let secret = place.path("secret");
    std::fs::write(&secret, "the secret of this test, at least 16 characters").expect("it can be written");
    let dead: Vec<String> = (0..100).map(|n| format!("dead{n}.test:8100")).collect();
    // Every port of a new namespace is free.
    let address = SocketAddr::from(([127, 0, 0, 1], 8_000));
    let mut launch = place.node().listen(address);
    for argument in [
        "--peer-listen",
        "127.0.0.1:8100",
        "--join",
        &dead.join(","),
        "--secret-file",
    ] {
        launch = launch.argument(argument);
    }
    let node = launch.argument(secret.to_str().expect("text")).spawn();
    let mut client = Client::new(address);
    eventually(
        "a cluster is founded, although the other names do not resolve",
        async || {
            let reply = client
                .request(Method::POST, "/v1/cluster/init", Bytes::new())
                .await
                .ok()?;
            (reply.status == StatusCode::OK).then_some(())
        },
    )
    .await;
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.id()))
        .expect("it runs")
        .count();
    assert!(threads < 64, "{threads} threads: a lookup takes none");
    eventually("the node is ready", async || {
        let reply = client.request(Method::GET, "/readyz", Bytes::new()).await.ok()?;
        (reply.status == StatusCode::OK).then_some(())
    })
    .await;
    let soon = wall_ms() / 1_000 + 1;
    client
        .create_soon(soon, |due| one_shot("soon", due, &sink.url("/ok"), "{}"))
        .await;
    sink.wait_for("soon", 1).await;
}
