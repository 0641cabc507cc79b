//! Watches the disk: its free space, whether the store can still write, and the space of deleted rows.
//!
//! The store merges many removed rows away by itself, within the space above the reserve. If there is little space,
//! this file asks the store to rewrite its tables after the deletes have ended, at most every five minutes. Started by
//! `assemble.rs`.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::node::World;
use xcron_runtime::disk::{Disk, Space};
use xcron_runtime::failure::Failure;
use xcron_storage::store::Kv;

pub(super) mod trim;

/// How often the store is checked.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The deletes have ended after this number of checks without a newly removed row.
const QUIET_POLLS: u32 = 5;
/// After this number of checks, the end of the deletes is no longer waited for.
const WAIT_POLLS_MAX: u32 = 60;
/// Number of checks between two requests to free space.
const REST_POLLS: u32 = 300;

/// Decides when the store must free the space of removed rows.
#[derive(Debug, Default)]
struct Reclaim {
    /// Removed rows at the last check, and the number of checks since the number last changed.
    seen: u64,
    quiet: u32,
    /// Checks since there was something to free.
    waited: u32,
    /// Removed rows whose space was freed, and the number of checks until the next request is allowed.
    done: u64,
    rest: u32,
}

impl Reclaim {
    /// One check. Returns whether the store must free space now.
    fn is_due(&mut self, removed: u64, is_short: bool) -> bool {
        self.rest = self.rest.saturating_sub(1);
        self.quiet = if removed == self.seen { self.quiet + 1 } else { 0 };
        self.seen = removed;
        if !is_short || removed == self.done || self.rest > 0 {
            self.waited = 0;
            return false;
        }
        self.waited += 1;
        if self.quiet < QUIET_POLLS && self.waited < WAIT_POLLS_MAX {
            return false;
        }
        (self.done, self.rest) = (removed, REST_POLLS);
        true
    }
}

/// Starts all three watches in `loops`.
pub(super) fn watch_disk<P>(world: &World<P>, failure: &Failure, loops: &mut JoinSet<()>) -> Space {
    let space = Space::default();
    if let Ok(room) = world.disk.room() {
        space.see(room, world.kv.merge_bytes(), &world.metrics.space);
    }
    let (disk, blocking, metrics) = (world.disk.clone(), world.blocking.clone(), world.metrics.space.clone());
    let kv = world.kv.clone();
    loops.spawn(
        space
            .clone()
            .watch(disk.clone(), move || kv.merge_bytes(), blocking.clone(), metrics),
    );
    let (kv, failure, short) = (world.kv.clone(), failure.clone(), space.clone());
    loops.spawn(async move {
        let mut reclaim = Reclaim::default();
        loop {
            if let Err(error) = kv.check() {
                return failure.report(error.to_string());
            }
            kv.tidy(short.spare_bytes());
            if reclaim.is_due(kv.removed(), short.is_short()) {
                let (kv, disk) = (kv.clone(), disk.clone());
                // This may take long, so the loop does not wait for it.
                blocking.offload(Box::new(move || give_back(&kv, disk.as_ref())));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    space
}

fn give_back(kv: &Arc<dyn Kv>, disk: &dyn Disk) {
    let free = || disk.room().map_or(0, |room| room.free_bytes);
    let before = free();
    match kv.give_back(before) {
        Ok(()) => tracing::info!(
            free_mib = before >> 20,
            given_back_mib = free().saturating_sub(before) >> 20,
            "the disk is nearly full: reclaimed the space of deleted tasks"
        ),
        // If the store itself has failed, the next check reports it.
        Err(error) => tracing::warn!(%error, "cannot reclaim the space of deleted tasks"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checks at which the store must free space.
    fn asked(reclaim: &mut Reclaim, looks: impl IntoIterator<Item = (u64, bool)>) -> Vec<usize> {
        let looks = looks.into_iter().enumerate();
        looks
            .filter(|(_, (removed, is_short))| reclaim.is_due(*removed, *is_short))
            .map(|(look, _)| look)
            .collect()
    }

    #[test]
    fn space_is_reclaimed_when_it_is_short_and_the_deletes_have_ended() {
        let mut reclaim = Reclaim::default();
        assert!(asked(&mut reclaim, [(0, true); 100]).is_empty(), "nothing was removed");
        assert!(
            asked(&mut reclaim, [(7, false); 100]).is_empty(),
            "there is enough space"
        );
        let deletes = (8..18).map(|removed| (removed, true));
        assert_eq!(asked(&mut reclaim, deletes.chain([(17, true); 400])), [14], "once");
        assert_eq!(asked(&mut reclaim, [(18, true); 20]), [5]);
    }

    #[test]
    fn endless_deletes_do_not_prevent_reclaiming_which_pauses_for_minutes() {
        let deletes = (1..1_000).map(|removed| (removed, true));
        assert_eq!(asked(&mut Reclaim::default(), deletes), [59, 418, 777]);
    }
}
