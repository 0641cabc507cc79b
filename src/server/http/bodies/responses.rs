//! Limits the total memory of responses, with a share for each namespace (`shares.rs`).
//!
//! A response counts until its last byte is written to the connection. A list request reserves its worst-case memory
//! before it starts, so such requests may have to queue. Lists have a separate share, so that they do not block a
//! namespace's other requests.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::http::error::ApiError;
use crate::http::shares::Tenant;
use xcron_core::share::FairShare;
use xcron_runtime::fair_queue::InUse;
use xcron_types::limits::{
    ANSWER_UNCOUNTED_BYTES_MAX, ANSWERS_BYTES_MAX, ANSWERS_SHARE_PERCENT, LIST_COLLECTING_BYTES,
};
use xcron_types::problem::Code;

/// How long a list request waits for memory before it checks whether to give up. If unread responses hold the memory,
/// it gives up at the first check.
const WAIT_STEP: Duration = Duration::from_millis(900);
const LIMIT: (usize, usize) = (ANSWERS_BYTES_MAX, ANSWERS_SHARE_PERCENT);
const RETRY_AFTER_MS: u64 = 1_000;

/// Enforces the node's memory limit for responses. Clones share the accounting.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseMemory(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    shares: Mutex<FairShare<Account>>,
    /// One first-in, first-out queue per tenant, for list requests that wait for memory.
    list_queues: InUse<Tenant, ListQueue>,
    released: Notify,
}

#[derive(Debug, Default)]
struct ListQueue {
    /// Held by the request at the head of the queue.
    head: tokio::sync::Mutex<()>,
    /// Each running list handler holds a clone, so the reference count shows whether any is running.
    running_handlers: Arc<()>,
}

impl ListQueue {
    fn has_running_handlers(&self) -> bool {
        // The queue holds one reference, and each running list handler holds another.
        Arc::strong_count(&self.running_handlers) > 1
    }
}

/// The memory reservation of one response. Released on drop.
#[derive(Debug)]
struct Reservation {
    shared: Arc<Shared>,
    account: Account,
    bytes: usize,
}

/// A response body that keeps its memory reservation until the connection has dropped the last of its bytes.
struct ReservedBody {
    bytes: Bytes,
    _held: Reservation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    Lists(Tenant),
    Others(Tenant),
}

impl ResponseMemory {
    /// Reserves memory for a list request, and then runs its handler. `wait_max` is the longest wait for the memory.
    pub(crate) async fn reserve_then_run(
        &self,
        tenant: Tenant,
        wait_max: Option<Duration>,
        handler: impl Future<Output = Response>,
    ) -> Result<Response, ApiError> {
        let queue = self.0.list_queues.get(tenant, ListQueue::default);
        let _reserved = self
            .wait_for_list_memory(&queue, Account::Lists(tenant), wait_max)
            .await?;
        let _running = queue.running_handlers.clone();
        Ok(self.charge(Account::Lists(tenant), handler.await).await)
    }

    /// Runs a write's handler, unless the tenant already exceeds its share of response memory. A completed write cannot
    /// be rejected, so its response is charged to that share whatever its size.
    pub(crate) async fn run_unless_full(
        &self,
        tenant: Tenant,
        handler: impl Future<Output = Response>,
    ) -> Result<Response, ApiError> {
        if !self.fits(Account::Others(tenant), 0) {
            return Err(share_full_error());
        }
        Ok(self.charge(Account::Others(tenant), handler.await).await)
    }

    /// Reserves memory for the response to a read. If it does not fit, drops the response and returns an error.
    pub(crate) async fn keep_if_fits(&self, tenant: Tenant, response: Response) -> Result<Response, ApiError> {
        let Some(bytes) = counted_bytes(&response) else {
            return Ok(response);
        };
        let held = self
            .reserve(Account::Others(tenant), bytes)
            .ok_or_else(share_full_error)?;
        Ok(attach_reservation(response, held).await)
    }

    /// Charges a response to `account`, even if that exceeds the limit.
    async fn charge(&self, account: Account, response: Response) -> Response {
        let Some(bytes) = counted_bytes(&response) else {
            return response;
        };
        let held = self.hold(&mut self.0.shares.lock(), account, bytes);
        attach_reservation(response, held).await
    }

