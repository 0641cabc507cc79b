//! The queue of jobs, and the writer that processes it: many jobs share one write and one sync, and then all are
//! acknowledged.
//!
//! Owns the state that handles and writer share, the order of acknowledgements, and the handling of errors for waiting
//! jobs. `stream.rs` owns frames and files.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::wal::error::WalError;
use crate::wal::frame::{Kind, Salt};
use crate::wal::index::Index;
use crate::wal::position::{Piece, Placed, PreviousPosition};
use crate::wal::read::fetch;
use crate::wal::segment::Segments;
use crate::wal::stream::{LogOp, LogStream};
use crate::wal::{Options, entry_bytes_max};

/// Called once with the result of a job; `Ok` means that it is durable. Runs on the writer's thread, or immediately on
/// the caller's thread if the job is refused. Must be quick and must not block.
pub type Done = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// See [`super::Wal::set_feeder`].
pub type Feeder = Arc<dyn Fn() + Send + Sync>;

/// One submitted operation.
struct Job {
    group: u16,
    op: LogOp,
    ticket: u64,
    done: Option<Done>,
}

impl Job {
    fn bytes(&self) -> usize {
        match &self.op {
            LogOp::Entries(_, entries) => entries.iter().map(Bytes::len).sum(),
            LogOp::Vote(value) | LogOp::Committed(value) | LogOp::Purge(_, value) => value.len(),
            LogOp::Truncate(_) | LogOp::Drop | LogOp::Probe => 0,
        }
    }
}

/// The state that handles and writer share.
pub(super) struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    /// Called when there is something to do. See [`Writer::on_work`].
    on_work: OnceLock<Box<dyn Fn() + Send + Sync>>,
    pub(super) segments: Segments,
    pub(super) salt: Salt,
    pub(super) log_id: u64,
}

struct State {
    index: Index,
    queue: VecDeque<Job>,
    ticket: u64,
    failure: Option<WalError>,
    /// Every handle was dropped.
    closed: bool,
    /// More jobs are about to be submitted.
    is_batching: bool,
    feeder: Option<Feeder>,
    /// The feeder has jobs for the next batch.
    must_feed: bool,
}

impl Shared {
    pub(super) fn new(index: Index, segments: Segments, log_id: u64) -> Self {
        let state = State {
            index,
            queue: VecDeque::new(),
            ticket: 0,
            failure: None,
            closed: false,
            is_batching: false,
            feeder: None,
            must_feed: false,
        };
        Self {
            state: Mutex::new(state),
            wake: Condvar::new(),
            on_work: OnceLock::new(),
            segments,
            salt: Salt::new(log_id),
            log_id,
        }
    }

    /// Applies an operation to the index and queues it. If it is not valid, refuses it immediately.
    pub(super) fn submit(&self, group: u16, op: LogOp, done: Option<Done>) {
        let mut state = self.state.lock();
        let ticket = state.ticket;
        let applied = match (&state.failure, &op) {
            (Some(failure), _) => Err(failure.clone()),
            (None, LogOp::Entries(first, entries)) => state.index.append(group, *first, entries, ticket),
            (None, LogOp::Vote(vote)) => state.index.vote(group, vote.clone()),
            (None, LogOp::Committed(at)) => state.index.committed(group, at.clone()),
            (None, LogOp::Truncate(from)) => state.index.truncate(group, *from),
            (None, LogOp::Purge(upto, mark)) => state.index.purge(group, *upto, mark.clone()),
            (None, LogOp::Probe) => Ok(()),
            (None, LogOp::Drop) => {
                state.index.drop_group(group);
                Ok(())
            }
        };
        match applied {
            Ok(()) => {
                state.ticket += 1;
                state.queue.push_back(Job {
                    group,
                    op,
                    ticket,
                    done,
                });
                let first = state.queue.len() == 1 && !state.is_batching;
                drop(state);
                if first {
                    self.wake_writer();
                }
            }
            Err(error) => {
                drop(state);
                if let Some(done) = done {
                    done(Err(error));
                }
            }
        }
    }

    pub(super) fn set_batching(&self, is_batching: bool) {
        let mut state = self.state.lock();
        state.is_batching = is_batching;
        if !is_batching && !state.queue.is_empty() {
            drop(state);
            self.wake_writer();
        }
    }

    pub(super) fn set_feeder(&self, feeder: Feeder) {
        self.state.lock().feeder = Some(feeder);
    }

    pub(super) fn request_feed(&self) {
        let was_requested = std::mem::replace(&mut self.state.lock().must_feed, true);
        if !was_requested {
            self.wake_writer();
        }
    }

    /// Reads the index under the lock.
    pub(super) fn with_index<T>(&self, look: impl FnOnce(&Index) -> T) -> T {
        look(&self.state.lock().index)
    }

