//! Once a second, scans the fires (runs) that are due in the next few seconds. The scan lets the node open their
//! connections in advance, and lets rate-limited flows (sets of tasks that share a queue) request their rate-limit
//! slots early.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::dispatch::{Dispatcher, until_next_second};
use crate::window::UpcomingFires;
use xcron_core::apply::View;
use xcron_core::target::{Target, target_in};
use xcron_core::task::Delivery;
use xcron_outbound::deliver::Expected;
use xcron_storage::store::StoreError;
use xcron_types::id::{DEFAULT, GroupId, TaskId, TaskKey};
use xcron_types::limits::{KEPT_CONNECTION_IDLE_MS, WATCHED_FLOWS_MAX};

/// Extra time that each scan covers, in milliseconds. Slightly longer than the scan interval, so that scans overlap.
const ROUND_MS: u64 = 1_100;
/// Maximum number of due times per host for which one scan opens connections.
const INSTANTS_MAX: usize = 8;

/// A flow's number of upcoming fires at each due time, and one sample task from which its URL is read.
struct Flow {
    task: (GroupId, TaskKey),
    instants: BTreeMap<u64, usize>,
}

/// The number of upcoming requests to one host at each due time, summed over all flows of one namespace.
struct Host {
    task_id: TaskId,
    url: String,
    flows: Vec<Target>,
    instants: BTreeMap<u64, usize>,
}

impl Dispatcher {
    /// Scans upcoming fires once a second and opens their connections, until the node stops. A store error stops the
    /// node.
    pub(crate) async fn look_ahead(self) {
        let parts = &self.0.parts;
        // `announced` counts the connections already requested for each due time and host.
        let (mut connecting, mut announced) = (JoinSet::new(), BTreeMap::<(u64, Target), usize>::new());
        loop {
            tokio::time::sleep(until_next_second(parts.clock.as_ref())).await;
            while connecting.try_join_next().is_some() {}
            let Some(now_ms) = parts.trusted_clock.wall_ms().filter(|_| self.may_begin()) else {
                continue;
            };
            let (now, flows) = (parts.clock.monotonic(), self.upcoming(now_ms));
            let due = |at_ms: u64| now + Duration::from_millis(at_ms - now_ms);
            self.expect(&flows, due);
            announced = announced.split_off(&(now_ms, Target::default()));
            let hosts = match self.hosts(flows).await {
                Ok(hosts) => hosts,
                Err(fault) => return parts.failure.report(fault.to_string()),
            };
            // One namespace may open connections for at most half of the node's in-flight limit.
            let mut left = BTreeMap::<&str, usize>::new();
            for (target, host) in &hosts {
                let namespace = host.task_id.namespace();
                let left = left.entry(namespace).or_insert(parts.limits.in_flight_max.div_ceil(2));
                let most = self.0.queues.lock().in_flight_max(namespace).min(*left);
                *left -= host.instants.values().max().map_or(0, |count| most.min(*count));
                for (at_ms, count) in waves(&host.instants) {
                    let (count, promised) = (count.min(most), announced.entry((at_ms, *target)).or_default());
                    if count > *promised {
                        *promised = count;
                        connecting.spawn(self.connect(host, count, due(at_ms)));
                    }
                }
            }
        }
    }

    fn upcoming(&self, now_ms: u64) -> BTreeMap<Target, Flow> {
        let (parts, mut flows) = (&self.0.parts, BTreeMap::<Target, Flow>::new());
        let to_ms = now_ms + parts.bursts.preconnect_ms + ROUND_MS;
        for (group, shared) in parts.windows.all_from(GroupId(0)) {
            let upcoming = shared.with(|window| window.upcoming(now_ms, to_ms));
            for UpcomingFires {
                lane,
                at_ms,
                count,
                key,
            } in upcoming.unwrap_or_default()
            {
                if flows.len() < WATCHED_FLOWS_MAX || flows.contains_key(&lane) {
                    let (task, instants) = ((group, key), BTreeMap::new());
                    let flow = flows.entry(lane).or_insert(Flow { task, instants });
                    *flow.instants.entry(at_ms).or_default() += count;
                }
            }
        }
        flows
    }

    /// Stores the upcoming due times of each flow that has limits, and wakes the loop that enforces those limits, so
    /// that it can request rate-limit slots early. `due` converts a wall-clock time in milliseconds to monotonic time.
    fn expect(&self, flows: &BTreeMap<Target, Flow>, due: impl Fn(u64) -> Duration) {
        let limited = self.0.flow_connections.lock();
        for (target, flow) in flows.iter().filter(|(target, _)| limited.contains_key(target)) {
            let instants = flow.instants.iter().map(|(at_ms, count)| (due(*at_ms), *count));
            self.0.expected.lock().insert(*target, instants.collect());
            self.0.wanted.notify_one();
        }
    }

