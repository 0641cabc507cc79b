//! The one engine for all groups of a node.
//!
//! A turn collects the work of every group that has some. That becomes one batch for the log, one frame for each peer, and one
//! call of the applier, so the number of groups costs little. A turn never waits for more work, the disk or the network.
//! Started by `groups.rs`. See doc/design/replication.md#the-raft-engine.
//!
//! Two threads take turns. The *loop* on the runtime takes them for messages and timers. The log's writer takes one before
//! and after each batch, for new proposals and synced entries, because waking the runtime for those costs more than the
//! turn. While the writer waits for its disk, the loop's turns append the proposals, so a disk that hangs is noticed.
//!
//! Each group has up to four log entries in flight. This makes entries smaller, but with only one in flight, an
//! operation would wait for up to two fsyncs.
//!
//! Operations that arrive while one batch is written form the next, so batches grow with disk latency. A batch waits to
//! fill only on a single node whose API is saturated (`storage/wal/run.rs`).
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

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;

use crate::raft::applier::Priority;
use crate::raft::group::Shared;
use crate::raft::machine::Machine;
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
    /// When the loop takes its next turn at the latest.
    alarm_at: Duration,
}

/// Starts the loop, which runs until its task is aborted. Not `async`, so that the loop is compiled with this crate's optimisation.
pub(super) fn spawn(shared: Arc<Shared>, slots: Arc<Slots>) -> JoinHandle<()> {
    tokio::spawn(run(shared, slots))
}

async fn run(shared: Arc<Shared>, slots: Arc<Slots>) {
    let _guard = shared.parts.failure.on_panic("the Raft loop");
    let engine = Arc::new(Mutex::new(Engine {
        outbox: Outbox::new(shared.parts.call.clone()),
        shared: shared.clone(),
        slots,
        jobs: Jobs::default(),
        turn: Turn::default(),
        woken: Vec::new(),
        beat_at: Duration::ZERO,
        timers_at: Duration::ZERO,
        alarm_at: Duration::ZERO,
    }));

    let writers_engine = Arc::downgrade(&engine);
    let runtime = Handle::current();
    let failure = shared.parts.failure.clone();
    let applier = Arc::downgrade(&shared.applier);
    shared.parts.wal.set_feeder(move || {
        if let Some((engine, applier)) = writers_engine.upgrade().zip(applier.upgrade()) {
            let _guard = failure.on_panic("the Raft loop");
            // A turn may start tasks.
            let _entered = runtime.enter();
            // The engine is unlocked again before the write is applied, so that heartbeats never wait for the store.
            let lone_write = engine.lock().take_turn_for_writer();
            if let Some(machine) = lone_write {
                applier.apply_on_caller(machine);
            }
        }
    });

    let mut alarm = pin!(sleep(Duration::ZERO));
    loop {
        let has_rung = tokio::select! {
            biased;
            () = &mut alarm => true,
            () = shared.wake.called() => false,
        };
        // Frames that have arrived already get into this turn.
        yield_now().await;

        let mut engine = engine.lock();
        engine.take_turn();
        shared.applier.schedule(engine.turn.to_apply.drain(..));
        if has_rung || engine.due_at() < engine.alarm_at {
            engine.alarm_at = engine.due_at();
            alarm.set(sleep(engine.alarm_at.saturating_sub(engine.turn.now)));
        }
    }
}

impl Engine {
    fn due_at(&self) -> Duration {
        self.timers_at.min(self.outbox.due_at())
    }

    /// Returns the group whose one committed write is all that there is to apply. The caller must apply it.
    fn take_turn_for_writer(&mut self) -> Option<Arc<Machine>> {
        self.take_turn();
        if self.due_at() < self.alarm_at {
            self.shared.wake.call_loop();
        }

        let to_apply = &mut self.turn.to_apply;
        if matches!(&to_apply[..], [(machine, Priority::Awaited)] if machine.has_lone_write()) {
            return to_apply.pop().map(|(machine, _)| machine);
        }
        self.shared.applier.schedule(to_apply.drain(..));
        None
    }

    /// Leaves the groups with committed entries in `self.turn.to_apply`.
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
