//! Limits the number of open connections, and chooses the connection to close when a new one comes.
//!
//! At the limit an idle connection is closed for each new one: first the oldest connection without any request, then the
//! longest idle one, then the one whose client has stopped in the middle of a body first. So clients that open many
//! connections and send nothing, or half a request, cannot lock others out. While few connections are without a request, the
//! longest idle one goes before them: otherwise each new connection would close the one before it, which has had no time for its
//! request. `shares.rs` sees to it that not every connection has a request; if all have one, new ones wait to be accepted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_types::limits::CONNECTIONS_LEAVING_MAX;

/// Added to the key of an idle connection that has had a request, so that it sorts after those without one.
const HAD_REQUEST: u64 = 1 << 63;
/// Added to the key of a connection that waits for the rest of a body, so that it sorts last.
const HAS_HALF_BODY: u64 = HAD_REQUEST | 1 << 62;

/// One in so many connections may be new without being the first to be closed.
const CONNECTIONS_PER_FRESH: usize = 4;

/// The connections of one server.
#[derive(Debug)]
pub(super) struct Slots {
    inner: Arc<Mutex<Inner>>,
    freed: Arc<Notify>,
    limit: usize,
}

#[derive(Debug, Default)]
struct Inner {
    last: u64,
    open: usize,
    /// Connections that may be closed for new ones, in this order: see [`HAD_REQUEST`] and [`HAS_HALF_BODY`].
    idle: BTreeMap<u64, Arc<CloseSignal>>,
    /// How many of these have had no request.
    fresh: usize,
    /// Up to so many of them are not the first to be closed.
    fresh_spared: usize,
    /// Connections that were asked to close, and are still open.
    closing: usize,
}

impl Inner {
    fn remove(&mut self, number: u64) -> Option<Arc<CloseSignal>> {
        let removed = self.idle.remove(&number)?;
        self.fresh -= usize::from(number < HAD_REQUEST);
        Some(removed)
    }

    /// Asks the connection that is next to close. `false` if none is idle.
    fn close_next(&mut self) -> bool {
        let kept_alive = self.idle.range(HAD_REQUEST..).next();
        let kept_alive = kept_alive.filter(|_| self.fresh <= self.fresh_spared);
        let next = kept_alive.or_else(|| self.idle.first_key_value());
        let Some(next) = next.map(|(number, _)| *number).and_then(|number| self.remove(number)) else {
            return false;
        };
        self.closing += 1;
        next.is_closing.store(true, Ordering::SeqCst);
        next.leave.notify_one();
        true
    }
}

/// The signal for a connection to close.
#[derive(Debug, Default)]
struct CloseSignal {
    leave: Notify,
    is_closing: AtomicBool,
}

impl Slots {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            inner: Arc::new(Mutex::new(Inner {
                fresh_spared: limit / CONNECTIONS_PER_FRESH,
                ..Inner::default()
            })),
            freed: Arc::new(Notify::new()),
            limit: limit.max(1),
        }
    }

    /// Completes when one more connection can be accepted. Only one caller may wait.
    pub(super) async fn room(&self) {
        while !self.has_room() {
            self.freed.notified().await;
        }
    }

    fn has_room(&self) -> bool {
        let inner = self.inner.lock();
        inner.open < self.limit || (inner.closing < CONNECTIONS_LEAVING_MAX && !inner.idle.is_empty())
    }

    /// Counts a new connection. It is idle until its first request. At the limit, it asks an idle one to close.
    pub(super) fn enter(&self) -> Slot {
        let mut inner = self.inner.lock();
        if inner.open >= self.limit {
            inner.close_next();
        }
        inner.open += 1;
        drop(inner);
        let slot = Slot {
            inner: self.inner.clone(),
            freed: self.freed.clone(),
            number: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            is_busy: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            close: Arc::default(),
        };
        slot.set_idle();
        slot
    }
}

/// One counted connection. Dropping it makes room for another.
#[derive(Debug)]
pub(super) struct Slot {
    inner: Arc<Mutex<Inner>>,
    freed: Arc<Notify>,
    /// Its key in `Inner::idle`; 0 if it is not there.
    number: AtomicU64,
    /// It has a request.
    is_busy: AtomicBool,
    /// Its client has stopped in the middle of a body.
    is_stalled: AtomicBool,
    /// Requests that have begun on it.
    requests: AtomicU64,
    close: Arc<CloseSignal>,
}

