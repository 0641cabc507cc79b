//! The calls on one outgoing connection: the queue of calls to send, and the calls that wait for an answer.
//!
//! Owns the difference between [`CallError::NotSent`] and [`CallError::Unknown`]: a call may have been executed only if
//! its last frame was taken for sending. `link.rs` adds calls, sends the frames from [`Calls::take`], and reports answers
//! and the end of the connection. Does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::net::frame::{HEADER_BYTES, Kind, PeerFrame, Stamp};
use crate::net::offset::Moment;
use crate::net::parts::{Outgoing, needs_parts};
use crate::net::{CallError, Lane, Service};
use xcron_types::limits::PEER_MESSAGE_BYTES_MAX;

/// Maximum number of unanswered calls of one connection, sent or not.
const CALLS_MAX: usize = 4_096;
/// Maximum number of bytes that wait to be sent on one connection.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Number of bytes that are taken for sending at a time. Later calls can still be cancelled without being sent, and
/// small calls can still overtake them.
const BATCH_BYTES: usize = 256 << 10;
/// Calls of at most this many bytes are sent before larger ones.
const SMALL_BYTES: usize = 1 << 10;

// The largest allowed message must fit into an empty queue.
const _: () = assert!(PEER_MESSAGE_BYTES_MAX + HEADER_BYTES <= QUEUE_BYTES_MAX);
const _: () = assert!(SMALL_BYTES < BATCH_BYTES / 2);

type Answer = Result<Bytes, CallError>;

#[derive(Debug, Default)]
pub(super) struct Calls {
    inner: Mutex<Inner>,
    /// Notified when a call is added.
    added: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    last_id: u64,
    /// The ids of small calls to send, in this order. Each id is also in `waiting`.
    small: VecDeque<u64>,
    large: VecDeque<u64>,
    queued_bytes: usize,
    /// The calls that are too large for one frame. Each is also in `waiting`.
    parts: Outgoing,
    /// Number of parts that were sent or received.
    parts_moved: u64,
    /// The notices of each [`Lane`], and their bytes.
    notices: [(VecDeque<PeerFrame>, usize); 2],
    waiting: BTreeMap<u64, Waiting>,
    /// Set when the connection has ended: the reason why no more calls are accepted.
    closed: Option<String>,
}

#[derive(Debug)]
struct Waiting {
    /// The frame to send. `None` after it was taken for sending, or while it is in `Inner::parts`.
    frame: Option<PeerFrame>,
    /// The request or its answer comes in parts.
    is_in_parts: bool,
    asked: Moment,
    /// Receives the answer. `None` for a ping that the connection itself sends.
    answer: Option<oneshot::Sender<Answer>>,
}

impl Calls {
    /// Sends a call and waits for its result.
    pub(super) async fn call(&self, service: Service, body: Bytes, asked: Moment, deadline: Duration) -> Answer {
        let frame = PeerFrame {
            service: service as u8,
            deadline_ms: u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
            body,
            ..PeerFrame::bare(Kind::Request, 0)
        };
        self.ask(frame, asked, deadline).await
    }

    /// Queues a notice, or drops it if its lane is full.
    pub(super) fn tell(&self, lane: Lane, body: Bytes) {
        let frame = PeerFrame {
            body,
            ..PeerFrame::bare(Kind::Notice, 0)
        };
        let mut inner = self.inner.lock();
        let is_open = inner.closed.is_none();
        let (queue, bytes) = &mut inner.notices[lane as usize];
        if is_open && *bytes + frame.bytes() <= QUEUE_BYTES_MAX {
            *bytes += frame.bytes();
            queue.push_back(frame);
            drop(inner);
            self.added.notify_one();
        }
    }

    /// Sends a ping and waits for the answer.
    pub(super) async fn ping(&self, asked: Moment, deadline: Duration) -> Result<(), CallError> {
        self.ask(PeerFrame::bare(Kind::Ping, 0), asked, deadline)
            .await
            .map(drop)
    }

    /// Sends a ping without waiting for the answer.
    pub(super) fn ping_unwatched(&self, asked: Moment) {
        // If the queue is full, no ping is needed: the calls in it show too whether the peer answers.
        drop(self.inner.lock().push(PeerFrame::bare(Kind::Ping, 0), asked, None));
        self.added.notify_one();
    }

