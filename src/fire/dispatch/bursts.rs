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
use xcron_storage::store::StoreError;
use xcron_types::forecast::Burst;
use xcron_types::id::TaskKey;
use xcron_types::language::Language;

const SCAN_ROWS: usize = 512;
/// Threshold for giving up the search for a burst. The search reads one Raft group after another. It stops if it has
/// found no run, although a burst that takes one second to send would have about this many runs in the groups read so
/// far.
const EXPECTED_RUNS: u64 = 8;
/// How far before a new task's due second to look for runs that could still be queued ahead of it, in milliseconds.
const EARLIER_MS: u64 = 3_600_000;

/// Run counts per second from the groups sampled so far.
#[derive(Default)]
struct Sample {
    seconds: BTreeMap<u64, f64>,
    /// The first and last task found, used to estimate the batch size.
    tasks: Option<[(Group, TaskKey); 2]>,
    groups_read: u32,
    rows: usize,
    is_truncated: bool,
}

impl Dispatcher {
    /// Forecasts the flow's largest burst (runs that come due faster than they can be sent) within the wall-clock range
    /// `span_ms`. Reads about `rows_max` entries of the due index, and extrapolates the rest.
    ///
    /// With `only_slow`, the search stops early unless the burst could take a second. It then includes the earlier runs
    /// that would delay those of the range, and returns the last burst instead of the largest.
    pub async fn burst(
        &self,
        (directory, flow_key): (&Directory, &str),
        span_ms: Range<u64>,
        (rows_max, only_slow): (usize, bool),
        language: Language,
    ) -> Result<Option<Burst>, StoreError> {
        let parts = &self.0.parts;
        let lane = target_of_flow(flow_key);

        // With `only_slow`, read only the Raft groups that this node leads. Reading any other group first applies its
        // pending log entries, and a request that creates a task should not wait for that.
        let mut groups: Vec<Group> = parts.groups.with_tasks().collect();
        groups.sort_by_cached_key(|group| group.leads().is_none());
        let group_count = parts.windows.count();
        let led_count = groups.partition_point(|group| group.leads().is_some());
        groups.truncate(if only_slow { led_count } else { group_count });

        let mut capacity = Capacity {
            pace: common_pace(directory, &[flow_key.to_owned()]),
            quota: directory.fire_quota(parts_of(flow_key).0),
            speed: self.0.speeds.lock().speed(lane),
            // Estimated by assuming that every node leads as many groups as this one.
            nodes: ((group_count + led_count / 2) / led_count.max(1)) as u64,
            in_flight_per_node: parts.limits.in_flight_per_target_max as u64,
            batch_max: 1,
        };

        // The faster the flow, the more runs a slow burst has, and the fewer empty groups it takes to rule one out.
        let run_ns = match capacity.run_ns() {
            // A full search never gives up early.
            _ if !only_slow => u64::MAX,
            Some((run_ns, _)) => run_ns,
            None => return Ok(None),
        };
        let empty_groups_max = run_ns
            .saturating_mul(EXPECTED_RUNS * group_count as u64)
            .div_ceil(1_000_000_000);

        let search = BurstSearch {
            groups,
            lane,
            span_ms,
            rows_max,
            only_slow,
        };
        let sample = search.sample_span(empty_groups_max).await?;
        capacity.batch_max = sample.batch_max()?;
        if let Some(keys) = sample.governing_flow_keys()? {
            capacity.pace = common_pace(directory, &keys);
        }

        let mut counted = sample.scaled(group_count);
        if !only_slow || counted.seconds.is_empty() {
            return Ok(pick(WhichBurst::Largest, flow_key, &counted, &capacity, language));
        }

        let earlier = search.sample_earlier().await?.scaled(group_count);
        let now_ms = parts.trusted_clock.best_ms() / 1_000 * 1_000;
        for (at_ms, runs) in earlier.seconds {
            // Overdue runs still have to be sent, so count them as due now.
            let second_ms = at_ms.max(now_ms).min(search.span_ms.start);
            *counted.seconds.entry(second_ms).or_default() += runs;
            counted.is_estimate |= earlier.is_estimate;
        }
        Ok(pick(WhichBurst::Last, flow_key, &counted, &capacity, language))
    }
}

