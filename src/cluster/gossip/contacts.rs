//! Addresses that must be contacted because gossip alone may not reach them: the seeds, and every address at which a
//! member was alive.
//!
//! chitchat forgets dead nodes. Without these addresses, two halves of a cluster would never meet again after a long
//! partition. Owns the addresses and their order. Does no I/O.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

/// Maximum number of remembered addresses of former live members.
pub const REMEMBERED_ADDRESSES_MAX: usize = 256;
/// Maximum number of addresses that a node without live peers contacts in one round.
pub const CONTACTS_PER_ROUND: usize = 8;
/// A node with live peers contacts one address in this many rounds.
pub const ROUNDS_PER_CONTACT: u32 = 10;

/// The addresses to contact, and whose turn it is.
#[derive(Debug)]
pub(super) struct Contacts {
    own: SocketAddr,
    seeds: BTreeSet<SocketAddr>,
    /// In order of the last sign of life, the latest at the end.
    remembered: VecDeque<SocketAddr>,
    /// The last address that was contacted.
    last: Option<SocketAddr>,
    round: u32,
}

impl Contacts {
    pub(super) fn new(own: SocketAddr) -> Self {
        Self {
            own,
            seeds: BTreeSet::new(),
            remembered: VecDeque::new(),
            last: None,
            round: 0,
        }
    }

    /// Replaces the addresses of the seeds.
    pub(super) fn set_seeds(&mut self, seeds: BTreeSet<SocketAddr>) {
        self.seeds = seeds;
    }

    /// Remembers the address of a live member.
    pub(super) fn remember(&mut self, address: SocketAddr) {
        self.remembered.retain(|known| *known != address);
        self.remembered.push_back(address);
        if self.remembered.len() > REMEMBERED_ADDRESSES_MAX {
            self.remembered.pop_front();
        }
    }

    /// The addresses to contact in this round. `live` has the addresses of the other live members.
    pub(super) fn due(&mut self, live: &BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
        self.round = self.round.wrapping_add(1);
        let is_turn = self.round.is_multiple_of(ROUNDS_PER_CONTACT);
        let count = if live.is_empty() {
            CONTACTS_PER_ROUND
        } else {
            usize::from(is_turn)
        };
        let candidates: BTreeSet<SocketAddr> = self
            .seeds
            .iter()
            .chain(&self.remembered)
            .filter(|address| **address != self.own && !live.contains(address))
            .copied()
            .collect();
        let after = |address: &&SocketAddr| self.last.is_none_or(|last| **address > last);
        let before = |address: &&SocketAddr| self.last.is_some_and(|last| **address <= last);
        let turn = candidates.iter().filter(after).chain(candidates.iter().filter(before));
        let due: Vec<SocketAddr> = turn.take(count).copied().collect();
        if let Some(last) = due.last() {
            self.last = Some(*last);
        }
        due
    }
}
