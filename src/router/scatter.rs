//! Asks all groups at the same time, and combines their answers. The result lists the groups that did not answer.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use crate::core::flow::flow_key_of;
use crate::core::forecast::TargetForecast;
use crate::core::task::TaskView;
use crate::id::{GroupId, TaskKey};
use crate::router::call::Router;
use crate::router::dues::{Dues, merge};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{DueCursor, Failed, FailedFire, Failures, Missing, NotDone, Outlook, Upcoming};

/// Groups that are asked at the same time.
const GROUPS_AT_ONCE: usize = 64;

/// How often all groups are asked for one page that would be empty.
const ROUNDS_MAX: usize = 8;

/// Groups that count their fires at the same time.
const COUNTS_AT_ONCE: usize = 8;

struct Gathered {
    replies: Vec<(GroupId, GroupReply)>,
    missing: Vec<Missing>,
}

/// Tasks in the order of instants.
struct Timeline {
    places: Vec<DueCursor>,
    /// The tasks that still exist.
    found: BTreeMap<TaskKey, TaskView>,
    next: Option<DueCursor>,
    missing: Vec<Missing>,
}

impl Router {
    /// Up to `limit` tasks whose next due times are from `from` on and before `before_ms`.
    pub(super) async fn next_dues(&self, from: DueCursor, before_ms: u64, limit: usize) -> Upcoming {
        let call = |group, from| GroupCall::Dues {
            group,
            from,
            before_ms,
            limit,
        };
        let mut all = self.timeline(from, limit, call).await;
        let is_due = |due: &DueCursor, view: &TaskView| view.state.next_start_ms() == Some(due.at_ms);
        let tasks = all
            .places
            .iter()
            .filter_map(|due| all.found.remove(&due.key).filter(|view| is_due(due, view)));
        Upcoming {
            tasks: tasks.collect(),
            next: all.next,
            missing: all.missing,
        }
    }

    /// The fires that have failed from `from` on and before `before_ms`: those of the first `limit` instants.
    pub(super) async fn failures(&self, from: DueCursor, before_ms: u64, limit: usize) -> Failures {
        let call = |group, from| GroupCall::Failures {
            group,
            from,
            before_ms,
            limit,
        };
        let all = self.timeline(from, limit, call).await;
        let mut fires = Vec::new();
        for place in &all.places {
            let Some(TaskView { task, state }) = all.found.get(&place.key) else {
                continue;
            };
            let failed = state.failed.iter().filter(|outcome| outcome.at_ms == place.at_ms);
            fires.extend(failed.map(|outcome| FailedFire {
                task: task.id.clone(),
                outcome: *outcome,
                labels: state.extract.labels.clone(),
                target: state.target,
            }));
        }
        Failures {
            fires,
            next: all.next,
            missing: all.missing,
        }
    }

    /// Merges what all groups answer to `call`. Asks again while they have only stepped over removed entries.
    async fn places(
        &self,
        mut from: DueCursor,
        limit: usize,
        call: impl Fn(GroupId, DueCursor) -> GroupCall,
    ) -> (Vec<DueCursor>, Option<DueCursor>, Vec<Missing>) {
        for _ in 0..ROUNDS_MAX {
            let of_all = self.groups().count().iter().map(|group| (group, call(group, from)));
            let Gathered { replies, missing } = self.scatter(of_all.collect()).await;
            let dues = replies.into_iter().filter_map(|(_, reply)| match reply {
                GroupReply::Dues(dues) => Some(dues),
                _ => None,
            });
            match merge(dues.collect::<Vec<Dues>>(), limit) {
                (places, Some(next)) if places.is_empty() && missing.is_empty() => from = next,
                (places, next) => return (places, next, missing),
            }
            tokio::task::yield_now().await;
        }
        (Vec::new(), Some(from), Vec::new())
    }

