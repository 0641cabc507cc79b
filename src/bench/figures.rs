//! The figures of one run: the measurements of all phases, their ratios to the probes, and the reasons for a failure.
//!
//! No I/O. The fields are the output of `--json`, so their names are public. `report.rs` makes the tables.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::args::Settings;
use crate::beside::CallTally;
use crate::ledger::{Arrivals, Burst, CallbackCounts, TaskLedger};
use crate::load::CreateTally;
use crate::query::QueryTally;
use crate::units::RefusedCalls;

/// Percentiles of a time, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Percentiles {
    /// 50 %.
    pub p50: f64,
    /// 99 %.
    pub p99: f64,
    /// 99.9 %.
    pub p999: f64,
    /// The largest value.
    pub max: f64,
}

impl Percentiles {
    /// From a histogram of microseconds. `None` if it is empty.
    pub fn of(histogram_us: &Histogram<u64>) -> Option<Self> {
        let max = histogram_us.max();
        // The upper edge of a bucket can be above the largest value.
        let at = |quantile| float(histogram_us.value_at_quantile(quantile).min(max)) / 1_000.0;
        (!histogram_us.is_empty()).then(|| Self {
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            max: float(max) / 1_000.0,
        })
    }
}

/// What the machine could do directly before or after the run.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Probe {
    /// Appends of 256 bytes, each followed by fdatasync.
    pub fdatasyncs_per_s: f64,
    /// POST requests sent directly to the sink.
    pub sink_posts_per_s: f64,
}

/// The probes before and after a run, and the run's rates relative to them.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Probes {
    pub before: Probe,
    /// Absent if the run was interrupted.
    pub after: Option<Probe>,
    pub mean: Probe,
    /// Creates per second, divided by the mean of `fdatasyncs_per_s`.
    pub creates_per_fdatasync: f64,
    /// Callbacks per second of the largest burst, divided by the mean of `sink_posts_per_s`.
    pub drained_per_sink_post: Option<f64>,
}

/// The creates.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Creates {
    /// Answered with code 0.
    pub acked: u64,
    /// Answered with another code, by code.
    pub refused: BTreeMap<i64, RefusedCalls>,
    /// Sent, but without a readable answer. Such a task may exist, and no callback is expected.
    pub unknown: u64,
    /// Why the first of them is unknown.
    pub unknown_example: Option<String>,
    /// Never sent, or in flight at the interrupt.
    pub not_tried: u64,
    /// Why the bench stopped to send, if it could not connect.
    pub gave_up: Option<String>,
    /// From the start to the last answer.
    pub took_s: f64,
    /// Answers with code 0 per second.
    pub per_s: f64,
    /// Latency of all answered creates.
    pub latency_ms: Option<Percentiles>,
}

/// The queries.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Queries {
    /// Answered with the right task.
    pub found: u64,
    /// Answered with another code than 0, by code.
    pub refused: BTreeMap<i64, RefusedCalls>,
    /// Not answered, or answered with another task.
    pub failed: u64,
    /// Why the first of them failed.
    pub failed_example: Option<String>,
    /// Answers per second.
    pub per_s: f64,
    /// Latency of all answered queries.
    pub latency_ms: Option<Percentiles>,
}

/// The calls of one kind beside the creates.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Calls {
    pub done: u64,
    /// Refused, or without an answer.
    pub failed: u64,
    /// Latency of those that were done.
    pub latency_ms: Option<Percentiles>,
}

impl From<CallTally> for Calls {
    fn from(tally: CallTally) -> Self {
        Self {
            done: tally.latency_us.len(),
            failed: tally.failed,
            latency_ms: Percentiles::of(&tally.latency_us),
        }
    }
}

/// The callbacks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Callbacks {
    /// Acknowledged tasks with a callback.
    pub called: u64,
    /// Acknowledged tasks without a callback within the wait. After an interrupt, callbacks may still come.
    pub missing: u64,
    /// Callbacks before the due time.
    pub early: u64,
    /// The largest earliness, in milliseconds.
    pub earliest_ms: f64,
    /// Callbacks after the first one of their task.
    pub repeated: u64,
    /// Repeated callbacks with another fire id than the first one.
    pub refired: u64,
    /// Tasks whose first callback was not the first attempt.
    pub retried: u64,
    /// Tasks with a callback whose create has an unknown result.
    pub unknown_called: u64,
    /// Tasks with a callback whose create was refused.
    pub refused_called: u64,
    /// Requests that belong to no task of the run, or that have wrong headers.
    pub strange: u64,
    /// What was wrong with the first of them.
    pub strange_example: Option<String>,
    /// From the due time to the first callback.
    pub lateness_ms: Option<Percentiles>,
    /// Tasks in the second with the most due times.
    pub burst_tasks: u64,
    /// Callbacks per second from the first to the last callback of that burst.
    pub drained_per_s: Option<f64>,
}

/// All figures of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Figures {
    /// Number of nodes that received requests.
    pub nodes: usize,
    /// Tasks to be created.
    pub tasks: u32,
    /// Requests in flight.
    pub concurrency: u16,
    pub creates: Creates,
    /// By the name of the call; empty unless they were asked for.
    pub beside: BTreeMap<&'static str, Calls>,
    /// Present if queries were asked for.
    pub queries: Option<Queries>,
    /// Present if the run waited for callbacks.
    pub callbacks: Option<Callbacks>,
    /// Present unless probes were switched off.
    pub probes: Option<Probes>,
    /// The run was interrupted.
    pub interrupted: bool,
}

