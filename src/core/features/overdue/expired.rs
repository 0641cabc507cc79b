//! The count that a failed task leaves behind when it expires, so that time alone never gives the all-clear.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKind, AuxRow};

/// One row for each namespace and group, ordered by the namespace's name. Stored: frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExpiredFailures {
    pub count: u64,
}

impl AuxRow for ExpiredFailures {
    const KIND: AuxKind = AuxKind::ExpiredFailures;
}
