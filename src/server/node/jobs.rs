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

/// Sets up the signed URLs to which long jobs report.
///
/// Their origins (scheme, host and port) come from a function that is called for each use, because nodes come and go.
/// With `members`, that function lists the host names of the cluster's current members.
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

    let scheme = if config.tls_cert_file.as_os_str().is_empty() {
        "http"
    } else {
        "https"
    };
    let view = world.view.clone();
    let clock = world.clock.clone();
    // A node on loopback serves only its own machine, so its address needs no warning.
    let may_be_unreachable = !listens_on_loopback(config);
    let warning_limit = LogLimit::<()>::default();

    Arc::new(move || {
        // A node that needs `public_url` and lacks it rejects tasks whose jobs report back. It may still have to run
        // one, if another node accepted the task, or if the setting was removed later.
        if may_be_unreachable && let Some(omitted) = warning_limit.line((), clock.monotonic()) {
            tracing::warn!(
                omitted,
                "public_url is not set on this node, so report URLs use the nodes' own addresses, which receivers may not reach"
            );
        }
        of_nodes(&view.borrow(), scheme)
    })
}

fn of_nodes(view: &ClusterView, scheme: &str) -> Vec<String> {
    let members = members(view).into_iter().take(REPORT_ORIGINS_MAX);
    members
        .map(|member| format!("{scheme}://{}", member.facts.api))
        .collect()
}

/// Returns the nodes that a job may report to, best first: this node, the live nodes, and then dead nodes that may
/// return before the job ends.
fn members(view: &ClusterView) -> Vec<&Member> {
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

fn process_of(member: &Member) -> (NodeId, u64) {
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
            if !self.knows_all(&view) {
                self.refresh(&cluster, &view).await;
            }
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    /// Updates the origin (scheme, host and port) of each member's API. Each member is asked for its host, and is
    /// assumed to use this node's scheme and port. Forgets the members that have left or restarted.
    async fn refresh(&self, cluster: &Cluster, view: &ClusterView) {
        let settings_by_node = cluster.node_settings().await;

        let mut known = self.known.lock();
        let mut previous = std::mem::take(&mut *known);
        for member in view.members.values() {
            let process = process_of(member);
            let settings = settings_by_node.get(&NodeHex(member.facts.node).to_string());
            let reported_origin = settings.and_then(|settings| self.config.origin_on(&settings.host));

            // A member that has not responded keeps the origin that it reported earlier.
            if let Some(origin) = reported_origin.or_else(|| previous.remove(&process)) {
                known.insert(process, origin);
            }
        }
    }

    fn knows_all(&self, view: &ClusterView) -> bool {
        let known = self.known.lock();
        view.live().all(|member| known.contains_key(&process_of(member)))
    }

    /// Lists the origins to which long jobs can report, without duplicates.
    ///
    /// `template` is the setting `public_url`, with one placeholder instead of the nodes that it named. The origins of
    /// the current members fill that placeholder.
    fn current(&self) -> Vec<String> {
        let view = self.view.borrow().clone();
        // All entries of the template but the one placeholder are fixed origins. The members get the remaining room.
        let fixed_origin_count = self.template.len().saturating_sub(1);
        let members_max = REPORT_ORIGINS_MAX.saturating_sub(fixed_origin_count);

        let mut origins = Vec::new();
        for origin in &self.template {
            if origin == NODE_ORIGINS {
                let known = self.known.lock();
                let member_origins = members(&view)
                    .into_iter()
                    .filter_map(|member| known.get(&process_of(member)).cloned());
                origins.extend(member_origins.take(members_max));
            } else {
                origins.push(origin.clone());
            }
        }

        // While a member's host is unknown, also offer the nodes that the setting named. Release 0.3.0 reports no host.
        if !self.knows_all(&view) {
            origins.extend_from_slice(&self.config.public_url.0);
        }

        let mut seen = BTreeSet::new();
        origins.retain(|origin| seen.insert(origin.clone()));
        origins.truncate(REPORT_ORIGINS_MAX);
        origins
    }
}
