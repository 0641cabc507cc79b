//! A disk hangs while the cluster is idle. Its node hands over its groups before any write has to fail.

use crate::stage::Stage;

const HUNG: &[usize] = &[2];

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.sleep_ms(5_000).await;
    stage.breaks(None, "a hung disk");

    stage.set_sync_ms(HUNG, 40_000).await;
    stage.sleep_ms(25_000).await;
    stage.demand(stage.groups_led_by(HUNG).is_empty(), "the node leads nothing");
    stage.demand(stage.keep_creating(10).await == 0, "every create succeeds");

    stage.set_sync_ms(HUNG, 1).await;
    stage.sleep_ms(45_000).await;
    stage.until_planned(0, 3, 3).await;
    stage.recover(10_000).await;
}
