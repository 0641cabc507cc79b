//! Why a migration has failed, and what the operator can do.

use std::io;
use std::path::{Path, PathBuf};

use crate::raft::StartError;
use xcron_core::stored::RecordError;
use xcron_storage::identity::IdentityError;
use xcron_storage::store::{KvError, StoreError};
use xcron_storage::wal::{OpenError, WalError};
use xcron_types::id::GroupId;

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// The migration failed with `cause` before it was committed, so the old files are still in place.
    #[error(
        "cannot migrate data directory {} from format 1: {cause}. Its old files are still in place", path.display()
    )]
    Refused { path: PathBuf, cause: Box<Self> },
    #[error(
        "it needs {} MiB of free space, but the disk has {} MiB. Free some space and restart",
        needed_bytes.div_ceil(1 << 20), free_bytes >> 20
    )]
    Space { needed_bytes: u64, free_bytes: u64 },
    #[error(
        "it is damaged: {0}. Restore a copy of it or, if other nodes have the tasks, start with --rejoin to join as a \
         new node"
    )]
    Damaged(String),
    #[error(
        "the node was stopped while group {0} was changing its voters. Run the previous release on all nodes until \
         replicas stop moving. If other nodes have already been migrated, start this one with --rejoin to join as a \
         new node"
    )]
    ChangingVoters(GroupId),
    #[error("the new files do not contain the tasks that were written to them")]
    Differs,
    #[error(
        "the new files of an interrupted migration are missing from {}. Restore a copy of the data directory or, if \
         other nodes have the tasks, start with --rejoin to join as a new node", .0.display()
    )]
    Lost(PathBuf),
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    OpenLog(#[from] OpenError),
    #[error(transparent)]
    Log(#[from] WalError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Groups(#[from] StartError),
}

impl MigrationError {
    pub(super) fn before_commit(self, path: &Path) -> Self {
        Self::Refused {
            path: path.to_owned(),
            cause: Box::new(self),
        }
    }
}

/// The migration decodes only old records, so a decoding error means that the old data is damaged.
impl From<RecordError> for MigrationError {
    fn from(error: RecordError) -> Self {
        Self::Damaged(error.to_string())
    }
}
