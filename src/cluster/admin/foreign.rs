//! Detects gossip from other clusters on a node that bootstraps its own cluster automatically.
//!
//! Such a node may be a former member that has lost its disk, and the cluster secret with it. The node cannot decrypt
//! the messages of its former cluster, but their headers show that the cluster exists. Before the bootstrap, such
//! traffic prevents it (`node/wait.rs`). Afterwards it is reported in the cluster's status. See
//! doc/design/membership.md#initialising-a-cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::gossip::{DatagramSender, Datagrams, Network};
use xcron_runtime::clock::Clock;
use xcron_runtime::log_limit::LogLimit;
use xcron_types::cluster::ClusterProblem;

/// How long this node's status reports a problem after the last gossip datagram from another cluster. That cluster's
/// members retry a silent address several times within this time, so the problem stays visible.
const PROBLEM_LASTS: Duration = Duration::from_mins(2);

/// Records the gossip that has reached this node from outside its cluster. Clones share the record.
#[derive(Clone, Debug)]
pub struct ForeignTraffic {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    cluster: Option<u128>,
    /// This node's gossip keys. Cleared once the node belongs to a cluster.
    keys: Vec<[u8; 32]>,
    /// The last foreign sender from the time before this node had a cluster.
    sender_before_bootstrap: Option<SocketAddr>,
    /// The cluster id, sender address and monotonic arrival time of the last datagram from another cluster.
    last_foreign_cluster: Option<(u128, SocketAddr, Duration)>,
    log_limit: LogLimit<()>,
}

impl State {
    /// Records a sender whose gossip arrives while this node has no cluster, which stops this node from creating one.
    ///
    /// Such gossip suggests that this node was a member of the sender's cluster, and has lost its disk. The exception
    /// is a new node with the same secret, which was started together with this one.
    fn record_if_stranger(&mut self, sender: DatagramSender, from: SocketAddr) {
        let is_waiting_to_join_this_node = sender.cluster.is_none() && sender.has_known_key;
        if !is_waiting_to_join_this_node {
            self.sender_before_bootstrap = Some(from);
        }
    }

    /// Records that gossip from another `cluster` has arrived, and logs an error at a limited rate.
    fn record_and_log_other_cluster(&mut self, cluster: u128, from: SocketAddr, now: Duration) {
        self.last_foreign_cluster = Some((cluster, from, now));

        // The rate limiter returns `None` to suppress this line, and otherwise how many lines it has suppressed.
        // All senders share one limit, so its key is `()`.
        if let Some(suppressed_lines) = self.log_limit.line((), now) {
            tracing::error!(unlogged = suppressed_lines, "{}", describe(cluster, from));
        }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Leave out `keys`, because they are secret.
        f.debug_struct("State")
            .field("other", &self.last_foreign_cluster)
            .finish_non_exhaustive()
    }
}

