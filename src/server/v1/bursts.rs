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
/// A namespace that has been idle may first use up `ESTIMATE_RESERVE` worth of intervals at once.
const ESTIMATE_INTERVAL: Duration = Duration::from_millis(50);
const ESTIMATE_RESERVE: Duration = Duration::from_secs(1);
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
    /// The monotonic time up to which the rate limit is used up. Each estimate adds `ESTIMATE_INTERVAL`.
    used_until: Duration,
    /// The latest note and its burst. Reused for tasks in the same burst while estimates are rate-limited.
    last: Option<(BurstKey, String)>,
}

impl NoteCache {
    /// Counts one estimate against the namespace's rate limit. Returns `false` if the limit is reached.
    fn try_charge_rate_limit(&mut self, now: Duration) -> bool {
        if self.used_until > now + ESTIMATE_RESERVE {
            return false;
        }
        self.used_until = self.used_until.max(now) + ESTIMATE_INTERVAL;
        true
    }

    fn has_recent_estimates(&self, now: Duration) -> bool {
        self.used_until > now
    }
}

/// Identifies the burst of runs that a task belongs to: the second in which the task is due, its flow (the queue that
/// it shares with other tasks), and the scheme, host and port of its callback.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct BurstKey {
    second: u64,
    flow: Option<String>,
    target: Target,
}

impl BurstKey {
    /// The second in which the task is due, as a range of milliseconds since the Unix epoch.
    #[inline]
    fn span_ms(&self) -> std::ops::Range<u64> {
        self.second * 1_000..(self.second + 1) * 1_000
    }
}

/// The note that tells the client, in a write's response, that its task is due among more runs than can be sent on
/// time. There is either no note, a cached text, or an estimate that is still to be made.
pub(super) enum BurstNote {
    None,
    Cached(String),
    /// The burst must be estimated after the write. The string is the key of the task's flow (its delivery queue).
    ToEstimate(Box<(BurstKey, String)>),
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

/// Returns the namespace's cache, and creates it if needed. If the map is full, first evicts the idle caches.
fn get_or_insert_cache<'a>(
    caches: &'a mut BTreeMap<String, NoteCache>,
    namespace: &str,
    now: Duration,
) -> &'a mut NoteCache {
    if !caches.contains_key(namespace) {
        if caches.len() >= NAMESPACES_KEPT {
            caches.retain(|_, cache| cache.has_recent_estimates(now));
        }
        caches.insert(namespace.to_owned(), NoteCache::default());
    }
    caches.get_mut(namespace).expect("it was just inserted")
}

impl BurstNote {
    /// Decides whether a write should check if its task is due in a burst: among more runs than can be sent on time.
    /// The check reads the store, so it is rate-limited per namespace. [`Self::finish`] makes it after the write.
    pub(super) fn prepare(api: &ApiState, id: &TaskId, intent: &Intent) -> Self {
        let Some(definition) = definition_with_exact_due_times(intent) else {
            return Self::None;
        };

        let now = api.clock.monotonic();
        let mut namespaces = api.forecast.bursts.namespaces.lock();
        let cache = get_or_insert_cache(&mut namespaces, id.namespace(), now);

        // Beyond the rate limit, only a task in the same burst as the last one gets a note, from the cache.
        if !cache.try_charge_rate_limit(now) {
            let last_note = cache.last.clone();
            drop(namespaces);
            return match last_note {
                Some((last_key, text)) if burst_key(api, id, definition).as_ref() == Some(&last_key) => {
                    Self::Cached(text)
                }
                _ => Self::None,
            };
        }

        drop(namespaces);

        let Some(key) = burst_key(api, id, definition) else {
            return Self::None;
        };
        let flow_key = flow_key_of(id, definition.flow.as_deref(), &definition.callback.url);
        Self::ToEstimate(Box::new((key, flow_key)))
    }

