//! Listening sockets.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

use xcron_types::limits::ACCEPT_BACKLOG;

/// Listens on `address`, with a queue that is long enough for a burst of clients.
///
/// `[::]` means every IPv4 and IPv6 address, and also works on a host without IPv6. That lets one container image run
/// on every kind of network.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = listen_blocking(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Like [`listen`], for callers without an async runtime.
pub fn listen_blocking(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    with_ipv4_fallback(address, open)
}

fn with_ipv4_fallback<T>(address: SocketAddr, open: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    match open(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6(&error) => {
            open((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        result => result,
    }
}

fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}

fn open(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        // The default depends on the host's `net.ipv6.bindv6only`.
        socket.set_only_v6(false)?;
    }

    socket.bind(&address.into())?;
    socket.listen(ACCEPT_BACKLOG.cast_signed())?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the address that gets bound on a host where every IPv6 socket fails with `error`.
    fn bound_address(address: &str, error: Errno) -> Option<String> {
        let open = |address: SocketAddr| match address {
            SocketAddr::V4(_) => Ok(address.to_string()),
            SocketAddr::V6(_) => Err(io::Error::from(error)),
        };
        with_ipv4_fallback(address.parse().expect("an address"), open).ok()
    }

    #[test]
    fn a_host_without_ipv6_listens_on_every_ipv4_address() {
        let bound = bound_address("[::]:8000", Errno::AFNOSUPPORT);
        assert_eq!(bound.as_deref(), Some("0.0.0.0:8000"));
    }

    #[test]
    fn a_specific_address_is_never_widened() {
        assert_eq!(bound_address("[::1]:8000", Errno::AFNOSUPPORT), None);
    }

    #[test]
    fn a_port_in_use_stays_an_error() {
        assert_eq!(bound_address("[::]:8000", Errno::ADDRINUSE), None);
    }
}
