//! Reads a request's body. The size of one body is bounded, and so is the memory of all bodies together (`bodies.rs`). A
//! partial body is an error.

use std::pin::pin;

use axum::body::{Body, HttpBody};
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::header::{EXPECT, HeaderMap};

use crate::http::bodies::{Full, Reservation};
use crate::http::context::{Context, within};
use crate::http::error::ApiError;
use xcron_types::limits::REQUEST_BYTES_MAX;
use xcron_types::problem::Code;
use xcron_types::text_file::BYTE_ORDER_MARK;

/// If a body is too large, up to this many of its bytes are read and dropped before the response. Without this, the connection
/// of a client that is still sending would be reset, and the client would not see the response.
const DRAIN_BYTES_MAX: usize = 8 * REQUEST_BYTES_MAX;

/// First allocation for a body that arrives in several pieces.
const STEP_BYTES_MIN: usize = 16 << 10;
/// `Retry-After` of a request that was refused for lack of memory.
pub(crate) const RETRY_AFTER_MS: u64 = 1_000;

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    /// The body has more bytes than this endpoint accepts.
    #[error("the request body must be at most {0} bytes")]
    TooLarge(usize),
    /// The bodies of all requests use all the memory that they may use.
    #[error(
        "too many requests: request_bodies_bytes, or this namespace's share of it, is reached; nothing was done, retry in {RETRY_AFTER_MS} ms"
    )]
    NoRoom,
    /// The same limit is reached, and this upload had stalled. It was aborted to free memory for others.
    #[error(
        "the upload stalled while request_bodies_bytes was reached, and was aborted; nothing was done, retry in {RETRY_AFTER_MS} ms"
    )]
    Stalled,
    /// The connection broke, or the transfer coding is invalid.
    #[error("incomplete request body: {0}")]
    Broken(axum::Error),
}

/// Whether `Content-Length` is over the limit.
pub(crate) fn is_announced_too_large(body: &Body, bytes_max: usize) -> bool {
    body.size_hint().lower() > bytes_max as u64
}

/// A complete body, and the memory reserved for it.
pub(crate) struct WholeBody {
    pub(crate) bytes: Bytes,
    pub(crate) reservation: Reservation,
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let message = error.to_string();
        match error {
            BodyError::TooLarge(_) => Self::new(Code::TooLarge, message),
            BodyError::NoRoom | BodyError::Stalled => {
                Self::new(Code::TooManyRequests, message).retry_after(RETRY_AFTER_MS)
            }
            BodyError::Broken(_) => Self::malformed(message),
        }
    }
}

/// Skips the mark with which some editors begin a UTF-8 file. RFC 8259 lets a reader of JSON ignore it.
pub(crate) fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// Reads a whole body within the request's time limit, and skips a byte order mark. The caller keeps the reservation
/// until it responds.
pub(crate) async fn read_body(
    body: Body,
    headers: &HeaderMap,
    bytes_max: usize,
    context: &Context,
) -> Result<WholeBody, ApiError> {
    let is_too_large = is_announced_too_large(&body, bytes_max);
    let whole = pin!(read(
        body,
        bytes_max,
        headers.contains_key(EXPECT),
        context.bodies.begin()
    ));
    match within(context.timeout, whole).await {
        Some(whole) => {
            let mut whole = whole?;
            let mark_bytes = whole.bytes.len() - without_byte_order_mark(&whole.bytes).len();
            whole.bytes.advance(mark_bytes);
            Ok(whole)
        }
        // The body is over the limit already. A timeout of the rest does not change that.
        None if is_too_large => Err(BodyError::TooLarge(bytes_max).into()),
        None => {
            let within_ms = context.timeout.unwrap_or_default().as_millis();
            let message = format!("the request body did not arrive within {within_ms} ms; nothing was done");
            Err(ApiError::new(Code::RequestTimeout, message))
        }
    }
}

/// Reads `body` to its end, and counts it in `reservation`. `waits`: the client sends the body only after `100 Continue`.
pub(crate) async fn read(
    mut body: Body,
    bytes_max: usize,
    waits: bool,
    mut reservation: Reservation,
) -> Result<WholeBody, BodyError> {
    if is_announced_too_large(&body, bytes_max) {
        if !waits {
            drain(body, 0).await;
        }
        return Err(BodyError::TooLarge(bytes_max));
    }
    let Some(first) = next(&mut body).await? else {
        let bytes = Bytes::new();
        return Ok(WholeBody { bytes, reservation });
    };
    if first.len() > bytes_max {
        drain(body, first.len()).await;
        return Err(BodyError::TooLarge(bytes_max));
    }
    if body.is_end_stream() {
        reservation.grow(first.len()).map_err(|Full| BodyError::NoRoom)?;
        return Ok(WholeBody {
            bytes: first,
            reservation,
        });
    }
    match Box::pin(collect(&mut body, first, bytes_max, &mut reservation)).await {
        Ok(bytes) => {
            reservation.set_complete();
            Ok(WholeBody { bytes, reservation })
        }
        Err(error) => {
            // Release the memory before the rest of the body is read and dropped.
            drop(reservation);
            if matches!(error, BodyError::TooLarge(_) | BodyError::NoRoom) {
                drain(body, REQUEST_BYTES_MAX).await;
            }
            Err(error)
        }
    }
}

/// Joins the pieces of a body. Each piece is copied, because a piece can keep a whole connection buffer in memory, and the
/// upload is charged only for its own bytes.
async fn collect(
    body: &mut Body,
    first: Bytes,
    allowed: usize,
    reservation: &mut Reservation,
) -> Result<Bytes, BodyError> {
    let announced = usize::try_from(body.size_hint().upper().unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    let bytes_max = first.len().saturating_add(announced).min(allowed);
    let mut whole = Vec::new();
    let mut chunk = first;
    loop {
        let needed = whole.len() + chunk.len();
        if needed > bytes_max {
            return Err(BodyError::TooLarge(allowed));
        }
        if needed > whole.capacity() {
            let capacity = needed.max(2 * whole.capacity()).max(STEP_BYTES_MIN).min(bytes_max);
            reservation
                .grow(capacity - whole.capacity())
                .map_err(|Full| BodyError::NoRoom)?;
            whole.reserve_exact(capacity - whole.len());
        }
        whole.extend_from_slice(&chunk);
        drop(chunk);
        reservation.wait();
        let aborted = reservation.aborted();
        chunk = tokio::select! {
            biased;
            chunk = next(body) => match chunk? {
                Some(chunk) => chunk,
                None => return Ok(whole.into()),
            },
            () = aborted => return Err(BodyError::Stalled),
        };
    }
}

/// The next piece of a body; `None` at its end. Nothing is lost if the future is dropped.
pub(crate) async fn next(body: &mut Body) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        // Trailers are ignored.
        if let Ok(data) = frame.map_err(BodyError::Broken)?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

async fn drain(mut body: Body, mut read: usize) {
    while read < DRAIN_BYTES_MAX {
        let Ok(Some(chunk)) = next(&mut body).await else {
            return;
        };
        read += chunk.len();
    }
}
