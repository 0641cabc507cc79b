//! The items of a batch, as they arrive: from a JSON array that was read as a whole, or from an unbounded NDJSON stream.
//!
//! Owns the limits of what is held in memory, and counts it in the reservation of the request (`server/http/bodies.rs`).

use std::io::BufRead;

use axum::body::Body;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::http::bodies::Reservation;
use crate::http::body::{self, BodyError, WholeBody};
use crate::http::call::within;
use crate::http::{ApiError, Context};
use xcron_core::form::read::{BatchItem, batch_item};
use xcron_types::id::Namespace;
use xcron_types::limits::{BATCH_BYTES_AT_ONCE, BATCH_ITEM_BYTES_MAX, BATCH_ITEMS_AT_ONCE};
use xcron_types::problem::Code;

/// Items that are done together.
pub(super) struct Items {
    pub(super) items: Vec<Result<BatchItem, ApiError>>,
    /// Their memory. An array keeps that of the whole request.
    pub(super) reservation: Option<Reservation>,
}

/// Where the items come from.
pub(super) enum Input {
    Array(Array),
    Lines(Box<Lines>),
}

/// A JSON array.
pub(super) struct Array {
    whole: WholeBody,
    /// Where the item before the next one ends.
    at: usize,
    /// Of the items that are not taken yet.
    lengths: std::vec::IntoIter<Length>,
}

/// The length of a JSON value, in bytes.
struct Length(u32);

impl<'de> Deserialize<'de> for Length {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&RawValue>::deserialize(deserializer)?.get().len();
        Ok(Self(
            u32::try_from(bytes).expect("a request is much shorter than 4 GiB"),
        ))
    }
}

/// NDJSON.
pub(super) struct Lines {
    body: Body,
    context: Context,
    /// The lines that have arrived, and the beginning of the next one.
    buffer: Vec<u8>,
    reservation: Reservation,
    /// Number of whole lines in the buffer.
    whole: usize,
    /// Where the unfinished line begins.
    tail: usize,
    /// A piece of the body for which there was no memory yet.
    held: Option<Bytes>,
    is_over: bool,
    /// Why the rest of the body is not read.
    fault: Option<ApiError>,
}

impl Input {
    /// About how many items [`Self::take`] would return, without the work of reading them. If 0, it returns none.
    pub(super) fn ready(&self) -> usize {
        match self {
            Self::Array(array) => {
                let (lengths, mut before) = (array.lengths.as_slice().iter(), 0);
                let fits = |Length(bytes): &&Length| {
                    let fits = before < BATCH_BYTES_AT_ONCE;
                    before += *bytes as usize;
                    fits
                };
                lengths.take(BATCH_ITEMS_AT_ONCE).take_while(fits).count()
            }
            Self::Lines(lines) => lines.whole.min(BATCH_ITEMS_AT_ONCE).max(lines.fault.is_some().into()),
        }
    }

    /// The next items; `None` if there are none yet, or none any more.
    pub(super) fn take(&mut self, namespace: &Namespace, now_ms: u64) -> Option<Items> {
        match self {
            Self::Array(array) => array.take(namespace, now_ms),
            Self::Lines(lines) => lines.take(namespace, now_ms),
        }
    }

    /// Reads more. `false` at the end. Nothing is lost if the future is dropped.
    pub(super) async fn more(&mut self) -> bool {
        match self {
            Self::Array(_) => false,
            Self::Lines(lines) => lines.more().await,
        }
    }

    /// Whether there is room for more while other items are done.
    pub(super) fn has_room(&self) -> bool {
        match self {
            Self::Array(_) => false,
            Self::Lines(lines) => {
                let is_full = lines.whole >= BATCH_ITEMS_AT_ONCE || lines.tail >= BATCH_BYTES_AT_ONCE;
                !(lines.is_over || is_full || lines.held.is_some())
            }
        }
    }
}

impl Array {
    pub(super) fn new(mut whole: WholeBody) -> Result<Self, ApiError> {
        let text =
            std::str::from_utf8(&whole.bytes).map_err(|_| ApiError::malformed("the request body is not UTF-8"))?;
        // Checks the syntax of all items.
        let lengths = serde_json::from_str::<Vec<Length>>(text).map_err(|error| {
            ApiError::malformed(format!(
                "the request body must be a JSON array: {error}. For NDJSON, send Content-Type: application/x-ndjson"
            ))
        })?;
        let at = text.find('[').map_or(text.len(), |at| at + 1);
        let reserved = whole.reservation.grow(lengths.capacity() * size_of::<Length>());
        reserved.map_err(|_| BodyError::NoRoom)?;
        let lengths = lengths.into_iter();
        Ok(Self { whole, at, lengths })
    }

    fn take(&mut self, namespace: &Namespace, now_ms: u64) -> Option<Items> {
        let (mut items, begin) = (Vec::with_capacity(self.lengths.len().min(BATCH_ITEMS_AT_ONCE)), self.at);
        while items.len() < BATCH_ITEMS_AT_ONCE
            && self.at - begin < BATCH_BYTES_AT_ONCE
            && let Some(Length(bytes)) = self.lengths.next()
        {
            let rest = self.whole.bytes[self.at..].trim_ascii_start();
            let rest = rest.strip_prefix(b",").unwrap_or(rest).trim_ascii_start();
            let (item, rest) = rest.split_at(bytes as usize);
            items.push(read_item(item, namespace, now_ms));
            self.at = self.whole.bytes.len() - rest.len();
        }
        (!items.is_empty()).then_some(Items {
            items,
            reservation: None,
        })
    }
}

