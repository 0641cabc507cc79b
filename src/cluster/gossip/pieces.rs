//! Splits a gossip message into pieces that need no IP fragments, and joins them again. Pure.
//!
//! ```text
//! empty Ack 5 | message id 8 | index 1 | count 1 | bytes of the message
//! ```
//!
//! Each piece starts with an empty acknowledgement of chitchat (the gossip library), which ignores bytes after a
//! message. Each piece is encrypted
//! and authenticated on its own, so only a node with the cluster secret can occupy the reassembly buffers. If a piece
//! is lost, so is its message, which the next gossip round replaces.

use std::collections::VecDeque;
use std::net::SocketAddr;

use sha2::{Digest, Sha256};

use crate::gossip::seal::{DATAGRAM_BYTES_MAX, SEAL_BYTES};

/// The largest payload that fits into an MTU of 1,280 bytes, after the IPv6 and UDP headers and the encryption
/// overhead.
pub(super) const UNSPLIT_BYTES_MAX: usize = 1_280 - 40 - 8 - SEAL_BYTES;
const EMPTY_ACK: [u8; 5] = [0x53, 0xb0, 0, 2, 0];
const ID_BYTES: usize = 8;
const PIECE_BYTES: usize = UNSPLIT_BYTES_MAX - EMPTY_ACK.len() - ID_BYTES - 2;
const PIECES_MAX: usize = DATAGRAM_BYTES_MAX.div_ceil(PIECE_BYTES);
/// Maximum number of partly received messages, which take about 2 MB at worst. The oldest is evicted first.
const INCOMPLETE_MAX: usize = 32;

/// Splits a gossip message into pieces that each fit the MTU. Returns `None` if the message is larger than any that
/// chitchat should produce.
pub(super) fn split(message: &[u8]) -> Option<Vec<Vec<u8>>> {
    let chunks = message.chunks(PIECE_BYTES);
    if chunks.len() > PIECES_MAX {
        return None;
    }
    let piece_count = u8::try_from(chunks.len()).ok()?;

    // The message id is a hash rather than a counter. A counter would reset on a restart, and pieces of different
    // messages could then be joined.
    let id = Sha256::digest(message);
    let encode_piece = |(index, bytes)| [&EMPTY_ACK, &id[..ID_BYTES], &[index, piece_count], bytes].concat();
    Some((0..piece_count).zip(chunks).map(encode_piece).collect())
}

pub(super) struct Piece<'a> {
    id: [u8; ID_BYTES],
    index: usize,
    count: usize,
    bytes: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Parses the content of a datagram. Returns `None` if it is not a valid piece.
    pub fn parse(content: &'a [u8]) -> Option<Self> {
        let (id, rest) = content.strip_prefix(&EMPTY_ACK)?.split_first_chunk()?;
        let (numbers, bytes) = rest.split_first_chunk::<2>()?;
        let [index, count] = numbers.map(usize::from);
        (index < count && count <= PIECES_MAX && bytes.len() <= PIECE_BYTES).then_some(Self {
            id: *id,
            index,
            count,
            bytes,
        })
    }
}

struct Incomplete {
    /// Sender, message id and number of pieces.
    key: (SocketAddr, [u8; ID_BYTES], usize),
    /// The message's pieces by index. A piece that has not arrived is empty.
    pieces: Vec<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Reassembly(VecDeque<Incomplete>);

impl Reassembly {
    /// Stores a piece, and returns the complete message if this was the last one missing.
    pub fn add(&mut self, from: SocketAddr, piece: &Piece<'_>) -> Option<Vec<u8>> {
        let key = (from, piece.id, piece.count);
        let index = self.0.iter().position(|message| message.key == key);
        let mut pieces = match index.and_then(|index| self.0.remove(index)) {
            Some(message) => message.pieces,
            // This is the first piece to arrive. An empty `Vec` stands for each missing piece.
            None => vec![Vec::new(); piece.count],
        };

        pieces[piece.index] = piece.bytes.to_vec();
        if !pieces.iter().any(Vec::is_empty) {
            return Some(pieces.concat());
        }

        // The message moves to the front, so that the one that has waited longest for a piece is evicted.
        self.0.push_front(Incomplete { key, pieces });
        self.0.truncate(INCOMPLETE_MAX);
        None
    }
}

#[cfg(test)]
mod tests {
    use chitchat::{ChitchatMessage, Deserializable};

    use super::*;

    fn add(reassembly: &mut Reassembly, piece: &[u8]) -> Option<Vec<u8>> {
        reassembly.add(([127, 0, 0, 1], 1).into(), &Piece::parse(piece).expect("a piece"))
    }

    #[test]
    fn the_format_is_frozen_and_begins_with_an_acknowledgement() {
        let piece = &split(b"abc").expect("small")[0];
        assert_eq!(
            piece,
            b"\x53\xb0\x00\x02\x00\xba\x78\x16\xbf\x8f\x01\xcf\xea\x00\x01abc"
        );
        assert!(matches!(
            ChitchatMessage::deserialize(&mut &piece[..]),
            Ok(ChitchatMessage::Ack { .. })
        ));
    }

    #[test]
    fn pieces_fit_the_mtu_and_may_arrive_in_reverse() {
        for length in [1, PIECE_BYTES, PIECE_BYTES + 1, DATAGRAM_BYTES_MAX] {
            let message: Vec<u8> = (0..=250).cycle().take(length).collect();
            let (pieces, mut reassembly) = (split(&message).expect("it fits"), Reassembly::default());
            assert!(pieces.iter().all(|piece| piece.len() + SEAL_BYTES <= 1_232));
            let joined: Vec<_> = pieces
                .iter()
                .rev()
                .filter_map(|piece| add(&mut reassembly, piece))
                .collect();
            assert_eq!(joined, [message]);
        }
    }

    #[test]
    fn incomplete_messages_take_bounded_memory() {
        let mut reassembly = Reassembly::default();
        for byte in 0..100 {
            assert_eq!(add(&mut reassembly, &split(&[byte; 2_000]).expect("it fits")[0]), None);
        }
        assert_eq!(reassembly.0.len(), INCOMPLETE_MAX);
    }

    #[test]
    fn impossible_numbers_are_not_a_piece() {
        for numbers in [[0, 0], [2, 2], [0, 255]] {
            assert!(Piece::parse(&[&EMPTY_ACK[..], &[0; ID_BYTES], &numbers, b"x"].concat()).is_none());
        }
    }
}
