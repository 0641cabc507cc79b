//! An open connection to a target, with its place in the pool and its expiry.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use xcron_types::limits::KEPT_CONNECTION_IDLE_MS;

use crate::deliver::connection::Connection;

const IDLE_TIMEOUT: Duration = Duration::from_millis(KEPT_CONNECTION_IDLE_MS);

/// One connection's place in the pool. Dropping the reservation frees the place.
pub(super) struct Reservation {
    pub(super) _permit: OwnedSemaphorePermit,
    /// When the connection stops being reused, even if it is busy.
    pub(super) retire_at: Duration,
}

/// An open connection.
pub(super) struct Link {
    pub(super) connection: Box<Connection>,
    /// `None` means that the connection is closed after one request.
    reservation: Option<Reservation>,
    /// When the idle connection expires. `None` while the attempt that opened the connection still holds it.
    pub(super) usable_until: Option<Duration>,
    pub(super) keep_alive_token: Option<Arc<()>>,
    /// Whether this connection is being reused although reuse has not yet worked with its target. Such a target may
    /// be about to close it.
    pub(super) is_first_reuse: bool,
}

impl Link {
    pub(super) fn new(connection: Connection, reservation: Option<Reservation>) -> Self {
        Self {
            connection: Box::new(connection),
            reservation,
            usable_until: None,
            keep_alive_token: None,
            is_first_reuse: false,
        }
    }

    pub(super) fn may_be_pooled(&self) -> bool {
        self.reservation.is_some()
    }

    pub(super) fn was_idle(&self) -> bool {
        self.usable_until.is_some()
    }

    pub(super) fn start_idle_timeout(&mut self, now: Duration) {
        let reservation = self.reservation.as_ref();
        self.usable_until = reservation.map(|reservation| (now + IDLE_TIMEOUT).min(reservation.retire_at));
    }

    /// Whether the connection has stayed open after an earlier response.
    pub(super) fn was_kept_alive(&self) -> bool {
        self.keep_alive_token.is_some()
    }

    /// Whether this pooled connection will have expired by `time`.
    pub(super) fn is_expired_at(&self, time: Duration) -> bool {
        self.usable_until.is_none_or(|until| until <= time)
    }
}
