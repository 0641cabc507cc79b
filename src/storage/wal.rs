//! The log stream of a node: the Raft logs of all groups, in checksummed segments, with one writer and shared syncs.
//!
//! Owns the format below, group commit, and the guarantee that a loss of acknowledged data is always detected. Does not
//! know Raft: votes, marks and entries are opaque bytes. All disk access goes through [`Files`].
//!
//! # Files
//!
//! There are the files `segment-0000000001`, ... and `watermark`. Segments are numbered without gaps, and each has a
//! fixed size. Every file is complete and durable before it gets its name. All numbers are little-endian. Every
//! checksum is CRC-32 (IEEE).
//!
//! ## Segment
//!
//! | bytes | what |
//! |---|---|
//! | 0..8 | `xcronWAL` |
//! | 8..12 | format version, 1 |
//! | 12..20 | identity of the log: a random number, which is the same in all its files |
//! | 20..24 | number of the segment, from 1 |
//! | 24..28 | size of the file |
//! | 28..32 | zeros |
//! | 32..36 | checksum of 0..32 |
//! | 4096.. | frames, then zeros to the end |
//!
//! ## Frame
//!
//! A frame starts at a multiple of 8 and is padded with zeros. It never spans two segments. All checksums of frames and
//! entries are computed as if the log's identity (8 bytes) came before the bytes. So the bytes of another log, or of a
//! client that sends frames as a body, never pass as frames of this log.
//!
//! | bytes | what |
//! |---|---|
//! | 0..4 | `xWf1` |
//! | 4..8 | checksum of 8..40 |
//! | 8..12 | checksum of the payload |
//! | 12..16 | length of the payload |
//! | 16 | kind; new kinds get new numbers |
//! | 17 | 0 |
//! | 18..20 | group |
//! | 20..24 | zeros |
//! | 24..32 | lsn: number of the frame in the stream, from 1, without gaps over all segments |
//! | 32..40 | durable: all frames up to this one were synced when this frame was written |
//! | 40.. | payload |
//!
//! | kind | payload |
//! |---|---|
//! | 1 entries | first index (8), count (4), zeros (4), then per entry: length (4), checksum of group, index and entry (4), entry |
//! | 2 vote | the vote |
//! | 3 truncate | index from which entries are deleted (8) |
//! | 4 purge | index up to which entries are deleted (8), mark |
//! | 5 committed | the committed position |
//! | 6 drop group | empty; everything about the group is deleted |
//! | 7 head | first frame of every segment: state of all groups before it. Count (4), then per group: group (2), flags (2: 1 vote, 2 committed, 4 purged, 8 has a log), lengths of vote, committed and mark (4 each), purged index, first index, next index (8 each), the three values |
//! | 8 moved | as 1: live entries of an old segment, written again so that the old segment can be removed |
//!
//! ## Watermark
//!
//! The file has two slots, at 0 and 4096, which are written in turn. A slot is: `xcronMRK`, identity (8), sequence (8),
//! last synced lsn (8), oldest segment (4), segment of that lsn (4), checksum (4). A slot is written after each sync of
//! the log and before any acknowledgement. The file itself is synced about once a second while jobs arrive, at each
//! change of segment, and (both slots) before old segments are removed.
//!
//! # Checks when the log is opened
//!
//! *Known durable* is the highest lsn that was synced according to a valid slot of the watermark, or to the durable
//! number of any frame header. The log is [`OpenError::Damaged`], and is not changed, in these cases:
//!
//! - a frame up to that lsn is missing or bad
//! - a segment is missing, too short, from another log, or has a bad header
//! - the watermark is missing, too short, or has no valid slot
//!
//! Bad bytes after that lsn are a torn tail. The log is cut there, and the rest is overwritten with zeros and synced,
//! so that an old frame can never be taken for a new one. Complete frames after that lsn are kept. They are written and
//! synced again, because an earlier sync of them may have failed. A disk is expected to write each 512-byte sector
//! completely or not at all.
//!
//! # Space
//!
//! An old segment is removed when no group has live entries in it. If a group is far behind, the oldest segment can be
//! [`Options::segments_behind_max`] segments behind the newest one. Then its live entries are written again at the end
//! of the log. This is only done while less than half of the log is live.

