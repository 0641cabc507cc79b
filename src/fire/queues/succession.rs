//! Fast path for bursts: passes a finished item's permit to the next item of the same flow, without updating the wait
//! queues.

use std::hash::Hash;

use crate::queues::health::Health;
use crate::queues::{FlowQueue, Queues, Space};

/// While less than `1 / PLENTY_DIVISOR` of all permits is in use, fair sharing never denies one to a flow with a
/// responsive target.
const PLENTY_DIVISOR: usize = 3;

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Starts the successor of a finished item: passes its concurrency permit straight to the next waiting item of the
    /// same flow, and returns that item.
    ///
    /// This is a shortcut for [`Self::finish`] followed by [`Self::pop_at`], when the flow is certain to get the permit
    /// and nothing else could start. Otherwise it returns `None` and changes nothing.
    pub fn succeed(&mut self, flow: K) -> Option<T> {
        if !self.may_bypass_fair_sharing(flow) {
            return None;
        }

        // The freed permit starts exactly one item only if nothing but the flow's own concurrency limit holds its items
        // back. An unresponsive receiver or a namespace's quota could hold them back too.
        let queue = self.by_flow.get_mut(&flow)?;
        let namespace = self.namespaces.get_mut(&queue.owner.namespace)?;
        if !queue.is_responsive_and_at_limit() || namespace.has_quota() {
            return None;
        }

        let successor = queue.waiting.pop_front()?;
        self.waiting -= 1;
        namespace.waiting -= 1;

        // Each start gets the next turn number, and among equals the lowest number is served first. So giving it to the
        // flow, its host and its namespace moves them to the back of the round robin.
        self.turns += 1;
        let turn = self.turns;
        queue.note_successor_started(turn);
        namespace.move_to_back_with_host(queue.owner.host, turn);

        Some(successor)
    }

    /// Whether no other flow competes for a concurrency permit, and one such permit is all that the flow's next item
    /// needs. An item may also need a second one while it connects, or the consent of its flow's limiter.
    fn may_bypass_fair_sharing(&self, flow: K) -> bool {
        let permits_in_use = self.permits;
        let is_uncontended = permits_in_use * PLENTY_DIVISOR < self.limits.in_flight_max && self.ready.is_empty();
        is_uncontended && !self.counts_connecting && !self.needs_permit(flow)
    }
}

impl<K: Copy + Ord + Hash> Space<K> {
    /// Gives the namespace and one of its hosts the newest `turn` in the round robin, because they were just served.
    fn move_to_back_with_host(&mut self, host: K, turn: u64) {
        self.turn = turn;
        self.share.served(host, turn);
    }
}

impl<K, T> FlowQueue<K, T> {
    fn is_responsive_and_at_limit(&self) -> bool {
        self.record.health() == Health::Answers && self.in_flight == self.allowed() && self.slow.is_empty()
    }

    /// Updates the flow's rank in fair sharing after one item has replaced another. The flow must have no limiter.
    fn note_successor_started(&mut self, turn: u64) {
        self.turn = turn;
        // Each response earns the flow a few starts with priority, and this was one.
        self.record.credit = self.record.credit.saturating_sub(1);

        let is_permitted_by_limiter = true;
        self.stand(is_permitted_by_limiter);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use crate::queues::{FlowOwner, QueueLimits, Queues, Reaction};

    fn push(queues: &mut Queues<u8, usize>, flow: u8, item: usize) {
        let (namespace, host) = (["a", "b"][usize::from(flow / 3)].into(), 10 + flow / 2);
        queues.push_for(flow, &FlowOwner { namespace, host }, item);
    }

    fn drain(queues: &mut Queues<u8, usize>) -> Vec<(u8, usize)> {
        std::iter::from_fn(|| queues.pop()).collect()
    }

    #[test]
    fn a_flow_at_its_limit_keeps_its_permit() {
        let mut queues = Queues::new(QueueLimits {
            in_flight_max: 100,
            in_flight_per_target_max: 2,
        });
        (0..9).for_each(|item| push(&mut queues, 0, item));
        assert_eq!(drain(&mut queues), [(0, 0), (0, 1)]);
        queues.record_reaction(0, Reaction::Answer, Duration::ZERO);
        assert_eq!(queues.succeed(0), Some(2));
        assert_eq!(queues.counts(0), (6, 2));
    }

    mod long {
        use super::*;

        proptest! {
            #[test]
            fn it_starts_what_finish_and_pop_would(
                (in_flight_max, in_flight_per_target_max) in (4..24_usize, 1..5_usize),
                steps in prop::collection::vec((0..20_u8, 0..12_u8), 1..600),
            ) {
                let limits = QueueLimits { in_flight_max, in_flight_per_target_max };
                let (mut short, mut long) = (Queues::new(limits), Queues::new(limits));
                for (step, (kind, flow)) in steps.into_iter().enumerate() {
                    // Map most random values to flow 0, so that it is the busiest flow.
                    let flow = flow.saturating_sub(7);
                    if kind < 2 {
                        for queues in [&mut short, &mut long] {
                            (0..6).for_each(|item| push(queues, flow, 6 * step + item));
                        }
                    } else if long.counts(flow).1 > 0 {
                        let reaction = if kind == 2 { Reaction::Silence } else { Reaction::Answer };
                        for queues in [&mut short, &mut long] {
                            queues.record_reaction(flow, reaction, Duration::from_secs(step as u64));
                        }
                        long.finish(flow);
                        if let Some(item) = short.succeed(flow) {
                            prop_assert_eq!(drain(&mut long), [(flow, item)]);
                        } else {
                            short.finish(flow);
                        }
                    }
                    prop_assert_eq!(drain(&mut short), drain(&mut long));
                    prop_assert_eq!((short.waiting(), short.in_flight()), (long.waiting(), long.in_flight()));
                }
            }
        }
    }
}
