//! Wakes the parked runs of this node's Raft groups once their receiver works again (doc/design/recovery.md).
//!
//! Every 15 seconds, a *round* finds the routes that have parked runs, and sends each a trial run. Between rounds,
//! routes that work again get *waves* of woken runs. `recovery/backlog.rs` chooses the runs. A woken run is simply due,
//! so the dispatcher applies every limit and pause to it. Nothing here needs to survive a restart, because the index is
//! replicated.
//!
//! A route is a flow, a host and a path. Paths often contain ids, so segments with a digit are ignored, and the rest
//! is hashed into one of 16 routes.
//!
//! A wave is about twice the number of successes since the last wave, minus the runs that already wait for the flow's
//! limits. The queue stays short, so a newly due run does not wait behind the backlog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use self::backlog::{Backlog, ParkedSet};
use self::index::{RouteLister, RouteWithParkedRuns};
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
mod scan;
mod trial_runs;
mod wake;

pub(crate) use wake::ResponseKind;

/// Time between two rounds. Three trial runs in a row may choose badly, and the runs still resume within a minute.
pub(crate) const ROUND_INTERVAL_MS: u64 = 15_000;
const WAVE_INTERVAL: Duration = Duration::from_millis(50);
/// The number of runs among which a trial run is chosen, because some may have to rest.
const TRIAL_RUN_CANDIDATES: usize = 64;
/// Longest wait for the log, so that a group without a majority does not delay the others for long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

type WatchedRoutes = BTreeMap<Route, Arc<WatchedRoute>>;

pub(crate) struct Recovery {
    groups: Groups,
    entropy: Arc<dyn Entropy>,
    routes: Mutex<WatchedRoutes>,
    round_state: tokio::sync::Mutex<RoundState>,
    wake_started: Notify,
}

struct WatchedRoute {
    route: Route,
    flow: Target,
    backlog: Mutex<Backlog>,
}

#[derive(Default)]
struct RoundState {
    at_ms: u64,
    /// The groups that this node led, each with its generation.
    leaderships: BTreeSet<(GroupId, u64)>,
    lister: RouteLister,
}

impl RoundState {
    /// Stores the groups that this node leads now. Returns whether it has gained any since the last round.
    fn update_and_detect_new_groups(&mut self, leaderships: BTreeSet<(GroupId, u64)>) -> bool {
        let has_new_groups = !leaderships.is_subset(&self.leaderships);
        self.leaderships = leaderships;
        has_new_groups
    }
}

impl WatchedRoute {
    /// Reads the next batch (wave) of this route's failed runs, and records that the caller retries them now.
    /// `parked_set` selects either the runs that have failed even while the receiver worked, or the others.
    ///
    /// `queued` is how many runs already wait in the route's flow. The more there are, the smaller the wave.
    ///
    /// Returns `None` if the receiver has not recovered, or earlier waves must finish first.
    async fn take_next_wave(
        &self,
        parked_set: ParkedSet,
        queued: usize,
        groups: &[Group],
        now_ms: u64,
    ) -> Result<Option<Vec<ParkedRun>>, StoreError> {
        let next_wave = self.backlog.lock().next_wave(parked_set, queued);
        let Some((scan, size)) = next_wave else {
            return Ok(None);
        };

        let wave = index::read(groups, self.route, &scan, size).await?;
        self.backlog.lock().record_wave(parked_set, &wave, now_ms);
        Ok(Some(wave))
    }
}

impl Recovery {
    pub(crate) fn new(groups: Groups, entropy: Arc<dyn Entropy>) -> Self {
        Self {
            groups,
            entropy,
            routes: Mutex::default(),
            round_state: tokio::sync::Mutex::default(),
            wake_started: Notify::new(),
        }
    }

    /// Passes the result of an attempt to [`Backlog::note_attempt`], if its route has parked runs.
    pub(crate) fn note_attempt(&self, route: Route, position: u128, response: ResponseKind, was_parked: bool) -> bool {
        let Some(watched) = self.watched_route(route) else {
            return false;
        };

        let mut backlog = watched.backlog.lock();
        let should_retry_soon = backlog.note_attempt(position, response, was_parked);
        if backlog.is_waking() {
            self.wake_started.notify_one();
        }
        should_retry_soon
    }

    /// Passes a success to [`Backlog::note_success_at_target`] for each of its target's `routes` that has parked runs.
    pub(crate) fn note_success_at_target(&self, routes: impl Iterator<Item = Route>, position: u128) {
        let watched_routes = self.routes.lock();
        if watched_routes.is_empty() {
            return;
        }
        for watched in routes.filter_map(|route| watched_routes.get(&route)) {
            watched.backlog.lock().note_success_at_target(position);
        }
    }

    pub(crate) fn is_in_succeeding_wake(&self, route: Route, position: u128) -> bool {
        let watched = self.watched_route(route);
        watched.is_some_and(|watched| watched.backlog.lock().is_in_succeeding_wake(position))
    }

