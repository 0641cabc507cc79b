//! One process runs for only a few milliseconds each second, as under a tight CPU limit. The health report must blame
//! the CPU, and neither the network nor the disk.

use futures_util::future::join;

use crate::stage::{Act, Stage};

const STARVED: usize = 2;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.breaks(None, "StarvedNode");

    let starve = async {
        for _ in 0..60 {
            stage.act(Act::Pause(STARVED)).await;
            stage.sleep_ms(900).await;
            stage.act(Act::Resume(STARVED)).await;
            stage.sleep_ms(40).await;
        }
    };
    let read_report = async {
        stage.keep_creating(45).await;
        stage.health_report().await
    };
    let ((), report) = join(starve, read_report).await;

    let blames_another = ["network", "firewall", "disk"].iter().any(|word| report.contains(word));
    stage.demand(
        report.contains("short of CPU time") && !blames_another,
        &format!("the report blames the CPU: {report}"),
    );
    stage.recover(10_000).await;
}
