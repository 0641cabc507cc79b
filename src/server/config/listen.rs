//! Types of settings about the API's address: where it listens, and which host names clients may use.

use std::fmt;
use std::net::{AddrParseError, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Deserializer};

use xcron_types::as_text;

/// Why a text is not an address to listen on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAListen {
    #[error("{0:?} has no valid port (0 to 65535): use IP:PORT, such as 127.0.0.1:8000 or [::1]:8000")]
    NoPort(String),
    /// A host name instead of an IP address.
    #[error(
        "{0:?} is not an IP address: use an address of this machine, such as 127.0.0.1:8000 or [::1]:8000; the only \
         host name accepted is localhost"
    )]
    Name(String),
}

/// Parses `IP:PORT`. An IPv6 address may lack its brackets, because a Kubernetes manifest has to write `$(POD_IP):8100`
/// for both families. The port is required, so it is always the part after the last colon.
pub(super) fn parse_ip_and_port(text: &str) -> Result<SocketAddr, AddrParseError> {
    match text.rsplit_once(':') {
        Some((ip, port)) if ip.contains(':') && !ip.starts_with('[') => format!("[{ip}]:{port}").parse(),
        _ => text.parse(),
    }
}

/// Reads `IP:PORT`; `localhost` is 127.0.0.1.
pub(super) fn parse(text: &str) -> Result<SocketAddr, NotAListen> {
    if let Ok(address) = parse_ip_and_port(text) {
        return Ok(address);
    }
    let port = text
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    match port {
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        }
        Some(_) => Err(NotAListen::Name(text.to_owned())),
        None => Err(NotAListen::NoPort(text.to_owned())),
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Names that clients may send in `Host`: in lower case, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostNames(pub Vec<String>);

/// The text is not a list of host names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a host name: use a name without scheme or port, such as timer.example.com")]
pub struct NotAName(String);

impl FromStr for HostNames {
    type Err = NotAName;

    fn from_str(text: &str) -> Result<Self, NotAName> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let name = |part: &str| {
            let is_name = part.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b));
            if is_name && part.bytes().any(|b| b != b'.') {
                Ok(part.to_ascii_lowercase())
            } else {
                Err(NotAName(part.to_owned()))
            }
        };
        parts.map(name).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for HostNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

as_text!(HostNames);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_an_address_and_other_names_are_told_what_to_write() {
        assert_eq!(parse("localhost:8000"), Ok(SocketAddr::from(([127, 0, 0, 1], 8_000))));
        assert_eq!(parse("[::1]:0"), Ok("[::1]:0".parse().expect("an address")));
        for (text, part) in [
            ("timer:8000", "127.0.0.1:8000"),
            ("127.0.0.1", "no valid port"),
            ("localhost:x", "no valid port"),
        ] {
            let error = parse(text).expect_err("refused").to_string();
            assert!(error.contains(part) && error.contains(text), "{error}");
        }
    }

    #[test]
    fn an_ipv6_address_needs_a_port_but_no_brackets() {
        for ip in ["fd77::1", "fd77::", "fd77::1:8100", "2001:db8:1:2:3:4:5:6"] {
            let expected = SocketAddr::new(ip.parse().expect("an address"), 8_100);
            assert_eq!(parse_ip_and_port(&format!("{ip}:8100")), Ok(expected));
        }
        for without_port in ["::", "::1", "fd77::8100", "[fd77::1]", "2001:db8:1:2:3:4:5:6"] {
            assert!(parse_ip_and_port(without_port).is_err(), "{without_port}");
        }
    }

    #[test]
    fn host_names_are_names_alone() {
        let names: HostNames = "Timer.Example, .inner.example,".parse().expect("two names");
        assert_eq!(names.to_string(), "timer.example,.inner.example");
        for wrong in ["http://a", "a:80", "a b", "."] {
            assert_eq!(wrong.parse::<HostNames>(), Err(NotAName(wrong.to_owned())));
        }
    }
}
