//! What `xcron setup` hands to the other machines, and the settings that follow from it. People keep this file for a disaster, so every
//! later release must read it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::exit::usage;
use crate::setup::certificates;
use xcron_core::backup::file::checksum;
use xcron_outbound::target_rules::Targets;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::limits::NODE_NAME_BYTES_MAX;
use xcron_types::text_file::{self, Comments};

/// From the port of the API to that of the peers.
pub(super) const PEER_PORT_OFFSET: u16 = 100;
/// Jobs report to this node and the first others.
const ORIGINS: usize = 3;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct JoinFile {
    pub hosts: Vec<String>,
    pub port: u16,
    /// The zone of the first node, to compare with while no node responds.
    #[serde(default)]
    pub first_zone: String,
    pub allow_targets: String,
    pub secret: String,
    pub authority: String,
    pub authority_key: String,
    pub token: String,
    pub backup_key: Option<String>,
    /// The variables of the follower.
    pub backup: BTreeMap<String, String>,
    /// Reveals a damaged key that still looks valid. A mismatch only warns, because people edit the file when they rotate keys.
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

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// IPv4 comes first, so that all machines choose alike.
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
    /// Reads and checks the file. An error never quotes the content, which has keys.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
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

    pub(super) fn checksum_of_keys(&self) -> String {
        let keys = [
            &self.secret,
            &self.authority,
            &self.token,
            self.backup_key.as_deref().unwrap_or_default(),
        ];
        checksum(keys.concat().as_bytes())
    }

    /// Which of the hosts this machine is, and the address to listen on.
    pub(super) fn find_self(&self, given: Option<&String>) -> anyhow::Result<(String, IpAddr)> {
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
        // The address behind a name may change.
        Ok((
            host.clone(),
            match address {
                _ if is_plain => *address,
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            },
        ))
    }

    pub(super) fn url(&self, host: &str) -> String {
        format!("https://{}", with_port(host, self.port))
    }

    pub(super) fn settings(
        &self,
        (host, address): &(String, IpAddr),
        zone: &str,
        directory: &Path,
        data: &Path,
    ) -> String {
        let peer_port = self.port.saturating_add(PEER_PORT_OFFSET);
        let others = || self.hosts.iter().filter(|other| *other != host);
        let file = |name| directory.join(name).display().to_string();
        let settings = [
            (
                "name",
                host.replace(':', "-")
                    .trim_start_matches('-')
                    .chars()
                    .take(NODE_NAME_BYTES_MAX)
                    .collect(),
            ),
            ("zone", zone.to_owned()),
            ("data", data.display().to_string()),
            ("listen", SocketAddr::new(*address, self.port).to_string()),
            (
                "public_url",
                std::iter::once(host)
                    .chain(others())
                    .take(ORIGINS)
                    .map(|host| self.url(host))
                    .collect::<Vec<_>>()
                    .join(","),
            ),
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
            ("fire.allow_targets", self.allow_targets.clone()),
        ];
        let lines = settings
            .map(|(key, value)| format!("{key} = {}\n", toml::Value::String(value)))
            .concat();
        format!(
            "# The settings of this node: see doc/settings.md. Restart the node after a change.\nrequire_token = true\n{lines}"
        )
    }
}

/// A file that both systemd and a shell read.
pub(super) fn variables<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let escaped = |value: &str| {
        ['\\', '"', '$', '`'].iter().fold(value.to_owned(), |text, special| {
            text.replace(*special, &format!("\\{special}"))
        })
    };
    all.into_iter()
        .map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value)))
        .collect::<Vec<_>>()
        .concat()
}
