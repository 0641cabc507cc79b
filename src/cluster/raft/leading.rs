//! Claims every term in which this node leads a group, before anything is done under it. Started by `groups.rs`.

use std::sync::{Arc, Weak};

use tokio::sync::{Notify, watch};

use crate::raft::group::{Group, Inner, Leadership};
use xcron_core::history::first_entry_of_leader;
use xcron_core::op::Reply;

/// Claims every new term with a `Lead` operation, and publishes the generation once it is applied. Ends with the replica.
pub(super) async fn follow_leadership(
    group: Weak<Inner>,
    mut led_term: watch::Receiver<Option<u64>>,
    claims: watch::Sender<Option<Leadership>>,
    changed: Arc<Notify>,
) {
    let mut is_running = true;
    while is_running {
        let term = *led_term.borrow_and_update();
        let claim = async {
            // A claim only fails when its term or the node has ended.
            if let Some((term, group)) = term.zip(group.upgrade().map(Group))
                && let Ok(replies) = group
                    .propose_all_waiting(first_entry_of_leader(group.id(), group.parts().node))
                    .await
                && let Some(&Reply::Generation(generation)) = replies.first()
            {
                claims.send_replace(Some(Leadership { generation, term }));
                group.parts().metrics.leaderships.inc();
                group.0.shared.led_begun.notify_waiters();
                changed.notify_one();
            }
            std::future::pending().await
        };
        is_running = tokio::select! {
            biased;
            next = led_term.changed() => next.is_ok(),
            never = claim => never,
        };
        claims.send_if_modified(|claim| claim.take().is_some());
        changed.notify_one();
    }
}