impl Lines {
    pub(super) fn new(body: Body, context: Context) -> Self {
        Self {
            body,
            buffer: Vec::new(),
            reservation: context.bodies.begin(),
            context,
            whole: 0,
            tail: 0,
            held: None,
            is_over: false,
            fault: None,
        }
    }

    fn take(&mut self, namespace: &Namespace, now_ms: u64) -> Option<Items> {
        while self.whole > 0 {
            let found = self.take_lines(namespace, now_ms);
            if !found.items.is_empty() {
                return Some(found);
            }
        }
        let fault = self.fault.take()?;
        Some(Items {
            items: vec![Err(fault)],
            reservation: None,
        })
    }

    /// Takes whole lines, as many as may be done together. Empty ones are no items.
    fn take_lines(&mut self, namespace: &Namespace, now_ms: u64) -> Items {
        let (mut items, mut at) = (Vec::with_capacity(self.whole.min(BATCH_ITEMS_AT_ONCE)), 0);
        while items.len() < BATCH_ITEMS_AT_ONCE && at < self.tail.min(BATCH_BYTES_AT_ONCE) {
            let mut rest = &self.buffer[at..];
            let bytes = rest.skip_until(b'\n').expect("memory can be read");
            // A stream may consist of several files, so any line may begin with a mark.
            let line = body::without_byte_order_mark(&self.buffer[at..at + bytes]).trim_ascii();
            if !line.is_empty() {
                items.push(read_item(line, namespace, now_ms));
            }
            self.whole -= 1;
            at += bytes;
        }
        self.tail -= at;
        self.buffer = self.buffer.split_off(at);
        Items {
            items,
            reservation: Some(self.reservation.split(at)),
        }
    }

    async fn more(&mut self) -> bool {
        if self.is_over {
            return false;
        }
        let held = self.held.take();
        let was_held = held.is_some();
        let piece = match held {
            Some(piece) => Ok(Some(piece)),
            None => self.piece().await,
        };
        match piece {
            Ok(Some(piece)) if self.reservation.grow(piece.len()).is_ok() => self.add(&piece),
            // The memory of the items that are being done is free soon.
            Ok(Some(piece)) if !was_held => self.held = Some(piece),
            Ok(Some(_)) => self.end(Some(BodyError::NoRoom.into())),
            Ok(None) => self.end(None),
            Err(fault) => self.end(Some(fault)),
        }
        true
    }

    /// The next piece of the body; `None` at its end.
    async fn piece(&mut self) -> Result<Option<Bytes>, ApiError> {
        if !self.buffer.is_empty() {
            self.reservation.wait();
        }
        let aborted = self.reservation.aborted();
        let limit = self.context.timeout;
        tokio::select! {
            biased;
            () = self.context.stopped() => {
                let message = "the node is shutting down; this item and the following ones were not applied. Send them to another node";
                Err(ApiError::new(Code::Unavailable, message))
            }
            piece = within(limit, body::next(&mut self.body)) => piece.map_or_else(
                || {
                    let within_ms = limit.unwrap_or_default().as_millis();
                    Err(ApiError::new(Code::RequestTimeout, format!("the next item did not arrive within {within_ms} ms")))
                },
                |piece| piece.map_err(Into::into),
            ),
            () = aborted => Err(BodyError::Stalled.into()),
        }
    }

    fn add(&mut self, piece: &[u8]) {
        let (mut rest, before) = (piece, self.buffer.len());
        while !rest.is_empty() {
            rest.read_until(b'\n', &mut self.buffer).expect("memory can be read");
            let is_whole = self.buffer.last() == Some(&b'\n');
            // Of a line that is too long, so much is kept that this shows.
            if self.buffer.len() > self.tail + BATCH_ITEM_BYTES_MAX + 2 {
                self.buffer.truncate(self.tail + BATCH_ITEM_BYTES_MAX + 1);
                self.buffer.extend(is_whole.then_some(b'\n'));
            }
            if is_whole {
                self.whole += 1;
                self.tail = self.buffer.len();
            }
        }
        let dropped = (before + piece.len()).saturating_sub(self.buffer.len());
        drop(self.reservation.split(dropped));
    }

    fn end(&mut self, fault: Option<ApiError>) {
        if fault.is_none() && self.buffer.len() > self.tail {
            self.buffer.push(b'\n');
            self.whole += 1;
            self.tail = self.buffer.len();
        }
        self.fault = fault;
        self.is_over = true;
    }
}

fn read_item(bytes: &[u8], namespace: &Namespace, now_ms: u64) -> Result<BatchItem, ApiError> {
    if bytes.len() > BATCH_ITEM_BYTES_MAX {
        let message = format!("an item must be at most {BATCH_ITEM_BYTES_MAX} bytes");
        return Err(ApiError::new(Code::TooLarge, message));
    }
    batch_item(bytes, namespace, now_ms).map_err(Into::into)
}

#[cfg(test)]
mod tests;
