//! Asks all groups at the same time, and combines their answers. The result lists the groups that did not answer.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use crate::router::call::Router;
use crate::router::dues::{Dues, merge};
use crate::router::pages::task_bytes;
use crate::router::selection::{PlacesOf, Timeline};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{DueCursor, Failed, FailedFire, Failures, Missing, NotDone, Outlook, Upcoming};
use xcron_core::flow::flow_key_of;
use xcron_core::forecast::TargetForecast;
use xcron_core::release::Feature;
use xcron_core::task::TaskView;
use xcron_types::id::{GroupId, Namespace, TaskKey};
use xcron_types::limits::LIST_PAGE_BYTES_MAX;

/// Groups that are asked at the same time.
pub(super) const GROUPS_AT_ONCE: usize = 64;

/// How often all groups are asked for one page that would be empty.
const ROUNDS_MAX: usize = 8;

/// Tasks of a page that are read at the same time. Their sizes are not known before, so this bounds the memory for the replies.
const TASKS_AT_ONCE: usize = 64;

/// A group is asked for twice its part of a page, and for so many more. Hashes spread the tasks so evenly that this is nearly always enough.
pub(super) const PLACES_SPARE: usize = 16;

/// Groups that count their fires at the same time.
const COUNTS_AT_ONCE: usize = 8;

// Every page has a task.
const _: () = assert!(2 * xcron_types::limits::ENTRY_BYTES_MAX < LIST_PAGE_BYTES_MAX);

pub(super) struct Gathered {
    pub(super) replies: Vec<(GroupId, GroupReply)>,
    pub(super) missing: Vec<Missing>,
}

/// What a list in the order of instants wants of every group.
#[derive(Clone, Copy)]
struct Span<'a> {
    /// `None`: all namespaces.
    namespace: Option<&'a Namespace>,
    timeline: Timeline,
    before_ms: u64,
    limit: usize,
}

/// Tasks in the order of instants.
struct Listed {
    places: Vec<DueCursor>,
    /// The tasks that still exist.
    found: BTreeMap<TaskKey, TaskView>,
    next: Option<DueCursor>,
    missing: Vec<Missing>,
}

