//! The state of this node's groups on disk, on top of a small key-value interface.
//!
//! Each batch of entries is written atomically and without fsync. After a crash, the log is replayed from the applied
//! position. Only `fjall_kv` uses fjall; a simulator replaces it by its own [`Kv`].
mod alert_rules;
mod auxiliary;
mod backup;
mod commits;
pub mod departure;
mod error;
pub mod fjall_kv;
pub mod group;
mod inbox;
mod index_counts;
mod index_terms;
pub mod install;
mod installing;
pub mod key;
pub mod kv;
pub mod overlay;
mod prepared;
mod receiving;
mod recent_work;
mod runs;
pub mod snapshot;
pub mod spool;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod verify;

pub use alert_rules::DecodedRules;
pub use backup::BackupView;
pub use commits::GroupMeta;
pub use error::StoreError;
pub use group::{Due, GroupStore};
pub use inbox::Inbox;
pub use index_terms::Indexed;
pub use kv::{BACKLOG_FULL, Kv, KvError, Scanned};
pub use prepared::{PreparedRoom, Reserve};
pub use snapshot::{ChunkError, Snapshot};
pub use spool::{DirSpools, Pieces, Spools};
