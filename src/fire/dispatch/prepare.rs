//! Prefetches tasks that are due soon, so that a burst does not wait for the disk (doc/design/delivery.md#bursts).
//!
//! One blocking thread serves all groups. If a burst exceeds the memory budget, prefetching continues as sent runs free
//! up space.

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
const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// Interval between prefetch rounds while some tasks do not fit in the cache.
const LEFT_OUT_INTERVAL: Duration = Duration::from_millis(250);
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

/// The position at which a group's prefetching stopped because the cache was full.
struct LeftOut {
    from: DuePosition,
    namespace: String,
    /// The time after which prefetching no longer resumes from this position. A burst that has freed no cache space by
    /// then is sent too slowly to benefit from prefetching.
    until_ms: u64,
}

/// State of one prefetch round for one group.
struct Preparing {
    group: Group,
    now_ms: u64,
    to_ms: u64,
    bytes_max: usize,
    new: Option<ToPrepare>,
    left_out: Option<LeftOut>,
    /// The namespace that each flow belongs to.
    namespaces: BTreeMap<Target, String>,
}

impl Dispatcher {
    /// Prefetches upcoming tasks until the node stops. A store error stops the node.
    pub(crate) async fn prepare(self) {
        let parts = &self.0.parts;
        let (mut left_out, mut swept_at) = (BTreeMap::<GroupId, LeftOut>::new(), parts.clock.monotonic());
        loop {
            let second = until_next_second(parts.clock.as_ref());
            tokio::time::sleep(if left_out.is_empty() { second } else { LEFT_OUT_INTERVAL }).await;
            if parts.clock.monotonic() >= swept_at + SWEEP_EVERY {
                swept_at = parts.clock.monotonic();
                for group in parts.groups.with_tasks() {
                    group.store().expire_prepared(parts.trusted_clock.best_ms());
                }
            }
            let rounds = self.rounds(std::mem::take(&mut left_out));
            if rounds.is_empty() {
                continue;
            }
            let run = |round: Preparing| round.run().transpose();
            match (parts
                .groups
                .blocking()
                .run(move || rounds.into_iter().filter_map(run).collect()))
            .await
            {
                Ok(left) => left_out = left,
                Err::<_, StoreError>(fault) => return parts.failure.report(fault.to_string()),
            }
        }
    }

    /// Plans a prefetch round for each group that may have new or left-over tasks to load.
    fn rounds(&self, mut left_out: BTreeMap<GroupId, LeftOut>) -> Vec<Preparing> {
        let (parts, ahead_ms) = (&self.0.parts, self.0.parts.bursts.prepare_ms);
        let Some(now_ms) = parts.trusted_clock.wall_ms().filter(|_| ahead_ms > 0) else {
            return Vec::new();
        };
        let round = |group: Group| {
            let to_ms = now_ms + ahead_ms;
            let new = (parts.windows.of(group.id())).with(|window| window.begin_prepare(now_ms, to_ms))?;
            let left_out = left_out.remove(&group.id()).filter(|left| now_ms < left.until_ms);
            (new.is_some() || left_out.is_some()).then(|| Preparing {
                group,
                now_ms,
                to_ms,
                bytes_max: self.0.prepared_bytes_max,
                new,
                left_out,
                namespaces: BTreeMap::new(),
            })
        };
        parts.groups.with_tasks().filter_map(round).collect()
    }
}

impl Preparing {
    /// Runs the prefetch round with blocking disk reads. Returns where to resume if some tasks did not fit.
    fn run(mut self) -> Result<Option<(GroupId, LeftOut)>, StoreError> {
        let mut left_out = self.left_out.take();
        // Resume an interrupted prefetch only when half of the namespace's cache space is free. Reading many tasks at
        // once is cheaper, because their rows share storage blocks.
        let has_room = |left: &mut LeftOut| {
            let room = self.group.store().room_to_prepare(self.reserve(&left.namespace, 0));
            room.free >= room.used.max(1)
        };
        if let Some(left) = left_out.take_if(has_room) {
            self.range(left.from, Some(&left.namespace))?;
        } else {
            self.left_out = left_out;
        }
        if let Some(ToPrepare { from_ms, mut added }) = self.new.take() {
            added.retain(|(at_ms, ..)| *at_ms > self.now_ms);
            added.sort_unstable_by_key(|(at_ms, key, _)| (*at_ms, *key));
            self.entries(&added, None)?;
            self.range((from_ms, LOWEST_KEY), None)?;
        }
        Ok(self.left_out.map(|left| (self.group.id(), left)))
    }

