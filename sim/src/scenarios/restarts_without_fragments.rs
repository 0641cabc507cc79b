//! The network drops IP fragments. All nodes stay ready, and see each other alive, through two rolling restarts.

use crate::options::Options;
use crate::stage::Stage;

pub(super) fn options(seed: u64) -> Options {
    Options::without_faults(seed, if seed.is_multiple_of(10) { 30 } else { 9 })
}

pub(super) async fn play(stage: Stage) {
    let nodes = stage.options.nodes;
    stage.net.set_mtu(1_280);
    stage.found(nodes).await;
    stage.sleep_ms(10_000).await;
    stage.until_planned(0, 3, 3).await;
    let orders = stage.place_orders("order", 0, "http://ok.test/", 30).await;
    stage.breaks(None, "RollingRestart");
    for node in (0..nodes).chain(0..nodes) {
        stage.stop(node).await;
        stage.restart(node).await;
        stage.rest(10_000).await;
        stage.sleep_ms(2_000).await;
        for other in 0..nodes {
            stage.demand(stage.passes_probe(other).await, &format!("node {other} stays ready"));
        }
        let picture = stage.picture(node).await.unwrap_or_default();
        let shown = picture["nodes"].as_array().into_iter().flatten();
        let alive = shown.filter(|shown| shown["alive"] == true).count();
        stage.demand(
            alive == nodes,
            &format!("node {node} sees all nodes alive, not {alive}"),
        );
    }
    stage.demand_delivered(&orders, 5);
    stage.recover(5_000).await;
}
