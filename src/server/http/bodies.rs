//! The memory that the bodies of all requests may use together. `server.rs` gives each request a handle. `body.rs` reserves
//! memory as the bytes arrive. The memory is released when the request gets its response.
//!
//! Each namespace has a share (`shares.rs`). When that is used up, the upload that has stalled longest is aborted: one of the same
//! namespace, or of one that uses more. If there is none, the request that asks for more memory is refused.
//! `bodies/responses.rs` has the memory of responses.

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use responses::ResponseMemory;
use tokio::sync::Notify;

use crate::http::shares::Tenant;
use xcron_core::share::FairShare;
use xcron_runtime::clock::Clock;
use xcron_types::limits::{REQUEST_BODIES_BYTES_MAX, REQUEST_BODIES_SHARE_PERCENT};

mod responses;

/// An upload has stalled when no byte of it has arrived for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// A cheap handle to the shared limit.
#[derive(Clone)]
pub struct Bodies {
    shared: Arc<Shared>,
    /// Whose share this handle uses.
    pub(crate) tenant: Tenant,
}

struct Shared {
    inner: Mutex<Inner>,
    limit: (usize, usize),
    clock: Arc<dyn Clock>,
    responses: ResponseMemory,
}

struct Inner {
    shares: FairShare<Tenant>,
    last: u64,
    /// Uploads that wait for their next bytes, ordered by the arrival of their last bytes.
    uploads: BTreeMap<u64, Waiting>,
}

/// An upload that waits for its next bytes.
struct Waiting {
    tenant: Tenant,
    bytes: usize,
    since: Duration,
    aborted: Arc<Notify>,
}

/// The limit would be exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl Inner {
    /// Removes the upload that must make room for a request of `tenant`.
    fn take_stalled(&mut self, tenant: Tenant, now: Duration) -> Option<Waiting> {
        let own = self.shares.held_by(&tenant);
        let mut stalled =
            (self.uploads.iter()).take_while(|(_, upload)| now.saturating_sub(upload.since) >= STALLED_AFTER);
        let (&number, _) =
            stalled.find(|(_, upload)| upload.tenant == tenant || self.shares.held_by(&upload.tenant) > own)?;
        self.uploads.remove(&number)
    }
}

impl Bodies {
    /// With the limit [`REQUEST_BODIES_BYTES_MAX`].
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self::with_limit(clock, REQUEST_BODIES_BYTES_MAX)
    }

    pub(crate) fn with_limit(clock: Arc<dyn Clock>, bytes_max: usize) -> Self {
        let inner = Inner {
            shares: FairShare::default(),
            last: 0,
            uploads: BTreeMap::new(),
        };
        let shared = Shared {
            inner: Mutex::new(inner),
            limit: (bytes_max, REQUEST_BODIES_SHARE_PERCENT),
            clock,
            responses: ResponseMemory::default(),
        };
        Self {
            shared: Arc::new(shared),
            tenant: Tenant::default(),
        }
    }

    pub(crate) fn response_memory(&self) -> ResponseMemory {
        self.shared.responses.clone()
    }

    /// The reservation of a request that has not sent any of its body.
    pub(crate) fn begin(&self) -> Reservation {
        Reservation {
            shared: self.shared.clone(),
            tenant: self.tenant,
            bytes: 0,
            waiting: None,
            aborted: None,
            is_aborted: false,
        }
    }
}

impl fmt::Debug for Bodies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bodies")
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

/// The memory reserved for one request's body. Dropping it releases the memory.
pub(crate) struct Reservation {
    shared: Arc<Shared>,
    tenant: Tenant,
    bytes: usize,
    /// Key in `Inner::uploads` while the upload waits for bytes.
    waiting: Option<u64>,
    /// Signals that the upload was aborted. Created at the first wait.
    aborted: Option<Arc<Notify>>,
    is_aborted: bool,
}

