//! Counts a flow's runs in a short time span, and estimates when all of them will have been sent.
//!
//! Only this node's replicas and measurements are used. They are a fair sample, because tasks are spread evenly over
//! the groups.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dispatch::Dispatcher;
use xcron_cluster::raft::Group;
use xcron_core::apply::{TimerKind, View};
use xcron_core::burst::{Capacity, Counted, WhichBurst, pick};
use xcron_core::directory::Directory;
use xcron_core::flow::{Pace, governing_flow_keys, parts_of, target_of_flow};
use xcron_core::forecast::share_below;
use xcron_core::target::Target;
use xcron_storage::store::{Due, StoreError};
use xcron_types::forecast::Burst;
use xcron_types::id::TaskKey;
use xcron_types::language::Language;

const SCAN_ROWS: usize = 512;
/// Threshold for giving up the search for a burst. The search reads one Raft group after another. It stops if it has
/// found no run, although a burst that takes one second to send would have about this many runs in the groups read so
/// far.
const EXPECTED_RUNS: u64 = 8;
/// Lets the search for a burst continue however many groups have no runs.
const NEVER_GIVE_UP: u64 = u64::MAX;
/// How far before a new task's due second to look for runs that could still be queued ahead of it, in milliseconds.
const EARLIER_MS: u64 = 3_600_000;

/// The question that a search for a burst answers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// Which burst in the span is the largest?
    LargestBurst,
    /// Will a burst delay the span's runs by a second or more? A client that creates a task waits for this answer, so
    /// the search gives up early if it can.
    DelayWarning,
}

/// Run counts per second from the groups sampled so far.
#[derive(Default)]
struct Sample {
    seconds: BTreeMap<u64, f64>,
    /// The first and last task found, used to estimate the batch size.
    first_and_last_task: Option<[(Group, TaskKey); 2]>,
    groups_read: u32,
    rows: usize,
    is_truncated: bool,
}

impl Dispatcher {
    /// Forecasts a burst of one flow within the wall-clock range `span_ms`. A burst consists of runs that come due
    /// faster than they can be sent.
    ///
    /// Normally returns the largest burst. If `warns_of_delay` is set, returns the last burst instead, including the
    /// earlier runs that are queued ahead of it. That search may miss a burst that is sent in less than a second.
    ///
    /// Reads about `rows_max` stored timers from some of the Raft groups, and extrapolates to the whole cluster.
    pub async fn burst(
        &self,
        (directory, flow_key): (&Directory, &str),
        span_ms: Range<u64>,
        (rows_max, warns_of_delay): (usize, bool),
        language: Language,
    ) -> Result<Option<Burst>, StoreError> {
        let goal = if warns_of_delay {
            Goal::DelayWarning
        } else {
            Goal::LargestBurst
        };
        let search = self.plan_burst_search(flow_key, span_ms, rows_max, goal);
        let mut capacity = self.sending_capacity(directory, flow_key, &search);

        let sample = match goal {
            Goal::LargestBurst => search.sample_span(NEVER_GIVE_UP).await?,
            Goal::DelayWarning => {
                let Some((ns_per_run, _bottleneck)) = capacity.run_ns() else {
                    // The flow is paused or its speed is unknown, so no delay can be predicted.
                    return Ok(None);
                };
                // A burst that causes a delay would show in the first few groups, so give up if those have no runs.
                let empty_groups_max = search.empty_groups_to_rule_out_delay(ns_per_run);
                search.sample_span(empty_groups_max).await?
            }
        };
        sample.refine_capacity(&mut capacity, directory)?;

        let mut run_counts = sample.extrapolated_to(search.cluster_group_count);
        if goal == Goal::LargestBurst || run_counts.seconds.is_empty() {
            return Ok(pick(WhichBurst::Largest, flow_key, &run_counts, &capacity, language));
        }

        let earlier_counts = search
            .sample_earlier()
            .await?
            .extrapolated_to(search.cluster_group_count);
        self.add_earlier_runs(&mut run_counts, earlier_counts, search.span_ms.start);
        Ok(pick(WhichBurst::Last, flow_key, &run_counts, &capacity, language))
    }

