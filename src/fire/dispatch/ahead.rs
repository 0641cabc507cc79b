//! Once a second, scans the runs that are due in the next few seconds. The scan lets the node open their
//! connections in advance, and lets rate-limited flows (sets of tasks that share a queue) request their rate-limit
//! slots early.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::dispatch::{Dispatcher, until_next_second};
use crate::keys::{FlowKey, HostKey};
use crate::window::UpcomingFires;
use xcron_core::apply::View;
use xcron_core::retry::TargetAnswer;
use xcron_core::target::{Target, target_in};
use xcron_core::task::{Delivery, Task};
use xcron_outbound::deliver::Expected;
use xcron_storage::store::StoreError;
use xcron_types::id::{DEFAULT, GroupId, TaskId, TaskKey};
use xcron_types::limits::{KEPT_CONNECTION_IDLE_MS, WATCHED_FLOWS_MAX};

/// Extra time that each scan covers, in milliseconds. Slightly longer than the scan interval, so that scans overlap.
const SCAN_OVERLAP_MS: u64 = 1_100;
/// Maximum number of due times per host for which one scan opens connections.
const DUE_TIMES_MAX: usize = 8;
/// Time between two requests after which an idle connection is no longer relied on to be open, in milliseconds.
const REUSE_GAP_MS: u64 = KEPT_CONNECTION_IDLE_MS / 2;
/// Number of flows whose sample task is read before yielding to the runtime.
const FLOWS_PER_YIELD: usize = 64;

/// The runs of one flow that are due at one time in one Raft group.
struct UpcomingRuns {
    flow: FlowKey,
    due_ms: u64,
    count: usize,
    sample_task: (GroupId, TaskKey),
}

impl UpcomingRuns {
    fn new(group: GroupId, runs: &UpcomingFires) -> Self {
        Self {
            flow: runs.lane,
            due_ms: runs.at_ms,
            count: runs.count,
            sample_task: (group, runs.key),
        }
    }
}

/// A flow's number of upcoming runs at each due time, and one sample task from which its URL is read.
struct FlowForecast {
    sample_task: (GroupId, TaskKey),
    runs_by_due_ms: BTreeMap<u64, usize>,
}

/// The connections that one host needs at each due time, summed over all flows of one namespace.
struct HostForecast {
    /// Any one of the tasks that call the host, which identifies the namespace.
    sample_task_id: TaskId,
    url: String,
    flows: Vec<FlowKey>,
    connections_by_due_ms: BTreeMap<u64, usize>,
}

impl HostForecast {
    /// Creates an empty forecast for the host that `task` calls.
    fn for_host_of(task: Task) -> Self {
        Self {
            sample_task_id: task.id,
            url: task.definition.callback.url,
            flows: Vec::new(),
            connections_by_due_ms: BTreeMap::new(),
        }
    }

    fn namespace(&self) -> &str {
        self.sample_task_id.namespace()
    }

    /// The number of connections that the busiest due time needs.
    fn peak_connections(&self) -> usize {
        self.connections_by_due_ms.values().copied().max().unwrap_or(0)
    }

    /// Adds the connections that one flow needs at each due time: one per request, up to `connections_max`.
    fn add_demand(&mut self, flow: &FlowForecast, runs_per_request: usize, connections_max: usize) {
        for (&due_ms, &runs) in &flow.runs_by_due_ms {
            let requests = runs.div_ceil(runs_per_request);
            *self.connections_by_due_ms.entry(due_ms).or_default() += requests.min(connections_max);
        }
    }
}

/// The moment at which a scan began, by the wall clock and by the monotonic clock.
#[derive(Clone, Copy)]
struct ScanTime {
    wall_ms: u64,
    monotonic: Duration,
}

impl ScanTime {
    /// Converts the wall-clock time `due_ms`, which must not be earlier than the scan, to monotonic time.
    fn monotonic_time_of(self, due_ms: u64) -> Duration {
        self.monotonic + Duration::from_millis(due_ms - self.wall_ms)
    }
}

/// The connections that are being opened in advance.
#[derive(Default)]
struct Preconnects {
    tasks: JoinSet<()>,
    /// The number of connections already requested for each due time and host.
    requested: BTreeMap<(u64, HostKey), usize>,
}

impl Preconnects {
    fn drop_finished_futures(&mut self) {
        while self.tasks.try_join_next().is_some() {}
    }

    /// Forgets how many connections were requested for the due times before `now_ms`.
    fn forget_due_times_before(&mut self, now_ms: u64) {
        let lowest_host_key = HostKey::default();
        let first_kept = (now_ms, lowest_host_key);
        self.requested = self.requested.split_off(&first_kept);
    }
}

