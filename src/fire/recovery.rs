//! Wakes the parked runs of this node's Raft groups once their receiver works again (doc/design/recovery.md).
//!
//! Every 15 seconds, a *round* finds the routes that have parked runs, and probes each. Between rounds, routes that work
//! again get *waves* of woken runs. `recovery/backlog.rs` chooses the runs. A woken run is simply due, so the dispatcher
//! applies every limit and pause to it. Nothing here needs to survive a restart, because the index is replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use self::backlog::{Backlog, Cohort};
use self::index::{ListedRoute, RouteLister};
use xcron_cluster::raft::{Group, Groups};
use xcron_core::apply::View;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{EncodedOps, Op, Reply};
use xcron_core::target::Target;
use xcron_core::task::parked::{ParkedRun, Route};
use xcron_runtime::entropy::Entropy;
use xcron_storage::store::StoreError;
use xcron_types::id::GroupId;
use xcron_types::limits::ENTRY_OPS_MAX;

mod backlog;
mod index;
mod probes;
mod scan;
mod sweep;

pub(crate) use sweep::Reception;

/// Time between two rounds. Three probes in a row may choose badly, and the runs still resume within a minute.
pub(crate) const ROUND_INTERVAL_MS: u64 = 15_000;
const WAVE_INTERVAL: Duration = Duration::from_millis(50);
/// The number of runs among which a probe is chosen, because some may have to rest.
const PROBE_CANDIDATES: usize = 64;
/// Longest wait for the log, so that a group without a majority does not delay the others for long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Recovery {
    groups: Groups,
    entropy: Arc<dyn Entropy>,
    routes: Mutex<BTreeMap<Route, Arc<WatchedRoute>>>,
    last_round: tokio::sync::Mutex<LastRound>,
    sweep_started: Notify,
}

struct WatchedRoute {
    route: Route,
    flow: Target,
    backlog: Mutex<Backlog>,
}

#[derive(Default)]
struct LastRound {
    at_ms: u64,
    /// The groups that this node led, each with its generation.
    leaderships: BTreeSet<(GroupId, u64)>,
    lister: RouteLister,
}

impl Recovery {
    pub(crate) fn new(groups: Groups, entropy: Arc<dyn Entropy>) -> Self {
        Self {
            groups,
            entropy,
            routes: Mutex::default(),
            last_round: tokio::sync::Mutex::default(),
            sweep_started: Notify::new(),
        }
    }

    /// Passes the result of an attempt to [`Backlog::note_attempt`], if its route has parked runs.
    pub(crate) fn note_attempt(&self, route: Route, position: u128, reception: Reception, was_parked: bool) -> bool {
        let Some(watched) = self.watched(route) else {
            return false;
        };

        let mut backlog = watched.backlog.lock();
        let has_second_chance = backlog.note_attempt(position, reception, was_parked);
        if backlog.is_sweeping() {
            self.sweep_started.notify_one();
        }
        has_second_chance
    }

    /// Completes when it is time for the next waves, which is never while no route is being swept.
    pub(crate) async fn wave_is_due(&self) {
        let is_sweeping = self
            .all_watched()
            .iter()
            .any(|watched| watched.backlog.lock().is_sweeping());
        if !is_sweeping {
            self.sweep_started.notified().await;
        }
        tokio::time::sleep(WAVE_INTERVAL).await;
    }

    /// The wall time of the last round, or `None` if no run is parked, so that no further round is needed.
    pub(crate) async fn last_round_ms(&self) -> Result<Option<u64>, StoreError> {
        for group in self.led_groups() {
            if index::first_from(&group, Route::default()).await?.is_some() {
                return Ok(Some(self.last_round.lock().await.at_ms));
            }
        }
        Ok(None)
    }

    /// Tests whether failing receivers work again. For each route (one flow, one host and similar paths) whose runs are
    /// parked until a distant retry, makes single runs due now as probes.
    pub(crate) async fn round(&self, now_ms: u64) -> Result<(), StoreError> {
        let groups = self.led_groups();
        let leaderships: BTreeSet<_> = groups
            .iter()
            .filter_map(|group| Some((group.id(), group.leads()?.generation)))
            .collect();

        let mut last_round = self.last_round.lock().await;
        let has_new_groups = !leaderships.is_subset(&last_round.leaderships);
        last_round.leaderships = leaderships;
        last_round.at_ms = now_ms;
        let listed = last_round.lister.list(&groups).await?;
        self.watch(&listed);

        for watched in self.all_watched() {
            self.forget_lost_runs(&watched).await?;
            let mut backlog = watched.backlog.lock();
            if has_new_groups {
                // A newly led group may have runs at positions that this node has already passed.
                backlog.note_missed_runs();
            }
            backlog.begin_round();
        }

        let mut probes = Vec::new();
        for route in &listed {
            for cohort in Cohort::ALL {
                probes.extend(self.choose_probe(route, cohort, now_ms).await?);
            }
        }
        self.wake(probes, now_ms).await;
        Ok(())
    }

    /// Wakes the next wave of parked runs for each receiver that works again, and returns whether any of these sweeps
    /// has advanced. `queued_in` returns how many runs already wait for a flow's limits, which makes its wave smaller.
    pub(crate) async fn waves(&self, now_ms: u64, queued_in: impl Fn(Target) -> usize) -> Result<bool, StoreError> {
        let groups = self.led_groups();
        let mut has_advanced = false;
        let mut runs = Vec::new();
        for watched in self.all_watched() {
            let queued = queued_in(watched.flow);
            for cohort in Cohort::ALL {
                let next = watched.backlog.lock().next_wave(cohort, queued);
                let Some((scan, size)) = next else { continue };

                let wave = index::read(&groups, watched.route, &scan, size).await?;
                watched.backlog.lock().take_wave(cohort, &wave, now_ms);
                runs.extend(wave);
                has_advanced = true;
            }
        }

        self.wake(runs, now_ms).await;
        Ok(has_advanced)
    }

