//! The ledgers of the flows whose home is on this node. Other nodes ask them through `flows/requests.rs`.
//!
//! The home of a flow is a group, as for a task; its leader keeps the ledger in memory. `core/flow/ledger.rs` says what a new
//! leader does without the old ledger.

pub(super) mod requests;

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::raft::Groups;
use xcron_core::flow::{Ask, FlowLedger, Grant, Pace, TELL_US};
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;
use xcron_types::id::{GroupId, NodeId};

/// The ledgers on this node.
#[derive(Debug, Default)]
pub struct FlowLedgers(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The groups that this node leads: generation, and since when, in microseconds.
    led: HashMap<GroupId, (u64, u64)>,
    /// The ledgers, with the generation of their groups.
    flows: HashMap<Target, (u64, FlowLedger)>,
    /// When idle ledgers were last dropped, in microseconds.
    swept_us: u64,
}

impl FlowLedgers {
    /// Notes since when this node leads its groups, and drops idle ledgers. Called often, so that a ledger that is needed later knows it.
    pub(super) fn note_led(&self, groups: &Groups, clock: &dyn Clock) -> usize {
        let now_us = micros(clock);
        let led = groups.with_tasks();
        let led = led.filter_map(|group| Some((group.id(), group.leads()?.generation)));
        let mut inner = self.0.lock();
        if now_us >= inner.swept_us + TELL_US {
            inner.swept_us = now_us;
            inner.flows.retain(|_, (_, ledger)| !ledger.is_idle(now_us));
        }

        let before = std::mem::take(&mut inner.led);
        inner.led = led
            .map(|(group, generation)| {
                let known = before.get(&group).filter(|(known, _)| *known == generation);
                (group, known.copied().unwrap_or((generation, now_us)))
            })
            .collect();
        inner.led.len()
    }

    /// Answers a node that asks for callbacks of a flow. This node leads the flow's home under this generation. The recorded
    /// turn, if there is one, was `recorded_ago_ms` before now.
    pub(super) fn grant(
        &self,
        home: (GroupId, u64),
        flow: Target,
        request: SlotRequest,
        recorded_ago_ms: Option<u64>,
        clock: &dyn Clock,
    ) -> Grant {
        let now_us = micros(clock);
        let (group, generation) = home;
        let mut inner = self.0.lock();
        let since = inner.led.get(&group).filter(|(led, _)| *led == generation);
        let since_us = since.map_or(now_us, |(_, since_us)| *since_us);
        let ledger = inner
            .flows
            .entry(flow)
            .or_insert_with(|| (generation, FlowLedger::new(since_us)));
        if ledger.0 != generation {
            *ledger = (generation, FlowLedger::new(since_us));
        }
        if let Some(ago_ms) = recorded_ago_ms {
            ledger.1.learn_recorded(ago_ms.saturating_mul(1_000), now_us);
        }

        let Asked { node, ask, pace } = request.asked;
        ledger.1.grant_by_age(node, ask, request.oldest_due_ms, pace, now_us)
    }

    pub(super) fn forget(&self, flow: Target) {
        self.0.lock().flows.remove(&flow);
    }
}

/// Who asks, and for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Asked {
    pub node: NodeId,
    pub ask: Ask,
    pub pace: Pace,
}

/// A node's request for slots.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotRequest {
    asked: Asked,
    /// When the node's oldest waiting run was due.
    oldest_due_ms: u64,
}

fn micros(clock: &dyn Clock) -> u64 {
    u64::try_from(clock.monotonic().as_micros()).unwrap_or(u64::MAX)
}
