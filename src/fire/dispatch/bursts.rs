//! Counts a flow's runs in a short time span, and estimates when all of them will have been sent.
//!
//! Only this node's replicas and measurements are used. They are a fair sample, because tasks are spread evenly over
//! the groups.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dispatch::Dispatcher;
use crate::keys::FlowKey;
use crate::window::DuePosition;
use xcron_cluster::raft::Group;
use xcron_core::apply::{TimerKind, View};
use xcron_core::burst::{Capacity, Counted, WhichBurst, pick};
use xcron_core::directory::Directory;
use xcron_core::flow::{Pace, parts_of, target_of_flow};
use xcron_core::forecast::share_below;
use xcron_storage::store::{Due, StoreError};
use xcron_types::forecast::Burst;
use xcron_types::id::TaskKey;
use xcron_types::language::Language;

const SCAN_ROWS: usize = 512;
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);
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

/// The parameters of [`Dispatcher::burst`].
struct BurstQuery<'a> {
    directory: &'a Directory,
    flow_key: &'a str,
    span_ms: Range<u64>,
    rows_max: usize,
    language: Language,
}

impl BurstQuery<'_> {
    /// Groups the counted runs into bursts, and describes the one that `which` selects. `None` if there are no runs.
    fn describe_burst(&self, which: WhichBurst, run_counts: &Counted, capacity: &Capacity) -> Option<Burst> {
        pick(which, self.flow_key, run_counts, capacity, self.language)
    }
}

/// Up to [`SCAN_ROWS`] consecutive timers of a Raft group, in order of due time and task key.
struct TimerPage {
    timers: Vec<Due>,
    /// Where the next page starts, or `None` if this is the last page.
    next_start: Option<DuePosition>,
}

impl TimerPage {
    /// Reads the page that starts at `from`, with timers that are due before `to_ms`.
    fn read(group: &Group, from: DuePosition, to_ms: u64) -> Result<Self, StoreError> {
        // Read one timer more than fits, to learn where the next page starts.
        let scan = group.store().dues_bounded(from, to_ms, SCAN_ROWS + 1)?;
        let mut timers = scan.found;

        let next_start = match timers.get(SCAN_ROWS) {
            Some(&(due_ms, task_key, _)) => Some((due_ms, task_key)),
            // This is set if the scan gave up early, because it met many deleted rows.
            None => scan.stopped_at,
        };
        timers.truncate(SCAN_ROWS);
        Ok(Self { timers, next_start })
    }

    /// The work of reading this page, in rows. A page that deleted rows have cut short counts as a full one.
    fn cost_in_rows(&self) -> usize {
        let is_last_page = self.next_start.is_none();
        if is_last_page { self.timers.len() } else { SCAN_ROWS }
    }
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
    /// `is_for_delay_warning` selects the question to answer:
    /// - `false`: which burst in the span is the largest?
    /// - `true`: will a new task in the span be delayed by a second or more? Returns the span's last burst, together
    ///   with the backlog from before the span.
    ///
    /// Reads about `rows_max` stored timers from some of the Raft groups, and extrapolates to the whole cluster.
    /// `directory` holds the flow's rate limits and its namespace's quota.
    ///
    /// Returns `None` if no runs are found. For a delay warning, also returns `None` if the flow is paused or its speed
    /// is unknown.
    pub async fn burst(
        &self,
        (directory, flow_key): (&Directory, &str),
        span_ms: Range<u64>,
        (rows_max, is_for_delay_warning): (usize, bool),
        language: Language,
    ) -> Result<Option<Burst>, StoreError> {
        let query = BurstQuery {
            directory,
            flow_key,
            span_ms,
            rows_max,
            language,
        };

        if is_for_delay_warning {
            self.find_delaying_burst(&query).await
        } else {
            self.find_largest_burst(&query).await
        }
    }

    /// Estimates the flow's largest burst within the query's time span, from a sample of the stored timers.
    async fn find_largest_burst(&self, query: &BurstQuery<'_>) -> Result<Option<Burst>, StoreError> {
        let search = self.plan_burst_search(query, Goal::LargestBurst);
        let mut capacity = self.sending_capacity(query.directory, query.flow_key, &search);

        let sample = search.sample_span(NEVER_GIVE_UP).await?;
        sample.refine_capacity(&mut capacity, query.directory, self.now_ms())?;

        let run_counts = sample.extrapolated_to(search.cluster_group_count);
        Ok(query.describe_burst(WhichBurst::Largest, &run_counts, &capacity))
    }