impl Creates {
    /// From the counts of the load, for `tasks` creates.
    pub fn of(tally: CreateTally, tasks: u32) -> Self {
        let took_s = tally.took.as_secs_f64();
        Self {
            acked: tally.acked,
            not_tried: u64::from(tasks).saturating_sub(tally.answered() + tally.unknown),
            took_s,
            per_s: ratio(float(tally.acked), took_s).unwrap_or(0.0),
            latency_ms: Percentiles::of(&tally.latency_us),
            refused: tally.refused,
            unknown: tally.unknown,
            unknown_example: tally.unknown_example,
            gave_up: tally.gave_up,
        }
    }
}

impl From<QueryTally> for Queries {
    fn from(tally: QueryTally) -> Self {
        Self {
            found: tally.found,
            per_s: ratio(float(tally.latency_us.len()), tally.took.as_secs_f64()).unwrap_or(0.0),
            latency_ms: Percentiles::of(&tally.latency_us),
            refused: tally.refused,
            failed: tally.failed,
            failed_example: tally.failed_example,
        }
    }
}

impl Callbacks {
    /// From the ledger, at the end of the wait.
    pub fn of(ledger: &TaskLedger) -> Self {
        Self::from_sums(ledger.counts(), ledger.arrivals())
    }

    fn from_sums(counts: CallbackCounts, arrivals: Arrivals) -> Self {
        let burst = arrivals
            .bursts
            .values()
            .max_by_key(|burst| burst.tasks)
            .copied()
            .unwrap_or_default();
        Self {
            called: counts.acked - counts.missing,
            missing: counts.missing,
            early: arrivals.early,
            earliest_ms: float(arrivals.earliest_us) / 1_000.0,
            repeated: arrivals.repeated,
            refired: arrivals.refired,
            retried: arrivals.retried,
            unknown_called: counts.unknown_called,
            refused_called: counts.refused_called,
            strange: arrivals.strange,
            strange_example: arrivals.strange_example,
            lateness_ms: Percentiles::of(&arrivals.lateness_us),
            burst_tasks: burst.tasks,
            drained_per_s: drained_per_s(burst),
        }
    }
}

/// `n` callbacks have `n - 1` intervals between them. The rate is computed from the intervals.
fn drained_per_s(burst: Burst) -> Option<f64> {
    let intervals = burst.tasks.checked_sub(1).filter(|&intervals| intervals > 0)?;
    ratio(float(intervals), float(burst.last_us - burst.first_us) / 1e6)
}

impl Figures {
    pub fn new(
        settings: &Settings,
        creates: Creates,
        queries: Option<Queries>,
        callbacks: Option<Callbacks>,
        interrupted: bool,
    ) -> Self {
        Self {
            nodes: settings.nodes.len(),
            tasks: settings.tasks,
            concurrency: settings.concurrency,
            creates,
            queries,
            callbacks,
            probes: None,
            beside: BTreeMap::new(),
            interrupted,
        }
    }

    /// Adds the probes, and the ratios to them.
    #[must_use]
    pub(crate) fn with_probes(mut self, before: Probe, after: Option<Probe>) -> Self {
        let last = after.unwrap_or(before);
        let mean = Probe {
            fdatasyncs_per_s: f64::midpoint(before.fdatasyncs_per_s, last.fdatasyncs_per_s),
            sink_posts_per_s: f64::midpoint(before.sink_posts_per_s, last.sink_posts_per_s),
        };
        let drained_per_s = self.callbacks.as_ref().and_then(|callbacks| callbacks.drained_per_s);
        self.probes = Some(Probes {
            before,
            after,
            mean,
            creates_per_fdatasync: ratio(self.creates.per_s, mean.fdatasyncs_per_s).unwrap_or(0.0),
            drained_per_sink_post: drained_per_s.and_then(|drained| ratio(drained, mean.sink_posts_per_s)),
        });
        self
    }

    /// Why the run failed. Empty if it passed. After an interrupt, missing callbacks are no failure.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        if self.creates.acked == 0 {
            failures.push("no task was created".to_owned());
        }
        if self.creates.not_tried > 0 && !self.interrupted {
            let why = self.creates.gave_up.as_deref().unwrap_or("no node could be reached");
            failures.push(format!("creates never tried: {} ({why})", self.creates.not_tried));
        }
        if let Some(callbacks) = &self.callbacks {
            if callbacks.missing > 0 && !self.interrupted {
                failures.push(format!("callbacks missing: {}", callbacks.missing));
            }
            if callbacks.early > 0 {
                failures.push(format!("callbacks early: {}", callbacks.early));
            }
        }
        failures
    }
}

fn ratio(of: f64, to: f64) -> Option<f64> {
    (to > 0.0).then(|| of / to)
}

#[expect(clippy::cast_precision_loss, reason = "figures for people; none comes near 2^53")]
fn float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
pub(super) mod tests;
