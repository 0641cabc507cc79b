//! Keeps a node that began empty from passing `/readyz?scope=node` until dead voters have been replaced. Whoever replaces machines in
//! turn stops the next one when this one is ready. See doc/decisions/062-node-names.md.

use std::time::Duration;

use parking_lot::Mutex;

use crate::node::Node;
use crate::node::world::World;
use xcron_cluster::admin::Takeover;
use xcron_storage::identity::{IdentityError, Stage};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Checks in a row that must find no dead voter. Followers learn of a change after their leader, and need the old voters until then.
const CHECKS_MIN: u32 = 3;
/// Checks in a row after which groups without a leader are ignored. Before that they may be electing one in place of the dead node.
const UNLED_CHECKS_MIN: u32 = 20;
const CHECKING: &str = "it is checking that no dead node still votes";

/// What the node waits for, if anything.
pub(super) type Awaited = Mutex<Option<String>>;

/// Marks a joining node, so that a restart does not end its wait.
pub(super) fn begin<P>(world: &World<P>) -> Result<Awaited, IdentityError> {
    let is_joining = world.identity.stage == Stage::Joining;
    if is_joining {
        world.identity_store.mark_newcomer(true)?;
    }
    let waits = is_joining || world.identity_store.is_newcomer();
    Ok(Mutex::new(waits.then(|| CHECKING.to_owned())))
}

/// Keeps `awaited` up to date until the wait is over for good: a later death must not make every node unready. Completes only if the
/// mark cannot be removed.
pub(super) async fn follow(node: &Node, awaited: &Awaited) -> IdentityError {
    if awaited.lock().is_none() {
        return std::future::pending().await;
    }
    let (mut done, mut not_pending) = (0, 0_u32);
    while done < CHECKS_MIN {
        tokio::time::sleep(POLL_INTERVAL).await;
        let takeover = node.cluster.takeover().await;
        done = if takeover == Takeover::Done { done + 1 } else { 0 };
        *awaited.lock() = if let Takeover::Pending(what) = takeover {
            not_pending = 0;
            Some(what)
        } else {
            not_pending = not_pending.saturating_add(1);
            (not_pending < UNLED_CHECKS_MIN).then(|| CHECKING.to_owned())
        };
    }
    let store = node.identity_store.clone();
    if let Err(error) = node.groups.blocking().run(move || store.mark_newcomer(false)).await {
        return error;
    }
    *awaited.lock() = None;
    std::future::pending().await
}
