//! Deletes the entries that the store has on its disk. The store is the snapshot, so one sync of it serves all groups.
//!
//! A log is kept for a while, because a node that comes back gets entries much faster than a snapshot. While disk space is low it
//! is not: a small disk could be full of data that was deleted long ago. Run by `node.rs`.

use std::time::Duration;

use crate::raft::group::Group;
use crate::raft::groups::Groups;

/// How often the logs are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While space is low, all logs are emptied once in this many checks.
const SHORT_POLLS: u32 = 5;
/// The logs of all groups together may grow by this many bytes before they are shortened.
const LOGS_BYTES: usize = 256 << 20;
/// Number of entries that are kept for replicas that are slightly behind.
const ENTRIES_KEPT: u64 = 200;
/// A log may become this many times as long as usual for a follower that is catching up. Without the entries after its snapshot it would
/// need another one, so this also holds while space is low.
const CATCH_UP_FACTOR: u64 = 16;

/// Shortens the logs of all groups of this node. Runs until the future is dropped, or the store fails.
pub async fn compact_logs(groups: Groups, is_short: impl Fn() -> bool + Send) {
    for poll in (0..SHORT_POLLS).cycle() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let empties = poll == 0 && is_short();
        let ends: Vec<_> = groups
            .iter()
            .filter_map(|group| Some((group.purgeable(empties)?, group)))
            .collect();
        if ends.is_empty() {
            continue;
        }
        if let Err(error) = groups.parts().kv.persist().await {
            return groups.parts().failure.report(error.to_string());
        }
        for (index, group) in ends {
            group.with(|replica| replica.purge(index));
        }
    }
}

impl Group {
    /// The number of entries in the log.
    pub fn log_entries(&self) -> u64 {
        self.with(|replica| replica.log().last.index - replica.log().purged.index)
    }

    /// The index up to which the log should be purged now.
    fn purgeable(&self, empties: bool) -> Option<u64> {
        let (applied, usual) = (self.machine().applied_index(), self.parts().log_steps.snapshot_entries);
        let usual_bytes = LOGS_BYTES / usize::from(self.parts().count.get());
        self.with(|replica| {
            let log = replica.log();
            let entries = applied.saturating_sub(log.purged.index);
            let end = if empties {
                applied
            } else {
                applied - ENTRIES_KEPT.min(entries / 4)
            };
            let end = match (entries / usual).max((log.grown_bytes / usual_bytes) as u64) {
                0 if !empties => return None,
                0..CATCH_UP_FACTOR => end.min(replica.unneeded()),
                _ => end,
            };
            (end > log.purged.index).then_some(end)
        })
    }
}
