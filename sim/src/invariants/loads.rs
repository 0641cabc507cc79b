//! How busy each target was, because that may delay a fire.

use std::collections::BTreeMap;

use crate::history::Answered;
use crate::invariants::facts::Run;

/// Limit of attempts in flight to one target: the product's `fire.in_flight_per_target_max`.
const IN_FLIGHT_MAX: usize = 256;
/// Longest delay of a fire by a target at this limit.
const BUSY_US: u64 = 60_000_000;
/// The lower limit for a target that has not answered recently: the product's `queues::PROBES`.
const PROBES: usize = 4;
/// How long ago the missing answer may be.
const LATELY_US: u64 = 60_000_000;
/// A target with waiting fires is always tried. This is the longest time without a visible attempt: the time to connect
/// (`fire.connect_timeout_ms`), and a little more.
const UNTRIED_US: u64 = 6_000_000;

/// Start and end times of the attempts to each target, sorted, and the ends of the unanswered ones.
#[derive(Default)]
struct Load {
    begins: Vec<u64>,
    ends: Vec<u64>,
    silences: Vec<u64>,
    answers: Vec<u64>,
}

/// Key: host of the URL.
pub struct Loads<'a>(BTreeMap<&'a str, Load>);

impl<'a> Loads<'a> {
    /// From all attempts of the run.
    pub fn new(run: &Run<'a>) -> Self {
        let mut loads: BTreeMap<&str, Load> = BTreeMap::new();
        for attempt in &run.history.attempts {
            let load = loads.entry(host(&attempt.url)).or_default();
            let end = run.end_of(attempt);
            // An attempt counts from its decision on, also while it connects.
            load.begins.push(attempt.decided_us);
            load.ends.push(end);
            match attempt.answered {
                Answered::Status(_) | Answered::Accepted | Answered::Rejected => load.answers.push(end),
                Answered::Unheard(_) | Answered::Lost | Answered::Nothing => load.silences.push(end),
            }
        }
        for load in loads.values_mut() {
            for times in [&mut load.begins, &mut load.ends, &mut load.silences, &mut load.answers] {
                times.sort_unstable();
            }
        }
        Self(loads)
    }

    /// Whether the target had so many attempts in flight that a fire of `due_us` may still have waited at `promised_us`.
    pub fn keep_waiting(&self, url: &str, due_us: u64, promised_us: u64, ended_us: u64) -> bool {
        let Some(load) = self.0.get(host(url)) else {
            return false;
        };
        // A target that has not answered since the due time may delay the fire, as long as attempts to it are made. Otherwise
        // the fire waits for nothing.
        let is_tried = load.is_tried_at(promised_us) && load.is_tried_at(ended_us);
        let is_quiet = load.is_silent_at(promised_us) && is_tried && !has_any(&load.answers, due_us, promised_us);
        is_quiet || self.keep_busy(url, due_us, promised_us, ended_us)
    }

    /// Whether the target had no free place at `promised_us`, and that explains a wait from `due_us` to `until_us`.
    pub fn keep_busy(&self, url: &str, due_us: u64, promised_us: u64, until_us: u64) -> bool {
        let is_busy = self.0.get(host(url)).is_some_and(|load| load.is_busy_at(promised_us));
        is_busy && until_us.saturating_sub(due_us) < BUSY_US
    }
}

impl Load {
    fn is_silent_at(&self, at_us: u64) -> bool {
        has_any(&self.silences, at_us.saturating_sub(LATELY_US), at_us)
    }

    fn is_busy_at(&self, at_us: u64) -> bool {
        let begun = self.begins.partition_point(|begin| *begin <= at_us);
        let in_flight = begun - self.ends.partition_point(|end| *end < at_us);
        in_flight >= IN_FLIGHT_MAX || self.is_silent_at(at_us) && in_flight >= PROBES
    }

    /// Whether an attempt was in flight at `at_us`, or had just ended.
    fn is_tried_at(&self, at_us: u64) -> bool {
        let begun = self.begins.partition_point(|begin| *begin <= at_us);
        let over = self.ends.partition_point(|end| *end + UNTRIED_US < at_us);
        begun > over
    }
}

/// Whether one of the sorted times is in this range, both ends included.
fn has_any(times: &[u64], from_us: u64, to_us: u64) -> bool {
    let until = times.partition_point(|at| *at <= to_us);
    times[..until].last().is_some_and(|at| *at >= from_us)
}

fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}