    /// Completes when it is time for the next waves, which is never while no route is being swept.
    pub(crate) async fn wave_is_due(&self) {
        let is_waking = self
            .watched_routes()
            .iter()
            .any(|watched| watched.backlog.lock().is_waking());
        if !is_waking {
            self.wake_started.notified().await;
        }
        tokio::time::sleep(WAVE_INTERVAL).await;
    }

    /// The wall time of the last round, or `None` if no run is parked, so that no further round is needed.
    pub(crate) async fn last_round_ms_if_any_parked(&self) -> Result<Option<u64>, StoreError> {
        for group in self.led_groups() {
            if index::first_from(&group, Route::default()).await?.is_some() {
                return Ok(Some(self.round_state.lock().await.at_ms));
            }
        }
        Ok(None)
    }

    /// Tests whether failing receivers work again, by retrying a few of their runs now as trial runs. The caller
    /// repeats this at intervals, and each call is one round.
    ///
    /// The trial runs are chosen among the parked runs: failed runs whose next retry is far away.
    pub(crate) async fn send_trial_runs(&self, now_ms: u64) -> Result<(), StoreError> {
        let groups = self.led_groups();
        let leaderships = leaderships_of(&groups);

        let mut round_state = self.round_state.lock().await;
        round_state.at_ms = now_ms;
        // A Raft group that this node has newly come to lead brings parked runs that earlier rounds have not seen.
        let has_new_groups = round_state.update_and_detect_new_groups(leaderships);

        // A route is one endpoint of a receiver. It counts as failing while it has parked runs.
        let failing_routes = round_state.lister.list(&groups).await?;
        self.begin_round(&failing_routes, has_new_groups).await?;

        let trial_runs = self.choose_trial_runs(&failing_routes, now_ms).await?;
        self.wake(trial_runs, now_ms).await;
        Ok(())
    }

    /// Starts watching the `failing_routes` for a recovery, and prepares every watched route for a new round of trial
    /// runs.
    async fn begin_round(
        &self,
        failing_routes: &[RouteWithParkedRuns],
        has_new_groups: bool,
    ) -> Result<(), StoreError> {
        self.update_watched_routes(failing_routes);
        for route in self.watched_routes() {
            self.begin_round_of(&route, has_new_groups).await?;
        }
        Ok(())
    }

    /// Chooses the failed runs to retry now as tests: up to two for each route (receiver endpoint).
    async fn choose_trial_runs(
        &self,
        routes: &[RouteWithParkedRuns],
        now_ms: u64,
    ) -> Result<Vec<ParkedRun>, StoreError> {
        let mut trial_runs = Vec::new();
        for route in routes {
            // Suspects have failed even while the receiver worked. They say little about the other runs, so each kind
            // gets its own trial run.
            for parked_set in [ParkedSet::Untried, ParkedSet::Suspects] {
                trial_runs.extend(self.choose_trial_run(route, parked_set, now_ms).await?);
            }
        }
        Ok(trial_runs)
    }

    /// Prepares a route for a new round of trial runs. `has_new_groups` means that this node has become the leader of
    /// another Raft group since the last round.
    async fn begin_round_of(&self, route: &WatchedRoute, has_new_groups: bool) -> Result<(), StoreError> {
        self.stop_awaiting_abandoned_runs(route).await?;

        let mut backlog = route.backlog.lock();
        if has_new_groups {
            // Runs are retried oldest first, and a newly led group may have runs older than those already retried.
            backlog.note_overlooked_runs();
        }
        backlog.begin_round();
        Ok(())
    }

    /// For each receiver that has been found to work again, makes the next batch (wave) of its failed runs due now,
    /// ahead of their backoff. Returns whether any receiver was ready for a wave.
    ///
    /// `queue_length_of` returns how many runs already wait in a flow's queue. A longer queue gets a smaller wave.
    pub(crate) async fn wake_next_waves(
        &self,
        now_ms: u64,
        queue_length_of: impl Fn(Target) -> usize,
    ) -> Result<bool, StoreError> {
        let groups = self.led_groups();
        let mut was_any_ready = false;
        let mut runs = Vec::new();

        for route in self.watched_routes() {
            let queued = queue_length_of(route.flow);
            // Untried runs have not been retried since the receiver recovered. Suspects have failed even while it
            // worked, so they get waves of their own.
            for parked_set in [ParkedSet::Untried, ParkedSet::Suspects] {
                if let Some(wave) = route.take_next_wave(parked_set, queued, &groups, now_ms).await? {
                    runs.extend(wave);
                    was_any_ready = true;
                }
            }
        }

        self.wake(runs, now_ms).await;
        Ok(was_any_ready)
    }

