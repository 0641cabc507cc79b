//! Counts the bytes of a namespace's kept responses and job output, and orders them for removal. All rows in here are stored: frozen.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::runs::namespace_prefix;
use crate::task::AttemptKey;
use xcron_types::id::TaskKey;

/// One [`crate::task::AttemptDetail`]. Those that release 0.2.0 has written have none, and are neither counted nor dropped.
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
    /// Those of a namespace sort by the due time of their run, and then by attempt.
    pub(crate) fn row(namespace: &str, task: TaskKey, attempt: AttemptKey) -> AuxKey {
        let order = [
            &namespace_prefix(namespace)[..],
            &attempt.fire.due_ms.to_be_bytes(),
            &attempt.number.to_be_bytes(),
        ]
        .concat();
        Self::key(
            postcard::to_extend(&attempt.fire, order).expect("plain structs encode into memory"),
            task,
        )
    }
}

/// The bytes of all [`KeptOutput`] of a namespace in one group. There is no row for 0.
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