    /// Plans a search for a burst of the flow's runs. Chooses the Raft groups to sample, starting with those that this
    /// node leads.
    fn plan_burst_search(&self, flow_key: &str, span_ms: Range<u64>, rows_max: usize, goal: Goal) -> BurstSearch {
        let parts = &self.0.parts;
        let flow = target_of_flow(flow_key);

        let mut groups: Vec<Group> = parts.groups.with_tasks().collect();
        // `false` sorts first, so this moves the groups that this node leads to the front.
        groups.sort_by_cached_key(|group| group.leads().is_none());
        let led_group_count = groups.partition_point(|group| group.leads().is_some());
        // A node has an entry in `windows` for every group of the cluster, even those that it does not store.
        let cluster_group_count = parts.windows.count();

        groups.truncate(match goal {
            Goal::LargestBurst => cluster_group_count,
            // Reading a follower first applies its pending log entries, and a request that creates a task should not
            // wait for that.
            Goal::DelayWarning => led_group_count,
        });

        BurstSearch {
            groups,
            cluster_group_count,
            led_group_count,
            flow,
            span_ms,
            rows_max,
            goal,
        }
    }

    /// Collects the bounds on how fast the flow's runs can be sent: its configured limits (`pace`), its namespace's
    /// quota, and the measured speed of its receiver. Assumes one run per request.
    fn sending_capacity(&self, directory: &Directory, flow_key: &str, search: &BurstSearch) -> Capacity {
        let (namespace, _) = parts_of(flow_key);
        Capacity {
            pace: common_pace(directory, &[flow_key.to_owned()]),
            quota: directory.fire_quota(namespace),
            speed: self.0.flow_statistics.lock().speed(search.flow),
            nodes: search.estimated_node_count(),
            in_flight_per_node: self.0.parts.limits.in_flight_per_target_max as u64,
            batch_max: 1,
        }
    }

    /// Adds the `earlier` runs, which are due before `span_start_ms`, to the counts per second.
    fn add_earlier_runs(&self, run_counts: &mut Counted, earlier: Counted, span_start_ms: u64) {
        let this_second_ms = self.0.parts.trusted_clock.best_ms() / 1_000 * 1_000;
        for (at_ms, runs) in earlier.seconds {
            // Overdue runs still have to be sent, so count them as due now.
            let second_ms = at_ms.max(this_second_ms).min(span_start_ms);
            *run_counts.seconds.entry(second_ms).or_default() += runs;
            run_counts.is_estimate |= earlier.is_estimate;
        }
    }
}

/// The groups in which [`Dispatcher::burst`] looks for a flow's runs, and the bounds of that search.
struct BurstSearch {
    groups: Vec<Group>,
    cluster_group_count: usize,
    led_group_count: usize,
    flow: Target,
    span_ms: Range<u64>,
    rows_max: usize,
    goal: Goal,
}

impl BurstSearch {
    /// Assumes that every node leads as many groups as this one, and rounds to the nearest number.
    fn estimated_node_count(&self) -> u64 {
        ((self.cluster_group_count + self.led_group_count / 2) / self.led_group_count.max(1)) as u64
    }

    /// Returns how many groups must have no runs to rule out a burst that takes a second to send.
    ///
    /// For example, at 10 ms per run such a burst has 100 runs. With 50 groups that is 2 in each, so 4 groups would
    /// hold the [`EXPECTED_RUNS`].
    fn empty_groups_to_rule_out_delay(&self, ns_per_run: u64) -> u64 {
        ns_per_run
            .saturating_mul(EXPECTED_RUNS * self.cluster_group_count as u64)
            .div_ceil(1_000_000_000)
    }