    /// Returns the notes for a write's response: one warning if the task is due among more runs than can be sent on
    /// time, or else none. Call this after the write, so that the estimate can include the new task.
    pub(super) async fn finish(self, api: &ApiState, id: &TaskId) -> Vec<String> {
        let (burst_key, flow_key) = match self {
            Self::None => return Vec::new(),
            Self::Cached(text) => return vec![text],
            Self::ToEstimate(keys) => *keys,
        };

        let due_second_ms = burst_key.span_ms();
        let burst = Box::pin(estimate_burst(api, &flow_key, due_second_ms, Purpose::ResponseToWrite)).await;
        let text = burst.filter(is_slow).map(|burst| burst.text);

        // Cache the note, so that further tasks in the same burst get it even while estimates are rate-limited.
        if let Some(cache) = api.forecast.bursts.namespaces.lock().get_mut(id.namespace()) {
            cache.last = text.clone().map(|text| (burst_key, text));
        }
        text.into_iter().collect()
    }
}

/// Returns the definition that a write stores, if the task could be part of a burst. Returns `None` for tasks with a
/// relative delay or jitter, whose due times are spread out.
fn definition_with_exact_due_times(intent: &Intent) -> Option<&Definition> {
    let (Intent::Create(definition) | Intent::Put(definition, _) | Intent::Arm(definition, ..)) = intent else {
        return None;
    };
    let is_spread = matches!(definition.schedule, Schedule::After { .. }) || definition.bounds.jitter_ms != 0;
    (!is_spread).then_some(definition)
}

/// Chooses the one request of a batch whose response may warn of a burst (many runs that are due together), and returns
/// its index.
///
/// The likeliest burst is the longest series of consecutive tasks with the same schedule and flow (delivery queue), so
/// its last request is chosen. Tasks with jitter or a relative delay are ignored, because their due times differ.
pub(super) fn end_of_longest_series(requests: &[Request]) -> Option<usize> {
    fn schedule_and_flow(request: &Request) -> Option<(&Schedule, &Option<String>)> {
        definition_with_exact_due_times(&request.intent).map(|task| (&task.schedule, &task.flow))
    }

    let mut series_end = 0;
    let mut longest_len = 0;
    let mut last_of_longest = None;
    for series in requests.chunk_by(|a, b| schedule_and_flow(a) == schedule_and_flow(b)) {
        series_end += series.len();
        let has_exact_due_times = schedule_and_flow(&series[0]).is_some();
        if has_exact_due_times && series.len() >= longest_len {
            longest_len = series.len();
            last_of_longest = Some(series_end - 1);
        }
    }
    last_of_longest
}

/// Returns the key that a new task shares with all tasks that are due in the same second, and are sent the same way.
/// Returns `None` if the task is never due, or if its first due time is too expensive to compute.
fn burst_key(api: &ApiState, id: &TaskId, definition: &Definition) -> Option<BurstKey> {
    let find_first_due = || {
        let now_ms = api.clock.wall_ms();
        let bounds = &definition.bounds;
        let timetable = definition.schedule.timetable(bounds, Seed::of(id.key()), now_ms).ok()?;
        first_due_of_new(timetable.as_ref(), bounds, now_ms).ok()
    };
    let due_ms = match definition.schedule {
        Schedule::Once { at_ms } => at_ms,
        // `quickly` abandons a long search, which would block this thread.
        _ => steps::quickly(find_first_due).flatten()?,
    };

    Some(BurstKey {
        second: due_ms / 1_000,
        flow: definition.flow.clone(),
        target: target_of(&definition.callback.url),
    })
}

