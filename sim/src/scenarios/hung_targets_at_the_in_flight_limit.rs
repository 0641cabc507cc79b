//! Like `many_hung_targets`, but with large windows: all due tasks fit into memory. Those of a hung target wait in its queue,
//! and only the limit of requests in flight is low.

use xcron_server::config::Config;

use crate::scenarios::many_hung_targets;
use crate::stage::Stage;
use crate::options::Options;

/// The limit of requests in flight is low.
pub(super) fn options(seed: u64) -> Options {
    let mut config = Config::default();
    config.retry.is_stated = true;
    config.fire.in_flight_max = 64;
    config.fire.in_flight_per_target_max = 64;
    Options {
        config,
        ..Options::without_faults(seed, 3)
    }
}

pub(super) async fn play(stage: Stage) {
    many_hung_targets::play(stage).await;
}
