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
    last: Option<CachedNote>,
}

#[derive(Clone)]
struct CachedNote {
    burst: BurstKey,
    text: String,
}

/// Whether a namespace's rate limit allows one more estimate of a burst.
enum EstimatePermission {
    Granted,
    Denied { last_note: Option<CachedNote> },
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
struct BurstKey {
    second: u64,
    flow: Option<String>,
    target: Target,
}

impl BurstKey {
    /// The second in which the task is due, as a range of milliseconds since the Unix epoch.
    #[inline]
    fn time_range_ms(&self) -> std::ops::Range<u64> {
        self.second * 1_000..(self.second + 1) * 1_000
    }
}

/// The note that tells the client, in a write's response, that its task is due among more runs than can be sent on
/// time. There is either no note, a cached text, or an estimate that is still to be made.
pub(super) enum BurstNote {
    Omitted,
    Cached(String),
    /// The burst must be estimated after the write.
    ToEstimate(Box<PendingEstimate>),
}

/// The burst to estimate once a write has completed.
pub(super) struct PendingEstimate {
    burst: BurstKey,
    /// Identifies the task's flow, which is the queue that it shares with other tasks.
    flow_key: String,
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

    /// Counts one estimate against the namespace's rate limit, if that allows it.
    fn ask_to_estimate(&self, namespace: &str, now: Duration) -> EstimatePermission {
        let mut caches = self.namespaces.lock();
        let cache = get_or_insert_cache(&mut caches, namespace, now);
        if cache.try_charge_rate_limit(now) {
            EstimatePermission::Granted
        } else {
            let last_note = cache.last.clone();
            EstimatePermission::Denied { last_note }
        }
    }

