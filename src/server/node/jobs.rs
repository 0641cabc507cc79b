//! Chooses the origins (scheme, host and port) of the URLs to which long-running jobs report their progress and
//! outcome. The origins come from the settings and from the nodes' gossip, never from a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::{Config, NODE_ORIGINS};
use crate::node::world::World;
use xcron_cluster::admin::{Cluster, ClusterCalls};
use xcron_cluster::gossip::{ClusterView, Member};
use xcron_fire::features::jobs::{Origins, ReportUrls};
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{NodeHex, NodeId};
use xcron_types::limits::REPORT_ORIGINS_MAX;

/// How often the membership is checked for nodes whose host is unknown.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this node knows an address at which receivers can reach the API: `public_url` is set, or the node listens on
/// loopback.
pub(super) fn has_public_url(config: &Config) -> bool {
    !config.public_url.0.is_empty() || listens_on_loopback(config)
}

fn listens_on_loopback(config: &Config) -> bool {
    config.listen.ip().to_canonical().is_loopback()
}

/// Sets up the signed URLs to which long-running jobs report their progress and outcome.
///
/// Nodes come and go, so `origins` is a function that lists the URLs' current origins (scheme, host and port). It asks
/// `members` if that is given, and otherwise uses the configured or the nodes' own addresses.
pub(super) fn report_urls<P>(
    config: &Config,
    world: &World<P>,
    secret: ClusterSecret,
    members: Option<Arc<MemberOrigins>>,
) -> ReportUrls {
    ReportUrls {
        secret,
        cluster: world.identity.cluster,
        origins: match members {
            Some(members) => Arc::new(move || members.current()),
            None => configured_or_node_origins(config, world),
        },
    }
}

/// Returns a function that lists the origins (scheme, host and port) to which long jobs can send their reports: those
/// in `public_url` or, without that setting, the nodes' own addresses.
fn configured_or_node_origins<P>(config: &Config, world: &World<P>) -> Origins {
    let public = config.public_url.0.clone();
    if !public.is_empty() {
        return Arc::new(move || public.clone());
    }

    let scheme = config.scheme();
    let view = world.view.clone();
    let clock = world.clock.clone();
    // Jobs may be unable to reach a node's own address, which calls for a warning. A node on loopback is exempt,
    // because it serves only its own machine.
    let may_be_unreachable = !listens_on_loopback(config);
    let log_rate_limit = LogLimit::default();

    Arc::new(move || {
        if may_be_unreachable {
            warn_of_missing_public_url(&log_rate_limit, clock.monotonic());
        }
        node_origins(&view.borrow(), scheme)
    })
}

/// Logs a rate-limited warning that report URLs are built without `public_url`.
///
/// A node without that setting refuses to create tasks that need such URLs. It can still have to run one, if another
/// node has created it or the setting was removed later.
fn warn_of_missing_public_url(rate_limit: &LogLimit<()>, now: Duration) {
    // The limit applies per key. There is only one message here, so the key is empty.
    let message_key = ();
    let Some(suppressed_since_last_warning) = rate_limit.line(message_key, now) else {
        return;
    };
    tracing::warn!(
        omitted = suppressed_since_last_warning,
        "public_url is not set on this node, so report URLs use the nodes' own addresses, which receivers may not reach"
    );
}

fn node_origins(view: &ClusterView, scheme: &str) -> Vec<String> {
    let members = members_best_first(view).into_iter().take(REPORT_ORIGINS_MAX);
    members
        .map(|member| format!("{scheme}://{}", member.facts.api))
        .collect()
}

/// Returns the nodes that a job may report to, best first: this node, the live nodes, and then dead nodes that may
/// return before the job ends.
fn members_best_first(view: &ClusterView) -> Vec<&Member> {
    let mut members: Vec<_> = view.members.values().filter(|member| !is_gone(view, member)).collect();
    members.sort_by_key(|member| (member.facts.node != view.me, !member.is_alive));
    members
}

/// Whether a node will not return, because it has been replaced or drained.
fn is_gone(view: &ClusterView, member: &Member) -> bool {
    if member.successor.is_some() {
        return true;
    }
    if member.is_alive {
        return false;
    }

    let has_live_namesake = match &member.facts.name {
        Some(name) if !name.is_empty() => view.live().any(|live| live.facts.name.as_ref() == Some(name)),
        _ => false,
    };
    member.facts.draining || has_live_namesake
}