mod error;
mod files;
pub mod frame;
mod group;
mod index;
mod ledger;
mod lock;
mod metrics;
mod position;
mod read;
mod recover;
mod run;
mod segment;
mod stream;
mod watermark;
mod writer;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;

pub use self::error::{OpenError, WalError};
pub use self::files::{DirFiles, Files, LogFile};
pub use self::index::VALUE_BYTES_MAX;
pub use self::metrics::Metrics;
pub use self::run::{Ended, OwnThread, RunWriter};
pub use self::writer::{Done, Writer, WriterStep};
pub(crate) use lock::HeldLock;

use self::group::RecoveredGroup;
use self::index::{Index, Limits};
use self::position::Piece;
use self::segment::{SEGMENT_BYTES_MAX, SEGMENT_HEADER_BYTES, Segments};
use self::stream::{LogOp, LogStream};
use self::writer::Shared;
use xcron_runtime::clock::Clock;

/// Settings of a log. They may change from one open to the next.
#[derive(Debug, Clone)]
pub struct Options {
    /// Identity of the log if this call creates it. An existing log keeps its own. Must be random.
    pub new_log_id: u64,
    /// Size of new segments, in bytes: 16 KiB to 1 GiB. Limits the size of an entry, see `entry_bytes_max`.
    pub segment_bytes: u64,
    /// Number of recent entries kept in memory for each group.
    pub cache_entries_per_group: usize,
    /// Bytes of recent entries kept in memory for all groups. Entries that are not written yet are kept in addition.
    pub cache_bytes: usize,
    /// A batch is closed when it has at least this many bytes.
    pub batch_bytes_max: usize,
    /// A batch is closed when it has this many jobs.
    pub batch_jobs_max: usize,
    /// When the oldest segment is this many segments behind the newest one, its live entries are written again so that
    /// it can be removed.
    pub segments_behind_max: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            new_log_id: 0,
            segment_bytes: 32 << 20,
            cache_entries_per_group: 1_000,
            cache_bytes: 64 << 20,
            batch_bytes_max: 1 << 20,
            batch_jobs_max: 256,
            segments_behind_max: 8,
        }
    }
}

/// The log's state of a group. It includes jobs that are not written yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupLog {
    /// Index of the first live entry. `None` if there is none.
    pub first_index: Option<u64>,
    /// Index of the last live entry. `None` if there is none.
    pub last_index: Option<u64>,
    /// Last saved vote.
    pub vote: Option<Bytes>,
    /// Last saved committed position. After a crash it may be an earlier one.
    pub committed: Option<Bytes>,
    /// Last purge: the index up to which entries were deleted, and its mark.
    pub purged: Option<(u64, Bytes)>,
}

impl From<&RecoveredGroup> for GroupLog {
    fn from(state: &RecoveredGroup) -> Self {
        let span = state.span.filter(|span| span.first < span.next);
        Self {
            first_index: span.map(|span| span.first),
            last_index: span.map(|span| span.next - 1),
            vote: state.vote.clone(),
            committed: state.committed.clone(),
            purged: state.purged.clone(),
        }
    }
}

