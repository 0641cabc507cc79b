//! The interface to the memory of how far each node has come, and of its key. `server/node/known_peers.rs` implements it.
//!
//! A node that was restored from an older copy of its data directory has forgotten votes and entries that it had
//! confirmed. Its peers remember its newest start and the position of its log, and refuse it (`hello.rs`).

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;

use xcron_types::id::{NodeId, Progress, PublicKey};

/// The highest known position of a node's log on its disk. A cheap handle, which is updated by each frame from that node.
#[derive(Clone, Debug, Default)]
pub struct LogMark(Arc<AtomicU64>);

impl LogMark {
    /// Records that the log is on disk up to `frame`.
    pub fn raise(&self, frame: u64) {
        self.0.fetch_max(frame, Ordering::Relaxed);
    }

    /// The highest known position.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Remembers the progress of nodes.
pub trait PeerProgressStore: Debug + Send + Sync + 'static {
    /// The progress of this node.
    fn own(&self) -> Progress;
    /// The last known progress of `node`, or the default if nothing is known.
    fn seen(&self, node: NodeId) -> Progress;
    /// The key of `node`, once this node has met it.
    fn key(&self, node: NodeId) -> Option<PublicKey>;
    /// Records the progress of `node`, which was checked not to be behind the known one, and its key if none is known. Both are on
    /// disk when this completes. The mark is for later positions of its log.
    fn met(&self, node: NodeId, progress: Progress, key: PublicKey) -> BoxFuture<'_, Result<LogMark, String>>;
    /// Called when another node has proved that this node runs on an older copy of its data. The node must stop.
    fn superseded(&self);
}
