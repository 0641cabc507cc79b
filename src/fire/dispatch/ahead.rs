//! Once a second, scans the runs that are due in the next few seconds. The scan lets the node open their
//! connections in advance, and lets rate-limited flows (sets of tasks that share a queue) request their rate-limit
//! slots early.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::dispatch::{Dispatcher, until_next_second};
use xcron_core::apply::View;
use xcron_core::target::{Target, target_in};
use xcron_core::task::Delivery;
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
    flows: Vec<Target>,
    connections_by_due_ms: BTreeMap<u64, usize>,
}

impl Dispatcher {
    /// Once a second, opens connections and requests rate-limit slots for the runs that are about to be due, so that
    /// they can start on time. Continues until the node stops. A store error stops the node.
    pub(crate) async fn look_ahead(self) {
        let parts = &self.0.parts;
        let mut connecting = JoinSet::new();
        // The number of connections already requested for each due time and host.
        let mut requested = BTreeMap::<(u64, Target), usize>::new();

        loop {
            tokio::time::sleep(until_next_second(parts.clock.as_ref())).await;
            // Drop the finished connection tasks, which would otherwise pile up.
            while connecting.try_join_next().is_some() {}

            let Some(now_ms) = parts.trusted_clock.wall_ms() else {
                // The clock is not trusted at the moment.
                continue;
            };
            if !self.may_start_runs() {
                continue;
            }
            let now = parts.clock.monotonic();
            let to_monotonic = |at_ms: u64| now + Duration::from_millis(at_ms - now_ms);

            // A flow is a set of tasks that share a queue and limits. Several flows may call one host.
            let flow_forecasts = self.forecast_flows(now_ms);
            self.announce_to_limiter(&flow_forecasts, to_monotonic);

            // Forget the due times that have passed.
            requested = requested.split_off(&(now_ms, Target::default()));

            let hosts = match self.group_by_host(flow_forecasts).await {
                Ok(hosts) => hosts,
                Err(fault) => return parts.failure.report(fault.to_string()),
            };
            self.open_missing_connections(&hosts, &mut requested, &mut connecting, to_monotonic);
        }
    }

    /// Spawns tasks on `connecting` that open the connections that each host will need.
    ///
    /// `requested` counts the connections already requested for each due time and host, so that overlapping scans do
    /// not request them twice. `to_monotonic` converts a due time to monotonic time.
    fn open_missing_connections(
        &self,
        hosts: &BTreeMap<Target, HostForecast>,
        requested: &mut BTreeMap<(u64, Target), usize>,
        connecting: &mut JoinSet<()>,
        to_monotonic: impl Fn(u64) -> Duration,
    ) {
        // One namespace may open connections for at most half of the node's in-flight limit.
        let budget_per_namespace = self.0.parts.limits.in_flight_max.div_ceil(2);
        let mut remaining_budgets = BTreeMap::<&str, usize>::new();

        for (host_key, host) in hosts {
            let namespace = host.sample_task_id.namespace();
            let budget = remaining_budgets.entry(namespace).or_insert(budget_per_namespace);
            let per_host_max = self.0.queues.lock().in_flight_max(namespace);
            let connections_max = per_host_max.min(*budget);

            // All due times of a host reuse the same connections, so only the busiest is charged to the budget.
            let peak_demand = host.connections_by_due_ms.values().copied().max().unwrap_or(0);
            *budget -= peak_demand.min(connections_max);

            for (at_ms, demand) in due_times_with_rising_demand(&host.connections_by_due_ms) {
                let connections = demand.min(connections_max);
                let already_requested = requested.entry((at_ms, *host_key)).or_default();
                if connections > *already_requested {
                    *already_requested = connections;
                    connecting.spawn(self.connect(host, connections, to_monotonic(at_ms)));
                }
            }
        }
    }

    /// Counts the runs that are due in the next few seconds, by flow (a set of tasks that share a queue) and due time.
    /// Covers the Raft groups that this node leads. A [`Target`] is the key of a flow.
    fn forecast_flows(&self, now_ms: u64) -> BTreeMap<Target, FlowForecast> {
        let parts = &self.0.parts;
        let to_ms = now_ms + parts.bursts.preconnect_ms + SCAN_OVERLAP_MS;

        let mut forecasts = BTreeMap::<Target, FlowForecast>::new();
        let timers_of_all_groups = parts.windows.all_from(GroupId(0));
        for (group, timers) in timers_of_all_groups {
            // Only a group's leader holds its next timers in memory.
            let Some(upcoming) = timers.with(|timers| timers.upcoming(now_ms, to_ms)) else {
                continue;
            };

            for runs in upcoming {
                let flow_key = runs.lane;
                let task_key = runs.key;
                // To bound the cost of a scan, further flows get no forecast.
                if forecasts.len() >= WATCHED_FLOWS_MAX && !forecasts.contains_key(&flow_key) {
                    continue;
                }

                let forecast = forecasts.entry(flow_key).or_insert(FlowForecast {
                    sample_task: (group, task_key),
                    runs_by_due_ms: BTreeMap::new(),
                });
                *forecast.runs_by_due_ms.entry(runs.at_ms).or_default() += runs.count;
            }
        }
        forecasts
    }