/// Opens the log in `files`, or creates one if the directory is empty. The caller must run the [`Writer`], for example
/// with a [`RunWriter`]. `synced` is raised to the number of the last synced frame before any job up to that frame is
/// acknowledged.
pub fn open(
    files: Arc<dyn Files>,
    options: Options,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    synced: Arc<AtomicU64>,
) -> Result<(Wal, Writer), OpenError> {
    check(&options)?;
    let limits = Limits {
        cache_entries: options.cache_entries_per_group,
        cache_bytes: options.cache_bytes,
        entry_bytes: entry_bytes_max(options.segment_bytes),
        head_bytes: head_bytes_max(options.segment_bytes),
    };
    let segments = Segments::default();
    let (new_log_id, segment_bytes, now) = (options.new_log_id, options.segment_bytes, clock.monotonic());
    let (index, resume) = recover::open(files.as_ref(), new_log_id, segment_bytes, &segments, now)?;
    if resume.ledger.head_bytes() > limits.head_bytes {
        let what = format!(
            "too small: the state of the log's groups takes {} bytes",
            resume.ledger.head_bytes()
        );
        return Err(OpenError::Option {
            name: "segment_bytes",
            what,
        });
    }
    let shared = Arc::new(Shared::new(index.limited(limits), segments.clone(), resume.log_id));
    let sizes = (options.segment_bytes, options.batch_bytes_max);
    let stream = LogStream::new((files, clock), (metrics, synced), segments, sizes, resume)?;
    let handles = Arc::new(Handles(Arc::clone(&shared)));
    Ok((Wal { handles }, Writer::new(shared, stream, options)))
}

fn check(options: &Options) -> Result<(), OpenError> {
    let refuse = |name, what: &str| {
        Err(OpenError::Option {
            name,
            what: what.to_owned(),
        })
    };
    if !(16 << 10..=SEGMENT_BYTES_MAX).contains(&options.segment_bytes) || !options.segment_bytes.is_multiple_of(4096) {
        return refuse("segment_bytes", "must be a multiple of 4096 from 16384 to 1073741824");
    }
    if options.batch_bytes_max == 0 || options.batch_bytes_max > 64 << 20 {
        return refuse("batch_bytes_max", "must be from 1 to 67108864");
    }
    if options.batch_jobs_max == 0 {
        return refuse("batch_jobs_max", "must be at least 1");
    }
    if options.segments_behind_max == 0 {
        return refuse("segments_behind_max", "must be at least 1");
    }
    Ok(())
}

/// Largest head frame's payload: a quarter of a segment.
fn head_bytes_max(segment_bytes: u64) -> usize {
    usize::try_from(segment_bytes / 4).unwrap_or(usize::MAX) - frame::HEADER_BYTES - frame::ALIGN
}

/// Largest entry. It must fit into a frame in a segment that also has the largest head frame.
fn entry_bytes_max(segment_bytes: u64) -> usize {
    let left = segment_bytes - segment_bytes / 4 - u64::from(SEGMENT_HEADER_BYTES);
    let fixed = frame::HEADER_BYTES + frame::ENTRIES_BYTES + frame::RECORD_BYTES + frame::ALIGN;
    usize::try_from(left).unwrap_or(usize::MAX) - fixed
}

/// Closes the writer's queue when the last handle is dropped.
struct Handles(Arc<Shared>);

impl Drop for Handles {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A handle to the log, which is cheap to clone. Only [`Wal::read`] may wait for the disk.
///
/// Jobs are written, synced and completed in the order in which they were submitted. A refused job has no effect, and
/// its `done` is called immediately on the caller's thread. Waiting jobs are held in memory, and the caller must limit
/// their number.
#[derive(Clone)]
pub struct Wal {
    handles: Arc<Handles>,
}

impl Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal")
            .field("log_id", &self.log_id())
            .finish_non_exhaustive()
    }
}

impl Wal {
    fn shared(&self) -> &Shared {
        &self.handles.0
    }

    /// Until the guard is dropped, new jobs do not wake the writer. So they share one sync. Only one guard may exist at a time.
    pub fn batch(&self) -> impl Drop + use<> {
        struct Batch(Wal);
        impl Drop for Batch {
            fn drop(&mut self) {
                self.0.shared().set_batching(false);
            }
        }
        self.shared().set_batching(true);
        Batch(self.clone())
    }

    /// Sets a function that the writer calls on its own thread after it has completed a batch, and before the next batch
    /// if [`Self::request_feed`] was called. The function submits jobs and reacts to completed ones, which spares
    /// waking another thread for that. It must be quick, and must not own a handle of this log.
    pub fn set_feeder(&self, feeder: impl Fn() + Send + Sync + 'static) {
        self.shared().set_feeder(Arc::new(feeder));
    }

