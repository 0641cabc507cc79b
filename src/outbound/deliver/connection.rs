//! One HTTP/1.1 connection (doc/design/delivery.md#the-http-client). `request.rs` and `response.rs` implement the wire
//! format.
//!
//! The attempt that holds the connection does its I/O, with no background task. A request is therefore written in the
//! same poll as its pre-send check, and a response wakes only that attempt.
//!
//! xcron writes the request's bytes itself, and httparse reads the response's head and chunk sizes. Our code decides
//! only where a response ends, and closes the connection in any doubt. The client keeps only the headers that xcron
//! reads (`deliver/answer.rs::READ_HEADERS`). A head may take 512 KiB, and a body any size.
//!
//! reqwest serves OAuth, chat channels, the watchdog and S3. Through a proxy, the first three use our client too,
//! because reqwest would give the proxy a host name instead of the address that the node has checked.
//!
//! Proxies get `CONNECT` even for plain HTTP. The pre-send check then comes after the connection to the receiver is
//! made, and a proxy's response cannot pass for the receiver's.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::{Response, Uri};
use hyper::body::{Body, Frame};
use hyper_rustls::MaybeHttpsStream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep};

use crate::deliver::connector::Connector;
use crate::deliver::failure::Failure;
#[cfg(target_os = "linux")]
use crate::deliver::full_window;
use crate::deliver::response::{Decoder, Malformed};
use crate::deliver::tunnel::Stream;
use xcron_core::reason::NoAnswer;
use xcron_types::limits::ANSWER_WIRE_BYTES_MAX;

/// Minimum free buffer space for each read.
const READ_BYTES: usize = 4 << 10;

/// An HTTP/1.1 client connection. After [`Self::send`], the connection also serves as the response body.
pub(super) struct Connection {
    io: TokioIo<MaybeHttpsStream<Stream>>,
    input: BytesMut,
    /// Bytes read since the last request began.
    read_bytes: usize,
    /// Bytes read since the last request began or the last part of the body was returned.
    bytes_without_content: usize,
    decoder: Decoder,
    /// Whether the last request was written completely.
    has_sent_whole_request: bool,
    /// Deadline timer, reused across requests because postponing a timer takes no lock, whereas creating one does.
    timer: Pin<Box<Sleep>>,
}

/// The progress of writing one request and reading the head of its response.
struct Exchange<'a> {
    /// The parts of the request that have not been written yet.
    unsent: [&'a [u8]; 2],
    /// False once the request is written, or writing has failed.
    is_writing: bool,
    response_head: Option<Response<()>>,
}

impl<'a> Exchange<'a> {
    fn new(request: [&'a [u8]; 2]) -> Self {
        Self {
            unsent: request,
            is_writing: true,
            response_head: None,
        }
    }
}

impl Connection {
    /// Connects to `uri`, including name lookup, proxy tunnel and TLS. Calls `on_tcp_connected` before the TLS
    /// handshake.
    pub(super) async fn open(connector: Connector, uri: Uri, on_tcp_connected: impl FnOnce()) -> Result<Self, Failure> {
        Ok(Self {
            io: TokioIo::new(connector.connect(uri, on_tcp_connected).await?),
            input: BytesMut::new(),
            read_bytes: 0,
            bytes_without_content: 0,
            decoder: Decoder::default(),
            has_sent_whole_request: true,
            timer: Box::pin(sleep(Duration::ZERO)),
        })
    }

    /// Returns whether another request can be sent: the last response is complete, and the target has neither closed
    /// the connection nor sent extra bytes.
    pub(super) fn is_usable(&mut self) -> bool {
        if !self.has_sent_whole_request || !self.decoder.allows_request() || !self.input.is_empty() {
            return false;
        }
        if self.read_bytes > READ_BYTES {
            self.input = BytesMut::new();
        }
        // Without `unconstrained`, a task that has exhausted its Tokio budget would not see the end of the stream.
        unconstrained(self.io.read(&mut [0])).now_or_never().is_none()
    }

    /// Whether the target has sent any byte since the last request began.
    pub(super) fn has_received_bytes(&self) -> bool {
        self.read_bytes > 0
    }

    /// Sends a request, and waits for the response's status and headers. Returns `None` if they do not arrive by
    /// `deadline`. The response's body is this connection, from which the caller reads the rest.
    ///
    /// `request` is written as two buffers in order, so that a large body need not be copied.
    pub(super) async fn send(
        &mut self,
        request: [&[u8]; 2],
        is_head_request: bool,
        deadline: Instant,
    ) -> Result<Option<Response<&mut Self>>, Failure> {
        self.reset_for_new_request(is_head_request, deadline);

        let mut exchange = Exchange::new(request);
        // For a callback, the caller has just checked that this node may send. A yield before the first write could
        // outdate that check, for example if the node loses its Raft leadership. `unconstrained` keeps Tokio from
        // forcing such a yield.
        unconstrained(self.exchange(&mut exchange)).await?;

        let Some(head) = exchange.response_head else {
            // The deadline came first.
            return Ok(None);
        };
        let (status_and_headers, ()) = head.into_parts();
        Ok(Some(Response::from_parts(status_and_headers, self)))
    }

    /// Waits for the response's head, or for the deadline.
    async fn exchange(&mut self, exchange: &mut Exchange<'_>) -> Result<(), Failure> {
        #[cfg(target_os = "linux")]
        if exchange.unsent.iter().map(|part| part.len()).sum::<usize>() > full_window::LARGE_REQUEST_BYTES {
            return Box::pin(self.exchange_large_request(exchange)).await;
        }
        poll_fn(|context| self.poll_exchange(context, exchange)).await
    }

