//! The end of the log: turns jobs into frames, writes them to segments, syncs them, and removes old segments.
//!
//! Owned by the writer's thread. Only the table of segments is shared. Every error is final for the log. The queue of
//! jobs and their completion are in `writer.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::wal::error::WalError;
use crate::wal::files::Files;
use crate::wal::frame::{self, HEADER_BYTES, Header, Kind, Salt, encode, encode_entries, frame_bytes, len32};
use crate::wal::ledger::Ledger;
use crate::wal::position::{Placed, PreviousPosition};
use crate::wal::segment::{self, SEGMENT_HEADER_BYTES, Segment, Segments};
use crate::wal::watermark::Watermark;
use crate::wal::{Metrics, entry_bytes_max};
use xcron_runtime::clock::Clock;

/// A write buffer that is larger than this is shrunk after its batch.
const BUFFER_KEPT_BYTES: usize = 4 << 20;

/// One operation on one group.
#[derive(Debug)]
pub enum LogOp {
    /// New entries, from this index on.
    Entries(u64, Vec<Bytes>),
    Vote(Bytes),
    /// A committed position. It needs no sync.
    Committed(Bytes),
    /// Deletes the entries from this index on.
    Truncate(u64),
    /// Deletes the entries up to this index, with the mark of the purge.
    Purge(u64, Bytes),
    /// Deletes everything about the group.
    Drop,
    /// Waits for a sync. It belongs to no group, and has no frame.
    Probe,
}

/// The state of the log after recovery.
#[derive(Debug)]
pub struct RecoveredLog {
    /// Identity of the log.
    pub log_id: u64,
    /// The groups as written.
    pub ledger: Ledger,
    /// The segment of the last frame.
    pub tail: Segment,
    /// End of the last frame in that segment, in bytes.
    pub offset: u32,
    /// A segment that was prepared but not used yet.
    pub next: Option<Segment>,
    /// Number of the last frame. All frames up to it are synced.
    pub lsn: u64,
    /// The watermark file.
    pub watermark: Watermark,
}

/// The end of the log.
#[derive(Debug)]
pub struct LogStream {
    files: Arc<dyn Files>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// Number of the last synced frame. It is read outside the log, to report how far this log is.
    synced: Arc<AtomicU64>,
    segments: Segments,
    log_id: u64,
    salt: Salt,
    segment_bytes: u64,
    frame_bytes_max: usize,
    ledger: Ledger,
    tail: Segment,
    /// Where the buffer will be written in the last segment, in bytes.
    offset: u32,
    /// Frames that are not written yet.
    buffer: Vec<u8>,
    next: Option<Segment>,
    /// Number of the last frame.
    lsn: u64,
    durable: u64,
    watermark: Watermark,
    jobs_unsynced: usize,
    bytes_unsynced: usize,
}

impl LogStream {
    /// Continues after recovery. If the last segment has no head frame yet, it is written and synced.
    pub fn new(
        (files, clock): (Arc<dyn Files>, Arc<dyn Clock>),
        (metrics, synced): (Arc<Metrics>, Arc<AtomicU64>),
        segments: Segments,
        (segment_bytes, batch_bytes): (u64, usize),
        resume: RecoveredLog,
    ) -> Result<Self, WalError> {
        let RecoveredLog {
            log_id,
            ledger,
            tail,
            offset,
            next,
            lsn,
            watermark,
        } = resume;
        segments.insert(tail.number, Arc::clone(&tail.file));
        let mut stream = Self {
            files,
            clock,
            metrics,
            synced,
            segments,
            log_id,
            salt: Salt::new(log_id),
            segment_bytes,
            frame_bytes_max: entry_bytes_max(segment_bytes).min(batch_bytes),
            ledger,
            tail,
            offset,
            buffer: Vec::new(),
            next,
            lsn,
            durable: lsn,
            watermark,
            jobs_unsynced: 0,
            bytes_unsynced: 0,
        };
        if stream.offset == SEGMENT_HEADER_BYTES {
            stream.put_head();
            stream.write()?;
        }
        stream.sync()?;
        stream.synced.fetch_max(stream.durable, Ordering::SeqCst);
        stream.watermark.advance(stream.durable, stream.tail.number)?;
        stream.watermark.sync(stream.clock.monotonic())?;
        Ok(stream)
    }

