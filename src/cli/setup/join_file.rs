//! The join file, in which `xcron setup` passes keys and settings to the other machines, and the node configuration
//! derived from it. Operators keep this file for disaster recovery, so every later release must be able to read it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::complain;
use crate::exit::usage;
use crate::installed::with_port;
use crate::online::{Api, Online};
use crate::profile::Profile;
use crate::setup::certificates;
use xcron_core::backup::file::checksum;
use xcron_outbound::target_rules::Targets;
use xcron_runtime::secret::ClusterSecret;
use xcron_server::config::{Config, NODE_ORIGINS, PublicOrigins};
use xcron_types::cluster::NodeSettings;
use xcron_types::limits::NODE_NAME_BYTES_MAX;
use xcron_types::text_file::{self, Comments};

/// The port for traffic between nodes is the API port plus this offset.
pub(super) const PEER_PORT_OFFSET: u16 = 100;
/// The environment variable that gives the backup service its backup location.
pub(super) const LOCATION: &str = "BACKUP_LOCATION";
pub(super) const HEADER_KEYS_FILE: &str = "header-keys";
pub(super) const ALLOW_TARGETS: &str = "fire.allow_targets";
const PUBLIC_URL: &str = "public_url";

/// The node that is being installed.
pub(super) struct OwnNode {
    pub name: String,
    pub host: String,
    /// The address to listen on.
    pub address: IpAddr,
}

/// The cluster-wide settings of a newly set up node, with each value as TOML text.
pub(super) fn default_settings() -> BTreeMap<String, String> {
    let config = Config {
        require_token: true,
        public_url: PublicOrigins(vec![NODE_ORIGINS.to_owned()]),
        ..Config::default()
    };
    config.shared_settings()
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct JoinFile {
    pub hosts: Vec<String>,
    pub port: u16,
    /// The first node's zone. `xcron join` checks `--zone` against it when no running node can be asked.
    #[serde(default)]
    pub first_zone: String,
    pub allow_targets: String,
    /// The cluster-wide settings that differ from their defaults and have no field of their own in the join file. Each
    /// value is TOML text.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    pub secret: String,
    pub header_keys: Option<String>,
    pub authority: String,
    pub authority_key: String,
    pub token: String,
    pub backup_key: Option<String>,
    /// The environment variables for `xcron backup follow`.
    pub backup: BTreeMap<String, String>,
    /// A checksum of the keys, to detect a damaged key that still looks valid. A mismatch is only a warning, because
    /// operators edit the file when they rotate keys.
    pub checksum: Option<String>,
}

pub(super) fn parse_host(text: &str) -> Result<String, &'static str> {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    let is_name = is_plain && matches!(url::Host::parse(text), Ok(url::Host::Domain(_)));
    let is_address = text.parse::<IpAddr>().is_ok_and(|address| !address.is_unspecified());

    if !is_name && !is_address {
        return Err("must be one machine's name or IP address, without a port");
    }
    Ok(text.to_ascii_lowercase())
}

/// Resolves a host. IPv4 sorts before IPv6, so that all machines choose the same family, and loopback addresses sort
/// last.
fn addresses(host: &str) -> Vec<IpAddr> {
    let Ok(sockets) = (host, 0).to_socket_addrs() else {
        return Vec::new();
    };

    let mut addresses: Vec<_> = sockets.map(|socket| socket.ip()).collect();
    addresses.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));
    addresses
}

/// Returns the one of `hosts` that is this machine, with its address. Fails unless there is exactly one.
fn find_local_host(hosts: &[String]) -> anyhow::Result<(&str, IpAddr)> {
    let mut local_hosts = Vec::new();
    for host in hosts {
        // A socket can be bound only to one of this machine's own addresses.
        let local_address = addresses(host)
            .into_iter()
            .find(|address| UdpSocket::bind((*address, 0)).is_ok());
        if let Some(address) = local_address {
            local_hosts.push((host.as_str(), address));
        }
    }

    if let [only_host] = local_hosts[..] {
        return Ok(only_host);
    }

    let how_many = if local_hosts.is_empty() {
        "none"
    } else {
        "more than one"
    };
    Err(usage(format!(
        "this machine is {how_many} of {}: pass its own name or address as --host",
        hosts.join(", ")
    )))
}

fn is_loopback(host: &str) -> bool {
    addresses(host).first().is_some_and(IpAddr::is_loopback)
}