impl Dispatcher {
    /// Once a second, opens connections and requests rate-limit slots for the runs that are about to be due, so that
    /// they can start on time. Continues until the node stops. A store error stops the node.
    pub(crate) async fn look_ahead(self) {
        let parts = &self.0.parts;
        let mut preconnects = Preconnects::default();

        loop {
            tokio::time::sleep(until_next_second(parts.clock.as_ref())).await;
            preconnects.drop_finished_futures();
            let Some(now) = self.scan_time_if_runs_may_start() else {
                continue;
            };

            let flow_forecasts = self.forecast_flows(now.wall_ms);
            // This wakes the loop that enforces the flows' limits, which then requests the rate-limit slots.
            self.announce_to_limiter(&flow_forecasts, now);

            preconnects.forget_due_times_before(now.wall_ms);
            match self.group_by_host(flow_forecasts).await {
                Ok(host_forecasts) => self.preconnect_to_hosts(&host_forecasts, &mut preconnects, now),
                Err(fault) => return parts.failure.report(fault.to_string()),
            }
        }
    }

    /// Returns the present time, or `None` while this node distrusts its wall clock or may not start runs.
    fn scan_time_if_runs_may_start(&self) -> Option<ScanTime> {
        let wall_ms = self.0.parts.trusted_clock.wall_ms()?;
        if !self.may_start_runs() {
            return None;
        }

        let monotonic = self.0.parts.clock.monotonic();
        Some(ScanTime { wall_ms, monotonic })
    }

    /// Starts to open the connections that each host will need. The hosts of one namespace share a budget of
    /// connections: half of the number of requests that the whole node may have in flight.
    fn preconnect_to_hosts(
        &self,
        hosts: &BTreeMap<HostKey, HostForecast>,
        preconnects: &mut Preconnects,
        now: ScanTime,
    ) {
        let node_requests_max = self.0.parts.limits.in_flight_max;
        let full_budget = node_requests_max.div_ceil(2);
        let mut budgets_by_namespace = BTreeMap::<&str, usize>::new();

        for (&host_key, host) in hosts {
            let budget = budgets_by_namespace.entry(host.namespace()).or_insert(full_budget);
            let connections_max = self.requests_per_host_max(host.namespace()).min(*budget);

            // All due times of a host reuse the same connections, so only the busiest is charged to the budget.
            *budget -= host.peak_connections().min(connections_max);
            self.preconnect_to_host(host_key, host, connections_max, preconnects, now);
        }
    }

    /// How many requests a namespace may have in flight to one host.
    fn requests_per_host_max(&self, namespace: &str) -> usize {
        self.0.queues.lock().in_flight_max(namespace)
    }

    /// Starts to open connections to a host, so that enough are ready at each of its upcoming due times, but no more
    /// than `connections_max`. `preconnects` remembers what was requested, so that later calls do not repeat it.
    fn preconnect_to_host(
        &self,
        host_key: HostKey,
        host: &HostForecast,
        connections_max: usize,
        preconnects: &mut Preconnects,
        now: ScanTime,
    ) {
        // Connections are reused. If three due times in quick succession need 10, 5 and 20 connections, this visits
        // only the first and the last, and asks for a total of 10 and then a total of 20.
        for (due_ms, demand) in due_times_with_rising_demand(&host.connections_by_due_ms) {
            let wanted_total = demand.min(connections_max);
            let already_requested = preconnects.requested.entry((due_ms, host_key)).or_default();

            if wanted_total > *already_requested {
                *already_requested = wanted_total;
                let connecting = self.connect_until_total(host, wanted_total, now.monotonic_time_of(due_ms));
                preconnects.tasks.spawn(connecting);
            }
        }
    }

    /// Counts the runs that are due in the next few seconds, by flow and due time. To bound the cost, forecasts at most
    /// [`WATCHED_FLOWS_MAX`] flows.
    fn forecast_flows(&self, now_ms: u64) -> BTreeMap<FlowKey, FlowForecast> {
        // A connection may be opened `preconnect_ms` before its run is due. Look further than that, to cover the time
        // until the next scan.
        let to_ms = now_ms + self.0.parts.bursts.preconnect_ms + SCAN_OVERLAP_MS;
        let mut forecasts = BTreeMap::<FlowKey, FlowForecast>::new();

        for runs in self.upcoming_runs(now_ms, to_ms) {
            let has_room = forecasts.len() < WATCHED_FLOWS_MAX || forecasts.contains_key(&runs.flow);
            if !has_room {
                continue;
            }

            let forecast = forecasts.entry(runs.flow).or_insert(FlowForecast {
                sample_task: runs.sample_task,
                runs_by_due_ms: BTreeMap::new(),
            });
            *forecast.runs_by_due_ms.entry(runs.due_ms).or_default() += runs.count;
        }
        forecasts
    }