    /// Stores the upcoming due times of each flow that has limits, and wakes the loop that enforces those limits, so
    /// that it can request rate-limit slots early. `to_monotonic` converts a wall-clock time in milliseconds to
    /// monotonic time.
    fn announce_to_limiter(&self, flows: &BTreeMap<Target, FlowForecast>, to_monotonic: impl Fn(u64) -> Duration) {
        let limited = self.0.flow_connections.lock();
        for (target, flow) in flows.iter().filter(|(target, _)| limited.contains_key(target)) {
            let counts_by_due_time = flow
                .runs_by_due_ms
                .iter()
                .map(|(at_ms, count)| (to_monotonic(*at_ms), *count));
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

    /// How many connections the flow's configured limits let it use at once: 0 if it is paused, 1 under a rate limit,
    /// and otherwise its `concurrency`, if any.
    fn connections_allowed_by_limits(&self, flow: Target) -> usize {
        self.0.flow_connections.lock().get(&flow).copied().unwrap_or(usize::MAX)
    }

    /// Adds up the forecasts of flows (sets of tasks that share a queue) by namespace and host. One sample task
    /// supplies each flow's URL. At-most-once tasks are skipped, because they cannot use a pooled connection.
    ///
    /// Both maps are keyed by a [`Target`] hash: of the flow in the input, and of the namespace and host in the result.
    async fn group_by_host(
        &self,
        flows: BTreeMap<Target, FlowForecast>,
    ) -> Result<BTreeMap<Target, HostForecast>, StoreError> {
        let parts = &self.0.parts;
        let mut hosts = BTreeMap::<Target, HostForecast>::new();

        for (index, (flow_key, flow)) in flows.into_iter().enumerate() {
            // Reading tasks blocks this thread, which also sends callbacks.
            if (index + 1).is_multiple_of(FLOWS_PER_YIELD) {
                tokio::task::yield_now().await;
            }

            let connections_max = self.connections_allowed_by_limits(flow_key);
            let is_paused = connections_max == 0;
            let is_preconnect_disabled = parts.bursts.preconnect_ms == 0;
            if is_preconnect_disabled || is_paused {
                continue;
            }

            let (group_id, key) = flow.sample_task;
            let Some(group) = parts.groups.get(group_id) else {
                continue;
            };
            let Some(task) = group.store().task(key)? else { continue };
            if task.definition.delivery == Delivery::AtMostOnce {
                continue;
            }

            let callback = task.definition.callback;
            let runs_per_request = usize::from(callback.batch_max().unwrap_or(1).max(1));
            let namespace = task.id.namespace();
            let host_key = hash_namespace_and_host(namespace, &callback.url);

            let host = hosts.entry(host_key).or_insert(HostForecast {
                sample_task_id: task.id,
                url: callback.url,
                flows: Vec::new(),
                connections_by_due_ms: BTreeMap::new(),
            });
            host.flows.push(flow_key);
            for (at_ms, runs) in flow.runs_by_due_ms {
                let requests = runs.div_ceil(runs_per_request);
                *host.connections_by_due_ms.entry(at_ms).or_default() += requests.min(connections_max);
            }
        }

        Ok(hosts)
    }

    /// Returns a future that opens connections to the host before the monotonic time `due_at`. It then records, for
    /// every flow that calls the host, whether the host was reachable.
    fn connect(&self, host: &HostForecast, connections: usize, due_at: Duration) -> impl Future<Output = ()> + use<> {
        let lead_time_max = Duration::from_millis(self.0.parts.bursts.preconnect_ms);
        let upcoming_requests = Expected {
            task_id: host.sample_task_id.clone(),
            url: host.url.as_str().into(),
            connections,
            due_in: due_at.saturating_sub(self.0.parts.clock.monotonic()),
            ahead_max: lead_time_max,
        };
        let connect_failure = self.0.parts.deliver.connect_ahead(upcoming_requests);

        let dispatcher = self.clone();
        let flows = host.flows.clone();
        let task_id = host.sample_task_id.clone();
        async move {
            let parts = &dispatcher.0.parts;
            let mut failed_at_and_reason = None;
            if let Some(error) = connect_failure.await {
                let reason = error.reason();
                parts.metrics.preconnect_failures.inc(reason.label());
                failed_at_and_reason = Some((parts.trusted_clock.best_ms(), reason));
            }

            let now = parts.clock.monotonic();
            let mut flow_statistics = dispatcher.0.flow_statistics.lock();
            for flow in flows {
                flow_statistics.note_reachability(flow, task_id.namespace(), failed_at_and_reason, now);
            }
        }
    }
}

/// Hashes a namespace together with the URL's scheme, host and port. The default namespace is left out of the hash.
fn hash_namespace_and_host(namespace: &str, url: &str) -> Target {
    let scope = if namespace == DEFAULT { None } else { Some(namespace) };
    target_in(scope, url)
}

/// Selects the due times that need more connections than earlier requests will leave open, each with its number of
/// requests. For example, of closely spaced due times with 10, 5 and 20 requests, it selects the first and the last.
fn due_times_with_rising_demand(counts_by_due_ms: &BTreeMap<u64, usize>) -> impl Iterator<Item = (u64, usize)> {
    let mut open_connections = 0;
    let mut previous_ms = 0;

    let needs_more = move |&(at_ms, requests): &(u64, usize)| {
        // After a long gap, the idle connections may have been closed.
        if at_ms - previous_ms >= REUSE_GAP_MS {
            open_connections = 0;
        }
        previous_ms = at_ms;

        let lacks_connections = requests > open_connections;
        open_connections = requests.max(open_connections);
        lacks_connections
    };

    counts_by_due_ms
        .iter()
        .map(|(at_ms, requests)| (*at_ms, *requests))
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