    /// Whether the sample is large enough to stop reading.
    fn has_enough_rows(&self, sample: &Sample) -> bool {
        // The projected total is `rows / groups_read * groups`, compared here without a division.
        let projects_twice_the_budget =
            sample.rows * self.groups.len() > 2 * self.rows_max * sample.groups_read as usize;
        if projects_twice_the_budget && self.goal == Goal::LargestBurst {
            // The result will be an estimate anyway, and a smaller sample is nearly as accurate.
            return sample.rows >= self.rows_max / 4;
        }
        sample.rows >= self.rows_max
    }

    /// Counts the flow's runs within the span in one Raft group after another, until the sample is large enough. Gives
    /// up if the first `empty_groups_max` groups have none.
    async fn sample_span(&self, empty_groups_max: u64) -> Result<Sample, StoreError> {
        let mut sample = Sample::default();

        for group in &self.groups {
            let has_no_runs = sample.first_and_last_task.is_none();
            let gives_up = has_no_runs && u64::from(sample.groups_read) >= empty_groups_max.max(1);
            if self.has_enough_rows(&sample) || gives_up {
                break;
            }

            // A leader's store is always consistent. A follower must first apply its pending log entries.
            if group.leads().is_some() || group.is_readable().await {
                sample.add_group(group, self.flow, &self.span_ms, self.rows_max).await?;
            }
        }

        Ok(sample)
    }

    /// Samples the runs that are due before the span, and could still be queued when it begins.
    async fn sample_earlier(&self) -> Result<Sample, StoreError> {
        let to_ms = self.span_ms.start;
        let mut sample = Sample::default();

        for group in &self.groups {
            if sample.rows >= self.rows_max {
                break;
            }

            let no_timer_before_ms = group.store().low_water_ms();
            let from_ms = to_ms.saturating_sub(EARLIER_MS).max(no_timer_before_ms);
            sample
                .add_group(group, self.flow, &(from_ms..to_ms), self.rows_max)
                .await?;
        }

        Ok(sample)
    }
}

/// The pace that keeps the limits of all these flows. `None` if one of them is paused.
fn common_pace(directory: &Directory, keys: &[String]) -> Option<Pace> {
    let mut pace = Pace::default();
    for limits in keys.iter().filter_map(|key| directory.flows.get(key)) {
        if limits.pause.is_some() {
            return None;
        }
        pace = pace.and(limits.pace);
    }
    Some(pace)
}

impl Sample {
    /// Corrects `capacity` by the batch size of the sampled tasks, and by all flow limits that apply to them.
    fn refine_capacity(&self, capacity: &mut Capacity, directory: &Directory) -> Result<(), StoreError> {
        capacity.batch_max = self.batch_max()?;
        if let Some(keys) = self.governing_flow_keys()? {
            capacity.pace = common_pace(directory, &keys);
        }
        Ok(())
    }

    /// The flows whose limits apply to the first sampled task.
    fn governing_flow_keys(&self) -> Result<Option<Vec<String>>, StoreError> {
        let Some([(group, key), _]) = &self.first_and_last_task else {
            return Ok(None);
        };
        let Some(task) = group.store().task(*key)? else {
            return Ok(None);
        };

        let flow = task.definition.flow.as_deref();
        Ok(Some(governing_flow_keys(&task.id, flow, &task.definition.callback.url)))
    }

    /// Estimates the number of runs per request, assuming that the first and last sampled tasks are typical. Returns 1
    /// unless both allow batches and could share a request.
    fn batch_max(&self) -> Result<u16, StoreError> {
        let Some(tasks) = &self.first_and_last_task else {
            return Ok(1);
        };
        let [first, last] = tasks.each_ref().map(|(group, key)| group.store().task(*key));
        let (Some(first), Some(last)) = (first?, last?) else {
            // One of the tasks has been deleted since it was sampled.
            return Ok(1);
        };

        let first = first.definition.callback;
        let last = last.definition.callback;
        let can_share_request = first.url == last.url && first.headers == last.headers;
        if !can_share_request {
            return Ok(1);
        }

        match (first.batch_max(), last.batch_max()) {
            (Some(first_max), Some(last_max)) => Ok(first_max.min(last_max)),
            _ => Ok(1),
        }
    }

