//! What all requests with the same TLS settings share: the connector, the pool, and the client for services.
//!
//! Callbacks use `connection.rs`. reqwest serves OAuth, chats and the watchdog (`service.rs`).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, redirect, retry};
use rustls::ClientConfig;
use tokio::sync::Semaphore;
use url::{Host, Url};

use crate::deliver::connection::Connection;
use crate::deliver::connector::Connector;
use crate::deliver::endpoint::Endpoint;
use crate::deliver::failure::Failure;
use crate::deliver::headers::AGENT;
use crate::deliver::names::{Lookup, Names, PeerNames, TargetNames};
use crate::deliver::pool::{EndpointKey, Pool};
use crate::deliver::site::Site;
use crate::deliver::tls::{Identity, client_config};
use crate::deliver::tunnel::Proxy;
use crate::deliver::{DeliverBuildError, DeliverOptions};
use crate::target_rules::TargetRules;
use xcron_core::origin::origin_of;
use xcron_core::target::DEFAULT_TIMEOUT_MS;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_types::limits::{ANSWER_HEADERS_MAX, CAPTURED_ADDRESSES_MAX};

/// See [`Clients::usual_time`].
const USUAL_TIME: Duration = Duration::from_secs(10);

/// Clients with the same settings. They share TLS sessions.
#[derive(Debug)]
pub(super) struct Clients {
    /// Tells its connections from those of others to the same target.
    tls_config_id: u64,
    parts: Parts,
    /// It never uses a connection twice.
    pub(super) services: Client,
}

/// What clients are made of.
#[derive(Clone, Debug)]
struct Parts {
    options: DeliverOptions,
    connector: Connector,
    clock: Arc<dyn Clock>,
    pool: Arc<Pool>,
}

impl Clients {
    /// Reads the machine's root certificates, which takes some milliseconds.
    pub(super) fn new(
        options: &DeliverOptions,
        lookup: Arc<dyn Lookup>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, DeliverBuildError> {
        let time = Duration::from_millis(options.connect_timeout_ms);
        let proxy = options.proxy.clone().map(|server| Proxy {
            server,
            exceptions: options.proxy_exceptions.clone(),
        });
        let connector = Connector {
            names: TargetNames {
                names: Names::new(lookup, clock.clone(), options.lookups_max, time),
                rules: Arc::new(options.targets.clone()),
            },
            proxy: proxy.map(Arc::new),
            second_sockets: Arc::new(Semaphore::new(options.lookups_max.min(Semaphore::MAX_PERMITS))),
            tls: client_config([options.extra_roots_pem.as_deref(), None], None)?,
            time,
        };
        let parts = Parts {
            options: options.clone(),
            connector,
            pool: Pool::new(options.idle_per_target, options.idle_total, clock.clone(), entropy),
            clock,
        };
        Self::build(parts)
    }

    /// Clients for a target that wants a certificate, or has one of its own authority. The rest is shared with these.
    pub(super) fn beside(
        &self,
        roots_pem: Option<&[u8]>,
        identity: Option<Identity>,
    ) -> Result<Self, DeliverBuildError> {
        let mut parts = self.parts.clone();
        parts.connector.tls = client_config([parts.options.extra_roots_pem.as_deref(), roots_pem], identity)?;
        Self::build(parts)
    }

    /// The same clients for a URL that the operator has chosen, and no task: it may have any address but a forbidden one.
    pub(super) fn for_the_operator(&self) -> Result<Self, DeliverBuildError> {
        let mut parts = self.parts.clone();
        parts.connector.names.rules = Arc::new(TargetRules {
            allows_private: true,
            ..TargetRules::default()
        });
        Self::build(parts)
    }

    fn build(parts: Parts) -> Result<Self, DeliverBuildError> {
        Ok(Self {
            tls_config_id: parts.pool.allocate_tls_config_id(),
            services: service_client(&parts.connector).map_err(DeliverBuildError::Client)?,
            parts,
        })
    }

    /// The monotonic time.
    pub(super) fn now(&self) -> Duration {
        self.parts.clock.monotonic()
    }

    /// The time of an attempt whose task has none of its own.
    pub(super) fn callback_time(&self) -> Duration {
        Duration::from_millis(self.parts.options.timeout_ms)
    }

    /// The time within which a response is normally expected. The default timeout is much longer only to tolerate slow
    /// handlers: neither a queue at the receiver nor a service such as a chat should take that long.
    pub(super) fn usual_time(&self) -> Duration {
        match self.parts.options.timeout_ms {
            DEFAULT_TIMEOUT_MS => USUAL_TIME,
            timeout_ms => Duration::from_millis(timeout_ms),
        }
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.parts.connector
    }

    /// A name without an address is not blocked.
    pub(super) async fn is_blocked(&self, url: &Url) -> bool {
        let Some(name) = url.domain().filter(|_| self.permits(url)) else {
            return !self.permits(url);
        };
        let rules = &self.parts.connector.names.rules;
        self.names()
            .addresses(name)
            .await
            .is_ok_and(|addresses| !addresses.iter().any(|address| rules.permits(name, *address)))
    }

    fn names(&self) -> &Names {
        &self.parts.connector.names.names
    }

    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.parts.pool
    }

