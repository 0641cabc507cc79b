//! Decides which origins the report URLs of long jobs have. They come from the settings and from gossip, never from a request.

use std::sync::Arc;

use crate::config::Config;
use crate::node::world::World;
use xcron_cluster::gossip::ClusterView;
use xcron_fire::features::jobs::{Origins, ReportUrls};
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::limits::REPORT_ORIGINS_MAX;

/// Whether this node knows where receivers reach the cluster.
pub(super) fn has_public_url(config: &Config) -> bool {
    !config.public_url.0.is_empty() || config.listen.ip().to_canonical().is_loopback()
}

pub(super) fn report_urls<P>(config: &Config, world: &World<P>, secret: ClusterSecret) -> ReportUrls {
    ReportUrls {
        secret,
        cluster: world.identity.cluster,
        origins: origins(config, world),
    }
}

fn origins<P>(config: &Config, world: &World<P>) -> Origins {
    let public = config.public_url.0.clone();
    if !public.is_empty() {
        return Arc::new(move || public.clone());
    }
    let scheme = if config.tls_cert_file.as_os_str().is_empty() {
        "http"
    } else {
        "https"
    };
    let (view, clock, is_guess) = (world.view.clone(), world.clock.clone(), !has_public_url(config));
    let warned = LogLimit::<()>::default();
    Arc::new(move || {
        // Another node has accepted the task, or the setting was removed since.
        if is_guess && let Some(omitted) = warned.line((), clock.monotonic()) {
            tracing::warn!(
                omitted,
                "public_url is not set on this node, so report URLs use the nodes' own addresses, which receivers may not reach"
            );
        }
        of_nodes(&view.borrow(), scheme)
    })
}

/// This node first, then the live ones. Others may be back before a job ends.
fn of_nodes(view: &ClusterView, scheme: &str) -> Vec<String> {
    let mut members: Vec<_> = view
        .members
        .iter()
        .filter(|(_, member)| member.successor.is_none())
        .collect();
    members.sort_by_key(|(node, member)| (**node != view.me, !member.is_alive));
    let members = members.into_iter().take(REPORT_ORIGINS_MAX);
    members
        .map(|(_, member)| format!("{scheme}://{}", member.facts.api))
        .collect()
}
