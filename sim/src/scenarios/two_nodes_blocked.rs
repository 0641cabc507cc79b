//! Two nodes of three cannot reach a receiver. Only one may stand down, and it must give its groups to the third node.
//! When the third is blocked too, nothing moves.

use crate::stage::Stage;

const SHOP: &str = "http://ok-shop.test/";
const BLOCKED: &[usize] = &[1, 2];

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.breaks(None, "EgressBlocked");

    stage.targets.set_blocked(&[(1, SHOP), (2, SHOP)]);
    stage.place_orders("shop", 0, SHOP, 10).await;
    stage.demand_no_gain(BLOCKED, 60).await;
    stage.demand(
        BLOCKED.iter().any(|node| stage.groups_led_by(&[*node]).is_empty()),
        "one blocked node leads nothing",
    );

    let before = stage.generations();
    stage.targets.set_blocked(&[(0, SHOP), (1, SHOP), (2, SHOP)]);
    stage.sleep_ms(70_000).await;
    stage.demand(stage.generations() == before, "nothing moves while all are blocked");

    stage.targets.set_blocked(&[]);
    stage.until_planned(0, 3, 3).await;
    stage.recover(10_000).await;
}
