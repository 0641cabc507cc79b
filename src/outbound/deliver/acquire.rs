//! Gets an attempt its connection when none is ready: waits in the target's queue, connects, and tries again where the target had no
//! room. Nothing is sent here, so none of it spends an attempt.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use xcron_core::reason::NoAnswer;
use xcron_types::limits::TARGET_QUEUE_MS_MAX;

use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::endpoint::{Endpoint, Link, Pending, Turn};
use crate::deliver::failure::{Failure, Fault};
use crate::deliver::site::Site;

/// A server that closes after each response without saying so has usually done it within this time.
const TRIAL: Duration = Duration::from_millis(10);
/// A full listen queue drops a SYN, which the kernel repeats only after a second. So a handshake that takes four times as long as
/// usual, and this much more, is begun anew. Each time it gets twice as long.
const STALL: Duration = Duration::from_millis(50);
const STALLS_MAX: u32 = 4;

pub(super) struct Acquiring<'a> {
    pub(super) clients: &'a Clients,
    pub(super) endpoint: &'a Arc<Endpoint>,
    pub(super) site: &'a Site,
    pub(super) needs_new: bool,
    /// That of the attempt. It is moved by the time in the queue, which is not the receiver's.
    pub(super) deadline: &'a mut Instant,
}

impl Acquiring<'_> {
    /// `None`: the target is still busy with our other requests.
    pub(super) async fn run(self, mut taken: Option<Link>) -> Result<Option<(Link, Option<Pending>)>, Failure> {
        let (mut stalls, mut since) = (0, self.clients.now());
        let mut patience = pin!(sleep(Duration::from_millis(TARGET_QUEUE_MS_MAX)));
        loop {
            let turn = if let Some(link) = taken.take() {
                Turn::Send(link)
            } else {
                tokio::select! {
                    biased;
                    () = &mut patience => return Ok(None),
                    turn = self.endpoint.turn(self.needs_new) => turn,
                }
            };
            if matches!(&turn, Turn::Send(link) if link.is_on_trial) {
                sleep(TRIAL).await;
            }
            let now = self.clients.now();
            *self.deadline += now.saturating_sub(std::mem::replace(&mut since, now));
            let pending = match turn {
                Turn::Connect(pending) if pending.is_probe() => {
                    self.probe(pending).await;
                    continue;
                }
                Turn::Connect(pending) => pending,
                Turn::Send(mut link) => {
                    if link.connection.is_usable() {
                        return Ok(Some((link, None)));
                    }
                    self.endpoint.broke(&link);
                    continue;
                }
            };
            let connected = timeout_at(*self.deadline, self.connect(&pending, stalls)).await;
            match connected.map_err(|_| Failure::new(NoAnswer::ConnectTimeout, "timed out connecting"))?? {
                Some(mut link) if self.site.has_tls() => {
                    pending.shook_hands(&mut link);
                    return Ok(Some((link, None)));
                }
                Some(link) => return Ok(Some((link, Some(pending)))),
                None => pending.overflowed(),
            }
            stalls += 1;
        }
    }

    /// With a place in the pool, the probe has an open file of its own, and this attempt need not wait for it.
    async fn probe(&self, pending: Pending) {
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
            match timeout(Duration::from_millis(TARGET_QUEUE_MS_MAX), closed).await {
                Ok(Some(())) => pending.accepted(),
                Ok(None) => {}
                Err(_) => pending.overflowed(),
            }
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

    /// `None`: the target had no room for it.
    async fn connect(&self, pending: &Pending, stalls: u32) -> Result<Option<Link>, Failure> {
        let (reached, mut has_reached) = tokio::sync::oneshot::channel();
        let stalled = async {
            // The first connections to a target tell each other what is usual.
            sleep(STALL).await;
            if let Some(usual) = pending.usual_tcp_time().filter(|_| stalls < STALLS_MAX)
                && timeout(
                    ((4 * usual + STALL) * (1 << stalls)).saturating_sub(STALL),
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
            Err(failure) if failure.fault == Fault::Failed(NoAnswer::ConnectTimeout) && pending.was_crowded_out() => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}
