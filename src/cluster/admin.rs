//! This node's knowledge of its cluster: the addresses of the nodes, the leaders of the groups, and the state of the whole. It
//! also handles the request to leave the cluster.
//!
//! It turns gossip into what other parts need: addresses for `net`, leaders for `router`, the status for `api`. `placement.rs`
//! decides about groups. `node/assemble.rs` puts it together.

pub mod activity;
mod audit;
mod checkup;
mod clocks;
mod diagnosis;
mod egress;
pub mod foreign;
mod health;
pub mod init;
mod links;
mod metrics;
mod names;
mod node_log;
mod nodes;
mod observe;
mod operations;
mod problems;
mod publish;
mod readiness;
mod relay;
mod roster;
mod stand_down;
pub mod status;
mod successes;
mod suspects;
pub mod verify;
mod vitals;
mod zones;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use xcron_core::activity::Measurements;
use xcron_core::features::alerts::successes::Successes;

use crate::gossip::{ClusterView, DuplicateNode, Facts, Health, Member, Membership};
use crate::net::{Peers, Service};
use crate::peer::{BoxFuture, Call};
use crate::placement;
use crate::raft::Groups;
use crate::router::DirectoryAge;
use xcron_core::directory::Directory;
use xcron_runtime::clock::Clock;
use xcron_runtime::disk::Space;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_types::id::{GroupId, NodeId};

use activity::Observation;
pub use audit::AuditReply;
pub use metrics::Metrics;
pub use node_log::log_nodes;
pub use nodes::Nodes;
pub use observe::{Observing, OwnActivity};
pub use readiness::Takeover;
pub use relay::Routes;
use status::{Answer, ClusterStatus, Report, Request};
pub use suspects::SuspectTargets;
use xcron_types::cluster::NodeSettings;
use xcron_types::health::HealthFinding;
pub use zones::{zone_summary, zone_warning_for_drain};

/// Deadline for a node's report.
const REPORT_DEADLINE: Duration = Duration::from_secs(1);
/// How long the answer to the announcement of a stop may wait for outcomes: other leaders record them with the stopping node's
/// vote.
const LAST_OUTCOMES: Duration = Duration::from_secs(1);
/// How long a stopping node waits for these answers. A dead node gives none.
const ANNOUNCE_DEADLINE: Duration = Duration::from_millis(1_500);
/// Shortest time between two announcements of the groups that this node leads.
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);
/// How often a draining node checks whether it may stop.
const DRAINED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The last known addresses of nodes, for those that gossip does not show.
pub type Remembered = Arc<dyn Fn() -> BTreeMap<NodeId, SocketAddr> + Send + Sync>;

#[derive(Clone)]
pub struct ClusterParts {
    pub node: NodeId,
    pub cluster: u128,
    pub view: watch::Receiver<Arc<ClusterView>>,
    /// The cluster's directory; `None` until it is known.
    pub directory: watch::Receiver<Option<Arc<Directory>>>,
    pub directory_age: DirectoryAge,
    /// Publishes this node's own facts; `None` for a single node.
    pub gossip: Option<Membership>,
    pub groups: Groups,
    /// Whether this node's disk has room for something new.
    pub space: Space,
    /// The way to the other nodes.
    pub routes: Routes,
    /// This node's health at the last sample.
    pub health: Arc<Mutex<Health>>,
    /// Compares clocks with other nodes; `None` for a single node.
    pub peers: Option<Peers>,
    pub metrics: Arc<Metrics>,
    pub clock: Arc<dyn Clock>,
    /// Receives the results of comparing clocks.
    pub trusted_clock: TrustedClock,
    /// How long a node must be dead before its replicas are replaced, in milliseconds.
    pub replace_after_ms: u64,
    /// The last known addresses of other nodes.
    pub remembered: Remembered,
    /// Set if this node may have founded its cluster by itself.
    pub foreign: Option<foreign::ForeignTraffic>,
    pub observing: Arc<Observing>,
    /// Set when this node stops: then it begins no further change of members.
    pub stopping: Arc<AtomicBool>,
}

/// Cheap handle to this node's knowledge of its cluster.
#[derive(Clone)]
pub struct Cluster(Arc<ClusterParts>);

