//! Reads the members' facts from chitchat's state. Each member is only read again when it has changed.

use std::collections::{BTreeMap, BTreeSet};

use chitchat::{Chitchat, ChitchatId, NodeState};

use crate::gossip::facts::{self, Received};
use crate::gossip::observe::Reporter;
use crate::gossip::view::Sighting;

/// The last result for each member.
#[derive(Debug, Default)]
pub(super) struct Readings {
    read: BTreeMap<ChitchatId, Reading>,
}

#[derive(Debug)]
struct Reading {
    /// The version of the member's state in chitchat.
    version: u64,
    /// `None` if the facts cannot be read.
    received: Option<Received>,
    was_logged: bool,
}

impl Readings {
    /// The gossip about all other members. If the facts of a member cannot be read, it is left out, counted, and logged once.
    pub(super) fn sightings(&mut self, chitchat: &Chitchat, reporter: &Reporter) -> Vec<Sighting> {
        let live: BTreeSet<&ChitchatId> = chitchat.live_nodes().collect();
        let mut before = std::mem::take(&mut self.read);
        let mut sightings = Vec::new();
        for (id, state) in chitchat.node_states() {
            // Version 0 means that the member is known, but its facts have not arrived yet.
            if id == chitchat.self_chitchat_id() || state.max_version() == 0 {
                continue;
            }
            let reading = match before.remove(id) {
                Some(reading) if reading.version == state.max_version() => reading,
                old => read(state, old.is_some_and(|old| old.was_logged), reporter),
            };
            if let Some(received) = &reading.received {
                sightings.push(Sighting {
                    facts: received.facts.clone(),
                    incarnation: id.generation_id,
                    is_alive: live.contains(id) && !received.has_left,
                    has_left: received.has_left,
                });
            }
            self.read.insert(id.clone(), reading);
        }
        sightings
    }
}

fn read(state: &NodeState, was_logged: bool, reporter: &Reporter) -> Reading {
    let id = state.chitchat_id();
    let received = facts::node_of(&id.node_id)
        .and_then(|node| facts::decode(node, id.gossip_advertise_addr, |key| state.get(key)));
    if let Err(error) = &received {
        reporter.unreadable(&id.node_id, id.gossip_advertise_addr, error, !was_logged);
    }
    Reading {
        version: state.max_version(),
        was_logged: was_logged || received.is_err(),
        received: received.ok(),
    }
}
