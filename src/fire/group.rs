//! The firing loop of one group: opens the window when this node becomes leader, keeps it filled, and queues fires that are due.
//!
//! It sleeps until the next due time. After waking, the wall clock decides what is due, not the length of the sleep.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::{Dispatcher, Queued};
use crate::metrics::Metrics;
use crate::upgrade::{try_upgrade, upgrade_when_possible};
use crate::window::{Next, Refill, Ticket, Window, next_page_start};
use crate::windows::Windows;
use xcron_cluster::raft::{Group, Leadership};
use xcron_cluster::router::LeaderHints;
use xcron_core::features::jobs::JobWatch;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{EncodedOps, Op};
use xcron_runtime::blocking::Blocking;
use xcron_runtime::clock::Clock;
use xcron_runtime::events::Event;
use xcron_runtime::failure::Failure;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::{Due, GroupStore, StoreError};
use xcron_types::id::TaskKey;

/// Most entries that are taken from the window at once.
const TAKEN_MAX: usize = 256;
/// Longest sleep. It limits how late a forward jump of the wall clock is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// How often an untrusted clock is checked again.
const DISTRUST_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often expired records are searched for.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);
/// How often overdue jobs are searched for.
const JOBS_EVERY: Duration = Duration::from_secs(1);
/// Both on the test clock, whose advance waits for them.
const FROZEN_EVERY: Duration = Duration::from_millis(5);
const LOW_WATER_EVERY: Duration = Duration::from_secs(10);

pub struct GroupFiring {
    pub group: Group,
    pub windows: Windows,
    pub dispatcher: Dispatcher,
    /// Knows which releases the nodes run.
    pub nodes: Arc<dyn LeaderHints>,
    pub clock: Arc<dyn Clock>,
    pub trusted_clock: TrustedClock,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
    /// Runs the raising of the low-water mark, which walks over removed rows.
    pub blocking: Arc<dyn Blocking>,
    pub metrics: Arc<Metrics>,
    /// How far ahead the window reaches, in milliseconds.
    pub window_ms: u64,
    /// Most entries of this group in memory.
    pub entries_max: usize,
}

impl GroupFiring {
    /// Follows the group's leadership until the node stops.
    pub async fn run(self) {
        let mut leadership = self.group.leadership();
        let mut told = None;
        loop {
            let now = *leadership.borrow_and_update();
            let generation = now.map(|lead| lead.generation);
            if generation != told {
                let group = self.group.id();
                self.dispatcher.events().tell(Event::Leader { group, generation });
                told = generation;
            }
            let changed = match now {
                None => tokio::select! {
                    biased;
                    changed = leadership.changed() => changed,
                    fault = self.follow() => return self.failure.report(fault.to_string()),
                },
                Some(lead) => tokio::select! {
                    biased;
                    changed = leadership.changed() => changed,
                    fault = self.lead(lead) => return self.failure.report(fault.to_string()),
                },
            };
            self.windows.of(self.group.id()).close();
            self.dispatcher.forget(self.group.id());
            self.group.store().expire_prepared(u64::MAX);
            if changed.is_err() {
                return;
            }
        }
    }

    /// Raises the low-water mark while another node leads, so that a new leader need not scan old due times. Ends only after a
    /// fault of the store.
    async fn follow(&self) -> StoreError {
        loop {
            tokio::time::sleep(self.until_next(LOW_WATER_EVERY)).await;
            if let Err(fault) = self.raise_low_water(self.trusted_clock.best_ms()).await {
                return fault;
            }
        }
    }

    /// Fires the tasks of the group under one leadership, and drops expired records. Ends only after a fault of the store.
    async fn lead(&self, lead: Leadership) -> StoreError {
        // This comes first, so that even the first runs of a new cluster follow this release's rules.
        if let Err(fault) = try_upgrade(&self.group, self.nodes.as_ref()).await {
            return fault;
        }

        self.dispatcher.note_leading();
        tokio::select! {
            biased;
            fault = self.fire(lead) => fault,
            fault = self.keep_low_water(lead) => fault,
            fault = self.end_overdue_jobs(lead) => fault,
            fault = upgrade_when_possible(&self.group, self.nodes.as_ref()) => fault,
            never = self.expire() => never,
        }
    }

