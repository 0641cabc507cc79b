//! Decides which errors mean that the data directory is damaged. Only those allow `--rejoin` to set it aside.

use crate::node::error::NodeError;
use xcron_cluster::format1::MigrationError;
use xcron_cluster::raft::StartError;
use xcron_storage::identity::IdentityError;
use xcron_storage::store::{KvError, StoreError};
use xcron_storage::wal::{OpenError, WalError};

/// Whether the node cannot go on with its log or its state.
pub(super) fn needs_rejoin(error: &NodeError) -> bool {
    match error {
        NodeError::Migration(error) => migration_needs_rejoin(error),
        NodeError::Log(error) => log_needs_rejoin(error),
        NodeError::State(KvError::Damaged { .. }) => true,
        NodeError::Groups(error) => group_needs_rejoin(error),
        NodeError::Fault(text) => recommends_rejoin(text),
        _ => false,
    }
}

/// Whether a migration has failed because the node's data is damaged or can no longer be used. The node then has to
/// set that data aside, and rejoin its cluster.
fn migration_needs_rejoin(error: &MigrationError) -> bool {
    match error {
        MigrationError::Damaged(_)
        | MigrationError::ChangingVoters(_)
        | MigrationError::Lost(_)
        | MigrationError::Identity(
            IdentityError::Damaged { .. } | IdentityError::Superseded(_) | IdentityError::Drained(_),
        )
        | MigrationError::Log(WalError::Damaged { .. })
        | MigrationError::Kv(KvError::Damaged { .. }) => true,
        MigrationError::Refused { cause, .. } => migration_needs_rejoin(cause),
        MigrationError::OpenLog(error) => log_needs_rejoin(error),
        MigrationError::Store(error) => store_needs_rejoin(error),
        MigrationError::Groups(error) => group_needs_rejoin(error),
        _ => false,
    }
}

fn log_needs_rejoin(error: &OpenError) -> bool {
    matches!(
        error,
        OpenError::Damaged { .. } | OpenError::Failed(WalError::Damaged { .. })
    )
}

fn group_needs_rejoin(error: &StartError) -> bool {
    match error {
        StartError::StateBehindLog { .. } | StartError::LogBehindState { .. } => true,
        StartError::Store(error) => store_needs_rejoin(error),
        StartError::Raft { what, .. } => recommends_rejoin(what),
        StartError::Leaving(_) => false,
    }
}

fn store_needs_rejoin(error: &StoreError) -> bool {
    match error {
        StoreError::Record { .. } | StoreError::Torn { .. } => true,
        StoreError::Kv(error) => matches!(error, KvError::Damaged { .. }),
    }
}

/// For the two variants that hold their cause only as text.
fn recommends_rejoin(text: &str) -> bool {
    text.contains("--rejoin")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_below_a_refused_migration_allows_a_rejoin() {
        let error = MigrationError::Refused {
            path: "data".into(),
            cause: Box::new(MigrationError::Lost("data".into())),
        };
        assert!(needs_rejoin(&error.into()));
    }

    #[test]
    fn a_path_that_resembles_the_advice_is_no_damage() {
        let error = KvError::InUse {
            path: "before--rejoin".to_owned(),
        };
        assert!(!needs_rejoin(&error.into()));
    }
}
