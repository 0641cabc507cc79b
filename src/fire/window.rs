//! The window of one group onto its due index: the next due times in memory, bounded in number, and the tasks that are being
//! fired.
//!
//! Pure; `fire/group.rs` calls it under a lock.
//! The invariant: every entry of the due index before the window's end is in the window, belongs to a busy task, or is at or
//! after the mark of its target's lane or of its namespace. The window holds nothing after its end, and a lane holds nothing after its mark. So
//! entries may be dropped only at the end or at a mark, because only those are scanned again. An entry that is no longer in the
//! index does no harm: the task is read before anything is fired.
//! `window/lanes.rs` holds the entries, `window/scan.rs` reads them from the index, and `window/lane_shares.rs` shares the lanes
//! among namespaces. `window/sends.rs` tells a delete who won, and `window/ahead.rs` what is due soon.

use std::collections::{BTreeMap, HashMap, hash_map};

use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::target::Target;
use xcron_runtime::fast_map::FastMap;
use xcron_types::id::TaskKey;

use lanes::{Lanes, lane_of};

mod ahead;
mod jobs;
mod lane_shares;
mod lanes;
mod scan;
mod sends;

pub use ahead::{ToPrepare, UpcomingFires};
pub(crate) use lane_shares::next_page_start;
pub use scan::Refill;

/// A position in the due index: instant in milliseconds, and task.
pub type DuePosition = (u64, TaskKey);

const LOWEST_KEY: TaskKey = TaskKey([0; 16]);
/// A node that has not looked for work for so long was suspended, in milliseconds. It looks at least once a second.
const STANDSTILL_MS: u64 = 3_000;
/// Most expired records that are taken at once.
const EXPIRING_MAX: usize = 64;

/// What one worker does for a task at a time: its fires, or the calls that tell of their outcomes. These do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Work {
    pub key: TaskKey,
    /// The calls to `on_result`.
    pub is_result: bool,
}

impl Work {
    fn of(key: TaskKey, entry: DueEntry) -> Self {
        let is_result = entry.kind == TimerKind::Result;
        Self { key, is_result }
    }
}

/// Identifies work that was taken from the window. It is needed to release it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub work: Work,
    /// The leadership under which it was taken.
    pub generation: u64,
    /// Its number within that leadership.
    pub number: u64,
    /// The target for which it was taken.
    pub target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The dispatcher has it in a queue. Nothing has started.
    Queued,
    /// An attempt is being made, prepared or reported.
    Begun,
    /// Deferred until this instant, and then taken again.
    Deferred(u64),
}

/// A task that is queued, in flight or deferred.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Busy {
    ticket: Ticket,
    phase: Phase,
    /// The dispatcher has it, and will release it even after the leadership has ended. The group's own loop does not.
    is_dispatched: bool,
    /// The earliest instant for which it was taken.
    at_ms: u64,
    /// It was deleted or updated after its fire had started: nothing more of it may start.
    cancelled: bool,
    /// It counts neither for its lane nor for the window, because it has a bound of its own: only its outcome is left to record,
    /// or it is on a slow path.
    is_aside: bool,
    /// It has claimed an at-most-once run, or has begun under an earlier leadership.
    owes_outcome: bool,
    /// The latest due time whose request has passed its last look under this ticket.
    sent_due_ms: Option<u64>,
    /// Entries of the task that became due while it was busy. They are put back when it is released.
    again: Vec<(u64, DueEntry)>,
}

/// The next due times of a group, under one leadership.
#[derive(Debug)]
pub struct Window {
    generation: u64,
    /// Since when this node could fire without interruption. Earlier due times are misfires. `None` until it can fire.
    firing_since_ms: Option<u64>,
    ignores_standstills: bool,
    /// When this node has last looked for work, in milliseconds since the Unix epoch.
    looked_ms: u64,
    /// The end of the window.
    end: DuePosition,
    /// The first instant that no finished scan has reached. The end of the window is set before its scan. `None` before the first
    /// scan.
    read_to_ms: Option<u64>,
    lanes: Lanes,
    busy: FastMap<Work, Busy>,
    /// Number of busy tasks that are set aside.
    aside: usize,
    /// Deferred tasks, by the end of their delay. They are not in the lanes, because they are at no position of the index.
    deferred: BTreeMap<(u64, Work), DueEntry>,
    /// Tickets of tasks that were cancelled before they started. The dispatcher still has them, and they count for their lane.
    stale: HashMap<u64, Target>,
    next_number: u64,
    /// Number of entries in the `again` lists of all busy tasks.
    held: usize,
    scans: scan::Scans,
    lane_shares: lane_shares::LaneShares,
    sends: sends::Sends,
    ahead: ahead::Ahead,
    /// The latest instant for which an entry was taken.
    latest_dispatched_ms: u64,
    entries_max: usize,
}

