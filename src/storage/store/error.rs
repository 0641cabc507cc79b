//! Why the rows of a group cannot be used.

use crate::store::kv::KvError;
use xcron_core::stored::RecordError;
use xcron_types::id::GroupId;

/// Why the state of a group cannot be read or written. Always final for the node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The key-value store failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A record cannot be decoded.
    #[error("group {group}: {error}. Start with --rejoin to set the directory aside")]
    Record {
        group: GroupId,
        /// What is wrong with the record.
        error: RecordError,
    },
    /// The tables are at different log positions, a table hides some of its rows, or a write was attempted while the
    /// rows are being replaced.
    #[error("group {group}: {what}; the state is damaged. Start with --rejoin to set the directory aside")]
    Torn { group: GroupId, what: String },
}
