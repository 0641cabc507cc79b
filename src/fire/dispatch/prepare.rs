//! Prefetches tasks that are due soon, so that a burst does not wait for the disk (doc/design/delivery.md#bursts).
//!
//! One blocking thread serves all groups. If a burst exceeds the memory budget, prefetching continues as sent runs free
//! up space.
//!
//! The prefetched rows are cached inside the group's store, and every commit drops those of the tasks that it writes.
//! So no change of a task, credential, key or leader needs code to invalidate the cache.
//!
//! Rejected:
//!
//! - Keeping decoded tasks or rendered requests: they need several times the memory of the rows, and each thing that
//!   shapes a request would have to discard them.
//! - Opening every connection early: a server with a thread for each would be blocked for seconds.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::dispatch::{Dispatcher, until_next_second};
use crate::window::{DuePosition, ToPrepare};
use xcron_cluster::raft::Group;
use xcron_core::apply::{TimerKind, View};
use xcron_core::target::Target;
use xcron_storage::store::{Due, Reserve, StoreError};
use xcron_types::id::{GroupId, TaskKey};

/// Entries of the due index that are read and sorted at once.
const SCAN_ROWS: usize = 4_096;
/// How long a prefetched task stays cached after its due time if its run has not started, in milliseconds.
const KEPT_MS: u64 = 60_000;
/// How long after its due time a task that did not fit in the cache may still be prefetched, in milliseconds.
const RESUMABLE_MS: u64 = KEPT_MS / 2;
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between prefetch rounds while some tasks do not fit in the cache.
const RESUME_INTERVAL: Duration = Duration::from_millis(250);
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

/// The position at which a group's prefetching stopped because the cache was full.
struct ResumePoint {
    from: DuePosition,
    namespace: String,
    /// The time after which prefetching no longer resumes from this position. A burst that has freed no cache space by
    /// then is sent too slowly to benefit from prefetching.
    give_up_ms: u64,
}

impl ResumePoint {
    /// Marks the task at `from` as the first of its namespace that did not fit in the cache at `now_ms`.
    fn new(from: DuePosition, namespace: &str, now_ms: u64) -> Self {
        let (due_ms, _task_key) = from;
        Self {
            from,
            namespace: namespace.to_owned(),
            give_up_ms: due_ms.max(now_ms).saturating_add(RESUMABLE_MS),
        }
    }
}

/// The timers of a Raft group that are due soon, and that no earlier prefetch has covered.
enum NewTimers {
    /// This node does not lead the group.
    NotLeader,
    NothingDue,
    ToLoad(ToPrepare),
}

/// The loading of one Raft group's tasks that are due between `now_ms` and `to_ms`.
struct GroupPrefetch {
    group: Group,
    now_ms: u64,
    to_ms: u64,
    bytes_max: usize,
    new_timers: Option<ToPrepare>,
    resume_point: Option<ResumePoint>,
    /// The namespace that each flow belongs to.
    flow_namespaces: BTreeMap<Target, String>,
}

impl Dispatcher {
    /// Runs the prefetch loop, which loads tasks into the store's cache of "prepared" tasks shortly before they are
    /// due, so that a burst does not wait for the disk. Runs until the node stops. A store error stops the node.
    pub(crate) async fn prepare(self) {
        let parts = &self.0.parts;
        // The groups whose tasks did not all fit in the cache. They are tried again sooner, as sent runs free up space.
        let mut resume_points = BTreeMap::<GroupId, ResumePoint>::new();
        let mut last_eviction = parts.clock.monotonic();

        loop {
            let time_to_next_second = until_next_second(parts.clock.as_ref());
            let pause = if resume_points.is_empty() {
                time_to_next_second
            } else {
                RESUME_INTERVAL
            };
            tokio::time::sleep(pause).await;

            // Evict the cached tasks whose runs have still not started long after their due time.
            if parts.clock.monotonic() >= last_eviction + EVICTION_INTERVAL {
                last_eviction = parts.clock.monotonic();
                for group in parts.groups.with_tasks() {
                    // Due times are compared with the trusted wall clock. The plain `clock` only paces this loop.
                    group.store().expire_prepared(parts.trusted_clock.best_ms());
                }
            }

            let prefetches = self.plan_prefetches(std::mem::take(&mut resume_points));
            if prefetches.is_empty() {
                continue;
            }

            match parts.groups.blocking().run(move || run_prefetches(prefetches)).await {
                Ok(unfinished) => resume_points = unfinished,
                Err(fault) => return parts.failure.report(fault.to_string()),
            }
        }
    }

