//! Finds out whether the client of a TCP connection is an *owner*: a program of this process's account, or of root.
//!
//! Linux answers one `sock_diag` request in microseconds. Where that is not available, as on macOS, `lsof` is asked,
//! which takes much longer. A client on another machine, or one whose account stays unknown, is no owner.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::sync::Semaphore;

const ROOT: u32 = 0;
const LSOF_TIMEOUT: Duration = Duration::from_secs(5);
const LSOF: &str = if cfg!(target_os = "macos") {
    "/usr/sbin/lsof"
} else {
    "/usr/bin/lsof"
};

// From netlink(7) and sock_diag(7).
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const IPPROTO_TCP: u8 = 6;
const NETLINK_SOCK_DIAG: i32 = 4;
const NLM_F_REQUEST: u16 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;

/// The account of one connection's client. It is looked up when it first matters, so most connections never pay for it.
#[derive(Debug, Default)]
pub struct ClientAccount {
    /// `None` if there is no socket to look up.
    ends: Option<Ends>,
    /// `None` inside means that the kernel has not told.
    by_kernel: OnceLock<Option<bool>>,
    by_lsof: OnceLock<bool>,
}

#[derive(Clone, Copy, Debug)]
struct Ends {
    client: SocketAddr,
    server: SocketAddr,
}

impl ClientAccount {
    /// The account at the other end of an accepted `stream`, whose client has the address `client`.
    pub fn of(stream: &TcpStream, client: SocketAddr) -> Self {
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let ends = stream.local_addr().ok().map(|server| Ends {
            client: canonical(client),
            server: canonical(server),
        });
        Self {
            ends,
            ..Self::default()
        }
    }

    /// For a client in this process, as in a simulation.
    pub fn owner() -> Self {
        Self {
            by_kernel: Some(true).into(),
            ..Self::default()
        }
    }

    /// Like [`Self::is_owner`], but never waits for `lsof`. For requests that must stay fast.
    pub fn is_known_owner(&self) -> bool {
        self.verdict_so_far() == Some(true)
    }

    /// Whether the client runs as this process's account, or as root.
    pub async fn is_owner(&self) -> bool {
        if let Some(is_owner) = self.verdict_so_far() {
            return is_owner;
        }

        // The kernel also knows no socket of a remote client, and `lsof` would not find that either.
        let Some(ends) = self.ends.filter(|ends| ends.client.ip().is_loopback()) else {
            return false;
        };
        match tokio::time::timeout(LSOF_TIMEOUT, ask_lsof(ends)).await {
            Ok(Ok(is_owner)) => *self.by_lsof.get_or_init(|| is_owner),
            _ => false,
        }
    }

    fn verdict_so_far(&self) -> Option<bool> {
        let by_kernel = self.by_kernel.get_or_init(|| {
            let user = ask_kernel(self.ends?).ok()?;
            Some(user == own_user() || user == ROOT)
        });
        by_kernel.or(self.by_lsof.get().copied())
    }
}

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns the id of the user whose open socket is the client's end.
fn ask_kernel(ends: Ends) -> io::Result<u32> {
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }

    let protocol = Protocol::from(NETLINK_SOCK_DIAG);
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(protocol))?;
    // The kernel has queued its reply when `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request_for(ends))?;

    let mut reply = [0; 512];
    let length = socket.read(&mut reply)?;
    user_in(&reply[..length], ends).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// An `nlmsghdr` and an `inet_diag_req_v2` that ask for the client's socket.
fn request_for(Ends { client, server }: Ends) -> Vec<u8> {
    let family = if client.is_ipv4() { AF_INET } else { AF_INET6 };
    let sequence_and_sender = [0; 8];
    let (all_states, any_interface, no_cookie) = ([0xff; 4], [0; 4], [0xff; 8]);

    let fields: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family, IPPROTO_TCP, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &padded(client.ip()),
        &padded(server.ip()),
        &any_interface,
        &no_cookie,
    ];
    fields.concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Reads the user from an `nlmsghdr` and an `inet_diag_msg`. `None` unless they describe an open client of the server.
fn user_in(reply: &[u8], ends: Ends) -> Option<u32> {
    let kind = u16::from_ne_bytes(*reply.get(4..)?.first_chunk()?);
    let remote_port = u16::from_be_bytes(*reply.get(22..)?.first_chunk()?);
    let user = u32::from_ne_bytes(*reply.get(80..)?.first_chunk()?);
    let inode = u32::from_ne_bytes(*reply.get(84..)?.first_chunk()?);

    // If the connection is gone, the kernel describes a listener on the client's port instead.
    let is_connected = remote_port == ends.server.port();
    // A socket that its program has closed has no inode, and is reported as root's.
    let is_open = inode != 0;
    (kind == SOCK_DIAG_BY_FAMILY && is_connected && is_open).then_some(user)
}

/// Whether `lsof` lists the client's end among the sockets of the owners. Only one `lsof` runs at a time.
async fn ask_lsof(Ends { client, server }: Ends) -> io::Result<bool> {
    static RUNNING: Semaphore = Semaphore::const_new(1);
    let _permit = RUNNING.acquire().await;

    let output = Command::new(LSOF)
        .args(["-nP", "-Fn", "-a"])
        .arg(format!("-u{},{ROOT}", own_user()))
        .arg(format!("-iTCP:{}", client.port()))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;

    let wanted = format!("n{client}->{server}");
    let listed = String::from_utf8_lossy(&output.stdout);
    Ok(listed.lines().any(|line| line == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns both ends of a new connection, the client's first, and its account.
    async fn connect(listen: &str, host: &str) -> ([TcpStream; 2], ClientAccount) {
        let listener = crate::socket::listen(listen.parse().expect("an address")).expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let client = TcpStream::connect((host, port)).await.expect("it listens");
        let (accepted, address) = listener.accept().await.expect("a client");

        let account = ClientAccount::of(&accepted, address);
        ([client, accepted], account)
    }

    #[tokio::test]
    async fn a_client_of_the_same_account_is_an_owner() {
        for listen in ["127.0.0.1:0", "[::]:0"] {
            let (_streams, account) = connect(listen, "127.0.0.1").await;
            assert!(account.is_owner().await, "{listen}");
        }
    }

    #[tokio::test]
    async fn a_client_that_has_closed_its_socket_is_not_taken_for_root() {
        let ([client, _accepted], account) = connect("127.0.0.1:0", "127.0.0.1").await;
        drop(client);
        assert!(!account.is_owner().await);
    }

    #[tokio::test]
    async fn a_listener_on_the_clients_port_is_not_taken_for_the_client() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let client = listener.local_addr().expect("bound");
        let server = SocketAddr::new(client.ip(), 1);
        assert!(ask_kernel(Ends { client, server }).is_err());
    }

    #[tokio::test]
    async fn lsof_finds_the_client_but_does_not_take_the_servers_end_for_it() {
        if !std::path::Path::new(LSOF).exists() {
            // Directly to stderr, because the output of a passed test is not shown.
            let line = format!("NOT RUN: finding a client's account: needs {LSOF} (doc/design/contributing.md)\n");
            drop(std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
            return;
        }
        let ([client, _accepted], account) = connect("127.0.0.1:0", "127.0.0.1").await;
        let ends = account.ends.expect("a socket");

        assert!(ask_lsof(ends).await.expect("it runs"));
        drop(client);
        assert!(!ask_lsof(ends).await.expect("it runs"));
    }
}