    /// Adds the frames of a job to the buffer, and the positions of its entries to `placed`. Returns whether the job
    /// needs a sync.
    pub fn put(&mut self, group: u16, op: LogOp, ticket: u64, placed: &mut Vec<Placed>) -> Result<bool, WalError> {
        let sync = match op {
            LogOp::Entries(first, entries) => {
                self.put_entries(
                    Kind::Entries,
                    group,
                    first,
                    &entries,
                    PreviousPosition::Pending(ticket),
                    placed,
                )?;
                !entries.is_empty()
            }
            LogOp::Vote(vote) => {
                self.put_frame(Kind::Vote, group, vote.len(), |out| out.extend_from_slice(&vote))?;
                self.ledger.vote(group, vote);
                true
            }
            LogOp::Committed(at) => {
                self.put_frame(Kind::Committed, group, at.len(), |out| out.extend_from_slice(&at))?;
                self.ledger.committed(group, at);
                false
            }
            LogOp::Truncate(from) => {
                self.put_frame(Kind::Truncate, group, 8, |out| {
                    out.extend_from_slice(&from.to_le_bytes());
                })?;
                self.ledger.truncate(group, from);
                true
            }
            LogOp::Purge(upto, mark) => {
                self.put_frame(Kind::Purge, group, 8 + mark.len(), |out| {
                    out.extend_from_slice(&upto.to_le_bytes());
                    out.extend_from_slice(&mark);
                })?;
                self.ledger.purge(group, upto, mark);
                true
            }
            LogOp::Probe => return Ok(false),
            LogOp::Drop => {
                self.put_frame(Kind::DropGroup, group, 0, |_| {})?;
                self.ledger.drop_group(group);
                true
            }
        };
        self.jobs_unsynced += 1;
        Ok(sync)
    }

    /// Adds entries as frames of new or moved entries. Each frame is as large as allowed.
    pub(crate) fn put_entries(
        &mut self,
        kind: Kind,
        group: u16,
        first_index: u64,
        entries: &[Bytes],
        previous: PreviousPosition,
        placed: &mut Vec<Placed>,
    ) -> Result<(), WalError> {
        let (mut rest, mut first) = (entries, first_index);
        while !rest.is_empty() {
            let mut bytes = frame::ENTRIES_BYTES;
            let fitting = rest.iter().take_while(|entry| {
                bytes += frame::RECORD_BYTES + entry.len();
                bytes <= self.frame_bytes_max
            });
            let (part, after) = rest.split_at(fitting.count().max(1));
            let salt = self.salt;
            let start = self.put_frame(kind, group, frame::entries_payload_bytes(part), |out| {
                encode_entries(out, salt, group, first, part);
            })?;
            let count = part.len() as u64;
            let segment = self.tail.number;
            match kind {
                Kind::Moved => self.ledger.relocate(group, first, count, segment),
                _ => self.ledger.append(group, first, count, segment),
            }
            placed.push(Placed {
                group,
                first_index: first,
                previous,
                segment,
                offset: start + len32(HEADER_BYTES + frame::ENTRIES_BYTES),
                lengths: part.iter().map(|entry| len32(entry.len())).collect(),
            });
            first += count;
            rest = after;
        }
        Ok(())
    }

    /// Adds one frame, in the next segment if it does not fit in this one. Returns its start in the segment.
    fn put_frame(
        &mut self,
        kind: Kind,
        group: u16,
        payload_bytes: usize,
        payload: impl FnOnce(&mut Vec<u8>),
    ) -> Result<u32, WalError> {
        let used = self.offset.saturating_add(len32(self.buffer.len()));
        let room = self.tail.bytes.saturating_sub(used);
        if len32(frame_bytes(payload_bytes)) > room {
            self.switch()?;
        }
        Ok(self.append_frame(kind, group, payload))
    }

    fn append_frame(&mut self, kind: Kind, group: u16, payload: impl FnOnce(&mut Vec<u8>)) -> u32 {
        let start = self.offset + len32(self.buffer.len());
        self.lsn += 1;
        let header = Header {
            kind,
            group,
            lsn: self.lsn,
            durable: self.durable,
        };
        encode(&mut self.buffer, self.salt, header, payload);
        start
    }

    /// Adds the first frame of a segment. It repeats the state of all groups from earlier segments, without their entries.
    fn put_head(&mut self) {
        let mut payload = Vec::with_capacity(self.ledger.head_bytes());
        self.ledger.encode_head(&mut payload);
        self.append_frame(Kind::Head, 0, |out| out.extend_from_slice(&payload));
    }

