//! Which targets callbacks may go to, as the settings say: networks, host names and ports.
//!
//! `outbound/deliver.rs` asks for every address that it is about to connect to, so that a name cannot lead elsewhere between a check and
//! the connection.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use url::Host;

use self::own::is_own;
use xcron_core::address::{AddressKind, carried_in};
use xcron_core::origin::origin_of;

mod own;
mod proxy;

pub use self::proxy::{NotAProxy, ProxyServer, ProxyUrl, basic, without_passwords};

/// The rules of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetRules {
    /// Private addresses are allowed, and those of this machine.
    pub allows_private: bool,
    /// Always allowed, except for addresses that are forbidden everywhere.
    pub allow: Targets,
    /// Refused, unless they are in `allow`.
    pub deny: Targets,
}

/// Networks, host names and ports, separated by commas. A name that begins with a dot stands for all names below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets(Vec<Pattern>);

xcron_types::as_text!(Targets);
xcron_types::as_text!(ProxyUrl);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    Network(IpNet),
    /// In lower case.
    Host(String),
    Port(u16),
}

/// The text is not a list of targets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid target {0:?}: must be a network such as 10.0.0.0/8, an address, a host name such as api.example or \
     .example, or a port such as :25"
)]
pub struct NotATarget(String);

/// Why the settings block a URL whose host is an IP address, and how an operator can allow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockedAddress {
    #[error("the port {0}, which is listed in fire.deny_targets. An operator can remove it there")]
    DeniedPort(u16),
    #[error("{0}, which is listed in fire.deny_targets. An operator can allow it in fire.allow_targets")]
    Denied(IpAddr),
    #[error(
        "{0}, which is a private address or the node's own (fire.private_targets). An operator can allow it in \
         fire.allow_targets"
    )]
    Private(IpAddr),
}

impl TargetRules {
    /// Whether the settings block any target. Link-local addresses are blocked regardless.
    pub fn is_restrictive(&self) -> bool {
        !self.allows_private || !self.deny.0.is_empty()
    }

    /// Why the settings block `url`, if its host is an IP address. A host name is never reported, because its addresses
    /// may change. Neither is a link-local address, which makes a URL invalid whatever the settings are.
    pub fn blocked_address(&self, url: &str) -> Option<BlockedAddress> {
        let origin = origin_of(url).ok()?;
        let address: IpAddr = match origin.host()? {
            Host::Ipv4(address) => address.into(),
            Host::Ipv6(address) => address.into(),
            Host::Domain(_) => return None,
        };
        let host = origin.host_str()?;
        let port = origin.port_or_known_default()?;

        if AddressKind::of(address) == AddressKind::Forbidden {
            None
        } else if !self.permits_port(port) {
            Some(BlockedAddress::DeniedPort(port))
        } else if self.permits(host, address) {
            None
        } else if self.denies(host, address) {
            Some(BlockedAddress::Denied(address))
        } else {
            Some(BlockedAddress::Private(address))
        }
    }

    /// Whether a callback to this host, which has this address, may be sent.
    pub fn permits(&self, host: &str, address: IpAddr) -> bool {
        match AddressKind::of(address) {
            AddressKind::Forbidden => false,
            _ if self.allow.contains(host, address) => true,
            _ if self.denies(host, address) => false,
            kind => self.allows_private || (kind == AddressKind::Public && !is_own(address)),
        }
    }

    fn denies(&self, host: &str, address: IpAddr) -> bool {
        self.deny.contains(host, address) || carried_in(address).any(|carried| self.deny.contains(host, carried))
    }

    /// Whether callbacks may go to this port.
    pub(crate) fn permits_port(&self, port: u16) -> bool {
        !self.deny.0.contains(&Pattern::Port(port))
    }
}

impl Targets {
    /// Whether the list has the name, the address or the port of a target.
    pub fn includes(&self, host: &str, address: IpAddr, port: u16) -> bool {
        self.contains(host, address) || self.0.contains(&Pattern::Port(port))
    }

