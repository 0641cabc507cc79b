//! Followers that are behind: finds where their logs end, and has old entries or a snapshot sent to them (`sending.rs`). Also the
//! follower's side of a snapshot (`install.rs`), and how much of the log is kept for them (`shorten.rs`).

use std::ops::Range;

use raft_rs::ProgressState;
use raft_rs::eraftpb::Entry;
use tokio::sync::oneshot;

use crate::raft::library;
use crate::raft::records::LogId;
use crate::raft::replica::{CatchUp, CatchUpKind, LEASE, Replica, Turn};
use crate::raft::wire::Body;
use xcron_core::verify::Integrity;
use xcron_types::id::NodeId;

/// A message that searches for the end of a follower's log carries at most this many bytes of entries. It is often refused, and
/// is repeated with every heartbeat.
const PROBE_BYTES_MAX: usize = 4 << 10;

/// A [`CatchUp`] that was handed out. It ends when this value is dropped.
pub(super) struct Running {
    kind: CatchUpKind,
    /// The job is done when the follower has the entry with this index.
    until: u64,
    alive: oneshot::Sender<()>,
}

impl Replica {
    pub(super) fn shorten_probe(&mut self, to: NodeId, body: &mut Body) {
        let is_long = body.entry_bytes() > PROBE_BYTES_MAX;
        if let Body::Append { entries, .. } = body
            && let Some(progress) = self.raft.mut_prs().get_mut(to)
            && progress.state == ProgressState::Probe
        {
            progress.pause();
            if is_long {
                entries.clear();
            }
        }
    }

    /// Draws two conclusions from a follower's answer that the library would miss.
    pub(super) fn correct_progress(&mut self, from: NodeId, answer: &Body) {
        let Some(progress) = self.raft.mut_prs().get_mut(from) else {
            return;
        };
        match *answer {
            // A probe without entries has found the end of the log. The index 0 also answers a message of an earlier term.
            Body::Appended { index }
                if progress.state == ProgressState::Probe
                    && index <= progress.matched
                    && (index > 0 || progress.next_idx == 1) =>
            {
                progress.become_replicate();
                self.raft.send_append(from);
            }
            // The answer is late, or `matched` is that of a replica which was removed from that node. It is always safe to count
            // on less. The library would never send these entries again, or move the next index below `matched` (raft-rs#557).
            Body::Rejected { hint, .. }
                if hint.index < progress.matched && progress.state != ProgressState::Snapshot =>
            {
                progress.matched = 0;
                progress.become_probe();
                progress.next_idx = hint.index + 1;
            }
            _ => {}
        }
    }

    /// Ends the jobs that are done, and starts one for each follower that the library cannot serve from memory.
    pub(super) fn find_jobs(&mut self, turn: &mut Turn) {
        let Some(leader) = &mut self.leader else { return };
        for (node, follower) in &mut leader.followers {
            let Some(progress) = self.raft.prs().get(*node) else {
                continue;
            };
            let kind = match progress.state {
                _ if follower.needs_repair => Some(CatchUpKind::Snapshot),
                ProgressState::Probe => None,
                ProgressState::Replicate => Some(CatchUpKind::Entries),
                ProgressState::Snapshot => Some(CatchUpKind::Snapshot),
            };
            follower
                .job
                .take_if(|job| Some(job.kind) != kind || progress.matched >= job.until || job.alive.is_closed());
            let lacks_entries = !progress.is_paused() && progress.next_idx <= self.raft.store().last.index;
            let is_there = follower.confirmed.is_some_and(|sent| turn.now < sent + 4 * LEASE);
            let needed = kind.filter(|kind| is_there && (lacks_entries || *kind == CatchUpKind::Snapshot));
            if let Some(kind) = needed.filter(|_| follower.job.is_none()) {
                let (alive, ended) = oneshot::channel();
                follower.job = Some(Running {
                    kind,
                    until: u64::MAX,
                    alive,
                });
                turn.jobs.push(CatchUp {
                    group: self.id,
                    term: self.raft.term,
                    to: *node,
                    kind,
                    ended,
                });
            }
        }
    }

    /// The running job for this follower, if this replica still leads in `term`.
    fn job(&mut self, to: NodeId, term: u64, kind: CatchUpKind) -> Option<&mut Running> {
        let leader = self.leader.as_mut().filter(|_| self.raft.term == term)?;
        leader
            .followers
            .get_mut(&to)?
            .job
            .as_mut()
            .filter(|job| job.kind == kind)
    }

