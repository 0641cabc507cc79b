//! Applies several limits to one queue. The run of a transactional timer passes up to three, each of which other queues
//! may share:
//!
//! 1. the flow of its handler, `timers-HASH:HANDLER`
//! 2. the flow `timers-HASH`
//! 3. its target
//!
//! The run of a flow that matches a pattern passes that flow's limit, and then its target's.
//!
//! A run that has passed one limit and waits for the next is *cleared*, and keeps its slot in the first.
//! For example, the timers have a concurrency of 3, and their target a rate of one a second. Three timers are cleared,
//! and start a second apart.

use crate::queues::TargetLoad;
use xcron_core::flow::{Pace, parts_of, timers_flow_of};
use xcron_core::target::Target;

/// A rate clears at most the runs of this time, in microseconds. Otherwise runs would pile up behind a paused target,
/// and then start faster than that rate.
const CLEARED_AHEAD_US: u64 = 200_000;

/// The queue of a flow whose runs must pass at least one limit.
#[derive(Clone, Debug)]
pub(crate) struct LimitedQueue {
    pub(crate) flow: Target,
    /// The limited flows that the queue's runs must pass, in their order.
    pub(crate) limits: Vec<Target>,
    pub(crate) load: TargetLoad,
    /// The waiting runs that the receiver has room for, and that have passed the limits applied so far.
    pub(crate) runs_at_next_limit: usize,
    /// When the first waiting run was due, or `u64::MAX` if there is none.
    pub(crate) oldest_due_ms: u64,
    /// How many runs the last limit has let pass.
    pub(crate) may_start: u32,
}

impl LimitedQueue {
    pub(super) fn is_last_limit(&self, limit_key: Target) -> bool {
        self.limits.last() == Some(&limit_key)
    }
}

/// The order in which limits are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Any named flow but `timers-HASH`.
    Own,
    Timers,
    Target,
}

impl Stage {
    pub(super) fn of(flow_key: &str) -> Self {
        let (_, name) = parts_of(flow_key);
        match timers_flow_of(name) {
            Some(timers) if timers == name => Self::Timers,
            _ if name.contains("://") => Self::Target,
            _ => Self::Own,
        }
    }
}

/// The load that a limit before the last must judge, while `cleared` of a queue's waiting runs have passed it.
pub(super) fn demand_on_earlier_limit(load: TargetLoad, cleared: usize, pace: Option<Pace>) -> TargetLoad {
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

/// Divides `permits` round robin among flows that want `wanted` each, starting at the index `next_flow`, which is
/// advanced for the next call. Returns each flow's share, and drops the permits that nobody wants.
///
/// For example, 5 permits for flows that want `[1, 9, 9]` give `[1, 2, 2]`.
pub(super) fn share(mut permits: u32, wanted: &[usize], next_flow: &mut usize) -> Vec<u32> {
    let mut shares = vec![0; wanted.len()];
    let mut satisfied_in_a_row = 0;
    while permits > 0 && satisfied_in_a_row < wanted.len() {
        let index = *next_flow % wanted.len();
        *next_flow = index + 1;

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
    fn a_child_flows_rate_clears_only_a_few_runs_ahead() {
        let backlog = TargetLoad { wanting: 500, held: 0 };
        let pace = Pace {
            rate: Some("50/s".parse().expect("a rate")),
            concurrency: None,
        };
        assert_eq!(
            demand_on_earlier_limit(backlog, 4, Some(pace)),
            TargetLoad { wanting: 6, held: 4 }
        );
    }
}
