//! Separates the settings that a new node takes from its cluster from those that describe one machine.

use std::collections::BTreeMap;

use crate::config::values::values;
use crate::config::{Config, PrivateTargets, PublicOrigins};
use xcron_core::target::bare_target;

/// Placeholder for the origins of the cluster's nodes, in the `public_url` that is copied to new nodes.
pub const NODE_ORIGINS: &str = "{nodes}";

/// The settings that are specific to one machine. Every setting that is not listed here is copied to joining nodes.
const MACHINE_SPECIFIC_KEYS: [&str; 20] = [
    "allow_remote",
    "connections_max",
    "data",
    "fire.prepared_bytes",
    "found",
    "header_key_file",
    "join",
    "listen",
    "memory_bytes",
    "metrics_listen",
    "name",
    "peer_advertise",
    "peer_listen",
    "require_token",
    "secret_file",
    "store.cache_bytes",
    "store.memtable_bytes",
    "tls_cert_file",
    "tls_key_file",
    "zone",
];

impl Config {
    /// Returns the settings that a joining node copies from this one, which are all that do not depend on the machine.
    ///
    /// Maps each key to its value in TOML. Secrets are masked, as in `xcron config show`.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let mut shared = self.clone();
        shared.public_url = PublicOrigins(self.shared_origins());
        // `private_targets = auto` depends on this machine's `listen` address, so share the resolved value.
        shared.fire.private_targets = if self.allows_private_targets() {
            PrivateTargets::Allow
        } else {
            PrivateTargets::Deny
        };

        let settings = values(&shared).into_iter();
        settings
            .filter(|(key, _)| !MACHINE_SPECIFIC_KEYS.contains(&key.as_str()))
            .collect()
    }

    /// The name or IP address at which other nodes reach this one.
    pub fn host(&self) -> String {
        if let Some(name) = &self.peer_name {
            return host_of(name).to_owned();
        }

        let address = self.peer_advertise.0.or(self.peer_listen.0).unwrap_or(self.listen);
        address.ip().to_string()
    }

    /// The origin of the API on `host`, if that machine uses this node's scheme and port.
    pub(crate) fn origin_on(&self, host: &str) -> Option<String> {
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        bare_target(&format!("{}://{host}:{}", self.scheme(), self.listen.port()))
    }

    /// Returns the list of origins in `public_url`, in the form that is copied to a joining node.
    ///
    /// The cluster's members change, so the placeholder [`NODE_ORIGINS`] replaces the origins of this node and of the
    /// nodes in `join`. For example, `[load balancer, this node, peer]` becomes `[load balancer, {nodes}]`.
    pub(crate) fn shared_origins(&self) -> Vec<String> {
        let mut origins = self.public_url.0.clone();
        let own_origin = self.origin_on(&self.host());
        let Some(own_index) = origins.iter().position(|origin| Some(origin) == own_origin.as_ref()) else {
            // The list does not name this node, so it is shared unchanged.
            return origins;
        };

        // Overwrite this node's origin with the placeholder, `{nodes}`.
        NODE_ORIGINS.clone_into(&mut origins[own_index]);

        // One placeholder stands for all nodes, so the peers' origins are removed.
        for peer in &self.join.0 {
            if let Some(peer_origin) = self.origin_on(host_of(peer)) {
                origins.retain(|origin| *origin != peer_origin);
            }
        }
        origins
    }
}

fn host_of(address: &str) -> &str {
    address
        .rsplit_once(':')
        .map_or(address, |(host, _)| host)
        .trim_matches(['[', ']'])
}
