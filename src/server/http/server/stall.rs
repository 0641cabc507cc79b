//! Closes a connection when its client is too slow: to send a request's header, to send the next request, or to read an
//! response. Without this, such connections would stay open and use up the limit. The handlers limit
//! the time for a body.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::http::server::slots::Slot;

/// A body of which nothing has come for so long has stalled: its connection may be closed for a new one.
const BODY_STALL: Duration = Duration::from_secs(1);

/// Most bytes of one read. hyper doubles its buffer whenever a read fills it: below 16 KiB, only a large head makes it grow further.
const READ_BYTES_MAX: usize = (16 << 10) - 1;

/// The longest waits for the client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// For the header of a request, and for the first byte of a new connection.
    pub(super) head: Duration,
    /// For the next request on an idle connection.
    pub(super) idle: Duration,
    /// Between two parts of a response that the client reads.
    pub(super) write: Duration,
}

/// What the connection waits for while it has no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    Fresh,
    /// The rest of a header.
    Head,
    /// The next request.
    Kept,
}

/// A connection that returns an error when its client is too slow.
#[derive(Debug)]
pub(super) struct Stalling<Io> {
    io: Io,
    slot: Arc<Slot>,
    limits: Limits,
    wait: Wait,
    /// Number of requests at the last read, to notice a new one.
    requests: u64,
    /// Set while a read waits for the client.
    read_deadline: Deadline,
    /// Set while a body waits for the client.
    body_deadline: Deadline,
    /// Set while a write waits for the client.
    write_deadline: Deadline,
}

/// A timer that is kept between requests: moving it to a later time needs neither an allocation nor the runtime's lock.
#[derive(Debug, Default)]
struct Deadline {
    timer: Option<Pin<Box<Sleep>>>,
    is_set: bool,
}

impl Deadline {
    /// Sets it unless it is set, and waits for it.
    #[expect(clippy::disallowed_methods, reason = "it only moves a timer of the runtime")]
    fn poll(&mut self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        if !std::mem::replace(&mut self.is_set, true) {
            timer.as_mut().reset(tokio::time::Instant::now() + limit);
        }
        timer.as_mut().poll(cx)
    }
}

impl<Io> Stalling<Io> {
    pub(super) fn new(io: Io, slot: Arc<Slot>, limits: Limits) -> Self {
        Self {
            io,
            slot,
            limits,
            wait: Wait::Fresh,
            requests: 0,
            read_deadline: Deadline::default(),
            body_deadline: Deadline::default(),
            write_deadline: Deadline::default(),
        }
    }

    /// Starts to wait for `wait`. If it waits for that already, the deadline stays.
    fn wait_for(&mut self, wait: Wait) {
        if self.wait != wait {
            self.wait = wait;
            self.read_deadline.is_set = false;
        }
    }

    /// No bytes have come. An error if the deadline has passed.
    fn read_bound(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.slot.is_busy() {
            // The handler has its own timeout for the body.
            if !self.slot.is_stalled() {
                ready!(self.body_deadline.poll(BODY_STALL, cx));
                self.slot.stall();
            }
            return Poll::Pending;
        }
        let limit = match self.wait {
            Wait::Fresh | Wait::Head => self.limits.head,
            Wait::Kept => self.limits.idle,
        };
        ready!(self.read_deadline.poll(limit, cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the client sent no request",
        )))
    }

    /// Returns `written`, or an error if the client has not read for too long.
    fn write_bound<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.write_deadline.is_set = false;
            return written;
        }
        let limit = self.limits.write;
        ready!(self.write_deadline.poll(limit, cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the client is not reading its responses",
        )))
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for Stalling<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let requests = self.slot.requests();
        if requests != self.requests {
            // A new request has begun, so its header is complete. The next bytes belong to another one.
            self.requests = requests;
            self.wait = Wait::Kept;
            self.read_deadline.is_set = false;
        }
        let before = into.filled().len();
        match read_part(Pin::new(&mut self.io), cx, into) {
            Poll::Pending => self.read_bound(cx),
            Poll::Ready(read) => {
                self.body_deadline.is_set = false;
                if self.slot.is_stalled() {
                    self.slot.go_on();
                }
                if into.filled().len() > before && !self.slot.is_busy() {
                    self.wait_for(Wait::Head);
                }
                Poll::Ready(read)
            }
        }
    }
}

/// Reads at most [`READ_BYTES_MAX`] bytes.
fn read_part(io: Pin<&mut impl AsyncRead>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
    if into.remaining() <= READ_BYTES_MAX {
        return io.poll_read(cx, into);
    }
    let mut part = ReadBuf::new(into.initialize_unfilled_to(READ_BYTES_MAX));
    ready!(io.poll_read(cx, &mut part))?;
    let read = part.filled().len();
    into.advance(read);
    Poll::Ready(Ok(()))
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Stalling<Io> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.write_bound(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.write_bound(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.write_bound(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.io).poll_shutdown(cx);
        self.write_bound(cx, ended)
    }
}