    /// Starts watching the `listed` routes, which have parked runs. Forgets the other routes, except for a bounded
    /// number per namespace whose runs are still being woken or attempted.
    fn watch(&self, listed: &[ListedRoute]) {
        let mut routes = self.routes.lock();
        let mut unlisted = std::mem::take(&mut *routes);
        for &ListedRoute { route, flow, .. } in listed {
            let watched = unlisted.remove(&route).unwrap_or_else(|| {
                let backlog = Mutex::default();
                Arc::new(WatchedRoute { route, flow, backlog })
            });
            routes.insert(route, watched);
        }

        let mut kept_by_namespace = BTreeMap::<u64, usize>::new();
        for (route, watched) in unlisted {
            let backlog = watched.backlog.lock();
            let is_under_way = backlog.is_sweeping() || backlog.woken().next().is_some();
            drop(backlog);

            let kept = kept_by_namespace.entry(route.namespace).or_default();
            if is_under_way && *kept < index::ROUTES_PER_NAMESPACE_MAX {
                *kept += 1;
                routes.insert(route, watched);
            }
        }
    }

    /// Stops waiting for woken runs that have been deleted or paused, or whose group has another leader.
    async fn forget_lost_runs(&self, watched: &WatchedRoute) -> Result<(), StoreError> {
        let woken: Vec<ParkedRun> = watched.backlog.lock().woken().copied().collect();
        for run in woken {
            if !self.will_attempt(&run)? {
                watched.backlog.lock().forget(&run);
            }
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// Whether this node is still going to make the attempt for which it has woken the run.
    fn will_attempt(&self, run: &ParkedRun) -> Result<bool, StoreError> {
        let Some(group) = self.groups.get(self.group_of(run)) else {
            return Ok(false);
        };
        if group.leads().is_none() {
            return Ok(false);
        }
        let Some(state) = group.store().state(run.key)? else {
            return Ok(false);
        };

        let live = state.live.iter().find(|live| live.fire == run.fire);
        Ok(live.is_some_and(|live| live.attempts == run.attempts && !state.must_stay(live)))
    }

    /// Chooses the parked run to retry early, as a test of whether the route's receiver works again. `None` if the
    /// cohort (the untried runs, or those that failed although the receiver worked) needs no test or has no suitable
    /// run.
    async fn choose_probe(
        &self,
        listed: &ListedRoute,
        cohort: Cohort,
        now_ms: u64,
    ) -> Result<Option<ParkedRun>, StoreError> {
        let Some(watched) = self.watched(listed.route) else {
            return Ok(None);
        };

        let random = (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64());
        let scans = watched.backlog.lock().probe_scans(cohort, random);
        for scan in scans {
            let candidates = index::read(&listed.groups, listed.route, &scan, PROBE_CANDIDATES).await?;
            let probe = watched.backlog.lock().take_probe(cohort, &candidates, now_ms);
            if probe.is_some() {
                return Ok(probe);
            }
        }
        Ok(None)
    }

    /// Makes parked runs due at `now_ms`, with concurrent writes to the logs of their Raft groups.
    async fn wake(&self, runs: Vec<ParkedRun>, now_ms: u64) {
        let mut by_group = BTreeMap::<GroupId, Vec<ParkedRun>>::new();
        for run in runs {
            by_group.entry(self.group_of(&run)).or_default().push(run);
        }

        let mut commits = Vec::new();
        for (group, runs) in &by_group {
            for entry in runs.chunks(ENTRY_OPS_MAX) {
                commits.push(self.wake_in_group(*group, entry, now_ms));
            }
        }
        futures_util::future::join_all(commits).await;
    }

    /// Makes the runs due at `at_ms` with one log entry, and stops expecting results from those that were not woken.
    async fn wake_in_group(&self, group: GroupId, runs: &[ParkedRun], at_ms: u64) {
        let mut ops = EncodedOps::default();
        for &run in runs {
            ops.push(&Op::Tracking(Box::new(TrackingOp::Wake { run, at_ms })));
        }
        let replies = self.commit(group, ops).await.unwrap_or_default();

        for (index, run) in runs.iter().enumerate() {
            let reply = replies.get(index);
            if reply == Some(&Reply::Done) {
                continue;
            }
            let Some(watched) = self.watched(run.route) else {
                continue;
            };

            let mut backlog = watched.backlog.lock();
            backlog.forget(run);
            if reply.is_none() {
                // The entry may not have been committed, so a later sweep must return to this run.
                backlog.note_missed_runs();
            }
        }
    }

    /// Returns the replies to `ops`, or `None` if it is unknown whether they are in the log.
    async fn commit(&self, group: GroupId, ops: EncodedOps) -> Option<Vec<Reply>> {
        let group = self.groups.get(group).filter(Group::may_fire)?;
        let proposed = tokio::time::timeout(COMMIT_TIMEOUT, group.propose_all_waiting(ops)).await;
        proposed.ok()?.ok()
    }

    fn led_groups(&self) -> Vec<Group> {
        self.groups
            .with_tasks()
            .filter(|group| group.leads().is_some())
            .collect()
    }

    fn group_of(&self, run: &ParkedRun) -> GroupId {
        self.groups.count().group_of(run.key.shard())
    }

    fn watched(&self, route: Route) -> Option<Arc<WatchedRoute>> {
        self.routes.lock().get(&route).cloned()
    }

    fn all_watched(&self) -> Vec<Arc<WatchedRoute>> {
        self.routes.lock().values().cloned().collect()
    }
}