/// What happens to a task that is released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing more than the window already knows.
    Nothing,
    /// It was taken too early: these are its entries in the index.
    PutBack(Vec<(u64, DueEntry)>),
    /// It could not be fired now: it stays busy, and is taken again at this instant.
    Defer(u64, DueEntry),
}

/// Work that had started when its window was closed.
pub type Dispatched = HashMap<Work, Ticket>;

/// An entry that was taken, with its instant.
pub type Taken = (u64, DueEntry, Ticket);

impl Busy {
    fn new(ticket: Ticket, phase: Phase, is_dispatched: bool, at_ms: u64) -> Self {
        Self {
            ticket,
            phase,
            is_dispatched,
            at_ms,
            cancelled: false,
            is_aside: false,
            owes_outcome: false,
            sent_due_ms: None,
            again: Vec::new(),
        }
    }
}

impl Window {
    /// An empty window that begins at the group's low-water mark.
    pub fn new(generation: u64, low_water_ms: u64, entries_max: usize) -> Self {
        Self {
            generation,
            firing_since_ms: None,
            ignores_standstills: false,
            looked_ms: 0,
            end: (low_water_ms, LOWEST_KEY),
            read_to_ms: None,
            lanes: Lanes::default(),
            busy: FastMap::default(),
            aside: 0,
            deferred: BTreeMap::new(),
            stale: HashMap::new(),
            next_number: 0,
            held: 0,
            scans: scan::Scans::default(),
            lane_shares: lane_shares::LaneShares::default(),
            sends: sends::Sends::new(generation),
            ahead: ahead::Ahead::default(),
            latest_dispatched_ms: 0,
            entries_max,
        }
    }

    /// Takes over the fires that had started under earlier leaderships. Until they are released, no other attempt of these tasks
    /// starts on this node.
    pub fn inherit(&mut self, dispatched: Dispatched) {
        // Its due times are in the index, and are scanned like all others.
        for (work, ticket) in dispatched {
            self.lanes.take_over(ticket.target);
            let mut busy = Busy::new(ticket, Phase::Begun, true, u64::MAX);
            busy.owes_outcome = true;
            self.busy.insert(work, busy);
        }
    }

    /// Continues the ticket numbers of an earlier window, which may belong to the same leadership. So all tickets are different.
    pub fn continue_numbers(&mut self, former: &Self) {
        self.next_number = former.next_number;
    }

    /// Closes the window. Returns the fires that had started. Queued fires never start, because their tickets are no longer
    /// valid.
    pub fn close(self) -> Dispatched {
        let begun = self.busy.into_iter();
        let begun = begun.filter(|(_, busy)| busy.is_dispatched && busy.phase == Phase::Begun);
        begun.map(|(work, busy)| (work, busy.ticket)).collect()
    }

    /// Entries held in memory: due times, busy tasks, and marks.
    pub fn held_entries(&self) -> usize {
        self.lanes.held() + self.lanes.marks() + (self.busy.len() - self.aside) + self.stale.len() + self.held
    }

    /// An entry was added to the index.
    pub fn added(&mut self, at_ms: u64, key: TaskKey, entry: DueEntry) {
        let (at, lane) = ((at_ms, key), lane_of(entry));
        self.note_added(at, entry);
        if self.lanes.is_left(lane, at) {
            return self.scans.touched(lane, at);
        }
        self.hold(at, entry);
    }

