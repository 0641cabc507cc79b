//! Prepares the decision of deletes and resolves: bars the sends of their tasks, and waits briefly for attempts in flight.

use std::time::Duration;

use crate::raft::{Bar, Group};
use crate::router::replica::Replicas;
use xcron_core::intent::{Intent, Request, Sends};
use xcron_core::release::Feature;
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_WAIT_MS;

/// How often a waiting delete looks again.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// The bars for the writes of one call in one group.
pub(super) struct Bars {
    /// `None` while only operations of release 0.1.0 may be proposed.
    generation: Option<u64>,
    /// By the place of the write. Empty if no write needs a bar.
    bars: Vec<Option<Bar>>,
}

impl Bars {
    /// What the decision of this write may rely on.
    pub(super) fn sends(&self, place: usize) -> Option<Sends> {
        let bar = self.bars.get(place).and_then(Option::as_ref);
        bar.map(Bar::sends).or(self.generation.map(Sends::unknown))
    }

    /// The bar that the proposal of this write must hold. Those that stay here are lifted when this is dropped.
    pub(super) fn take(&mut self, place: usize) -> Option<Bar> {
        self.bars.get_mut(place)?.take()
    }
}

impl Replicas {
    /// Bars the tasks that are deleted or resolved by the writes whose place `is_open`. All of them wait together, and no longer than
    /// `waits_until`, which the first wait of a call sets.
    pub(super) async fn bar(
        &self,
        group: &Group,
        writes: &[(TaskKey, &Request)],
        is_open: impl Fn(usize) -> bool,
        waits_until: &mut Option<Duration>,
    ) -> Bars {
        let needs_bar = |place: &usize| {
            matches!(
                writes[*place].1.intent,
                Intent::Delete(_) | Intent::DeleteIfUnsent(_) | Intent::Resolve(..) | Intent::ResolvePeriod(..)
            ) && is_open(*place)
        };
        let mut open: Vec<usize> = (0..writes.len()).filter(needs_bar).collect();
        // Only a bar needs the generation. If the leadership has ended, no operation with generation 0 is applied.
        let generation = || {
            open.first()
                .and_then(|_| group.leads())
                .map_or(0, |lead| lead.generation)
        };
        let is_upgraded = if open.is_empty() {
            self.0.hints.supports(Feature::Lifecycle)
        } else {
            self.0.hints.may_record(group)
        };
        let generation = is_upgraded.then(generation);
        let (mut bars, mut is_last) = (Vec::new(), false);
        while let Some(generation) = generation.filter(|_| !open.is_empty()) {
            bars.resize_with(writes.len(), || None);
            open.retain(|&place| {
                // The new bar is set before the old one is lifted.
                bars[place] = group.bar(generation, writes[place].0);
                bars[place].as_ref().is_none_or(Bar::is_in_flight)
            });
            if open.is_empty() || is_last || group.leads().is_none_or(|lead| lead.generation != generation) {
                break;
            }
            let now = self.0.clock.monotonic();
            let end = *waits_until.get_or_insert(now + Duration::from_millis(DELETE_WAIT_MS));
            is_last = now >= end;
            // On a slow disk the report may be proposed already. The delete would be committed behind it anyway.
            if is_last && self.barrier(group).await.is_err() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Bars { generation, bars }
    }
}