/// Why a drain was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    #[error("node {0} not found; GET /v1/cluster lists the nodes")]
    NotFound(String),
    /// The node is the last one that could hold the tasks.
    #[error("no other live node can take over its tasks; add a node first")]
    Alone,
    #[error("node {node} is not responding: {what}")]
    NoAnswer { node: String, what: String },
}

/// Why a node cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    #[error("node {0} not found; GET /v1/cluster lists the nodes")]
    NotFound(String),
    #[error("node {0} is alive and cannot be removed; drain it instead")]
    Alive(String),
}

/// A node that may be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removable {
    pub node: NodeId,
    /// What the cluster gives up without it.
    pub warning: Option<String>,
}

/// The API's calls about the cluster.
pub trait ClusterCalls: Send + Sync + 'static {
    /// The id of the cluster.
    fn id(&self) -> u128;

    /// The id of the node that serves these calls.
    fn own_node(&self) -> Option<NodeId> {
        None
    }

    /// The oldest release (`core/release.rs`) among the known nodes.
    fn release(&self) -> u16 {
        xcron_core::release::RELEASE
    }

    /// The state of the cluster, as this node sees it.
    fn status(&self) -> BoxFuture<'_, ClusterStatus>;

    /// The names of the nodes that have one, by their ids.
    fn names(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Like [`Self::status`], but shares the work of [`Self::observe`], and so may be about a second old.
    fn cached_status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(async { self.observe().await.status.clone() })
    }

    /// State and activity of the cluster, about a second old at most. All who ask in that time share the work.
    fn observe(&self) -> BoxFuture<'_, Arc<Observation>>;

    /// What the nodes have measured of one namespace.
    fn measure<'a>(&'a self, _namespace: &'a str) -> BoxFuture<'a, Measurements> {
        Box::pin(std::future::ready(Measurements::default()))
    }

    /// The problems that each node knows of itself, by the ids of the nodes that have responded.
    fn node_findings(&self) -> BoxFuture<'_, BTreeMap<String, Vec<HealthFinding>>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }

    /// Fills in when a run last succeeded at each of the targets.
    fn successes(&self, targets: Successes) -> BoxFuture<'_, Successes> {
        Box::pin(std::future::ready(targets))
    }

    /// The findings about nodes that are down, are refused, or keep crashing.
    fn roster_findings(&self, _status: &ClusterStatus) -> Vec<HealthFinding> {
        Vec::new()
    }

    /// The settings of the nodes that have responded, by their ids.
    fn node_settings(&self) -> BoxFuture<'_, BTreeMap<String, NodeSettings>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }

    /// Has every other node search its audit log. The search is JSON.
    fn search_other_audit_logs(&self, _search: String) -> BoxFuture<'_, Vec<AuditReply>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Asks every other node for a bulk operation, and returns what those that have it report. Both are JSON.
    fn find_operation_elsewhere(&self, _query: String) -> BoxFuture<'_, Vec<String>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Has every group verified once for this `run`, and returns the results so far.
    fn verify(&self, run: u64) -> BoxFuture<'_, verify::Verification>;

    /// Accepts this node's wall clock after a jump. Returns how far it had moved, in milliseconds; `None` if no jump is held.
    fn accept_clock(&self) -> Option<i64>;

    /// Asks a node to hand over everything and to stop. `node` is its id in hexadecimal digits.
    fn drain(&self, node: String) -> BoxFuture<'_, Result<(), DrainError>>;

    /// Checks that a node may be removed. `node` is its id in hexadecimal digits.
    fn removable(&self, node: String) -> BoxFuture<'_, Result<Removable, RemoveError>>;

    /// The number of replicas that every group should have.
    fn wanted_replicas(&self) -> usize;
}

impl ClusterCalls for Cluster {
    fn id(&self) -> u128 {
        self.0.cluster
    }

    fn own_node(&self) -> Option<NodeId> {
        Some(self.0.node)
    }

    fn release(&self) -> u16 {
        crate::router::LeaderHints::release(&self.0.routes)
    }

