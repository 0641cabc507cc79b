//! Resolves names as `/etc/hosts` and `/etc/resolv.conf` of the machine say. Reads both files again when they change.
//!
//! Owns the order in which a name is tried, which is that of glibc. It has no cache. `system/conf.rs` parses the files,
//! and `system/servers.rs` talks to the name servers.
//!
//! Lookups follow these rules:
//!
//! - A and AAAA are queried together. Servers are tried in file order, because often only the first knows internal
//!   names.
//! - Attempts share one lookup per name, and release their permit after waiting 0.3 s.
//! - Namespaces share lookups and cache space evenly.
//! - An expired address is served stale (RFC 8767), unless the name no longer exists. A failed connection triggers a
//!   new lookup.
//!
//! Configuration is parsed as in glibc, including `search`, `ndots`, `no-tld-query`, `no-aaaa` and `use-vc`. The
//! differences are deliberate:
//!
//! - `timeout`, `attempts`, `rotate`, `sortlist` and `gai.conf` are ignored. IPv4 comes first.
//! - While no server responds for one search form, no other is tried: it could be another host.
//! - `localhost` and its subdomains are this machine (RFC 6761).
//!
//! Cost: `nsswitch.conf`, `host.conf` and `HOSTALIASES` are not read. If a namespace has more waiting names than
//! permits, a name slower than 0.3 s may fail with `dns`.
//!
//! Rejected:
//!
//! - `getaddrinfo`, even on a dedicated pool: each dead name blocks a thread. Only macOS uses it, because
//!   `resolv.conf` there omits the name servers of VPNs.
//! - `hickory-resolver`: its client waits for both address families, drops late replies, and opens up to six sockets
//!   per name. Its cache serves no stale addresses.
//! - The parsers of `hickory-resolver` and `resolv-conf`: they accept different lines than glibc.
//! - A queue for runs awaiting a name: polling every 0.5 s costs one read and no new mechanism.

use std::collections::HashMap;
use std::fs::Metadata;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::rr::Name;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::sync::OnceCell;

use self::conf::{Conf, Environment};
use self::servers::Servers;
use crate::deliver::names::{Found, Lookup, LookupError, LookupFuture};
use xcron_runtime::blocking;
use xcron_runtime::clock::Clock;
use xcron_types::limits::{NAME_FILES_CHECK_MS, NAME_FRESH_MS_MIN};

mod conf;
mod servers;

/// The port of name servers.
const PORT: u16 = 53;

/// The resolver of this machine.
#[derive(Debug)]
pub(in crate::deliver) struct SystemLookup {
    clock: Arc<dyn Clock>,
    sources: Arc<Sources>,
    current: Mutex<Current>,
}

/// Where the settings come from.
#[derive(Debug)]
struct Sources {
    hosts: PathBuf,
    resolv_conf: PathBuf,
    environment: Environment,
}

#[derive(Debug)]
struct Current {
    /// The first lookup after a change reads the files, and the others wait for it.
    resolver: Arc<OnceCell<Resolver>>,
    /// The number of changes so far.
    version: u64,
    /// The state of the files, and when it was last checked.
    seen: [Option<Seen>; 2],
    looked: Duration,
}

/// Identifies a version of a file: inode, size, and the time of its last change, which `cp -p` cannot set back.
type Seen = (u64, u64, i64, i64);

/// The content of both files.
#[derive(Debug)]
struct Resolver {
    hosts: HashMap<Box<str>, Vec<IpAddr>>,
    conf: Conf,
    servers: Servers,
}

impl SystemLookup {
    pub(in crate::deliver) fn new(clock: Arc<dyn Clock>) -> Self {
        let variable = |name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        let environment = Environment {
            domains: variable("LOCALDOMAIN"),
            options: variable("RES_OPTIONS"),
        };
        Self::of(Sources::of_machine(environment), clock)
    }

    fn of(sources: Sources, clock: Arc<dyn Clock>) -> Self {
        let current = Mutex::new(Current {
            resolver: Arc::default(),
            version: 0,
            seen: sources.seen(),
            looked: clock.monotonic(),
        });
        let sources = Arc::new(sources);
        Self {
            clock,
            sources,
            current,
        }
    }
}

impl Lookup for SystemLookup {
    /// The check comes before the name is used, not after it: on a quiet node the next use may be the first for hours.
    fn version(&self) -> u64 {
        let now = self.clock.monotonic();
        let mut current = self.current.lock();
        if now.saturating_sub(current.looked) >= Duration::from_millis(NAME_FILES_CHECK_MS) {
            current.looked = now;
            let seen = self.sources.seen();
            if seen != current.seen {
                (current.seen, current.resolver) = (seen, Arc::default());
                current.version += 1;
                tracing::info!("/etc/hosts or /etc/resolv.conf changed; reloaded the resolver configuration");
            }
        }
        current.version
    }

    fn lookup(&self, name: &str) -> LookupFuture {
        let (resolver, sources) = (self.current.lock().resolver.clone(), self.sources.clone());
        let name = name.to_owned();
        Box::pin(async move {
            // A hosts file with many blocked names takes long to read.
            let read = || blocking::on_runtime(move || sources.read());
            resolver.get_or_try_init(read).await?.lookup(&name).await
        })
    }
}

impl Sources {
    fn of_machine(environment: Environment) -> Self {
        Self {
            hosts: "/etc/hosts".into(),
            resolv_conf: "/etc/resolv.conf".into(),
            environment,
        }
    }

