//! What all groups have in the order of time: next due times, failures and the forecast.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::call::{GROUPS_AT_ONCE, Router};
use crate::router::dues::{Dues, merge};
use crate::router::pages::task_bytes;
use crate::router::reads::{ListNamespaceTimeline, ReadDues, ReadFailures, ReadTasks};
use crate::router::rpc::GroupRequest;
use crate::router::selection::{Timeline, TimelineQuery};
use crate::router::wire::SentTask;
use crate::router::{DueCursor, FailedFire, Failures, Missing, Outlook, Upcoming};
use xcron_core::flow::flow_key_of;
use xcron_core::forecast::{Forecast, TargetForecast};
use xcron_core::task::TaskView;
use xcron_types::id::{GroupId, Namespace, TaskKey};
use xcron_types::limits::{LIST_PAGE_BYTES_MAX, LIST_TASKS_MAX};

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
        let mut all = self.listed(span, from).await;
        let mut fires = Vec::new();
        for place in &all.places {
            // All missed periods of a task have one place, so a few places can fill a page.
            if fires.len() >= LIST_TASKS_MAX {
                all.next = Some(*place);
                break;
            }
            fires.extend(
                all.found
                    .get(&place.key)
                    .into_iter()
                    .flat_map(|view| FailedFire::of(view, place.at_ms)),
            );
        }
        Failures {
            fires,
            next: all.next,
            missing: all.missing,
        }
    }

    async fn dues_of_all(&self, span: Span<'_>, from: DueCursor, gather: impl FnMut(GroupId, Dues)) -> Vec<Missing> {
        let (groups, timeline) = (self.groups().count(), span.timeline);
        let part = span.limit / usize::from(groups.get());
        let (before_ms, limit) = (span.before_ms, span.limit.min(2 * part + PLACES_SPARE));
        if let Some(namespace) = span.namespace {
            let asked = groups.iter().map(|group| TimelineQuery {
                group,
                namespace: namespace.to_string(),
                timeline,
                from,
                before_ms,
                limit,
            });
            self.scatter(asked.map(ListNamespaceTimeline), GROUPS_AT_ONCE, gather)
                .await
        } else if timeline == Timeline::Dues {
            let requests = groups.iter().map(|group| ReadDues(group, from, before_ms, limit));
            self.scatter(requests, GROUPS_AT_ONCE, gather).await
        } else {
            let requests = groups.iter().map(|group| ReadFailures(group, from, before_ms, limit));
            self.scatter(requests, GROUPS_AT_ONCE, gather).await
        }
    }

    /// Merges the places of all groups. Asks again while they have only stepped over other entries.
    async fn places(&self, span: Span<'_>, mut from: DueCursor) -> (Vec<DueCursor>, Option<DueCursor>, Vec<Missing>) {
        for _ in 0..ROUNDS_MAX {
            let mut dues = Vec::new();
            let missing = self.dues_of_all(span, from, |_, own| dues.push(own)).await;
            match merge(dues, span.limit) {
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
            let keys = places.iter().map(|place| place.key);
            let keys = keys.filter(|key| !listed.found.contains_key(key)).collect();
            let (mut tasks, unread) = self.tasks_at(keys, &mut listed.missing).await;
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

    /// The tasks that exist, and the keys of those that did not fit into the replies. A group that does not respond is added to `missing`,
    /// and not asked again.
    async fn tasks_at(
        &self,
        keys: Vec<TaskKey>,
        missing: &mut Vec<Missing>,
    ) -> (BTreeMap<TaskKey, TaskView>, BTreeSet<TaskKey>) {
        let mut wanted: BTreeMap<GroupId, Vec<TaskKey>> = BTreeMap::new();
        for key in keys {
            let keys = wanted.entry(self.groups().group_of(key)).or_default();
            // A task may have several failed fires.
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        wanted.retain(|group, _| missing.iter().all(|missing| missing.group != *group));
        let requests = wanted.clone().into_iter().map(|(group, keys)| ReadTasks(group, keys));
        let (mut found, mut unread) = (BTreeMap::new(), BTreeSet::new());
        let gather = |group, (tasks, read): (Vec<SentTask>, usize)| {
            unread.extend(wanted[&group].iter().skip(read));
            found.extend(tasks.into_iter().map(|SentTask(view)| (view.task.id.key(), view)));
        };
        missing.extend(self.scatter(requests, GROUPS_AT_ONCE, gather).await);
        (found, unread)
    }

    pub(super) async fn forecast<R: GroupRequest<Reply = Forecast>>(&self, request: impl Fn(GroupId) -> R) -> Outlook {
        let (mut forecast, requests) = (Forecast::default(), self.groups().count().iter().map(request));
        let missing = self.scatter(requests, COUNTS_AT_ONCE, |_, own| forecast.add(own)).await;
        self.outlook((forecast, missing)).await
    }

    /// Names the busiest targets.
    pub(super) async fn outlook(&self, (forecast, missing): (Forecast, Vec<Missing>)) -> Outlook {
        let busiest = forecast.busiest_targets().into_iter();
        let busiest: Vec<TargetForecast> = busiest.map(|(_, target)| target.clone()).collect();
        let keys = busiest.iter().map(|target| target.task).collect();
        let (tasks, _) = self.tasks_at(keys, &mut Vec::new()).await;
        let named = |target: TargetForecast| {
            let task = &tasks.get(&target.task)?.task;
            let (flow, url) = (task.definition.flow.as_deref(), &task.definition.callback.url);
            Some((flow_key_of(&task.id, flow, url), target))
        };
        Outlook {
            forecast,
            targets: busiest.into_iter().filter_map(named).collect(),
            missing,
        }
    }
}