    /// Holds an entry if it is within the window. Later ones are scanned.
    fn hold(&mut self, at: DuePosition, entry: DueEntry) {
        if at < self.end && !self.lanes.is_left(lane_of(entry), at) {
            self.lanes.insert(at, entry);
            self.fit();
        }
    }

    /// An entry was removed from the index.
    pub fn removed(&mut self, at_ms: u64, key: TaskKey, entry: DueEntry) {
        self.lanes.remove((at_ms, key), lane_of(entry));
        if let Some(busy) = self.busy.get_mut(&Work::of(key, entry)) {
            let before = busy.again.len();
            busy.again.retain(|(again_ms, _)| *again_ms != at_ms);
            self.held -= before - busy.again.len();
        }
    }

    /// The task was deleted or updated. After this returns, no fire that was taken before can start.
    pub fn cancelled(&mut self, key: TaskKey) {
        for is_result in [false, true] {
            self.cancel(Work { key, is_result });
        }
    }

    fn cancel(&mut self, work: Work) {
        let Some(busy) = self.busy.get_mut(&work) else { return };
        busy.cancelled = true;
        let (phase, ticket) = (busy.phase, busy.ticket);
        match phase {
            Phase::Begun => {}
            // Its ticket may stay queued for minutes, and must not begin to count for the lane.
            Phase::Queued if busy.is_aside => self.forget(work),
            // The new revision does not wait in the queue of the old target.
            Phase::Queued => {
                self.stale.insert(ticket.number, ticket.target);
                self.lanes.take_over(ticket.target);
                self.forget(work);
            }
            Phase::Deferred(until_ms) => {
                self.deferred.remove(&(until_ms, work));
                self.forget(work);
            }
        }
    }

    /// The task is not busy any more. Entries that became due since then are put back.
    fn forget(&mut self, work: Work) {
        let Some(busy) = self.busy.remove(&work) else { return };
        if busy.is_aside {
            self.aside -= 1;
        } else {
            self.give_back(busy.ticket.target);
        }
        self.held -= busy.again.len();
        self.put_back(work.key, busy.again);
    }

    fn give_back(&mut self, lane: Target) {
        self.lanes.give_back(lane);
        if !self.lanes.has_taken(lane) {
            self.lane_shares.leave(lane);
        }
    }

    /// Puts entries of the index back into the window.
    fn put_back(&mut self, key: TaskKey, entries: impl IntoIterator<Item = (u64, DueEntry)>) {
        for (at_ms, entry) in entries {
            self.hold((at_ms, key), entry);
        }
    }

    fn ticket(&mut self, work: Work, target: Target) -> Ticket {
        self.next_number += 1;
        Ticket {
            work,
            generation: self.generation,
            number: self.next_number,
            target,
        }
    }

    /// Takes up to `limit` fires that are due. Their tasks are busy until [`Self::released`]. `quota` returns how many fires of a
    /// target may be taken at the same time.
    pub fn take_due(&mut self, now_ms: u64, limit: usize, quota: impl Fn(Target) -> usize) -> Vec<Taken> {
        let mut taken = Vec::new();
        while taken.len() < limit
            && let Some(first) = self.deferred.first_entry()
            && first.key().0 <= now_ms
        {
            let ((until_ms, work), entry) = first.remove_entry();
            let Some(target) = self.busy.get(&work).map(|busy| busy.ticket.target) else {
                continue;
            };
            let ticket = self.ticket(work, target);
            if let Some(busy) = self.busy.get_mut(&work) {
                (busy.phase, busy.ticket) = (Phase::Queued, ticket);
                taken.push((until_ms, entry, ticket));
            }
        }
        while taken.len() < limit {
            let (most, lane_shares, entries_max) = (self.taken_max(), &self.lane_shares, self.entries_max);
            let quota = |target| match quota(target) {
                asked if asked <= most => asked,
                asked => asked.min(most.max(lane_shares.taken_max(target, entries_max))),
            };
            let Some((at, entry)) = self.lanes.take(now_ms, quota) else {
                break;
            };
            taken.extend(self.take(at, entry, Phase::Queued));
        }
        taken
    }

