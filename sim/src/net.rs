//! The network between hosts: connections and datagrams with latency, loss and partitions. It uses no network of the machine.
//!
//! Owns listeners, data in transit, and the state of the links. A host is a number, and its address is 10.0.0.(host + 1).
//! Data arrives only between two simulation steps (`Net::deliver`), at least one step after it was sent. So the order of the
//! hosts within a step does not matter. The sockets are in `net/stream.rs` and `net/datagram.rs`.

mod datagram;
mod link;
mod stream;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3Default;

use crate::dice::Dice;
pub use datagram::Captured;
pub use link::{Link, LinkConditions};
use stream::{Ends, Parcel};
pub use stream::{SimListener, SimStream};

/// A machine on the network.
pub type NetHost = usize;

/// Pause before a lost segment is sent again, in microseconds.
const RESEND_US: u64 = 200_000;
/// Pause before a connection request is repeated, as kernels do, in microseconds.
const RECONNECT_US: u64 = 1_000_000;
/// Size of a socket's receive queue. Further datagrams are lost, as in a kernel.
const DATAGRAMS_WAITING_MAX: usize = 1_024;

/// The address of a host.
pub fn address(host: NetHost, port: u16) -> SocketAddr {
    let last = u8::try_from(host + 1).expect("few hosts");
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)), port)
}

/// The host at an address.
pub fn host_at(address: SocketAddr) -> Option<NetHost> {
    match address.ip() {
        IpAddr::V4(ip) => usize::from(ip.octets()[3]).checked_sub(1),
        IpAddr::V6(_) => None,
    }
}

/// The network as one run of a host's process uses it. After that run it sends nothing.
#[derive(Clone, Debug)]
pub struct Net {
    shared: Arc<Mutex<Inner>>,
    host: NetHost,
    run: u64,
}

#[derive(Debug)]
struct Inner {
    now_us: u64,
    dice: Dice,
    link_conditions: LinkConditions,
    links: BTreeMap<(NetHost, NetHost), Link>,
    /// Larger datagrams are lost, as on a network that drops IP fragments.
    mtu: usize,
    /// The run of each host's process that may use the network. `None` if the process does not run.
    runs: BTreeMap<NetHost, Option<u64>>,
    /// Hosts without power. They do not even refuse connections.
    powered_off: BTreeMap<NetHost, bool>,
    listeners: BTreeMap<SocketAddr, stream::Queue>,
    sockets: BTreeMap<SocketAddr, datagram::Inbox>,
    connections: BTreeMap<u64, Ends>,
    connecting: BTreeMap<u64, stream::Connecting>,
    next_id: u64,
    sent: u64,
    arrivals: BinaryHeap<Reverse<(u64, u64)>>,
    travelling: BTreeMap<u64, Travel>,
    /// Datagrams sent since the capture began.
    captured: Option<Vec<Captured>>,
    /// Tasks to wake when the lock is released.
    wake: Vec<Waker>,
    /// Number of bytes sent.
    bytes: u64,
    /// Hash of everything that arrived, with its time.
    trace: Trace,
}

/// A hash that is still being computed.
struct Trace(Xxh3Default);

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0.digest())
    }
}

/// Data in transit.
#[derive(Debug)]
struct Travel {
    from: NetHost,
    to: NetHost,
    what: What,
}

#[derive(Debug)]
enum What {
    /// A connection request.
    ConnectRequest { connection: u64, to: SocketAddr },
    /// The answer to a connection request.
    Answer { connection: u64, is_open: bool },
    /// The next part of one direction of a connection.
    Parcel { connection: u64, is_forth: bool },
    /// A datagram.
    Datagram {
        from: SocketAddr,
        to: SocketAddr,
        bytes: Vec<u8>,
    },
}

impl Net {
    /// A network without hosts.
    pub fn new(dice: Dice, link_conditions: LinkConditions) -> Self {
        let inner = Inner {
            now_us: 0,
            dice,
            link_conditions,
            links: BTreeMap::new(),
            mtu: usize::MAX,
            runs: BTreeMap::new(),
            powered_off: BTreeMap::new(),
            listeners: BTreeMap::new(),
            sockets: BTreeMap::new(),
            connections: BTreeMap::new(),
            connecting: BTreeMap::new(),
            next_id: 0,
            sent: 0,
            arrivals: BinaryHeap::new(),
            travelling: BTreeMap::new(),
            captured: None,
            wake: Vec::new(),
            bytes: 0,
            trace: Trace(Xxh3Default::new()),
        };
        Self {
            shared: Arc::new(Mutex::new(inner)),
            host: NetHost::MAX,
            run: 0,
        }
    }

    /// The network for a new process on `host`.
    #[must_use]
    pub fn join(&self, host: NetHost) -> Self {
        let mut inner = self.shared.lock();
        inner.next_id += 1;
        let run = inner.next_id;
        inner.runs.insert(host, Some(run));
        inner.powered_off.insert(host, false);
        Self {
            shared: self.shared.clone(),
            host,
            run,
        }
    }

    /// The process on `host` has ended. With `is_powered_off` its machine has no power: then peers get no reset and no answer.
    pub fn leave(&self, host: NetHost, is_powered_off: bool) {
        self.change(|inner| {
            inner.runs.insert(host, None);
            inner.powered_off.insert(host, is_powered_off);
            inner.listeners.retain(|address, _| host_at(*address) != Some(host));
            inner.sockets.retain(|address, _| host_at(*address) != Some(host));
            inner.connecting.retain(|_, connecting| connecting.from != host);
            stream::abandon(inner, host, is_powered_off);
        });
    }

