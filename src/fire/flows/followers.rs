//! Applies a target's limits and pause to the flows of its transactional timers, which are called its *followers*.
//!
//! | A follower's run | Waits for |
//! |---|---|
//! | queued | the follower's own limits, if it has any |
//! | cleared | the target's limits, together with the target's own runs and its other followers |
//! | permitted | a permit of the node, like any run |
//!
//! For example, the timers have a concurrency of 3, and their target a rate of one a second. Three timers are cleared,
//! and start a second apart. A cleared run keeps its slot in the follower's concurrency.

use crate::queues::TargetLoad;
use xcron_core::flow::Pace;
use xcron_core::target::Target;

/// A follower's rate clears at most the runs of this time, in microseconds. Otherwise runs would pile up behind a
/// paused target, and then start faster than that rate.
const CLEARED_AHEAD_US: u64 = 200_000;

/// A busy flow whose host has limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) flow: Target,
    pub(crate) host: Target,
    pub(crate) load: TargetLoad,
}

/// The load that a follower's own limits must judge, while `cleared` of its waiting runs have passed them.
pub(super) fn uncleared_load(load: TargetLoad, cleared: usize, pace: Option<Pace>) -> TargetLoad {
    let mut wanting = load.wanting;
    if let Some(rate) = pace.and_then(|pace| pace.rate) {
        let cleared_max = (CLEARED_AHEAD_US / rate.interval_us()).max(1);
        wanting = wanting.min(usize::try_from(cleared_max).unwrap_or(usize::MAX));
    }

    TargetLoad {
        wanting: wanting.saturating_sub(cleared),
        held: load.held + cleared,
    }
}

/// Divides `permits` among flows that want `wanted` each, one permit at a time, beginning with the flow whose `turn` it
/// is. Returns the share of each flow. Permits that nobody wants are dropped.
pub(super) fn share(mut permits: u32, wanted: &[usize], turn: &mut usize) -> Vec<u32> {
    let mut shares = vec![0; wanted.len()];
    let mut satisfied_in_a_row = 0;
    while permits > 0 && satisfied_in_a_row < wanted.len() {
        let index = *turn % wanted.len();
        *turn = index + 1;

        if (shares[index] as usize) < wanted[index] {
            shares[index] += 1;
            permits -= 1;
            satisfied_in_a_row = 0;
        } else {
            satisfied_in_a_row += 1;
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_permits_go_to_the_waiting_flows_in_turn() {
        let mut turn = 0;
        let shares = [(); 3].map(|()| share(1, &[100, 0, 100], &mut turn));
        assert_eq!(shares, [[1, 0, 0], [0, 0, 1], [1, 0, 0]]);
    }

    #[test]
    fn no_flow_gets_more_than_it_wants() {
        assert_eq!(share(10, &[1, 5], &mut 0), [1, 5]);
    }

    #[test]
    fn a_followers_rate_clears_only_a_few_runs_ahead() {
        let backlog = TargetLoad { wanting: 500, held: 0 };
        let pace = Pace {
            rate: Some("50/s".parse().expect("a rate")),
            concurrency: None,
        };
        assert_eq!(
            uncleared_load(backlog, 4, Some(pace)),
            TargetLoad { wanting: 6, held: 4 }
        );
    }
}
