//! Estimates how many requests of one flow all processes of an application can take at once
//! (doc/design/timers.md#capacity). Pure; all times are monotonic.
//!
//! | State | A prompt response | A busy or delayed response |
//! |---|---|---|
//! | starting | raises the limit by one, which doubles it in each round trip | lowers it by one, and ends the start |
//! | probing | raises the limit by one, but only now and then | lowers it by one |
//!
//! For example, ten processes have three slots each. The limit goes from 3 to 6, 12 and 24, and then stays near 30.
//! A busy response does not halve the limit, because it speaks for only one process. A task that is refused again
//! before any other does not lower the limit, because the receiver may be busy only for that task.

use std::time::Duration;

use xcron_types::id::TaskKey;

/// The limit at the start of a burst, and the lowest to which delays bring the whole cluster.
const FIRST_LIMIT: usize = 3;
/// A request was queued if its transit took this much longer than the quickest.
const QUEUE_DELAY: Duration = Duration::from_millis(100);
/// The longest transit that can be due to the network alone. A node may join a burst when a queue has already formed.
const NETWORK_MAX: Duration = Duration::from_millis(400);
/// At full capacity, each raise costs a busy response. So the cluster raises the limit once in this time, or after
/// [`RAISE_AFTER_RESPONSES`] if that is sooner.
const RAISE_EVERY: Duration = Duration::from_millis(20);
const RAISE_AFTER_RESPONSES: u32 = 32;
/// Replaces [`RAISE_EVERY`] while the receiver offers batches, because a declined batch wastes much more work.
const RAISE_BATCHES_EVERY: Duration = Duration::from_millis(200);
/// Responses often come in waves, so up to this many unused raises are saved for the next wave.
const SAVED_RAISES_MAX: u32 = 32;
/// The bounds of the pause after a flow's only request has found the receiver busy. The pause doubles each time.
const BUSY_PAUSE_MIN: Duration = Duration::from_millis(10);
const BUSY_PAUSE_MAX: Duration = Duration::from_millis(320);

/// The result of one callback request, from which [`Capacity`] estimates the application's load.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LoadSignal {
    /// The receiver has refused a run of this task.
    Busy(TaskKey),
    /// A response, with the time that its request spent outside the handler, if that is known.
    Served {
        transit: Option<Duration>,
    },
    TimedOut,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub(super) limit: usize,
    /// The number of busy responses in a row that could not lower the limit.
    pub(super) busy_streak: u32,
    pub(super) has_batch_offer: bool,
    last_refused: Option<TaskKey>,
    quickest_transit: Option<Duration>,
    /// Limits how often the limit is raised. `None` in the state "starting".
    raise_tokens: Option<TokenBucket>,
    responses_since_raise: u32,
}

/// A bucket that gains one token per `interval`, and so holds `(now - empty_at) / interval` of them.
#[derive(Clone, Copy, Debug)]
struct TokenBucket {
    empty_at: Duration,
}

impl TokenBucket {
    fn has_token(self, interval: Duration, now: Duration) -> bool {
        now >= self.empty_at + interval
    }

    /// Spends one token, or as much of one as there is. Keeps at most [`SAVED_RAISES_MAX`] others.
    fn spend(&mut self, interval: Duration, now: Duration) {
        let oldest_token_at = now.saturating_sub(interval * SAVED_RAISES_MAX);
        self.empty_at = (self.empty_at + interval).clamp(oldest_token_at, now);
    }
}

impl Default for Capacity {
    fn default() -> Self {
        Self::with_limit(FIRST_LIMIT)
    }
}

impl Capacity {
    pub(super) fn with_limit(limit: usize) -> Self {
        Self {
            limit,
            busy_streak: 0,
            has_batch_offer: false,
            last_refused: None,
            quickest_transit: None,
            raise_tokens: None,
            responses_since_raise: 0,
        }
    }

    /// How long a request that has found the receiver busy keeps its slot, so that it is not repeated in a tight loop.
    pub(super) fn busy_pause(&self) -> Duration {
        match self.busy_streak {
            0 => Duration::ZERO,
            streak => BUSY_PAUSE_MAX.min(BUSY_PAUSE_MIN * 2_u32.saturating_pow(streak - 1)),
        }
    }