    /// Updates which routes (receiver endpoints) are watched for a recovery. These are the `failing_routes`, and
    /// formerly failing ones whose runs are still being retried. A route that was watched before keeps its state.
    fn update_watched_routes(&self, failing_routes: &[RouteWithParkedRuns]) {
        let mut routes = self.routes.lock();
        let mut previous = std::mem::take(&mut *routes);

        for &RouteWithParkedRuns { route, flow, .. } in failing_routes {
            let watched = previous.remove(&route).unwrap_or_else(|| {
                let backlog = Mutex::default();
                Arc::new(WatchedRoute { route, flow, backlog })
            });
            routes.insert(route, watched);
        }

        let no_longer_listed = previous;
        keep_routes_being_retried(no_longer_listed, &mut routes);
    }

    /// Stops waiting for woken runs that have been deleted or paused, or whose group has another leader.
    async fn stop_awaiting_abandoned_runs(&self, watched: &WatchedRoute) -> Result<(), StoreError> {
        let woken: Vec<ParkedRun> = watched.backlog.lock().awaited_runs().copied().collect();
        for run in woken {
            if !self.will_attempt(&run)? {
                watched.backlog.lock().stop_awaiting(&run);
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

    /// Chooses one failed run of a route (a receiver's endpoint) to retry now, as a test of whether the others would
    /// succeed too. Returns `None` if they need no test, or none of them is suitable.
    ///
    /// `parked_set` selects either the runs that have failed even while the receiver worked, or the others.
    async fn choose_trial_run(
        &self,
        failing_route: &RouteWithParkedRuns,
        parked_set: ParkedSet,
        now_ms: u64,
    ) -> Result<Option<ParkedRun>, StoreError> {
        let Some(watched) = self.watched_route(failing_route.route) else {
            return Ok(None);
        };
        // The backlog remembers the route's earlier trial runs and their results.
        let backlog = &watched.backlog;

        // Some runs always fail, so the search varies: it starts at the newest run, the oldest, or one in between.
        let random_offset = self.random_run_position();
        let ranges_to_search = backlog.lock().trial_run_scans(parked_set, random_offset);

        for range in ranges_to_search {
            let candidates =
                index::read(&failing_route.groups, failing_route.route, &range, TRIAL_RUN_CANDIDATES).await?;
            let trial_run = backlog.lock().pick_trial_run(parked_set, &candidates, now_ms);
            if trial_run.is_some() {
                return Ok(trial_run);
            }
        }
        Ok(None)
    }

    /// Returns a random number as wide as a run's position in the index: a 64-bit due time and a 64-bit hash.
    fn random_run_position(&self) -> u128 {
        (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64())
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

    /// Brings the retries of `runs` forward to `at_ms`, with one log entry. Stops awaiting the results of the runs for
    /// which that fails.
    async fn wake_in_group(&self, group: GroupId, runs: &[ParkedRun], at_ms: u64) {
        let mut ops = EncodedOps::default();
        for &run in runs {
            ops.push(&Op::Tracking(Box::new(TrackingOp::Wake { run, at_ms })));
        }
        let replies = self.commit(group, ops).await.unwrap_or_default();

        for (index, run) in runs.iter().enumerate() {
            let reply = replies.get(index);
            if reply != Some(&Reply::Done) {
                self.note_failed_wake(run, reply);
            }
        }
    }

    /// Stops awaiting the result of a run whose retry could not be brought forward. `reply` is the group's refusal, or
    /// `None` if it is unknown whether the log entry was committed.
    fn note_failed_wake(&self, run: &ParkedRun, reply: Option<&Reply>) {
        let Some(watched) = self.watched_route(run.route) else {
            return;
        };

        let mut backlog = watched.backlog.lock();
        backlog.stop_awaiting(run);
        if reply.is_none() {
            // The run may still be waiting, so make sure that it is considered again later.
            backlog.note_overlooked_runs();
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

    fn watched_route(&self, route: Route) -> Option<Arc<WatchedRoute>> {
        self.routes.lock().get(&route).cloned()
    }

    fn watched_routes(&self) -> Vec<Arc<WatchedRoute>> {
        self.routes.lock().values().cloned().collect()
    }
}

/// Returns the id of each of the `groups` that this node leads, with its generation. That number rises with each new
/// leader, so a group that was lost and won back gives a different pair.
fn leaderships_of(groups: &[Group]) -> BTreeSet<(GroupId, u64)> {
    groups
        .iter()
        .filter_map(|group| Some((group.id(), group.leads()?.generation)))
        .collect()
}

/// Adds to `watched_routes` those of the `candidates` whose failed runs are still being retried ahead of their backoff,
/// up to a limit for each namespace. Drops the others.
fn keep_routes_being_retried(candidates: WatchedRoutes, watched_routes: &mut WatchedRoutes) {
    let mut kept_by_namespace = BTreeMap::<u64, usize>::new();
    for (route, watched) in candidates {
        let is_being_retried = watched.backlog.lock().has_early_retries_under_way();
        let kept = kept_by_namespace.entry(route.namespace).or_default();
        if is_being_retried && *kept < index::ROUTES_PER_NAMESPACE_MAX {
            *kept += 1;
            watched_routes.insert(route, watched);
        }
    }
}