    /// Counts the runs that are due between `now_ms` and `to_ms` in each Raft group that this node leads.
    fn upcoming_runs(&self, now_ms: u64, to_ms: u64) -> impl Iterator<Item = UpcomingRuns> {
        let first_group = GroupId(0);
        let windows = self.0.parts.windows.all_from(first_group);

        windows.flat_map(move |(group, window)| {
            let counts_if_leader = window.with(|timers| timers.upcoming(now_ms, to_ms));
            let counts = counts_if_leader.unwrap_or_default();
            counts.into_iter().map(move |count| UpcomingRuns::new(group, &count))
        })
    }

    /// Stores the upcoming due times of each flow that has limits, and wakes the loop that enforces those limits, so
    /// that it can request rate-limit slots early.
    fn announce_to_limiter(&self, flows: &BTreeMap<FlowKey, FlowForecast>, now: ScanTime) {
        let limited = self.0.flow_connections.lock();
        for (target, flow) in flows.iter().filter(|(target, _)| limited.contains_key(target)) {
            let counts_by_due_time = flow
                .runs_by_due_ms
                .iter()
                .map(|(at_ms, count)| (now.monotonic_time_of(*at_ms), *count));
            self.0.expected.lock().insert(*target, counts_by_due_time.collect());
            self.wake_flow_limiter();
        }
    }

    /// Takes each limited flow's upcoming due times and run counts. Empty if no scan has found any since the last
    /// call.
    pub(crate) fn take_expected(&self) -> BTreeMap<Target, Vec<(Duration, usize)>> {
        std::mem::take(&mut self.0.expected.lock())
    }

    /// Sets the maximum number of connections to open in advance for each limited flow.
    pub(crate) fn limit_connections(&self, flows: BTreeMap<Target, usize>) {
        *self.0.flow_connections.lock() = flows;
    }

    /// How many connections may be opened in advance for a flow: 0 if it is paused, 1 under a rate limit, and otherwise
    /// its `concurrency`, if any. Always 0 if this node is configured not to connect in advance.
    fn preconnect_limit(&self, flow: FlowKey) -> usize {
        let flow_limit = self.0.flow_connections.lock().get(&flow).copied().unwrap_or(usize::MAX);
        let is_preconnect_enabled = self.0.parts.bursts.preconnect_ms > 0;
        if is_preconnect_enabled { flow_limit } else { 0 }
    }