/// Returns the bursts to show in a forecast, earliest first: those that are slow to send or have very many runs.
///
/// Estimating a burst reads the store, so only a few spikes (minutes with more runs than their neighbours) are
/// examined.
pub(super) async fn for_forecast(api: &ApiState, from_ms: u64, outlook: &Outlook) -> Vec<Burst> {
    let mut bursts = Vec::new();
    for (_rank, spike, flow_key) in ranked_spikes(outlook).into_iter().take(BURSTS_MAX) {
        // A spike's minute counts from the minute that contains `from_ms`.
        let begin_ms = (from_ms / MINUTE_MS + u64::from(spike.minute)) * MINUTE_MS;
        let span_ms = begin_ms.max(from_ms)..begin_ms + MINUTE_MS;
        let burst = estimate_burst(api, flow_key, span_ms, Purpose::Forecast).await;
        bursts.extend(burst.filter(|burst| is_slow(burst) || burst.fires >= MANY_RUNS));
    }

    bursts.sort_by_key(|burst| burst.at);
    bursts
}

/// Returns the spikes of all flows, each with its rank within its flow, and the flow's key. Every flow's sharpest spike
/// comes before any flow's second sharpest. Among equal ranks, the sharper spike comes first.
#[inline]
fn ranked_spikes(outlook: &Outlook) -> Vec<(usize, Spike, &String)> {
    let mut ranked = Vec::new();
    let outlook_by_flow = &outlook.targets;
    for (flow_key, flow_outlook) in outlook_by_flow {
        let spikes = sharpest_spikes(&flow_outlook.minutes);
        for (rank, spike) in spikes.into_iter().enumerate() {
            ranked.push((rank, spike, flow_key));
        }
    }
    ranked.sort_unstable();
    ranked
}

/// A minute with several runs. The sharpest sorts first: by size alone, steady traffic would hide a smaller burst.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Spike {
    /// How many more runs the minute has than its quieter neighbour.
    rise: Reverse<u64>,
    runs: Reverse<u64>,
    minute: u16,
}

/// Returns the minutes whose number of runs rises most above that of their quieter neighbour, the largest rise first.
fn sharpest_spikes(runs_by_minute: &BTreeMap<u16, u64>) -> Vec<Spike> {
    let runs_in = |minute: u16| runs_by_minute.get(&minute).copied().unwrap_or(0);

    let mut spikes = Vec::new();
    for (&minute, &runs) in runs_by_minute {
        if runs > 1 {
            // For minute 0, the subtraction wraps around to a minute without runs.
            let runs_before = runs_in(minute.wrapping_sub(1));
            let runs_after = runs_in(minute + 1);
            let baseline = runs_before.min(runs_after);
            spikes.push(Spike {
                rise: Reverse(runs.saturating_sub(baseline)),
                runs: Reverse(runs),
                minute,
            });
        }
    }

    spikes.sort_unstable();
    spikes.truncate(BURSTS_MAX);
    spikes
}

/// Why a burst is measured, which decides how much the measurement may cost.
#[derive(Clone, Copy)]
enum Purpose {
    Forecast,
    ResponseToWrite,
}

/// Looks for a burst of the flow's runs in `span_ms`, and estimates when it will have been sent. Returns `None` if
/// there is none, or if this node cannot tell. The result includes a description in English.
async fn estimate_burst(
    api: &ApiState,
    flow_key: &str,
    span_ms: std::ops::Range<u64>,
    purpose: Purpose,
) -> Option<Burst> {
    let dispatcher = api.forecast.bursts.dispatcher.as_ref()?;
    let directory = api.directory.known()?;
    let rows_max = match purpose {
        Purpose::Forecast => FORECAST_ROWS_MAX,
        Purpose::ResponseToWrite => NOTE_ROWS_MAX,
    };
    // A write only needs to know whether its task will be delayed, so its search may skip bursts that are sent quickly.
    let warns_of_delay = matches!(purpose, Purpose::ResponseToWrite);

    // A read error is ignored here, because a storage fault stops the node anyway.
    let measuring = dispatcher.burst(
        (&directory, flow_key),
        span_ms,
        (rows_max, warns_of_delay),
        Language::English,
    );
    measuring.await.ok()?
}

fn is_slow(burst: &Burst) -> bool {
    burst.fires > 1 && (burst.ends_at).is_some_and(|end| end.as_millis() >= burst.at.as_millis() + SLOW_MS)
}