impl Reservation {
    /// Reserves `bytes` more.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Full> {
        let now = self.shared.clock.monotonic();
        let shared = self.shared.clone();
        let mut inner = shared.inner.lock();
        self.stop_waiting(&mut inner);
        if self.is_aborted {
            return Err(Full);
        }
        while !inner.shares.fits(&self.tenant, self.bytes, bytes, shared.limit) {
            let stalled = inner.take_stalled(self.tenant, now).ok_or(Full)?;
            // The task of the stalled request drops the bytes when it is notified.
            inner.shares.remove(&stalled.tenant, stalled.bytes);
            stalled.aborted.notify_one();
        }
        inner.shares.add(self.tenant, bytes);
        self.bytes += bytes;
        Ok(())
    }

    /// Takes some bytes out as a reservation of their own.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        let shared = self.shared.clone();
        self.stop_waiting(&mut shared.inner.lock());
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self {
            shared,
            tenant: self.tenant,
            bytes,
            waiting: None,
            aborted: None,
            is_aborted: false,
        }
    }

    /// The upload waits for more bytes. It can be aborted until they arrive.
    pub(crate) fn wait(&mut self) {
        let since = self.shared.clock.monotonic();
        let aborted = self.aborted.get_or_insert_default().clone();
        let shared = self.shared.clone();
        let mut inner = shared.inner.lock();
        self.stop_waiting(&mut inner);
        if self.is_aborted {
            return;
        }
        inner.last += 1;
        self.waiting = Some(inner.last);
        let (number, tenant, bytes) = (inner.last, self.tenant, self.bytes);
        inner.uploads.insert(
            number,
            Waiting {
                tenant,
                bytes,
                since,
                aborted,
            },
        );
    }

    /// Completes when the upload is aborted.
    pub(crate) fn aborted(&self) -> impl Future<Output = ()> + use<> {
        let aborted = self.aborted.clone();
        async move {
            match aborted {
                Some(aborted) => aborted.notified().await,
                None => pending().await,
            }
        }
    }

    /// The whole body has arrived. It can no longer be aborted.
    pub(crate) fn set_complete(&mut self) {
        if self.waiting.is_some() {
            let shared = self.shared.clone();
            self.stop_waiting(&mut shared.inner.lock());
        }
    }

    fn stop_waiting(&mut self, inner: &mut Inner) {
        if self
            .waiting
            .take()
            .is_some_and(|number| inner.uploads.remove(&number).is_none())
        {
            // Its bytes are no longer counted: `grow` has subtracted them.
            self.is_aborted = true;
            self.bytes = 0;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let shared = self.shared.clone();
        let mut inner = shared.inner.lock();
        self.stop_waiting(&mut inner);
        inner.shares.remove(&self.tenant, self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// A clock that the test sets.
    #[derive(Debug, Default)]
    struct SetClock(Mutex<Duration>);

    impl Clock for SetClock {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    fn bodies(bytes_max: usize) -> (Bodies, Arc<SetClock>) {
        let clock = Arc::new(SetClock::default());
        (Bodies::with_limit(clock.clone(), bytes_max), clock)
    }

    fn used_bytes(bodies: &Bodies) -> usize {
        bodies.shared.inner.lock().shares.held_by(&bodies.tenant)
    }

    #[test]
    fn a_full_limit_refuses_until_a_body_is_dropped() {
        let (bodies, _) = bodies(100);
        let mut first = bodies.begin();
        assert_eq!(first.grow(60), Ok(()));
        assert_eq!(first.grow(41), Err(Full));
        assert_eq!(first.grow(40), Ok(()));
        let mut second = bodies.begin();
        assert_eq!(second.grow(1), Err(Full));
        drop(first);
        assert_eq!(second.grow(100), Ok(()));
        let part = second.split(40);
        assert_eq!(used_bytes(&bodies), 100);
        drop(part);
        assert_eq!(used_bytes(&bodies), 60);
        drop(second);
        assert_eq!(used_bytes(&bodies), 0);
    }

    fn begin_for(bodies: &Bodies, namespace: &str) -> Reservation {
        let tenant = Tenant::named(namespace);
        Bodies {
            tenant,
            ..bodies.clone()
        }
        .begin()
    }

    #[test]
    fn a_namespace_leaves_memory_for_others() {
        let (bodies, _) = bodies(REQUEST_BODIES_BYTES_MAX);
        let share = REQUEST_BODIES_BYTES_MAX * REQUEST_BODIES_SHARE_PERCENT / 100;
        let [mut first, mut second, mut other] = ["a", "a", "b"].map(|name| begin_for(&bodies, name));
        assert_eq!([first.grow(1), second.grow(share - 1)], [Ok(()); 2]);
        assert_eq!([second.grow(1), second.grow(10 * share)], [Err(Full); 2]);
        assert_eq!(other.grow(REQUEST_BODIES_BYTES_MAX - share), Ok(()));
    }

    #[test]
    fn a_namespace_aborts_no_upload_of_one_that_uses_less() {
        let (bodies, clock) = bodies(100);
        let [mut small, mut large] = ["a", "b"].map(|name| begin_for(&bodies, name));
        assert_eq!([small.grow(10), large.grow(90)], [Ok(()); 2]);
        small.wait();
        *clock.0.lock() = STALLED_AFTER;
        assert_eq!(large.grow(1), Err(Full));
        large.wait();
        *clock.0.lock() = 2 * STALLED_AFTER;
        assert_eq!(small.grow(1), Ok(()));
        assert!(large.aborted().now_or_never().is_some());
    }

    #[test]
    fn only_a_stalled_upload_is_aborted_to_free_memory() {
        // The share is 100 bytes.
        let (bodies, clock) = bodies(134);
        let [mut stalled, mut slow, mut whole] = [bodies.begin(), bodies.begin(), bodies.begin()];
        for reservation in [&mut stalled, &mut slow, &mut whole] {
            assert_eq!(reservation.grow(30), Ok(()));
            reservation.wait();
        }
        whole.set_complete();
        let aborted = stalled.aborted();
        *clock.0.lock() = STALLED_AFTER;
        assert_eq!(slow.grow(5), Ok(()));
        slow.wait();
        let mut next = bodies.begin();
        assert_eq!(next.grow(20), Ok(()));
        assert!(aborted.now_or_never().is_some());
        assert!(slow.aborted().now_or_never().is_none());
        assert_eq!(stalled.grow(1), Err(Full), "an aborted upload stays aborted");
        assert_eq!(next.grow(50), Err(Full), "the others have not stalled, or are complete");
        drop((stalled, slow, whole, next));
        assert_eq!(used_bytes(&bodies), 0);
        assert!(bodies.shared.inner.lock().uploads.is_empty());
    }
}