    /// Adds up the forecasts of the flows that call the same host from the same namespace.
    async fn group_by_host(
        &self,
        flows: BTreeMap<FlowKey, FlowForecast>,
    ) -> Result<BTreeMap<HostKey, HostForecast>, StoreError> {
        let mut hosts = BTreeMap::new();

        for (index, (flow_key, flow)) in flows.into_iter().enumerate() {
            // Each flow takes a blocking read of a task, and this thread also has callbacks to send.
            if (index + 1).is_multiple_of(FLOWS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
            self.add_flow_to_its_host(flow_key, &flow, &mut hosts)?;
        }
        Ok(hosts)
    }

    /// Adds the connections that a flow needs to the forecast of its host. One sample task supplies the flow's URL and
    /// batch size. Skips a flow that cannot use connections that are opened in advance.
    fn add_flow_to_its_host(
        &self,
        flow_key: FlowKey,
        flow: &FlowForecast,
        hosts: &mut BTreeMap<HostKey, HostForecast>,
    ) -> Result<(), StoreError> {
        let connections_max = self.preconnect_limit(flow_key);
        if connections_max == 0 {
            // The flow is paused, or this node is configured not to connect in advance.
            return Ok(());
        }
        let Some(task) = self.read_sample_task(flow)? else {
            // The task was deleted, or this node no longer stores its Raft group.
            return Ok(());
        };
        // An at-most-once run always opens a connection of its own.
        if task.definition.delivery == Delivery::AtMostOnce {
            return Ok(());
        }

        let callback = &task.definition.callback;
        let runs_per_request = usize::from(callback.batch_max().unwrap_or(1).max(1));
        let host_key = hash_namespace_and_host(task.id.namespace(), &callback.url);

        let host = hosts.entry(host_key).or_insert_with(|| HostForecast::for_host_of(task));
        host.flows.push(flow_key);
        host.add_demand(flow, runs_per_request, connections_max);
        Ok(())
    }

    /// Reads the flow's sample task. Returns `None` if it was deleted, or this node no longer stores its Raft group.
    fn read_sample_task(&self, flow: &FlowForecast) -> Result<Option<Task>, StoreError> {
        let (group_id, task_key) = flow.sample_task;
        let Some(group) = self.0.parts.groups.get(group_id) else {
            return Ok(None);
        };
        group.store().task(task_key)
    }

    /// Returns a future that opens connections to the host until there are `total` of them, and then records whether
    /// the host was reachable. `due_at` is when the connections will be needed, by the monotonic clock.
    fn connect_until_total(
        &self,
        host: &HostForecast,
        total: usize,
        due_at: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let parameters = self.preconnect_parameters(host, total, due_at);
        let connecting = self.0.parts.deliver.connect_ahead(parameters);

        let dispatcher = self.clone();
        let flows = host.flows.clone();
        // Any one of the host's tasks identifies the namespace.
        let task_id = host.sample_task_id.clone();
        async move {
            let error_if_unreachable: Option<TargetAnswer> = connecting.await;
            dispatcher.record_preconnect_result(task_id.namespace(), &flows, error_if_unreachable);
        }
    }

    /// Describes, for the HTTP client, the requests that will need `connections` to the host at the monotonic time
    /// `due_at`.
    fn preconnect_parameters(&self, host: &HostForecast, connections: usize, due_at: Duration) -> Expected {
        let parts = &self.0.parts;
        let lead_time_max = Duration::from_millis(parts.bursts.preconnect_ms);
        Expected {
            task_id: host.sample_task_id.clone(),
            url: host.url.as_str().into(),
            connections,
            due_in: due_at.saturating_sub(parts.clock.monotonic()),
            ahead_max: lead_time_max,
        }
    }

    /// Marks the `flows` that call one host as unreachable if connecting to it has ended with an `error`, and otherwise
    /// as reachable.
    fn record_preconnect_result(&self, namespace: &str, flows: &[FlowKey], error: Option<TargetAnswer>) {
        let parts = &self.0.parts;
        let mut failure = None;
        if let Some(error) = error {
            let reason = error.reason();
            parts.metrics.preconnect_failures.inc(reason.label());
            let failed_at_ms = parts.trusted_clock.best_ms();
            failure = Some((failed_at_ms, reason));
        }

        // Unlike the wall-clock time `failed_at_ms`, `now` only serves to evict the least recently used statistics.
        let now = parts.clock.monotonic();
        let mut flow_statistics = self.0.flow_statistics.lock();
        for &flow in flows {
            flow_statistics.note_reachability(flow, namespace, failure, now);
        }
    }
}

/// Hashes a namespace together with the URL's scheme, host and port. The default namespace is left out of the hash.
fn hash_namespace_and_host(namespace: &str, url: &str) -> HostKey {
    let scope = if namespace == DEFAULT { None } else { Some(namespace) };
    target_in(scope, url)
}

/// Selects the due times that need more connections than earlier ones will leave open. Returns each with its
/// demand, the number of connections that it needs. For example, of closely spaced due times that need 10, 5 and 20,
/// it selects the first and the last.
fn due_times_with_rising_demand(demand_by_due_ms: &BTreeMap<u64, usize>) -> impl Iterator<Item = (u64, usize)> {
    let mut open_connections = 0;
    let mut previous_ms = 0;

    let needs_more = move |&(at_ms, demand): &(u64, usize)| {
        // After a long gap, the idle connections may have been closed.
        if at_ms - previous_ms >= REUSE_GAP_MS {
            open_connections = 0;
        }
        previous_ms = at_ms;

        let lacks_connections = demand > open_connections;
        open_connections = demand.max(open_connections);
        lacks_connections
    };

    demand_by_due_ms
        .iter()
        .map(|(at_ms, demand)| (*at_ms, *demand))
        .filter(needs_more)
        .take(DUE_TIMES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_opened_for_the_first_instant_a_larger_one_and_one_after_a_pause() {
        let counts_by_due_ms = [(1_000, 2), (1_010, 1), (1_020, 2), (1_030, 9), (1_400, 3), (1_900, 1)].into();
        assert_eq!(
            due_times_with_rising_demand(&counts_by_due_ms).collect::<Vec<_>>(),
            [(1_000, 2), (1_030, 9), (1_900, 1)]
        );
    }
}
