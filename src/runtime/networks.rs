//! A list of IP networks, as settings have it: `10.0.0.0/8,192.168.1.7`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// IP networks, separated by commas. An address alone is a network with one address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Vec<IpNet>);

xcron_types::as_text!(Networks);

/// The text is not a list of networks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid network {0:?}: must be a CIDR range such as 10.0.0.0/8 or fd00::/8, or an IP address")]
pub struct NotANetwork(String);

impl Networks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the address is in one of the networks. An IPv4 address that is written as IPv6 counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }
}

impl FromStr for Networks {
    type Err = NotANetwork;

    fn from_str(text: &str) -> Result<Self, NotANetwork> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let network = |part: &str| {
            let network = part.parse::<IpNet>().ok();
            let network = network.or_else(|| part.parse::<IpAddr>().ok().map(IpNet::from));
            network.ok_or_else(|| NotANetwork(part.to_owned()))
        };
        parts.map(network).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Networks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_and_single_addresses_are_read() {
        let networks: Networks = "10.0.0.0/8, 192.168.1.7,fd00::/8,".parse().expect("three networks");
        assert_eq!(networks.to_string(), "10.0.0.0/8,192.168.1.7/32,fd00::/8");
        for (address, is_in) in [
            ("10.255.0.1", true),
            ("::ffff:10.0.0.1", true),
            ("192.168.1.7", true),
            ("192.168.1.8", false),
            ("fd12::1", true),
            ("::1", false),
        ] {
            assert_eq!(
                networks.contains(address.parse().expect("an address")),
                is_in,
                "{address}"
            );
        }
        for wrong in ["10.0.0.0/33", "a", "10.0.0.0-10.0.0.9"] {
            assert_eq!(wrong.parse::<Networks>(), Err(NotANetwork(wrong.to_owned())));
        }
    }
}
