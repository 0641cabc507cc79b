//! The addresses of this machine, from its interfaces. A callback to one of them counts as private, even if the address is public.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};
use std::sync::LazyLock;
use std::time::Duration;

use if_addrs::{IfAddr, Interface};
use ipnet::{IpNet, Ipv4Net};
use parking_lot::Mutex;

use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::limits::OWN_ADDRESSES_MS;

/// Process-wide cache of this machine's addresses.
static OWN: LazyLock<(SystemClock, Mutex<OwnAddresses>)> = LazyLock::new(Default::default);

/// Whether this machine has the address.
pub(super) fn is_own(address: IpAddr) -> bool {
    let (clock, own) = &*OWN;
    let listed = own.lock().contain(address, clock.monotonic(), interfaces);
    listed.unwrap_or_else(|| can_be_bound(address))
}

/// A cached list of this machine's addresses, with its expiry time.
#[derive(Debug, Default)]
struct OwnAddresses {
    /// The networks of the local interfaces. `None` until they have been read successfully.
    networks: Option<Vec<IpNet>>,
    until: Duration,
}

impl OwnAddresses {
    /// Returns whether `address` is local, or `None` if the interfaces have never been read. If a refresh fails, for
    /// example for lack of file descriptors, the previous list is used.
    fn contain(&mut self, address: IpAddr, now: Duration, read: impl Fn() -> io::Result<Vec<IpNet>>) -> Option<bool> {
        if now >= self.until {
            self.until = now + Duration::from_millis(OWN_ADDRESSES_MS);
            self.networks = read().ok().or(self.networks.take());
        }

        let networks = self.networks.as_ref()?;
        let address = address.to_canonical();
        Some(networks.iter().any(|network| network.contains(&address)))
    }
}

fn interfaces() -> io::Result<Vec<IpNet>> {
    let network = |interface: Interface| match interface.addr {
        // Linux treats the whole subnet of an IPv4 address on the loopback interface as local, such as all of
        // 127.0.0.0/8.
        IfAddr::V4(own) if interface.name == "lo" => {
            Ipv4Net::new(own.ip, own.prefixlen).unwrap_or(own.ip.into()).into()
        }
        other => other.ip().into(),
    };
    Ok(if_addrs::get_if_addrs()?.into_iter().map(network).collect())
}

/// Tests whether an address is local by binding to it, for sandboxes that forbid netlink and so hide the interfaces.
/// Errs on the safe side: with `ip_nonlocal_bind`, every address counts as local.
fn can_be_bound(address: IpAddr) -> bool {
    let bound = UdpSocket::bind((address, 0));
    !bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(text: &'static str) -> impl Fn() -> io::Result<Vec<IpNet>> {
        move || Ok(vec![text.parse().expect("a network")])
    }

    fn unreadable() -> io::Result<Vec<IpNet>> {
        Err(ErrorKind::Other.into())
    }

    #[test]
    fn a_new_address_is_known_after_a_second() {
        let (mut own, at) = (OwnAddresses::default(), Duration::from_millis);
        let new = "::ffff:1.2.3.5".parse().expect("an address");
        assert_eq!(own.contain(new, at(0), listed("1.2.3.4/32")), Some(false));
        assert_eq!(
            own.contain(new, at(OWN_ADDRESSES_MS - 1), listed("1.2.3.5/32")),
            Some(false)
        );
        assert_eq!(own.contain(new, at(OWN_ADDRESSES_MS), listed("1.2.3.5/32")), Some(true));
    }

    #[test]
    fn the_last_list_stays_while_none_can_be_read() {
        let (mut own, at, address) = (OwnAddresses::default(), Duration::from_mins, [1, 2, 3, 4].into());
        assert_eq!(own.contain(address, at(0), unreadable), None);
        assert_eq!(own.contain(address, at(1), listed("1.2.3.4/32")), Some(true));
        assert_eq!(own.contain(address, at(2), unreadable), Some(true));
    }

    #[test]
    fn an_address_that_can_only_be_bound_is_not_own() {
        // A multicast address can be bound on any machine, as every address can with `ip_nonlocal_bind`.
        let (foreign, own) = ([224, 0, 0, 1].into(), [127, 0, 0, 1].into());
        assert!(can_be_bound(foreign) && !is_own(foreign));
        assert!(is_own(own));
    }
}
