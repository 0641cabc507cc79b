//! Counts the open failures of tasks that have expired, so that a namespace never looks healthy just because time has
//! passed.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKind, AuxRow};

/// The number of open failures whose tasks have expired. Each group has one row per namespace, ordered by name. Stored,
/// so the encoding is frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExpiredFailures {
    pub count: u64,
}

impl AuxRow for ExpiredFailures {
    const KIND: AuxKind = AuxKind::ExpiredFailures;
}
