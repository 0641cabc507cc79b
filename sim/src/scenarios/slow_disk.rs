//! One disk of three becomes slow. Its node hands over all groups, stays down while the fault lasts, and returns after
//! the repair. Before that, one long sync must move nothing.

use crate::stage::Stage;

const SLOW: &[usize] = &[2];

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.breaks(None, "SlowDisk");

    let before = stage.generations();
    stage.set_sync_ms(SLOW, 2_500).await;
    stage.sleep_ms(1_500).await;
    stage.set_sync_ms(SLOW, 1).await;
    stage.keep_creating(15).await;
    stage.demand(stage.generations() == before, "one long sync moves nothing");

    stage.set_sync_ms(SLOW, stage.slow_sync_ms()).await;
    stage.keep_creating(40).await;
    stage.demand(stage.groups_led_by(SLOW).is_empty(), "the slow node leads nothing");

    let before = stage.generations();
    stage.demand(stage.keep_creating(15).await == 0, "every create succeeds");

    stage.set_sync_ms(SLOW, 1).await;
    stage.sleep_ms(12_000).await;
    stage.set_sync_ms(SLOW, stage.slow_sync_ms()).await;
    stage.sleep_ms(45_000).await;
    stage.demand(stage.generations() == before, "the idle node stays down through a brief recovery");

    let report = stage.health_report().await;
    stage.demand(
        report.contains("its disk has been slow") && !report.contains("CPU") && !report.contains("network"),
        &format!("the report blames the disk: {report}"),
    );

    stage.set_sync_ms(SLOW, 1).await;
    stage.sleep_ms(30_000).await;
    stage.until_planned(0, 3, 3).await;
    stage.recover(10_000).await;
}