/// Provides the origins of the URLs to which long-running jobs report, in a cluster created by `xcron setup`. The
/// origins of the cluster's current members replace those of the nodes that `public_url` lists.
///
/// Gossip between the nodes carries only IP addresses, but a node's TLS certificate may cover only its host name. So
/// each member is asked for its host.
pub(super) struct MemberOrigins {
    config: Config,
    /// `public_url` with a placeholder for the nodes' origins, from [`Config::shared_origins`].
    template: Vec<String>,
    view: watch::Receiver<Arc<ClusterView>>,
    /// Each member's API origin, by node id and incarnation. The incarnation changes with a restart, after which the
    /// node may be on another host.
    known: Mutex<BTreeMap<(NodeId, u64), String>>,
}

/// Identifies a member until its next restart: its node id and its incarnation number.
fn incarnation_key(member: &Member) -> (NodeId, u64) {
    (member.facts.node, member.incarnation)
}

impl MemberOrigins {
    /// Returns `None` if the operator has chosen the origins instead of `xcron setup`, because receivers may then be
    /// unable to reach the nodes directly.
    pub(super) fn new<P>(config: &Config, world: &World<P>) -> Option<Arc<Self>> {
        let template = config.shared_origins();
        if !config.is_set_up() || !template.iter().any(|origin| origin == NODE_ORIGINS) {
            return None;
        }

        Some(Arc::new(Self {
            config: config.clone(),
            template,
            view: world.view.clone(),
            known: Mutex::default(),
        }))
    }

    /// Asks the members for their hosts whenever that of a live member is unknown. Runs until the future is dropped.
    pub(super) async fn follow(self: Arc<Self>, cluster: Cluster) {
        loop {
            let view = self.view.borrow().clone();
            if !self.knows_all_live_origins(&view) {
                self.refresh(&cluster, &view).await;
            }
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    /// Asks each member for its host, and rebuilds the map of the members' API origins from the responses. Members are
    /// assumed to use this node's scheme and port. The entries of members that have left or restarted are dropped.
    async fn refresh(&self, cluster: &Cluster, view: &ClusterView) {
        let settings_by_node = cluster.node_settings().await;

        let mut known = self.known.lock();
        let mut previous = std::mem::take(&mut *known);
        for member in view.members.values() {
            let key = incarnation_key(member);
            let settings = settings_by_node.get(&NodeHex(member.facts.node).to_string());
            let reported_origin = settings.and_then(|settings| self.config.origin_on(&settings.host));

            // A member that has not responded keeps the origin that it reported earlier.
            if let Some(origin) = reported_origin.or_else(|| previous.remove(&key)) {
                known.insert(key, origin);
            }
        }
    }

    fn knows_all_live_origins(&self, view: &ClusterView) -> bool {
        let known = self.known.lock();
        view.live().all(|member| known.contains_key(&incarnation_key(member)))
    }

    /// Lists the origins (scheme, host and port) to which long-running jobs can report, without duplicates.
    ///
    /// Expands `template`. For example, `[load balancer, {nodes}]` becomes `[load balancer, this node, peer]`.
    fn current(&self) -> Vec<String> {
        let view = self.view.borrow().clone();

        let mut origins = Vec::new();
        for entry in &self.template {
            if entry == NODE_ORIGINS {
                self.append_member_origins(&view, &mut origins);
            } else {
                origins.push(entry.clone());
            }
        }

        // While a live member's host is unknown, fall back on the origins in `public_url` too.
        if !self.knows_all_live_origins(&view) {
            origins.extend_from_slice(&self.config.public_url.0);
        }

        let mut seen = BTreeSet::new();
        origins.retain(|origin| seen.insert(origin.clone()));
        origins.truncate(REPORT_ORIGINS_MAX);
        origins
    }

    /// Appends the known origins of the cluster's members, best first. Leaves room for the fixed origins in `template`,
    /// such as that of a load balancer.
    fn append_member_origins(&self, view: &ClusterView, origins: &mut Vec<String>) {
        // The template consists of the fixed origins and exactly one placeholder.
        let fixed_origin_count = self.template.len().saturating_sub(1);
        let members_max = REPORT_ORIGINS_MAX.saturating_sub(fixed_origin_count);

        let known = self.known.lock();
        let member_origins = members_best_first(view)
            .into_iter()
            .filter_map(|member| known.get(&incarnation_key(member)).cloned());
        origins.extend(member_origins.take(members_max));
    }
}