    /// Checks once for entries below the low-water mark, which no window would find. Then it raises the mark from time to time.
    /// It runs beside the firing, which never waits for it.
    async fn keep_low_water(&self, lead: Leadership) -> StoreError {
        let store = self.group.store().clone();
        match self.blocking.run(move || store.heal_low_water()).await {
            Err(fault) => return fault,
            Ok(None) => {}
            Ok(Some((at_ms, ..))) => {
                tracing::error!(
                    group = self.group.id().0,
                    at_ms,
                    "found due times below this replica's low-water mark; running them now. This is a bug in xcron"
                );
                self.metrics.low_water_healed.inc();
                self.open_window(lead);
                self.windows.of(self.group.id()).wake();
            }
        }
        loop {
            if let Some(now_ms) = self.trusted_clock.wall_ms()
                && let Err(fault) = self.raise_low_water(now_ms).await
            {
                return fault;
            }
            tokio::time::sleep(self.until_next(LOW_WATER_EVERY)).await;
        }
    }

    /// The time to the next multiple of `interval`. So the loops of all groups wake together, which costs an idle node little more than
    /// one of them.
    fn until_next(&self, interval: Duration) -> Duration {
        let (now, secs) = (self.clock.monotonic(), interval.as_secs());
        Duration::from_secs((now.as_secs() / secs + 1) * secs).saturating_sub(now)
    }

    fn until_look(&self, interval: Duration) -> Duration {
        self.clock.frozen().map_or(self.until_next(interval), |_| FROZEN_EVERY)
    }

    async fn raise_low_water(&self, to_ms: u64) -> Result<(), StoreError> {
        let store = self.group.store().clone();
        self.blocking.run(move || store.raise_low_water(to_ms)).await.map(drop)
    }

    fn open_window(&self, lead: Leadership) {
        let low_water_ms = self.group.store().low_water_ms();
        let window = Window::new(lead.generation, low_water_ms, self.entries_max);
        self.windows.of(self.group.id()).open(window);
        // A task that was created below the mark a moment ago found no window.
        let lowered_ms = self.group.store().low_water_ms();
        if lowered_ms < low_water_ms {
            let window = Window::new(lead.generation, lowered_ms, self.entries_max);
            self.windows.of(self.group.id()).open(window);
        }
    }

    async fn fire(&self, lead: Leadership) -> StoreError {
        self.open_window(lead);
        loop {
            let now_ms = self.trusted_ms().await;
            // For the first round, and for the first one after another window was replaced.
            self.windows.of(self.group.id()).with(|window| {
                window.note_earlier_leaders(|| self.trusted_clock.latest_anywhere_ms());
                if self.trusted_clock.is_frozen() {
                    window.ignore_standstills();
                }
                window.note_firing(now_ms);
            });
            match self
                .read(now_ms)
                .and_then(|has_read| Ok(self.queue_due(now_ms)? || has_read))
            {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => self.sleep(now_ms).await,
                Err(fault) => return fault,
            }
        }
    }

    /// Waits until the wall clock is trusted. Tasks that were deferred by the untrusted clock are released.
    async fn trusted_ms(&self) -> u64 {
        let mut was_doubted = false;
        loop {
            self.windows.of(self.group.id()).note_round();
            if let Some(now_ms) = self.trusted_clock.wall_ms() {
                if was_doubted {
                    self.windows.of(self.group.id()).with(|window| {
                        window.release_deferred(now_ms);
                        window.begin_firing(now_ms);
                    });
                }
                return now_ms;
            }
            was_doubted = true;
            tokio::time::sleep(DISTRUST_POLL_INTERVAL).await;
        }
    }