    fn contains(&self, host: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let host = host.strip_suffix('.').unwrap_or(host);
        self.0.iter().any(|pattern| match pattern {
            Pattern::Network(network) => network.contains(&address),
            Pattern::Host(name) if name.starts_with('.') => {
                let start = host.len().saturating_sub(name.len());
                host.get(start..).is_some_and(|end| end.eq_ignore_ascii_case(name))
            }
            Pattern::Host(name) => host.eq_ignore_ascii_case(name),
            Pattern::Port(_) => false,
        })
    }
}

impl FromStr for Targets {
    type Err = NotATarget;

    fn from_str(text: &str) -> Result<Self, NotATarget> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts
            .map(|part| pattern(part).ok_or_else(|| NotATarget(part.to_owned())))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

fn pattern(text: &str) -> Option<Pattern> {
    if let Ok(network) = text.parse::<IpNet>() {
        return Some(Pattern::Network(network));
    }
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(Pattern::Network(address.into()));
    }
    if let Some(port) = text.strip_prefix(':') {
        return port.parse().ok().map(Pattern::Port);
    }
    let is_name = text.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b));
    // A wrong address would be a name that no host has.
    let is_name = is_name && text.bytes().any(|b| b.is_ascii_alphabetic());
    is_name.then(|| Pattern::Host(text.to_ascii_lowercase()))
}

impl fmt::Display for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |pattern: &Pattern| match pattern {
            Pattern::Network(network) => network.to_string(),
            Pattern::Host(name) => name.clone(),
            Pattern::Port(port) => format!(":{port}"),
        };
        f.write_str(&self.0.iter().map(text).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(rules: &TargetRules, host: &str, address: &str) -> bool {
        rules.permits(host, address.parse().expect("an address"))
    }

    #[test]
    fn allowed_targets_win_over_denied_ones_and_forbidden_addresses_over_all() {
        let rules = TargetRules {
            allows_private: false,
            allow: "10.1.0.0/16,.corp.example,169.254.0.0/16".parse().expect("targets"),
            deny: "10.0.0.0/8,bad.example,:25,1.2.3.4".parse().expect("targets"),
        };
        for (host, address, is_permitted) in [
            ("a.example", "8.8.8.8", true),
            ("bad.example", "8.8.8.8", false),
            ("BAD.example.", "8.8.8.8", false),
            ("a.example", "1.2.3.4", false),
            ("a.example", "::ffff:1.2.3.4", false),
            ("a.example", "64:ff9b::1.2.3.4", false),
            ("a.example", "2002:102:304::1", false),
            ("a.example", "10.1.2.3", true),
            ("a.example", "10.2.2.3", false),
            ("a.example", "192.168.0.1", false),
            ("a.corp.example", "192.168.0.1", true),
            ("corp.example", "192.168.0.1", false),
            ("xcorp.example", "192.168.0.1", false),
            ("a.corp.example", "169.254.169.254", false),
            ("169.254.169.254", "169.254.169.254", false),
        ] {
            assert_eq!(permits(&rules, host, address), is_permitted, "{host} {address}");
        }
        assert!(!rules.permits_port(25) && rules.permits_port(443));
        let private = TargetRules {
            allows_private: true,
            ..TargetRules::default()
        };
        assert!(permits(&private, "h", "127.0.0.1") && !permits(&private, "h", "fe80::1"));
        // No other address of the machine is known to a test.
        assert!(is_own([127, 0, 0, 1].into()) && !is_own([8, 8, 8, 8].into()));
    }

    #[test]
    fn a_list_is_written_as_it_was_read() {
        let text = "10.0.0.0/8,fd00::/8,api.example,.example,:25";
        assert_eq!(text.parse::<Targets>().expect("targets").to_string(), text);
        for wrong in ["10.0.0.0/33", "http://a", "a b", ":x", "1.2.3", "a:25"] {
            assert_eq!(wrong.parse::<Targets>(), Err(NotATarget(wrong.to_owned())), "{wrong}");
        }
    }
}