    /// Whether the receiver reports its handlers' times, so that this estimate notices a queue in front of them.
    pub(super) fn sees_queues(&self) -> bool {
        self.quickest_transit.is_some()
    }

    /// Adjusts the limit on requests in flight after a request has ended. Lowers it if the receiver said that it is
    /// busy, the request timed out, or it waited in a queue at the receiver. Otherwise may raise it.
    ///
    /// `in_flight` still counts the ended request. `node_count` is the number of nodes that send the flow's runs, and
    /// so share the receiver's capacity.
    pub(super) fn adjust_limit(&mut self, signal: LoadSignal, in_flight: usize, node_count: usize, now: Duration) {
        match signal {
            LoadSignal::Busy(task) => self.note_busy(task, in_flight, now),
            LoadSignal::TimedOut => self.note_delayed(in_flight, node_count, now),
            LoadSignal::Served { transit } => {
                // Transit is the time outside the receiver's handler. Not every receiver reports it.
                let was_queued = transit.is_some_and(|transit| self.record_transit_and_detect_queue(transit));
                if was_queued {
                    self.note_delayed(in_flight, node_count, now);
                } else {
                    self.note_prompt(in_flight, node_count, now);
                }
            }
        }
    }

    /// Lowers the limit after a request that has timed out, or has waited in a queue at the receiver.
    fn note_delayed(&mut self, in_flight: usize, node_count: usize, now: Duration) {
        // The streak counts only explicit "busy" responses in a row, so even a timeout ends it.
        self.busy_streak = 0;

        // Delays alone never bring the whole cluster below the initial limit.
        let lowest_limit = FIRST_LIMIT.div_ceil(node_count);
        self.lower(in_flight, lowest_limit, now);
    }

    /// May raise the limit after a prompt response, if more than half of it is in use. For example, a prompt response
    /// with 2 of 30 requests in flight does not show that the receiver could take 31.
    fn note_prompt(&mut self, in_flight: usize, node_count: usize, now: Duration) {
        self.busy_streak = 0;
        if 2 * in_flight > self.limit {
            self.raise(node_count, now);
        }
    }

    fn note_busy(&mut self, task: TaskKey, in_flight: usize, now: Duration) {
        let is_repeat = self.last_refused.replace(task) == Some(task);
        if is_repeat || self.limit == 1 {
            self.busy_streak = self.busy_streak.saturating_add(1);
        }
        if !is_repeat {
            self.lower(in_flight, 1, now);
        }
    }

    /// Records a request's `transit`, its time outside the receiver's handler. Returns whether that is so much longer
    /// than the quickest so far that the request must have waited in a queue.
    fn record_transit_and_detect_queue(&mut self, transit: Duration) -> bool {
        let quickest = self.quickest_transit.unwrap_or(NETWORK_MAX).min(transit);
        self.quickest_transit = Some(quickest);
        transit > quickest + QUEUE_DELAY
    }

    fn lower(&mut self, in_flight: usize, lowest: usize, now: Duration) {
        self.limit = self.limit.min(in_flight).saturating_sub(1).max(lowest);
        self.raise_tokens.get_or_insert(TokenBucket { empty_at: now });
    }

    /// Raises the limit by one after a prompt response.
    ///
    /// At first, every such response raises it. Once the limit has had to be lowered, the receiver is near its
    /// capacity, and would probably reject one more request. A raise then needs either one of the tokens that accrue
    /// over time, more slowly the more nodes send, or [`RAISE_AFTER_RESPONSES`] prompt responses.
    fn raise(&mut self, node_count: usize, now: Duration) {
        if let Some(tokens) = &mut self.raise_tokens {
            let cluster_interval = if self.has_batch_offer {
                RAISE_BATCHES_EVERY
            } else {
                RAISE_EVERY
            };
            let interval = cluster_interval * u32::try_from(node_count).unwrap_or(1);
            self.responses_since_raise += 1;
            if !tokens.has_token(interval, now) && self.responses_since_raise < RAISE_AFTER_RESPONSES {
                return;
            }

            tokens.spend(interval, now);
            self.responses_since_raise = 0;
        }
        self.limit += 1;
    }
}

#[cfg(test)]
mod tests;
