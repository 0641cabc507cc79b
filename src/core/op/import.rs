//! The state that an import gives to the task that it creates. Stored in the log, so the encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::task::imported::ImportedState;
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub(crate) key: TaskKey,
    /// The revision of the unused task that the new one replaces, if there is one.
    pub(crate) replaces: Option<u32>,
    /// The revision of the new task, which is at least the exported one.
    pub(crate) revision: u32,
    pub(crate) state: ImportedState,
    /// When the task is imported, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// When the task expires if it has no run left.
    pub(crate) expire_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{EncodedOps, Op, decode, join};
    use crate::stored::{decode_state, encode_state};
    use crate::target::Target;
    use crate::task::TaskState;

    #[test]
    fn the_time_of_an_import_keeps_its_bytes() {
        let mut state = TaskState::new(1, Target::default());
        state.imported_ms = 7;
        let stored = encode_state(&state);
        assert!(stored.ends_with(&[1, 40, 1, 7]), "{stored:?}");
        assert_eq!(decode_state(&stored), Ok(state));
    }

    #[test]
    fn an_import_keeps_its_bytes() {
        let import = Import {
            key: TaskKey([0xab; 16]),
            replaces: Some(1),
            revision: 3,
            state: ImportedState {
                revision: 2,
                next_due_ms: Some(4),
                moved_from_ms: Some(5),
                restarts_since_ms: Some(6),
                pause: None,
                runs: None,
            },
            at_ms: 7,
            expire_ms: 8,
        };
        let op = Op::Import(Box::new(import), Box::new(Op::Lead { node: 9 }));
        let entry = join([EncodedOps::one(&op)].iter());

        let fields = [1, 1, 3, 2, 1, 4, 1, 5, 1, 6, 0, 0, 7, 8, 0, 9];
        assert_eq!(entry, [&[1, 1, 33][..], &[0xab; 16], &fields].concat());
        assert_eq!(decode(&entry), Ok(vec![op]));
    }
}
