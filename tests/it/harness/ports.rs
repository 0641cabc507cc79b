//! Shares loopback ports and cluster slots between tests.
//!
//! nextest runs each test in its own process, so a static cannot coordinate them. A bound UDP socket serves as the lock
//! instead: every process sees it, and the system releases it even if the test is killed.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;

use crate::harness::POLL;

/// First port for the nodes. The range is below the ports for outgoing connections, so that none of them takes the port of a
/// node that is down. It does not contain the default ports.
const PORT_MIN: u16 = 12_000;
const BLOCK_PORTS: u16 = 30;
const BLOCKS: u16 = 600;
/// One lock for each cluster that may run at the same time. Too many clusters would starve one another into elections.
const CLUSTER_SLOTS: Range<u16> = 11_994..PORT_MIN;

static RESERVED: Mutex<ReservedPorts> = Mutex::new(ReservedPorts::new());

/// The blocks of ports that one process owns. The first port of a block is its lock.
struct ReservedPorts {
    locks: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl ReservedPorts {
    const fn new() -> Self {
        Self {
            locks: Vec::new(),
            unused: 0..0,
        }
    }

    fn next_address(&mut self) -> SocketAddr {
        loop {
            for port in self.unused.by_ref() {
                let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
                if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
                    return address;
                }
            }
            self.reserve_block();
        }
    }

    fn reserve_block(&mut self) {
        // Processes begin at different blocks, so that a test rarely gets the ports of one that has just ended.
        let first_block = u16::try_from(std::process::id() % u32::from(BLOCKS)).expect("less than the count");

        for block in (first_block..BLOCKS).chain(0..first_block) {
            let first_port = PORT_MIN + block * BLOCK_PORTS;
            if let Some(lock) = try_lock(first_port) {
                self.locks.push(lock);
                self.unused = first_port + 1..first_port + BLOCK_PORTS;
                return;
            }
        }
        panic!("no free port from {PORT_MIN} to {}", PORT_MIN + BLOCKS * BLOCK_PORTS);
    }
}

/// An address whose TCP and UDP ports are free, and that no other test gets while this process lives.
pub fn free_address() -> SocketAddr {
    RESERVED.lock().next_address()
}

/// Waits until another cluster may start. Dropping the socket frees the slot.
pub async fn cluster_slot() -> UdpSocket {
    loop {
        for port in CLUSTER_SLOTS {
            if let Some(lock) = try_lock(port) {
                return lock;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

fn try_lock(port: u16) -> Option<UdpSocket> {
    match UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) {
        Ok(socket) => Some(socket),
        Err(error) if error.kind() == ErrorKind::AddrInUse => None,
        Err(error) => panic!("cannot bind port {port}: {error}"),
    }
}

#[test]
fn two_owners_never_get_the_same_port() {
    let mut owners = [ReservedPorts::new(), ReservedPorts::new()];
    let mut addresses = std::collections::BTreeSet::new();

    for _ in 0..2 * BLOCK_PORTS {
        for owner in &mut owners {
            assert!(addresses.insert(owner.next_address()));
        }
    }
}
