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
use crate::deliver::endpoint::{Endpoint, Link, Permit, Probe, RequestSlot};
use crate::deliver::failure::{Failure, Fault};
use crate::deliver::limiter::{Demand, Outcome};
use crate::deliver::site::Site;

/// Delay before the first reuse of a connection to a target. A server that silently closes after each response has
/// usually done so by then.
const TRIAL: Duration = Duration::from_millis(10);
/// A TCP handshake is restarted after twice its usual time plus this margin, because the kernel takes a second to
/// resend a lost SYN. The limit doubles with each restart.
const STALL: Duration = Duration::from_millis(50);
const STALLS_MAX: u32 = 4;

pub(super) struct Acquiring<'a> {
    pub(super) clients: &'a Clients,
    pub(super) endpoint: &'a Arc<Endpoint>,
    pub(super) site: &'a Site,
    pub(super) flow: Target,
    pub(super) demand: Demand,
    pub(super) needs_new: bool,
    /// The attempt's deadline. Extended by the time spent queueing, which should not count against the receiver.
    pub(super) deadline: &'a mut Instant,
}

impl Acquiring<'_> {
    /// Waits for a permit and a connection. Returns `None` if the wait times out because the target is still busy with
    /// this node's other requests.
    pub(super) async fn run(self, mut taken: Option<RequestSlot>) -> Result<Option<(Link, Permit)>, Failure> {
        let (mut stalls, mut since) = (0, self.clients.now());
        let mut patience = pin!(sleep(Duration::from_millis(TARGET_QUEUE_MS_MAX)));
        loop {
            let slot = if let Some(slot) = taken.take() {
                slot
            } else {
                tokio::select! {
                    biased;
                    () = &mut patience => return Ok(None),
                    slot = self.endpoint.wait_for_slot(self.flow, self.demand, self.needs_new) => slot,
                }
            };
            if matches!(&slot, RequestSlot::Send(link, _) if link.is_on_trial) {
                sleep(TRIAL).await;
            }
            let now = self.clients.now();
            *self.deadline += now.saturating_sub(std::mem::replace(&mut since, now));
            let mut permit = match slot {
                RequestSlot::Probe(probe) => {
                    self.probe(probe).await;
                    continue;
                }
                RequestSlot::Connect(permit) => permit,
                RequestSlot::Send(mut link, permit) => {
                    if link.connection.is_usable() {
                        return Ok(Some((link, permit)));
                    }
                    self.endpoint.broke(&link);
                    continue;
                }
            };
            let connected = timeout_at(*self.deadline, self.connect(&permit, stalls)).await;
            if let Some(link) =
                connected.map_err(|_| Failure::new(NoAnswer::ConnectTimeout, "timed out connecting"))??
            {
                permit.connected();
                return Ok(Some((link, permit)));
            }
            permit.finish(Outcome::Dropped);
            stalls += 1;
        }
    }

    /// Opens an empty connection to test whether the target has a free worker. Runs in the background if the pool has
    /// room for the extra socket, and otherwise delays this attempt.
    async fn probe(&self, probe: Probe) {
        let (connector, uri, place) = (
            self.clients.connector().clone(),
            self.site.uri.clone(),
            self.clients.pool().place(),
        );
        let closed = async move {
            Connection::open(connector, uri, || ())
                .await
                .ok()?
                .until_closed()
                .await
                .ok()
        };
        let probing = Box::pin(async move {
            probe.finish(timeout(Duration::from_millis(TARGET_QUEUE_MS_MAX), closed).await == Ok(Some(())));
        });
        match place {
            Some(place) => {
                _ = tokio::spawn(async move {
                    probing.await;
                    drop(place);
                });
            }
            None => probing.await,
        }
    }

    /// Opens a new connection. `None` means that the handshake stalled or timed out behind this node's other requests,
    /// and should be retried.
    async fn connect(&self, permit: &Permit, stalls: u32) -> Result<Option<Link>, Failure> {
        let (reached, mut has_reached) = tokio::sync::oneshot::channel();
        let stalled = async {
            // Read the usual handshake time only after a delay, so that a concurrent first connection can supply it.
            sleep(STALL).await;
            if let Some(usual) = permit.usual_tcp_time().filter(|_| stalls < STALLS_MAX)
                && timeout(
                    ((2 * usual + STALL) * (1 << stalls)).saturating_sub(STALL),
                    &mut has_reached,
                )
                .await
                .is_err()
            {
                return;
            }
            std::future::pending::<()>().await;
        };
        let opened = tokio::select! {
            biased;
            opened = self.clients.open(self.site, self.endpoint, || _ = reached.send(())) => opened,
            () = stalled => return Ok(None),
        };
        match opened {
            Ok(connection) => Ok(Some(Link::new(
                connection,
                self.clients.pool().place().filter(|_| !self.needs_new),
            ))),
            Err(failure) if failure.fault == Fault::Failed(NoAnswer::ConnectTimeout) && permit.was_crowded_out() => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}