    /// Like [`Self::exchange`], and keeps the kernel from giving up on a receiver that is alive but not reading.
    #[cfg(target_os = "linux")]
    async fn exchange_large_request(&mut self, exchange: &mut Exchange<'_>) -> Result<(), Failure> {
        let mut was_adjusted = false;
        loop {
            let until_head_or_deadline = poll_fn(|context| self.poll_exchange(context, exchange));
            if let Ok(result) = tokio::time::timeout(full_window::CHECK_INTERVAL, until_head_or_deadline).await {
                if was_adjusted {
                    drop(full_window::restore_timeout(self.tcp_stream()));
                }
                return result;
            }
            was_adjusted |= full_window::adjust_timeout(self.tcp_stream()).is_ok();
        }
    }

    #[cfg(target_os = "linux")]
    fn tcp_stream(&self) -> &tokio::net::TcpStream {
        match self.io.inner() {
            MaybeHttpsStream::Http(stream) => stream.inner(),
            MaybeHttpsStream::Https(tls) => tls.inner().get_ref().0.inner().inner(),
        }
    }

    /// Forgets the previous request and its response, and sets the timer to the new request's `deadline`.
    fn reset_for_new_request(&mut self, is_head_request: bool, deadline: Instant) {
        self.decoder.begin(is_head_request);
        self.timer.as_mut().reset(deadline);
        self.has_sent_whole_request = false;
        self.read_bytes = 0;
        self.bytes_without_content = 0;
    }

    /// Writes the request and reads the response's head at the same time, because a target may respond before it has
    /// the whole request. Also returns `Ok` when the deadline passes, in which case the head may be missing.
    fn poll_exchange(&mut self, context: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Poll<Result<(), Failure>> {
        if exchange.is_writing
            && let Poll::Ready(result) = self.poll_write(context, &mut exchange.unsent)
        {
            // Keep reading after a write error, because the socket may still have a response or a more informative
            // error.
            self.has_sent_whole_request = result.is_ok();
            exchange.is_writing = false;
        }

        if exchange.response_head.is_none()
            && let Poll::Ready(result) = self.poll_head(context)
        {
            exchange.response_head = Some(result?);
        }

        if let Some(head) = &exchange.response_head {
            // A target that reports success early should still get the whole request. After any other status, the rest
            // is not worth sending.
            let must_finish_writing = exchange.is_writing && head.status().is_success();
            if !must_finish_writing {
                return Poll::Ready(Ok(()));
            }
        }

        ready!(self.timer.as_mut().poll(context));
        Poll::Ready(Ok(()))
    }

    fn poll_write(&mut self, context: &mut Context<'_>, unsent: &mut [&[u8]; 2]) -> Poll<io::Result<()>> {
        while let Some(part) = unsent.iter_mut().find(|part| !part.is_empty()) {
            match ready!(Pin::new(&mut self.io).poll_write(context, part))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => *part = &part[written..],
            }
        }
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Result<Response<()>, Failure>> {
        loop {
            ready!(self.poll_read(context))?;
            if let Some(head) = self.decoder.decode_head(&mut self.input)? {
                return Poll::Ready(Ok(head));
            }
        }
    }

    /// Reads more bytes of the response into `input`. If the stream ends before the response is complete, returns an
    /// error.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if self.bytes_without_content >= ANSWER_WIRE_BYTES_MAX {
            return Poll::Ready(Err(Failure::new(NoAnswer::BadAnswer, "it is too large")));
        }

        self.input.reserve(READ_BYTES);
        let result = match ready!(pin!(self.io.read_buf(&mut self.input)).poll(context)) {
            // Many TLS servers close a connection without announcing it. The decoder knows whether that cuts anything off.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            other => other,
        };
        // The request may already have reached the target, which affects how an error is classified.
        let is_request_sent = true;
        let length = result.map_err(|error| Failure::of(&error, is_request_sent))?;
        self.read_bytes = self.read_bytes.saturating_add(length);
        self.bytes_without_content += length;

        // The target has closed the connection. That is also the normal end of a body without a declared length.
        if length == 0 {
            let is_complete = self.decoder.end_stream();
            if !is_complete {
                return Poll::Ready(Err(Failure::new(NoAnswer::Reset, "end of stream")));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Shuts down the write side without sending a request, and waits for the target to react.
    pub(super) async fn half_close_and_wait(mut self) -> io::Result<()> {
        self.io.shutdown().await?;
        drop(self.io.read(&mut [0]).await);
        Ok(())
    }

    /// Closes an idle connection gracefully, so that a TLS peer does not see a truncated stream.
    pub(super) fn close(mut self) {
        drop(unconstrained(self.io.shutdown()).now_or_never());
    }
}

impl Body for Connection {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        let this = self.get_mut();
        loop {
            let data = this.decoder.decode_body(&mut this.input).map_err(Failure::from)?;
            if data.is_some() || this.decoder.is_done() {
                this.bytes_without_content = 0;
                return Poll::Ready(data.map(|data| Ok(Frame::data(data))));
            }
            ready!(this.poll_read(context))?;
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_done()
    }
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Self {
        Self::new(NoAnswer::BadAnswer, malformed.to_string())
    }
}
