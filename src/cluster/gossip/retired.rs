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
pub(super) struct Retired {
    process_ids: BTreeSet<ChitchatId>,
}

impl Retired {
    /// Finds the dead processes whose node has restarted since. A `ChitchatId` identifies one process: its `node_id`
    /// stays the same across restarts, and its `generation_id` rises with each start.
    pub fn of(chitchat: &Chitchat) -> Self {
        let mut newest_generations = BTreeMap::new();
        for (id, state) in chitchat.node_states() {
            // A restart counts only once the new process has gossiped some state.
            let has_gossiped_state = state.max_version() > 0;
            if has_gossiped_state {
                let newest = newest_generations.entry(&id.node_id).or_insert(0);
                *newest = id.generation_id.max(*newest);
            }
        }

        let is_replaced = |id: &&ChitchatId| {
            newest_generations
                .get(&id.node_id)
                .is_some_and(|newest| *newest > id.generation_id)
        };
        let process_ids = chitchat.dead_nodes().filter(is_replaced).cloned().collect();
        Self { process_ids }
    }

    /// Returns a copy of an outgoing gossip message without the entries for the dead processes of restarted nodes.
    /// Returns `None` if the message should be sent unchanged.
    ///
    /// A message consists of a header, a count, that many entries for known nodes, and a payload.
    pub(crate) fn remove_from(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (header, entry_count, mut unread) = self.split_at_node_list(message)?;

        let mut kept_entries = Vec::new();
        let mut kept_count = 0_u16;
        for _ in 0..entry_count {
            let (id, entry_bytes) = take_node_entry(&mut unread)?;
            if !self.process_ids.contains(&id) {
                kept_entries.extend_from_slice(entry_bytes);
                kept_count += 1;
            }
        }

        let payload = unread;
        Some([header, &kept_count.to_le_bytes(), &kept_entries, payload].concat())
    }

    /// Adds the retired incarnations (dead earlier processes of restarted nodes) to the list of nodes in an incoming
    /// gossip message. They are marked as up to date, so that the reply does not include their state. Returns `None` if
    /// the message should be used unchanged.
    ///
    /// The sender's own entries come later and override the added ones, so an incarnation that was only partitioned can
    /// come back.
    pub(crate) fn add_to(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (header, count, rest) = self.split_at_node_list(message)?;
        let count = u16::try_from(usize::from(count) + self.process_ids.len()).ok()?;
        let mut entries = Vec::new();
        for id in &self.process_ids {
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
        if self.process_ids.is_empty() || header[HEADER_BYTES - 1] > SYN_ACK {
            return None;
        }
        Some((header, u16::deserialize(&mut rest).ok()?, rest))
    }
}

/// Decodes the entry at the start of a gossip message's list of nodes, and advances `unread` past it. Returns the
/// entry's id and all its bytes, or `None` if it is malformed.
fn take_node_entry<'a>(unread: &mut &'a [u8]) -> Option<(ChitchatId, &'a [u8])> {
    let input = *unread;

    // An entry is an id of variable length, followed by fields of fixed length.
    let mut after_id = input;
    let id = ChitchatId::deserialize(&mut after_id).ok()?;
    let after_entry = after_id.get(HEARTBEAT_AND_VERSIONS_BYTES..)?;

    *unread = after_entry;
    Some((id, &input[..input.len() - after_entry.len()]))
}
