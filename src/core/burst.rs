//! Estimates when a burst of runs will have been sent, from the limits of its flow and namespace and the measured speed
//! of its target.

use std::collections::BTreeMap;

use crate::flow::{Pace, parts_of};
use crate::quota::FireQuota;
use xcron_types::forecast::{Burst, BurstLimit};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::text::thousands;

const SECOND_NS: u64 = 1_000_000_000;
/// The assumed maximum of runs per second for one node until a burst has been measured, however fast the target
/// responds.
const UNMEASURED_RUNS_PER_S: u64 = 50_000;

/// How fast a target is, as one node has seen it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Speed {
    /// The recent response time of one request, in microseconds.
    pub response_us: u64,
    /// Runs per second in the latest burst that no limit slowed down. `None` if there has been no such burst.
    pub runs_per_s: Option<u64>,
}

/// The limits and measurements that determine how fast a flow's runs are sent.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The flow's rate and concurrency limits. `None` means that the flow is paused.
    pub pace: Option<Pace>,
    pub quota: FireQuota,
    pub speed: Option<Speed>,
    /// The number of nodes that send the runs. Each may have `in_flight_per_node` requests in flight.
    pub nodes: u64,
    pub in_flight_per_node: u64,
    /// Maximum number of runs in one request.
    pub batch_max: u16,
}

impl Capacity {
    /// Returns the average time per run, in nanoseconds, when a backlog is sent as fast as the limits allow. Also
    /// returns the limit that is the bottleneck.
    ///
    /// `None` if the flow is paused, or has neither a rate limit nor a measured speed.
    pub fn run_ns(&self) -> Option<(u64, BurstLimit)> {
        // `pace` has the limits under which the flow sends. A paused flow sends nothing, and has no `pace`.
        let flow_limits = self.pace?;

        // The runs in one batch share the time of their request.
        let runs_per_request = u64::from(self.batch_max.max(1));
        let times_by_request_limit = self
            .request_intervals_ns(flow_limits)
            .map(|(request_ns, limit)| (request_ns / runs_per_request, limit));

        // The receiver (target) is a limit too, if its speed has been measured.
        let by_throughput = self.run_ns_at_full_throughput().map(|ns| (ns, BurstLimit::Target));

        // The slowest limit is the bottleneck.
        times_by_request_limit.chain(by_throughput).max_by_key(|(ns, _)| *ns)
    }

    /// Lists the limits on requests, each with the shortest time that it allows between two requests. Leaves out limits
    /// that are not set, and concurrency limits until the target's response time has been measured.
    fn request_intervals_ns(&self, flow_limits: Pace) -> impl Iterator<Item = (u64, BurstLimit)> {
        let at_rate = |per_second: u32| interval_at_rate_ns(per_second.into());
        let at_concurrency = |in_flight: u32| self.interval_at_concurrency_ns(in_flight.into());

        let flow_rate_ns = flow_limits.rate.map(|rate| rate.interval_us() * 1_000);
        let flow_concurrency_ns = flow_limits.concurrency.and_then(at_concurrency);
        let quota_rate_ns = self.quota.attempts_per_second.map(at_rate);
        let quota_concurrency_ns = self.quota.callbacks_in_flight.and_then(at_concurrency);
        let cluster_concurrency_ns = self.interval_at_concurrency_ns(self.nodes.max(1) * self.in_flight_per_node);

        let intervals = [
            (flow_rate_ns, BurstLimit::Rate),
            (flow_concurrency_ns, BurstLimit::Concurrency),
            (quota_rate_ns, BurstLimit::Quota),
            (quota_concurrency_ns, BurstLimit::Quota),
            // With every node at its maximum of requests in flight, the target's response time sets the speed.
            (cluster_concurrency_ns, BurstLimit::Target),
        ];
        intervals.into_iter().filter_map(|(ns, limit)| Some((ns?, limit)))
    }

    /// The time per run if all nodes send to the target as fast as they can. `None` if nothing is known about the
    /// target's speed.
    fn run_ns_at_full_throughput(&self) -> Option<u64> {
        // The throughput is measured during a burst. Until there has been one, assume a high default.
        let runs_per_s_per_node = self.speed?.runs_per_s.unwrap_or(UNMEASURED_RUNS_PER_S);
        Some(interval_at_rate_ns(runs_per_s_per_node * self.nodes.max(1)))
    }