    fn seen(&self) -> [Option<Seen>; 2] {
        let version = |meta: Metadata| (meta.ino(), meta.size(), meta.ctime(), meta.ctime_nsec());
        [&self.hosts, &self.resolv_conf].map(|file| file.metadata().ok().map(version))
    }

    fn read(&self) -> Result<Resolver, LookupError> {
        let read = |file: &PathBuf| {
            std::fs::read(file).or_else(|error| {
                if is_passing(&error) {
                    return Err(of_io(&error));
                }
                tracing::warn!(%error, "cannot read {}: resolving host names without it", file.display());
                Ok(Vec::new())
            })
        };
        let own_domain = resolv_conf::Config::new().get_system_domain();
        let conf = Conf::new(&read(&self.resolv_conf)?, &self.environment, own_domain);
        Ok(Resolver::new(&read(&self.hosts)?, conf, PORT))
    }
}

/// Whether a file may be readable a moment later. To go on without it would lead to other hosts until it changes.
fn is_passing(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::IO)
    )
}

/// A link-local address needs the number of its interface.
fn socket_address(address: IpAddr, interface: Option<&str>, port: u16) -> SocketAddr {
    let (IpAddr::V6(address), Some(interface)) = (address, interface) else {
        return SocketAddr::new(address, port);
    };
    let by_name = || {
        let all = if_addrs::get_if_addrs().ok()?;
        all.into_iter().find(|found| found.name == interface)?.index
    };
    let scope = interface.parse().ok().or_else(by_name);
    SocketAddrV6::new(address, port, 0, scope.unwrap_or(0)).into()
}

/// The full name of `name` in a search domain, if there can be one. Labels may have any bytes: names inside clusters often
/// contain underscores.
fn full_name(name: &str, domain: &str) -> Option<Name> {
    let whole = if domain.is_empty() {
        name.to_owned()
    } else {
        format!("{name}.{domain}")
    };
    let labels = whole.strip_suffix('.').unwrap_or(&whole).split('.');
    Name::from_labels(labels.map(str::as_bytes)).ok()
}

impl Resolver {
    /// `port`: the port of the name servers.
    fn new(hosts_file: &[u8], conf: Conf, port: u16) -> Self {
        let servers = conf.servers.iter();
        let mut servers: Vec<_> = servers
            .map(|(address, interface)| socket_address(*address, interface.as_deref(), port))
            .collect();
        if servers.is_empty() {
            tracing::warn!("/etc/resolv.conf lists no name server: using 127.0.0.1");
            servers.push((Ipv4Addr::LOCALHOST, port).into());
        }
        Self {
            hosts: conf::parse_hosts(hosts_file),
            servers: Servers::new(servers, &conf),
            conf,
        }
    }

    /// Does not end without an answer: the next domain must not be tried only because a server is silent.
    async fn lookup(&self, name: &str) -> Result<Found, LookupError> {
        // The hosts file takes precedence over name servers.
        if let Some(addresses) = self.of_this_machine(name) {
            let ttl = Duration::from_millis(NAME_FRESH_MS_MIN);
            return Ok(Found { addresses, ttl });
        }
        let dots = name.matches('.').count();
        let search = if name.ends_with('.') {
            &[][..]
        } else {
            &self.conf.search
        };
        let is_long = dots >= self.conf.dots;
        let is_tried_last = !is_long && (dots > 0 || search.is_empty() || !self.conf.needs_domain);
        // Each domain, and whether it is one of the search list.
        let domains = (is_long.then_some(("", false)).into_iter())
            .chain(search.iter().map(|domain| (domain.as_str(), true)))
            .chain(is_tried_last.then_some(("", false)));
        let domains: Vec<_> = domains.collect();
        let (mut error, mut is_search_over) = (LookupError::NoAddress, false);
        for (domain, is_searched) in domains {
            if is_searched && is_search_over {
                continue;
            }
            let Some(full) = full_name(name, domain) else {
                is_search_over |= is_searched;
                continue;
            };
            match self.servers.find(&full).await {
                Err(LookupError::NoAddress) => {}
                Err(failed @ LookupError::Failed(_)) => error = failed,
                Err(refused @ LookupError::Refused(_)) => (error, is_search_over) = (refused, is_searched),
                other => return other,
            }
        }
        Err(error)
    }

    fn of_this_machine(&self, name: &str) -> Option<Arc<[IpAddr]>> {
        let name = name.to_ascii_lowercase();
        if let Some(addresses) = self.hosts.get(name.as_str()) {
            let mut addresses = addresses.clone();
            addresses.sort_by_key(IpAddr::is_ipv6);
            return Some(addresses.into());
        }
        // RFC 6761, 6.3.
        let is_localhost = name.strip_suffix('.').unwrap_or(&name).rsplit('.').next() == Some("localhost");
        is_localhost.then(|| [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].into())
    }
}

/// A refused connection is an error of the name server. Every other I/O error is one of this node.
fn of_io(error: &io::Error) -> LookupError {
    match (error.kind(), error.raw_os_error()) {
        (io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset, _) | (_, None) => {
            LookupError::Failed(error.to_string())
        }
        (_, Some(code)) => LookupError::Local(code),
    }
}

#[cfg(test)]
mod glibc_tests;
#[cfg(test)]
mod tests;
