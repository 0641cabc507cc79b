//! Estimates how long bursts (runs that are due faster than they can be sent) will take to send. The estimates appear
//! in the forecast, and as a note in the response to a write whose task is due during a burst.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;

use crate::ApiState;
use xcron_cluster::router::Outlook;
use xcron_core::flow::flow_key_of;
use xcron_core::intent::{Intent, Request, first_due_of_new};
use xcron_core::target::{Target, target_of};
use xcron_core::task::{Definition, Schedule};
use xcron_fire::dispatch::Dispatcher;
use xcron_schedule::{Seed, steps};
use xcron_types::forecast::Burst;
use xcron_types::id::TaskId;
use xcron_types::language::Language;

const MINUTE_MS: u64 = 60_000;
/// Maximum number of bursts (runs that are due faster than they can be sent) in a forecast. `FORECAST_ROWS_MAX` and
/// `NOTE_ROWS_MAX` limit the index entries read to measure one burst, for a forecast and for a write's response.
const BURSTS_MAX: usize = 10;
const FORECAST_ROWS_MAX: usize = 32_768;
const NOTE_ROWS_MAX: usize = 2_048;
/// Runs count as a burst if sending them takes at least this long, in milliseconds. A forecast also shows any burst of
/// `MANY_RUNS` or more, however fast it is.
const SLOW_MS: u64 = 1_000;
const MANY_RUNS: u64 = 1_000;
/// Limits how often writes estimate whether their task is due in a burst of runs: once per namespace in this interval.
/// A namespace that has been idle may first use up `COUNT_RESERVE` worth of intervals at once.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);
const COUNT_RESERVE: Duration = Duration::from_secs(1);
/// Once this many namespaces are tracked, those without recent writes are evicted.
const NAMESPACES_KEPT: usize = 256;

#[derive(Default)]
pub(super) struct Bursts {
    dispatcher: Option<Dispatcher>,
    namespaces: Mutex<BTreeMap<String, NoteCache>>,
}

/// Limits how often a namespace's writes check whether their task is due in a burst of runs, and caches the latest note
/// about such a burst.
#[derive(Default)]
struct NoteCache {
    /// The monotonic time up to which the rate limit is used up. Each estimate adds `COUNT_INTERVAL`.
    used_until: Duration,
    /// The latest note and its burst. Reused for tasks in the same burst while estimates are rate-limited.
    last: Option<(BurstKey, String)>,
}

/// Identifies the burst of runs that a task belongs to: the second in which the task is due, its flow (the queue that
/// it shares with other tasks), and the scheme, host and port of its callback.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct BurstKey {
    second: u64,
    flow: Option<String>,
    target: Target,
}

/// The note that tells the client, in a write's response, that its task is due among more runs than can be sent on
/// time. There is either no note, a cached text, or an estimate that is still to be made.
pub(super) enum Note {
    None,
    Known(String),
    /// The burst must be estimated after the write. The string is the key of the task's flow (its delivery queue).
    ToCount(Box<(BurstKey, String)>),
}

impl fmt::Debug for Bursts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bursts").finish_non_exhaustive()
    }
}

impl Bursts {
    pub(super) fn new(dispatcher: Dispatcher) -> Self {
        Self {
            dispatcher: Some(dispatcher),
            namespaces: Mutex::default(),
        }
    }
}

impl Note {
    /// Decides whether a write gets a note about a burst. Copies what it needs from `intent`, so that the write can
    /// consume the intent afterwards.
    pub(super) fn of(api: &ApiState, id: &TaskId, intent: &Intent) -> Self {
        let Some(definition) = burst_candidate(intent) else {
            return Self::None;
        };
        let (now, mut namespaces) = (api.clock.monotonic(), api.forecast.bursts.namespaces.lock());
        if !namespaces.contains_key(id.namespace()) {
            if namespaces.len() >= NAMESPACES_KEPT {
                namespaces.retain(|_, noted| noted.used_until > now);
            }
            namespaces.insert(id.namespace().to_owned(), NoteCache::default());
        }
        let noted = namespaces.get_mut(id.namespace()).expect("it was just inserted");
        if noted.used_until > now + COUNT_RESERVE {
            let last = noted.last.clone();
            drop(namespaces);
            let same = last.filter(|(last, _)| joined(api, id, definition).as_ref() == Some(last));
            return same.map_or(Self::None, |(_, text)| Self::Known(text));
        }
        noted.used_until = noted.used_until.max(now) + COUNT_INTERVAL;
        drop(namespaces);
        let key = || flow_key_of(id, definition.flow.as_deref(), &definition.callback.url);
        joined(api, id, definition).map_or(Self::None, |joined| Self::ToCount(Box::new((joined, key()))))
    }

