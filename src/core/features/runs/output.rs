//! Counts the bytes of a namespace's stored responses and job output, and orders them for eviction. These rows are
//! stored, so their encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::runs::namespace_prefix;
use crate::task::AttemptKey;
use xcron_types::id::TaskKey;

/// Records the size of one [`crate::task::AttemptDetail`]. Details from before run tracking have no such row, so they
/// are neither counted nor evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeptOutput {
    pub attempt: AttemptKey,
    pub bytes: u64,
}

impl AuxRow for KeptOutput {
    const KIND: AuxKind = AuxKind::Output;
}

impl KeptOutput {
    /// The row key for an attempt. A namespace's rows sort by the run's due time, then by attempt number.
    pub(crate) fn row(namespace: &str, task: TaskKey, attempt: AttemptKey) -> AuxKey {
        let mut order = [
            &namespace_prefix(namespace)[..],
            &attempt.fire.due_ms.to_be_bytes(),
            &attempt.number.to_be_bytes(),
        ]
        .concat();
        postcard::to_extend(&attempt.fire, &mut order).expect("plain structs encode into memory");
        Self::key(order, task)
    }
}

/// The total bytes of a namespace's [`KeptOutput`] rows in one group. A total of 0 is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputUsage(pub u64);

impl AuxRow for OutputUsage {
    const KIND: AuxKind = AuxKind::OutputUsage;
}

impl OutputUsage {
    pub fn row(namespace: &str, home: TaskKey) -> AuxKey {
        Self::key(namespace_prefix(namespace), home)
    }
}