impl Router {
    /// Up to `limit` tasks whose next due times are from `from` on and before `before_ms`.
    pub(super) async fn next_dues(
        &self,
        namespace: Option<&Namespace>,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> Upcoming {
        let span = Span {
            namespace,
            timeline: Timeline::Dues,
            before_ms,
            limit,
        };
        let mut all = self.listed(span, from).await;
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
    pub(super) async fn failures(
        &self,
        namespace: Option<&Namespace>,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> Failures {
        let span = Span {
            namespace,
            timeline: Timeline::Failures,
            before_ms,
            limit,
        };
        let all = self.listed(span, from).await;
        let mut fires = Vec::new();
        for place in &all.places {
            let failed = all.found.get(&place.key).into_iter().flat_map(FailedFire::all_of);
            fires.extend(failed.filter(|fire| fire.outcome.at_ms == place.at_ms));
        }
        Failures {
            fires,
            next: all.next,
            missing: all.missing,
        }
    }

    /// The call for one group. A node of release 0.1.0 can only be asked for all namespaces.
    fn places_call(&self, span: Span<'_>, group: GroupId, from: DueCursor) -> GroupCall {
        let part = span.limit / usize::from(self.groups().count().get());
        let (before_ms, limit) = (span.before_ms, span.limit.min(2 * part + PLACES_SPARE));
        match (
            span.namespace.filter(|_| self.supports(Feature::NamespaceLists)),
            span.timeline,
        ) {
            (Some(namespace), timeline) => GroupCall::PlacesOf(PlacesOf {
                group,
                namespace: namespace.to_string(),
                timeline,
                from,
                before_ms,
                limit,
            }),
            (None, Timeline::Dues) => GroupCall::Dues {
                group,
                from,
                before_ms,
                limit,
            },
            (None, Timeline::Failures) => GroupCall::Failures {
                group,
                from,
                before_ms,
                limit,
            },
        }
    }

    /// Merges the places of all groups. Asks again while they have only stepped over other entries.
    async fn places(&self, span: Span<'_>, mut from: DueCursor) -> (Vec<DueCursor>, Option<DueCursor>, Vec<Missing>) {
        for _ in 0..ROUNDS_MAX {
            let groups = self.groups().count().iter();
            let of_all = groups.map(|group| (group, self.places_call(span, group, from)));
            let Gathered { replies, missing } = self.scatter(of_all.collect()).await;
            let dues = replies.into_iter().filter_map(|(_, reply)| match reply {
                GroupReply::Dues(dues) => Some(dues),
                _ => None,
            });
            match merge(dues.collect::<Vec<Dues>>(), span.limit) {
                (places, Some(next)) if places.is_empty() && missing.is_empty() => from = next,
                (places, next) => return (places, next, missing),
            }
            tokio::task::yield_now().await;
        }
        (Vec::new(), Some(from), Vec::new())
    }

    /// Finds the places, and reads their tasks until the page is full.
    async fn listed(&self, span: Span<'_>, from: DueCursor) -> Listed {
        let (places, next, missing) = self.places(span, from).await;
        let mut listed = Listed {
            places: Vec::new(),
            found: BTreeMap::new(),
            next,
            missing,
        };
        let mut bytes = 0;
        for places in places.chunks(TASKS_AT_ONCE) {
            let (mut tasks, unread) = self.tasks_at(places, &mut listed).await;
            for place in places {
                let task = tasks.remove(&place.key);
                bytes += task.as_ref().map_or(0, task_bytes);
                // The next page begins with the task that did not fit into this one, or into the answer of its group.
                if unread.contains(&place.key) || bytes > LIST_PAGE_BYTES_MAX {
                    listed.next = Some(*place);
                    return listed;
                }
                listed.places.push(*place);
                listed.found.extend(task.map(|task| (place.key, task)));
            }
        }
        listed
    }

    /// The tasks at these places that `listed` lacks, and the keys of those that did not fit into the answers. A group that does not
    /// answer is noted there, and not asked again.
    async fn tasks_at(
        &self,
        places: &[DueCursor],
        listed: &mut Listed,
    ) -> (BTreeMap<TaskKey, TaskView>, BTreeSet<TaskKey>) {
        let mut wanted: BTreeMap<GroupId, Vec<TaskKey>> = BTreeMap::new();
        // A task may have several failed fires.
        for place in places.iter().filter(|place| !listed.found.contains_key(&place.key)) {
            let keys = wanted.entry(self.groups().group_of(place.key)).or_default();
            if !keys.contains(&place.key) {
                keys.push(place.key);
            }
        }
        wanted.retain(|group, _| listed.missing.iter().all(|missing| missing.group != *group));
        let calls = wanted
            .iter()
            .map(|(group, keys)| (*group, GroupCall::Tasks(*group, keys.clone())));
        let gathered = self.scatter(calls.collect()).await;
        listed.missing.extend(gathered.missing);
        let (mut found, mut unread): (BTreeMap<TaskKey, TaskView>, BTreeSet<TaskKey>) = Default::default();
        for (group, reply) in gathered.replies {
            let GroupReply::Tasks { tasks, read } = reply else {
                continue;
            };
            unread.extend(wanted[&group].iter().skip(read));
            found.extend(tasks.into_iter().map(|view| (view.task.id.key(), view)));
        }
        (found, unread)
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
                    reason: "unexpected response".to_owned(),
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

    pub(super) async fn scatter(&self, calls: Vec<(GroupId, GroupCall)>) -> Gathered {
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
        Failed::Rejected(_) | Failed::NotDone(_) | Failed::Unknown => "no response".to_owned(),
    }
}
