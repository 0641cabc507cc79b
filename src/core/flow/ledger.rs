//! Who may begin callbacks of a flow, and when. One node keeps the ledger of a flow: the leader of the flow's home group.
//!
//! The rate is kept by turns: each callback has a moment of its own, one interval after the one before, whichever node has it. So no
//! window of time has more of them than the rate allows. Turns are given for a short time ahead. A new leader does not know those that
//! the old one has given, and waits until they are over and one interval more. The turns of slower flows
//! are recorded (`turns.rs`).
//! The concurrency is kept by counting what each node has: it tells with every question. `seniority.rs` orders the nodes that wait.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::flow::Pace;
use crate::flow::seniority::OldestFirst;
use xcron_types::id::NodeId;

/// Turns begin at most this far ahead, in microseconds. Those of a node that dies are lost: 2 % of ten seconds.
const AHEAD_US: u64 = 200_000;
/// Like [`AHEAD_US`], for a node behind others with older runs. It gets only the turns that they would let lapse.
const AHEAD_OF_JUNIOR_US: u64 = 60_000;
/// A new leader does not wait longer than this for a turn that the old one may have given, in microseconds.
const FORMER_US: u64 = 10_000_000;
/// A node with callbacks on the way tells so at least this often, in microseconds.
pub const TELL_US: u64 = 1_000_000;
/// What a silent node had is forgotten after this time, in microseconds.
const FORGET_US: u64 = 5 * TELL_US;
/// A new leader waits this long before it lets callbacks begin whose number is limited: until every node has told what it has.
const LEARN_US: u64 = TELL_US + TELL_US / 2;
/// When to ask again if all places are taken, in microseconds. No answer names a shorter time.
const CONTENDED_US: u64 = 50_000;
/// Most callbacks of one answer.
const GRANT_MAX: u32 = 10_000;

/// What a node asks for. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Callbacks that could begin.
    pub wanted: u32,
    /// Callbacks on the way.
    pub held: u32,
    /// Time since the node's last turn, in microseconds.
    pub last_ago_us: Option<u64>,
}

/// What it gets. The times count from the answer on. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// So many callbacks may begin.
    pub count: u32,
    /// When the first may begin, in microseconds.
    pub after_us: u64,
    /// Time from one to the next, in microseconds.
    pub interval_us: u64,
    /// When to ask again if this is not enough, in microseconds.
    pub again_us: u64,
}

/// The ledger of one flow under one leadership.
#[derive(Clone, Debug)]
pub struct FlowLedger {
    /// When this node began to lead.
    since_us: u64,
    /// The last turn that is known.
    last_us: Option<u64>,
    /// The age of the recorded turn, and when it was read.
    recorded: Option<(u64, u64)>,
    /// What each node has, and when it has told so.
    held: BTreeMap<NodeId, (u32, u64)>,
    seniority: OldestFirst,
    asked_us: u64,
}

impl FlowLedger {
    /// `since_us`: since when this node leads, by a clock that never jumps.
    pub fn new(since_us: u64) -> Self {
        Self {
            since_us,
            last_us: None,
            recorded: None,
            held: BTreeMap::new(),
            seniority: OldestFirst::default(),
            asked_us: since_us,
        }
    }

    /// Whether nobody has asked for so long that a new ledger would grant the same.
    pub fn is_idle(&self, now_us: u64) -> bool {
        now_us > self.asked_us + AHEAD_US + FORMER_US.max(FORGET_US)
    }

    /// Whether the turns of a flow with this pace must be recorded.
    pub fn needs_record(pace: Pace) -> bool {
        pace.rate.is_some_and(|rate| rate.interval_us() > FORMER_US)
    }

    /// Takes over the recorded turn, which was `ago_us` before now.
    pub fn learn_recorded(&mut self, ago_us: u64, now_us: u64) {
        self.recorded.get_or_insert((ago_us, now_us));
    }

    /// Answers a node, and leaves the slots to nodes whose runs were due before `oldest_due_ms`. `now_us` is by the
    /// same clock.
    pub fn grant_by_age(&mut self, node: NodeId, ask: Ask, oldest_due_ms: u64, pace: Pace, now_us: u64) -> Grant {
        self.asked_us = now_us;
        let rank = self.seniority.take_rank(node, oldest_due_ms, now_us);
        let grant = self.grant_behind(self.seniority.wanted_ahead(rank), node, ask, pace, now_us);

        self.seniority
            .note_grant(rank, ask.wanted, grant.count, grant.again_us, now_us);
        grant
    }

