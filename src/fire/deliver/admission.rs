//! Learns how many new connections may wait for a target to accept them (doc/decisions/049-connections.md). Pure.
//!
//! A kernel completes a TCP handshake before its server has seen the connection. Only a TLS handshake or a response shows that it was
//! accepted, and with it all earlier ones, because a listen queue is served in order.

use std::collections::VecDeque;
use std::time::Duration;

use xcron_types::limits::IDLE_PER_TARGET_MAX;

/// The first limit fits the shortest listen queue in common use, which holds five.
const LIMIT_FIRST: usize = 4;
const LIMIT_MIN: usize = 2;
/// Without TLS, a slow handler looks like a full queue. So after this much silence, more connections are let in.
pub(super) const SILENCE_MIN: Duration = Duration::from_millis(40);
/// A target that has just been quick is more likely to be waiting for the processor.
const SILENCE_OF_QUICK: Duration = Duration::from_millis(250);
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// A connection has not waited if it took at most half as long again as the quickest, and this much more.
const JITTER: Duration = Duration::from_millis(2);
/// Responses that arrive within this time may be read in any order.
const REORDERED: Duration = Duration::from_millis(40);
/// So many connections may wait for each that the target is known to be working on.
const WAITING_PER_SERVED: usize = 4;
/// How long the limit stays down after an overflow.
const BACKOFF: Duration = Duration::from_secs(5);

/// The permission to open one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    number: u64,
    issued: Duration,
    /// How many others were waiting to be accepted.
    pub(super) ahead: usize,
}

/// All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Admission {
    has_tls: bool,
    limit: usize,
    /// A higher limit while the target is silent.
    raised: usize,
    issued: u64,
    pending: VecDeque<u64>,
    /// Connections without a response, and when a later one was accepted.
    served: VecDeque<(u64, Duration)>,
    /// The shortest time until a connection of this burst was accepted, and the longest recent pause between two.
    quickest: Option<Duration>,
    pause: Duration,
    accepted_at: Duration,
    raise_at: Duration,
    backoff_until: Duration,
    /// Overflows of tickets up to this one have been counted.
    backed_off: u64,
}

