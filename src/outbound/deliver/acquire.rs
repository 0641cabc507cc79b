//! Obtains a connection for an attempt when none is ready: waits in the target's queue, connects, and retries if the
//! target was overloaded. No request is sent here, so these retries do not count as attempts.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use xcron_core::reason::NoAnswer;
use xcron_core::target::Target;
use xcron_types::limits::TARGET_QUEUE_MS_MAX;

use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::endpoint::{Endpoint, Permit, Probe, RequestSlot};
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

impl Acquiring<'_> {
    /// Waits for a connection, and for a permit under the target's concurrency limit. Returns `None` if the wait times
    /// out because the target is still busy with this node's other requests.
    ///
    /// The target's queue hands out slots, each of which tells the attempt its next step: send, connect or probe. A
    /// probe is an empty connection that tests whether the target could serve one more request. An `initial_slot` that
    /// the caller already holds is used before queueing.
    pub(super) async fn run(self, mut initial_slot: Option<RequestSlot>) -> Result<Option<(Link, Permit)>, Failure> {
        let mut stalls = 0;
        let mut deadline_extended_at = self.clients.now();
        let mut queue_timeout = pin!(sleep(Duration::from_millis(TARGET_QUEUE_MS_MAX)));

        loop {
            let slot = if let Some(slot) = initial_slot.take() {
                slot
            } else {
                tokio::select! {
                    biased;
                    () = &mut queue_timeout => return Ok(None),
                    slot = self.endpoint.wait_for_slot(self.flow, self.request_class, self.needs_new_connection) => {
                        slot
                    }
                }
            };

            // Before the first reuse, give a server that closes after each response the time to do so.
            if matches!(&slot, RequestSlot::Send(link, _) if link.is_reuse_unproven) {
                sleep(FIRST_REUSE_DELAY).await;
            }

            // The time spent so far does not count against the receiver, whether it went into queueing, a probe or a
            // stalled handshake.
            let now = self.clients.now();
            *self.deadline += now.saturating_sub(deadline_extended_at);
            deadline_extended_at = now;

            match slot {
                RequestSlot::ProbeForFreeWorker(probe) => self.probe_for_free_worker(probe).await,
                RequestSlot::Send(mut link, permit) => {
                    if link.connection.is_usable() {
                        return Ok(Some((link, permit)));
                    }
                    self.endpoint.note_broken(&link);
                }
                RequestSlot::Connect(mut permit) => {
                    let Ok(connected) = timeout_at(*self.deadline, self.connect(&permit, stalls)).await else {
                        return Err(Failure::new(NoAnswer::ConnectTimeout, "timed out connecting"));
                    };
                    if let Some(link) = connected? {
                        permit.connected();
                        return Ok(Some((link, permit)));
                    }

                    // The handshake has stalled, so queue again for another try.
                    permit.finish(Outcome::Dropped);
                    stalls += 1;
                }
            }
        }
    }

    /// Tests whether the target has a free worker, by connecting without sending a request. Runs in the background if
    /// the pool has room for the extra socket, and otherwise delays this attempt.
    async fn probe_for_free_worker(&self, probe: Probe) {
        let connector = self.clients.connector().clone();
        let uri = self.site.uri.clone();
        let reservation = self.clients.pool().reserve_connection();

        // Once a worker accepts the connection, it reads the end of the stream and closes its side too.
        let closed_by_target = async move {
            let on_tcp_connected = || ();
            let Ok(connection) = Connection::open(connector, uri, on_tcp_connected).await else {
                return false;
            };
            connection.half_close_and_wait().await.is_ok()
        };
        let probing = Box::pin(async move {
            let was_accepted = timeout(Duration::from_millis(TARGET_QUEUE_MS_MAX), closed_by_target).await;
            probe.finish(was_accepted.unwrap_or(false));
        });

        if let Some(reservation) = reservation {
            tokio::spawn(async move {
                probing.await;
                drop(reservation);
            });
        } else {
            probing.await;
        }
    }

    /// Opens a new connection. `None` means that the handshake stalled or timed out behind this node's other requests,
    /// and should be retried.
    ///
    /// `stalls` counts the earlier tries, each of which doubles the time allowed for the TCP handshake.
    async fn connect(&self, permit: &Permit, stalls: u32) -> Result<Option<Link>, Failure> {
        let (tcp_done_sender, mut tcp_done) = tokio::sync::oneshot::channel();

        // Completes only if the TCP handshake takes far longer than usual.
        let stalled = async {
            // Read the usual handshake time only after a delay, so that a concurrent first connection can supply it.
            sleep(STALL_MARGIN).await;
            if stalls < STALLS_MAX
                && let Some(usual) = permit.usual_tcp_time()
            {
                let allowed: Duration = (2 * usual + STALL_MARGIN) * (1 << stalls);
                if timeout(allowed.saturating_sub(STALL_MARGIN), &mut tcp_done)
                    .await
                    .is_err()
                {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };

        let opened = tokio::select! {
            biased;
            opened = self.clients.open(self.site, self.endpoint, || _ = tcp_done_sender.send(())) => opened,
            () = stalled => return Ok(None),
        };

        match opened {
            Ok(connection) => {
                // Without a reservation in the pool, the connection is closed after this request.
                let reservation = if self.needs_new_connection {
                    None
                } else {
                    self.clients.pool().reserve_connection()
                };
                Ok(Some(Link::new(connection, reservation)))
            }
            Err(failure) if failure.fault == Fault::Failed(NoAnswer::ConnectTimeout) && permit.was_crowded_out() => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}
