//! The control law: how many requests one node may have in flight on one path of a target. Pure; times are monotonic.
//!
//! Throughput stops rising when all of the receiver's workers are busy, and further requests only wait in its queue.
//! After each round (`round.rs`), the node estimates that wait: the round's quickest response, minus the quickest ever.
//! Throughput times wait gives the number of queued requests (Little's law), and the others were being handled. Each
//! node thus finds its own part of the workers, and needs no message from the others.
//!
//! | The round shows | The next limit |
//! |---|---|
//! | No queue, and none before | Up to eight times the load, as far as a queue could not outlast the timeout |
//! | No queue, for the third time in a row | Up to twice the load |
//! | Anything else | The requests that were not queued, a quarter more, and one; at least half of the load |
//! | That sending fewer has sped nothing up | As before the cut, because the handler itself has become slower |
//!
//! A timeout, also a gateway's, halves the limit at once.
//!
//! For example, four workers need a second for each request. The first eight requests take one and two seconds, so four
//! were queued. The limit falls to six.
//!
//! **Hanging requests.** A queue keeps its order. So once a later request has got a response, the silent ones before it
//! wait in no queue, and stop counting. If the whole limit is silent, a *probe* exceeds it now and then to get such a
//! response.
//!
//! Rejected:
//!
//! - Raising the limit while throughput rises: a node also gains by taking the other nodes' share of a full receiver.
//! - Raising the limit after silence: a receiver whose workers are all stuck would get every waiting run.
//! - A larger first wave: nothing tells four slow workers from a large service in advance, and a proxy gives up on
//!   their queue after a minute.

#![expect(clippy::cast_precision_loss, reason = "counts of requests are small")]

use std::collections::VecDeque;
use std::time::Duration;

use crate::deliver::limiter::round::{Round, RoundSummary};

/// The requests that all nodes together send before any response.
const FIRST_WAVE: u64 = 8;
const GROWTH_MAX: u64 = 8;
/// Near the right limit, a round waits for so many samples, so that one slow handler does not look like a queue.
const SAMPLES_MIN: u64 = 4;
/// After a queue, so many rounds in a row must show none before the limit is multiplied again.
const CAUTIOUS_ROUNDS: u8 = 3;
/// A queue that is this short harms no other client. It keeps a quick receiver busy across pauses of the network and of
/// this node.
const HARMLESS_WAIT: Duration = Duration::from_millis(50);
/// A queue of this length is well within the minute after which common proxies give up.
const GATEWAY_SAFE_TIME: Duration = Duration::from_secs(20);
/// About the most requests that a node sends in a second. Further connections would only wait for its CPU.
const NODE_REQUESTS_PER_SECOND: u32 = 10_000;
/// After this long without a request, the measurements are outdated.
const OUTDATED_AFTER: Duration = Duration::from_secs(10);
/// Requests are counted in time slices of this length. It also allows for requests that are sent together, and arrive
/// in another order.
const SLICE: Duration = Duration::from_millis(500);
/// The silence before a probe, beyond twice the usual response time. It doubles with each probe that stays silent too.
const PROBE_AFTER_MIN: Duration = Duration::from_secs(1);
/// The usual response time of a path that has not responded yet.
const ASSUMED_TIME: Duration = Duration::from_secs(4);
/// A run that is newer than all that were sent waits no longer than this for a probe.
const NEW_RUN_PROBES_AFTER: Duration = Duration::from_secs(10);

/// An admitted request's place under its path's limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    admitted_at: Duration,
    /// The load directly after the admission.
    load: u64,
    round_number: u64,
}

impl Place {
    fn slice(self) -> u128 {
        slice_of(self.admitted_at)
    }
}

fn slice_of(time: Duration) -> u128 {
    time.as_millis() / SLICE.as_millis()
}

#[derive(Debug, Default)]
pub(super) struct PathLimit {
    /// `None` means this node's part of the first wave.
    learned: Option<u64>,
    in_flight: u64,
    /// The requests in flight that count against the limit, because they are not known to hang.
    load: u64,
    /// The load by time slice of admission, oldest first.
    load_by_slice: VecDeque<(u128, u64)>,
    round: Round,
    round_number: u64,
    /// The quickest response, taken to be the time without a queue.
    unqueued_time: Option<Duration>,
    /// The round against which lower loads are compared, while rounds show a queue.
    before_cut: Option<RoundSummary>,
    cautious_rounds: u8,
    has_queued: bool,
    /// The moving average of response times.
    usual_time: Option<Duration>,
    newest_due_ms: u64,
    /// Of the requests that got a response, when the latest was admitted.
    answered_admission: Duration,
    /// When a request was last admitted, or has ended.
    last_event_at: Duration,
    silent_probes: u32,
}

