//! Deletes the entries that the store has on its disk. The store is the snapshot, so one sync of it serves all groups.
//!
//! A log is kept for a while, because a node that comes back gets entries much faster than a snapshot. While disk space is low it
//! is not: a small disk could be full of data that was deleted long ago. Run by `node.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::raft::group::Group;
use crate::raft::groups::Groups;
use xcron_types::id::GroupId;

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
/// The same holds for a continuous backup, until it has been silent for this long.
const FOLLOWER_GONE_MS: u64 = 3_600_000;
/// Its time is that of another node.
const SKEW_MS: u64 = 2_000;
const SAMPLES_MAX: usize = 64;

/// Shortens the logs of this node's groups, until the future is dropped or the store fails. Keeps the entries after
/// `saved_ms`, the instant up to which a continuous backup has saved everything.
pub async fn compact_followed_logs(
    groups: Groups,
    is_short: impl Fn() -> bool + Send,
    saved_ms: impl Fn() -> Option<u64> + Send,
) {
    let mut samples = Samples::default();
    for poll in (0..SHORT_POLLS).cycle() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let empties = poll == 0 && is_short();
        let now_ms = groups.parts().clock.wall_ms();
        let saved_ms = saved_ms().filter(|saved_ms| now_ms < saved_ms + FOLLOWER_GONE_MS && !is_short());
        samples.forget(saved_ms);
        if poll == 0 && saved_ms.is_some() && samples.0.len() < SAMPLES_MAX {
            samples.0.push_back((
                now_ms,
                groups.iter().map(|group| (group.id(), group.applied_index())).collect(),
            ));
        }
        let purgeable = |group: &Group, part| group.purgeable(empties, samples.saved(group.id(), saved_ms), part);
        // The sync flushes the memtable, which would slow a burst down.
        if groups.is_in_burst() && !is_short() || groups.iter().all(|group| purgeable(&group, 1).is_none()) {
            continue;
        }
        // Each sync leaves small files to merge, so it also serves the logs that are half as long as usual.
        let ends: Vec<_> = groups
            .iter()
            .filter_map(|group| Some((purgeable(&group, 2)?, group)))
            .collect();
        if let Err(error) = groups.parts().kv.persist().await {
            return groups.parts().failure.report(error.to_string());
        }
        for (index, group) in ends {
            group.with(|replica| replica.purge(index));
        }
    }
}

/// How far the groups had come at some instants, oldest first. Entries carry no time.
#[derive(Default)]
struct Samples(VecDeque<(u64, BTreeMap<GroupId, u64>)>);

impl Samples {
    /// Keeps the newest one that the backup has passed, and all later ones.
    fn forget(&mut self, saved_ms: Option<u64>) {
        let passed = self
            .0
            .iter()
            .take_while(|(at_ms, _)| saved_ms.is_none_or(|saved_ms| at_ms + SKEW_MS <= saved_ms))
            .count();
        self.0.drain(..passed.saturating_sub(1));
    }

    /// An entry up to which the backup has the group's log.
    fn saved(&self, group: GroupId, saved_ms: Option<u64>) -> u64 {
        let Some(saved_ms) = saved_ms else { return u64::MAX };
        let passed = self.0.front().filter(|(at_ms, _)| at_ms + SKEW_MS <= saved_ms);
        passed
            .and_then(|(_, applied)| applied.get(&group).copied())
            .unwrap_or(0)
    }
}

impl Group {
    /// The number of entries in the log.
    pub fn log_entries(&self) -> u64 {
        self.with(|replica| replica.log().last.index - replica.log().purged.index)
    }

    /// The index up to which the log should be purged now, if one `part` of its usual bytes is enough.
    fn purgeable(&self, empties: bool, saved: u64, part: usize) -> Option<u64> {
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
                0 if !empties && log.grown_bytes < usual_bytes / part => return None,
                0..CATCH_UP_FACTOR => end.min(replica.unneeded()).min(saved),
                _ => end,
            };
            (end > log.purged.index).then_some(end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_applied_well_before_the_backups_time_is_saved() {
        let mut samples = Samples(
            [(10_000, 1), (20_000, 2), (30_000, 3)]
                .map(|(at_ms, index)| (at_ms, [(GroupId(0), index)].into()))
                .into(),
        );
        let saved = [Some(11_999), Some(12_000), Some(31_000), None].map(|saved_ms| {
            samples.forget(saved_ms);
            samples.saved(GroupId(0), saved_ms)
        });
        assert_eq!(saved, [0, 1, 2, u64::MAX]);
    }
}
