//! Drops all gossip (the UDP messages by which nodes discover each other), while TCP still works. Every node must stay
//! ready and accept new tasks, even for Raft groups of which it has no replica.

use crate::history::CallResult;
use crate::stage::{Stage, once};

pub(super) async fn play(stage: Stage) {
    stage.found(5).await;
    stage.sleep_ms(10_000).await;
    stage.until_planned(0, 3, 3).await;
    stage.breaks(None, "GossipBlocked");
    stage.net.set_mtu(0);
    stage.sleep_ms(20_000).await;
    for node in 0..5 {
        let mut client = stage.client(node, node);
        for number in 0..12 {
            let order = once(
                format!("order-{node}-{number}"),
                stage.now_secs() + 2,
                "http://ok.test/",
            );
            stage.demand(client.create(order).await == CallResult::Done, "an order is accepted");
        }
        stage.demand(stage.passes_probe(node).await, &format!("node {node} stays ready"));
    }
    stage.net.set_mtu(usize::MAX);
    stage.recover(10_000).await;
}