    async fn ask(&self, frame: PeerFrame, asked: Moment, deadline: Duration) -> Answer {
        let (answer, mut answered) = oneshot::channel();
        let id = self.inner.lock().push(frame, asked, Some(answer))?;
        self.added.notify_one();
        let remove_on_drop = RemoveOnDrop { calls: self, id };
        let mut seen = None;
        loop {
            if let Ok(Ok(answer)) = timeout(deadline, &mut answered).await {
                return answer;
            }
            // No deadline allows for every size and network. Other messages may be first, so their parts count too.
            let moved = self.inner.lock().parts_moved_for(id);
            if moved.is_none() || moved == seen {
                break;
            }
            seen = moved;
        }
        let was_sent = self.inner.lock().remove(id).map(|waiting| waiting.frame.is_none());
        drop(remove_on_drop);
        match was_sent {
            Some(true) => Err(CallError::Unknown(format!(
                "no response within {} ms",
                deadline.as_millis()
            ))),
            Some(false) => Err(CallError::NotSent(format!(
                "not sent within {} ms",
                deadline.as_millis()
            ))),
            // The answer arrived at the same moment.
            None => answered
                .try_recv()
                .unwrap_or_else(|_| Err(CallError::Unknown("connection closed".into()))),
        }
    }

    /// Completes when there is something to send. Only one task may wait here.
    pub(super) async fn ready(&self) {
        while self.inner.lock().is_idle() {
            self.added.notified().await;
        }
    }

    /// Moves the next calls into `frames`, up to a limit, with the sender's time and log position. From now on these
    /// calls count as sent.
    pub(super) fn take(&self, stamp: Stamp, frames: &mut Vec<PeerFrame>) {
        let mut inner = self.inner.lock();
        // Each lane has a share of its own in every batch, and so have the calls.
        for (queue, queued_bytes) in &mut inner.notices {
            let left = queued_bytes.saturating_sub(BATCH_BYTES);
            while let Some(frame) = queue.pop_front_if(|_| *queued_bytes > left) {
                *queued_bytes -= frame.bytes();
                frames.push(frame.stamped(stamp));
            }
        }
        let mut bytes = 0;
        // Half of each batch is reserved for large calls, so that small ones cannot block them forever.
        while bytes < BATCH_BYTES {
            let small_first = bytes < BATCH_BYTES / 2;
            let Some(id) = inner.next_id(small_first) else { break };
            let waiting = inner.waiting.get_mut(&id).expect("what is queued is waiting");
            let frame = waiting.frame.take().expect("what is queued was not taken");
            bytes += frame.bytes();
            frames.push(frame.stamped(stamp));
        }
        inner.queued_bytes -= bytes;
        inner.parts_moved += u64::from(inner.parts.next_frames(stamp, frames).is_some());
    }

    /// A part of the answer to this call has arrived.
    pub(super) fn note_part(&self, id: u64) {
        let mut inner = self.inner.lock();
        inner.parts_moved += 1;
        if let Some(waiting) = inner.waiting.get_mut(&id) {
            waiting.is_in_parts = true;
        }
    }

    /// Completes the call that `frame` answers. Returns when the call was made, or `None` if no caller waits for it any more.
    pub(super) fn answer(&self, frame: PeerFrame) -> Option<Moment> {
        let waiting = self.inner.lock().remove(frame.id)?;
        let answer = match frame.kind {
            Kind::Busy => Err(CallError::NotSent("the peer is busy: request limit reached".into())),
            Kind::Unserved => Err(CallError::NotSent("the peer does not support this service".into())),
            Kind::Failed => Err(CallError::Unknown(
                "the peer accepted the request but sent no response".into(),
            )),
            Kind::Response | Kind::Pong | Kind::Request | Kind::Ping | Kind::Notice | Kind::Part => Ok(frame.body),
        };
        if let Some(waiter) = waiting.answer {
            // The caller may have stopped waiting at this moment.
            drop(waiter.send(answer));
        }
        Some(waiting.asked)
    }

