//! The requests on one incoming connection: the running requests, and the answers that wait to be sent.
//!
//! Owns the limits: above the first one a request is answered with `Busy`, and above the second one nothing more is
//! read from the connection. `server.rs` starts requests and sends the frames from [`Requests::take`]. Does no I/O.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::net::frame::{Kind, PeerFrame, Stamp};
use crate::net::parts::{Outgoing, needs_parts};
use xcron_types::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

/// Maximum number of requests of one connection that are running or whose answer was not sent yet.
const REQUESTS_MAX: usize = 2_048;
/// Maximum total size of the running requests of one connection, in bytes. Those that came in parts have a bound of their own.
const REQUEST_BYTES_MAX: usize = 64 << 20;
/// When more bytes of answers than this wait to be sent on a connection, no new request is started.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// When this many frames wait to be sent on a connection, nothing more is read from it.
const ANSWERS_MAX: usize = 2 * REQUESTS_MAX;
/// Number of bytes that are taken for sending at a time.
const BATCH_BYTES: usize = 256 << 10;
/// Answers of at most this many bytes are sent before larger ones, so that a write does not wait for the pages of lists.
const SMALL_BYTES: usize = 4 << 10;

// The largest allowed message must be accepted if no other request is running.
const _: () = assert!(PEER_MESSAGE_BYTES_MAX <= REQUEST_BYTES_MAX);

#[derive(Debug, Default)]
pub(super) struct Requests {
    inner: Mutex<Inner>,
    /// Notified when an answer is added.
    answered: Notify,
    /// Notified when answers were taken for sending.
    taken: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Number of requests whose answer was not taken for sending yet.
    open: usize,
    /// Of the requests that came in one frame, and of those that came in parts.
    running_bytes: [usize; 2],
    small: VecDeque<PeerFrame>,
    large: VecDeque<PeerFrame>,
    answer_bytes: usize,
    /// The answers that are too large for one frame.
    parts: Outgoing,
}

impl Inner {
    fn queued(&self) -> usize {
        self.small.len() + self.large.len()
    }

    fn is_idle(&self) -> bool {
        self.queued() == 0 && self.parts.is_empty()
    }

    fn next(&mut self, small_first: bool) -> Option<PeerFrame> {
        let [first, second] = if small_first {
            [&mut self.small, &mut self.large]
        } else {
            [&mut self.large, &mut self.small]
        };
        first.pop_front().or_else(|| second.pop_front())
    }
}

impl Requests {
    /// Starts a request of `bytes` bytes. If there are too many, answers `Busy` and returns `None`.
    pub(super) fn begin(self: &Arc<Self>, id: u64, bytes: usize) -> Option<Running> {
        let mut inner = self.inner.lock();
        let kind = usize::from(needs_parts(bytes));
        if inner.open >= REQUESTS_MAX
            || inner.running_bytes[kind] + bytes > [REQUEST_BYTES_MAX, PEER_PARTS_BYTES_MAX][kind]
            || inner.answer_bytes > ANSWER_BYTES_MAX
        {
            drop(inner);
            self.answer(PeerFrame::bare(Kind::Busy, id));
            return None;
        }
        inner.open += 1;
        inner.running_bytes[kind] += bytes;
        Some(Running {
            requests: self.clone(),
            id,
            bytes,
            answer: PeerFrame::bare(Kind::Failed, id),
        })
    }

    /// Queues an answer. If it is too large to be sent, the caller gets `Failed`.
    pub(super) fn answer(&self, frame: PeerFrame) {
        let mut inner = self.inner.lock();
        let id = frame.id;
        let whole = if needs_parts(frame.body.len()) {
            inner.parts.push(frame).err().map(|why| {
                tracing::debug!(%why, "failed to send a response to peer");
                PeerFrame::bare(Kind::Failed, id)
            })
        } else {
            Some(frame)
        };
        if let Some(frame) = whole {
            inner.answer_bytes += frame.bytes();
            if frame.kind == Kind::Pong {
                // A pong goes first, so that the measured clock offset is accurate.
                inner.small.push_front(frame);
            } else if frame.body.len() <= SMALL_BYTES {
                inner.small.push_back(frame);
            } else {
                inner.large.push_back(frame);
            }
        }
        drop(inner);
        self.answered.notify_one();
    }

    /// Completes when there is room for more answers. Only one task may wait here.
    pub(super) async fn room(&self) {
        while self.inner.lock().queued() >= ANSWERS_MAX {
            self.taken.notified().await;
        }
    }

    /// Completes when there is an answer to send. Only one task may wait here.
    pub(super) async fn ready(&self) {
        while self.inner.lock().is_idle() {
            self.answered.notified().await;
        }
    }

    /// Moves the next answers into `frames`, up to a limit, with the sender's time and log position.
    pub(super) fn take(&self, stamp: Stamp, frames: &mut Vec<PeerFrame>) {
        let mut inner = self.inner.lock();
        let mut bytes = 0;
        // Half of each batch is reserved for large answers, so that small ones cannot block them forever.
        while bytes < BATCH_BYTES
            && let Some(frame) = inner.next(bytes < BATCH_BYTES / 2)
        {
            bytes += frame.bytes();
            inner.open -= usize::from(matches!(frame.kind, Kind::Response | Kind::Failed));
            frames.push(frame.stamped(stamp));
        }
        inner.answer_bytes -= bytes;
        inner.open -= usize::from(inner.parts.next_frames(stamp, frames) == Some(Kind::Response));
        drop(inner);
        self.taken.notify_one();
    }
}

/// A running request. If it is dropped without an answer, for example by a panic, the caller gets `Failed`.
#[derive(Debug)]
pub(super) struct Running {
    requests: Arc<Requests>,
    id: u64,
    bytes: usize,
    answer: PeerFrame,
}

impl Running {
    /// Ends the request with an answer.
    pub(super) fn end(mut self, body: Bytes) {
        self.answer = PeerFrame {
            body,
            ..PeerFrame::bare(Kind::Response, self.id)
        };
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.requests.inner.lock().running_bytes[usize::from(needs_parts(self.bytes))] -= self.bytes;
        let answer = PeerFrame::bare(Kind::Failed, self.id);
        self.requests.answer(std::mem::replace(&mut self.answer, answer));
    }
}