    /// Takes up to `limit` due fires of one lane, which start at once. `quota` is how many of it may be taken at the same time.
    pub fn take_due_of(&mut self, lane: Target, now_ms: u64, limit: usize, quota: usize) -> Vec<Ticket> {
        let most = self.taken_max().max(self.lane_shares.taken_max(lane, self.entries_max));
        let mut taken = Vec::new();
        while taken.len() < limit
            && let Some((at, entry)) = self.lanes.take_of(lane, now_ms, quota.min(most))
        {
            taken.extend(self.take(at, entry, Phase::Queued).map(|(.., ticket)| ticket));
        }
        taken
    }

    /// Lets the next fire of this ticket's lane be taken, although the ticket is not released yet. Returns
    /// whether half of the lane's quota is free.
    pub fn set_aside(&mut self, ticket: &Ticket) -> bool {
        let busy = self.busy.get_mut(&ticket.work);
        if let Some(busy) = busy.filter(|busy| busy.ticket == *ticket && !busy.is_aside) {
            busy.is_aside = true;
            self.aside += 1;
            self.give_back(ticket.target);
        }
        self.lanes.is_half_free(ticket.target)
    }

    /// Whether the outcome of this task's run waits to be recorded.
    pub fn is_aside(&self, key: TaskKey) -> bool {
        self.aside > 0 && (self.busy.get(&Work { key, is_result: false })).is_some_and(|busy| busy.is_aside)
    }

    /// Takes some expired records.
    pub fn take_expired(&mut self, now_ms: u64) -> Vec<Taken> {
        let mut taken = Vec::new();
        while taken.len() < EXPIRING_MAX
            && let Some((at, entry)) = self.lanes.take_housekeeping(now_ms)
        {
            taken.extend(self.take(at, entry, Phase::Begun));
        }
        taken
    }

    fn take(&mut self, (at_ms, key): DuePosition, entry: DueEntry, phase: Phase) -> Option<Taken> {
        let target = lane_of(entry);
        let work = Work::of(key, entry);
        let ticket = self.ticket(work, target);
        self.latest_dispatched_ms = self.latest_dispatched_ms.max(at_ms);
        match self.busy.entry(work) {
            hash_map::Entry::Occupied(busy) => {
                busy.into_mut().again.push((at_ms, entry));
                self.held += 1;
                self.give_back(target);
                None
            }
            hash_map::Entry::Vacant(place) => {
                place.insert(Busy::new(ticket, phase, entry.kind != TimerKind::Expire, at_ms));
                Some((at_ms, entry, ticket))
            }
        }
    }

    /// The dispatcher starts a queued task. `false` if it may not start any more: release it then.
    pub fn begin(&mut self, ticket: &Ticket) -> bool {
        let is_valid = self.may_start(ticket);
        if is_valid && let Some(busy) = self.busy.get_mut(&ticket.work) {
            busy.phase = Phase::Begun;
        }
        is_valid
    }

    /// Whether an attempt for a run of the task is being made or reported.
    pub fn has_begun(&self, key: TaskKey) -> bool {
        let busy = self.busy.get(&Work { key, is_result: false });
        busy.is_some_and(|busy| busy.phase == Phase::Begun)
    }

    /// Whether an attempt of this ticket may start now.
    pub fn may_start(&self, ticket: &Ticket) -> bool {
        let busy = self.busy.get(&ticket.work);
        ticket.generation == self.generation && busy.is_some_and(|busy| busy.ticket == *ticket && !busy.cancelled)
    }

    /// The holder of this ticket has finished with the task.
    pub fn released(&mut self, ticket: &Ticket, next: Next) {
        if ticket.generation == self.generation
            && let Some(target) = self.stale.remove(&ticket.number)
        {
            return self.give_back(target);
        }
        let work = ticket.work;
        let Some(busy) = self.busy.get_mut(&work) else { return };
        // A late release from an earlier leadership must not release a task that this one has taken.
        if busy.ticket != *ticket || matches!(busy.phase, Phase::Deferred(_)) {
            return;
        }
        busy.sent_due_ms = None;
        match next {
            // A cancelled task need not be deferred, and a new leadership scans the index itself.
            Next::Defer(until_ms, entry) if !busy.cancelled && ticket.generation == self.generation => {
                busy.phase = Phase::Deferred(until_ms);
                if std::mem::take(&mut busy.is_aside) {
                    self.aside -= 1;
                    self.lanes.take_over(ticket.target);
                }
                self.deferred.insert((until_ms, work), entry);
            }
            Next::Defer(..) | Next::Nothing => self.forget(work),
            Next::PutBack(entries) => {
                self.forget(work);
                self.put_back(work.key, entries);
            }
        }
    }

