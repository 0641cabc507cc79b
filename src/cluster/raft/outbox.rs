//! Packs the messages of all groups into frames, as few as possible for each peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::net::Lane;
use crate::peer::Call;
use crate::raft::records;
use crate::raft::wire::{Body, Bundle, Message};
use xcron_types::id::NodeId;
use xcron_types::limits::APPEND_BYTES_MAX;

/// News of commits travel with other messages. They get frames of their own at most this often.
const COMMITS_EVERY: Duration = Duration::from_millis(5);
/// The most that a message takes besides its entries, in bytes.
const MESSAGE_BYTES: usize = 64;

pub(super) struct Outbox {
    call: Arc<dyn Call>,
    /// The messages for each peer and lane, and their bytes.
    open: BTreeMap<(NodeId, Lane), (Bundle, usize)>,
    /// When news of commits may be sent alone again.
    commits_at: Duration,
}

impl Outbox {
    pub fn new(call: Arc<dyn Call>) -> Self {
        Self {
            call,
            open: BTreeMap::new(),
            commits_at: Duration::ZERO,
        }
    }

    /// When [`Self::send`] must be called at the latest.
    pub fn due_at(&self) -> Duration {
        if self.open.is_empty() {
            Duration::MAX
        } else {
            self.commits_at
        }
    }

    pub fn send(&mut self, messages: impl Iterator<Item = (NodeId, Message)>, now: Duration) {
        for (to, message) in messages {
            let lane = if message.body.is_urgent() {
                Lane::Urgent
            } else {
                Lane::Bulk
            };
            let (bundle, bytes) = self.open.entry((to, lane)).or_default();
            *bytes += MESSAGE_BYTES + message.body.entry_bytes();
            bundle.push(message);
            if *bytes >= APPEND_BYTES_MAX {
                self.call.tell(to, lane, records::encode(bundle));
                self.open.remove(&(to, lane));
            }
        }
        let is_early = now < self.commits_at;
        self.open.retain(|(to, lane), (bundle, _)| {
            if bundle.iter().all(|message| matches!(message.body, Body::Committed(_))) {
                if is_early {
                    return true;
                }
                self.commits_at = now + COMMITS_EVERY;
            }
            self.call.tell(*to, *lane, records::encode(bundle));
            false
        });
    }
}