    /// Fills the window from the due index. Returns whether there was anything to read.
    fn read(&self, now_ms: u64) -> Result<bool, StoreError> {
        let shared = self.windows.of(self.group.id());
        let store = self.group.store();

        if let Some(lanes) = shared.with(Window::lanes_to_shed).flatten() {
            let by_namespace = self.dispatcher.lane_owners().sort_by_namespace(store, lanes)?;
            shared.with(|window| window.shed_lanes(&by_namespace));
        }

        // Extend the window if it reaches less than half as far as it should.
        let mut has_read = false;
        let refill = shared.with(|window| {
            if window.end_ms() >= now_ms + self.window_ms / 2 {
                return None;
            }
            window.begin_refill(now_ms + self.window_ms)
        });
        if let Some(mut refill) = refill.flatten() {
            let began = self.clock.monotonic();
            let found = scan(store, &mut refill)?;
            let took = self.clock.monotonic().saturating_sub(began);
            self.metrics.refill.observe(took);

            shared.with(|window| window.end_refill(refill, found.into_iter()));
            has_read = true;
        }

        // Read the entries that were left in the index for some targets.
        if let Some(mut lanes) = shared.with(Window::begin_lanes).flatten() {
            let found = scan(store, &mut lanes)?;
            shared.with(|window| window.end_lanes(lanes, &found));
            has_read = true;
        }

        // Read the entries that were left in the index for a namespace.
        if let Some((namespace, mut part)) = shared.with(|window| window.begin_dropped(now_ms)).flatten() {
            let mut found = scan(store, &mut part)?;
            part.stopped_at = next_page_start(&part, &found);

            // Another namespace's dropped runs would only be dropped again.
            self.dispatcher.lane_owners().remove_foreign(&namespace, &mut found);
            shared.with(|window| window.end_dropped(&namespace, part, &found));
            has_read = true;
        }
        Ok(has_read)
    }

    /// Queues the fires that are due. `true` if there was one.
    fn queue_due(&self, now_ms: u64) -> Result<bool, StoreError> {
        let shared = self.windows.of(self.group.id());
        // A burst asks for the same target again and again.
        let last = Cell::new(None);
        let most = |target| {
            let known = last.get().filter(|(asked, _)| *asked == target);
            let most = known.map_or_else(|| self.dispatcher.per_group_max(target), |(_, most)| most);
            last.set(Some((target, most)));
            most
        };
        let taken = shared.with(|window| window.take_due(now_ms, TAKEN_MAX, most));
        let taken = taken.unwrap_or_default();
        if taken.is_empty() {
            return Ok(false);
        }
        let queued = |(due_ms, _, ticket): (_, _, Ticket)| (Queued::new(self.group.id(), ticket), due_ms);
        self.dispatcher.queue_due(&self.group, taken.into_iter().map(queued))?;
        Ok(true)
    }

    /// Drops expired records in small batches. Fires never wait for this, and it slows down while some are due.
    async fn expire(&self) -> ! {
        let shared = self.windows.of(self.group.id());
        loop {
            let now_ms = self.trusted_clock.wall_ms();
            let taken = now_ms.and_then(|now_ms| shared.with(|window| window.take_expired(now_ms)));
            let taken = taken.unwrap_or_default();
            let at_ms = now_ms.unwrap_or_default();
            let keys = taken.iter().map(|(.., ticket)| ticket.work.key);
            let is_recorded = !taken.is_empty() && self.propose_expiries(keys.collect(), at_ms).await;
            for (due_ms, entry, ticket) in taken {
                // If the operation was not recorded, the entry is still in the index.
                let next = if is_recorded {
                    Next::Nothing
                } else {
                    Next::PutBack(vec![(due_ms, entry)])
                };
                shared.with(|window| window.released(&ticket, next));
            }
            let is_due = shared.with(|window| window.next_due_ms().is_some_and(|due_ms| due_ms <= at_ms));
            if !is_recorded || is_due != Some(false) {
                tokio::time::sleep(self.until_look(EXPIRE_EVERY)).await;
            }
        }
    }

