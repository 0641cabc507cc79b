//! Tests what happens when a PEM file is given as a key file, where its publicly known `BEGIN` line would serve as a
//! key. `tests/upgrade/public_key.py` covers upgrading a whole cluster that has such a key, and rotating the key.

use std::fs;

use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;

const PEM: &str = "-----BEGIN TEST KEY-----\r\nbm90IGEga2V5IG9mIGFueXRoaW5n\r\n-----END TEST KEY-----\r\n";
const ADVICE: &str = "xcron key generate";

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_refuses_a_pem_file() {
    let too_many_lines = PEM.repeat(4);
    for (is_secret, text) in [(true, PEM), (false, PEM), (false, too_many_lines.as_str())] {
        let place = Place::new();
        fs::create_dir_all(place.data()).expect("writable");
        let (mut launch, mut file) = (place.node(), place.data().join("secret"));
        if !is_secret {
            file = place.path("keys");
            launch = launch.set_text("header_key_file", &file.to_string_lossy());
        }
        fs::write(file, text).expect("writable");
        let Err(ended) = launch.try_start().await else {
            panic!("the node has started")
        };
        assert!(ended.stderr.contains(ADVICE), "{ended}");
        assert!(!place.data().join("identity").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_cluster_refuses_a_key_with_a_byte_order_mark() {
    let place = Place::new();
    let (launch, secret) = (place.node().set("groups", 1), place.data().join("secret"));
    let marked = format!("\u{feff}{}", ends("key generate", 0, "xcron-key-"));
    fs::create_dir_all(place.data()).expect("writable");
    fs::write(&secret, &marked).expect("writable");

    let Err(ended) = launch.try_start().await else {
        panic!("the node has started")
    };
    assert!(ended.stderr.contains("invisible mark"), "{ended}");

    fs::remove_file(&secret).expect("writable");
    launch.start().await.terminate().await;
    fs::write(&secret, marked).expect("writable");
    launch.start().await.logs("counts as part of its first key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_refuses_a_pem_file() {
    let mut cluster = Cluster::waiting(0).await;
    fs::write(cluster.secret_file(), PEM).expect("writable");
    let node = cluster.enlist();
    cluster.spawn(node);
    let reply = eventually("the node responds", async || cluster.init(node).await).await;
    assert!(
        !reply.status.is_success() && reply.text().contains(ADVICE),
        "{}",
        reply.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_cluster_reports_its_public_key_until_the_key_is_removed() {
    let place = Place::new();
    let (launch, secret) = (place.node().set("groups", 1), place.data().join("secret"));
    launch.start().await.terminate().await;
    let new = ends("key generate", 0, "xcron-key-");
    fs::write(&secret, format!("{new}{PEM}")).expect("writable");
    let node = launch.start().await;
    let check = format!("check --api {}", node.address());
    eventually("the log and the report warn", async || {
        let (code, said, _) = xcron(&check, &[]);
        (code == 1
            && [said, node.stderr()]
                .iter()
                .all(|text| text.contains("is public and must be rotated")))
        .then_some(())
    })
    .await;
    fs::write(&secret, new).expect("writable");
    eventually("the warning ends", async || {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        (xcron(&check, &[]).0 == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_accepts_a_pem_file_only_if_the_old_cluster_had_it() {
    let place = Place::new();
    let launch = place.node().set("groups", 1);
    for name in ["sound", "public"] {
        let node = launch.start().await;
        ends(
            &format!("backup create {} --api {}", place.path(name).display(), node.address()),
            0,
            "",
        );
        node.terminate().await;
        fs::write(place.data().join("secret"), PEM).expect("writable");
    }
    let mut cluster = Cluster::waiting(0).await;
    fs::write(cluster.secret_file(), PEM).expect("writable");
    let node = cluster.enlist();
    cluster.spawn(node);
    let restore = format!("cluster init --no-wait --api {} --from-backup", cluster.apis()[node]);
    ends(
        &format!("{restore} {} --new-secret", place.path("sound").display()),
        5,
        ADVICE,
    );
    ends(&format!("{restore} {}", place.path("public").display()), 0, "restored");
}

#[test]
fn a_pem_file_is_not_sent_as_a_token() {
    let place = Place::new();
    fs::write(place.path("token"), PEM).expect("writable");
    ends(
        &format!(
            "task list --curl --api 127.0.0.1:9 --token-file {}",
            place.path("token").display()
        ),
        2,
        "not a token",
    );
}