    pub(super) fn failure(&self) -> Option<WalError> {
        self.state.lock().failure.clone()
    }

    /// Called when every handle was dropped: the writer ends when the queue is empty.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.wake_writer();
    }

    fn wake_writer(&self) {
        self.wake.notify_one();
        if let Some(on_work) = self.on_work.get() {
            on_work();
        }
    }

    /// From now on every job gets `error`, including the waiting ones.
    fn fail(&self, error: WalError) {
        let mut state = self.state.lock();
        let error = state.failure.get_or_insert(error).clone();
        let waiting = std::mem::take(&mut state.queue);
        drop(state);
        for done in waiting.into_iter().filter_map(|job| job.done) {
            done(Err(error.clone()));
        }
    }
}

/// Calls the feeder, without the lock, because the feeder submits jobs.
fn call_feeder(state: &mut MutexGuard<'_, State>) {
    state.must_feed = false;
    if let Some(feeder) = state.feeder.clone() {
        MutexGuard::unlocked(state, move || feeder());
    }
}

/// The result of one step of the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriterStep {
    /// Wrote and acknowledged this many jobs.
    Worked(usize),
    /// No job was waiting. Maintenance was done instead.
    Idle,
    /// All handles were dropped, or the log has failed. There is nothing more to do.
    Ended,
}

