//! Checks that Raft leadership moves away from a node that cannot reach a callback receiver which the other nodes can
//! reach. No leader may move if the receiver fails for all nodes, or if another receiver then blocks a second node.

use crate::stage::Stage;

const SHOP: &str = "http://ok-shop.test/";
const BANK: &str = "http://ok-bank.test/";

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let groups = || 0..stage.options.groups;
    let generations = || groups().map(|group| stage.generation(group)).collect::<Vec<_>>();
    stage.breaks(None, "EgressBlocked");

    let (before, voters) = (generations(), stage.voters_of(0).await);
    stage.targets.set_outage("ok-shop", true);
    stage.place_orders("outage", 0, SHOP, 10).await;
    stage.place_orders("error", 0, "http://broken.test/", 10).await;
    stage.place_orders("slow", 0, "http://accept.test/", 2).await;
    stage.place_orders("flaky", 0, "http://refuse.test/", 2).await;
    stage.sleep_ms(stage.dice("outage").within(6_000..12_000)).await;
    stage.targets.set_outage("ok-shop", false);
    stage.sleep_ms(20_000).await;
    stage.demand(
        generations() == before,
        "a receiver that fails for everyone moves no leader",
    );

    stage.targets.set_blocked(&[(1, SHOP)]);
    let orders = stage.place_orders("shop", 0, SHOP, 20).await;
    stage.sleep_ms(50_000).await;
    stage.demand_delivered(&orders, 60);
    stage.demand(
        groups().all(|group| stage.leader(group) != Some(1)),
        "the blocked node leads nothing",
    );

    let before = generations();
    stage.targets.set_blocked(&[(1, SHOP), (2, BANK)]);
    stage.place_orders("bank", 0, BANK, 20).await;
    stage.sleep_ms(70_000).await;
    stage.demand(
        generations() == before,
        "a target that blocks a second node moves nothing",
    );
    stage.demand(stage.voters_of(0).await == voters, "no replica has moved");

    stage.targets.set_blocked(&[]);
    stage.until_planned(0, 3, 3).await;
    stage.recover(10_000).await;
}
