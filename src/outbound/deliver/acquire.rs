//! Obtains a connection for an attempt when none is ready: waits in the target's queue, connects, and retries if the
//! target was overloaded. No request is sent here, so these retries do not count as attempts.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep, timeout, timeout_at};
use xcron_core::reason::NoAnswer;
use xcron_core::target::Target;
use xcron_types::limits::TARGET_QUEUE_MS_MAX;

use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::connector::Connector;
use crate::deliver::endpoint::{Endpoint, Permit, RequestSlot, TrialConnection};
use crate::deliver::failure::{Failure, Fault};
use crate::deliver::limiter::{Outcome, RequestClass};
use crate::deliver::link::Link;
use crate::deliver::site::Site;

/// Delay before the first reuse of a connection to a target. A server that silently closes after each response has
/// usually done so by then.
const FIRST_REUSE_DELAY: Duration = Duration::from_millis(10);
/// A TCP handshake is restarted after twice its usual time plus this margin, because the kernel takes a second to
/// resend a lost SYN. The limit doubles with each restart.
const STALL_MARGIN: Duration = Duration::from_millis(50);
const STALLS_MAX: u32 = 4;

pub(super) struct Acquiring<'a> {
    pub(super) clients: &'a Clients,
    pub(super) endpoint: &'a Arc<Endpoint>,
    pub(super) site: &'a Site,
    pub(super) flow: Target,
    pub(super) request_class: RequestClass,
    pub(super) needs_new_connection: bool,
    /// The attempt's deadline. Extended by the time spent queueing, which should not count against the receiver.
    pub(super) deadline: &'a mut Instant,
}

/// The result of one try to open a connection, unless it has failed for good.
enum Handshake {
    Completed(Link),
    /// The handshake took too long, probably because the target is overloaded. Another try may succeed.
    Stalled,
}

/// What came of one turn in the target's queue. Without a connection, the attempt queues again.
#[expect(
    clippy::large_enum_variant,
    reason = "it is only returned, and a box would cost each request an allocation"
)]
enum SlotResult {
    Connected(Link, Permit),
    HandshakeStalled,
    /// The pooled connection was broken, or the turn only allowed a test of the target.
    NoConnection,
}

impl Acquiring<'_> {
    /// Obtains an open connection, and a permit under the target's concurrency limit. Returns `None` if the wait times
    /// out because the target is still busy with this node's other requests.
    ///
    /// The attempt waits in the target's queue for a slot, which is one chance to get a connection. If that does not
    /// work out, it queues again. `initial_slot` is a slot that the caller already holds.
    pub(super) async fn run(self, mut initial_slot: Option<RequestSlot>) -> Result<Option<(Link, Permit)>, Failure> {
        let mut stalled_handshakes = 0;
        let mut deadline_extended_at = self.clients.now();
        let mut queue_timeout = pin!(sleep(Duration::from_millis(TARGET_QUEUE_MS_MAX)));

        while let Some(slot) = self.next_slot(initial_slot.take(), queue_timeout.as_mut()).await {
            // Only `queue_timeout` limits the waiting. `deadline` is for the request itself, so postpone it by the time
            // spent on queueing and on unsuccessful slots.
            let now = self.clients.now();
            *self.deadline += now.saturating_sub(deadline_extended_at);
            deadline_extended_at = now;

            match self.use_slot(slot, stalled_handshakes).await? {
                SlotResult::Connected(link, permit) => return Ok(Some((link, permit))),
                SlotResult::HandshakeStalled => stalled_handshakes += 1,
                SlotResult::NoConnection => {}
            }
        }
        Ok(None)
    }

    /// Tries to get a connection in the way that a slot from the target's queue allows.
    ///
    /// `stall_count` is how many of this attempt's handshakes have stalled. Each one gives the next handshake more
    /// time.
    async fn use_slot(&self, slot: RequestSlot, stall_count: u32) -> Result<SlotResult, Failure> {
        match slot {
            // Reuse a pooled connection.
            RequestSlot::Send(mut link, permit) => {
                if link.connection.is_usable() {
                    return Ok(SlotResult::Connected(link, permit));
                }
                self.endpoint.note_broken(&link);
                Ok(SlotResult::NoConnection)
            }
            // Open a new connection.
            RequestSlot::Connect(mut permit) => {
                let handshake = self.connect_before_deadline(&permit, stall_count).await?;
                let Handshake::Completed(link) = handshake else {
                    // `Dropped` reports that the handshake got no reply, so the target's listen queue may be full.
                    permit.finish(Outcome::Dropped);
                    return Ok(SlotResult::HandshakeStalled);
                };
                permit.connected();
                Ok(SlotResult::Connected(link, permit))
            }
            // The concurrency limit is reached. Test whether the target could take more, and then queue again.
            RequestSlot::Trial(trial) => {
                self.try_connection(trial).await;
                Ok(SlotResult::NoConnection)
            }
        }
    }

    /// Returns `held_slot` if there is one, and otherwise waits for a slot in the target's queue. Returns `None` if
    /// `queue_timeout` expires first.
    async fn next_slot(&self, held_slot: Option<RequestSlot>, queue_timeout: Pin<&mut Sleep>) -> Option<RequestSlot> {
        let slot = if let Some(slot) = held_slot {
            slot
        } else {
            tokio::select! {
                biased;
                () = queue_timeout => return None,
                slot = self.endpoint.wait_for_slot(self.flow, self.request_class, self.needs_new_connection) => slot,
            }
        };

        // Some servers close the connection after each response without saying so. Until this target has proven
        // otherwise, wait briefly before reusing a connection, so that such a close arrives before the request is sent.
        if matches!(&slot, RequestSlot::Send(link, _) if link.is_first_reuse) {
            sleep(FIRST_REUSE_DELAY).await;
        }
        Some(slot)
    }

    /// Tests whether the target has a free worker, by checking whether it accepts one more connection. Reports the
    /// result to `trial`.
    ///
    /// The test runs in the background if the pool has room for its socket. Otherwise this attempt waits for the test
    /// before it connects, so that the test and the attempt together hold only one socket at a time.
    async fn try_connection(&self, trial: TrialConnection) {
        let connector = self.clients.connector().clone();
        let uri = self.site.uri.clone();
        let reservation = self.clients.pool().reserve_connection();

        let trying = Box::pin(async move {
            let time_limit = Duration::from_millis(TARGET_QUEUE_MS_MAX);
            let was_accepted = timeout(time_limit, target_accepts_connection(connector, uri)).await;
            trial.finish(was_accepted.unwrap_or(false));
        });

        if let Some(reservation) = reservation {
            tokio::spawn(async move {
                trying.await;
                drop(reservation);
            });
        } else {
            trying.await;
        }
    }

    /// Like [`Self::connect`], but fails when the attempt's deadline passes.
    async fn connect_before_deadline(&self, permit: &Permit, stall_count: u32) -> Result<Handshake, Failure> {
        let Ok(result) = timeout_at(*self.deadline, self.connect(permit, stall_count)).await else {
            return Err(Failure::new(NoAnswer::ConnectTimeout, "timed out connecting"));
        };
        result
    }

    /// Opens a new connection. Returns `Stalled` if the target seems too busy to accept it, so that the caller can try
    /// again. `stall_count` is how often that has already happened to this attempt.
    ///
    /// `permit` is only consulted for the target's usual handshake time and its current load.
    async fn connect(&self, permit: &Permit, stall_count: u32) -> Result<Handshake, Failure> {
        let (tcp_done_sender, tcp_done) = oneshot::channel();
        let on_tcp_connected = || {
            // Ignore errors: the stall detector may not be listening.
            let _ = tcp_done_sender.send(());
        };

        let opened = tokio::select! {
            biased;
            opened = self.clients.open(self.site, self.endpoint, on_tcp_connected) => opened,
            () = detect_tcp_stall(permit, stall_count, tcp_done) => return Ok(Handshake::Stalled),
        };

        match opened {
            Ok(connection) => Ok(Handshake::Completed(self.link_for(connection))),
            Err(failure) if is_timeout_from_our_own_load(&failure, permit) => Ok(Handshake::Stalled),
            Err(failure) => Err(failure),
        }
    }

    /// Wraps a new connection, and reserves a place in the pool for it. It gets none, and so serves only one request,
    /// if the pool is full or the attempt needs a connection of its own.
    fn link_for(&self, connection: Connection) -> Link {
        let reservation = if self.needs_new_connection {
            None
        } else {
            self.clients.pool().reserve_connection()
        };
        Link::new(connection, reservation)
    }
}

