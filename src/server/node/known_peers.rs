//! What this node remembers of its peers, and its own progress. With this, a node detects that a data directory is an older copy.
//!
//! Owns the table of known peers: in memory for every handshake, and on disk through [`IdentityStore::keep_peers`],
//! which one task calls. A new start of a peer is on disk before its handshake is answered. The progress of its log is
//! written every ten seconds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::node::found::resolve;
use xcron_cluster::gossip::{ClusterView, Network};
use xcron_cluster::net::{Dial, Greeting, LogMark, PeerProgressStore};
use xcron_runtime::clock::Clock;
use xcron_storage::identity::{IdentityError, IdentityStore, KNOWN_PEERS_MAX, KnownPeer};
use xcron_types::id::{NodeId, Progress, PublicKey, Start};

/// How often the progress of the peers' logs is written to disk, if it has changed.
const KEEP_EVERY: Duration = Duration::from_secs(10);

/// Cheap handle to the table.
#[derive(Clone, Debug)]
pub struct Memory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    identity_store: Arc<dyn IdentityStore>,
    clock: Arc<dyn Clock>,
    own_start: Mutex<Start>,
    /// Number of the last synced frame of the log. The log itself raises it.
    own_log: Arc<AtomicU64>,
    table: Mutex<Table>,
    /// The content on disk at the start, until [`Memory::keep`] takes it.
    loaded: Mutex<Vec<KnownPeer>>,
    /// Notified when the table has changed.
    changed: Notify,
    /// The newest version of the table on disk, or the error that prevents writing.
    kept: watch::Sender<Result<u64, String>>,
    is_superseded: AtomicBool,
    superseded: Notify,
}

#[derive(Debug, Default)]
struct Table {
    version: u64,
    peers: BTreeMap<NodeId, Entry>,
}

#[derive(Clone, Debug, Default)]
struct Entry {
    address: Option<SocketAddr>,
    start: Start,
    log: LogMark,
    heard_ms: u64,
    key: Option<PublicKey>,
}

impl Entry {
    fn progress(&self) -> Progress {
        Progress {
            start: self.start,
            log: self.log.get(),
        }
    }
}

impl Memory {
    /// Loads the table from the data directory.
    pub fn load(identity_store: Arc<dyn IdentityStore>, clock: Arc<dyn Clock>) -> Result<Self, IdentityError> {
        let mut table = Table::default();
        let loaded = identity_store.peers()?;
        for known in &loaded {
            let log = LogMark::default();
            log.raise(known.progress.log);
            let entry = Entry {
                address: known.address,
                start: known.progress.start,
                log,
                heard_ms: known.heard_ms,
                key: known.key,
            };
            table.peers.insert(known.node, entry);
        }
        Ok(Self(Arc::new(Shared {
            identity_store,
            clock,
            own_start: Mutex::default(),
            own_log: Arc::default(),
            table: Mutex::new(table),
            loaded: Mutex::new(loaded),
            changed: Notify::new(),
            kept: watch::Sender::new(Ok(0)),
            is_superseded: AtomicBool::new(false),
            superseded: Notify::new(),
        })))
    }

    /// Sets this node's own start, once it is on disk.
    pub(crate) fn set_start(&self, start: Start) {
        *self.0.own_start.lock() = start;
    }

    /// The number of the last synced frame of this node's log. The log raises it.
    pub(crate) fn own_log(&self) -> Arc<AtomicU64> {
        self.0.own_log.clone()
    }