    /// The time between two requests if `in_flight` run at once. `None` until the response time is measured.
    fn interval_at_concurrency_ns(&self, in_flight: u64) -> Option<u64> {
        let response_ns = self.speed?.response_us.saturating_mul(1_000);
        Some(response_ns / in_flight.max(1))
    }
}

/// The number of a flow's runs that are due in each second, keyed by the second's start in milliseconds since the Unix
/// epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    pub seconds: BTreeMap<u64, u64>,
    pub is_estimate: bool,
}

/// Selects which burst `pick` describes when a flow's runs form several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhichBurst {
    Largest,
    Last,
}

/// Groups a flow's runs into bursts, and describes the one that `which` selects. `due_runs` has the number of runs that
/// are due in each second. `None` if there are no runs.
pub fn pick(
    which: WhichBurst,
    flow_key: &str,
    due_runs: &Counted,
    capacity: &Capacity,
    language: Language,
) -> Option<Burst> {
    // `run_ns` returns the time per run together with the limit that causes it. Both are `None` if the flow is paused,
    // or its speed is unknown.
    let (ns_per_run, bottleneck) = capacity.run_ns().unzip();
    let is_paused = capacity.pace.is_none();
    let limited_by = if is_paused { Some(BurstLimit::Pause) } else { bottleneck };

    let selected = select_burst(which, group_into_bursts(due_runs, ns_per_run))?;
    let runs = if due_runs.is_estimate {
        rounded(selected.runs)
    } else {
        selected.runs
    };
    let end_ms = ns_per_run.map(|ns| sending_end_ms(selected.start_ms, runs, ns));

    // The API calls the flow's name `target`, because by default each target has a flow that is named after it.
    let (namespace, flow_name) = parts_of(flow_key);
    let mut burst = Burst {
        at: Timestamp::from_millis(selected.start_ms),
        namespace: namespace.to_owned(),
        target: flow_name.to_owned(),
        fires: runs,
        estimated: due_runs.is_estimate,
        ends_at: end_ms.map(Timestamp::from_millis),
        limited_by,
        text: String::new(),
    };

    let are_due_in_same_second = selected.runs_in_first_second == selected.runs;
    burst.text = describe_burst(&burst, are_due_in_same_second, capacity, language);
    Some(burst)
}

/// Returns the largest or the last of `bursts`, which are in order of time. `None` if there are none.
fn select_burst(which: WhichBurst, mut bursts: Vec<BurstSize>) -> Option<BurstSize> {
    match which {
        // Reversed, so that the earliest burst wins a tie.
        WhichBurst::Largest => bursts.into_iter().rev().max_by_key(|burst| burst.runs),
        WhichBurst::Last => bursts.pop(),
    }
}

/// When a burst starts, and how many runs it has.
struct BurstSize {
    start_ms: u64,
    runs: u64,
    runs_in_first_second: u64,
}

/// Groups the counted runs into bursts, in order of time. Runs join the previous burst if it is still being sent when
/// they come due. If `ns_per_run` is unknown, each second is a burst of its own.
fn group_into_bursts(counted: &Counted, ns_per_run: Option<u64>) -> Vec<BurstSize> {
    let ns_per_run = ns_per_run.unwrap_or(0);

    let mut bursts: Vec<BurstSize> = Vec::new();
    for (&due_ms, &runs) in &counted.seconds {
        match bursts.last_mut() {
            Some(last) if sending_end_ms(last.start_ms, last.runs, ns_per_run) > due_ms => last.runs += runs,
            _ => bursts.push(BurstSize {
                start_ms: due_ms,
                runs,
                runs_in_first_second: runs,
            }),
        }
    }
    bursts
}

/// The time at which all `runs` have been sent, if sending begins at `start_ms`.
fn sending_end_ms(start_ms: u64, runs: u64, ns_per_run: u64) -> u64 {
    let duration_ms = runs.saturating_mul(ns_per_run) / 1_000_000;
    start_ms.saturating_add(duration_ms)
}

/// Rounds to two significant digits.
fn rounded(number: u64) -> u64 {
    let unit = 10_u64.pow(number.max(10).ilog10() - 1);
    (number + unit / 2) / unit * unit
}