    /// Takes each limited flow's upcoming due times and fire counts. Empty if no scan has found any since the last
    /// call.
    pub(crate) fn take_expected(&self) -> BTreeMap<Target, Vec<(Duration, usize)>> {
        std::mem::take(&mut self.0.expected.lock())
    }

    /// Sets the maximum number of connections to open in advance for each limited flow.
    pub(crate) fn limit_connections(&self, flows: BTreeMap<Target, usize>) {
        *self.0.flow_connections.lock() = flows;
    }

    /// Groups upcoming requests by namespace and host, reading one sample task per flow. At-most-once tasks are
    /// skipped, because they cannot use a pooled connection.
    async fn hosts(&self, flows: BTreeMap<Target, Flow>) -> Result<BTreeMap<Target, Host>, StoreError> {
        let (parts, mut hosts) = (&self.0.parts, BTreeMap::<Target, Host>::new());
        for (read, (lane, flow)) in flows.into_iter().enumerate() {
            if read % 64 == 63 {
                tokio::task::yield_now().await;
            }
            let most = self.0.flow_connections.lock().get(&lane).copied().unwrap_or(usize::MAX);
            let group = parts
                .groups
                .get(flow.task.0)
                .filter(|_| parts.bursts.preconnect_ms > 0 && most > 0);
            let task = group
                .map(|group| group.store().task(flow.task.1))
                .transpose()?
                .flatten();
            let Some(task) = task.filter(|task| task.definition.delivery != Delivery::AtMostOnce) else {
                continue;
            };
            let callback = task.definition.callback;
            let per_request = usize::from(callback.batch_max().unwrap_or(1).max(1));
            let target = target_in(Some(task.id.namespace()).filter(|name| *name != DEFAULT), &callback.url);
            let host = hosts.entry(target).or_insert(Host {
                task_id: task.id,
                url: callback.url,
                flows: Vec::new(),
                instants: BTreeMap::new(),
            });
            host.flows.push(lane);
            for (at_ms, count) in flow.instants {
                *host.instants.entry(at_ms).or_default() += count.div_ceil(per_request).min(most);
            }
        }
        Ok(hosts)
    }

    /// Opens connections to the host in time for `due`, and records for each of its flows whether the host was
    /// reachable.
    fn connect(&self, host: &Host, connections: usize, due: Duration) -> impl Future<Output = ()> + use<> {
        let (dispatcher, flows, task_id) = (self.clone(), host.flows.clone(), host.task_id.clone());
        let connecting = self.0.parts.deliver.connect_ahead(Expected {
            task_id: task_id.clone(),
            url: host.url.as_str().into(),
            connections,
            due_in: due.saturating_sub(self.0.parts.clock.monotonic()),
            ahead_max: Duration::from_millis(self.0.parts.bursts.preconnect_ms),
        });
        async move {
            let (reason, parts) = (connecting.await.map(|answer| answer.reason()), &dispatcher.0.parts);
            if let Some(reason) = reason {
                parts.metrics.preconnect_failures.inc(reason.label());
            }
            let (failed, now) = (
                reason.map(|reason| (parts.trusted_clock.best_ms(), reason)),
                parts.clock.monotonic(),
            );
            let mut speeds = dispatcher.0.speeds.lock();
            for flow in flows {
                speeds.note_connection(flow, task_id.namespace(), failed, now);
            }
        }
    }
}

/// Selects the due times for which connections must be opened in advance: those that need more connections than the
/// requests of earlier due times will leave open. `instants` and the result pair each due time with its number of
/// requests.
fn waves(instants: &BTreeMap<u64, usize>) -> impl Iterator<Item = (u64, usize)> {
    let (mut open, mut last_ms) = (0, 0);
    let needs_more = move |&(at_ms, count): &(u64, usize)| {
        if at_ms - std::mem::replace(&mut last_ms, at_ms) >= KEPT_CONNECTION_IDLE_MS / 2 {
            open = 0;
        }
        let had = open;
        open = count.max(open);
        count > had
    };
    instants
        .iter()
        .map(|(at_ms, count)| (*at_ms, *count))
        .filter(needs_more)
        .take(INSTANTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_opened_for_the_first_instant_a_larger_one_and_one_after_a_pause() {
        let instants = [(1_000, 2), (1_010, 1), (1_020, 2), (1_030, 9), (1_400, 3), (1_900, 1)].into();
        assert_eq!(
            waves(&instants).collect::<Vec<_>>(),
            [(1_000, 2), (1_030, 9), (1_900, 1)]
        );
    }
}
