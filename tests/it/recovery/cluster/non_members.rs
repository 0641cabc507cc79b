//! Nodes and clients that are no members: unauthenticated connections to the peer port, a machine that claims the id of a member,
//! and a node without its old disk.

use std::net::Shutdown;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use xcron_storage::identity::{DataDirectory, Identity, IdentityStore};
use xcron_types::id::NodeKey;

use super::{FAR_SECS, NODES};
use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::eventually;

/// Connections that are opened and not used.
const IDLE: usize = 10_000;
/// Connections that stay open together if the limit of open files allows no more.
const HELD_LEAST: usize = 400;
/// Longest time for one connection. A refused or closed one counts as well.
const CONNECT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_idle_peer_connections_do_no_harm() {
    let cluster = Cluster::start(2).await;
    let peer = cluster.peer(0);
    let (mut held, mut made) = (Vec::new(), 0);
    while made < IDLE {
        match timeout(CONNECT, TcpStream::connect(peer)).await {
            Ok(Ok(mut stream)) => {
                made += 1;
                // Some send the beginning of a handshake.
                if made % 3 == 0 {
                    drop(stream.write_all(b"xcron, or not").await);
                }
                if made % 1_000 == 0 {
                    drop(stream.into_std().map(|stream| stream.shutdown(Shutdown::Write)));
                } else {
                    held.push(stream);
                }
            }
            // The limit of open files of this process is reached: close the oldest connections.
            Ok(Err(_)) => drop(held.drain(..held.len().min(HELD_LEAST))),
            Err(error) => panic!("the peer port accepts no connections after {made}: {error}"),
        }
        if made % 2_000 == 0 {
            let task = one_shot(&format!("among-{made}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
            cluster.client(1).create(task).await.done();
        }
    }
    println!("{made} connections, {} held at the end", held.len());
    assert!(held.len() >= HELD_LEAST, "{} connections are too few", held.len());
    // The peers can still connect to each other, and calls through either node reach the other one.
    cluster.at_rest().await;
    for index in 0..2 {
        let task = one_shot(&format!("after-{index}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(index).create(task).await.done();
    }
    let page = cluster.client(0).request(Method::GET, "/metrics", Bytes::new()).await;
    let page = page.expect("the node answers").text();
    let refusals = page
        .lines()
        .filter(|line| line.starts_with("xcron_peer_refusals_total{"));
    assert!(refusals.count() > 0, "refused connections are counted:\n{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_claims_the_id_of_a_member_is_refused() {
    let mut cluster = Cluster::start(NODES).await;
    cluster.at_rest().await;
    cluster.kill(2);
    cluster.back_up(2);
    // It has the secret, the id, and even the data. Only the key is another one.
    let data = DataDirectory::open(&cluster.data(2)).expect("its process has ended");
    let identity = data.identity().expect("undamaged").expect("it was a member");
    let key = NodeKey([9; 32]);
    data.save(&Identity { key, ..identity }).expect("writable");
    drop(data);
    cluster.spawn(2);
    for index in 0..2 {
        eventually("the refusal is counted", async || {
            let page = cluster
                .client(index)
                .request(Method::GET, "/metrics", Bytes::new())
                .await;
            let page = page.expect("the node answers").text();
            page.contains("xcron_peer_refusals_total{reason=\"key\"}").then_some(())
        })
        .await;
        // The log is written after the count, and by another thread.
        eventually("the refusal is logged", async || {
            cluster
                .log_of(index)
                .contains("does not have that node's key")
                .then_some(())
        })
        .await;
        let task = one_shot(&format!("meanwhile-{index}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(index).create(task).await.done();
    }
    cluster.kill(2);
    cluster.restore(2);
    cluster.spawn(2);
    cluster.ready(2).await;
    let shown = cluster.client(2).query("meanwhile-1").await.done();
    assert_eq!(shown["task_id"], "meanwhile-1", "the real node is not affected");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_gets_a_new_id() {
    let mut cluster = Cluster::start(NODES).await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    let before = cluster.view(0).await.expect("it serves").ids();
    cluster.kill(2);
    cluster.wipe(2);
    cluster.spawn(2);
    cluster.ready(2).await;
    eventually("the node has a new id", async || {
        let ids = cluster.view(2).await?.ids();
        ids.iter().any(|id| !before.contains(id)).then_some(())
    })
    .await;
    assert_eq!(cluster.client(2).query("kept").await.done()["task_id"], "kept");
    let task = one_shot("new", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(2).create(task).await.done();
}
