//! Nodes that are told to found a cluster at about the same time, over a network in memory: there are never two clusters.

use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use futures_util::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::known_peers::Memory;
use super::super::known_peers::tests::Nowhere;
use super::*;
use xcron_cluster::gossip::Datagrams;
use xcron_cluster::net::Greeter;
use xcron_cluster::net::memory::MemoryNet;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{NodeKey, Progress};

const HERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

fn heard(peer: Peer) -> Result<Heard, InitError> {
    judge(5, HERE, &Ok(peer))
}

#[test]
fn the_lower_of_two_founding_nodes_continues_and_a_cluster_ends_both() {
    let waiting = |node| Peer {
        node,
        cluster: None,
        is_founding: false,
        seen: Progress::default(),
    };
    let founding = |node| Peer {
        is_founding: true,
        ..waiting(node)
    };
    assert!(matches!(heard(waiting(1)), Ok(Heard::Waits)));
    assert!(matches!(heard(founding(5)), Ok(Heard::Waits)), "itself");
    assert!(matches!(heard(founding(9)), Ok(Heard::Rival)));
    assert_eq!(heard(founding(1)).err(), Some(InitError::Elsewhere { peer: HERE }));
    let member = Peer {
        cluster: Some(7),
        ..waiting(9)
    };
    let exists = InitError::Exists { peer: HERE, cluster: 7 };
    assert_eq!(heard(member).err(), Some(exists));
    let other_secret = judge(5, HERE, &Err(HelloRefusal::Secret));
    assert_eq!(other_secret.err(), Some(InitError::Secret { peer: HERE }));
    assert!(matches!(
        judge(5, HERE, &Err(HelloRefusal::Deadline)),
        Ok(Heard::Nothing)
    ));
}

fn address(node: NodeId) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node).expect("a small id")], 81))
}

fn greeting(node: NodeId) -> Greeting {
    let secret = ClusterSecret::parse("the secret of this test").expect("long enough");
    let memory = Memory::load(Arc::new(Nowhere), Arc::new(SystemClock::default())).expect("nothing is read");
    let memory = Arc::new(memory);
    Greeting::new(
        (node, NodeKey([1; 32])),
        None,
        secret,
        Arc::new(SystemEntropy::default()),
        memory,
    )
}

/// `--join` contains only addresses here.
#[derive(Debug)]
struct NoNames;

impl Network for NoNames {
    fn bind(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(ready(Err(io::ErrorKind::NotFound.into())))
    }
}

/// A node that is told to found after `delay`. Returns whether it did.
async fn founds(net: MemoryNet, node: NodeId, greeting: Greeting, join: Vec<String>, delay: Duration) -> bool {
    sleep(delay).await;
    let network: Arc<dyn Network> = Arc::new(NoNames);
    let may = may_found(&Asking {
        node,
        greeting: &greeting,
        dialer: &net,
        network: &network,
        join: &join,
        heard: BTreeSet::new(),
    })
    .await;
    if may.is_ok() {
        // Storing the identity takes a while.
        sleep(delay / 3).await;
        greeting.set_cluster(node.into());
    }
    may.is_ok()
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nodes_that_are_told_at_the_same_time_found_at_most_one_cluster() {
        let mut founded_none = 0;
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let net = MemoryNet::default();
            let nodes: Vec<NodeId> = vec![1, 2, 3];
            let greetings: Vec<Greeting> = nodes.iter().map(|node| greeting(*node)).collect();
            let join: Vec<String> = nodes.iter().map(|node| address(*node).to_string()).collect();
            let doors: Vec<_> = nodes
                .iter()
                .zip(&greetings)
                .map(|(node, greeting)| Greeter::start(net.listen(address(*node)), greeting.clone()))
                .collect();
            let founds = nodes.iter().zip(&greetings).map(|(node, greeting)| {
                let delay = Duration::from_millis(random.random_range(0..3) * random.random_range(0..400));
                tokio::spawn(founds(net.clone(), *node, greeting.clone(), join.clone(), delay))
            });
            let founds: Vec<bool> = join_all(founds)
                .await
                .into_iter()
                .map(|founds| founds.expect("no panic"))
                .collect();
            let founded = founds.iter().filter(|founded| **founded).count();
            assert!(founded <= 1, "seed {seed}: {founded} clusters");
            founded_none += usize::from(founded == 0);
            drop(doors);
        }
        assert!(
            founded_none < 20,
            "{founded_none} of 200 times no node founded a cluster"
        );
    }
}
