//! Splits requests and responses that are too large for one frame, and reassembles them. Does no I/O.
//!
//! A multipart message is a series of [`Kind::Part`] frames with its id, followed by its ordinary frame with the last
//! bytes. Each direction of a connection sends one such message at a time, and one part per batch of frames, so other
//! traffic passes between the parts.
//!
//! An empty part resets the message to zero bytes. The sender uses it to announce a queued message, or to withdraw a
//! partly sent one.

use std::collections::VecDeque;

use crate::net::frame::{Breach, Kind, PeerFrame, Stamp};
use xcron_types::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

/// Size of one part of a large message. Kept small, because a heartbeat may have to wait behind a part.
pub(super) const PART_BYTES: usize = 128 << 10;

/// Whether a body of this size is sent in parts.
pub(super) fn needs_parts(bytes: usize) -> bool {
    bytes > PEER_MESSAGE_BYTES_MAX
}

/// Why a message cannot be sent in parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum MultipartError {
    #[error("cannot queue a message of {0} bytes: the limit for queued multipart messages is {PEER_PARTS_BYTES_MAX}")]
    Full(usize),
}

/// The large messages that one side of a connection has to send.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// The ids of the messages for which an empty part must be sent. An empty part announces a queued message to the
    /// peer, or withdraws a partly sent one.
    empty_part_ids: Vec<u64>,
    messages: VecDeque<QueuedMessage>,
}

/// A large message that is not completely sent yet.
#[derive(Debug)]
struct QueuedMessage {
    /// The message's frame, with only the unsent rest of its body.
    unsent: PeerFrame,
    /// The body's original size. All of it counts against the limit, because the memory is freed only after the last
    /// part.
    total_bytes: usize,
}

impl Outgoing {
    /// Queues a large message to be sent in parts. Fails if the queue
    /// would exceed its size limit.
    pub(super) fn push(&mut self, frame: PeerFrame) -> Result<(), MultipartError> {
        let bytes = frame.body.len();
        let queued_bytes: usize = self.messages.iter().map(|message| message.total_bytes).sum();
        if bytes + queued_bytes > PEER_PARTS_BYTES_MAX {
            return Err(MultipartError::Full(bytes));
        }

        // The message may have to wait behind others, so announce it right away with an empty part. A peer that awaits
        // it as a response then keeps waiting for as long as parts arrive.
        self.empty_part_ids.push(frame.id);
        self.messages.push_back(QueuedMessage {
            unsent: frame,
            total_bytes: bytes,
        });
        Ok(())
    }

    /// Withdraws a queued or partly sent message. Returns `None` if the message is no longer in the queue.
    pub(super) fn remove(&mut self, id: u64) -> Option<PeerFrame> {
        let at = self.messages.iter().position(|message| message.unsent.id == id)?;
        let QueuedMessage { unsent, total_bytes } = self.messages.remove(at)?;
        self.empty_part_ids.retain(|marked| *marked != id);
        if unsent.body.len() < total_bytes {
            self.empty_part_ids.push(id);
        }
        Some(unsent)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.empty_part_ids.is_empty() && self.messages.is_empty()
    }

    /// Appends the frames to send next to `frames`, and puts the sender's time and log position `stamp` on each.
    ///
    /// Sends only one part of one large message, so that other traffic can pass between the parts. Returns the kind of
    /// the frame with that part, or `None` if no message is queued.
    pub(super) fn next_frames(&mut self, stamp: Stamp, frames: &mut Vec<PeerFrame>) -> Option<Kind> {
        // First tell the peer which messages were queued or cancelled. A part without a body signals either event.
        let empty_part_ids = self.empty_part_ids.drain(..);
        frames.extend(empty_part_ids.map(|id| PeerFrame::bare(Kind::Part, id).stamped(stamp)));

        let frame = self.take_next_part()?;
        let kind = frame.kind;
        frames.push(frame.stamped(stamp));
        Some(kind)
    }

    /// Takes up to `PART_BYTES` of the first queued message, and returns them as a frame. The last frame of a message
    /// has the message's own kind instead of `Kind::Part`, which tells the peer that the message is complete.
    fn take_next_part(&mut self) -> Option<PeerFrame> {
        let unsent = &mut self.messages.front_mut()?.unsent;
        if unsent.body.len() > PART_BYTES {
            return Some(PeerFrame {
                body: unsent.body.split_to(PART_BYTES),
                ..PeerFrame::bare(Kind::Part, unsent.id)
            });
        }

        let message = self.messages.pop_front()?;
        Some(message.unsent)
    }
}

/// The large message that one side of a connection is receiving.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    id: u64,
    body: Vec<u8>,
}