    fn status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(self.status())
    }

    fn names(&self) -> BTreeMap<String, String> {
        names::by_id(&self.0.view.borrow())
    }

    fn observe(&self) -> BoxFuture<'_, Arc<Observation>> {
        Box::pin(self.recent_observation())
    }

    fn measure<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Measurements> {
        Box::pin(self.measurements(namespace))
    }

    fn verify(&self, run: u64) -> BoxFuture<'_, verify::Verification> {
        Box::pin(async move {
            let others = self.ask_all(Request::Verify { run }).await.into_iter();
            let others = others.filter_map(|(_, answer)| match answer {
                Answer::Verified(results, pending) => Some((results, pending)),
                _ => None,
            });
            let nodes = others.chain([self.0.groups.verify_on_demand(run)]);
            verify::combine(run, self.0.groups.count(), nodes.collect())
        })
    }

    fn node_findings(&self) -> BoxFuture<'_, BTreeMap<String, Vec<HealthFinding>>> {
        Box::pin(self.findings_of_all())
    }

    fn node_settings(&self) -> BoxFuture<'_, BTreeMap<String, NodeSettings>> {
        Box::pin(self.settings_of_all())
    }

    fn successes(&self, targets: Successes) -> BoxFuture<'_, Successes> {
        Box::pin(self.successes_of_all(targets))
    }

    fn search_other_audit_logs(&self, search: String) -> BoxFuture<'_, Vec<AuditReply>> {
        Box::pin(self.search_other_audit_logs(search))
    }

    fn find_operation_elsewhere(&self, query: String) -> BoxFuture<'_, Vec<String>> {
        Box::pin(self.find_operation_elsewhere(query))
    }

    fn roster_findings(&self, status: &ClusterStatus) -> Vec<HealthFinding> {
        self.check_roster(status)
    }

    fn accept_clock(&self) -> Option<i64> {
        self.0.trusted_clock.accept()
    }

    fn drain(&self, node: String) -> BoxFuture<'_, Result<(), DrainError>> {
        Box::pin(self.drain(node))
    }

    fn removable(&self, node: String) -> BoxFuture<'_, Result<Removable, RemoveError>> {
        Box::pin(self.removable(node))
    }

    fn wanted_replicas(&self) -> usize {
        self.wanted_replicas()
    }
}

impl Cluster {
    pub fn new(parts: ClusterParts) -> Self {
        Self(Arc::new(parts))
    }

