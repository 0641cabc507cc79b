//! Two disks become slow, a few seconds apart. Both nodes hand over their groups, and never to each other.

use futures_util::future::join;

use crate::options::Options;
use crate::stage::Stage;

const SLOW: &[usize] = &[1, 2];

/// Three nodes for even seeds, and five for odd ones.
pub(super) fn options(seed: u64) -> Options {
    let nodes = if seed.is_multiple_of(2) { 3 } else { 5 };
    Options { groups: 16, ..Options::without_faults(seed, nodes) }
}

pub(super) async fn play(stage: Stage) {
    stage.found(stage.options.nodes).await;
    stage.sleep_ms(15_000).await;
    stage.until_planned(0, 3, 3).await;
    stage.breaks(None, "SlowDisk");

    let orders = stage.place_orders("due", 0, "http://ok.test/", 45).await;
    let sync_ms = stage.slow_sync_ms();
    stage.set_sync_ms(&SLOW[..1], sync_ms).await;
    stage.sleep_ms(5_000).await;
    stage.set_sync_ms(SLOW, sync_ms).await;
    join(stage.keep_creating(20), stage.demand_no_gain(SLOW, 60)).await;
    stage.demand(stage.groups_led_by(SLOW).is_empty(), "the slow nodes lead nothing");
    stage.demand_delivered(&orders, 12);

    stage.set_sync_ms(SLOW, 1).await;
    stage.sleep_ms(30_000).await;
    stage.until_planned(0, 3, 3).await;
    stage.recover(10_000).await;
}
