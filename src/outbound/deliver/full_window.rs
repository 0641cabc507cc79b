//! Keeps a connection open while its receiver is too busy to read a large request.
//!
//! Such a request fills the receiver's TCP window, and the kernel probes it. Linux ends the connection once the window
//! has been full for `TCP_USER_TIMEOUT`, even if every probe was acknowledged (tcp(7)). Without that option, though, a
//! dead machine goes unnoticed for a quarter of an hour.
//!
//! So the timeout is moved ahead for as long as acknowledgements come. The kernel always sends a probe before the
//! timeout, which also keeps the probes from backing off to minutes.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpStream;

use crate::deliver::connector::UNACKNOWLEDGED;

/// A smaller request fits into any receiver's window.
pub(super) const LARGE_REQUEST_BYTES: usize = 8 << 10;
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How far ahead the timeout is kept, and so the longest time between two probes.
const TIMEOUT_AHEAD: Duration = Duration::from_secs(4);
/// The timeout stops moving after this long without an acknowledgement, which allows for one lost probe.
const SILENCE_MAX: Duration = Duration::from_secs(9);

/// Sets the connection's `TCP_USER_TIMEOUT` as its state requires. After an error, the previous timeout stays.
pub(super) fn adjust_timeout(stream: &TcpStream) -> io::Result<()> {
    let timeout = match FullWindow::of(stream)? {
        Some(window) if window.silent_for > SILENCE_MAX => return Ok(()),
        Some(window) => UNACKNOWLEDGED.max(window.full_for + TIMEOUT_AHEAD),
        None => UNACKNOWLEDGED,
    };
    SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}

pub(super) fn restore_timeout(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED))
}

struct FullWindow {
    full_for: Duration,
    silent_for: Duration,
}

impl FullWindow {
    /// Asks the kernel through `sock_diag`, because reading `TCP_INFO` from the socket needs unsafe code. `None`
    /// means that the window is not full.
    fn of(stream: &TcpStream) -> io::Result<Option<Self>> {
        const AF_NETLINK: i32 = 16;
        const NETLINK_SOCK_DIAG: i32 = 4;

        let mut kernel = Socket::new(
            Domain::from(AF_NETLINK),
            Type::DGRAM.nonblocking(),
            Some(Protocol::from(NETLINK_SOCK_DIAG)),
        )?;
        kernel.send(&diag_request(stream.local_addr()?, stream.peer_addr()?))?;

        let mut response = [0; 1_024];
        let length = kernel.read(&mut response)?;
        Ok(Self::read(&response[..length]))
    }

    /// Reads a `nlmsghdr` and an `inet_diag_msg`, which attributes follow. An error response has no such timer.
    fn read(response: &[u8]) -> Option<Self> {
        const TIMER_OFFSET: usize = 18;
        const ZERO_WINDOW_PROBE_TIMER: u8 = 4;
        const ATTRIBUTES_OFFSET: usize = 88;
        const LAST_DATA_SENT_OFFSET: usize = 44;
        const LAST_ACK_RECEIVED_OFFSET: usize = 56;

        if *response.get(TIMER_OFFSET)? != ZERO_WINDOW_PROBE_TIMER {
            return None;
        }
        let tcp_info = find_attribute(response.get(ATTRIBUTES_OFFSET..)?, INET_DIAG_INFO)?;
        let time_at = |offset: usize| {
            let millis = u32::from_ne_bytes(*tcp_info.get(offset..)?.first_chunk()?);
            Some(Duration::from_millis(millis.into()))
        };
        Some(Self {
            full_for: time_at(LAST_DATA_SENT_OFFSET)?,
            silent_for: time_at(LAST_ACK_RECEIVED_OFFSET)?,
        })
    }
}

/// The attribute that holds a `tcp_info`.
const INET_DIAG_INFO: u16 = 2;

fn find_attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let (length, rest) = attributes.split_first_chunk()?;
        let (kind, value) = rest.split_first_chunk()?;
        if u16::from_ne_bytes(*kind) == wanted {
            return Some(value);
        }
        let padded_length = usize::from(u16::from_ne_bytes(*length)).max(1).next_multiple_of(4);
        attributes = attributes.get(padded_length..)?;
    }
}

/// Builds a `nlmsghdr` and an `inet_diag_req_v2` that ask for one TCP connection.
fn diag_request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    const LENGTH: u32 = 72;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const IPPROTO_TCP: u8 = 6;
    const AF_INET: u8 = 2;
    const AF_INET6: u8 = 10;

    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    let wanted_attributes = 1 << (INET_DIAG_INFO - 1);
    let sequence_and_sender = [0; 8];
    let any_state = [0xff; 4];
    let any_interface = [0; 4];
    let any_cookie = [0xff; 8];

    [
        &LENGTH.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family, IPPROTO_TCP, wanted_attributes, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(peer.ip()),
        &any_interface,
        &any_cookie,
    ]
    .concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}