    /// Finds the places, and reads their tasks.
    async fn timeline(
        &self,
        from: DueCursor,
        limit: usize,
        call: impl Fn(GroupId, DueCursor) -> GroupCall,
    ) -> Timeline {
        let (mut places, next, mut missing) = self.places(from, limit, call).await;
        let mut wanted: BTreeMap<GroupId, Vec<TaskKey>> = BTreeMap::new();
        for place in &places {
            let keys = wanted.entry(self.groups().group_of(place.key)).or_default();
            // A task may have several failed fires.
            if !keys.contains(&place.key) {
                keys.push(place.key);
            }
        }
        let calls = wanted
            .iter()
            .map(|(group, keys)| (*group, GroupCall::Tasks(*group, keys.clone())));
        let gathered = self.scatter(calls.collect()).await;
        missing.extend(gathered.missing);
        let (mut found, mut unread): (BTreeMap<TaskKey, TaskView>, BTreeSet<TaskKey>) = Default::default();
        for (group, reply) in gathered.replies {
            let GroupReply::Tasks { tasks, read } = reply else {
                continue;
            };
            unread.extend(wanted[&group].iter().skip(read));
            found.extend(tasks.into_iter().map(|view| (view.task.id.key(), view)));
        }
        // A task that did not fit into an answer ends the list. The next list begins with it.
        let cut = places.iter().position(|place| unread.contains(&place.key));
        let next = cut.map(|cut| places[cut]).or(next);
        places.truncate(cut.unwrap_or(places.len()));
        Timeline {
            places,
            found,
            next,
            missing,
        }
    }

    pub(super) async fn forecast(&self, call_for: impl Fn(GroupId) -> GroupCall) -> Outlook {
        let asked = self.groups().count().iter().map(async |group| {
            let call = call_for(group);
            (group, self.search(group, &call).await)
        });
        let mut answers = stream::iter(asked).buffered(COUNTS_AT_ONCE);
        let mut outlook = Outlook::default();
        while let Some((group, answer)) = answers.next().await {
            match answer {
                Ok(GroupReply::Forecast(forecast)) => outlook.forecast.add(forecast),
                Ok(_) => outlook.missing.push(Missing {
                    group,
                    reason: "it gave another answer".to_owned(),
                }),
                Err(failed) => outlook.missing.push(Missing {
                    group,
                    reason: reason(failed),
                }),
            }
        }
        let busiest = outlook.forecast.busiest_targets().into_iter();
        let busiest: Vec<TargetForecast> = busiest.map(|(_, target)| target.clone()).collect();
        let flows = self.flows(busiest.iter().map(|target| target.task)).await;
        let named = |target: TargetForecast| Some((flows.get(&target.task)?.clone(), target));
        outlook.targets = busiest.into_iter().filter_map(named).collect();
        outlook
    }

    /// The keys of the flows of these tasks. Those that were deleted meanwhile are missing.
    async fn flows(&self, keys: impl Iterator<Item = TaskKey>) -> BTreeMap<TaskKey, String> {
        let mut wanted: BTreeMap<GroupId, Vec<TaskKey>> = BTreeMap::new();
        for key in keys {
            wanted.entry(self.groups().group_of(key)).or_default().push(key);
        }
        let calls = wanted
            .into_iter()
            .map(|(group, keys)| (group, GroupCall::Tasks(group, keys)));
        let gathered = self.scatter(calls.collect()).await;
        let tasks = gathered.replies.into_iter().flat_map(|(_, reply)| match reply {
            GroupReply::Tasks { tasks, .. } => tasks,
            _ => Vec::new(),
        });
        let flow = |TaskView { task, .. }| {
            let (flow, url) = (task.definition.flow.as_deref(), &task.definition.callback.url);
            (task.id.key(), flow_key_of(&task.id, flow, url))
        };
        tasks.map(flow).collect()
    }

    async fn scatter(&self, calls: Vec<(GroupId, GroupCall)>) -> Gathered {
        let asked = calls
            .into_iter()
            .map(async |(group, call)| (group, self.ask_newest(group, &call).await));
        let mut answers = stream::iter(asked).buffered(GROUPS_AT_ONCE);
        let (mut replies, mut missing) = (Vec::new(), Vec::new());
        while let Some((group, answer)) = answers.next().await {
            match answer {
                Ok(reply) => replies.push((group, reply)),
                Err(failed) => missing.push(Missing {
                    group,
                    reason: reason(failed),
                }),
            }
        }
        Gathered { replies, missing }
    }
}

fn reason(failed: Failed) -> String {
    match failed {
        Failed::NotDone(NotDone::Unavailable(why)) => why,
        Failed::Rejected(_) | Failed::NotDone(_) | Failed::Unknown => "it did not answer".to_owned(),
    }
}
