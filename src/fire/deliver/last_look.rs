//! The last check of an attempt: directly before the first byte, after name lookup, TCP and TLS, it asks whether the request may
//! still be sent.
//!
//! On a kept connection the attempt asks, and then writes. The rest of this is about a connection of its own, which reqwest makes.
//!
//! hyper sends an HTTP/1 request in one step. It puts the head into the write buffer, asks the body for its first frame, and
//! writes to the socket, all in one poll of the connection. So the check is in the
//! request's body: it runs once, directly before the write. If the answer is no, the body fails, and hyper closes the connection
//! without sending the head.
//!
//! hyper never asks an empty body for data, but in the same step it asks whether the body has ended. An empty body runs
//! the check then. If the answer is no, it claims to have one byte, and fails when hyper asks for that. The dispatcher
//! decides the answer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use crate::deliver::MaySend;

/// The check has not run: no byte was sent.
const NOT_ASKED: u8 = 0;
/// The request may have been sent.
const ALLOWED: u8 = 1;
/// No byte is sent.
const REFUSED: u8 = 2;
/// The attempt has ended before the check. No byte is sent.
const CLOSED: u8 = 3;

/// The check of one attempt and its result. The connection that makes the attempt has the same handle.
#[derive(Clone)]
pub(super) struct LastCheck(Arc<Look>);

struct Look {
    may_send: MaySend,
    seen: AtomicU8,
}

impl LastCheck {
    pub(super) fn new(may_send: MaySend) -> Self {
        Self(Arc::new(Look {
            may_send,
            seen: AtomicU8::new(NOT_ASKED),
        }))
    }

    /// Whether the request may be sent. The first answer stays.
    pub(super) fn ask(&self) -> bool {
        let seen = match self.0.seen.load(Ordering::SeqCst) {
            NOT_ASKED => self.settle(if (self.0.may_send)() { ALLOWED } else { REFUSED }),
            seen => seen,
        };
        seen == ALLOWED
    }

    /// Ends the attempt, and tells whether a byte may have been sent. If not, none will be: the connection runs in a task of its own,
    /// which may come to the request after its time is over.
    pub(super) fn close(&self) -> bool {
        self.settle(CLOSED) == ALLOWED
    }

    /// Whether the check has refused the attempt.
    pub(super) fn is_refused(&self) -> bool {
        self.0.seen.load(Ordering::SeqCst) == REFUSED
    }

    fn forbids(&self) -> bool {
        matches!(self.0.seen.load(Ordering::SeqCst), REFUSED | CLOSED)
    }

    /// Stores `seen` unless there is a result already. Returns the one that holds.
    fn settle(&self, seen: u8) -> u8 {
        let earlier = (self.0.seen).compare_exchange(NOT_ASKED, seen, Ordering::SeqCst, Ordering::SeqCst);
        earlier.err().unwrap_or(seen)
    }
}

/// A request body that is sent only if the last check allows it.
pub(super) struct CheckedBody {
    bytes: Option<Bytes>,
    look: LastCheck,
}

/// The last check has refused the attempt.
#[derive(Debug, thiserror::Error)]
#[error("the attempt was cancelled before anything was sent")]
pub(super) struct Withdrawn;

impl CheckedBody {
    /// `None`: the request has no body, and no `content-length` either.
    pub(super) fn new(bytes: Option<Bytes>, look: LastCheck) -> Self {
        Self { bytes, look }
    }

    fn len(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }
}

impl Body for CheckedBody {
    type Data = Bytes;
    type Error = Withdrawn;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Withdrawn>>> {
        if !self.look.ask() {
            return Poll::Ready(Some(Err(Withdrawn)));
        }
        Poll::Ready(self.bytes.take().map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.len() == 0 && self.look.ask() && self.bytes.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len().max(self.look.forbids().into()) as u64)
    }
}