    /// Plans which tasks to load into the cache before they are due. Covers each Raft group that may have new tasks to
    /// load, or has an entry in `resume_points` because the cache was full.
    fn plan_prefetches(&self, mut resume_points: BTreeMap<GroupId, ResumePoint>) -> Vec<GroupPrefetch> {
        let parts = &self.0.parts;
        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment.
            return Vec::new();
        };
        // This setting says how long before its due time a task is loaded. Zero turns prefetching off.
        let prefetch_ahead_ms = parts.bursts.prepare_ms;
        if prefetch_ahead_ms == 0 {
            return Vec::new();
        }
        let to_ms = now_ms + prefetch_ahead_ms;

        let mut prefetches = Vec::new();
        for group in parts.groups.with_tasks() {
            let resume_point = resume_points
                .remove(&group.id())
                .filter(|point| now_ms < point.give_up_ms);

            // Claiming marks the timers as handled, so that the next plan does not include them again.
            let new_timers = match self.claim_timers_to_prefetch(group.id(), now_ms, to_ms) {
                NewTimers::ToLoad(timers) => Some(timers),
                // Nothing is new, but the tasks that did not fit earlier still have to be loaded.
                NewTimers::NothingDue if resume_point.is_some() => None,
                NewTimers::NothingDue | NewTimers::NotLeader => continue,
            };

            prefetches.push(GroupPrefetch {
                group,
                now_ms,
                to_ms,
                bytes_max: self.0.prepared_bytes_max,
                new_timers,
                resume_point,
                // A lookup cache, which the prefetch fills as it runs.
                flow_namespaces: BTreeMap::new(),
            });
        }
        prefetches
    }

    /// Returns the Raft group's timers between `now_ms` and `to_ms` that no earlier prefetch has covered, and marks
    /// them as covered.
    fn claim_timers_to_prefetch(&self, group: GroupId, now_ms: u64, to_ms: u64) -> NewTimers {
        let window = self.0.parts.windows.of(group);
        let new_timers_if_leader = window.with(|timers| match timers.begin_prepare(now_ms, to_ms) {
            Some(uncovered) => NewTimers::ToLoad(uncovered),
            None => NewTimers::NothingDue,
        });
        new_timers_if_leader.unwrap_or(NewTimers::NotLeader)
    }
}

/// Prefetches with blocking disk reads. Returns where to resume in each group whose tasks did not all fit.
fn run_prefetches(prefetches: Vec<GroupPrefetch>) -> Result<BTreeMap<GroupId, ResumePoint>, StoreError> {
    prefetches
        .into_iter()
        .filter_map(|prefetch| prefetch.run().transpose())
        .collect()
}

impl GroupPrefetch {
    /// Loads the group's upcoming tasks into the cache, with blocking disk reads. If some tasks did not fit, returns
    /// the group's id and where to resume.
    fn run(mut self) -> Result<Option<(GroupId, ResumePoint)>, StoreError> {
        self.resume_if_room()?;
        self.prefetch_new_timers()?;

        Ok(self.resume_point.map(|point| (self.group.id(), point)))
    }

    /// Continues an earlier prefetch that stopped because a namespace's share of the cache was full.
    ///
    /// Does nothing until half of that share is free. Reading many tasks at once is cheaper, because their rows share
    /// storage blocks.
    fn resume_if_room(&mut self) -> Result<(), StoreError> {
        let Some(point) = self.resume_point.take() else {
            return Ok(());
        };

        if self.is_cache_share_half_free(&point.namespace) {
            self.prefetch_from(point.from, Some(&point.namespace))
        } else {
            self.resume_point = Some(point);
            Ok(())
        }
    }

