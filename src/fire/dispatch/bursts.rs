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
    rows: usize,
    is_cut: bool,
}

impl Dispatcher {
    /// Returns the flow's largest burst within the wall-clock range `span_ms`. Reads about `rows_max` entries of the
    /// due index and extrapolates the rest.
    ///
    /// With `only_slow`, the search stops early unless the burst could take a second, and includes earlier runs that
    /// would delay it.
    pub async fn burst(
        &self,
        (directory, flow_key): (&Directory, &str),
        span_ms: Range<u64>,
        (rows_max, only_slow): (usize, bool),
        language: Language,
    ) -> Result<Option<Burst>, StoreError> {
        let (parts, lane) = (&self.0.parts, target_of_flow(flow_key));
        let mut groups: Vec<Group> = parts.groups.with_tasks().collect();
        groups.sort_by_cached_key(|group| group.leads().is_none());
        let (all, led) = (
            parts.windows.count(),
            groups.partition_point(|group| group.leads().is_some()),
        );
        // With `only_slow`, read only the Raft groups that this node leads. Reading any other group first applies its
        // pending log entries, and a request that creates a task should not wait for that.
        groups.truncate(if only_slow { led } else { all });
        let mut capacity = Capacity {
            pace: common_pace(directory, &[flow_key.to_owned()]),
            quota: directory.fire_quota(parts_of(flow_key).0),
            speed: self.0.speeds.lock().speed(lane),
            nodes: ((all + led / 2) / led.max(1)) as u64,
            in_flight_per_node: parts.limits.in_flight_per_target_max as u64,
            batch_max: 1,
        };
        let run_ns = match capacity.run_ns() {
            _ if !only_slow => u64::MAX,
            Some((run_ns, _)) => run_ns,
            None => return Ok(None),
        };
        let probed = run_ns
            .saturating_mul(EXPECTED_RUNS * all as u64)
            .div_ceil(1_000_000_000);
        let (mut sample, mut read) = (Sample::default(), 0_u32);
        for group in &groups {
            // If reading all groups would far exceed `rows_max`, read only a quarter of `rows_max`. The result is an
            // estimate anyway, and the smaller sample is nearly as accurate.
            let is_large = sample.rows * groups.len() > 2 * rows_max * read as usize && !only_slow;
            let enough = if is_large { rows_max / 4 } else { rows_max };
            if sample.rows >= enough || sample.tasks.is_none() && u64::from(read) >= probed.max(1) {
                break;
            }
            if group.leads().is_some() || group.is_readable().await {
                sample.add(group, lane, &span_ms, rows_max).await?;
                read += 1;
            }
        }
        capacity.batch_max = sample.batch_max()?;
        if let Some(keys) = sample.governing_flow_keys()? {
            capacity.pace = common_pace(directory, &keys);
        }
        let all = u32::try_from(all).unwrap_or(u32::MAX);
        let mut counted = sample.scaled(read, all);
        if !only_slow || counted.seconds.is_empty() {
            return Ok(pick(WhichBurst::Largest, flow_key, &counted, &capacity, language));
        }
        let (mut earlier, mut read) = (Sample::default(), 0);
        for group in &groups {
            if earlier.rows < rows_max {
                let from_ms = (span_ms.start.saturating_sub(EARLIER_MS)).max(group.store().low_water_ms());
                earlier.add(group, lane, &(from_ms..span_ms.start), rows_max).await?;
                read += 1;
            }
        }
        let (earlier, now_ms) = (earlier.scaled(read, all), parts.trusted_clock.best_ms() / 1_000 * 1_000);
        for (at_ms, runs) in earlier.seconds {
            // Overdue runs still have to be sent, so count them as due now.
            *counted.seconds.entry(at_ms.max(now_ms).min(span_ms.start)).or_default() += runs;
            counted.is_estimate |= earlier.is_estimate;
        }
        Ok(pick(WhichBurst::Last, flow_key, &counted, &capacity, language))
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

    /// Estimates the number of runs per request, assuming that the two sampled tasks are typical.
    fn batch_max(&self) -> Result<u16, StoreError> {
        let Some(tasks) = &self.tasks else { return Ok(1) };
        let [first, last] = tasks.each_ref().map(|(group, key)| group.store().task(*key));
        let Some((first, last)) = first?.zip(last?) else {
            return Ok(1);
        };
        let (first, last) = (first.definition.callback, last.definition.callback);
        let is_shared = (&first.url, &first.headers) == (&last.url, &last.headers);
        Ok(first
            .batch_max()
            .min(last.batch_max())
            .filter(|_| is_shared)
            .unwrap_or(1))
    }

    async fn add(
        &mut self,
        group: &Group,
        lane: Target,
        span_ms: &Range<u64>,
        rows_max: usize,
    ) -> Result<(), StoreError> {
        let (mut from, mut rows) = ((span_ms.start, TaskKey([0; 16])), 0);
        let mut instants = BTreeMap::<u64, f64>::new();
        loop {
            // Read one extra row, which is not counted here but gives the position at which the next scan starts.
            let mut scanned = group.store().dues_bounded(from, span_ms.end, SCAN_ROWS + 1)?;
            let last = scanned.found.drain(SCAN_ROWS.min(scanned.found.len())..).next();
            for (at_ms, key, entry) in &scanned.found {
                if entry.kind == TimerKind::Fire && entry.target == lane {
                    *instants.entry(*at_ms).or_default() += 1.0;
                    let task = || (group.clone(), *key);
                    self.tasks.get_or_insert_with(|| [task(), task()])[1] = task();
                }
            }
            let Some(next) = last.map(|(at_ms, key, _)| (at_ms, key)).or(scanned.stopped_at) else {
                rows += scanned.found.len();
                break;
            };
            (from, rows) = (next, rows + SCAN_ROWS);
            if rows >= rows_max {
                // The scan stops partway through one due time, so extrapolate that time's run count. Its task keys are
                // hashes in sorted order, so the key reached shows what fraction has been read.
                instants.entry(from.0).and_modify(|runs| *runs /= share_below(from.1));
                self.is_cut = true;
                break;
            }
            tokio::task::yield_now().await;
        }
        self.rows += rows;
        for (at_ms, runs) in instants {
            *self.seconds.entry(at_ms / 1_000 * 1_000).or_default() += runs;
        }
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// Extrapolates the run counts from the `read` sampled groups to `all` groups.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and nothing is negative"
    )]
    fn scaled(&self, read: u32, all: u32) -> Counted {
        let factor = f64::from(all) / f64::from(read.max(1));
        let scaled = |(at_ms, runs): (&u64, &f64)| (*at_ms, (runs * factor).round() as u64);
        Counted {
            seconds: self.seconds.iter().map(scaled).collect(),
            is_estimate: self.is_cut || read < all,
        }
    }
}
