//! The memory of other nodes: a start is on disk before a handshake is answered, only changes are written, and the size is
//! limited.

use super::*;
use xcron_runtime::clock::SystemClock;
use xcron_storage::identity::{Identity, Stage};

const KEY: PublicKey = [7; 32];

/// An identity store without content.
#[derive(Debug)]
pub struct Nowhere;

impl IdentityStore for Nowhere {
    fn identity(&self) -> Result<Option<Identity>, IdentityError> {
        Ok(None)
    }

    fn save(&self, _: &Identity) -> Result<(), IdentityError> {
        Ok(())
    }

    fn peers(&self) -> Result<Vec<KnownPeer>, IdentityError> {
        Ok(Vec::new())
    }

    fn keep_peers(&self, _: Vec<KnownPeer>) -> BoxFuture<'_, Result<(), IdentityError>> {
        Box::pin(async { Ok(()) })
    }

    fn note_sound(&self) -> Result<(), IdentityError> {
        Ok(())
    }

    fn superseded(&self) -> IdentityError {
        IdentityError::Superseded("nowhere".into())
    }
}

/// An identity store in memory. It counts its writes, and can be slow or fail.
#[derive(Debug, Default)]
struct MemoryStore {
    identity: Mutex<Option<Identity>>,
    peers: Mutex<Vec<KnownPeer>>,
    writes: AtomicU64,
    slow_ms: AtomicU64,
    is_broken: AtomicBool,
}

impl IdentityStore for MemoryStore {
    fn identity(&self) -> Result<Option<Identity>, IdentityError> {
        Ok(self.identity.lock().clone())
    }

    fn save(&self, identity: &Identity) -> Result<(), IdentityError> {
        *self.identity.lock() = Some(identity.clone());
        Ok(())
    }

    fn peers(&self) -> Result<Vec<KnownPeer>, IdentityError> {
        Ok(self.peers.lock().clone())
    }

    fn keep_peers(&self, peers: Vec<KnownPeer>) -> BoxFuture<'_, Result<(), IdentityError>> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(self.slow_ms.load(Ordering::SeqCst))).await;
            if self.is_broken.load(Ordering::SeqCst) {
                return Err(IdentityError::InUse("desk".into()));
            }
            *self.peers.lock() = peers;
            self.writes.fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
    }

    fn note_sound(&self) -> Result<(), IdentityError> {
        Ok(())
    }

    fn superseded(&self) -> IdentityError {
        IdentityError::Superseded("desk".into())
    }
}

fn at(counter: u64, nonce: u64, log: u64) -> Progress {
    Progress {
        start: Start { counter, nonce },
        log,
    }
}

fn memory(store: &Arc<MemoryStore>) -> Memory {
    Memory::load(store.clone(), Arc::new(SystemClock::default())).expect("readable")
}

fn stored(store: &MemoryStore) -> Vec<(NodeId, Progress)> {
    store
        .peers
        .lock()
        .iter()
        .map(|peer| (peer.node, peer.progress))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn only_a_new_start_is_written_and_before_its_answer() {
    let store = Arc::<MemoryStore>::default();
    store.slow_ms.store(300, Ordering::SeqCst);
    let memory = memory(&store);
    let keeping = tokio::spawn(memory.clone().keep());
    let mark = memory.met(7, at(1, 10, 5), KEY).await.expect("kept");
    assert_eq!(stored(&store), [(7, at(1, 10, 5))]);
    for _ in 0..50 {
        memory.met(7, at(1, 10, 5), KEY).await.expect("known");
    }
    assert_eq!(store.writes.load(Ordering::SeqCst), 1, "no write for each connection");
    // The progress of its log is written once, a little later.
    mark.raise(900);
    assert_eq!(memory.seen(7), at(1, 10, 900));
    tokio::time::sleep(KEEP_EVERY * 3).await;
    assert_eq!(
        (stored(&store), store.writes.load(Ordering::SeqCst)),
        (vec![(7, at(1, 10, 900))], 2)
    );
    // An older copy changes nothing. The next start does.
    for old in [at(1, 11, 900), at(0, 9, 900), at(2, 20, 899)] {
        memory.met(7, old, KEY).await.expect_err("behind");
    }
    memory.met(7, at(2, 20, 900), KEY).await.expect("kept");
    assert_eq!(stored(&store), [(7, at(2, 20, 900))]);
    memory.met(7, at(3, 30, 900), [8; 32]).await.expect_err("another key");
    keeping.abort();
    let again = Memory::load(store.clone(), Arc::new(SystemClock::default())).expect("readable");
    assert_eq!(again.seen(7), at(2, 20, 900), "the next process remembers");
    assert_eq!((again.key(7), again.key(8)), (Some(KEY), None));
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_prevents_the_answer_and_ends_the_node() {
    let store = Arc::<MemoryStore>::default();
    store.is_broken.store(true, Ordering::SeqCst);
    let memory = memory(&store);
    tokio::spawn(memory.clone().keep());
    let error = memory.met(7, at(1, 10, 5), KEY).await.expect_err("it cannot be stored");
    assert_eq!(memory.until_failed().await, error);
}

#[tokio::test(start_paused = true)]
async fn the_number_of_remembered_nodes_is_limited() {
    let store = Arc::<MemoryStore>::default();
    let memory = memory(&store);
    tokio::spawn(memory.clone().keep());
    for node in 1..=KNOWN_PEERS_MAX as u64 + 40 {
        memory.met(node, at(1, node, 1), KEY).await.expect("kept");
    }
    assert_eq!(store.peers.lock().len(), KNOWN_PEERS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_superseded_node_learns_it_immediately_and_is_marked() {
    let store = Arc::<MemoryStore>::default();
    let entropy = xcron_runtime::entropy::SystemEntropy::default();
    let groups = xcron_types::id::GroupCount::new(1).expect("a divisor");
    store.save(&Identity::founding(groups, &entropy)).expect("kept");
    let memory = memory(&store);
    let waits = memory.clone();
    let waiting = tokio::spawn(async move { waits.until_superseded().await });
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    PeerProgressStore::superseded(&memory);
    waiting.await.expect("no panic");
    memory.until_superseded().await;
    let error = super::super::bootstrap::mark_superseded(store.as_ref());
    assert!(matches!(error, IdentityError::Superseded(_)));
    assert_eq!(
        store.identity.lock().as_ref().map(|identity| identity.stage),
        Some(Stage::Superseded)
    );
}
