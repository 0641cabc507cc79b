//! Learns how many new connections may wait for a target to accept them (doc/decisions/049-connections.md). Pure.
//!
//! A kernel completes a TCP handshake before its server has seen the connection. Only a TLS handshake or a response shows that it was
//! accepted, and with it all earlier ones, because a listen queue is served in order. Without TLS, a slow handler therefore looks like a
//! full queue. A probe tells them apart: a connection without a request, which the server closes as soon as it accepts it.

use std::collections::VecDeque;
use std::time::Duration;

use xcron_types::limits::IDLE_PER_TARGET_MAX;

/// The first limit fits the shortest listen queue in common use, which holds five.
const LIMIT_FIRST: usize = 4;
const LIMIT_MIN: usize = 2;
/// A probe follows a connection that has been pending for so long.
pub(super) const SILENCE: Duration = Duration::from_millis(20);
/// A connection has not waited if it took at most half as long again as the quickest, and this much more.
const JITTER: Duration = Duration::from_millis(2);
/// A listen queue in which a probe or a TLS handshake waits so much longer is too long.
const QUEUED_MAX: Duration = Duration::from_secs(1);
/// How long the limit stays down after an overflow.
const BACKOFF: Duration = Duration::from_secs(5);

/// The permission to open one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    number: u64,
    issued: Duration,
    /// How many others were waiting to be accepted.
    pub(super) ahead: usize,
    pub(super) is_probe: bool,
}

/// All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Admission {
    has_tls: bool,
    limit: usize,
    issued: u64,
    pending: VecDeque<Ticket>,
    /// When the next probe may begin.
    probe_at: Duration,
    /// The shortest time until a connection of this burst was accepted.
    quickest: Option<Duration>,
    accepted_at: Duration,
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
        let is_probe = ahead >= self.limit;
        if is_probe {
            if self.has_tls || now < self.probe_at.max(self.pending[0].issued + SILENCE) {
                return None;
            }
            self.probe_at = Duration::MAX;
        } else if ahead == 0 && now >= self.accepted_at + SILENCE {
            self.quickest = None;
        }
        self.issued += 1;
        self.pending.push_back(Ticket {
            number: self.issued,
            issued: now,
            ahead,
            is_probe,
        });
        self.pending.back().copied()
    }

    /// `is_concurrent`: the target is known to serve several connections, so a delay is its handler's.
    pub(super) fn accepted(&mut self, ticket: Ticket, is_concurrent: bool, now: Duration) {
        let Some(earlier) = self.position(ticket) else { return };
        self.pending.drain(..=earlier);
        let took = now.saturating_sub(ticket.issued);
        let quickest = self.quickest.map_or(took, |quickest| quickest.min(took));
        (self.quickest, self.accepted_at) = (Some(quickest), now);
        let keeps_up = ticket.ahead > 0 && (is_concurrent || took <= quickest * 3 / 2 + JITTER);
        if (ticket.is_probe || self.has_tls) && took > quickest + QUEUED_MAX {
            self.overflowed(ticket, now);
        } else if ticket.is_probe && took > quickest + SILENCE {
            self.limit -= self.limit / 8;
        } else if keeps_up && now >= self.backoff_until {
            let shown = IDLE_PER_TARGET_MAX.min(2 * (ticket.ahead + 1));
            self.limit = self.limit.max(shown.min(self.limit + 1 + earlier));
        }
    }

    /// Whether the target has accepted another connection while this one has waited.
    pub(super) fn has_progressed(&self, ticket: Ticket) -> bool {
        self.accepted_at > ticket.issued
    }

    /// The target had no room for this connection. All that were on their way together halve the limit once.
    pub(super) fn overflowed(&mut self, ticket: Ticket, now: Duration) {
        if ticket.number > self.backed_off {
            self.limit = (self.limit / 2).max(LIMIT_MIN);
            (self.backed_off, self.backoff_until) = (self.issued, now + BACKOFF);
        }
    }

    /// Every ticket ends here.
    pub(super) fn release(&mut self, ticket: Ticket, now: Duration) {
        if let Some(index) = self.position(ticket) {
            self.pending.remove(index);
        }
        if ticket.is_probe {
            self.probe_at = now + SILENCE;
        }
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.pending
            .binary_search_by_key(&ticket.number, |pending| pending.number)
            .ok()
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
                admission.release(ticket, now);
            }
            while left > 0
                && let Some(ticket) = admission.admit(now)
            {
                queue.push_back(ticket);
                (left, last_ms) = (left - usize::from(!ticket.is_probe), ms);
            }
            while busy.len() < workers
                && let Some(ticket) = queue.pop_front()
            {
                busy.push((ms + if ticket.is_probe { 0 } else { handler_ms(ticket.number) }, ticket));
            }
            (longest, ms) = (longest.max(queue.len()), ms + 1);
        }
        (longest, last_ms)
    }

    #[test]
    fn a_server_with_few_workers_gets_a_short_queue() {
        let handlers: [fn(u64) -> u64; 4] = [|_| 1, |_| 50, |_| 700, |number| 10 + number * 37 % 90];
        for (workers, handler) in [1, 4]
            .into_iter()
            .flat_map(|workers| handlers.map(|handler| (workers, handler)))
        {
            let (longest, _) = burst(&mut Admission::new(false), 0, workers, handler);
            assert!(longest <= 20, "{longest} for {workers} workers and {} ms", handler(1));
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
    fn a_known_target_gets_its_next_burst_sooner() {
        let mut admission = Admission::new(false);
        assert!(burst(&mut admission, 0, usize::MAX, |_| 5_000).1 > 100);
        assert!(
            burst(&mut admission, 60_000, usize::MAX, |_| 5_000).1 <= 21,
            "one probe at most"
        );
    }

    #[test]
    fn an_overflow_halves_the_limit_once_for_all_that_were_on_their_way() {
        let mut admission = Admission {
            limit: 64,
            ..Admission::new(false)
        };
        let tickets: Vec<_> = std::iter::from_fn(|| admission.admit(Duration::ZERO)).collect();
        for ticket in tickets {
            admission.overflowed(ticket, SILENCE);
            admission.accepted(ticket, true, SILENCE);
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
