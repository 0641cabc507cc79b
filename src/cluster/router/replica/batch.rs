//! Decides many writes of one group against the same state, and proposes their operations in as few log entries as possible.
//!
//! The writes of one task are done one after the other, in their order. Called for the batches of this node's clients and of
//! other nodes.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use tokio::sync::Mutex;

use crate::raft::{DeleteBarrier, Group};
use crate::router::read::READS_MAX;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::replica::lifecycle::{DeleteBarriers, SharedDeadline};
use crate::router::replica::search::SearchBudget;
use crate::router::replica::{before_freeze, fail_if_frozen};
use xcron_core::intent::{Decision, Request, Undecided, Written, decide_unread, decide_with};
use xcron_core::op::{EncodedOps, Op, Reply};
use xcron_types::id::{GroupId, TaskKey};

/// The operations of one log entry. Each has the place of its write, and the result of the write once it is applied.
#[derive(Default)]
struct EntryPart {
    ops: EncodedOps,
    writes: Vec<(usize, Written)>,
    fences: Vec<DeleteBarrier>,
}

/// The writes of one group, and the results so far.
struct GroupBatch<'r> {
    requests: Vec<(TaskKey, &'r Request)>,
    results: Vec<Option<Result<Written, Refusal>>>,
    /// This replica has applied everything that was acknowledged before the batch came. Only then is a decision without a log
    /// entry valid.
    is_settled: bool,
    /// Tasks with a write that may be sent again. Their later writes must not overtake it, so they get the same refusal.
    refused: BTreeMap<TaskKey, Refusal>,
}

impl Replicas {
    /// Does writes of several groups. The results have the order of the writes.
    pub(in crate::router) async fn write_all(&self, writes: &[&Request]) -> Vec<Result<Written, Refusal>> {
        let mut groups: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        let writes: Vec<_> = writes.iter().map(|write| (write.id.key(), *write)).collect();
        for (place, (key, _)) in writes.iter().enumerate() {
            let group = self.groups().group_of(*key);
            groups.entry(group).or_default().push(place);
        }
        // The lock also makes the groups decide one after the other, so that one pause lets other tasks run.
        let spent = Mutex::default();
        let done = groups.into_iter().map(async |(group, places)| {
            let own = places.iter().map(|place| writes[*place]).collect();
            (places, self.write_group(group, own, &spent).await)
        });
        let mut results = vec![Err(Refusal::Unknown); writes.len()];
        for (places, done) in join_all(done).await {
            for (place, result) in places.into_iter().zip(done) {
                results[place] = result;
            }
        }
        results
    }

    async fn write_group(
        &self,
        id: GroupId,
        requests: Vec<(TaskKey, &Request)>,
        spent: &Mutex<SearchBudget>,
    ) -> Vec<Result<Written, Refusal>> {
        let group = match self.led(id).and_then(|group| fail_if_frozen(&group).map(|()| group)) {
            Ok(group) => group,
            Err(refusal) => return vec![Err(refusal); requests.len()],
        };
        let mut batch = GroupBatch {
            results: vec![None; requests.len()],
            requests,
            is_settled: false,
            refused: BTreeMap::new(),
        };
        let mut fence_deadline = SharedDeadline::default();
        for _ in 0..READS_MAX {
            let is_open = |place: usize| batch.results[place].is_none();
            let fences = self
                .set_delete_barriers(&group, &batch.requests, is_open, &mut fence_deadline)
                .await;
            let (entries, needs_barrier) = batch.decide(self, &group, fences, &mut *spent.lock().await).await;
            let proposed = entries.into_iter().map(async |entry| {
                let replies = self.propose_barred(&group, entry.ops, entry.fences).await;
                (entry.writes, replies.and_then(|replies| before_freeze(&group, replies)))
            });
            for (writes, replies) in join_all(proposed).await {
                // An entry that was committed and applied after the batch came is as good as a read barrier.
                batch.is_settled |= replies.is_ok();
                batch.take(writes, replies);
            }
            if needs_barrier && !batch.is_settled {
                match self.barrier(&group).await {
                    Ok(()) => batch.is_settled = true,
                    Err(refusal) => batch.refuse_rest(&refusal),
                }
            }
            if batch.results.iter().all(Option::is_some) {
                break;
            }
        }
        batch.refuse_rest(&Refusal::Failed("too many concurrent updates; retry".into()));
        batch.results.into_iter().flatten().collect()
    }
}