    /// Adds one Raft group's runs of `flow` that are due within `span_ms` to the counts per second. Stops after
    /// reading about `rows_max` timers.
    async fn add_group(
        &mut self,
        group: &Group,
        flow: Target,
        span_ms: &Range<u64>,
        rows_max: usize,
    ) -> Result<(), StoreError> {
        // The all-zero key sorts before every task of that due time.
        let mut from = (span_ms.start, TaskKey([0; 16]));
        let mut rows_read = 0;
        let mut runs_by_time = BTreeMap::<u64, f64>::new();

        loop {
            // Read one extra row, which is not counted here but gives the position at which the next scan starts.
            let page = group.store().dues_bounded(from, span_ms.end, SCAN_ROWS + 1)?;
            let counted_rows = &page.found[..page.found.len().min(SCAN_ROWS)];
            self.count_runs(group, flow, counted_rows, &mut runs_by_time);

            let extra_row = page.found.get(SCAN_ROWS).map(|(at_ms, key, _)| (*at_ms, *key));
            let Some((next_ms, next_key)) = extra_row.or(page.stopped_at) else {
                rows_read += page.found.len();
                break;
            };
            from = (next_ms, next_key);
            rows_read += SCAN_ROWS;

            if rows_read >= rows_max {
                // The scan stops partway through one due time, so extrapolate that time's run count. Its task keys are
                // hashes in sorted order, so the key reached shows what fraction has been read.
                if let Some(runs) = runs_by_time.get_mut(&next_ms) {
                    let fraction_read = share_below(next_key);
                    *runs /= fraction_read;
                }
                self.is_truncated = true;
                break;
            }
            tokio::task::yield_now().await;
        }

        self.groups_read += 1;
        self.rows += rows_read;
        for (at_ms, runs) in runs_by_time {
            let second_start_ms = at_ms / 1_000 * 1_000;
            *self.seconds.entry(second_start_ms).or_default() += runs;
        }

        // Many small groups in a row would otherwise never yield to the runtime.
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// Counts the `timers` that start a run of `flow` into `runs_by_time`. Also remembers the first and last of their
    /// tasks, whose settings are later used to estimate how fast the runs can be sent.
    fn count_runs(&mut self, group: &Group, flow: Target, timers: &[Due], runs_by_time: &mut BTreeMap<u64, f64>) {
        for (at_ms, key, entry) in timers {
            if entry.kind == TimerKind::Fire && entry.target == flow {
                *runs_by_time.entry(*at_ms).or_default() += 1.0;
                self.remember_first_and_last_task(group, *key);
            }
        }
    }

    fn remember_first_and_last_task(&mut self, group: &Group, key: TaskKey) {
        let task = (group.clone(), key);
        match &mut self.first_and_last_task {
            Some([_, last]) => *last = task,
            None => self.first_and_last_task = Some([task.clone(), task]),
        }
    }

    /// Extrapolates the run counts from the sampled groups to all groups.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and nothing is negative"
    )]
    fn extrapolated_to(&self, group_count: usize) -> Counted {
        let group_count = u32::try_from(group_count).unwrap_or(u32::MAX);
        let factor = f64::from(group_count) / f64::from(self.groups_read.max(1));
        let scale = |(at_ms, runs): (&u64, &f64)| (*at_ms, (runs * factor).round() as u64);

        Counted {
            seconds: self.seconds.iter().map(scale).collect(),
            is_estimate: self.is_truncated || self.groups_read < group_count,
        }
    }
}