    /// The indexes of the entries for the follower's next message.
    pub fn lacking(&self, to: NodeId) -> Option<Range<u64>> {
        let next = self.raft.prs().get(to)?.next_idx;
        Some(next..(next + self.log().message_entries).min(self.log().last.index + 1))
    }

    /// Sends entries that were read for a follower. The library ignores them if it needs others by now.
    pub(crate) fn send_fetched(&mut self, to: NodeId, term: u64, entries: Vec<Entry>) {
        if self.job(to, term, CatchUpKind::Entries).is_none() {
            return;
        }
        // If the log was purged during the read, they are not those that were asked for.
        let is_valid = entries
            .first()
            .is_some_and(|first| first.index > self.log().purged.index);
        self.raft.mut_store().fetched = if is_valid { entries } else { Vec::new() };
        self.raft.send_append(to);
        self.raft.mut_store().fetched = Vec::new();
        if let Some((rest, job)) = self.lacking(to).zip(self.job(to, term, CatchUpKind::Entries)) {
            job.until = rest.start - 1;
        }
        self.changed();
    }

    /// The follower has installed a snapshot up to `last`, or the try has failed. Its answer to the next probe is what counts.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId, term: u64, last: Option<LogId>) {
        if self.job(to, term, CatchUpKind::Snapshot).is_some()
            && let Some(progress) = self.raft.mut_prs().get_mut(to)
        {
            // After a failure too: the follower may have installed it all the same.
            progress.pending_snapshot = last.map_or(progress.pending_snapshot, |last| last.index);
            progress.become_probe();
            self.raft.send_append(to);
            if let Some(follower) = self.leader.as_mut().and_then(|leader| leader.followers.get_mut(&to)) {
                // It asks again if it must.
                (follower.needs_repair, follower.job) = (false, None);
            }
            self.changed();
        }
    }

    /// Whether this replica has the committed entry `last`, in its log or its store.
    pub fn has(&mut self, last: LogId) -> bool {
        if !self.is_stopped() {
            self.learn_commit(last);
        }
        self.raft.raft_log.committed >= last.index
    }

    /// A leader has sent a snapshot up to `last`. Returns whether it must be installed; then [`Self::end_install`] must follow.
    pub(crate) fn begin_install(&mut self, leader: NodeId, term: u64, last: LogId) -> Result<bool, &'static str> {
        if self.is_stopped() || !self.follow(leader, term, self.now()) {
            return Err("the snapshot's sender is not this replica's leader");
        }
        if self.is_damaged() && (!self.awaits_repair || last.index < self.log().purged.index) {
            return Err("this snapshot cannot repair this replica");
        }
        self.is_installing = !self.has(last) || self.is_damaged();
        Ok(self.is_installing)
    }

    /// The store has the snapshot on its disk. The replica starts anew from it, as it would after a restart.
    pub(crate) fn end_install(&mut self) {
        self.is_installing = false;
        self.integrity = Integrity::Intact;
        if std::mem::take(&mut self.awaits_repair) {
            self.parts.metrics.replica_repairs.inc();
            tracing::info!(group = self.id.0, "damaged replica repaired");
        }
        let applied = self.machine.applied_index();
        if applied <= self.raft.raft_log.committed {
            // A repair: the log has the entries after the snapshot, and leaders have counted on them.
            self.writes.scheduled = self.writes.scheduled.min(applied);
            self.changed();
        } else if !self.is_stopped() {
            self.write();
            let mut log = self.log().clone();
            log.reset(&self.machine.position());
            self.raft = library::start(self.raft.id, log);
            self.changed();
        }
    }

    /// The followers that are in touch need no entry up to this index.
    pub fn unneeded(&self) -> u64 {
        let followers = self
            .raft
            .prs()
            .iter()
            .filter(|(node, _)| **node != self.raft.id && self.is_in_touch(**node));
        followers
            .map(|(_, progress)| progress.matched)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Deletes the entries up to `index`, which the store has on its disk.
    pub fn purge(&mut self, index: u64) {
        if !self.is_stopped() && !self.is_installing && !self.is_damaged() {
            self.raft.mut_store().purge(index);
        }
    }
}