impl Admission {
    pub(super) fn new(has_tls: bool) -> Self {
        Self {
            has_tls,
            limit: LIMIT_FIRST,
            ..Self::default()
        }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn admit(&mut self, now: Duration) -> Option<Ticket> {
        let ahead = self.pending.len();
        if ahead == 0 && now >= self.raise_at {
            (self.quickest, self.pause, self.raised) = (None, Duration::ZERO, 0);
            (self.accepted_at, self.raise_at) = (now, now + SILENCE_MIN);
        }
        let served = self.served.partition_point(|(_, since)| *since + REORDERED <= now);
        if ahead >= self.limit.max(self.raised).max(served * WAITING_PER_SERVED) {
            if self.has_tls || now < self.raise_at {
                return None;
            }
            self.raised = ahead + if now < self.backoff_until { self.limit } else { ahead };
            self.raise_at = now + SILENCE_MIN;
        }
        self.issued += 1;
        self.pending.push_back(self.issued);
        Some(Ticket {
            number: self.issued,
            issued: now,
            ahead,
        })
    }

    /// `is_concurrent`: the target is known to serve several connections, so a delay is its handler's.
    pub(super) fn accepted(&mut self, ticket: Ticket, is_concurrent: bool, now: Duration) {
        let Ok(earlier) = self.pending.binary_search(&ticket.number) else {
            return self.release(ticket);
        };
        self.served
            .extend(self.pending.drain(..earlier).map(|number| (number, now)));
        self.pending.pop_front();
        let took = now.saturating_sub(ticket.issued);
        let quickest = self.quickest.map_or(took, |quickest| quickest.min(took));
        self.pause = now.saturating_sub(self.accepted_at).max(self.pause * 7 / 8);
        (self.quickest, self.accepted_at) = (Some(quickest), now);
        let keeps_up = ticket.ahead >= LIMIT_MIN && (is_concurrent || took <= quickest * 3 / 2 + JITTER);
        let is_quick = quickest < SILENCE_MIN / 2;
        if keeps_up && !is_quick {
            self.raise_at = self.raise_at.min(now + SILENCE_MIN);
        } else {
            let least = if is_quick { SILENCE_OF_QUICK } else { SILENCE_MIN };
            (self.raised, self.raise_at) = (0, now + (2 * self.pause).clamp(least, SILENCE_MAX));
        }
        if keeps_up && now >= self.backoff_until && self.limit < IDLE_PER_TARGET_MAX.min(2 * (ticket.ahead + 1)) {
            self.limit += 1 + earlier.min(IDLE_PER_TARGET_MAX - self.limit - 1);
        }
    }

    /// Whether the target has accepted another connection while this one has waited.
    pub(super) fn has_progressed(&self, ticket: Ticket) -> bool {
        self.quickest.is_some() && self.accepted_at > ticket.issued
    }

    /// The target had no room for this connection. All that were on their way together halve the limit once.
    pub(super) fn overflowed(&mut self, ticket: Ticket, now: Duration) {
        if ticket.number > self.backed_off {
            self.limit = (self.limit / 2).max(LIMIT_MIN);
            (self.raised, self.backed_off, self.backoff_until) = (0, self.issued, now + BACKOFF);
        }
    }

    /// The connection has ended.
    pub(super) fn release(&mut self, ticket: Ticket) {
        if let Ok(index) = self.pending.binary_search(&ticket.number) {
            self.pending.remove(index);
        } else if let Ok(index) = self.served.binary_search_by_key(&ticket.number, |(number, _)| *number) {
            self.served.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 256 requests to a model of a server that closes each connection. Returns its longest queue, and when the last was sent.
    fn burst(admission: &mut Admission, from_ms: u64, workers: usize, handler_ms: fn(u64) -> u64) -> (usize, u64) {
        let (mut queue, mut busy) = (VecDeque::new(), Vec::<(u64, Ticket)>::new());
        let (mut left, mut longest, mut last_ms, mut ms) = (256, 0, 0, 0);
        while left > 0 || !busy.is_empty() {
            let now = Duration::from_millis(from_ms + ms);
            for (_, ticket) in busy.extract_if(.., |(end_ms, _)| *end_ms <= ms) {
                admission.accepted(ticket, false, now);
            }
            while left > 0
                && let Some(ticket) = admission.admit(now)
            {
                queue.push_back(ticket);
                (left, last_ms) = (left - 1, ms);
            }
            while busy.len() < workers
                && let Some(ticket) = queue.pop_front()
            {
                busy.push((ms + handler_ms(ticket.number), ticket));
            }
            (longest, ms) = (longest.max(queue.len()), ms + 1);
        }
        (longest, last_ms)
    }

    #[test]
    fn a_server_with_few_workers_gets_a_short_queue() {
        let handlers: [fn(u64) -> u64; 3] = [|_| 1, |_| 50, |number| 10 + number * 37 % 90];
        for (workers, handler) in [1, 4]
            .into_iter()
            .flat_map(|workers| handlers.map(|handler| (workers, handler)))
        {
            let (longest, _) = burst(&mut Admission::new(false), 0, workers, handler);
            // uWSGI's queue holds 100.
            assert!(longest <= 50, "{longest} for {workers} workers and {} ms", handler(1));
        }
    }

    #[test]
    fn a_slow_handler_does_not_hold_requests_back() {
        let handlers: [fn(u64) -> u64; 3] = [|_| 5_000, |_| 100, |number| 50 + number * 7_919 % 1_950];
        for handler in handlers {
            let (_, last_ms) = burst(&mut Admission::new(false), 0, usize::MAX, handler);
            assert!(last_ms <= 1_000, "{last_ms} for {} ms", handler(1));
        }
    }

    #[test]
    fn a_known_target_gets_its_next_burst_at_once() {
        let mut admission = Admission::new(false);
        assert!(burst(&mut admission, 0, usize::MAX, |_| 5_000).1 > 0);
        assert_eq!(burst(&mut admission, 60_000, usize::MAX, |_| 5_000).1, 0);
    }

    #[test]
    fn an_overflow_halves_the_limit_once_for_all_that_were_on_their_way() {
        let mut admission = Admission {
            limit: 64,
            ..Admission::new(false)
        };
        let tickets: Vec<_> = std::iter::from_fn(|| admission.admit(Duration::ZERO)).collect();
        for ticket in tickets {
            admission.overflowed(ticket, SILENCE_MIN);
            admission.accepted(ticket, true, SILENCE_MIN);
        }
        assert_eq!(admission.limit(), 32);
    }

    #[test]
    fn silence_in_tls_handshakes_lets_no_more_in() {
        let mut admission = Admission::new(true);
        let admitted = (0..100).filter_map(|seconds| admission.admit(Duration::from_secs(seconds)));
        assert_eq!(admitted.count(), LIMIT_FIRST);
    }
}