    /// Waits in the tenant's `queue` until the memory to build one page of a list is free, and reserves it. The memory
    /// is charged to `account`, the tenant's share for lists.
    ///
    /// Fails if that takes longer than `wait_max`. Also fails if unread responses hold the memory, because their
    /// clients may never read them.
    async fn wait_for_list_memory(
        &self,
        queue: &ListQueue,
        account: Account,
        wait_max: Option<Duration>,
    ) -> Result<Reservation, ApiError> {
        let mut reserving = pin!(self.reserve_in_queue_order(queue, account));

        let mut waited = Duration::ZERO;
        loop {
            if let Ok(reservation) = timeout(WAIT_STEP, &mut reserving).await {
                return Ok(reservation);
            }
            waited += WAIT_STEP;

            let next_wait_is_too_long = wait_max.is_some_and(|wait_max| waited + WAIT_STEP > wait_max);
            if self.is_wait_hopeless(queue, account) || next_wait_is_too_long {
                return Err(share_full_error());
            }
        }
    }

    /// Whether a list request in `queue` should give up, because unread responses hold the memory that it needs.
    /// Clients may never read those.
    fn is_wait_hopeless(&self, queue: &ListQueue, account: Account) -> bool {
        // A running handler will release its memory soon.
        if queue.has_running_handlers() {
            return false;
        }
        // If there is room, the request is only waiting for its turn in the queue.
        let has_room = self.fits(account, LIST_COLLECTING_BYTES);
        !has_room
    }

    /// Reserves the memory for one page of a list, after the earlier requests in `queue`. Waits without a time limit.
    async fn reserve_in_queue_order(&self, queue: &ListQueue, account: Account) -> Reservation {
        let _head_of_queue = queue.head.lock().await;
        loop {
            // Subscribe before trying, so that a release in between is not missed.
            let released = self.0.released.notified();
            match self.reserve(account, LIST_COLLECTING_BYTES) {
                Some(reservation) => return reservation,
                None => released.await,
            }
        }
    }

    fn fits(&self, account: Account, bytes: usize) -> bool {
        self.0.shares.lock().fits(&account, 0, bytes, LIMIT)
    }

    fn reserve(&self, account: Account, bytes: usize) -> Option<Reservation> {
        let mut shares = self.0.shares.lock();
        if !shares.fits(&account, 0, bytes, LIMIT) {
            return None;
        }
        Some(self.hold(&mut shares, account, bytes))
    }

    fn hold(&self, shares: &mut FairShare<Account>, account: Account, bytes: usize) -> Reservation {
        shares.add(account, bytes);
        Reservation {
            shared: self.0.clone(),
            account,
            bytes,
        }
    }
}

/// Returns the bytes to charge for a response. Returns `None` for a small response, and for a stream, which is produced
/// only as fast as it is read.
fn counted_bytes(response: &Response) -> Option<usize> {
    let bytes = usize::try_from(response.body().size_hint().exact()?).ok()?;
    (bytes > ANSWER_UNCOUNTED_BYTES_MAX).then_some(bytes)
}

/// Attaches the reservation `held` to the response's body, so that it is released when the bytes are dropped.
async fn attach_reservation(response: Response, held: Reservation) -> Response {
    let (parts, body) = response.into_parts();
    let whole = body.collect().await.expect("a body of a known size is in memory");
    let counted = ReservedBody {
        bytes: whole.to_bytes(),
        _held: held,
    };
    Response::from_parts(parts, Body::from(Bytes::from_owner(counted)))
}