    /// The last addresses of the other nodes.
    pub fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let table = self.0.table.lock();
        let known = table.peers.iter();
        known
            .filter_map(|(node, entry)| Some((*node, entry.address?)))
            .collect()
    }

    /// Asks the other nodes whether they have seen a later state of this one. This happens before the node reads its log or
    /// votes. It does not wait for nodes that do not answer: they would refuse the handshake later.
    pub(crate) async fn ask_the_others(
        &self,
        greeting: &Greeting,
        dialer: &dyn Dial,
        network: &Arc<dyn Network>,
        (own, join): (SocketAddr, &[String]),
    ) {
        let (mut addresses, _) = resolve(network, join).await;
        addresses.extend(self.addresses().into_values());
        // `--join` may contain this node's own address.
        let others = addresses.into_iter().filter(|address| *address != own);
        let asked = others.map(|address| greeting.ask(dialer, address));
        for peer in join_all(asked).await.into_iter().flatten() {
            if peer.cluster == greeting.cluster() && self.own().is_behind(peer.seen) {
                self.superseded();
            }
        }
    }

    /// Remembers the addresses of the live members. The caller does not wait for the disk.
    pub(crate) fn note_addresses(&self, view: &ClusterView) {
        let members = view
            .live()
            .filter(|member| member.facts.node != view.me && member.facts.cluster.is_some());
        let is_changed = {
            let mut table = self.0.table.lock();
            let before = table.version;
            for member in members {
                let (node, address) = (member.facts.node, Some(member.facts.peer));
                if table.peers.get(&node).is_none_or(|entry| entry.address != address) {
                    let entry = table.entry(node, self.0.clock.wall_ms());
                    entry.address = address;
                }
            }
            table.version != before
        };
        if is_changed {
            self.0.changed.notify_one();
        }
    }

    /// Follows the view for as long as it changes.
    pub async fn follow(self, mut view: watch::Receiver<Arc<ClusterView>>) {
        loop {
            let now = view.borrow_and_update().clone();
            self.note_addresses(&now);
            if view.changed().await.is_err() {
                return;
            }
        }
    }

    /// Writes changes of the table to disk. Ends when that fails.
    pub async fn keep(self) {
        let mut on_disk = std::mem::take(&mut *self.0.loaded.lock());
        loop {
            drop(timeout(KEEP_EVERY, self.0.changed.notified()).await);
            let (version, peers) = self.snapshot();
            if peers != on_disk {
                if let Err(error) = self.0.identity_store.keep_peers(peers.clone()).await {
                    drop(self.0.kept.send_replace(Err(error.to_string())));
                    return;
                }
                on_disk = peers;
            }
            drop(self.0.kept.send_replace(Ok(version)));
        }
    }

    /// Completes with the error when the table cannot be written any more.
    pub(crate) async fn until_failed(&self) -> String {
        let mut kept = self.0.kept.subscribe();
        let failed = kept.wait_for(Result::is_err).await;
        // This handle holds the sender, so it is never dropped.
        failed.map_or_else(|error| error.to_string(), |kept| kept.clone().err().unwrap_or_default())
    }

    /// Whether another node has seen a later state of this one.
    pub fn is_superseded(&self) -> bool {
        self.0.is_superseded.load(Ordering::SeqCst)
    }

    /// Completes when [`Self::is_superseded`] becomes true.
    pub(crate) async fn until_superseded(&self) {
        let told = self.0.superseded.notified();
        if !self.is_superseded() {
            told.await;
        }
    }

    fn snapshot(&self) -> (u64, Vec<KnownPeer>) {
        let table = self.0.table.lock();
        let peers = table.peers.iter().map(|(node, entry)| KnownPeer {
            node: *node,
            address: entry.address,
            progress: entry.progress(),
            heard_ms: entry.heard_ms,
            key: entry.key,
        });
        (table.version, peers.collect())
    }
}

impl Table {
    /// The entry of a node, for a change. If there is none, it is created; at the limit it replaces the oldest one.
    fn entry(&mut self, node: NodeId, now_ms: u64) -> &mut Entry {
        self.version += 1;
        if !self.peers.contains_key(&node)
            && self.peers.len() >= KNOWN_PEERS_MAX
            && let Some(oldest) = self
                .peers
                .iter()
                .min_by_key(|(_, entry)| entry.heard_ms)
                .map(|(node, _)| *node)
        {
            self.peers.remove(&oldest);
        }
        let entry = self.peers.entry(node).or_default();
        entry.heard_ms = now_ms;
        entry
    }
}

impl PeerProgressStore for Memory {
    fn own(&self) -> Progress {
        Progress {
            start: *self.0.own_start.lock(),
            log: self.0.own_log.load(Ordering::SeqCst),
        }
    }

    fn seen(&self, node: NodeId) -> Progress {
        let table = self.0.table.lock();
        table.peers.get(&node).map_or_else(Progress::default, Entry::progress)
    }

    fn key(&self, node: NodeId) -> Option<PublicKey> {
        self.0.table.lock().peers.get(&node)?.key
    }

    fn met(&self, node: NodeId, progress: Progress, key: PublicKey) -> BoxFuture<'_, Result<LogMark, String>> {
        let outcome = {
            let mut table = self.0.table.lock();
            let known = table.peers.get(&node).cloned().unwrap_or_default();
            if progress.is_behind(known.progress()) {
                Err("a later state of this node was just seen".to_owned())
            } else if known.key.is_some_and(|known| known != key) {
                Err("a different key for this node was just seen".to_owned())
            } else {
                if known.start != progress.start || known.key.is_none() {
                    let entry = table.entry(node, self.0.clock.wall_ms());
                    (entry.start, entry.key) = (progress.start, Some(key));
                }
                let log = table.peers.get(&node).map_or_default(|entry| entry.log.clone());
                log.raise(progress.log);
                Ok((log, table.version))
            }
        };
        Box::pin(async move {
            let (log, version) = outcome?;
            let mut kept = self.0.kept.subscribe();
            // Usually the start is already known. Then nothing is written.
            if kept.borrow().as_ref().is_ok_and(|kept| *kept < version) {
                self.0.changed.notify_one();
            }
            let is_kept = |kept: &Result<u64, String>| kept.as_ref().map_or(true, |kept| *kept >= version);
            match kept.wait_for(is_kept).await {
                Ok(kept) => kept.clone().map(|_| log),
                Err(_) => Err("the node is stopping".to_owned()),
            }
        })
    }

    fn superseded(&self) {
        self.0.is_superseded.store(true, Ordering::SeqCst);
        self.0.superseded.notify_waiters();
    }
}

#[cfg(test)]
pub mod tests;