    /// Returns the note for the response, if any, estimating the burst if necessary. Call this after the write.
    pub(super) async fn texts(self, api: &ApiState, id: &TaskId) -> Vec<String> {
        let (joined, flow_key) = match self {
            Self::None => return Vec::new(),
            Self::Known(text) => return vec![text],
            Self::ToCount(asked) => *asked,
        };
        let span_ms = joined.second * 1_000..(joined.second + 1) * 1_000;
        let burst = Box::pin(count(api, &flow_key, span_ms, (NOTE_ROWS_MAX, true))).await;
        let text = burst.filter(is_slow).map(|burst| burst.text);
        if let Some(noted) = api.forecast.bursts.namespaces.lock().get_mut(id.namespace()) {
            noted.last = text.clone().map(|text| (joined, text));
        }
        text.into_iter().collect()
    }
}

/// Returns the definition that a write stores, if the task could be part of a burst. Returns `None` for tasks with a
/// relative delay or jitter, whose due times are spread out.
fn burst_candidate(intent: &Intent) -> Option<&Definition> {
    let (Intent::Create(definition) | Intent::Put(definition, _) | Intent::Arm(definition, ..)) = intent else {
        return None;
    };
    let is_spread = matches!(definition.schedule, Schedule::After { .. }) || definition.bounds.jitter_ms != 0;
    (!is_spread).then_some(definition)
}

/// Finds the longest sequence of consecutive requests that store tasks with the same schedule and flow (delivery
/// queue), and returns the index of its last request. Ignores tasks whose due times are spread out.
pub(super) fn end_of_longest_series(requests: &[Request]) -> Option<usize> {
    fn kind(request: &Request) -> Option<(&Schedule, &Option<String>)> {
        burst_candidate(&request.intent).map(|task| (&task.schedule, &task.flow))
    }
    let mut end = 0;
    let series = requests
        .chunk_by(|one, next| kind(one) == kind(next))
        .filter_map(|series| {
            end += series.len();
            kind(&series[0]).map(|_| (series.len(), end - 1))
        });
    series.max().map(|(_, last)| last)
}

fn joined(api: &ApiState, id: &TaskId, definition: &Definition) -> Option<BurstKey> {
    let first_ms = || {
        let (now_ms, bounds) = (api.clock.wall_ms(), &definition.bounds);
        let timetable = definition.schedule.timetable(bounds, Seed::of(id.key()), now_ms).ok()?;
        first_due_of_new(timetable.as_ref(), bounds, now_ms).ok()
    };
    let due_ms = match definition.schedule {
        Schedule::Once { at_ms } => at_ms,
        _ => steps::quickly(first_ms)??,
    };
    Some(BurstKey {
        second: due_ms / 1_000,
        flow: definition.flow.clone(),
        target: target_of(&definition.callback.url),
    })
}

/// Returns the largest bursts of runs for the busiest callback targets in `outlook`, earliest first. The number of
/// bursts is limited, so every target's sharpest spike is considered before any target's second sharpest.
pub(super) async fn largest(api: &ApiState, from_ms: u64, outlook: &Outlook) -> Vec<Burst> {
    let mut candidates = Vec::new();
    for (flow_key, target) in &outlook.targets {
        let runs_in = |minute: u16| target.minutes.get(&minute).copied().unwrap_or(0);
        // Rank minutes by their rise over a neighbouring minute. By size alone, steady traffic would hide a smaller
        // burst.
        let rise =
            |minute: u16| runs_in(minute).saturating_sub(runs_in(minute.wrapping_sub(1)).min(runs_in(minute + 1)));
        let several = target.minutes.iter().filter(|(_, runs)| **runs > 1);
        let mut minutes: Vec<_> = several
            .map(|(minute, runs)| (Reverse((rise(*minute), *runs)), *minute))
            .collect();
        minutes.sort_unstable();
        let several = minutes.into_iter().take(BURSTS_MAX);
        candidates.extend(
            several
                .enumerate()
                .map(|(rank, (runs, minute))| (rank, runs, minute, flow_key)),
        );
    }
    candidates.sort_unstable();
    let mut bursts = Vec::new();
    for (.., minute, flow_key) in candidates.into_iter().take(BURSTS_MAX) {
        let begin_ms = (from_ms / MINUTE_MS + u64::from(minute)) * MINUTE_MS;
        let burst = count(
            api,
            flow_key,
            begin_ms.max(from_ms)..begin_ms + MINUTE_MS,
            (FORECAST_ROWS_MAX, false),
        )
        .await;
        bursts.extend(burst.filter(|burst| is_slow(burst) || burst.fires >= MANY_RUNS));
    }
    bursts.sort_by_key(|burst| burst.at);
    bursts
}

async fn count(api: &ApiState, flow_key: &str, span_ms: std::ops::Range<u64>, effort: (usize, bool)) -> Option<Burst> {
    let (dispatcher, directory) = (api.forecast.bursts.dispatcher.as_ref()?, api.directory.known()?);
    // A read error is ignored here, because a storage fault stops the node anyway.
    (dispatcher
        .burst((&directory, flow_key), span_ms, effort, Language::English)
        .await)
        .ok()?
}

fn is_slow(burst: &Burst) -> bool {
    burst.fires > 1 && (burst.ends_at).is_some_and(|end| end.as_millis() >= burst.at.as_millis() + SLOW_MS)
}