impl Incoming {
    /// Takes a received frame, and returns the message that it completes, or `None` if more frames must follow.
    ///
    /// A large message arrives as several `Part` frames, and then a `Request` or `Response` frame with the last bytes.
    /// Any other frame is a complete message by itself.
    pub(super) fn reassemble(&mut self, frame: PeerFrame) -> Result<Option<PeerFrame>, Breach> {
        match frame.kind {
            Kind::Part => {
                self.receive_part(&frame)?;
                Ok(None)
            }
            Kind::Request | Kind::Response if self.has_parts_of(frame.id) => {
                self.append(&frame.body)?;
                let body = std::mem::take(&mut self.body).into();
                Ok(Some(PeerFrame { body, ..frame }))
            }
            _ => Ok(Some(frame)),
        }
    }

    /// Buffers one part of a large message.
    ///
    /// An empty part either cancels a partly sent message, whose buffered bytes are then discarded, or announces a
    /// queued one, which needs no action here.
    fn receive_part(&mut self, part: &PeerFrame) -> Result<(), Breach> {
        if part.body.is_empty() {
            if self.has_parts_of(part.id) {
                self.body = Vec::new();
            }
            return Ok(());
        }

        // The peer must finish one large message before it begins the next.
        let is_receiving_other_message = !self.body.is_empty() && part.id != self.id;
        if is_receiving_other_message {
            return Err(Breach::Garbage);
        }

        self.id = part.id;
        self.append(&part.body)
    }

    fn has_parts_of(&self, message_id: u64) -> bool {
        message_id == self.id && !self.body.is_empty()
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), Breach> {
        if self.body.len() + bytes.len() > PEER_PARTS_BYTES_MAX {
            return Err(Breach::TooManyParts);
        }
        self.body.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn message(id: u64, bytes: usize) -> PeerFrame {
        PeerFrame {
            body: vec![0; bytes].into(),
            ..PeerFrame::bare(Kind::Request, id)
        }
    }

    /// Transfers one batch of frames, and returns the messages that it completes.
    fn pass(outgoing: &mut Outgoing, incoming: &mut Incoming) -> Vec<PeerFrame> {
        let mut frames = Vec::new();
        outgoing.next_frames(Stamp::default(), &mut frames);
        let whole = frames
            .into_iter()
            .map(|frame| incoming.reassemble(frame).expect("valid"));
        whole.flatten().collect()
    }

    #[test]
    fn the_messages_that_wait_are_bounded_together() {
        let mut outgoing = Outgoing::default();
        for bytes in [PEER_PARTS_BYTES_MAX + 1, 10 * PEER_PARTS_BYTES_MAX] {
            assert_eq!(outgoing.push(message(1, bytes)), Err(MultipartError::Full(bytes)));
        }
        let half = PEER_PARTS_BYTES_MAX / 2;
        assert_eq!(outgoing.push(message(1, half)), Ok(()));
        assert_eq!(outgoing.push(message(2, half + 1)), Err(MultipartError::Full(half + 1)));
        assert_eq!(outgoing.push(message(2, half)), Ok(()));
    }

    #[test]
    fn a_withdrawn_message_is_forgotten_by_its_receiver() {
        let (mut outgoing, mut incoming) = (Outgoing::default(), Incoming::default());
        for id in [1, 2] {
            outgoing.push(message(id, 2 * PART_BYTES)).expect("there is room");
        }
        assert_eq!(pass(&mut outgoing, &mut incoming), []);
        assert!(outgoing.remove(1).is_some());
        assert_eq!(pass(&mut outgoing, &mut incoming), []);
        assert_eq!(pass(&mut outgoing, &mut incoming), [message(2, 2 * PART_BYTES)]);
        assert!(outgoing.is_empty() && incoming.body.is_empty());
    }

    #[test]
    fn a_receiver_takes_one_message_at_a_time_and_no_more_than_the_bound() {
        let part = |id, body: &Bytes| PeerFrame {
            body: body.clone(),
            ..PeerFrame::bare(Kind::Part, id)
        };
        let (mut incoming, body) = (Incoming::default(), Bytes::from(vec![0; PEER_MESSAGE_BYTES_MAX]));
        for _ in 0..PEER_PARTS_BYTES_MAX / body.len() {
            assert_eq!(incoming.reassemble(part(1, &body)), Ok(None));
        }
        assert_eq!(incoming.reassemble(part(2, &body)), Err(Breach::Garbage));
        assert_eq!(
            incoming.reassemble(part(1, &body.slice(..1))),
            Err(Breach::TooManyParts)
        );
    }
}