    /// Caches the `text` of the namespace's latest note, which is about `burst`. Without a text, clears the cache.
    #[inline]
    fn cache_note(&self, namespace: &str, burst: BurstKey, text: Option<&str>) {
        if let Some(cache) = self.namespaces.lock().get_mut(namespace) {
            cache.last = text.map(|text| CachedNote {
                burst,
                text: text.to_owned(),
            });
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
    /// Decides, before a write, how to find out whether its task is due in a burst: among more runs than can be sent on
    /// time. A new estimate reads the store, so estimates are rate-limited per namespace.
    pub(super) fn prepare(api: &ApiState, id: &TaskId, intent: &Intent) -> Self {
        let Some(definition) = definition_with_exact_due_times(intent) else {
            return Self::Omitted;
        };

        let now = api.clock.monotonic();
        match api.forecast.bursts.ask_to_estimate(id.namespace(), now) {
            EstimatePermission::Granted => Self::plan_estimate(api, id, definition),
            EstimatePermission::Denied { last_note: Some(note) } => {
                Self::reuse_if_same_burst(note, api, id, definition)
            }
            EstimatePermission::Denied { last_note: None } => Self::Omitted,
        }
    }

    /// Plans to estimate the burst at the task's first due time. There is no note if that time is unknown.
    fn plan_estimate(api: &ApiState, id: &TaskId, definition: &Definition) -> Self {
        let Some(burst) = burst_key(api, id, definition) else {
            return Self::Omitted;
        };
        let flow_key = flow_key_of(id, definition.flow.as_deref(), &definition.callback.url);
        Self::ToEstimate(Box::new(PendingEstimate { burst, flow_key }))
    }

    /// Reuses the `note` of an earlier write, if this task is due in the same second and is sent the same way.
    fn reuse_if_same_burst(note: CachedNote, api: &ApiState, id: &TaskId, definition: &Definition) -> Self {
        if burst_key(api, id, definition) == Some(note.burst) {
            Self::Cached(note.text)
        } else {
            Self::Omitted
        }
    }

    /// Returns one warning if the task is due in a burst, that is, among more runs than can be sent on time. Otherwise
    /// returns none. Call this after the write, so that the estimate can include the new task.
    pub(super) async fn into_warnings(self, api: &ApiState, id: &TaskId) -> Vec<String> {
        let PendingEstimate {
            burst: burst_key,
            flow_key,
        } = match self {
            Self::Omitted => return Vec::new(),
            Self::Cached(warning) => return vec![warning],
            Self::ToEstimate(pending) => *pending,
        };

        let time_range_ms = burst_key.time_range_ms();
        let estimate = Box::pin(estimate_burst(api, &flow_key, time_range_ms, Purpose::ResponseToWrite)).await;
        let warning = estimate.filter(is_slow).map(|estimate| estimate.text);

        // Further tasks in the same burst then get the warning even while estimates are rate-limited.
        api.forecast
            .bursts
            .cache_note(id.namespace(), burst_key, warning.as_deref());
        warning.into_iter().collect()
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

/// Returns the index of the request in a batch whose task is most likely to be due together with many others.
///
/// That is the last request of the longest series with the same schedule and flow (delivery queue). For example, for
/// tasks due at 8:00, 9:00, 9:00 and 10:00, the result is 2. Tasks with jitter or a relative delay are ignored, because
/// their due times differ.
pub(super) fn likeliest_in_burst(requests: &[Request]) -> Option<usize> {
    let mut requests_seen = 0;
    let mut longest_len = 0;
    let mut last_of_longest = None;
    for series in requests.chunk_by(|a, b| exact_schedule_and_flow(a) == exact_schedule_and_flow(b)) {
        requests_seen += series.len();
        let has_exact_due_times = exact_schedule_and_flow(&series[0]).is_some();
        if has_exact_due_times && series.len() >= longest_len {
            longest_len = series.len();
            last_of_longest = Some(requests_seen - 1);
        }
    }
    last_of_longest
}

/// Returns the schedule and the flow's name of the task that `request` stores, if that task has exact due times.
fn exact_schedule_and_flow(request: &Request) -> Option<(&Schedule, Option<&str>)> {
    let definition = definition_with_exact_due_times(&request.intent)?;
    Some((&definition.schedule, definition.flow.as_deref()))
}

/// Returns the key that a new task shares with all tasks that are due in the same second, and have the same flow
/// (delivery queue) and target (the callback's scheme, host and port).
///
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
    ranked.sort_unstable_by_key(|(rank, spike, flow_key)| (*rank, spike.sharpest_first(), *flow_key));
    ranked
}

/// A minute with several runs.
struct Spike {
    /// How many more runs the minute has than its quieter neighbour.
    rise: u64,
    runs: u64,
    minute: u16,
}

impl Spike {
    /// The sort key that puts the largest rise first, then the most runs, then the earliest minute. By the number of
    /// runs alone, steady traffic would hide a smaller burst.
    #[inline]
    fn sharpest_first(&self) -> (Reverse<u64>, Reverse<u64>, u16) {
        (Reverse(self.rise), Reverse(self.runs), self.minute)
    }
}

/// Returns the minutes whose number of runs rises most above that of their quieter neighbour, the largest rise first.
///
/// For example, a minute with 100 runs between minutes with 10 and 40 runs has a rise of 90.
fn sharpest_spikes(runs_by_minute: &BTreeMap<u16, u64>) -> Vec<Spike> {
    let runs_in = |minute: u16| runs_by_minute.get(&minute).copied().unwrap_or(0);

    let mut spikes = Vec::new();
    for (&minute, &runs) in runs_by_minute {
        // A run that is alone in its minute has no others to wait for.
        if runs <= 1 {
            continue;
        }

        // For minute 0, the subtraction wraps around to a minute without runs.
        let runs_before = runs_in(minute.wrapping_sub(1));
        let runs_after = runs_in(minute + 1);
        let rise = runs.saturating_sub(runs_before.min(runs_after));
        spikes.push(Spike { rise, runs, minute });
    }

    spikes.sort_unstable_by_key(Spike::sharpest_first);
    spikes.truncate(BURSTS_MAX);
    spikes
}

/// Why a burst is measured, which decides how much the measurement may cost.
#[derive(Clone, Copy)]
enum Purpose {
    Forecast,
    ResponseToWrite,
}

impl Purpose {
    /// Returns the options for [`Dispatcher::burst`]: how many stored timers it may read, and whether it looks for the
    /// burst that would delay a new task, instead of the largest one.
    #[inline]
    fn search_options(self) -> (usize, bool) {
        let timers_to_read_max = match self {
            Self::Forecast => FORECAST_ROWS_MAX,
            Self::ResponseToWrite => NOTE_ROWS_MAX,
        };
        let looks_for_delay = matches!(self, Self::ResponseToWrite);
        (timers_to_read_max, looks_for_delay)
    }
}

/// Looks for a burst in one flow (a delivery queue): runs in `time_range_ms` that are due faster than they can be sent.
///
/// Returns an estimate of when the burst will have been sent, or `None` if there is no burst or this node cannot tell.
///
/// For a forecast, `purpose` selects the largest burst. For the response to a write, it selects the burst that would
/// delay the new task, and a cheaper search.
async fn estimate_burst(
    api: &ApiState,
    flow_key: &str,
    time_range_ms: std::ops::Range<u64>,
    purpose: Purpose,
) -> Option<Burst> {
    let dispatcher = api.forecast.bursts.dispatcher.as_ref()?;
    let cluster_settings = api.directory.known()?;

    // The dispatcher looks up the flow's rate limits in the cluster's settings.
    let flow_in_settings = (&*cluster_settings, flow_key);
    let result = dispatcher
        .burst(
            flow_in_settings,
            time_range_ms,
            purpose.search_options(),
            Language::English,
        )
        .await;

    // A read error needs no handling here, because a storage fault stops the node anyway.
    result.unwrap_or(None)
}

fn is_slow(burst: &Burst) -> bool {
    burst.fires > 1 && (burst.ends_at).is_some_and(|end| end.as_millis() >= burst.at.as_millis() + SLOW_MS)
}