    /// Proposes the removal of these records together, and returns whether the removal was applied.
    async fn propose_expiries(&self, keys: Vec<TaskKey>, at_ms: u64) -> bool {
        let includes_failures = self.dispatcher.expires_open_failures();

        let mut ops = EncodedOps::default();
        for key in keys {
            let op = if includes_failures {
                Op::Tracking(Box::new(TrackingOp::ExpireWithFailures { key, at_ms }))
            } else {
                Op::Expire { key, at_ms }
            };
            let overflow = ops.push(&op);
            assert!(overflow.is_none(), "`EXPIRING_MAX` removals fit into one log entry");
        }
        self.group.propose_all_waiting(ops).await.is_ok()
    }

    /// Ends the long jobs that have not reported in time. It needs no permit, so no limit or pause of a flow delays it. Ends only after a
    /// fault of the store.
    async fn end_overdue_jobs(&self, lead: Leadership) -> StoreError {
        let shared = self.windows.of(self.group.id());
        loop {
            tokio::time::sleep(self.until_look(JOBS_EVERY)).await;
            let mut may_go_on = true;
            while may_go_on
                && let Some(now_ms) = self.trusted_clock.wall_ms()
                && let Some((since_ms, keys)) = shared.with(|window| window.take_overdue_jobs(now_ms)).flatten()
            {
                let watch = JobWatch {
                    generation: lead.generation,
                    // A step of the test clock is no interruption.
                    since_ms: self.clock.frozen().map_or(since_ms, |_| 0),
                    now_ms,
                };
                let ends = keys
                    .iter()
                    .map(|key| self.dispatcher.end_overdue(&self.group, *key, watch));
                for (key, ended) in keys.iter().zip(futures_util::future::join_all(ends).await) {
                    // What is still in the index must be in the window.
                    match ended {
                        Ok(None) => {}
                        Ok(Some((at_ms, entry))) => {
                            may_go_on &= at_ms > now_ms;
                            shared.with(|window| window.added(at_ms, *key, entry));
                        }
                        Err(fault) => return fault,
                    }
                }
                // More of them may have been left in the index.
                shared.wake();
            }
        }
    }

    /// Waits for the next due time, the end of a full window, or a change.
    async fn sleep(&self, now_ms: u64) {
        let shared = self.windows.of(self.group.id());
        let plan = shared.with(|window| (window.next_due_ms(), window.end_ms(), window.next_reload_ms(now_ms)));
        let Some((next_due_ms, end_ms, reload_ms)) = plan else {
            return;
        };
        // If the window ends in the past, it is full of busy tasks. Their release wakes this loop.
        let end_ms = if end_ms > now_ms { end_ms } else { u64::MAX };
        let wake_ms = next_due_ms.into_iter().chain(reload_ms).fold(end_ms, u64::min);
        let sleep = Duration::from_millis(wake_ms.saturating_sub(now_ms)).min(self.until_next(SLEEP_MAX));
        let planned = self.clock.monotonic() + sleep;
        tokio::select! {
            biased;
            () = shared.woken() => {}
            () = tokio::time::sleep(sleep) => {}
        }
        if next_due_ms.is_some_and(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms)) <= sleep) {
            let now = self.clock.monotonic();
            self.dispatcher.pace().note_lag(now.saturating_sub(planned), now);
        }
    }
}

fn scan(store: &GroupStore, part: &mut Refill) -> Result<Vec<Due>, StoreError> {
    let scanned = store.dues_bounded(part.from, part.to_ms, part.limit)?;
    part.stopped_at = scanned.stopped_at;
    Ok(scanned.found)
}
