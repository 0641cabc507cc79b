//! `kill -9` during a node's first start. Nothing was acknowledged yet, so the next start creates the directory again.

use std::time::Duration;

use rand::RngExt;

use crate::harness::client::one_shot;
use crate::harness::node::Place;
use crate::harness::{random, wall_ms};

const KILLS: usize = 12;
/// Longest time from the first file of the store to the kill. The creation of the store takes some milliseconds.
const CREATED_MICROS: u64 = 30_000;
/// Longest wait for a file that every start creates: much longer than any machine needs.
const AWAITED_MS_MAX: u64 = 120_000;
const FAR_SECS: u64 = 4_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_killed_during_its_first_start_starts_again() {
    let mut random = random(71);
    for kill in 0..KILLS {
        let place = Place::new();
        let node = place.node().spawn();
        let state = place.data().join("state");
        // Alternately when the store's own files appear, and at any moment after its directory exists.
        let awaited = if kill % 2 == 0 { state.join("keyspaces") } else { state };
        let begun_ms = wall_ms();
        while !awaited.exists() {
            assert!(
                wall_ms() - begun_ms < AWAITED_MS_MAX,
                "{} was not created",
                awaited.display()
            );
        }
        if kill % 2 == 1 {
            std::thread::sleep(Duration::from_micros(random.random_range(0..CREATED_MICROS)));
        }
        node.kill();
        let node = place.node().start().await;
        let task = one_shot("after", FAR_SECS, "http://127.0.0.1:9/", "{}");
        node.client().create(task).await.done();
        node.kill();
        let node = place.node().start().await;
        node.client().query("after").await.done();
    }
}