/// The groups in which [`Dispatcher::burst`] looks for a flow's runs, and the bounds of that search.
struct BurstSearch {
    groups: Vec<Group>,
    lane: Target,
    span_ms: Range<u64>,
    rows_max: usize,
    only_slow: bool,
}

impl BurstSearch {
    /// Samples the runs that are due within the span. Gives up if the first `empty_groups_max` groups have none.
    async fn sample_span(&self, empty_groups_max: u64) -> Result<Sample, StoreError> {
        let mut sample = Sample::default();

        for group in &self.groups {
            // If reading all groups would far exceed `rows_max`, read only a quarter of `rows_max`. The result is an
            // estimate anyway, and the smaller sample is nearly as accurate.
            let would_exceed_budget = sample.rows * self.groups.len() > 2 * self.rows_max * sample.groups_read as usize;
            let enough_rows = if would_exceed_budget && !self.only_slow {
                self.rows_max / 4
            } else {
                self.rows_max
            };
            let is_ruled_out = sample.tasks.is_none() && u64::from(sample.groups_read) >= empty_groups_max.max(1);
            if sample.rows >= enough_rows || is_ruled_out {
                break;
            }

            if group.leads().is_some() || group.is_readable().await {
                sample.add(group, self.lane, &self.span_ms, self.rows_max).await?;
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

            let from_ms = to_ms.saturating_sub(EARLIER_MS).max(group.store().low_water_ms());
            sample.add(group, self.lane, &(from_ms..to_ms), self.rows_max).await?;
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
    /// The flows whose limits apply to the first sampled task.
    fn governing_flow_keys(&self) -> Result<Option<Vec<String>>, StoreError> {
        let Some([(group, key), _]) = &self.tasks else {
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
        let Some(tasks) = &self.tasks else { return Ok(1) };
        let [first, last] = tasks.each_ref().map(|(group, key)| group.store().task(*key));
        let Some((first, last)) = first?.zip(last?) else {
            return Ok(1);
        };

        let first = first.definition.callback;
        let last = last.definition.callback;
        let can_share_request = first.url == last.url && first.headers == last.headers;
        if !can_share_request {
            return Ok(1);
        }

        Ok(first.batch_max().min(last.batch_max()).unwrap_or(1))
    }

    /// Counts one group's runs of the flow `lane` within `span_ms`, reading about `rows_max` index entries at most.
    async fn add(
        &mut self,
        group: &Group,
        lane: Target,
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
            for (at_ms, key, entry) in page.found.iter().take(SCAN_ROWS) {
                if entry.kind == TimerKind::Fire && entry.target == lane {
                    *runs_by_time.entry(*at_ms).or_default() += 1.0;
                    self.note_task(group, *key);
                }
            }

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
                    *runs /= share_below(next_key);
                }
                self.is_truncated = true;
                break;
            }
            tokio::task::yield_now().await;
        }

        self.groups_read += 1;
        self.rows += rows_read;
        for (at_ms, runs) in runs_by_time {
            *self.seconds.entry(at_ms / 1_000 * 1_000).or_default() += runs;
        }

        tokio::task::consume_budget().await;
        Ok(())
    }

    fn note_task(&mut self, group: &Group, key: TaskKey) {
        let task = (group.clone(), key);
        match &mut self.tasks {
            Some([_, last]) => *last = task,
            None => self.tasks = Some([task.clone(), task]),
        }
    }

    /// Extrapolates the run counts from the sampled groups to all groups.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and nothing is negative"
    )]
    fn scaled(&self, group_count: usize) -> Counted {
        let group_count = u32::try_from(group_count).unwrap_or(u32::MAX);
        let factor = f64::from(group_count) / f64::from(self.groups_read.max(1));
        let scale = |(at_ms, runs): (&u64, &f64)| (*at_ms, (runs * factor).round() as u64);

        Counted {
            seconds: self.seconds.iter().map(scale).collect(),
            is_estimate: self.is_truncated || self.groups_read < group_count,
        }
    }
}