    /// Each namespace has its own state for a target, so that one team's slow requests cannot use up another team's limit.
    pub(super) fn endpoint(&self, namespace: &str, site: &Site) -> Arc<Endpoint> {
        self.parts.pool.endpoint(EndpointKey {
            tls_config_id: self.tls_config_id,
            origin: site.name.clone(),
            namespace: namespace.into(),
        })
    }

    /// Opens a connection, and measures it. `reached` is called before the TLS handshake.
    pub(super) async fn open(
        &self,
        site: &Site,
        endpoint: &Endpoint,
        reached: impl FnOnce(),
    ) -> Result<Connection, Failure> {
        let (began, mut tcp) = (self.now(), Duration::ZERO);
        let reached = || {
            tcp = self.now().saturating_sub(began);
            reached();
        };
        let connection = Box::pin(Connection::open(
            self.parts.connector.clone(),
            site.uri.clone(),
            reached,
        ))
        .await?;
        endpoint.note_connect_times(tcp, self.now().saturating_sub(began));
        Ok(connection)
    }

    /// The wall clock of the machine, in milliseconds since the Unix epoch.
    pub(super) fn real_ms(&self) -> u64 {
        self.parts.clock.real_ms()
    }

    pub(super) fn peer_names(&self) -> PeerNames {
        PeerNames::beside(self.names())
    }

    /// Whether the host of this URL has an address, or is known to have none.
    pub(super) async fn is_host_resolved(&self, url: &str, namespace: &str) -> bool {
        match name_in(url) {
            Some(name) => self.names().is_settled(&name, namespace).await,
            None => true,
        }
    }

    /// The first addresses that attempts at this URL try, as far as they are known without a lookup.
    pub(super) fn addresses_of(&self, url: &str) -> Option<String> {
        let url = origin_of(url).ok()?;
        let port = url.port_or_known_default()?;
        let addresses: Vec<IpAddr> = match url.host()? {
            Host::Ipv4(address) => vec![address.into()],
            Host::Ipv6(address) => vec![address.into()],
            Host::Domain(name) => self.names().last_known(name),
        };
        // A blocked address is not tried, and would tell a task's owner about a network that it may not reach.
        let rules = &self.parts.connector.names.rules;
        let host = url.host_str().unwrap_or_default();
        let tried = addresses.into_iter().filter(|address| rules.permits(host, *address));
        let tried = tried.map(|address| SocketAddr::new(address, port).to_string());
        let tried: Vec<String> = tried.take(CAPTURED_ADDRESSES_MAX).collect();
        (!tried.is_empty()).then(|| tried.join(", "))
    }

    /// No server was reachable at the known address of this host: look it up again soon.
    pub(super) fn look_up_again_soon(&self, url: &str) {
        if let Some(name) = name_in(url) {
            self.names().look_up_again_soon(&name);
        }
    }

    /// Whether callbacks may go to the port of this URL, and to its address if it has one. The addresses of a name are checked when it is
    /// resolved.
    pub(super) fn permits(&self, url: &Url) -> bool {
        let rules = &self.parts.connector.names.rules;
        let address = match url.host() {
            Some(Host::Ipv4(address)) => Some(address.into()),
            Some(Host::Ipv6(address)) => Some(address.into()),
            Some(Host::Domain(_)) | None => None,
        };
        let host = url.host_str().unwrap_or_default();
        let is_port_allowed = url.port_or_known_default().is_none_or(|port| rules.permits_port(port));
        is_port_allowed && address.is_none_or(|address: IpAddr| rules.permits(host, address))
    }
}

/// The host name in a URL; `None` if the host is an IP address.
pub(super) fn name_in(url: &str) -> Option<String> {
    match origin_of(url).ok()?.host()? {
        Host::Domain(name) => Some(name.to_owned()),
        Host::Ipv4(_) | Host::Ipv6(_) => None,
    }
}

/// Replaces all defaults that would bypass the rules for targets, or send a request twice.
fn service_client(connector: &Connector) -> reqwest::Result<Client> {
    Client::builder()
        .user_agent(AGENT)
        .connect_timeout(connector.time)
        .pool_max_idle_per_host(0)
        // A redirect would turn the POST into a GET without a body, and its 200 would mean nothing.
        .redirect(redirect::Policy::none())
        // One attempt is one request. Only the retry policy repeats it.
        .retry(retry::never())
        // Otherwise HTTP_PROXY in the node's environment would receive every request, even those to loopback.
        .no_proxy()
        // The machine's resolver blocks a thread for each name without an answer, and other work needs those threads.
        .dns_resolver(Arc::new(connector.names.clone()))
        .http1_only()
        // The status line decides. Faulty headers must not hide it.
        .http1_max_headers(ANSWER_HEADERS_MAX)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true)
        .tls_backend_preconfigured(ClientConfig::clone(&connector.tls))
        .build()
}