    /// This node can fire from `now_ms` on: it leads, and its clock is trusted.
    pub fn begin_firing(&mut self, now_ms: u64) {
        self.firing_since_ms = Some(now_ms);
    }

    /// Stops taking jumps of the clock for standstills, because a test clock jumps while the node could fire.
    pub(crate) fn ignore_standstills(&mut self) {
        self.ignores_standstills = true;
    }

    /// This node can fire at `now_ms`. Returns since when it could without interruption: if it has not looked for work for some
    /// seconds, it stood still.
    pub fn note_firing(&mut self, now_ms: u64) -> u64 {
        let stood_still = !self.ignores_standstills && now_ms > self.looked_ms.saturating_add(STANDSTILL_MS);
        self.looked_ms = now_ms;
        let since_ms = self.firing_since_ms.filter(|_| !stood_still).unwrap_or(now_ms);
        self.firing_since_ms = Some(since_ms);
        since_ms
    }

    /// Releases all deferred tasks: the clock that set their delay was wrong.
    pub fn release_deferred(&mut self, now_ms: u64) {
        for ((_, work), entry) in std::mem::take(&mut self.deferred) {
            if let Some(busy) = self.busy.get_mut(&work) {
                busy.phase = Phase::Deferred(now_ms);
                self.deferred.insert((now_ms, work), entry);
            }
        }
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The earliest instant at which something can be taken.
    pub fn next_due_ms(&self) -> Option<u64> {
        let deferred = self.deferred.first_key_value().map(|((at_ms, _), _)| *at_ms);
        self.lanes.first().map(|at| at.0).into_iter().chain(deferred).min()
    }

    /// The first instant after the window.
    pub fn end_ms(&self) -> u64 {
        self.end.0
    }

    /// Whether the loop has work at `now_ms`: something is due, or there is a part of the index to read.
    pub fn has_work(&self, now_ms: u64) -> bool {
        let is_due = self.next_due_ms().is_some_and(|at_ms| at_ms <= now_ms);
        is_due || (self.end.0 <= now_ms && self.has_room()) || self.can_read_lanes() || self.can_read_dropped(now_ms)
    }

    /// Number of entries that are due and not taken yet, without expired records.
    pub fn overdue(&self, now_ms: u64) -> usize {
        self.lanes.count_before(now_ms)
    }

    /// Every due time before this instant has its outcome, as far as the window knows without reading the index. `None` before
    /// the first scan.
    pub fn finished_before_ms(&self) -> Option<u64> {
        let unfinished = self.oldest_of_each_flow().into_iter().map(|(at_ms, _)| at_ms);
        Some(unfinished.fold(self.scanned_to_ms()?, u64::min))
    }

    /// The window knows of every due time before this instant. `None` before the first scan.
    pub fn scanned_to_ms(&self) -> Option<u64> {
        Some(self.read_to_ms?.min(self.end.0))
    }

    /// The oldest due time without an outcome of each flow, and the oldest of the flows that have no room in memory.
    pub fn oldest_of_each_flow(&self) -> Vec<DuePosition> {
        let mut oldest: BTreeMap<Target, DuePosition> = self.lanes.oldest_of_each().collect();
        for (work, busy) in self.busy.iter().filter(|(_, busy)| busy.is_dispatched) {
            let at_ms = busy.again.iter().map(|(at_ms, _)| *at_ms).fold(busy.at_ms, u64::min);
            let position = oldest.entry(busy.ticket.target).or_insert((at_ms, work.key));
            *position = (at_ms, work.key).min(*position);
        }
        oldest.into_values().chain(self.lane_shares.oldest()).collect()
    }
}

#[cfg(test)]
mod tests;
