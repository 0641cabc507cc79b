//! The tasks with a fixed delay.

/// The ids of these tasks begin like this. They have their own invariant, because their due times follow their outcomes.
pub const PREFIX: &str = "chain-";
/// The delays between which a client switches each task, in milliseconds.
pub const DELAYS_MS: [u64; 2] = [2_000, 3_000];