    /// Estimates the flow's last burst within the query's time span, including the earlier runs that are queued ahead
    /// of it. Returns `None` if the span seems to have no runs, or if the time to send a run cannot be predicted.
    async fn find_delaying_burst(&self, query: &BurstQuery<'_>) -> Result<Option<Burst>, StoreError> {
        let search = self.plan_burst_search(query, Goal::DelayWarning);

        // Work out how long it takes to send one run.
        let mut capacity = self.sending_capacity(query.directory, query.flow_key, &search);
        let Some((ns_per_run, _bottleneck)) = capacity.run_ns() else {
            // The flow is paused, or its speed is unknown.
            return Ok(None);
        };

        // Tasks are spread evenly over the Raft groups. If the first few groups have no runs, there is no large burst.
        let empty_groups_max = search.empty_groups_to_rule_out_delay(ns_per_run);
        let sample = search.sample_span(empty_groups_max).await?;

        // The sampled tasks may use batches or have further rate limits, which changes how fast they are sent.
        sample.refine_capacity(&mut capacity, query.directory, self.now_ms())?;

        let mut run_counts = sample.extrapolated_to(search.cluster_group_count);
        let runs_by_second = &run_counts.seconds;
        if runs_by_second.is_empty() {
            return Ok(None);
        }

        // Runs that are due before the span may still be in the queue when it begins.
        let earlier_sample = search.sample_earlier().await?;
        let earlier_counts = earlier_sample.extrapolated_to(search.cluster_group_count);
        self.add_earlier_runs(&mut run_counts, earlier_counts, query.span_ms.start);
        Ok(query.describe_burst(WhichBurst::Last, &run_counts, &capacity))
    }

    /// Plans a search for a burst of the flow's runs. Chooses the Raft groups to sample, starting with those that this
    /// node leads.
    fn plan_burst_search(&self, query: &BurstQuery<'_>, goal: Goal) -> BurstSearch {
        // The query names the flow by a string, but timers store only a hash of it, which they call the target.
        let flow: FlowKey = target_of_flow(query.flow_key);
        let (mut groups, led_group_count) = self.local_groups_with_led_first();
        // `windows` (the in-memory timers) has an entry for every group of the cluster, even those stored elsewhere.
        let cluster_group_count = self.0.parts.windows.count();

        if goal == Goal::DelayWarning {
            // The warning goes into the response to a client that is creating a task, so be quick. Leave out the groups
            // in which this node is a follower, because it must apply their pending log entries before a read.
            groups.truncate(led_group_count);
        }

        BurstSearch {
            groups,
            cluster_group_count,
            led_group_count,
            flow,
            span_ms: query.span_ms.clone(),
            rows_max: query.rows_max,
            goal,
        }
    }

    /// Lists the Raft groups whose tasks this node stores, starting with those that it leads. Also returns how many it
    /// leads.
    fn local_groups_with_led_first(&self) -> (Vec<Group>, usize) {
        let local_groups = self.0.parts.groups.with_tasks();
        let (mut groups, followed): (Vec<Group>, Vec<Group>) = local_groups.partition(|group| group.leads().is_some());

        let led_count = groups.len();
        groups.extend(followed);
        (groups, led_count)
    }