    /// Changes the conditions of all links.
    pub fn set_link_conditions(&self, link_conditions: LinkConditions) {
        self.shared.lock().link_conditions = link_conditions;
    }

    /// Changes one direction of the link between two hosts.
    pub fn set_link(&self, from: NetHost, to: NetHost, link: Link) {
        self.shared.lock().links.insert((from, to), link);
    }

    /// Whether the link works in both directions.
    pub fn is_open_between(&self, one: NetHost, other: NetHost) -> bool {
        let inner = self.shared.lock();
        inner.is_open(one, other) && inner.is_open(other, one)
    }

    /// Repairs every link.
    pub fn heal(&self) {
        self.shared.lock().links.clear();
    }

    /// Resets every connection between two hosts.
    pub fn reset(&self, one: NetHost, other: NetHost) {
        self.change(|inner| stream::reset(inner, one, other));
    }

    /// Number of bytes sent.
    pub fn bytes(&self) -> u64 {
        self.shared.lock().bytes
    }

    /// Hash of everything that has arrived, with its time.
    pub fn trace(&self) -> u64 {
        self.shared.lock().trace.0.digest()
    }

    /// Delivers everything that arrives by `now_us`.
    pub fn deliver(&self, now_us: u64) {
        self.change(|inner| {
            inner.now_us = now_us;
            while let Some(Reverse((at_us, id))) = inner.arrivals.peek().copied()
                && at_us <= now_us
            {
                inner.arrivals.pop();
                if let Some(travel) = inner.travelling.remove(&id) {
                    inner.trace.0.update(&at_us.to_le_bytes());
                    inner.arrive(travel);
                }
            }
        });
    }

    /// Changes the network, and then wakes the affected tasks.
    fn change<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.shared.lock();
        let done = work(&mut inner);
        let wake = std::mem::take(&mut inner.wake);
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
        done
    }

    /// Changes the network, unless this process has ended.
    fn live<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> Option<T> {
        self.change(|inner| {
            let is_live = inner.runs.get(&self.host).copied().flatten() == Some(self.run);
            is_live.then(|| work(inner))
        })
    }
}

impl Inner {
    fn fresh_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn is_open(&self, from: NetHost, to: NetHost) -> bool {
        self.links.get(&(from, to)).is_none_or(|link| !link.is_cut)
    }

    fn link(&self, from: NetHost, to: NetHost) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    /// The latency between two hosts in microseconds: at least one simulation step.
    fn latency_us(&mut self, from: NetHost, to: NetHost) -> u64 {
        let extra_us = self.link(from, to).extra_us;
        let (least, most) = (self.link_conditions.latency_us_min, self.link_conditions.latency_us_max);
        extra_us + self.dice.within(least..most.max(least + 1))
    }

    fn is_lost(&mut self, from: NetHost, to: NetHost) -> bool {
        let permille = self
            .link_conditions
            .loss_permille
            .max(self.link(from, to).loss_permille);
        permille > 0 && self.dice.chance(permille)
    }

    fn send(&mut self, after_us: u64, travel: Travel) {
        self.sent += 1;
        let id = self.sent;
        self.arrivals.push(Reverse((self.now_us + after_us, id)));
        self.travelling.insert(id, travel);
    }

    fn is_powered_off(&self, host: NetHost) -> bool {
        self.powered_off.get(&host).copied().unwrap_or(false)
    }

    fn arrive(&mut self, travel: Travel) {
        let is_open = self.is_open(travel.from, travel.to);
        match travel.what {
            What::ConnectRequest { connection, to } => {
                if !is_open || self.is_powered_off(travel.to) {
                    // Requests are repeated until the caller gives up.
                    if self.connecting.contains_key(&connection) {
                        self.send(RECONNECT_US, travel);
                    }
                    return;
                }
                stream::accept_request(self, connection, travel.from, to);
            }
            What::Answer {
                connection,
                is_open: answer,
            } => {
                if is_open {
                    stream::answer(self, connection, answer);
                } else {
                    self.send(RESEND_US, travel);
                }
            }
            What::Parcel { connection, is_forth } => {
                if is_open {
                    stream::arrive(self, connection, is_forth);
                } else if self.connections.contains_key(&connection) {
                    self.send(RESEND_US, travel);
                }
            }
            What::Datagram { from, to, bytes } => {
                self.trace.0.update(&bytes);
                if is_open && let Some(inbox) = self.sockets.get_mut(&to) {
                    datagram::arrive(inbox, &mut self.wake, from, bytes);
                }
            }
        }
    }
}

/// A queue with a reader that may wait.
#[derive(Debug)]
struct Waiting<T> {
    items: VecDeque<T>,
    reader: Option<Waker>,
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self {
            items: VecDeque::new(),
            reader: None,
        }
    }
}

impl<T> Waiting<T> {
    fn push(&mut self, item: T, wake: &mut Vec<Waker>) {
        self.items.push_back(item);
        wake.extend(self.reader.take());
    }
}

impl Inner {
    fn parcel(&mut self, connection: u64, is_forth: bool, parcel: Parcel) {
        stream::put(self, connection, is_forth, parcel);
    }
}
