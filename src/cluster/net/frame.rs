//! The bytes of one message between two nodes. Pure encoding and decoding. Owns the layout, which is frozen.
//!
//! ```text
//! length u32 | kind u8 | service u8 | id u64 | wall_ms u64 | log u64 | deadline_ms u32 | body        (big-endian)
//! ```
//! `length` is the number of bytes after it. The frames of a connection form one sequence of bytes, which is divided
//! into encrypted messages independently of the frames (`wire.rs`).

use bytes::{Buf, Bytes, BytesMut};

use xcron_types::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

const LENGTH_BYTES: usize = 4;
/// Bytes before a frame's body.
pub(super) const HEADER_BYTES: usize = 34;

/// The kind of a frame. Append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// A request to another node.
    Request = 1,
    /// The answer to a request.
    Response = 2,
    /// The request was refused: too many requests of the caller are running.
    Busy = 3,
    /// The request was refused: this node does not know the service.
    Unserved = 4,
    /// The request was accepted, but there is no answer.
    Failed = 5,
    /// Asks whether the peer answers, and for its time.
    Ping = 6,
    /// The answer to a ping.
    Pong = 7,
    /// A message that gets no answer.
    Notice = 8,
    /// Some bytes of a request or an answer whose frame follows (`parts.rs`).
    Part = 9,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        use Kind::{Busy, Failed, Notice, Part, Ping, Pong, Request, Response, Unserved};
        [Request, Response, Busy, Unserved, Failed, Ping, Pong, Notice, Part]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFrame {
    pub(super) kind: Kind,
    /// The service that a request is for; otherwise 0. It is a number because a newer node may know more services.
    pub service: u8,
    /// Connects a request with its answer. Unique per connection.
    pub id: u64,
    /// The sender's wall clock when the frame was sent, in milliseconds.
    pub wall_ms: u64,
    /// The last frame of the sender's log that was on its disk at that time. Everything that the sender has confirmed
    /// is before it.
    pub log: u64,
    /// How long the caller waits for the answer to a request, in milliseconds; otherwise 0.
    pub deadline_ms: u32,
    pub body: Bytes,
}

impl PeerFrame {
    /// A frame without a body.
    pub(super) fn bare(kind: Kind, id: u64) -> Self {
        Self {
            kind,
            service: 0,
            id,
            wall_ms: 0,
            log: 0,
            deadline_ms: 0,
            body: Bytes::new(),
        }
    }

    /// Bytes of the whole frame.
    pub(super) fn bytes(&self) -> usize {
        HEADER_BYTES + self.body.len()
    }

    /// The bytes before the body.
    pub fn header(&self) -> [u8; HEADER_BYTES] {
        let length = u32::try_from(self.bytes() - LENGTH_BYTES)
            .expect("the size of the body was checked before the frame was queued");
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(&length.to_be_bytes());
        header[4] = self.kind as u8;
        header[5] = self.service;
        header[6..14].copy_from_slice(&self.id.to_be_bytes());
        header[14..22].copy_from_slice(&self.wall_ms.to_be_bytes());
        header[22..30].copy_from_slice(&self.log.to_be_bytes());
        header[30..].copy_from_slice(&self.deadline_ms.to_be_bytes());
        header
    }
}

/// The sender's data that is added to each frame when it is sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stamp {
    pub wall_ms: u64,
    pub log: u64,
}

impl PeerFrame {
    /// The frame with the sender's data.
    pub(super) fn stamped(self, Stamp { wall_ms, log }: Stamp) -> Self {
        Self { wall_ms, log, ..self }
    }
}

/// Invalid bytes on a connection, after which it must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    /// The length of a frame is above the limit.
    #[error("a frame of {0} bytes: the limit is {PEER_MESSAGE_BYTES_MAX}")]
    Oversized(u32),
    /// The parts of a message add up to more than the limit.
    #[error("a multipart message of more than {PEER_PARTS_BYTES_MAX} bytes")]
    TooManyParts,
    /// The bytes are not a frame.
    #[error("a malformed frame")]
    Garbage,
    /// A message was not encrypted by the peer, or was changed, repeated or left out during transport.
    #[error("a message that was not encrypted with this connection's key")]
    Unsealed,
    /// The bytes end within a frame.
    #[error("a truncated frame")]
    Cut,
}

impl Breach {
    /// A short name, used as a label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Oversized(_) | Self::TooManyParts => "oversized",
            Self::Garbage => "garbage",
            Self::Unsealed => "unsealed",
            Self::Cut => "cut",
        }
    }
}

/// Splits received bytes into frames. Uses memory only for received bytes, not for an announced length.
#[derive(Debug, Default)]
pub struct Decoder {
    buffer: BytesMut,
}