impl Slot {
    /// A request has begun.
    pub(super) fn set_busy(&self) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        self.is_busy.store(true, Ordering::SeqCst);
        self.go_on();
    }

    /// More of a body has come.
    pub(super) fn go_on(&self) {
        self.is_stalled.store(false, Ordering::SeqCst);
        self.inner.lock().remove(self.number.swap(0, Ordering::SeqCst));
    }

    /// The rest of a body does not come.
    pub(super) fn stall(&self) {
        self.is_stalled.store(true, Ordering::SeqCst);
        self.may_leave(HAS_HALF_BODY);
    }

    /// Number of requests that have begun on the connection.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }

    /// The request is answered.
    pub(super) fn set_idle(&self) {
        self.is_busy.store(false, Ordering::SeqCst);
        self.is_stalled.store(false, Ordering::SeqCst);
        self.may_leave(if self.requests() > 0 { HAD_REQUEST } else { 0 });
    }

    fn may_leave(&self, class: u64) {
        let mut inner = self.inner.lock();
        inner.remove(self.number.swap(0, Ordering::SeqCst));
        if self.is_closing() {
            return;
        }
        inner.last += 1;
        let number = inner.last | class;
        self.number.store(number, Ordering::SeqCst);
        inner.idle.insert(number, self.close.clone());
        inner.fresh += usize::from(number < HAD_REQUEST);
        drop(inner);
        self.freed.notify_one();
    }

    pub(super) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::SeqCst)
    }

    /// Whether its client has stopped in the middle of a body.
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::SeqCst)
    }

    /// A request has come just as it was asked to close for a new one. Its response may never end, so another one closes in its place.
    pub(super) fn pass_on(&self) {
        let mut inner = self.inner.lock();
        if self.is_closing() && inner.close_next() {
            inner.closing -= 1;
            self.close.is_closing.store(false, Ordering::SeqCst);
        }
    }

    /// Whether it was asked to close for a new one.
    pub(super) fn is_closing(&self) -> bool {
        self.close.is_closing.load(Ordering::SeqCst)
    }

    /// Completes when the connection is asked to close.
    pub(super) async fn asked_to_close(&self) {
        self.close.leave.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        inner.open -= 1;
        inner.remove(self.number.load(Ordering::SeqCst));
        if self.close.is_closing.load(Ordering::SeqCst) {
            inner.closing -= 1;
        }
        drop(inner);
        self.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn is_told(slot: &Slot) -> bool {
        slot.asked_to_close().now_or_never().is_some()
    }

    #[test]
    fn the_longest_idle_connection_is_closed_for_a_new_one() {
        let slots = Slots::new(2);
        let [first, second] = [slots.enter(), slots.enter()];
        first.set_busy();
        first.set_idle();
        assert!(slots.room().now_or_never().is_some());
        let third = slots.enter();
        assert!(
            is_told(&second) && !is_told(&first) && !is_told(&third),
            "the first connection had a request after the second"
        );
        drop(second);
        first.set_busy();
        third.set_busy();
        assert!(slots.room().now_or_never().is_none(), "no connection is idle");
        third.set_idle();
        assert!(slots.room().now_or_never().is_some());
    }

    #[test]
    fn connections_without_requests_are_closed_first() {
        let slots = Slots::new(2);
        let client = slots.enter();
        client.set_busy();
        client.set_idle();
        let mut holding = slots.enter();
        for _ in 0..10 {
            let next = slots.enter();
            assert!(is_told(&holding) && !is_told(&client));
            holding = next;
        }
        drop(holding);
        let second = slots.enter();
        second.set_busy();
        let third = slots.enter();
        assert!(
            is_told(&client) && !is_told(&third),
            "then the longest idle one is closed"
        );
    }

    #[test]
    fn a_new_connection_has_time_for_its_request_while_others_come() {
        let slots = Slots::new(8);
        let kept_alive = [(); 8].map(|()| slots.enter());
        for slot in &kept_alive {
            slot.set_busy();
            slot.set_idle();
        }
        let fresh = [(); 3].map(|()| slots.enter());
        assert!(!fresh.iter().any(Slot::is_closing) && kept_alive[2].is_closing());
        let _fourth = slots.enter();
        assert!(fresh[0].is_closing() && !kept_alive[3].is_closing());
    }

    #[test]
    fn another_connection_closes_for_one_that_has_become_busy() {
        let slots = Slots::new(2);
        let [stream, idle, _new] = [(); 3].map(|()| slots.enter());
        stream.set_busy();
        assert!(stream.is_closing() && !idle.is_closing());
        stream.pass_on();
        assert!(!stream.is_closing() && is_told(&idle));
        drop(idle);
        let inner = slots.inner.lock();
        assert_eq!((inner.open, inner.closing), (2, 0));
    }

    #[test]
    fn a_connection_with_half_a_body_is_closed_if_no_other_is_idle() {
        let slots = Slots::new(2);
        let [half, idle] = [slots.enter(), slots.enter()];
        half.set_busy();
        half.stall();
        idle.set_busy();
        idle.set_idle();
        let _third = slots.enter();
        assert!(is_told(&idle) && !is_told(&half));
        idle.set_busy();
        half.go_on();
        let _fourth = slots.enter();
        assert!(!is_told(&half), "its body goes on");
        half.stall();
        let _fifth = slots.enter();
        assert!(half.is_stalled() && slots.inner.lock().closing >= 2);
    }

    #[test]
    fn only_a_few_connections_are_asked_to_close_at_a_time() {
        let slots = Slots::new(100);
        let mut held: Vec<Slot> = (0..100 + CONNECTIONS_LEAVING_MAX).map(|_| slots.enter()).collect();
        assert!(slots.room().now_or_never().is_none());
        assert_eq!(
            held.iter().filter(|slot| is_told(slot)).count(),
            CONNECTIONS_LEAVING_MAX
        );
        // A connection that gets a request at this moment answers it, and closes afterwards.
        held[0].set_busy();
        held[0].set_idle();
        assert!(slots.room().now_or_never().is_none());
        held.remove(0);
        assert!(
            slots.room().now_or_never().is_some(),
            "one has closed, so another can be asked to close"
        );
        drop(held);
        let inner = slots.inner.lock();
        assert_eq!((inner.open, inner.closing, inner.idle.len()), (0, 0, 0));
    }
}
