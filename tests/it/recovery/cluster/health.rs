//! Nodes that run but cannot work: cut links, and a disk that hangs. `faults.c` makes the faults.

use std::path::PathBuf;

use hyper::{Method, StatusCode};
use serde_json::json;

use crate::flows::call;
use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::command::xcron;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, namespace, shim};

use super::{FAR_SECS, NODES};

struct Faults {
    shim: PathBuf,
    place: Place,
}

impl Faults {
    fn new(test: &str) -> Option<Self> {
        let place = Place::new();
        let Some(shim) = shim::build("recovery/cluster/faults.c", &place.path("")) else {
            namespace::not_run(test, "needs a C compiler (cc)");
            return None;
        };
        Some(Self { shim, place })
    }

    /// Restarts a node with `variables`, without waiting for it.
    async fn restart(&self, cluster: &mut Cluster, index: usize, variables: &str) {
        cluster.stop(index).await;
        let before = format!("export LD_PRELOAD='{}' {variables}", self.shim.display());
        cluster.spawn_as(index, &cluster.launch_again(index).before(&before));
    }
}

/// The variable that cuts the links to these nodes.
fn cut(cluster: &Cluster, protocol: &str, to: &[usize]) -> String {
    let ports: Vec<String> = to.iter().map(|to| cluster.peer(*to).port().to_string()).collect();
    format!("CUT_{protocol}=,{},", ports.join(","))
}

/// Waits until `xcron check` warns of `cause`.
async fn check_warns(cluster: &Cluster, index: usize, cause: &str) {
    let check = format!("check --api {}", cluster.apis()[index]);
    let line = eventually(cause, async || {
        let (code, line, _) = xcron(&check, &[]);
        (code == 1 && line.contains(cause)).then_some(line)
    })
    .await;
    assert!(!line.contains("do not run") && !line.contains("dead"), "{line}");
}

async fn is_not_ready(cluster: &Cluster, index: usize, reason: &str) {
    eventually(reason, async || {
        let reply = cluster.client(index).request(Method::GET, "/readyz", "").await.ok()?;
        (reply.status == StatusCode::SERVICE_UNAVAILABLE && reply.text().contains(reason)).then_some(())
    })
    .await;
}

/// How many groups `leader` leads, as `asked` reports it. `None` while some group has no leader.
async fn led(cluster: &Cluster, asked: usize, leader: usize) -> Option<usize> {
    let view = cluster.view(asked).await?;
    let id = &view.node_at(cluster.apis()[leader])?.id;
    let led = view.led();
    (led.values().sum::<usize>() == view.groups.len()).then(|| led.get(id.as_str()).copied().unwrap_or(0))
}