/// Describes a burst in two sentences: how many runs are due, and when they will have been sent.
///
/// With the times shortened: "600 runs for mail are due at 08:00. At 10/s (the flow's rate), they end at 08:01."
fn describe_burst(burst: &Burst, are_due_in_same_second: bool, capacity: &Capacity, language: Language) -> String {
    let first_sentence = describe_due_runs(burst, are_due_in_same_second, language);

    // There is no bottleneck if the flow is paused or its speed is unknown. The end cannot be predicted then.
    let Some(bottleneck) = describe_bottleneck(burst, capacity.batch_max, language) else {
        return append_why_end_is_unknown(&first_sentence, burst, language);
    };

    // A burst with a bottleneck always has a speed and an end time, so the two fallbacks below are never used.
    let ns_per_run = capacity.run_ns().map_or(0, |(ns_per_run, _limit)| ns_per_run);
    let rate = format_rate(ns_per_run);
    let end_time = format_nearest_second(burst.ends_at.unwrap_or(burst.at).as_millis());

    let template = language.t("{} At {} ({}), they end at {}.");
    template
        .with(first_sentence)
        .with(rate)
        .with(bottleneck)
        .with(end_time)
        .into()
}

/// Says in one sentence how many runs a burst has, and when they are due.
fn describe_due_runs(burst: &Burst, are_due_in_same_second: bool, language: Language) -> String {
    let template = match (burst.estimated, are_due_in_same_second) {
        (true, true) => language.t("About {} runs for {} are due at {}."),
        (false, true) => language.t("{} runs for {} are due at {}."),
        (true, false) => language.t("About {} runs for {} are due, the first at {}."),
        (false, false) => language.t("{} runs for {} are due, the first at {}."),
    };

    let run_count = thousands(burst.fires);
    let start_time = format_second(burst.at.as_millis());
    template.with(run_count).with(&burst.target).with(start_time).into()
}

/// Names the limit that determines how fast a burst is sent, such as "the flow's rate, in batches of 100". `None` if
/// the flow is paused or its speed is unknown.
fn describe_bottleneck(burst: &Burst, batch_max: u16, language: Language) -> Option<String> {
    let limit = match burst.limited_by? {
        BurstLimit::Pause => return None,
        BurstLimit::Rate => language.t("the flow's rate"),
        BurstLimit::Concurrency => language.t("the flow's concurrency"),
        BurstLimit::Quota => language.t("the namespace's quota"),
        BurstLimit::Target => language.t("the target's measured speed"),
    };

    if batch_max > 1 {
        Some(language.t("{}, in batches of {}").with(limit).with(batch_max).into())
    } else {
        Some(limit.into())
    }
}

/// Returns `first_sentence`, followed by a sentence that says why the burst's end cannot be estimated.
fn append_why_end_is_unknown(first_sentence: &str, burst: &Burst, language: Language) -> String {
    let template = match burst.limited_by {
        Some(BurstLimit::Pause) => language.t("{} They wait until the flow is resumed."),
        _ => language.t("{} The target's speed has not been measured yet."),
    };
    template.with(first_sentence).into()
}

/// Like [`format_second`], but rounds to the nearest second instead of down.
fn format_nearest_second(at_ms: u64) -> String {
    const HALF_SECOND_MS: u64 = 500;
    format_second(at_ms.saturating_add(HALF_SECOND_MS))
}

/// Formats a time without its milliseconds, such as `2030-01-31T08:00:00Z`.
fn format_second(at_ms: u64) -> String {
    let length_without_millis = "YYYY-MM-DDThh:mm:ss".len();
    format!("{}Z", &rfc3339_ms(at_ms)[..length_without_millis])
}

/// Formats the rate of one run per `run_ns`, such as `90/m`. Uses the shortest time unit that has at least ten runs, or
/// a whole number of runs.
fn format_rate(run_ns: u64) -> String {
    const UNITS: [(&str, u64); 4] = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)];
    let run_ns = run_ns.max(1);

    let fitting = UNITS.into_iter().find(|(_, secs)| {
        let runs = secs * SECOND_NS / run_ns;
        let is_whole = secs * SECOND_NS % run_ns < run_ns / 1_000;
        runs >= 10 || (runs > 0 && is_whole)
    });
    let (unit, secs) = fitting.unwrap_or(UNITS[3]);

    let rounded_runs = (secs * SECOND_NS + run_ns / 2) / run_ns;
    format!("{}/{unit}", thousands(rounded_runs))
}

