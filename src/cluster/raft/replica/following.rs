//! Whether a follower still applies what it missed while it was away. Pure; `receive.rs` feeds it, and `turn.rs` asks it.
//!
//! A follower that only falls behind under load does not count. It must go on at full speed, or it would fall behind without end.

use std::time::Duration;

use crate::raft::replica::LEASE;

/// A replica that has just started catches up.
#[derive(Debug, Default)]
pub(super) struct Following {
    last_heartbeat: Option<Duration>,
    has_caught_up: bool,
}

impl Following {
    /// A heartbeat has arrived. `backlog` is the number of committed entries that the replica is late to apply.
    pub fn heard(&mut self, now: Duration, backlog: u64) {
        let was_away = self.last_heartbeat.replace(now).is_none_or(|last| now >= last + LEASE);
        self.has_caught_up = backlog == 0 || self.has_caught_up && !was_away;
    }

    pub fn is_catching_up(&self) -> bool {
        !self.has_caught_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::replica::HEARTBEAT;

    #[test]
    fn only_a_backlog_after_an_absence_counts_and_it_counts_until_it_is_gone() {
        let (mut following, mut now) = (Following::default(), Duration::ZERO);
        assert!(following.is_catching_up());
        for (silence, backlog, is_catching_up) in [
            (HEARTBEAT, 500, true),
            (HEARTBEAT, 1, true),
            (HEARTBEAT, 0, false),
            (HEARTBEAT, 500, false),
            (LEASE, 0, false),
            (LEASE, 500, true),
            (HEARTBEAT, 0, false),
        ] {
            now += silence;
            following.heard(now, backlog);
            assert_eq!(following.is_catching_up(), is_catching_up, "{now:?}");
        }
    }
}
