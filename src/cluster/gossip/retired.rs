//! Keeps the former incarnations (earlier processes) of restarted nodes out of gossip messages, so that a crash loop
//! does not grow the digest (a message's list of known nodes and their versions).
//!
//! chitchat, the gossip library, lists every incarnation in its digest for minutes, and has no call to forget one. So
//! the transport removes former incarnations from outgoing digests. It also adds them to incoming digests as up to
//! date, because chitchat would otherwise reply with their whole state.
//!
//! ```text
//! magic 2 | version 1 | type 1 | count 2 | count x (id | heartbeat 8 | collected version 8 | newest version 8) | rest
//! ```

use std::collections::{BTreeMap, BTreeSet};

use chitchat::{Chitchat, ChitchatId, Deserializable, Serializable};

const HEADER_BYTES: usize = 4;
/// The type byte of chitchat's `SynAck` message. Only the types up to this one, 0 (`Syn`) and 1 (`SynAck`), contain a
/// digest (a list of known nodes and their versions).
const SYN_ACK: u8 = 1;
const HEARTBEAT_AND_VERSIONS_BYTES: usize = 24;

/// The dead incarnations (earlier processes) of nodes that have since restarted and gossiped their new state.
#[derive(Debug, Default)]
pub(super) struct Retired(BTreeSet<ChitchatId>);

impl Retired {
    /// Finds the dead processes whose node has restarted since. A restart counts once the new process, which has a
    /// higher `generation_id`, has gossiped some state.
    pub fn of(chitchat: &Chitchat) -> Self {
        let mut newest_generations = BTreeMap::new();
        for (id, _) in chitchat
            .node_states()
            .iter()
            .filter(|(_, state)| state.max_version() > 0)
        {
            let generation = newest_generations.entry(&id.node_id).or_insert(0);
            *generation = id.generation_id.max(*generation);
        }

        let is_replaced = |id: &&ChitchatId| {
            newest_generations
                .get(&id.node_id)
                .is_some_and(|newest| *newest > id.generation_id)
        };
        Self(chitchat.dead_nodes().filter(is_replaced).cloned().collect())
    }

    /// Removes the retired incarnations (dead earlier processes of restarted nodes) from the list of nodes in an
    /// outgoing gossip message. Returns `None` if the message should be sent unchanged.
    pub fn remove_from(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (header, entry_count, mut rest) = self.split_at_node_list(message)?;

        let mut entries = Vec::new();
        let mut kept_count = 0_u16;
        for _ in 0..entry_count {
            // Entries vary in length, so an entry's end is known only after its id is decoded.
            let entry = rest;
            let id = ChitchatId::deserialize(&mut rest).ok()?;
            rest = rest.get(HEARTBEAT_AND_VERSIONS_BYTES..)?;

            if !self.0.contains(&id) {
                entries.extend_from_slice(&entry[..entry.len() - rest.len()]);
                kept_count += 1;
            }
        }

        Some([header, &kept_count.to_le_bytes(), &entries, rest].concat())
    }

    /// Adds the retired incarnations (dead earlier processes of restarted nodes) to the list of nodes in an incoming
    /// gossip message. They are marked as up to date, so that the reply does not include their state. Returns `None` if
    /// the message should be used unchanged.
    ///
    /// The sender's own entries come later and override the added ones, so an incarnation that was only partitioned can
    /// come back.
    pub fn add_to(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (header, count, rest) = self.split_at_node_list(message)?;
        let count = u16::try_from(usize::from(count) + self.0.len()).ok()?;
        let mut entries = Vec::new();
        for id in &self.0 {
            id.serialize(&mut entries);
            // The heartbeat, the collected version and the newest version. No state is newer than `u64::MAX`.
            entries.extend([0, 0, u64::MAX].map(u64::to_le_bytes).as_flattened());
        }
        Some([header, &count.to_le_bytes(), &entries, rest].concat())
    }

    /// Splits a message into its header, the number of digest entries, and the remaining bytes. Returns `None` if the
    /// message has no digest or no incarnation is retired.
    fn split_at_node_list<'a>(&self, message: &'a [u8]) -> Option<(&'a [u8], u16, &'a [u8])> {
        let (header, mut rest) = message.split_at_checked(HEADER_BYTES)?;
        if self.0.is_empty() || header[HEADER_BYTES - 1] > SYN_ACK {
            return None;
        }
        Some((header, u16::deserialize(&mut rest).ok()?, rest))
    }
}