    /// Answers a node, while others with older runs wait for `wanted_ahead` slots.
    fn grant_behind(&mut self, wanted_ahead: u32, node: NodeId, ask: Ask, pace: Pace, now_us: u64) -> Grant {
        self.held.retain(|_, (_, told_us)| now_us < *told_us + FORGET_US);
        self.held.insert(node, (ask.held, now_us));
        let mut count = ask.wanted.min(GRANT_MAX);
        let mut again_us = TELL_US;
        if let Some(most) = pace.concurrency {
            let learned_us = self.since_us + LEARN_US;
            let taken: u32 = self.held.values().map(|(held, _)| held).sum();
            let free = if now_us < learned_us {
                0
            } else {
                self.seniority
                    .available(most.saturating_sub(taken), wanted_ahead, most, now_us)
            };
            if free < count {
                (count, again_us) = (free, learned_us.saturating_sub(now_us).max(CONTENDED_US));
            }
        }
        let (mut after_us, mut interval_us) = (0, 0);
        if let Some(rate) = pace.rate {
            interval_us = rate.interval_us();
            self.learn_former(ask, now_us);
            let former_us = self.since_us + AHEAD_US + interval_us.min(FORMER_US);
            let next_us = self.last_us.map_or(0, |last_us| last_us + interval_us);
            let recorded_us =
                (self.recorded).map_or(0, |(ago_us, read_us)| (read_us + interval_us).saturating_sub(ago_us));
            let first_us = next_us.max(former_us).max(recorded_us).max(now_us);
            let ahead_us = if wanted_ahead > 0 { AHEAD_OF_JUNIOR_US } else { AHEAD_US };
            let room = (now_us + ahead_us)
                .checked_sub(first_us)
                .map_or(0, |room_us| room_us / interval_us + 1);
            count = count.min(u32::try_from(room).unwrap_or(u32::MAX));
            let next_us = first_us + u64::from(count) * interval_us;
            if count > 0 {
                self.last_us = Some(next_us - interval_us);
            }
            after_us = first_us - now_us;
            if count < ask.wanted {
                // Half of the time ahead is left then.
                let early_us = (next_us - now_us).saturating_sub(AHEAD_US / 2);
                again_us = again_us.min(early_us.max(CONTENDED_US));
            }
        }
        if let Some((held, _)) = self.held.get_mut(&node) {
            *held += count;
        }
        Grant {
            count,
            after_us,
            interval_us,
            again_us,
        }
    }

    /// Takes over a turn that an earlier leader has given. This leader knows its own better than a node that tells of them later.
    fn learn_former(&mut self, ask: Ask, now_us: u64) {
        let told_us = ask.last_ago_us.and_then(|ago_us| now_us.checked_sub(ago_us));
        let former_us = told_us.filter(|told_us| *told_us <= self.since_us + AHEAD_US);
        self.last_us = self.last_us.max(former_us);
    }
}