    /// Ends all calls with an error, and refuses new ones.
    pub(super) fn close(&self, why: &str) {
        let (waiting, mut parts) = {
            let mut inner = self.inner.lock();
            inner.closed.get_or_insert_with(|| why.to_owned());
            inner.small.clear();
            inner.large.clear();
            inner.queued_bytes = 0;
            inner.notices = Default::default();
            (std::mem::take(&mut inner.waiting), std::mem::take(&mut inner.parts))
        };
        for (id, waiting) in waiting {
            let error = if waiting.frame.is_some() || parts.remove(id).is_some() {
                CallError::NotSent(why.to_owned())
            } else {
                CallError::Unknown(why.to_owned())
            };
            if let Some(waiter) = waiting.answer {
                drop(waiter.send(Err(error)));
            }
        }
    }
}

impl Inner {
    fn push(
        &mut self,
        frame: PeerFrame,
        asked: Moment,
        answer: Option<oneshot::Sender<Answer>>,
    ) -> Result<u64, CallError> {
        if let Some(why) = &self.closed {
            return Err(CallError::NotSent(why.clone()));
        }
        if self.waiting.len() >= CALLS_MAX {
            return Err(CallError::NotSent(format!(
                "{CALLS_MAX} requests to the peer are already pending"
            )));
        }
        let (id, is_in_parts) = (self.last_id + 1, needs_parts(frame.body.len()));
        let frame = PeerFrame { id, ..frame };
        let frame = if is_in_parts {
            let pushed = self.parts.push(frame);
            pushed.map_err(|why| CallError::NotSent(why.to_string()))?;
            None
        } else {
            self.queue(&frame)?;
            Some(frame)
        };
        self.last_id = id;
        let waiting = Waiting {
            frame,
            is_in_parts,
            asked,
            answer,
        };
        self.waiting.insert(id, waiting);
        Ok(id)
    }

    fn queue(&mut self, frame: &PeerFrame) -> Result<(), CallError> {
        if self.queued_bytes + frame.bytes() > QUEUE_BYTES_MAX {
            return Err(CallError::NotSent(format!(
                "{} bytes are already queued for the peer",
                self.queued_bytes
            )));
        }
        if frame.kind == Kind::Ping {
            // A ping goes first, because it shows whether the peer answers, and the queue may be long.
            self.small.push_front(frame.id);
        } else {
            self.queue_of(frame.body.len()).push_back(frame.id);
        }
        self.queued_bytes += frame.bytes();
        Ok(())
    }

    /// The number of parts on the connection so far, if this call depends on them.
    fn parts_moved_for(&self, id: u64) -> Option<u64> {
        self.waiting.get(&id)?.is_in_parts.then_some(self.parts_moved)
    }

    /// Whether there is nothing to send.
    fn is_idle(&self) -> bool {
        self.small.is_empty()
            && self.large.is_empty()
            && self.parts.is_empty()
            && self.notices.iter().all(|(queue, _)| queue.is_empty())
    }

    fn next_id(&mut self, small_first: bool) -> Option<u64> {
        let [first, second] = if small_first {
            [&mut self.small, &mut self.large]
        } else {
            [&mut self.large, &mut self.small]
        };
        first.pop_front().or_else(|| second.pop_front())
    }

    fn queue_of(&mut self, body_bytes: usize) -> &mut VecDeque<u64> {
        if body_bytes <= SMALL_BYTES {
            &mut self.small
        } else {
            &mut self.large
        }
    }

    /// Removes a call, whether it was sent or not.
    fn remove(&mut self, id: u64) -> Option<Waiting> {
        let mut waiting = self.waiting.remove(&id)?;
        if let Some(frame) = &waiting.frame {
            self.queued_bytes -= frame.bytes();
            let frame_bytes = frame.body.len();
            self.queue_of(frame_bytes).retain(|queued| *queued != id);
        } else if waiting.is_in_parts {
            waiting.frame = self.parts.remove(id);
        }
        Some(waiting)
    }
}

/// Removes the call when its future is dropped. If it was not sent yet, it is never sent.
struct RemoveOnDrop<'a> {
    calls: &'a Calls,
    id: u64,
}

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        self.calls.inner.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests;