/// Whether one of the target's workers accepts a new connection. No request is sent.
///
/// The kernel completes a TCP handshake even if all workers are busy. So this closes the sending side, and waits for a
/// worker to read the end of the stream and react.
async fn target_accepts_connection(connector: Connector, uri: Uri) -> bool {
    let on_tcp_connected = || ();
    let Ok(connection) = Connection::open(connector, uri, on_tcp_connected).await else {
        return false;
    };
    connection.half_close_and_wait().await.is_ok()
}

/// Whether connecting timed out while this node's other requests were keeping the target busy. That is not the target's
/// fault, so it should not fail the attempt.
fn is_timeout_from_our_own_load(failure: &Failure, permit: &Permit) -> bool {
    failure.fault == Fault::Failed(NoAnswer::ConnectTimeout) && permit.was_target_busy_with_our_requests()
}

/// Completes if a TCP handshake exceeds its time limit, and otherwise never completes. `tcp_done` signals the end of
/// the handshake.
///
/// The limit is `STALL_MARGIN` plus twice the target's usual handshake time, which `permit` knows. It doubles with each
/// of the attempt's `stall_count` earlier stalls.
async fn detect_tcp_stall(permit: &Permit, stall_count: u32, tcp_done: oneshot::Receiver<()>) {
    // A concurrent connection may be about to measure the usual time, so compute the limit as late as possible.
    let initial_wait = STALL_MARGIN;
    sleep(initial_wait).await;

    if let Some(time_limit) = tcp_handshake_time_limit(permit, stall_count) {
        let time_left = time_limit.saturating_sub(initial_wait);
        let has_stalled = timeout(time_left, tcp_done).await.is_err();
        if has_stalled {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// Returns how long a TCP handshake may take before it is restarted, or `None` for no limit. Each earlier stall doubles
/// the limit: if handshakes usually take 10 ms, it is 70 ms at first, then 140 ms, and so on.
fn tcp_handshake_time_limit(permit: &Permit, stall_count: u32) -> Option<Duration> {
    if stall_count >= STALLS_MAX {
        return None;
    }

    let usual_time = permit.usual_tcp_time()?;
    let first_limit: Duration = 2 * usual_time + STALL_MARGIN;
    Some(first_limit * 2_u32.pow(stall_count))
}