    pub fn request_feed(&self) {
        self.shared().request_feed();
    }

    /// Appends entries. The first one gets `first_index`, which must be the index after the last entry. For a group
    /// that never had an entry or a purge it can be any index. The entries can be read as soon as this returns, before
    /// they are durable.
    pub fn append(&self, group: u16, first_index: u64, entries: Vec<Bytes>, done: Done) {
        self.shared()
            .submit(group, LogOp::Entries(first_index, entries), Some(done));
    }

    /// Saves a group's vote, of at most [`VALUE_BYTES_MAX`] bytes.
    pub fn save_vote(&self, group: u16, vote: Bytes, done: Done) {
        self.shared().submit(group, LogOp::Vote(vote), Some(done));
    }

    /// Saves a group's committed position, of at most [`VALUE_BYTES_MAX`] bytes; a larger one is ignored. It causes no
    /// sync: after a power failure an earlier position may be found.
    pub fn save_committed(&self, group: u16, committed: Bytes) {
        self.shared().submit(group, LogOp::Committed(committed), None);
    }

    /// Deletes all entries from `from_index` on.
    pub fn truncate(&self, group: u16, from_index: u64, done: Done) {
        self.shared().submit(group, LogOp::Truncate(from_index), Some(done));
    }

    /// Deletes all entries up to `upto_index` and keeps `mark` (at most [`VALUE_BYTES_MAX`] bytes). If `upto_index` is
    /// after the last entry, the log is then empty and continues at `upto_index + 1`. A purge below an earlier one
    /// changes nothing.
    pub fn purge(&self, group: u16, upto_index: u64, mark: Bytes, done: Done) {
        self.shared().submit(group, LogOp::Purge(upto_index, mark), Some(done));
    }

    /// Deletes everything about a group, including its vote.
    pub fn drop_group(&self, group: u16, done: Done) {
        self.shared().submit(group, LogOp::Drop, Some(done));
    }

    /// Calls `done` after the next sync, and causes one if no other job does. The wait shows how long a write would take
    /// now, even on an idle log. The log's contents do not change.
    pub fn probe(&self, done: Done) {
        self.shared().submit(0, LogOp::Probe, Some(done));
    }

    /// The live entries of `from_index..to_index_excl`, in order: as many as fit in `bytes_max`, and at least one if
    /// there is any. Recent entries come from memory. Others are read from the disk and checked, which blocks.
    pub fn read(
        &self,
        group: u16,
        from_index: u64,
        to_index_excl: u64,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, WalError> {
        let shared = self.shared();
        let plan = |index: &Index| index.plan(group, from_index, to_index_excl, bytes_max, &shared.segments);
        read::fetch(shared.with_index(plan), shared.salt, group)
    }

    /// Like [`Self::read`], but returns `None` if not all entries are in memory.
    pub fn recent(&self, group: u16, from_index: u64, to_index_excl: u64, bytes_max: usize) -> Option<Vec<Bytes>> {
        let shared = self.shared();
        let plan = |index: &Index| index.plan(group, from_index, to_index_excl, bytes_max, &shared.segments);
        let pieces = shared.with_index(plan).into_iter();
        let cached = pieces.map(|piece| match piece {
            Piece::Cached(entry) => Some(entry),
            Piece::Disk { .. } => None,
        });
        cached.collect()
    }

    /// The log's state of a group. For an unknown group it is empty.
    pub fn group(&self, group: u16) -> GroupLog {
        self.shared()
            .with_index(|index| index.state(group).map(GroupLog::from))
            .unwrap_or_default()
    }

    /// All groups with any state in the log, in ascending order.
    pub fn groups(&self) -> Vec<u16> {
        self.shared().with_index(Index::groups)
    }

    /// The error that has stopped the log, or `None`. It is never cleared.
    pub fn failure(&self) -> Option<WalError> {
        self.shared().failure()
    }

    /// Identity of the log. It never changes.
    pub fn log_id(&self) -> u64 {
        self.shared().log_id
    }
}