impl Decoder {
    /// The buffer to which received bytes are appended.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Whether the received bytes end after a complete frame.
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The next complete frame.
    pub fn next_frame(&mut self) -> Result<Option<PeerFrame>, Breach> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let claimed = u32::from_be_bytes(*length);
        let length = LENGTH_BYTES.saturating_add(claimed as usize);
        if length > HEADER_BYTES + PEER_MESSAGE_BYTES_MAX {
            return Err(Breach::Oversized(claimed));
        }
        if length < HEADER_BYTES {
            return Err(Breach::Garbage);
        }
        if self.buffer.len() < length {
            return Ok(None);
        }
        let mut bytes = self.buffer.split_to(length).freeze();
        bytes.advance(LENGTH_BYTES);
        Ok(Some(PeerFrame {
            kind: Kind::from_byte(bytes.get_u8()).ok_or(Breach::Garbage)?,
            service: bytes.get_u8(),
            id: bytes.get_u64(),
            wall_ms: bytes.get_u64(),
            log: bytes.get_u64(),
            deadline_ms: bytes.get_u32(),
            body: bytes,
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode_all(pieces: &[&[u8]]) -> Result<Vec<PeerFrame>, Breach> {
        let mut decoder = Decoder::default();
        let mut frames = Vec::new();
        for piece in pieces {
            decoder.buffer().extend_from_slice(piece);
            while let Some(frame) = decoder.next_frame()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    fn encode(frame: &PeerFrame) -> Vec<u8> {
        [&frame.header()[..], &frame.body].concat()
    }

    fn golden() -> (PeerFrame, Vec<u8>) {
        let frame = PeerFrame {
            kind: Kind::Request,
            service: 2,
            id: 0x0102_0304_0506_0708,
            wall_ms: 1_772_323_200_000,
            log: 9,
            deadline_ms: 1_500,
            body: Bytes::from_static(b"body"),
        };
        let bytes = [
            &[0, 0, 0, 34, 1, 2, 1, 2, 3, 4, 5, 6, 7, 8][..],
            &[0, 0, 1, 156, 166, 177, 220, 0],
            &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 5, 220],
            b"body",
        ];
        (frame, bytes.concat())
    }

    #[test]
    fn the_layout_is_frozen() {
        let (frame, bytes) = golden();
        assert_eq!(encode(&frame), bytes);
        assert_eq!(decode_all(&[&bytes]), Ok(vec![frame]));
        let kinds = [
            Kind::Request,
            Kind::Response,
            Kind::Busy,
            Kind::Unserved,
            Kind::Failed,
            Kind::Ping,
            Kind::Pong,
            Kind::Notice,
            Kind::Part,
        ];
        for (number, kind) in (1u8..).zip(kinds) {
            assert_eq!(Kind::from_byte(number), Some(kind));
        }
        assert_eq!(Kind::from_byte(0), None);
        assert_eq!(Kind::from_byte(10), None);
    }

    #[test]
    fn bytes_that_are_not_a_frame_are_refused() {
        let (_, good) = golden();
        let with = |at: usize, bytes: &[u8]| {
            let mut bad = good.clone();
            bad[at..at + bytes.len()].copy_from_slice(bytes);
            decode_all(&[&bad])
        };
        assert_eq!(with(4, &[0]), Err(Breach::Garbage), "unknown kind");
        assert_eq!(with(0, &[0, 0, 0, 29]), Err(Breach::Garbage), "shorter than a header");
        assert_eq!(with(0, &[255; 4]), Err(Breach::Oversized(u32::MAX)));
        let longest = u32::try_from(HEADER_BYTES - LENGTH_BYTES + PEER_MESSAGE_BYTES_MAX).expect("fits");
        assert_eq!(with(0, &longest.to_be_bytes()), Ok(vec![]), "waits for the rest");
        assert_eq!(
            with(0, &(longest + 1).to_be_bytes()),
            Err(Breach::Oversized(longest + 1))
        );
    }

    #[test]
    fn an_announced_length_allocates_no_memory() {
        let mut decoder = Decoder::default();
        let claim = u32::try_from(PEER_MESSAGE_BYTES_MAX).expect("fits").to_be_bytes();
        decoder.buffer().extend_from_slice(&claim);
        assert_eq!(decoder.next_frame(), Ok(None));
        assert!(decoder.buffer().capacity() < 1_024);
    }

    proptest! {
        #[test]
        fn frames_are_decoded_from_parts_of_any_size(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..6),
            ids in any::<[u64; 2]>(),
            cut in 1usize..400,
        ) {
            let frames: Vec<PeerFrame> = bodies
                .into_iter()
                .map(|body| PeerFrame { id: ids[0], wall_ms: ids[1], body: body.into(), ..golden().0 })
                .collect();
            let bytes: Vec<u8> = frames.iter().flat_map(encode).collect();
            prop_assert_eq!(decode_all(&bytes.chunks(cut).collect::<Vec<_>>()), Ok(frames));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), prefix in 0u32..64) {
            let _ = decode_all(&[&bytes]);
            // A small length, so that the bytes after it are decoded too.
            let _ = decode_all(&[&prefix.to_be_bytes(), &bytes]);
        }
    }
}
