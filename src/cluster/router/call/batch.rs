//! Does many writes at once: each node gets one call with the writes of all groups that it leads.
//!
//! Every write keeps a result of its own. Those that found no leader, or no room, are sent again until the time is over.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::router::call::{FORWARD_DEADLINE, Router, SEARCH, SEARCH_PAUSE, Trail, last, unavailable};
use crate::router::refusal::Refusal;
use crate::router::wire::{self, BatchResults, Codec, WriteReplyCodec};
use crate::router::{CallResult, Failed};
use xcron_core::intent::{Request, Written};
use xcron_types::id::{GroupId, NodeId};

/// The writes of one group that are not done yet, by their places in the batch.
#[derive(Default)]
struct Part {
    places: Vec<usize>,
    trail: Trail,
}

impl Router {
    /// Sends each write to the leader of its group. A write that has an error at its index in `checked` is not sent,
    /// and gets that error as its result.
    pub(in crate::router) async fn route_writes(
        &self,
        requests: &[Request],
        checked: &[CallResult<()>],
    ) -> Vec<CallResult<Written>> {
        let end = self.0.clock.monotonic() + SEARCH;
        // The first round replaces each of them. An empty text needs no memory.
        let mut results = vec![Err(unavailable("")); requests.len()];
        let mut parts: BTreeMap<GroupId, Part> = BTreeMap::new();
        for (place, request) in requests.iter().enumerate() {
            match checked.get(place).cloned().unwrap_or(Ok(())) {
                Ok(()) => parts.entry(self.group_of(&request.id)).or_default().places.push(place),
                Err(failed) => results[place] = Err(failed),
            }
        }
        loop {
            let left = end.saturating_sub(self.0.clock.monotonic()).min(FORWARD_DEADLINE);
            let mut leaders: BTreeMap<Option<NodeId>, Vec<(GroupId, Vec<usize>)>> = BTreeMap::new();
            for (group, mut part) in parts {
                let leader = part.trail.next(self, group);
                leaders.entry(leader).or_default().push((group, part.places));
            }
            let asked = leaders.into_iter().map(async |(leader, groups)| {
                let places = groups.iter().flat_map(|(_, places)| places);
                let writes: Vec<&Request> = places.map(|place| &requests[*place]).collect();
                (leader, groups, self.write_at(leader, &writes, left).await)
            });
            parts = BTreeMap::new();
            for (leader, groups, answers) in join_all(asked).await {
                let mut answers = answers.into_iter();
                for (group, places) in groups {
                    for (place, answer) in places.into_iter().zip(answers.by_ref()) {
                        let is_unknown = results[place] == Err(Failed::Unknown);
                        if let Err(refusal) = &answer
                            && !refusal.is_final()
                        {
                            let part = parts.entry(group).or_default();
                            part.places.push(place);
                            if let Refusal::NotLeader(told) = refusal {
                                part.trail = Trail::behind(leader, told.filter(|told| *told != self.0.node));
                            }
                        }
                        results[place] = answer.map_err(|refusal| last(refusal, is_unknown));
                    }
                }
            }
            if parts.is_empty() || self.0.clock.monotonic() >= end {
                return results;
            }
            tokio::time::sleep(SEARCH_PAUSE).await;
        }
    }

    /// Does the writes on this node's own replicas, or sends them to another node.
    async fn write_at(
        &self,
        node: Option<NodeId>,
        writes: &[&Request],
        deadline: Duration,
    ) -> Vec<Result<Written, Refusal>> {
        let Some(node) = node.filter(|node| *node != self.0.node) else {
            return self.0.replicas.write_all(writes).await;
        };
        let sent = self
            .send(Some(node), wire::tagged(wire::BATCH, &writes), deadline)
            .await;
        let refusal = match sent.map(|response| Codec::<BatchResults>::decode(&WriteReplyCodec, &response)) {
            Ok(Some(results)) if results.len() == writes.len() => return results,
            Ok(_) => wire::unreadable(),
            Err(refusal) => refusal,
        };
        vec![Err(refusal); writes.len()]
    }
}
