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
    let is_name = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        && matches!(url::Host::parse(text), Ok(url::Host::Domain(_)));
    let is_valid = is_name || text.parse::<IpAddr>().is_ok_and(|address| !address.is_unspecified());
    is_valid
        .then(|| text.to_ascii_lowercase())
        .ok_or("must be one machine's name or IP address, without a port")
}

/// Resolves a host. IPv4 sorts before IPv6, so that all machines choose the same family, and loopback addresses sort
/// last.
fn addresses(host: &str) -> Vec<IpAddr> {
    let mut all: Vec<_> = (host, 0)
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .map(|address| address.ip())
        .collect();
    all.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));
    all
}

fn own_address(host: &str) -> Option<IpAddr> {
    addresses(host)
        .into_iter()
        .find(|address| UdpSocket::bind((*address, 0)).is_ok())
}

impl JoinFile {
    /// Reads the file at `path`, or standard input for `-`.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let path = if path == Path::new("-") {
            Path::new("/dev/stdin")
        } else {
            path
        };
        let bytes = text_file::bytes_at(path).with_context(|| format!("cannot read {}", path.display()))?;
        let file = Self::parse(&bytes).map_err(|why| {
            usage(format!(
                "the join file {} is damaged: {why}. Get a new one with 'xcron setup --print-join-file' on any node",
                path.display()
            ))
        })?;
        if file
            .checksum
            .as_ref()
            .is_some_and(|written| *written != file.checksum_of_keys())
        {
            complain(
                "warning: a key in the join file is not as 'xcron setup' wrote it: unless you have changed it, the file is damaged",
            );
        }
        Ok(file)
    }

    /// Sets the checksum, and returns the text of the file.
    pub(super) fn sealed_text(&mut self) -> anyhow::Result<String> {
        self.checksum = Some(self.checksum_of_keys());
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Parses and validates the file. Errors never quote the content, which includes secret keys.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = text_file::decode(bytes, Comments::None).map_err(|_| "it is not text")?;
        let file: Self = serde_json::from_str(&text)
            .map_err(|error| format!("it is incomplete or invalid in line {}", error.line()))?;
        let checks = [
            (
                "`hosts`",
                !file.hosts.is_empty() && file.hosts.iter().all(|host| parse_host(host).is_ok()),
            ),
            ("`port`", (1..=u16::MAX - PEER_PORT_OFFSET).contains(&file.port)),
            ("`allow_targets`", file.allow_targets.parse::<Targets>().is_ok()),
            ("`secret`", ClusterSecret::parse(&file.secret).is_ok()),
            (
                "`authority` or `authority_key`",
                certificates::is_pair(&file.authority, &file.authority_key),
            ),
            ("`token`", file.token.starts_with(xcron_core::access::TOKEN_PREFIX)),
        ];
        match checks.iter().find(|(_, is_valid)| !is_valid) {
            Some((field, _)) => Err(format!("{field} is invalid")),
            None => Ok(file),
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

    /// Finds out which of the cluster's hosts is this machine, and derives the node's name and listen address. `given`
    /// is the value of `--host`.
    pub(super) fn find_self(&self, given: Option<&String>) -> anyhow::Result<OwnNode> {
        let hosts = given.map_or(&self.hosts[..], std::slice::from_ref);
        let own: Vec<_> = hosts
            .iter()
            .filter_map(|host| Some((host.clone(), own_address(host)?)))
            .collect();
        let [(host, address)] = &own[..] else {
            let which = if own.is_empty() { "none" } else { "more than one" };
            return Err(usage(format!(
                "this machine is {which} of {}: pass its own name or address as --host",
                hosts.join(", ")
            )));
        };
        let is_loopback = |host: &String| addresses(host).first().is_some_and(IpAddr::is_loopback);
        let is_plain = host == "localhost" || host.parse::<IpAddr>().is_ok();
        if address.is_loopback() && !(is_plain && self.hosts.iter().all(is_loopback)) {
            return Err(usage(format!(
                "{host} is {address} on this machine, which no other machine can reach: correct /etc/hosts, or use IP addresses"
            )));
        }
        // For a DNS name, listen on all interfaces, because the name's address may change.
        let address = match address {
            _ if is_plain => *address,
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let name = host
            .replace(':', "-")
            .trim_start_matches('-')
            .chars()
            .take(NODE_NAME_BYTES_MAX)
            .collect();
        Ok(OwnNode {
            name,
            host: host.clone(),
            address,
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

    pub(super) fn node_settings(
        &self,
        OwnNode { name, host, address }: &OwnNode,
        zone: &str,
        directory: &Path,
        data: &Path,
    ) -> String {
        let peer_port = self.port.saturating_add(PEER_PORT_OFFSET);
        let others = || self.hosts.iter().filter(|other| *other != host);
        let file = |name| directory.join(name).display().to_string();
        let origins = self
            .settings
            .get(PUBLIC_URL)
            .map_or(NODE_ORIGINS, |value| value.trim_matches('"'));
        let settings = [
            ("name", name.clone()),
            ("zone", zone.to_owned()),
            ("data", data.display().to_string()),
            ("listen", SocketAddr::new(*address, self.port).to_string()),
            (PUBLIC_URL, origins.replace(NODE_ORIGINS, &self.url(host))),
            ("peer_listen", SocketAddr::new(*address, peer_port).to_string()),
            ("peer_advertise", with_port(host, peer_port)),
            (
                "join",
                others()
                    .map(|other| with_port(other, peer_port))
                    .collect::<Vec<_>>()
                    .join(","),
            ),
            ("found", "never".to_owned()),
            ("secret_file", file("secret")),
            ("tls_cert_file", file("node.pem")),
            ("tls_key_file", file("node.key")),
            (ALLOW_TARGETS, self.allow_targets.clone()),
        ];
        let header_keys = self
            .header_keys
            .as_ref()
            .map(|_| ("header_key_file", file(HEADER_KEYS_FILE)));
        let own = settings
            .into_iter()
            .chain(header_keys)
            .map(|(key, value)| format!("{key} = {}\n", toml::Value::String(value)));
        let shared = self.settings.iter().filter(|(key, _)| *key != PUBLIC_URL);
        let lines = own
            .chain(shared.map(|(key, value)| format!("{key} = {value}\n")))
            .collect::<Vec<_>>()
            .concat();
        format!(
            "# The settings of this node: see doc/settings.md. Restart the node after a change.\nrequire_token = true\n{lines}"
        )
    }
}