fn share_full_error() -> ApiError {
    let message = format!(
        "unread responses fill this namespace's share of answers_bytes; nothing was done: read them, or retry in {RETRY_AFTER_MS} ms"
    );
    ApiError::new(Code::TooManyRequests, message).retry_after(RETRY_AFTER_MS)
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shared.shares.lock().remove(&self.account, self.bytes);
        self.shared.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;
    use xcron_types::limits::LIST_PAGE_BYTES_MAX;

    const SHARE: usize = ANSWERS_BYTES_MAX * ANSWERS_SHARE_PERCENT / 100;
    const TURNS: usize = SHARE / LIST_COLLECTING_BYTES;
    const A: Tenant = Tenant::Namespace(1);
    const B: Tenant = Tenant::Namespace(2);

    fn response(bytes: usize) -> Response {
        Response::new(vec![0; bytes].into())
    }

    async fn page(responses: &ResponseMemory, tenant: Tenant) -> Result<Response, ApiError> {
        responses
            .reserve_then_run(tenant, None, ready(response(LIST_PAGE_BYTES_MAX)))
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn unread_pages_stop_only_the_lists_of_their_namespace() {
        let responses = ResponseMemory::default();
        let fit = (SHARE - LIST_COLLECTING_BYTES) / LIST_PAGE_BYTES_MAX + 1;
        let asked = timeout(
            Duration::from_secs(1),
            join_all((0..10 * fit).map(|_| page(&responses, A))),
        )
        .await;
        let (mut unread, refused): (Vec<_>, Vec<_>) = asked.expect("in time").into_iter().partition(Result::is_ok);
        assert_eq!(unread.len(), fit);
        let refusal = refused[0].as_ref().expect_err("refused");
        assert!(refusal.code == Code::TooManyRequests && refusal.message.contains("answers_bytes"));
        assert!(page(&responses, B).await.is_ok());
        assert!(responses.keep_if_fits(A, response(LIST_PAGE_BYTES_MAX)).await.is_ok());
        assert!(responses.run_unless_full(A, ready(response(0))).await.is_ok());
        // Simulate a connection that has written all of the body except one byte.
        let body = unread.pop().expect("there").expect("a page").into_body();
        let last = body.collect().await.expect("bytes").to_bytes().slice(..1);
        assert!(page(&responses, A).await.is_err());
        drop(last);
        assert!(page(&responses, A).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lists_of_a_namespace_take_turns() {
        let (responses, running) = (ResponseMemory::default(), Arc::new(()));
        let handler = async || {
            let _running = running.clone();
            assert!(Arc::strong_count(&running) - 1 <= TURNS);
            tokio::time::sleep(2 * WAIT_STEP).await;
            response(0)
        };
        let lists = join_all((0..10 * TURNS).map(|_| responses.reserve_then_run(A, None, handler()))).await;
        assert!(lists.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_waits_for_its_turn_no_longer_than_its_limit() {
        let responses = ResponseMemory::default();
        let mut hanging = Box::pin(join_all(
            (0..TURNS).map(|_| responses.reserve_then_run(A, None, pending())),
        ));
        assert!((&mut hanging).now_or_never().is_none());
        let list = responses.reserve_then_run(A, Some(3 * WAIT_STEP), ready(response(0)));
        assert!(timeout(4 * WAIT_STEP, list).await.expect("in time").is_err());
        drop(hanging);
        assert!(page(&responses, A).now_or_never().is_some_and(|page| page.is_ok()));
    }

    #[tokio::test]
    async fn other_answers_fill_a_share_too() {
        let responses = ResponseMemory::default();
        let mut unread = Vec::new();
        for _ in 0..2 {
            unread.push(
                responses
                    .keep_if_fits(A, response(SHARE / 2))
                    .await
                    .expect("there is room"),
            );
        }
        assert!(
            responses
                .keep_if_fits(A, response(ANSWER_UNCOUNTED_BYTES_MAX))
                .await
                .is_ok()
        );
        assert!(
            responses
                .keep_if_fits(A, response(ANSWER_UNCOUNTED_BYTES_MAX + 1))
                .await
                .is_err()
        );
        let written = responses
            .run_unless_full(A, ready(response(ANSWER_UNCOUNTED_BYTES_MAX + 1)))
            .await;
        unread.push(written.expect("the share is not exceeded yet"));
        let refused = responses.run_unless_full(A, async { panic!("it is not done") }).await;
        assert!(refused.is_err());
        assert!(responses.run_unless_full(B, ready(response(0))).await.is_ok());
    }
}