impl ForeignTraffic {
    pub fn new(keys: Vec<[u8; 32]>, clock: Arc<dyn Clock>) -> Self {
        let state = State {
            keys,
            ..State::default()
        };
        Self {
            clock,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Wraps `network`, so that every datagram that its sockets receive is checked for a foreign sender.
    pub fn watch(&self, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(Watched(network, self.clone()))
    }

    /// Sets this node's cluster id. From then on, datagrams from any other cluster are reported as a problem.
    pub fn set_cluster(&self, cluster: u128) {
        let mut state = self.state.lock();
        state.cluster = Some(cluster);
        state.keys.clear();
    }

    /// Returns the address of a node whose gossip arrived before this node had a cluster. Nodes that have the same
    /// secret and no cluster yet are ignored, because they were started to join this one.
    pub fn stranger(&self) -> Option<SocketAddr> {
        self.state.lock().sender_before_bootstrap
    }

    /// Returns a problem message for the cluster's status if another cluster has contacted this node recently.
    pub fn problem(&self) -> Option<String> {
        self.finding().map(|problem| problem.to_string())
    }

    pub(super) fn finding(&self) -> Option<ClusterProblem> {
        let (cluster, from, at) = self.state.lock().last_foreign_cluster?;
        (self.clock.monotonic() < at + PROBLEM_LASTS).then(|| describe(cluster, from))
    }

    /// Records the sender of a gossip datagram if it is from outside this node's cluster.
    fn record_if_foreign(&self, datagram: &[u8], from: SocketAddr) {
        let mut state = self.state.lock();
        let Some(sender) = DatagramSender::of(datagram, &state.keys) else {
            // The datagram is not xcron gossip.
            return;
        };
        let Some(own_cluster) = state.cluster else {
            // This node has no cluster yet. Gossip suggests that one already exists, so the record stops this node from
            // creating a second. A new node that is waiting to join this one is not a stranger, and is not recorded.
            state.record_if_stranger(sender, from);
            return;
        };

        // A sender without a cluster is just a new node, and is ignored.
        if let Some(senders_cluster) = sender.cluster
            && senders_cluster != own_cluster
        {
            state.record_and_log_other_cluster(senders_cluster, from, self.clock.monotonic());
        }
    }
}

fn describe(cluster: u128, from: SocketAddr) -> ClusterProblem {
    ClusterProblem::ForeignCluster {
        cluster: format!("{cluster:032x}"),
        from: from.to_string(),
    }
}

/// Wraps a network or a socket, and passes each received datagram to [`ForeignTraffic`].
#[derive(Debug)]
struct Watched<T>(T, ForeignTraffic);

impl Network for Watched<Arc<dyn Network>> {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        Box::pin(async move {
            let socket = self.0.bind(address).await?;
            Ok(Box::new(Watched(socket, self.1.clone())) as Box<dyn Datagrams>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.0.resolve(host)
    }
}

impl Datagrams for Watched<Box<dyn Datagrams>> {
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        self.0.send(datagram, to)
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            let (bytes, from) = self.0.receive(buffer).await?;
            self.1.record_if_foreign(&buffer[..bytes], from);
            Ok((bytes, from))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::Sealer;
    use xcron_runtime::entropy::SystemEntropy;

    const OWN_KEY: [u8; 32] = [1; 32];
    const OTHER_KEY: [u8; 32] = [2; 32];
    const FROM: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2)), 8_100);

    #[derive(Debug, Default)]
    struct SetClock(Mutex<Duration>);

    impl Clock for SetClock {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    fn datagram(key: [u8; 32], cluster: Option<u128>) -> Vec<u8> {
        let sealer = Sealer::new(
            &[key],
            cluster,
            Arc::<SetClock>::default(),
            Arc::<SystemEntropy>::default(),
        );
        let mut datagram = Vec::new();
        sealer.expect("one key").seal(b"gossip", &mut datagram);
        datagram
    }

    #[test]
    fn every_node_is_a_stranger_unless_it_waits_with_the_same_secret() {
        let mut other_version = datagram(OWN_KEY, None);
        other_version[3] += 1;
        for (what, datagram, is_stranger) in [
            ("a member with another secret", datagram(OTHER_KEY, Some(7)), true),
            ("a waiting node with another secret", datagram(OTHER_KEY, None), true),
            ("a member with this secret", datagram(OWN_KEY, Some(7)), true),
            ("another version", other_version, true),
            ("a waiting node with this secret", datagram(OWN_KEY, None), false),
            ("another protocol", vec![b'x'; 100], false),
        ] {
            let traffic = ForeignTraffic::new(vec![OWN_KEY], Arc::<SetClock>::default());
            traffic.record_if_foreign(&datagram, FROM);
            assert_eq!(traffic.stranger().is_some(), is_stranger, "{what}");
        }
    }

    #[test]
    fn another_cluster_is_a_problem_while_it_calls() {
        let clock = Arc::<SetClock>::default();
        let traffic = ForeignTraffic::new(vec![OWN_KEY], clock.clone());
        traffic.set_cluster(1);
        for cluster in [None, Some(1)] {
            traffic.record_if_foreign(&datagram(OTHER_KEY, cluster), FROM);
        }
        assert_eq!(traffic.problem(), None);
        traffic.record_if_foreign(&datagram(OTHER_KEY, Some(7)), FROM);
        assert_eq!(traffic.problem(), Some(describe(7, FROM).to_string()));
        *clock.0.lock() = PROBLEM_LASTS;
        assert_eq!(traffic.problem(), None);
    }
}