    /// Loads the tasks of the timers that no earlier prefetch has seen.
    ///
    /// Earlier prefetches have covered the due times before `from_ms`, except for the timers `added` since.
    fn prefetch_new_timers(&mut self) -> Result<(), StoreError> {
        let Some(ToPrepare { from_ms, mut added }) = self.new_timers.take() else {
            return Ok(());
        };

        // It is too late to prefetch a task that is already due.
        added.retain(|(at_ms, ..)| *at_ms > self.now_ms);
        added.sort_unstable_by_key(|(at_ms, key, _)| (*at_ms, *key));

        let any_namespace = None;
        self.prefetch_entries(&added, any_namespace)?;
        self.prefetch_from((from_ms, LOWEST_KEY), any_namespace)
    }

    /// Describes the cache space for a namespace's tasks that are due by `at_ms`.
    fn cache_terms<'a>(&self, namespace: &'a str, at_ms: u64) -> Reserve<'a> {
        Reserve {
            namespace,
            until_ms: at_ms.max(self.now_ms).saturating_add(KEPT_MS),
            bytes_max: self.bytes_max,
        }
    }

    fn is_cache_share_half_free(&self, namespace: &str) -> bool {
        let terms = self.cache_terms(namespace, self.now_ms);
        let room = self.group.store().room_to_prepare(terms);
        room.free >= room.used.max(1)
    }

    /// Prefetches tasks in order of due time, one page of timers after another, starting at `from`. If `only_namespace`
    /// names a namespace, loads just its tasks and stops once one of them does not fit in the cache.
    fn prefetch_from(&mut self, from: DuePosition, only_namespace: Option<&str>) -> Result<(), StoreError> {
        let mut next_page_start = Some(from);

        while let Some(page_start) = next_page_start
            && self.should_prefetch_page(page_start, only_namespace)
        {
            next_page_start = self.prefetch_page(page_start, only_namespace)?;
        }
        Ok(())
    }

    /// Whether the page of timers that begins at `start` is due soon enough, and may still have tasks worth loading.
    fn should_prefetch_page(&self, start: DuePosition, only_namespace: Option<&str>) -> bool {
        let (due_ms, _task_key) = start;
        let is_leader = || self.group.leads().is_some();

        // A resume point marks a task that did not fit in its namespace's share of the cache. Only the tasks of other
        // namespaces may still fit then.
        let may_have_room = self.resume_point.is_none() || only_namespace.is_none();
        due_ms < self.to_ms && is_leader() && may_have_room
    }

    /// Prefetches the tasks of one page of timers, which begins at `start`. Returns where to continue, or `None` if
    /// this was the last page.
    fn prefetch_page(
        &mut self,
        start: DuePosition,
        only_namespace: Option<&str>,
    ) -> Result<Option<DuePosition>, StoreError> {
        // Read one timer more than fits, to learn where the next page starts.
        let scan = self.group.store().dues_bounded(start, self.to_ms, SCAN_ROWS + 1)?;
        let (page, beyond_page) = scan.found.split_at(scan.found.len().min(SCAN_ROWS));
        let has_loaded_any = self.prefetch_entries(page, only_namespace)?;

        let Some(&(next_due_ms, next_task_key, _)) = beyond_page.first() else {
            // `stopped_at` is normally `None`, because this is the last page. But a scan that meets many deleted rows
            // stops early, and `stopped_at` then says where to continue.
            return Ok(scan.stopped_at);
        };

        if has_loaded_any {
            Ok(Some((next_due_ms, next_task_key)))
        } else {
            // Not one task of a whole page was loaded, probably because the cache has no room for them. Further timers
            // with the same due time would fare no better, so skip all those that are due at `next_due_ms`.
            Ok(Some((next_due_ms + 1, LOWEST_KEY)))
        }
    }

    /// Loads the tasks of the sorted timer `entries` into the cache, as far as each namespace's share of it allows.
    /// If `only_namespace` is set, loads just its tasks. Returns whether any task was loaded.
    ///
    /// The first task that does not fit becomes the resume point, from which a later prefetch continues.
    fn prefetch_entries(&mut self, entries: &[Due], only_namespace: Option<&str>) -> Result<bool, StoreError> {
        // A timer names only its flow, and each flow belongs to one namespace. Fill `self.flow_namespaces` with those.
        self.learn_flow_namespaces(entries)?;

        let mut has_loaded_any = false;
        for (namespace, timers) in group_by_namespace(entries, &self.flow_namespaces, only_namespace) {
            // `timers` is never empty. If an earlier task of this namespace did not fit, leave any free room to it.
            if self.has_earlier_task_waiting_for_room(namespace, timers[0]) {
                continue;
            }

            let loaded_count = self.load_while_room(namespace, &timers)?;
            has_loaded_any |= loaded_count > 0;

            // Only the first namespace that overflows is resumed. The tasks of others are read when their runs start.
            if self.resume_point.is_none()
                && let Some(&first_left_out) = timers.get(loaded_count)
            {
                self.resume_point = Some(ResumePoint::new(first_left_out, namespace, self.now_ms));
            }
        }

        Ok(has_loaded_any)
    }

    /// Whether the prefetching of `namespace` has stopped for lack of room at `timer`, or at an earlier one. Timers are
    /// ordered by due time, and then by task key.
    fn has_earlier_task_waiting_for_room(&self, namespace: &str, timer: DuePosition) -> bool {
        self.resume_point
            .as_ref()
            .is_some_and(|point| point.namespace == namespace && point.from <= timer)
    }

    /// Reads one task of each new flow to learn its namespace, because the due index names only flows.
    fn learn_flow_namespaces(&mut self, entries: &[Due]) -> Result<(), StoreError> {
        for (_, key, entry) in attempt_timers(entries) {
            if let Entry::Vacant(unknown) = self.flow_namespaces.entry(entry.target)
                && let Some(task) = self.group.store().task(*key)?
            {
                unknown.insert(task.id.namespace().to_owned());
            }
        }
        Ok(())
    }

    /// Loads the first tasks at `positions` that fit in the namespace's share of the cache, and returns their number.
    fn load_while_room(&self, namespace: &str, positions: &[DuePosition]) -> Result<usize, StoreError> {
        let store = self.group.store();
        let room = store.room_to_prepare(self.cache_terms(namespace, self.now_ms)).free;
        let fitting = &positions[..room.min(positions.len())];

        if let Some((last_due_ms, _)) = fitting.last() {
            let keys = fitting.iter().map(|(_, key)| *key).collect();
            store.prepare(keys, self.cache_terms(namespace, *last_due_ms))?;
        }
        Ok(fitting.len())
    }
}

/// Selects the timers that start a run's first attempt or a retry.
fn attempt_timers(entries: &[Due]) -> impl Iterator<Item = &Due> {
    entries
        .iter()
        .filter(|(.., entry)| matches!(entry.kind, TimerKind::Fire | TimerKind::Retry))
}

/// Groups the `timers` that start an attempt by namespace, each as its due time and task key. Leaves out those whose
/// namespace is unknown, or differs from `only_namespace` if that is set.
fn group_by_namespace<'n>(
    timers: &[Due],
    flow_namespaces: &'n BTreeMap<Target, String>,
    only_namespace: Option<&str>,
) -> BTreeMap<&'n str, Vec<DuePosition>> {
    let mut by_namespace = BTreeMap::<&str, Vec<DuePosition>>::new();
    for (due_ms, key, timer) in attempt_timers(timers) {
        // A timer stores the key of its flow in the field `target`.
        let flow = timer.target;
        if let Some(namespace) = flow_namespaces.get(&flow)
            && only_namespace.is_none_or(|wanted| wanted == namespace.as_str())
        {
            by_namespace.entry(namespace).or_default().push((*due_ms, *key));
        }
    }
    by_namespace
}