impl PathLimit {
    pub(super) fn limit(&self, nodes: u64) -> u64 {
        self.learned.unwrap_or_else(|| (FIRST_WAVE / nodes).max(1))
    }

    pub(super) fn load(&self) -> u64 {
        self.load
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.in_flight
    }

    /// How many requests this node can keep in flight, if they take as long as the quickest.
    pub(super) fn sendable(&self) -> u64 {
        (self.unqueued_time.unwrap_or_default() * NODE_REQUESTS_PER_SECOND).as_secs()
    }

    pub(super) fn is_idle_for(&self, time: Duration, now: Duration) -> bool {
        self.in_flight == 0 && now >= self.last_event_at + time
    }

    /// Whether the limit has been silent for so long that a run which was due at `due_ms` may exceed it.
    pub(super) fn is_probe_due(&self, due_ms: u64, now: Duration) -> bool {
        let usual_silence = PROBE_AFTER_MIN + 2 * self.usual_time.unwrap_or(ASSUMED_TIME);
        let mut silence = usual_silence.saturating_mul(2_u32.saturating_pow(self.silent_probes));
        if due_ms > self.newest_due_ms {
            silence = silence.min(NEW_RUN_PROBES_AFTER).max(usual_silence);
        }
        now.saturating_sub(self.last_event_at) >= silence
    }

    pub(super) fn admit(&mut self, nodes: u64, due_ms: u64, now: Duration) -> Place {
        if self.is_idle_for(OUTDATED_AFTER, now) {
            self.forget_measurements();
        }
        // A pause is no part of the receiver's throughput.
        if self.load == 0 && now >= self.last_event_at + self.usual_time.unwrap_or_default() {
            self.begin_round(now);
        }
        if self.load >= self.limit(nodes) && self.is_probe_due(due_ms, now) {
            self.silent_probes += 1;
        }

        self.in_flight += 1;
        self.load += 1;
        self.newest_due_ms = self.newest_due_ms.max(due_ms);
        self.last_event_at = now;
        self.round.note_load(self.load);

        let place = Place {
            admitted_at: now,
            load: self.load,
            round_number: self.round_number,
        };
        match self.load_by_slice.back_mut() {
            Some((slice, load)) if *slice == place.slice() => *load += 1,
            _ => self.load_by_slice.push_back((place.slice(), 1)),
        }
        place
    }

    /// Only a receiver that has shown no queue keeps its limit for the next burst. This node may have had any other
    /// to itself at the end, and must now share it again.
    fn forget_measurements(&mut self) {
        let learned = if self.has_queued { None } else { self.learned };
        *self = Self {
            learned,
            ..Self::default()
        };
    }

    fn begin_round(&mut self, now: Duration) {
        self.round = Round::begin(now);
        self.round_number += 1;
    }

    /// Ends a request that says nothing about the handler's time.
    pub(super) fn note_unmeasured(&mut self, place: Place, now: Duration) {
        self.release(place, now);
        self.round.note_ended_unmeasured(1);
    }

    fn release(&mut self, place: Place, now: Duration) {
        self.in_flight -= 1;
        self.last_event_at = now;

        // A request that was found to hang has no slice any more.
        let slice = place.slice();
        if let Some(index) = self.load_by_slice.iter().rposition(|(other, _)| *other == slice) {
            self.load -= 1;
            self.load_by_slice[index].1 -= 1;
            if self.load_by_slice[index].1 == 0 {
                self.load_by_slice.remove(index);
            }
        }
    }

    pub(super) fn note_timeout(&mut self, place: Place, nodes: u64, now: Duration) {
        self.release(place, now);

        // A request that was overtaken has timed out for a reason of its own, and not in a queue.
        if self.answered_admission <= place.admitted_at {
            self.learned = Some(self.limit(nodes).min(place.load / 2).max(1));
            self.note_queue();
            self.before_cut = None;
            self.begin_round(now);
        }
    }

