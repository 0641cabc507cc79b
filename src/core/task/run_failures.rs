//! What the failed attempts of an unfinished run say about its handler. The leader paces the run's retries by it
//! (`retry/plan.rs`).
//!
//! Replicas compute these records from the log, so both their encoding and [`FailureClass::of`] are frozen. Times are in
//! milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::reason::{NoAnswer, Reason};
use crate::task::fire::FireKey;

/// A gateway that takes longer than this to say that it is unavailable may have waited for the handler. Finding out that
/// a machine is gone takes a gateway about three seconds.
const PROMPT_MS_MAX: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureClass {
    /// The handler did not run: nothing was sent, or the receiver promptly said that it is unavailable.
    Unhandled,
    /// The handler may have run, and has failed in a way that a repair of the receiver usually ends, such as a 500.
    Error,
    /// The handler has rejected the request, as with 422, or has taken too long. Repeating the request soon is futile.
    Futile,
}

impl FailureClass {
    pub fn of(reason: Reason, is_sent: bool, took_ms: u64) -> Self {
        match reason {
            _ if !is_sent => Self::Unhandled,
            Reason::Http(429 | 502 | 503) if took_ms <= PROMPT_MS_MAX => Self::Unhandled,
            Reason::Http(..500) => Self::Futile,
            _ if is_timeout(reason) => Self::Futile,
            _ => Self::Error,
        }
    }
}

/// A gateway reports its own timeout as 504, or as 524 in the case of Cloudflare.
pub(crate) fn is_timeout(reason: Reason) -> bool {
    matches!(reason, Reason::None(NoAnswer::Timeout) | Reason::Http(504 | 524))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunFailures {
    pub(crate) fire: FireKey,
    /// When the first attempt ended.
    pub(crate) first_ms: u64,
    /// The number of attempts that are known not to have reached the handler. All others count as if they had.
    pub(crate) unhandled: u16,
    /// When the first attempt ended that may have reached the handler.
    pub(crate) first_handled_ms: Option<u64>,
    /// Since when every attempt has been [`FailureClass::Futile`].
    pub(crate) futile_since_ms: Option<u64>,
}
