//! Determines the client behind a reverse proxy, from `X-Forwarded-For` and `X-Forwarded-Proto`.
//!
//! `Forwarded` (RFC 7239) is deliberately not read. A proxy passes on the headers that it does not set itself, so if
//! both were accepted, a client could forge its address in the one that the proxy ignores.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hyper::header::{FORWARDED, HeaderMap, HeaderName, VIA};

use xcron_runtime::networks::Networks;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Placeholder address for a client whose proxy gave no valid address. Such a client must not inherit the rights of the
/// proxy's own address.
const UNNAMED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Source {
    /// The client's address. The port is 0 if a proxy did not provide one.
    pub(super) client: SocketAddr,
    /// Whether the client speaks TLS.
    pub(super) is_secure: bool,
    /// Whether the request has any header that proxies add, even from an untrusted sender.
    pub(super) is_forwarded: bool,
    /// Whether a trusted proxy has forwarded the request.
    pub(super) is_trusted: bool,
}

impl Source {
    /// Determines the client of a request that arrived from `peer`, over TLS if `has_tls`. Forwarding headers are used
    /// only if `peer` is in `proxies`.
    pub(super) fn of(headers: &HeaderMap, peer: SocketAddr, has_tls: bool, proxies: &Networks) -> Self {
        let proxy_headers = [
            X_FORWARDED_FOR,
            X_FORWARDED_PROTO,
            X_FORWARDED_HOST,
            X_REAL_IP,
            FORWARDED,
            VIA,
        ];
        let is_forwarded = headers.keys().any(|name| proxy_headers.contains(name));
        let is_trusted = is_forwarded && proxies.contains(peer.ip());

        let mut source = Self {
            client: peer,
            is_secure: has_tls,
            is_forwarded,
            is_trusted,
        };

        if is_trusted {
            source.client = forwarded_client(headers, proxies);
            // Use the first value, which comes from the proxy that the client connected to.
            if let Some(scheme) = header_elements(headers, X_FORWARDED_PROTO).next() {
                source.is_secure = scheme.eq_ignore_ascii_case(b"https");
            }
        }
        source
    }
}

/// Returns the last address in `X-Forwarded-For` that is not a trusted proxy. Each proxy appends its peer's address, so
/// that one is the client, and the client could have forged everything before it.
fn forwarded_client(headers: &HeaderMap, proxies: &Networks) -> SocketAddr {
    let mut client = UNNAMED;
    for hop in header_elements(headers, X_FORWARDED_FOR).rev() {
        let Some(hop) = address(hop) else { return UNNAMED };
        client = hop;
        if !proxies.contains(hop.ip()) {
            break;
        }
    }
    client
}

/// Returns the comma-separated elements of all headers with this name.
fn header_elements(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    let elements = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    elements.map(<[u8]>::trim_ascii).filter(|element| !element.is_empty())
}

/// Parses an IP address with an optional port, which some load balancers add.
fn address(text: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(text).ok()?;
    let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match unbracketed.unwrap_or(text).parse() {
        Ok(ip) => Some(SocketAddr::new(ip, 0)),
        Err(_) => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(peer: &str, headers: &[(&'static str, &str)]) -> Source {
        let header = |(name, value): &(&'static str, &str)| {
            let value = http::HeaderValue::from_bytes(value.as_bytes()).expect("valid");
            (HeaderName::from_static(name), value)
        };
        let proxies = "10.0.0.0/24".parse().expect("a network");
        let peer = peer.parse().expect("an address");
        Source::of(&headers.iter().map(header).collect(), peer, false, &proxies)
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        for (lines, client) in [
            (&["192.0.2.7"][..], "192.0.2.7:0"),
            (&["10.0.0.9, 192.0.2.7"], "192.0.2.7:0"),
            (&["made up, ü, 192.0.2.7 ,10.0.0.2,"], "192.0.2.7:0"),
            (&["198.51.100.1", "192.0.2.7", "10.0.0.2"], "192.0.2.7:0"),
            (&["10.0.0.3, ::ffff:10.0.0.2"], "10.0.0.3:0"),
            (&["192.0.2.7:4711"], "192.0.2.7:4711"),
            (&["2001:db8::1"], "[2001:db8::1]:0"),
            (&["[2001:db8::1]"], "[2001:db8::1]:0"),
            (&["[2001:db8::1]:4711"], "[2001:db8::1]:4711"),
            (&["192.0.2.7, unknown, 10.0.0.2"], "0.0.0.0:0"),
            (&[""], "0.0.0.0:0"),
        ] {
            let headers: Vec<_> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
            assert_eq!(source("10.0.0.1:1", &headers).client.to_string(), client, "{lines:?}");
        }
    }

    #[test]
    fn a_client_that_its_proxy_has_not_named_is_not_taken_for_the_proxy() {
        assert_eq!(source("10.0.0.1:1", &[("forwarded", "for=10.0.0.5")]).client, UNNAMED);
        assert_eq!(source("10.0.0.1:1", &[]).client.to_string(), "10.0.0.1:1");
    }

    #[test]
    fn only_a_trusted_proxy_is_believed() {
        let headers = [("x-forwarded-for", "10.0.0.5"), ("x-forwarded-proto", "HTTPS, http")];
        let [trusted, other] = ["10.0.0.1:1", "10.0.1.1:1"].map(|peer| source(peer, &headers));
        assert!(trusted.is_secure && trusted.is_trusted);
        assert!(!other.is_secure && !other.is_trusted && other.is_forwarded);
        assert_eq!(other.client.to_string(), "10.0.1.1:1");
    }
}