    fn reserve<'a>(&self, namespace: &'a str, at_ms: u64) -> Reserve<'a> {
        Reserve {
            namespace,
            until_ms: at_ms.max(self.now_ms).saturating_add(KEPT_MS),
            bytes_max: self.bytes_max,
        }
    }

    /// Prefetches tasks from position `from` of the due index. If `only` names a namespace, loads just its tasks and
    /// stops when its share of the cache is full.
    fn range(&mut self, mut from: DuePosition, only: Option<&str>) -> Result<(), StoreError> {
        while from.0 < self.to_ms && self.group.leads().is_some() && (only.is_none() || self.left_out.is_none()) {
            let scanned = self.group.store().dues_bounded(from, self.to_ms, SCAN_ROWS + 1)?;
            let (entries, next) = scanned.found.split_at(scanned.found.len().min(SCAN_ROWS));
            let has_prepared = self.entries(entries, only)?;
            from = match (next.first(), scanned.stopped_at) {
                // Nothing on this page was prefetched. Skip the other entries of this due time, whose namespaces have
                // probably filled their share of the cache too.
                (Some((at_ms, ..)), _) if !has_prepared => (at_ms + 1, LOWEST_KEY),
                (Some((at_ms, key, _)), _) => (*at_ms, *key),
                (None, Some(next)) => next,
                (None, None) => break,
            };
        }
        Ok(())
    }

    /// Prefetches the tasks of the fire and retry timers in the sorted `entries`. Returns `false` if no task was
    /// loaded.
    fn entries(&mut self, entries: &[Due], only: Option<&str>) -> Result<bool, StoreError> {
        let is_request = |(.., entry): &&Due| matches!(entry.kind, TimerKind::Fire | TimerKind::Retry);
        let (store, mut has_prepared) = (self.group.store(), false);
        for (_, key, entry) in entries.iter().filter(is_request) {
            if let Entry::Vacant(unknown) = self.namespaces.entry(entry.target)
                && let Some(task) = store.task(*key)?
            {
                unknown.insert(task.id.namespace().to_owned());
            }
        }
        let mut wanted = BTreeMap::<&str, Vec<DuePosition>>::new();
        for (at_ms, key, entry) in entries.iter().filter(is_request) {
            let namespace = self.namespaces.get(&entry.target).map(String::as_str);
            if let Some(namespace) = namespace.filter(|namespace| only.is_none_or(|only| only == *namespace)) {
                wanted.entry(namespace).or_default().push((*at_ms, *key));
            }
        }
        for (namespace, all) in wanted {
            if (self.left_out.as_ref()).is_some_and(|left| left.namespace == namespace && left.from <= all[0]) {
                continue;
            }
            let free = store.room_to_prepare(self.reserve(namespace, 0)).free;
            let (fitting, others) = all.split_at(free.min(all.len()));
            if let Some((last_ms, _)) = fitting.last() {
                let keys = fitting.iter().map(|(_, key)| *key).collect();
                store.prepare(keys, self.reserve(namespace, *last_ms))?;
                has_prepared = true;
            }
            if let Some(from) = others.first().filter(|_| self.left_out.is_none()) {
                self.left_out = Some(LeftOut {
                    from: *from,
                    namespace: namespace.to_owned(),
                    until_ms: self.reserve(namespace, from.0).until_ms - KEPT_MS / 2,
                });
            }
        }
        Ok(has_prepared)
    }
}
