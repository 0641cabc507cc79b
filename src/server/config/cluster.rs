//! Types of settings about the cluster. Each is written as one text in TOML, flags and variables.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Deserializer};

use crate::config::listen::parse_ip_and_port;
use xcron_types::as_text;
use xcron_types::id::GroupCount;
use xcron_types::limits::SHARDS;

/// An address that a setting may leave out. Its text is empty then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OptionalAddress(pub Option<SocketAddr>);

/// Peer addresses of the nodes to join: `host:port`, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seeds(pub Vec<String>);

/// The text is not a list of peer addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not host:port")]
pub struct NotASeed(String);

impl FromStr for OptionalAddress {
    type Err = std::net::AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self(None));
        }
        parse_ip_and_port(text).map(|address| Self(Some(address)))
    }
}

impl fmt::Display for OptionalAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |address| address.fmt(f))
    }
}

impl FromStr for Seeds {
    type Err = NotASeed;

    fn from_str(text: &str) -> Result<Self, NotASeed> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let seed = |part: &str| {
            let (host, port) = part.rsplit_once(':').ok_or_else(|| NotASeed(part.to_owned()))?;
            let is_port = port.parse::<u16>().is_ok_and(|port| port != 0);
            if host.is_empty() || !is_port {
                return Err(NotASeed(part.to_owned()));
            }
            Ok(part.to_owned())
        };
        parts.map(seed).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// The number of groups is invalid. clap and toml add the name of the setting.
#[derive(Debug, thiserror::Error)]
#[error("groups must be a divisor of {SHARDS}, for example 16, 32, 64 or 128")]
pub struct NotADivisor;

pub fn parse_groups(text: &str) -> Result<GroupCount, NotADivisor> {
    text.parse().ok().and_then(GroupCount::new).ok_or(NotADivisor)
}

pub(super) fn deserialize_groups<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GroupCount, D::Error> {
    let count = u16::deserialize(deserializer)?;
    GroupCount::new(count).ok_or_else(|| serde::de::Error::custom(NotADivisor))
}

/// A name counts as no address here. `load.rs` keeps it as `peer_name`.
pub(super) fn parse_advertised(text: &str) -> Result<OptionalAddress, NotASeed> {
    let is_name = text.parse().is_ok_and(|Seeds(seeds)| seeds == [text])
        && text.contains(|c: char| c.is_ascii_alphabetic())
        && !text.contains(['/', '[']);
    text.parse()
        .ok()
        .or(is_name.then_some(OptionalAddress(None)))
        .ok_or_else(|| NotASeed(text.to_owned()))
}

pub(super) fn deserialize_advertised<'de, D: Deserializer<'de>>(deserializer: D) -> Result<OptionalAddress, D::Error> {
    parse_advertised(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

as_text!(OptionalAddress);
as_text!(Seeds);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_list_of_host_and_port() {
        let seeds: Seeds = "10.0.0.1:8100, node-2:8100,[::1]:8100,".parse().expect("three seeds");
        assert_eq!(seeds.to_string(), "10.0.0.1:8100,node-2:8100,[::1]:8100");
        for wrong in ["node", "node:", ":80", "node:0", "node:99999"] {
            assert_eq!(wrong.parse::<Seeds>(), Err(NotASeed(wrong.to_owned())));
        }
    }

    #[test]
    fn the_number_of_groups_is_a_divisor_of_the_shards() {
        for (text, count) in [
            ("32", Some(32)),
            ("2048", Some(2_048)),
            ("33", None),
            ("20480", None),
            ("0", None),
        ] {
            assert_eq!(parse_groups(text).ok().map(GroupCount::get), count, "{text}");
        }
    }

    #[test]
    fn a_node_alone_listens_to_no_peers() {
        assert_eq!("".parse(), Ok(OptionalAddress(None)));
        let listen: OptionalAddress = "127.0.0.1:8100".parse().expect("an address");
        assert_eq!(listen.to_string(), "127.0.0.1:8100");
    }
}
