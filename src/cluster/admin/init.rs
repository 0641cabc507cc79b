//! Carries the request to found a cluster (`xcron cluster init`) from the API to a waiting node, and the result back.
//!
//! `node/found.rs` decides whether the node may found a cluster.
//!
//! To initialise, a node listens for 3 s, announces its intent on its peer port, and then queries every known address.
//! It gives up if it finds an existing cluster. If two nodes try concurrently, the lower id wins. Each announces
//! before it queries, so at least one sees the other.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tokio::sync::{mpsc, oneshot};

/// Requests that may wait. They are handled one after the other, and for each a client waits.
const REQUESTS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founded {
    pub cluster: u128,
    /// The node that founded it.
    pub node: u64,
    /// Addresses of `--join` that did not answer. There may be a cluster there that was not seen.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    #[error("this node already belongs to cluster {0:032x}")]
    Member(u128),
    /// Another node belongs to a cluster.
    #[error("the node at {peer} belongs to cluster {cluster:032x}; this node will join it instead of creating another")]
    Exists { peer: SocketAddr, cluster: u128 },
    /// Another node is founding the cluster.
    #[error("the node at {peer} is already initializing the cluster; this node will join it")]
    Elsewhere { peer: SocketAddr },
    /// A node has another secret, so it cannot be asked whether there is a cluster.
    #[error(
        "the node at {peer} has a different secret and may already be in a cluster; give both nodes the same --secret-file, or remove \
         this address from --join"
    )]
    Secret { peer: SocketAddr },
    /// The identity could not be stored.
    #[error("failed to initialize the cluster: {0}")]
    Failed(String),
    #[error("the node is shutting down; restart it and check whether the cluster was initialized")]
    Stopping,
}

/// A request to found a cluster. The sender returns the result.
pub type InitRequest = oneshot::Sender<Result<Founded, InitError>>;

/// The answer to all requests after the node has entered a cluster.
type Entered = Result<Founded, InitError>;

/// Sends requests to a waiting node. A cheap handle.
#[derive(Clone, Debug)]
pub struct Init {
    sender: mpsc::Sender<InitRequest>,
    entered: Arc<OnceLock<Entered>>,
}

/// Receives the requests until the node is in a cluster.
#[derive(Debug)]
pub struct InitRequests {
    receiver: mpsc::Receiver<InitRequest>,
    entered: Arc<OnceLock<Entered>>,
}

pub fn channel() -> (Init, InitRequests) {
    let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
    let entered = Arc::<OnceLock<Entered>>::default();
    let init = Init {
        sender,
        entered: entered.clone(),
    };
    (init, InitRequests { receiver, entered })
}

impl Init {
    /// Asks the node to found a cluster, and waits for the result.
    pub async fn found(&self) -> Result<Founded, InitError> {
        let (request, answer) = oneshot::channel();
        if self.sender.send(request).await.is_ok()
            && let Ok(answer) = answer.await
        {
            return answer;
        }
        // The node does not receive requests any more.
        self.entered.get().cloned().unwrap_or(Err(InitError::Stopping))
    }

    /// Whether this process has founded its cluster without a request.
    pub fn has_founded_by_itself(&self) -> bool {
        self.entered.get().is_some_and(Result::is_ok)
    }
}

impl InitRequests {
    /// The next request. Never completes when all senders are dropped.
    pub async fn next(&mut self) -> InitRequest {
        match self.receiver.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }

    /// The node has founded a cluster without a request. All requests succeed: their client cannot know that it comes late.
    pub fn founded_by_itself(&self, cluster: u128, node: u64) {
        let silent = Vec::new();
        // A node founds a cluster once.
        drop(self.entered.set(Ok(Founded { cluster, node, silent })));
    }

    /// The node is in `cluster`: all later requests are refused, unless it has founded the cluster by itself.
    pub fn entered(self, cluster: u128) {
        self.entered.get_or_init(|| Err(InitError::Member(cluster)));
    }
}