    /// The answers of the other nodes, as far as they come in time. A node whose gossip is blocked may still answer.
    async fn ask_all(&self, request: Request) -> Vec<(NodeId, Answer)> {
        let view = self.0.view.borrow().clone();
        let may_answer = |member: &&Member| self.0.routes.links.is_running(member);
        let others = view
            .members
            .values()
            .filter(may_answer)
            .map(|member| member.facts.node)
            .filter(|node| *node != self.0.node);
        let asked = others.map(async |node| Some((node, self.0.routes.ask(node, &request, REPORT_DEADLINE).await?)));
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn status(&self) -> ClusterStatus {
        self.status_with_problems().await
    }

    /// Asks every live node for its report, and combines the reports. The result lists no problems yet.
    async fn reports(&self) -> ClusterStatus {
        let parts = &self.0;
        let view = parts.view.borrow().clone();
        let answers = self.ask_all(Request::Report).await;
        let reports = answers.into_iter().filter_map(|(node, answer)| match answer {
            Answer::Report(report) => Some((node, report)),
            _ => None,
        });
        let mut reports: BTreeMap<NodeId, Report> = reports.collect();
        reports.insert(parts.node, Report::of(&parts.groups, !parts.space.takes_more()));
        let now_ms = parts.clock.monotonic_ms();
        let directory = parts.directory.borrow().clone().unwrap_or_default();
        let plan = placement::current_plan(&view, &directory, &parts.groups, now_ms, parts.replace_after_ms);
        let sources = status::Sources {
            view: &view,
            plan: &plan,
            reports: &reports,
            removed: &directory.removed_nodes,
        };
        let (count, copies) = (parts.groups.count(), self.wanted_replicas());
        status::picture(parts.cluster, count, &sources, copies, now_ms)
    }

    fn wanted_replicas(&self) -> usize {
        // A single node has no other node for a replica.
        if self.0.gossip.is_none() {
            return 1;
        }
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        placement::wanted_replicas(&self.0.view.borrow(), &directory).into()
    }

    async fn removable(&self, text: String) -> Result<Removable, RemoveError> {
        let Ok(node) = u64::from_str_radix(&text, 16) else {
            return Err(RemoveError::NotFound(text));
        };
        let (status, id) = (self.status().await, status::node_text(node));
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        if status
            .nodes
            .iter()
            .any(|known| known.id == id && (known.alive || known.responds))
        {
            return Err(RemoveError::Alive(id));
        }
        let is_remembered = directory.removed_nodes.contains(&node) || self.roster(&directory).lists(node);
        if !status.node_ids().contains(&id) && !is_remembered {
            return Err(RemoveError::NotFound(text));
        }
        let warning = status::removal_warning(&status, &id);
        Ok(Removable { node, warning })
    }

    async fn drain(&self, node: String) -> Result<(), DrainError> {
        let view = self.0.view.borrow().clone();
        let known = u64::from_str_radix(&node, 16).ok();
        let Some(id) = known.filter(|id| view.members.contains_key(id)) else {
            return Err(DrainError::NotFound(node));
        };
        if !view
            .members
            .values()
            .any(|member| member.is_alive && !member.facts.draining && member.facts.node != id)
        {
            return Err(DrainError::Alone);
        }
        if id == self.0.node {
            self.begin_drain();
            return Ok(());
        }
        let request = status::encode(&Request::Drain);
        let answer = self.0.routes.call(id, Service::Cluster, request, REPORT_DEADLINE).await;
        answer.map(drop).map_err(|error| DrainError::NoAnswer {
            node,
            what: error.to_string(),
        })
    }

    /// Answers a request of another node.
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Bytes {
        match status::decode(request) {
            Ok(Request::Drain) => {
                self.begin_drain();
                status::encode(&Answer::Draining)
            }
            Ok(Request::Report) => {
                status::encode(&Answer::Report(Report::of(&self.0.groups, !self.0.space.takes_more())))
            }
            Ok(Request::Ending { run, within_ms }) => {
                self.expect_departure(from, run, Duration::from_millis(within_ms));
                self.0.groups.settle_fires(LAST_OUTCOMES).await;
                status::encode(&Answer::Settled)
            }
            Ok(Request::Activity) => status::encode(&Answer::Activity(self.own_activity().await)),
            Ok(Request::Relay(call)) => status::encode(&Answer::Relayed(self.0.routes.pass_on(call).await)),
            Ok(Request::Measure(namespace)) => status::encode(&Answer::Measured(self.own_measurements(&namespace))),
            Ok(Request::Findings) => status::encode(&self.own_findings()),
            Ok(Request::Settings) => status::encode(&self.own_settings()),
            Ok(Request::Vitals) => status::encode(&self.vitals_for_peer()),
            Ok(Request::Successes(targets)) => status::encode(&Answer::Successes(self.own_successes(targets))),
            Ok(Request::Audit(search)) => {
                status::encode(&Answer::Audit(self.0.observing.own.search_audit_log(&search).await))
            }
            Ok(Request::Operation(query)) => {
                status::encode(&Answer::Operation(self.0.observing.own.find_operation(&query)))
            }
            Ok(Request::Faults) => status::encode(&Answer::Faults(self.0.groups.faults())),
            Ok(Request::DirectoryAge) => status::encode(&Answer::DirectoryAge(self.0.directory_age.ms())),
            Ok(Request::DiskUse) => status::encode(&Answer::DiskUse(self.disk_use())),
            Ok(Request::Probe { namespace, origin }) => status::encode(&self.probe_for_peer(&namespace, &origin).await),
            Ok(Request::SendAlert(alert)) => status::encode(&self.send_alert_for_peer(&alert).await),
            Ok(Request::Verify { run }) => {
                let (results, pending) = self.0.groups.verify_on_demand(run);
                status::encode(&Answer::Verified(results, pending))
            }
            // The asking node cannot decode an empty answer, and reports an error.
            Err(_) => Bytes::new(),
        }
    }

    /// Publishes which groups this node leads, whenever that changes. Runs until it is dropped.
    pub async fn publish(self) {
        let mut told = Vec::new();
        loop {
            let led: Vec<(GroupId, u64)> = self
                .0
                .groups
                .iter()
                .filter_map(|group| Some((group.id(), group.leads()?.generation)))
                .collect();
            if led != told {
                told.clone_from(&led);
                self.gossip_facts(|facts| facts.led = led);
            }
            tokio::time::sleep(PUBLISH_PAUSE).await;
            self.0.groups.led_changed().await;
        }
    }

    /// Completes when this node drains and no group needs it any more. This asks the leaders, because a removed replica may never
    /// learn of its removal.
    pub async fn drained(&self) {
        let is_draining = |view: &Arc<ClusterView>| view.own().facts.draining;
        let mut view = self.0.view.clone();
        if view.wait_for(is_draining).await.is_err() {
            // There is no gossip, or it has ended: no drain can be asked for.
            std::future::pending::<()>().await;
        }
        while !status::does_without(&self.status().await, self.0.node) {
            tokio::time::sleep(DRAINED_POLL_INTERVAL).await;
        }
    }

    /// Completes when another process with this node's id is alive that has started earlier. This happens with a copied data
    /// directory if the original was not reachable at the start.
    pub async fn duplicate(&self) -> DuplicateNode {
        let first = |view: &Arc<ClusterView>| {
            view.duplicate
                .filter(|duplicate| duplicate.was_first(self.0.clock.monotonic_ms()))
        };
        let mut view = self.0.view.clone();
        let seen = view.wait_for(|view| first(view).is_some()).await;
        if let Some(duplicate) = seen.ok().and_then(|view| view.duplicate) {
            return duplicate;
        }
        // There is no gossip, or it has ended.
        std::future::pending().await
    }

    /// The directory, as this node knows it.
    pub fn directory(&self) -> watch::Receiver<Option<Arc<Directory>>> {
        self.0.directory.clone()
    }

    /// Whether this node stops.
    pub fn stopping(&self) -> Arc<AtomicBool> {
        self.0.stopping.clone()
    }

    /// Begins no further change of members on this node, and waits until the running ones are finished: they may need this node.
    /// This is the first part of a regular stop. It takes `longest` at most.
    pub async fn settle_members(&self, longest: Duration) {
        self.0.stopping.store(true, Ordering::SeqCst);
        placement::settle_members(&self.0.groups, longest).await;
    }

    /// Whether the tasks keep running once this node has stopped.
    pub fn can_be_spared(&self) -> bool {
        placement::can_be_spared(&self.0.groups, &self.0.view.borrow())
    }

    /// Transfers all leaderships of this node to others, within `longest`. A leadership that cannot be transferred stays.
    pub async fn hand_everything_over(&self, longest: Duration) {
        placement::hand_everything_over(&self.0.groups, &self.0.view, longest).await;
    }

    /// Tells the other leaders that this node stops within `left`. Without its vote they may lose their majority, so they must
    /// not start fires that need it. Completes when they have recorded the running fires, or after a timeout.
    pub async fn announce_end(&self, left: Duration) {
        let view = self.0.view.borrow().clone();
        let request = status::encode(&Request::Ending {
            run: view.own().incarnation,
            within_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        });
        let others = view
            .live()
            .map(|member| member.facts.node)
            .filter(|node| *node != self.0.node);
        let told = others.map(|node| {
            let deadline = ANNOUNCE_DEADLINE.min(left);
            // Not through a relay: the receiver takes the sender for the node that stops.
            self.0
                .routes
                .direct
                .call(node, Service::Cluster, request.clone(), deadline)
        });
        for error in join_all(told).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to notify a peer of the shutdown");
        }
    }

    /// A node is about to stop. Nothing new relies on it until it has stopped or has started again.
    fn expect_departure(&self, node: NodeId, run: u64, within: Duration) {
        let (groups, mut view) = (self.0.groups.clone(), self.0.view.clone());
        groups.begin_departure(node, run);
        tokio::spawn(async move {
            let is_back = |view: &Arc<ClusterView>| {
                let member = view.members.get(&node);
                member.is_some_and(|member| member.is_alive && member.incarnation > run)
            };
            // After `within`, a node with this id must be a later run, even if gossip does not show it yet.
            drop(tokio::time::timeout(within, view.wait_for(is_back)).await);
            groups.end_departure(node, run);
        });
    }

    /// Tells the others that this node leaves, so that they need not wait until it counts as dead.
    pub async fn leave_gossip(&self) {
        if let Some(gossip) = &self.0.gossip {
            gossip.clone().leave().await;
        }
    }

    fn begin_drain(&self) {
        tracing::info!("draining: moving all groups to other nodes");
        self.gossip_facts(|facts| facts.draining = true);
    }

    fn gossip_facts(&self, change: impl FnOnce(&mut Facts)) {
        if let Some(gossip) = &self.0.gossip {
            gossip.publish(change);
        }
    }
}
