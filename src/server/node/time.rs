//! The loops of a node for its wall clock: they store the trusted time, and correct due times that a wrong clock has computed.

use std::time::Duration;

use tokio::task::JoinSet;

use crate::config::Config;
use crate::node::World;
use xcron_cluster::raft::Groups;
use xcron_fire::scrub::Scrub;
use xcron_runtime::failure::Failure;
use xcron_runtime::searches::Searches;
use xcron_runtime::trusted_clock::{TrustedClock, keep_trusted};

/// Starts the loops.
pub(super) fn watch_time<P>(
    loops: &mut JoinSet<()>,
    groups: &Groups,
    searches: &Searches,
    world: &World<P>,
    trusted_clock: &TrustedClock,
    failure: &Failure,
) {
    let scrub = Scrub {
        groups: groups.clone(),
        searches: searches.clone(),
        trusted_clock: trusted_clock.clone(),
        clock: world.clock.clone(),
        failure: failure.clone(),
    };
    loops.spawn(scrub.run());
    loops.spawn(keep_trusted(trusted_clock.clone(), world.trusted_time.clone()));
}

/// Creates the trusted clock. It holds a jump that is large compared with the last trusted time of the previous run.
pub(super) fn trusted_clock<P>(config: &Config, world: &World<P>) -> TrustedClock {
    TrustedClock::new(
        world.clock.clone(),
        world.peers.is_some(),
        Duration::from_secs(config.clock_hold_secs),
        world.trusted_time.load(),
        world.metrics.trusted_clock.clone(),
    )
}