/// The writer of the log. It usually runs on its own thread.
pub struct Writer {
    shared: Arc<Shared>,
    stream: LogStream,
    options: Options,
    placed: Vec<Placed>,
    wait_for_more_jobs: Option<Box<dyn Fn() + Send>>,
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer")
            .field("stream", &self.stream)
            .finish_non_exhaustive()
    }
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, stream: LogStream, options: Options) -> Self {
        Self {
            shared,
            stream,
            options,
            placed: Vec::new(),
            wait_for_more_jobs: None,
        }
    }

    /// Writes until every handle is dropped or the log has failed. In the first case, all submitted jobs are written
    /// and synced. In the second case, all waiting and later jobs get the error, which is also returned. Blocks.
    pub fn run(mut self) -> Option<WalError> {
        while self.step(self.due_in()) != WriterStep::Ended {}
        self.finish()
    }

    /// Time until the next step is needed even if no job arrives. `None` if none is needed.
    pub fn due_in(&self) -> Option<Duration> {
        let at_once = self.stream.wants_segment().then_some(Duration::ZERO);
        at_once.or_else(|| self.stream.due_in())
    }

    /// Sets a hook that is called when a job arrives in an empty queue, and when the last handle is dropped. It is for
    /// callers of [`Self::step`] that cannot block a thread. Must not block. Only the first hook is used.
    pub fn on_work(&self, hook: impl Fn() + Send + Sync + 'static) {
        // A second hook is ignored.
        drop(self.shared.on_work.set(Box::new(hook)));
    }

    /// Sets a function that may block briefly once a batch has work. Jobs that arrive meanwhile join the batch.
    pub(super) fn before_each_batch(&mut self, wait: impl Fn() + Send + 'static) {
        self.wait_for_more_jobs = Some(Box::new(wait));
    }

    /// Calls the feeder now. A simulation does that before it lets the time of a sync pass.
    pub fn feed(&self) {
        call_feeder(&mut self.shared.state.lock());
    }

    /// Must be called after [`WriterStep::Ended`]. Returns the error if the log has failed.
    pub fn finish(mut self) -> Option<WalError> {
        if self.shared.failure().is_none()
            && let Err(error) = self.stream.finish()
        {
            self.shared.fail(error);
        }
        self.shared.failure()
    }

    /// Processes one batch: collects the waiting jobs, writes and syncs them, and completes them in order. If no job is
    /// waiting, waits for at most `wait`, or without limit if it is `None`. The watermark needs a step about once a
    /// second while jobs arrive.
    pub fn step(&mut self, wait: Option<Duration>) -> WriterStep {
        let Some(batch) = self.collect(wait) else {
            return WriterStep::Ended;
        };
        let (jobs, idle) = (batch.len(), batch.is_empty());
        let mut dones = Vec::with_capacity(jobs);
        let written = if idle { Ok(()) } else { self.write(batch, &mut dones) };
        self.placed.clear();
        if let Err(error) = &written {
            // Set the failure before any job is completed, so that its caller can see it.
            self.shared.state.lock().failure.get_or_insert_with(|| error.clone());
        }
        for done in dones {
            done(written.clone());
        }
        if !idle {
            self.feed();
        }
        match written.and_then(|()| self.stream.maintain(idle)) {
            Ok(()) if idle => WriterStep::Idle,
            Ok(()) => WriterStep::Worked(jobs),
            Err(error) => {
                self.shared.fail(error);
                WriterStep::Ended
            }
        }
    }

    /// The next batch. It is empty if no job arrived. `None` at the end.
    fn collect(&self, wait: Option<Duration>) -> Option<Vec<Job>> {
        let mut state = self.shared.state.lock();
        if state.queue.is_empty() && !state.must_feed && !state.closed && state.failure.is_none() {
            match wait {
                Some(wait) if wait.is_zero() => {}
                Some(wait) => {
                    self.shared.wake.wait_for(&mut state, wait);
                }
                None => self.shared.wake.wait(&mut state),
            }
        }

        let has_work = state.must_feed || !state.queue.is_empty();
        let has_room = state.queue.len() < self.options.batch_jobs_max;
        if has_work
            && has_room
            && let Some(wait) = &self.wait_for_more_jobs
        {
            MutexGuard::unlocked(&mut state, wait);
        }
        if state.must_feed {
            call_feeder(&mut state);
        }
        if state.failure.is_some() || (state.closed && state.queue.is_empty()) {
            return None;
        }
        let mut bytes = 0;
        let fitting = state.queue.iter().take(self.options.batch_jobs_max).take_while(|job| {
            let fits = bytes < self.options.batch_bytes_max;
            bytes += job.bytes();
            fits
        });
        let count = fitting.count();
        Some(state.queue.drain(..count).collect())
    }

    fn write(&mut self, batch: Vec<Job>, dones: &mut Vec<Done>) -> Result<(), WalError> {
        let has_probe = batch.iter().any(|job| matches!(job.op, LogOp::Probe));
        let mut ops = Vec::with_capacity(batch.len());
        for job in batch {
            dones.extend(job.done);
            ops.push((job.group, job.op, job.ticket));
        }
        let mut sync = self.move_old_entries()?;
        for (group, op, ticket) in ops {
            sync |= self.stream.put(group, op, ticket, &mut self.placed)?;
        }
        self.stream.write()?;
        if sync {
            self.stream.sync()?;
        } else if has_probe {
            self.stream.probe()?;
        }
        let mut state = self.shared.state.lock();
        self.placed.iter().for_each(|placed| state.index.place(placed));
        Ok(())
    }

    /// Writes the live entries of an old segment again, so that the segment can be removed. Moves at most one batch at
    /// a time, and only while less than half of the log is live; otherwise the freed space would not be worth the
    /// writes. Returns whether any entry was written.
    fn move_old_entries(&mut self) -> Result<bool, WalError> {
        let Some(oldest) = self.stream.oldest_if_behind(self.options.segments_behind_max) else {
            return Ok(false);
        };
        let Some(file) = self.shared.segments.file(oldest) else {
            return Ok(false);
        };
        let mut stretches: Vec<(u16, u64, Vec<Piece>)> = Vec::new();
        self.shared.with_index(|index| {
            if index.live_bytes().saturating_mul(2) > self.stream.disk_bytes() {
                return;
            }
            let mut bytes = 0;
            let live = self
                .stream
                .ledger()
                .runs_in(oldest)
                .flat_map(|(group, run)| (run.first..run.end).map(move |at| (group, at)));
            for (group, at) in live {
                // The entry was deleted or replaced by a job that is still waiting, so it need not be moved.
                let Some(position) = index.position(group, at).filter(|position| position.segment == oldest) else {
                    continue;
                };
                if u64::from(position.bytes) > entry_bytes_max(self.options.segment_bytes) as u64 {
                    // The entry is from a time with larger segments and does not fit in a current one. Its segment must stay.
                    stretches.clear();
                    return;
                }
                let piece = Piece::Disk {
                    index: at,
                    position,
                    file: Arc::clone(&file),
                };
                match stretches.last_mut() {
                    Some((last, first, pieces)) if *last == group && *first + pieces.len() as u64 == at => {
                        pieces.push(piece);
                    }
                    _ => stretches.push((group, at, vec![piece])),
                }
                bytes += u64::from(position.bytes);
                if bytes >= self.options.batch_bytes_max as u64 {
                    break;
                }
            }
        });
        let any = !stretches.is_empty();
        for (group, first, pieces) in stretches {
            let entries = fetch(pieces, self.shared.salt, group)?;
            self.stream.put_entries(
                Kind::Moved,
                group,
                first,
                &entries,
                PreviousPosition::In(oldest),
                &mut self.placed,
            )?;
        }
        Ok(any)
    }
}

impl Drop for Writer {
    /// Fails all waiting jobs, so that no caller waits forever for a writer that was dropped.
    fn drop(&mut self) {
        self.shared.fail(WalError::Stopped);
    }
}