impl GroupBatch<'_> {
    /// Decides the writes without a result. Returns the operations, and whether a read barrier is needed before the rest can be
    /// decided.
    async fn decide(
        &mut self,
        replicas: &Replicas,
        group: &Group,
        mut fences: DeleteBarriers,
        spent: &mut SearchBudget,
    ) -> (Vec<EntryPart>, bool) {
        let (mut moment, limits) = (replicas.moment(), replicas.limits());
        let (mut entries, mut needs_barrier) = (vec![EntryPart::default()], false);
        // The tasks with a write that has no result in this round. Their later writes wait for the next one.
        let mut changing = BTreeSet::new();
        // A batch is mostly new or repeated as a whole. So after the first new task, further creates are proposed without a read.
        let mut has_new_task = false;
        for (place, (result, &(key, request))) in self.results.iter_mut().zip(&self.requests).enumerate() {
            if result.is_some() || changing.contains(&key) {
                continue;
            }
            if let Some(refusal) = self.refused.get(&key) {
                *result = Some(Err(refusal.clone()));
                continue;
            }
            let is_new =
                has_new_task && !self.is_settled && limits.takes_more && !replicas.quotas().has(request.id.namespace());
            if spent.must_yield() {
                tokio::task::yield_now().await;
                moment = replicas.moment();
            }
            let sends = fences.sends(place);
            let quick = spent.quickly(|| {
                let unread = is_new.then(|| decide_unread(request, moment)).flatten();
                unread.map_or_else(|| decide_with(request, group.store().as_ref(), moment, sends), Ok)
            });
            let decided = match quick {
                Some(decided) => decided,
                // Before the barrier a rejection is not valid, and the long search would have to be made twice.
                None if !self.is_settled => {
                    needs_barrier = true;
                    break;
                }
                None => match Box::pin(replicas.decide_off_thread(group, request, sends, spent)).await {
                    Ok(decided) => decided,
                    Err(refusal) => {
                        self.refused.insert(key, refusal.clone());
                        *result = Some(Err(refusal));
                        continue;
                    }
                },
            };
            *result = match decided {
                Ok(Decision::Propose(mut op, written)) => match replicas.check(limits, group, &op, written, request) {
                    Ok(()) => {
                        group.store().header_keys.seal(&mut op);
                        has_new_task |= written.is_new;
                        add(&mut entries, &op, (place, written), fences.take(place));
                        None
                    }
                    Err(refusal) => Some(Err(refusal)),
                },
                Err(Undecided::Raced) => None,
                Err(Undecided::View(error)) => Some(Err(error.into())),
                Ok(Decision::Already(written)) if self.is_settled => Some(Ok(written)),
                Err(Undecided::Rejected(rejection)) if self.is_settled => Some(Err(Refusal::Rejected(rejection))),
                Ok(Decision::Already(_)) | Err(Undecided::Rejected(_)) => {
                    needs_barrier = true;
                    None
                }
            };
            match result {
                None => drop(changing.insert(key)),
                Some(Err(refusal)) if !refusal.is_final() => drop(self.refused.insert(key, refusal.clone())),
                Some(_) => {}
            }
        }
        entries.retain(|entry| !entry.writes.is_empty());
        (entries, needs_barrier)
    }

    /// Takes over the replies to the operations of one entry. A task that has changed since the decision is decided again.
    fn take(&mut self, writes: Vec<(usize, Written)>, replies: Result<Vec<Reply>, Refusal>) {
        match replies {
            Ok(replies) => {
                for ((place, written), reply) in writes.into_iter().zip(replies) {
                    self.results[place] = (reply == Reply::Done).then_some(Ok(written));
                }
            }
            Err(refusal) => {
                for (place, _) in writes {
                    self.results[place] = Some(Err(refusal.clone()));
                    self.refused.insert(self.requests[place].0, refusal.clone());
                }
            }
        }
    }

    fn refuse_rest(&mut self, refusal: &Refusal) {
        for result in self.results.iter_mut().filter(|result| result.is_none()) {
            *result = Some(Err(refusal.clone()));
        }
    }
}

/// Adds an operation to the last entry, or to a new one if that is full.
fn add(entries: &mut Vec<EntryPart>, op: &Op<'_>, write: (usize, Written), bar: Option<DeleteBarrier>) {
    let last = entries.last_mut().expect("there is at least one entry");
    if let Some(ops) = last.ops.push(op) {
        entries.push(EntryPart {
            ops,
            ..EntryPart::default()
        });
    }
    let last = entries.last_mut().expect("there is at least one entry");
    last.writes.push(write);
    last.fences.extend(bar);
}