#[cfg(test)]
mod seniority_tests;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn pace(rate: Option<&str>, concurrency: Option<u32>) -> Pace {
        Pace {
            rate: rate.map(|text| text.parse().expect("a rate")),
            concurrency,
        }
    }

    const ALL: Ask = Ask {
        wanted: 1_000_000,
        held: 0,
        last_ago_us: None,
    };

    /// The moments at which callbacks may begin.
    fn moments(grant: Grant, now_us: u64) -> impl Iterator<Item = u64> {
        (0..u64::from(grant.count)).map(move |number| now_us + grant.after_us + number * grant.interval_us)
    }

    proptest! {
        /// Any number of nodes asks at any times, and every ten seconds the leader may change.
        #[test]
        fn no_ten_seconds_have_more_than_the_rate_allows(
            steps in proptest::collection::vec((0..4_u64, 1..400_000_u64, 1..200_u32, 0..200_u8), 1..600),
            rate in prop_oneof![Just("100/s"), Just("1000/s"), Just("7/s"), Just("30/m")],
        ) {
            let pace = pace(Some(rate), None);
            let (mut now_us, mut ledger, mut all) = (5 * SECOND_US, FlowLedger::new(SECOND_US), Vec::new());
            for (node, wait_us, wanted, fate) in steps {
                now_us += wait_us;
                if fate == 0 {
                    ledger = FlowLedger::new(now_us);
                }
                let grant = ledger.grant_behind(0, node, Ask { wanted, ..ALL }, pace, now_us);
                all.extend(moments(grant, now_us));
            }
            all.sort_unstable();
            let interval_us = pace.rate.expect("it has one").interval_us();
            for pair in all.windows(2) {
                prop_assert!(pair[1] - pair[0] >= interval_us, "{} and {} are too close", pair[0], pair[1]);
            }
        }

        /// What the nodes have on the way is never more than allowed, whenever they ask and whoever leads.
        #[test]
        fn no_more_run_at_the_same_time_than_allowed(
            steps in proptest::collection::vec((0..4_u64, 1..400_000_u64, 0..20_u32, 0..20_u32, 0..50_u8), 1..600),
            most in 1..30_u32,
        ) {
            let pace = pace(None, Some(most));
            let (mut now_us, mut ledger, mut running) = (5 * SECOND_US, FlowLedger::new(SECOND_US), [0_u32; 4]);
            let mut told_us = [now_us; 4];
            for (node, wait_us, wanted, ended, fate) in steps {
                now_us += wait_us;
                if fate == 0 {
                    ledger = FlowLedger::new(now_us);
                }
                // Whoever has callbacks on the way tells so in time.
                for other in 0..4_u64 {
                    let place = usize::try_from(other).expect("small");
                    if other == node || now_us >= told_us[place] + TELL_US / 2 {
                        let is_asking = other == node;
                        running[place] -= if is_asking { ended.min(running[place]) } else { 0 };
                        let ask = Ask { wanted: if is_asking { wanted } else { 0 }, held: running[place], ..ALL };
                        running[place] += ledger.grant_behind(0, other, ask, pace, now_us).count;
                        told_us[place] = now_us;
                    }
                }
                prop_assert!(running.iter().sum::<u32>() <= most, "{running:?}");
            }
        }
    }

    #[test]
    fn a_flow_that_always_wants_more_gets_its_rate() {
        let (pace, mut ledger) = (pace(Some("100/s"), None), FlowLedger::new(0));
        let (mut now_us, mut count) = (SECOND_US, 0);
        while now_us < 11 * SECOND_US {
            let grant = ledger.grant_behind(0, 1, ALL, pace, now_us);
            count += grant.count;
            now_us += grant.again_us;
        }
        assert!((1_000..=1_041).contains(&count), "{count}");
    }

    #[test]
    fn a_slow_rate_is_told_when_to_ask_again() {
        let (pace, mut ledger) = (pace(Some("1/m"), None), FlowLedger::new(0));
        assert_eq!(ledger.grant_behind(0, 1, ALL, pace, 61 * SECOND_US).count, 1);
        let none = ledger.grant_behind(0, 2, ALL, pace, 62 * SECOND_US);
        assert_eq!((none.count, none.again_us), (0, SECOND_US));
        assert_eq!(ledger.grant_behind(0, 2, ALL, pace, 121 * SECOND_US).count, 1);
    }

    #[test]
    fn nobody_is_told_to_ask_again_at_once() {
        for rate in [None, Some("100000/s"), Some("100/s"), Some("1/d")] {
            for most in [None, Some(1)] {
                let (pace, mut ledger) = (pace(rate, most), FlowLedger::new(0));
                for (wanted, held) in [(0, 1), (1, 0), (0, 1), (5, 1), (1_000_000, 1), (0, 0)] {
                    let ask = Ask { wanted, held, ..ALL };
                    let grant = ledger.grant_behind(0, 1, ask, pace, 20 * SECOND_US);
                    assert!(grant.again_us >= CONTENDED_US, "{pace:?} {ask:?}: {grant:?}");
                    assert!(
                        grant.count < wanted || grant.again_us == TELL_US,
                        "{pace:?} {ask:?}: {grant:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_new_leader_learns_the_last_turn_from_the_node_that_had_it() {
        let (pace, mut ledger) = (pace(Some("1/h"), None), FlowLedger::new(100 * SECOND_US));
        let told = Ask {
            last_ago_us: Some(50 * SECOND_US),
            ..ALL
        };
        assert_eq!(ledger.grant_behind(0, 1, told, pace, 101 * SECOND_US).count, 0);
        assert_eq!(ledger.grant_behind(0, 2, ALL, pace, 3_650 * SECOND_US).count, 0);
        assert_eq!(ledger.grant_behind(0, 2, ALL, pace, 3_651 * SECOND_US).count, 1);
    }

    #[test]
    fn a_slow_flow_begins_soon_and_a_faster_rate_counts_from_the_last_turn() {
        let mut ledger = FlowLedger::new(0);
        let slow = pace(Some("1/d"), None);
        assert_eq!(ledger.grant_behind(0, 1, ALL, slow, 5 * SECOND_US).count, 0);
        assert_eq!(ledger.grant_behind(0, 1, ALL, slow, 11 * SECOND_US).count, 1);
        assert_eq!(ledger.grant_behind(0, 1, ALL, slow, 20 * SECOND_US).count, 0);
        assert_eq!(
            ledger
                .grant_behind(0, 1, ALL, pace(Some("6/m"), None), 21 * SECOND_US)
                .count,
            1
        );
    }

    #[test]
    fn what_a_silent_node_had_is_free_again() {
        let (pace, mut ledger) = (pace(None, Some(3)), FlowLedger::new(0));
        assert_eq!(ledger.grant_behind(0, 1, ALL, pace, 2 * SECOND_US).count, 3);
        assert_eq!(ledger.grant_behind(0, 2, ALL, pace, 3 * SECOND_US).count, 0);
        assert_eq!(ledger.grant_behind(0, 2, ALL, pace, 8 * SECOND_US).count, 3);
    }
}