    /// Continues in the next segment. The current one is synced first, because frames in the next segment prove that
    /// all earlier ones are durable.
    fn switch(&mut self) -> Result<(), WalError> {
        self.write()?;
        self.sync()?;
        self.watermark.sync(self.clock.monotonic())?;
        let next = match self.next.take() {
            Some(next) => next,
            None => self.create_next()?,
        };
        self.segments.insert(next.number, Arc::clone(&next.file));
        self.tail = next;
        self.offset = SEGMENT_HEADER_BYTES;
        self.put_head();
        Ok(())
    }

    fn create_next(&self) -> Result<Segment, WalError> {
        segment::create(
            self.files.as_ref(),
            self.log_id,
            self.tail.number.saturating_add(1),
            self.segment_bytes,
        )
    }

    /// Writes the buffer without a sync.
    pub fn write(&mut self) -> Result<(), WalError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let written = self.tail.file.write_at(u64::from(self.offset), &self.buffer);
        written.map_err(|error| WalError::failed("write", &segment::name(self.tail.number))(error))?;
        self.offset += len32(self.buffer.len());
        self.bytes_unsynced += self.buffer.len();
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEPT_BYTES);
        Ok(())
    }

    /// Makes all written frames durable, and records this in the watermark.
    pub fn sync(&mut self) -> Result<(), WalError> {
        if self.bytes_unsynced == 0 {
            return Ok(());
        }
        let start = self.clock.monotonic();
        self.tail
            .file
            .sync_data()
            .map_err(|error| WalError::failed("sync", &segment::name(self.tail.number))(error))?;
        let duration = self.clock.monotonic().saturating_sub(start);
        self.durable = self.lsn;
        self.watermark.advance(self.durable, self.tail.number)?;
        self.synced.fetch_max(self.durable, Ordering::SeqCst);
        self.metrics.batch_jobs.observe_size(self.jobs_unsynced);
        self.metrics.batch_bytes.observe_size(self.bytes_unsynced);
        self.metrics.sync.observe(duration);
        self.metrics.latest_sync.set(duration);
        (self.jobs_unsynced, self.bytes_unsynced) = (0, 0);
        Ok(())
    }

    /// Rewrites and syncs the watermark. A sync without a write might never reach the device.
    pub fn probe(&mut self) -> Result<(), WalError> {
        let mark = self.watermark.mark();
        self.watermark.advance(mark.lsn, mark.current)?;
        self.watermark.sync(self.clock.monotonic())
    }

    /// Does work that does not delay an acknowledgement: syncs the watermark when it is due, prepares the next segment,
    /// and removes segments that no group needs. `idle` means that no job is waiting.
    pub fn maintain(&mut self, idle: bool) -> Result<(), WalError> {
        let now = self.clock.monotonic();
        if self.watermark.due_in(now).is_some_and(|due| due.is_zero()) {
            self.watermark.sync(now)?;
        }
        if self.next.is_none() && (idle || self.offset > self.tail.bytes / 2) {
            self.next = Some(self.create_next()?);
        }
        // This runs after every sync. Finding one live entry is much cheaper than finding the oldest of all groups.
        let first = self.watermark.mark().first;
        if self.ledger.runs_in(first).next().is_some() {
            return Ok(());
        }
        let oldest = self.ledger.oldest_segment().unwrap_or(self.tail.number);
        // The frames that made the old segments unnecessary must be synced before those segments are removed.
        if oldest > first && self.lsn == self.durable {
            self.watermark.settle(oldest, now)?;
            for number in first..oldest {
                self.segments.remove(number);
                let name = segment::name(number);
                self.files.remove(&name).map_err(WalError::failed("remove", &name))?;
            }
        }
        Ok(())
    }

    /// Syncs the log and the watermark at an orderly end.
    pub fn finish(&mut self) -> Result<(), WalError> {
        self.sync()?;
        self.watermark.sync(self.clock.monotonic())
    }

    /// Time until [`LogStream::maintain`] should be called even if no job arrives.
    pub fn due_in(&self) -> Option<Duration> {
        self.watermark.due_in(self.clock.monotonic())
    }

    /// Whether the next segment must still be prepared.
    pub(crate) fn wants_segment(&self) -> bool {
        self.next.is_none()
    }

    /// The oldest segment, if it is at least `behind` segments behind the newest one.
    pub(crate) fn oldest_if_behind(&self, behind: u32) -> Option<u32> {
        let first = self.watermark.mark().first;
        (self.tail.number - first >= behind).then_some(first)
    }

    /// Bytes of all segments of the log.
    pub(crate) fn disk_bytes(&self) -> u64 {
        (u64::from(self.tail.number - self.watermark.mark().first) + 1) * self.segment_bytes
    }

    /// The groups as written.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}