async fn create_in_all_groups(cluster: &Cluster, index: usize) {
    for number in 0..48 {
        let task = one_shot(&format!("task-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(index).create(task).await.done();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_go_around_a_cut_link_and_a_node_without_any_link_is_not_ready() {
    let Some(faults) = Faults::new("recovery::cluster::health: cut links") else {
        return;
    };
    let mut cluster = Cluster::start(NODES).await;
    // Node 0 stops last, so it keeps none of node 1's leaderships: over the cut link it could not give them back.
    for (from, to) in [(1, 0), (0, 1)] {
        let variable = cut(&cluster, "TCP", &[to]);
        faults.restart(&mut cluster, from, &variable).await;
        cluster.ready(from).await;
    }
    let link = format!("at {}, although gossip (UDP)", cluster.peer(1));
    check_warns(&cluster, 0, &link).await;
    eventually("node 1 leads", async || {
        led(&cluster, 0, 1).await.filter(|led| *led > 0)
    })
    .await;
    create_in_all_groups(&cluster, 0).await;

    let variable = cut(&cluster, "TCP", &[1, 2]);
    faults.restart(&mut cluster, 0, &variable).await;
    is_not_ready(&cluster, 0, "no TCP connection to the leaders of 16 of 16 groups").await;
    // A node that has just started may suspect a peer after one late heartbeat. That is another problem than a cut link.
    let status = eventually("gossip shows every node alive", async || {
        let (_, status, _) =
            crate::harness::command::xcron(&format!("cluster status --api {}", cluster.apis()[0]), &[]);
        (!status.contains("has been dead")).then_some(status)
    })
    .await;
    assert!(
        status.contains("16 of 16 groups have a leader") && !status.contains("do not run"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_gossip_is_blocked_is_not_called_dead() {
    let Some(faults) = Faults::new("recovery::cluster::health: blocked gossip") else {
        return;
    };
    let mut cluster = Cluster::start(NODES).await;
    // Killed, so that the others remember it as a member that has not left.
    cluster.kill(0);
    let before = format!(
        "export LD_PRELOAD='{}' {}",
        faults.shim.display(),
        cut(&cluster, "UDP", &[1, 2])
    );
    cluster.spawn_as(0, &cluster.launch_again(0).before(&before));
    check_warns(&cluster, 1, "responds over TCP, but its gossip (UDP)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_is_not_ready_and_leads_nothing() {
    let Some(faults) = Faults::new("recovery::cluster::health: a hung disk") else {
        return;
    };
    let (mut cluster, flag) = (Cluster::start(NODES).await, faults.place.path("hung"));
    faults
        .restart(&mut cluster, 0, &format!("HUNG_DISK='{}'", flag.display()))
        .await;
    cluster.ready(0).await;
    cluster.at_rest().await;
    std::fs::write(&flag, "").expect("writable");
    let task = one_shot("first", FAR_SECS, "http://127.0.0.1:9/", "{}");
    drop(cluster.client(1).create(task).await);
    is_not_ready(&cluster, 0, "the store is stalled").await;
    eventually("it leads nothing", async || {
        led(&cluster, 1, 0).await.filter(|led| *led == 0)
    })
    .await;
    check_warns(&cluster, 1, "is stalled").await;
    create_in_all_groups(&cluster, 1).await;
    std::fs::remove_file(&flag).expect("it is there");
    cluster.ready(0).await;
}

/// Restarts these nodes so that they cannot connect to the sink.
async fn block_egress(faults: &Faults, cluster: &mut Cluster, nodes: &[usize], sink: &Sink) {
    let url: hyper::Uri = sink.url("/").parse().expect("a URL");
    let variable = format!("CUT_TCP=,{},", url.port_u16().expect("a port"));
    for node in nodes {
        faults.restart(cluster, *node, &variable).await;
        cluster.ready(*node).await;
    }
    cluster.at_rest().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_reach_the_receiver_leaves_its_orders_to_the_others() {
    let Some(faults) = Faults::new("recovery::cluster::health: blocked egress") else {
        return;
    };
    let (mut cluster, sink) = (Cluster::start(NODES).await, Sink::start().await);
    block_egress(&faults, &mut cluster, &[0], &sink).await;
    for number in 0..48 {
        let order = json!({"schedule": {"after": "1ms"}, "callback": {"url": sink.url("/")}});
        call(
            &mut cluster.client(1),
            Method::PUT,
            &format!("/v1/tasks/order-{number}"),
            order,
        )
        .await;
    }
    for number in 0..48 {
        sink.wait_for(&format!("order-{number}"), 1).await;
    }
    let finding = format!("Cannot connect to {}, although", sink.url("/").trim_end_matches('/'));
    eventually("the report names the target", async || {
        let (code, report, _) = xcron(&format!("check --details --api {}", cluster.apis()[1]), &[]);
        (code == 1 && report.contains(&finding)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_arrive_although_only_one_node_reaches_the_chat() {
    let Some(faults) = Faults::new("recovery::cluster::health: a blocked chat") else {
        return;
    };
    let (mut cluster, chat) = (Cluster::start(NODES).await, Sink::start().await);
    block_egress(&faults, &mut cluster, &[0, 1], &chat).await;
    // The alerts of each namespace are sent by one group's leader, so some of these fall to a blocked node.
    for team in 0..8 {
        let failing =
            json!({"schedule": {"after": "1ms"}, "callback": {"url": "http://127.0.0.1:9/"}, "retry": "none"});
        for (path, body) in [
            (
                "channels/chat",
                json!({"kind": "webhook", "url": chat.url(&format!("/team-{team}"))}),
            ),
            ("alerts/all", json!({"channels": ["chat"]})),
            ("tasks/order", failing),
        ] {
            call(
                &mut cluster.client(2),
                Method::PUT,
                &format!("/v1/{path}?namespace=team-{team}"),
                body,
            )
            .await;
        }
    }
    eventually("every team has its alert", async || {
        let arrivals = chat.arrivals();
        (0..8)
            .all(|team| arrivals.iter().any(|arrival| arrival.path == format!("/team-{team}")))
            .then_some(())
    })
    .await;
}
