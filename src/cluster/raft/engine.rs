//! The one loop over all groups of a node.
//!
//! A turn collects the work of every group that has some. That becomes one batch for the log, one frame for each peer, and one
//! call of the applier, so the number of groups costs little. A turn never waits for more work, the disk or the network.
//! Started by `groups.rs`. See doc/design/replication.md#the-raft-engine.
//!
//! Each group has up to four log entries in flight. This makes entries smaller, but with only one in flight, an
//! operation would wait for up to two fsyncs.
//!
//! A batch never waits to fill. Operations that arrive while one batch is written form the next, so batches grow with
//! disk latency.
//!
//! - An entry holds at most 512 operations and 512 KiB. More would only delay the group's other work.
//! - An fsync covers at most 256 jobs (four entries for each of 64 groups) or 1 MiB, which takes about as long to
//!   write as to sync.
//!
//! Before changing one of these limits, watch `xcron_proposal_batch_ops` and `xcron_log_batch_jobs` under
//! `xcron bench`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;

use crate::raft::group::Shared;
use crate::raft::outbox::Outbox;
use crate::raft::replica::{HEARTBEAT, Turn};
use crate::raft::sending::Jobs;
use crate::raft::slots::Slots;
use xcron_types::id::GroupId;

/// Shortest time between two looks at the election timers of all groups.
const ELECTION_GRID: Duration = Duration::from_millis(5);

struct Engine {
    shared: Arc<Shared>,
    slots: Arc<Slots>,
    outbox: Outbox,
    jobs: Jobs,
    turn: Turn,
    woken: Vec<GroupId>,
    /// When the next heartbeats are due, and the next look at the timers.
    beat_at: Duration,
    timers_at: Duration,
}

/// Starts the loop, which runs until its task is aborted. Not `async`, so that the loop is compiled with this crate's optimisation.
pub(super) fn spawn(shared: Arc<Shared>, slots: Arc<Slots>) -> JoinHandle<()> {
    tokio::spawn(run(shared, slots))
}

async fn run(shared: Arc<Shared>, slots: Arc<Slots>) {
    let _guard = shared.parts.failure.on_panic("the Raft loop");
    let mut engine = Engine {
        outbox: Outbox::new(shared.parts.call.clone()),
        shared: shared.clone(),
        slots,
        jobs: Jobs::default(),
        turn: Turn::default(),
        woken: Vec::new(),
        beat_at: Duration::ZERO,
        timers_at: Duration::ZERO,
    };
    let (mut alarm, mut alarm_at) = (pin!(sleep(Duration::ZERO)), Duration::ZERO);
    loop {
        tokio::select! {
            biased;
            () = &mut alarm => alarm_at = Duration::MAX,
            () = shared.wake.any() => {}
        }
        // Requests and frames that have arrived already get into this turn.
        yield_now().await;
        engine.take_turn();
        let next = engine.timers_at.min(engine.outbox.due_at());
        if next < alarm_at {
            alarm_at = next;
            alarm.set(sleep(next.saturating_sub(engine.turn.now)));
        }
    }
}

impl Engine {
    fn take_turn(&mut self) {
        let batch = self.shared.parts.wal.batch();
        self.turn.now = self.shared.parts.clock.monotonic();
        if self.turn.now >= self.timers_at {
            self.check_timers();
        }
        self.shared.wake.take(&mut self.woken);
        for group in self.woken.iter().filter_map(|id| self.slots.get(*id)) {
            group.with(|replica| {
                replica.advance(&mut self.turn);
                self.timers_at = self.timers_at.min(replica.stands_after(self.turn.now));
            });
        }
        drop(batch);
        self.outbox.send(self.turn.messages.drain(..), self.turn.now);
        self.shared.applier.schedule(self.turn.to_apply.drain(..));
        for job in self.turn.jobs.drain(..) {
            if let Some(group) = self.slots.get(job.group) {
                self.jobs.start(group, job);
            }
        }
    }

    fn check_timers(&mut self) {
        let now = self.turn.now;
        let is_beat = now >= self.beat_at;
        if is_beat {
            self.beat_at = now + HEARTBEAT;
            self.turn.burst = self.shared.burst.tick();
        }
        let mut next = self.beat_at;
        for group in self.slots.iter() {
            group.with(|replica| {
                if is_beat {
                    replica.tick(&mut self.turn);
                }
                replica.check_election(now);
                next = next.min(replica.stands_after(now));
            });
        }
        self.timers_at = next.max(now + ELECTION_GRID);
        // One line for all groups: such a fault usually affects every group that was led here.
        for (why, groups) in std::mem::take(&mut self.turn.stepped_down) {
            tracing::warn!(groups = groups.len(), numbers = ?groups, "{why}");
        }
    }
}