    pub(super) fn note_response(&mut self, place: Place, nodes: u64, timeout: Duration, now: Duration) {
        self.release(place, now);
        let took = now.saturating_sub(place.admitted_at);
        let usual_time = self.usual_time.unwrap_or(took);

        // A request that was overtaken only narrowly may just have an uneven handler.
        let first_counted = slice_of(place.admitted_at.saturating_sub(SLICE + 2 * usual_time));
        while let Some((_, hung)) = self.load_by_slice.pop_front_if(|(slice, _)| *slice < first_counted) {
            self.load -= hung;
            self.round.note_ended_unmeasured(hung);
        }

        // A rare response that is far quicker than the others, such as that to a duplicate, is no standard for them.
        if 4 * took >= usual_time {
            self.unqueued_time = Some(self.unqueued_time.unwrap_or(took).min(took));
        }
        self.usual_time = Some((usual_time * 7 + took) / 8);
        self.answered_admission = self.answered_admission.max(place.admitted_at);
        self.silent_probes = 0;

        let is_of_this_round = place.round_number == self.round_number;
        self.round
            .note_response(is_of_this_round.then_some(place.load), self.limit(nodes), took);
        let samples_min = if self.has_queued { SAMPLES_MIN } else { 1 };
        if let Some(round) = self.round.summary(self.limit(nodes), samples_min, now) {
            self.adjust(round, nodes, timeout);
            self.begin_round(now);
        }
    }

    fn adjust(&mut self, round: RoundSummary, nodes: u64, timeout: Duration) {
        // A few requests that have not filled the limit say nothing about it.
        let limit = self.limit(nodes);
        if round.load < limit.min(2 * FIRST_WAVE) {
            return;
        }

        if let Some(before_cut) = self.before_cut
            && was_cut_in_vain(before_cut, round, nodes)
        {
            self.unqueued_time = Some(round.quickest);
            self.before_cut = None;
            self.cautious_rounds = 0;
            self.learned = Some(before_cut.load);
            return;
        }

        let load = round.load as f64;
        let queued = self.estimate_queued(round);
        let mut next = (load - queued) * 1.25 + 1.0;

        if queued > load / 8.0 {
            self.note_queue();
            if self.before_cut.is_none_or(|before| !is_equally_quick(before, round)) {
                self.before_cut = Some(round);
            }
        } else {
            self.cautious_rounds = self.cautious_rounds.saturating_sub(1);
            self.before_cut = None;
            next = next.max(limit as f64);

            // Even if the throughput rises no further, these requests finish before anybody gives up on them.
            if self.cautious_rounds == 0 {
                next = next.max(round.finished_within(GATEWAY_SAFE_TIME).clamp(1.5 * load, 2.0 * load));
            }
            if !self.has_queued {
                next = next.max(round.finished_within(timeout * 4 / 5));
            }
        }

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is positive and small"
        )]
        let next = next.round() as u64;
        self.learned = Some(next.clamp(round.load / 2, limit.max(GROWTH_MAX * round.load)));
    }

    fn note_queue(&mut self) {
        self.cautious_rounds = CAUTIOUS_ROUNDS;
        self.has_queued = true;
    }

    /// Estimates how many requests of the round's load were waiting in the receiver's queue, beyond a harmless few.
    fn estimate_queued(&self, round: RoundSummary) -> f64 {
        let acceptable_time = self.unqueued_time.unwrap_or_default() + HARMLESS_WAIT;
        // With an uneven handler, the quickest of a few samples is slower than the quickest ever, even without a queue.
        let spread = self.usual_time.unwrap_or_default().saturating_sub(round.quickest);
        let chance = spread.div_f64(round.samples as f64);

        let queued = round.finished_within(round.quickest.saturating_sub(acceptable_time + chance));
        let surely_handled = round.finished_within(acceptable_time);
        queued.min(round.load as f64 - surely_handled).max(0.0)
    }
}

/// Whether a much lower load has left the responses as slow as before, which a queue cannot explain. Other nodes may
/// keep a queue full for a while, so one of several nodes needs a deeper cut to be sure.
fn was_cut_in_vain(before_cut: RoundSummary, round: RoundSummary, nodes: u64) -> bool {
    let deep_cut = if nodes == 1 {
        before_cut.load * 2 / 3
    } else {
        before_cut.load / 4
    };
    round.load <= deep_cut && is_equally_quick(before_cut, round)
}

fn is_equally_quick(earlier: RoundSummary, later: RoundSummary) -> bool {
    earlier.quickest.abs_diff(later.quickest) <= earlier.quickest / 8
}
