//! All disks become slow together, and recover together. No leader may move, but the health report names the cause.

use crate::stage::Stage;

const ALL: &[usize] = &[0, 1, 2];

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.breaks(None, "SlowDisk");
    let before = stage.generations();

    stage.set_sync_ms(ALL, stage.slow_sync_ms()).await;
    stage.keep_creating(45).await;
    let report = stage.health_report().await;
    stage.demand(
        report.matches("The disk is slow").count() == ALL.len() && !report.contains("leaves its groups"),
        &format!("every disk is reported, and no node stands down: {report}"),
    );

    stage.set_sync_ms(ALL, 1).await;
    stage.keep_creating(20).await;
    stage.demand(stage.generations() == before, "no leader has moved");
    stage.recover(10_000).await;
}
