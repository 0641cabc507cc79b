//! Detects datagrams that were already received. Remembers those that are recent enough to be accepted again. The
//! memory is bounded.
//!
//! Pure: the time is a parameter.

use std::collections::BTreeSet;

use crate::gossip::observe::Dropped;

/// Maximum difference between the sender's clock and the receiver's clock, including the transport time.
///
/// It is larger than the 500 ms within which a node may lead, because a node with a wrong clock must stay visible to
/// the others. It is well below a minute, because all datagrams of twice this time are remembered.
pub const AGE_MS_MAX: u64 = 30_000;
/// Maximum number of remembered datagrams. It allows 270 per second, which is five times the rate in a cluster of a
/// hundred nodes. Above it the oldest ones are forgotten, and datagrams that are as old as these are no longer
/// accepted.
pub const REMEMBERED_MAX: usize = 16_384;

/// Bytes of a nonce.
pub(super) const NONCE_BYTES: usize = 12;

/// The recently accepted datagrams.
#[derive(Debug, Default)]
pub(super) struct Replays {
    seen: BTreeSet<(u64, [u8; NONCE_BYTES])>,
    /// Datagrams up to this time are not accepted, because they may have been forgotten.
    forgotten_ms: u64,
}

impl Replays {
    /// Whether a datagram that was sealed at `sealed_ms` may be accepted at `now_ms`.
    pub(super) fn check(&self, now_ms: u64, sealed_ms: u64, nonce: [u8; NONCE_BYTES]) -> Result<(), Dropped> {
        if sealed_ms > now_ms.saturating_add(AGE_MS_MAX) {
            return Err(Dropped::Future);
        }
        // If the clock was set back, the limit from the future does not apply any more.
        let forgotten_ms = if self.forgotten_ms > now_ms.saturating_add(AGE_MS_MAX) {
            0
        } else {
            self.forgotten_ms
        };
        if sealed_ms < now_ms.saturating_sub(AGE_MS_MAX) || sealed_ms <= forgotten_ms {
            return Err(Dropped::Stale);
        }
        if self.seen.contains(&(sealed_ms, nonce)) {
            return Err(Dropped::Replayed);
        }
        Ok(())
    }

    /// Remembers a datagram that has passed [`Replays::check`]. It must be authenticated, so that forged ones cannot
    /// fill the memory. Returns `false` if it was already remembered.
    pub(super) fn remember(&mut self, now_ms: u64, sealed_ms: u64, nonce: [u8; NONCE_BYTES]) -> bool {
        let (oldest_ms, newest_ms) = (now_ms.saturating_sub(AGE_MS_MAX), now_ms.saturating_add(AGE_MS_MAX));
        while self.seen.first().is_some_and(|(at, _)| *at < oldest_ms) {
            self.seen.pop_first();
        }
        // The wall clock was set back. Datagrams from after the window are refused because of their time.
        while self.seen.last().is_some_and(|(at, _)| *at > newest_ms) {
            self.seen.pop_last();
        }
        if self.forgotten_ms > newest_ms {
            self.forgotten_ms = 0;
        }
        let is_new = self.seen.insert((sealed_ms, nonce));
        if self.seen.len() > REMEMBERED_MAX {
            let (at, _) = self.seen.pop_first().expect("it holds more than REMEMBERED_MAX");
            self.forgotten_ms = self.forgotten_ms.max(at);
        }
        is_new
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.seen.len()
    }
}