/// Derives a node's name from its host. A name cannot have the colons of an IPv6 address.
fn node_name(host: &str) -> String {
    let name = host.replace(':', "-");
    name.trim_start_matches('-').chars().take(NODE_NAME_BYTES_MAX).collect()
}

impl JoinFile {
    /// Reads and validates the join file at `path`, or on standard input for `-`.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let path = if path == Path::new("-") {
            Path::new("/dev/stdin")
        } else {
            path
        };

        let bytes = text_file::bytes_at(path).with_context(|| format!("cannot read {}", path.display()))?;
        let file = Self::parse(&bytes).map_err(|reason| {
            usage(format!(
                "the join file {} is damaged: {reason}. Get a new one with 'xcron setup --print-join-file' on any node",
                path.display()
            ))
        })?;

        // A wrong checksum is only a warning, because operators edit the file when they rotate keys.
        if let Some(checksum) = &file.checksum
            && *checksum != file.checksum_of_keys()
        {
            complain(
                "warning: a key in the join file is not as 'xcron setup' wrote it: unless you have changed it, the file is damaged",
            );
        }
        Ok(file)
    }

    pub(super) fn has_backup(&self) -> bool {
        self.backup_key.is_some() || self.backup.contains_key(LOCATION)
    }

    pub(super) fn update_checksum(&mut self) {
        self.checksum = Some(self.checksum_of_keys());
    }

    pub(super) fn to_json(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Parses and validates the file. Errors never quote the content, which includes secret keys.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = text_file::decode(bytes, Comments::None).map_err(|_| "it is not text")?;
        let file: Self = serde_json::from_str(&text)
            .map_err(|error| format!("it is incomplete or invalid in line {}", error.line()))?;

        match file.first_invalid_field() {
            Some(field) => Err(format!("{field} is invalid")),
            None => Ok(file),
        }
    }

    /// Names the first field whose value is invalid, for an error message. `None` if all checks pass.
    fn first_invalid_field(&self) -> Option<&'static str> {
        if self.hosts.is_empty() || self.hosts.iter().any(|host| parse_host(host).is_err()) {
            return Some("`hosts`");
        }
        // The port between nodes is this port plus an offset, and must be valid too.
        if !(1..=u16::MAX - PEER_PORT_OFFSET).contains(&self.port) {
            return Some("`port`");
        }
        if self.allow_targets.parse::<Targets>().is_err() {
            return Some("`allow_targets`");
        }

        if ClusterSecret::parse(&self.secret).is_err() {
            return Some("`secret`");
        }
        if !certificates::is_pair(&self.authority, &self.authority_key) {
            return Some("`authority` or `authority_key`");
        }
        if !self.token.starts_with(xcron_core::access::TOKEN_PREFIX) {
            return Some("`token`");
        }

        None
    }

    /// The text of the key file that `key_file` names: the cluster secret, the header keys or the backup keys. Empty if
    /// the join file has no such keys.
    pub(super) fn key_file_text(&self, key_file: &str) -> &str {
        match key_file {
            NodeSettings::SECRET => &self.secret,
            NodeSettings::HEADER_KEYS => self.header_keys.as_deref().unwrap_or_default(),
            _ => {
                // The backup service ignores a byte order mark in its key file, so do the same.
                let backup_keys = self.backup_key.as_deref().unwrap_or_default();
                backup_keys.trim_start_matches('\u{feff}')
            }
        }
    }

    fn checksum_of_keys(&self) -> String {
        let keys = [
            &self.secret,
            &self.authority,
            &self.token,
            self.backup_key.as_deref().unwrap_or_default(),
            self.header_keys.as_deref().unwrap_or_default(),
        ];
        checksum(keys.concat().as_bytes())
    }

    /// Finds out which of the cluster's hosts is this machine, and derives the node's name and listen address.
    pub(super) fn find_self(&self, host_flag: Option<&String>) -> anyhow::Result<OwnNode> {
        let candidates = match host_flag {
            Some(host) => std::slice::from_ref(host),
            None => &self.hosts,
        };
        let (host, address) = find_local_host(candidates)?;
        let is_dns_name = host != "localhost" && host.parse::<IpAddr>().is_err();

        // Other machines cannot reach a loopback address, so it suits only a cluster that runs wholly on this machine.
        // The user must ask for it explicitly, as `localhost` or an IP address. Any other name that resolves to it is
        // treated as a mistake in `/etc/hosts`.
        if address.is_loopback() {
            let is_loopback_intended = !is_dns_name && self.hosts.iter().all(|host| is_loopback(host));
            if !is_loopback_intended {
                return Err(usage(format!(
                    "{host} is {address} on this machine, which no other machine can reach: correct /etc/hosts, or use IP addresses"
                )));
            }
        }

        // For a DNS name, listen on all interfaces, because the name's address may change.
        let listen_address = match address {
            IpAddr::V4(_) if is_dns_name => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) if is_dns_name => Ipv6Addr::UNSPECIFIED.into(),
            _ => address,
        };

        Ok(OwnNode {
            name: node_name(host),
            host: host.to_owned(),
            address: listen_address,
        })
    }

    pub(super) fn connect(&self, host: &str, token: String) -> anyhow::Result<Api> {
        let authority = tempfile::NamedTempFile::new()?;
        std::fs::write(&authority, &self.authority)?;
        let profile = Profile {
            api: self.url(host),
            token: Some(token),
            ca_file: Some(authority.path().to_owned()),
        };
        Online::default().connect(profile, None)
    }

    pub(super) fn connect_as_operator(&self, host: &str) -> anyhow::Result<Api> {
        self.connect(
            host,
            ClusterSecret::parse(&self.secret)?.operator_tokens().swap_remove(0),
        )
    }

    pub(super) fn url(&self, host: &str) -> String {
        format!("https://{}", with_port(host, self.port))
    }

    /// The value of the setting `public_url` for the node on `host`: a comma-separated list, by default only its own
    /// URL.
    fn public_urls_of(&self, host: &str) -> String {
        // The cluster-wide setting has a placeholder where each node puts its own URL.
        let own_url_placeholder = NODE_ORIGINS;
        let template = match self.settings.get(PUBLIC_URL) {
            Some(toml_string) => toml_string.trim_matches('"'),
            None => own_url_placeholder,
        };
        template.replace(own_url_placeholder, &self.url(host))
    }

    /// The settings that are built for `node` instead of copied from `self.settings`, such as its addresses and paths.
    /// The values have no TOML quotes yet. `directory` has the node's keys, and `data` is its data directory.
    fn own_settings(&self, node: &OwnNode, zone: &str, directory: &Path, data: &Path) -> Vec<(&'static str, String)> {
        let peer_port = self.port.saturating_add(PEER_PORT_OFFSET);
        let peers: Vec<_> = self
            .hosts
            .iter()
            .filter(|host| **host != node.host)
            .map(|host| with_port(host, peer_port))
            .collect();

        // Despite its singular name, this setting can be a comma-separated list.
        let public_url = self.public_urls_of(&node.host);

        let path_of = |name| directory.join(name).display().to_string();
        let mut own_settings = vec![
            ("name", node.name.clone()),
            ("zone", zone.to_owned()),
            ("data", data.display().to_string()),
            ("listen", SocketAddr::new(node.address, self.port).to_string()),
            (PUBLIC_URL, public_url),
            ("peer_listen", SocketAddr::new(node.address, peer_port).to_string()),
            ("peer_advertise", with_port(&node.host, peer_port)),
            ("join", peers.join(",")),
            // The setting `found` says when a node creates a new cluster by itself. This node must never do so.
            ("found", "never".to_owned()),
            ("secret_file", path_of("secret")),
            ("tls_cert_file", path_of("node.pem")),
            ("tls_key_file", path_of("node.key")),
            (ALLOW_TARGETS, self.allow_targets.clone()),
        ];
        if self.header_keys.is_some() {
            own_settings.push(("header_key_file", path_of(HEADER_KEYS_FILE)));
        }
        own_settings
    }

    /// Returns the text of the TOML settings file for `node`. `directory` has the node's keys, and `data` is its data
    /// directory.
    pub(super) fn node_settings(&self, node: &OwnNode, zone: &str, directory: &Path, data: &Path) -> String {
        let mut lines = vec![
            "# The settings of this node: see doc/reference/settings.md. Restart the node after a change.\n".to_owned(),
            "require_token = true\n".to_owned(),
        ];
        for (key, value) in self.own_settings(node, zone, directory, data) {
            lines.push(format!("{key} = {}\n", toml::Value::String(value)));
        }

        // Append the cluster-wide settings. `public_url` is skipped, because the node's own settings include it.
        for (key, toml_value) in &self.settings {
            if key != PUBLIC_URL {
                lines.push(format!("{key} = {toml_value}\n"));
            }
        }
        lines.concat()
    }
}