    /// Collects the bounds on how fast the flow's runs can be sent: its configured limits (`pace`), its namespace's
    /// quota, and the measured speed of its receiver. Assumes one run per request.
    fn sending_capacity(&self, directory: &Directory, flow_key: &str, search: &BurstSearch) -> Capacity {
        let (namespace, _) = parts_of(flow_key);
        let in_flight_per_node = self.0.queues.lock().flow_requests_max() as u64;
        Capacity {
            pace: common_pace(directory, &[flow_key.to_owned()], self.now_ms()),
            quota: directory.fire_quota(namespace),
            speed: self.0.flow_statistics.lock().speed(search.flow),
            nodes: search.estimated_node_count(),
            in_flight_per_node,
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
    flow: FlowKey,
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

    /// Counts the flow's runs that are due within `self.span_ms`. Reads one Raft group after another, until the sample
    /// is large enough. Gives up if the first `empty_groups_max` groups have no such runs.
    async fn sample_span(&self, empty_groups_max: u64) -> Result<Sample, StoreError> {
        let mut sample = Sample::default();

        for group in &self.groups {
            let has_no_runs = sample.first_and_last_task.is_none();
            let gives_up = has_no_runs && u64::from(sample.groups_read) >= empty_groups_max.max(1);
            if self.has_enough_rows(&sample) || gives_up {
                break;
            }

            // A leader's store is always consistent. On a follower, `is_readable` first tries to apply the pending log
            // entries. A group that is still unreadable is left out of the sample.
            if group.leads().is_some() || group.is_readable().await {
                sample.add_group(group, self.flow, &self.span_ms, self.rows_max).await?;
            }
        }

        Ok(sample)
    }

    /// Samples the runs that are due before the span, and could still be queued when it begins.
    ///
    /// Only a search for a delay warning calls this. Its groups are all led by this node, so they need no check that
    /// they are readable.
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
fn common_pace(directory: &Directory, keys: &[String], now_ms: u64) -> Option<Pace> {
    let mut pace = Pace::default();
    for key in keys {
        if directory.is_flow_paused(key, now_ms) {
            return None;
        }
        pace = pace.and(directory.effective_pace(key));
    }
    Some(pace)
}

/// Scales up the run count of the due time at which a scan has stopped, to allow for that time's unread timers.
///
/// The timers of one due time are sorted by task key, which is a hash. So if the scan has found 100 runs and stopped a
/// quarter of the way through the possible keys, there are about 400.
fn add_estimate_of_unread_runs(runs_by_time: &mut BTreeMap<u64, f64>, stopped_at: DuePosition) {
    let (due_ms, task_key) = stopped_at;
    if let Some(runs) = runs_by_time.get_mut(&due_ms) {
        let fraction_read = share_below(task_key);
        *runs /= fraction_read;
    }
}

impl Sample {
    /// Corrects `capacity` by the batch size of the sampled tasks, and by all flow limits that apply to them.
    fn refine_capacity(&self, capacity: &mut Capacity, directory: &Directory, now_ms: u64) -> Result<(), StoreError> {
        capacity.batch_max = self.batch_max()?;
        if let Some(keys) = self.governing_flow_keys(directory, now_ms)? {
            capacity.pace = common_pace(directory, &keys, now_ms);
        }
        Ok(())
    }

    /// The flows whose limits apply to the first sampled task.
    fn governing_flow_keys(&self, directory: &Directory, now_ms: u64) -> Result<Option<Vec<String>>, StoreError> {
        let Some([(group, key), _]) = &self.first_and_last_task else {
            return Ok(None);
        };
        let Some(task) = group.store().task(*key)? else {
            return Ok(None);
        };

        Ok(Some(directory.governing_flow_keys(&task.id, &task.definition, now_ms)))
    }

    /// Estimates the number of runs per request, assuming that the first and last sampled tasks are typical. Returns 1
    /// unless both allow batches and could share a request.
    fn batch_max(&self) -> Result<u16, StoreError> {
        let Some(tasks) = &self.first_and_last_task else {
            // The sample has no runs.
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

    /// Adds one Raft group's runs of `flow` that are due within `span_ms` to the sample. Stops after reading about
    /// `rows_max` timers. Each timer is one row in the store, and the timers of other flows count too.
    async fn add_group(
        &mut self,
        group: &Group,
        flow: FlowKey,
        span_ms: &Range<u64>,
        rows_max: usize,
    ) -> Result<(), StoreError> {
        let mut page_start = (span_ms.start, LOWEST_KEY);
        let mut rows_read = 0;
        // The counts are floats because the last one may be an estimate.
        let mut runs_by_time = BTreeMap::<u64, f64>::new();

        loop {
            let page = TimerPage::read(group, page_start, span_ms.end)?;
            self.count_runs(group, flow, &page.timers, &mut runs_by_time);
            // The cost includes deleted rows, which also take time to scan.
            rows_read += page.cost_in_rows();

            let Some(next_start) = page.next_start else { break };
            if rows_read >= rows_max {
                // The scan may stop midway through the timers of one due time, so scale that time's count up.
                add_estimate_of_unread_runs(&mut runs_by_time, next_start);
                self.is_truncated = true;
                break;
            }

            page_start = next_start;
            tokio::task::yield_now().await;
        }
        self.add_group_totals(runs_by_time, rows_read);

        // Many small groups in a row would otherwise never yield to the runtime.
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// Counts one more Raft group as sampled, and adds its runs to the counts per second.
    fn add_group_totals(&mut self, runs_by_time: BTreeMap<u64, f64>, rows_read: usize) {
        self.groups_read += 1;
        self.rows += rows_read;

        for (due_ms, runs) in runs_by_time {
            let second_start_ms = due_ms / 1_000 * 1_000;
            *self.seconds.entry(second_start_ms).or_default() += runs;
        }
    }

    /// Counts the `timers` that start a run of `flow` into `runs_by_time`. Also remembers the first and last of their
    /// tasks, whose settings are later used to estimate how fast the runs can be sent.
    fn count_runs(&mut self, group: &Group, flow: FlowKey, timers: &[Due], runs_by_time: &mut BTreeMap<u64, f64>) {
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
