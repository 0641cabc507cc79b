//! The scenario `one_team_takes_all_it_can`, on nodes with so few permits that the first team's hanging flows could hold them all.

use crate::scenarios::one_team_takes_all_it_can::{self, play_with};
use crate::options::Options;
use crate::stage::Stage;

/// A namespace gets at most 32 flows into a group's window, and some node leads two groups. With more permits than these
/// flows can use, the window alone would protect the second team, and the share of permits would go untested.
const PERMITS: u32 = 48;
/// The other scenario has about five times as many permits, so the second team's rate is a fifth of the rate there.
const PER_SECOND: usize = 100;
/// Each hanging task holds a permit until its timeout, so trying them all takes longer with fewer permits.
const ALL_TRIED_SECS: u64 = 1_200;

pub(super) fn options(seed: u64) -> Options {
    let mut options = one_team_takes_all_it_can::options(seed);
    options.config.fire.in_flight_max = PERMITS;
    options.config.fire.in_flight_per_target_max = PERMITS;
    options
}

pub(super) async fn play(stage: Stage) {
    play_with(stage, PER_SECOND, ALL_TRIED_SECS).await;
}