fn interval_at_rate_ns(per_second: u64) -> u64 {
    SECOND_NS / per_second.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EIGHT_MS: u64 = 8 * 3_600_000;

    fn limited(rate: Option<&str>, concurrency: Option<u32>, speed: Option<Speed>) -> Capacity {
        let rate = rate.map(|rate| rate.parse().expect("a rate"));
        Capacity {
            pace: Some(Pace { rate, concurrency }),
            quota: FireQuota::default(),
            speed,
            nodes: 1,
            in_flight_per_node: 256,
            batch_max: 1,
        }
    }

    fn responding_in(ms: u64) -> Speed {
        Speed {
            response_us: ms * 1_000,
            runs_per_s: None,
        }
    }

    fn burst(seconds: &[(u64, u64)], capacity: &Capacity) -> Burst {
        let seconds = seconds.iter().map(|(second, runs)| (EIGHT_MS + second * 1_000, *runs));
        let counted = Counted {
            seconds: seconds.collect(),
            is_estimate: false,
        };
        pick(
            WhichBurst::Largest,
            "default/prices",
            &counted,
            capacity,
            Language::default(),
        )
        .expect("a burst")
    }

    fn took(capacity: &Capacity) -> (Option<u64>, Option<BurstLimit>) {
        let burst = burst(&[(0, 20_000)], capacity);
        (burst.ends_at.map(|end| end.as_millis() - EIGHT_MS), burst.limited_by)
    }

    #[test]
    fn a_rate_gives_the_end() {
        assert_eq!(
            burst(&[(0, 20_000)], &limited(Some("100/s"), None, None)).text,
            "20,000 runs for prices are due at 1970-01-01T08:00:00Z. At 100/s (the flow's rate), they end at 1970-01-01T08:03:20Z."
        );
    }

    #[test]
    fn the_tightest_limit_decides() {
        let slow = Some(responding_in(100));
        assert_eq!(
            took(&limited(Some("100/s"), Some(5), slow)),
            (Some(400_000), Some(BurstLimit::Concurrency))
        );
        assert_eq!(
            took(&limited(Some("9000/s"), None, slow)),
            (Some(7_812), Some(BurstLimit::Target))
        );
        let mut capped = limited(Some("100/s"), None, slow);
        capped.quota.attempts_per_second = Some(10);
        assert_eq!(took(&capped), (Some(2_000_000), Some(BurstLimit::Quota)));
    }

    #[test]
    fn a_measured_burst_outranks_the_response_time() {
        let speed = Speed {
            runs_per_s: Some(1_000),
            ..responding_in(1)
        };
        let two_nodes = Capacity {
            nodes: 2,
            ..limited(None, None, Some(speed))
        };
        assert_eq!(took(&two_nodes), (Some(10_000), Some(BurstLimit::Target)));
    }

    #[test]
    fn a_rate_counts_batches() {
        let batched = Capacity {
            batch_max: 100,
            ..limited(Some("100/s"), None, None)
        };
        assert_eq!(took(&batched), (Some(2_000), Some(BurstLimit::Rate)));
    }

    #[test]
    fn no_end_is_given_without_a_rate_or_a_measurement_or_during_a_pause() {
        assert_eq!(took(&limited(None, Some(5), None)), (None, None));
        let paused = Capacity {
            pace: None,
            ..limited(None, None, Some(responding_in(1)))
        };
        assert_eq!(took(&paused), (None, Some(BurstLimit::Pause)));
    }

    #[test]
    fn later_seconds_join_a_burst_until_it_has_ended() {
        let found = burst(
            &[(0, 5), (1, 250), (3, 100), (9, 300)],
            &limited(Some("100/s"), None, None),
        );
        assert_eq!((found.at.as_millis() - EIGHT_MS, found.fires), (1_000, 350));
    }

    #[test]
    fn rates_and_estimates_are_rounded() {
        let rates = ["100/s", "3/s", "1/s", "90/m", "5/h", "1/d"];
        let shown =
            rates.map(|text| format_rate(text.parse::<crate::flow::Rate>().expect("a rate").interval_us() * 1_000));
        assert_eq!(shown, rates);
        assert_eq!([7, 94, 996, 20_349].map(rounded), [7, 94, 1_000, 20_000]);
    }
}
