//! The HTTP clients for all attempts, and the choice among them.
//!
//! reqwest calls a host that has one address. It cannot race addresses or open a tunnel to one, so several addresses and the proxy are
//! left to the client of hyper on which reqwest is built, with `connector.rs`. Of each there is one that keeps connections, and one that
//! makes a new connection for each request (doc/decisions/049-connections.md).
//!
//! Owns the settings of the clients (redirects, limits of the parser), and the highest age of a connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CONNECTION, HeaderValue, USER_AGENT};
use reqwest::{Body, Client, Request, Response, redirect, retry};
use rustls::ClientConfig;
use url::{Host, Position, Url};

use crate::deliver::connector::Connector;
use crate::deliver::failure::{BoxError, chain};
use crate::deliver::headers::AGENT;
use crate::deliver::kept::{Slot, Slots};
use crate::deliver::names::{Lookup, Names, PeerNames, TargetNames};
use crate::deliver::tls::{Identity, tls};
use crate::deliver::tunnel::Proxy;
use crate::deliver::{DeliverBuildError, DeliverOptions};
use crate::target_rules::TargetRules;
use xcron_core::origin::origin_of;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_types::limits::{
    ANSWER_HEADERS_MAX, CAPTURED_ADDRESSES_MAX, KEPT_CONNECTION_IDLE_MS, KEPT_CONNECTION_MS_MAX, KEPT_CONNECTION_MS_MIN,
};

/// Clients with the same settings. They share TLS sessions.
#[derive(Debug)]
pub(super) struct Clients {
    /// Tells its connections from those of others to the same target.
    name: String,
    parts: Parts,
    /// They never use a connection twice.
    fresh: Arc<Pair>,
    kept: Mutex<Kept>,
}

/// What clients are made of.
#[derive(Clone, Debug)]
struct Parts {
    options: DeliverOptions,
    connector: Connector,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    slots: Arc<Slots>,
}

#[derive(Debug)]
struct Pair {
    plain: Client,
    racing: legacy::Client<Connector, Body>,
}

/// The clients that keep connections. They are replaced as a whole after a while, and their connections close: idle ones immediately,
/// the others after their attempt.
#[derive(Debug)]
struct Kept {
    pair: Arc<Pair>,
    until: Duration,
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
            tls: tls([options.extra_roots_pem.as_deref(), None], None)?,
            time,
        };
        let parts = Parts {
            options: options.clone(),
            connector,
            slots: Slots::new(clock.clone(), options.idle_total),
            clock,
            entropy,
        };
        Self::build(String::new(), parts)
    }

    /// Clients for a target that wants a certificate, or has one of its own authority. The rest is shared with these.
    pub(super) fn beside(
        &self,
        name: String,
        roots_pem: Option<&[u8]>,
        identity: Option<Identity>,
    ) -> Result<Self, DeliverBuildError> {
        let mut parts = self.parts.clone();
        parts.connector.tls = tls([parts.options.extra_roots_pem.as_deref(), roots_pem], identity)?;
        Self::build(name, parts)
    }

    /// The same clients for a URL that the operator has chosen, and no task: it may have any address but a forbidden one.
    pub(super) fn for_the_operator(&self) -> Result<Self, DeliverBuildError> {
        let mut parts = self.parts.clone();
        parts.connector.names.rules = Arc::new(TargetRules {
            allows_private: true,
            ..TargetRules::default()
        });
        Self::build(self.name.clone(), parts)
    }

    fn build(name: String, parts: Parts) -> Result<Self, DeliverBuildError> {
        Ok(Self {
            name,
            fresh: pair(&parts.connector, 0).map_err(DeliverBuildError::Client)?,
            kept: Mutex::new(Kept::new(&parts).map_err(DeliverBuildError::Client)?),
            parts,
        })
    }

    /// The monotonic time.
    pub(super) fn now(&self) -> Duration {
        self.parts.clock.monotonic()
    }

    /// The time of an attempt whose task has none of its own.
    pub(super) fn attempt_time(&self) -> Duration {
        Duration::from_millis(self.parts.options.timeout_ms)
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.parts.connector
    }

    fn names(&self) -> &Names {
        &self.parts.connector.names.names
    }

    /// Sends the request. Only connecting has a timeout. `may_keep`: it may use a kept connection, whose slot must be held until the
    /// response is read.
    pub(super) async fn execute(
        &self,
        mut request: Request,
        may_keep: bool,
    ) -> Result<(Response, Option<Slot>), BoxError> {
        let is_plain = self.is_plain(request.url());
        let slot = may_keep.then(|| self.slot(request.url(), is_plain)).flatten();
        let pair = if slot.is_some() {
            self.kept()
        } else {
            let close = HeaderValue::from_static("close");
            request.headers_mut().insert(CONNECTION, close);
            self.fresh.clone()
        };
        if is_plain {
            let response = pair.plain.execute(request);
            return Ok((response.await.map_err(reqwest::Error::without_url)?, slot));
        }
        for (name, value) in [(ACCEPT, "*/*"), (USER_AGENT, AGENT)] {
            let entry = request.headers_mut().entry(name);
            entry.or_insert(HeaderValue::from_static(value));
        }
        let response = pair.racing.request(request.try_into()?);
        Ok((response.await?.map(Body::wrap).into(), slot))
    }

    /// Whether there is no proxy, and the host is known to have one address.
    fn is_plain(&self, url: &Url) -> bool {
        let has_one = |name| matches!(self.names().addresses(name).now_or_never(), Some(Ok(all)) if all.len() == 1);
        self.parts.connector.proxy.is_none() && url.domain().is_none_or(has_one)
    }

    /// A slot for a kept connection to this target, unless all slots are taken.
    fn slot(&self, url: &Url, is_plain: bool) -> Option<Slot> {
        let client = if is_plain { "" } else { "racing " };
        (self.parts.slots).take([client, &self.name, &url[..Position::BeforePath]].concat())
    }

    pub(super) fn peer_names(&self) -> PeerNames {
        PeerNames::beside(self.names())
    }

    /// Whether the host of this URL has an address, or is known to have none.
    pub(super) async fn is_ready(&self, url: &str, namespace: &str) -> bool {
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

    /// The clients that keep connections. No connection is older than [`KEPT_CONNECTION_MS_MAX`].
    fn kept(&self) -> Arc<Pair> {
        let mut kept = self.kept.lock();
        if self.now() >= kept.until {
            match Kept::new(&self.parts) {
                Ok(new) => *kept = new,
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "cannot build a pooling HTTP client: each attempt will open a new connection");
                    return self.fresh.clone();
                }
            }
        }
        kept.pair.clone()
    }
}

impl Kept {
    fn new(parts: &Parts) -> reqwest::Result<Self> {
        Ok(Self {
            pair: pair(&parts.connector, parts.options.idle_per_target)?,
            until: end_of_life(parts.clock.as_ref(), parts.entropy.as_ref()),
        })
    }
}

/// The host name in a URL; `None` if the host is an IP address.
fn name_in(url: &str) -> Option<String> {
    match origin_of(url).ok()?.host()? {
        Host::Domain(name) => Some(name.to_owned()),
        Host::Ipv4(_) | Host::Ipv6(_) => None,
    }
}

/// Until when a client that is built now may be used. The time is random, so that nodes that were started together do not
/// reconnect to a target at the same moment.
fn end_of_life(clock: &dyn Clock, entropy: &dyn Entropy) -> Duration {
    let span_ms = KEPT_CONNECTION_MS_MAX - KEPT_CONNECTION_MS_MIN;
    let life_ms = KEPT_CONNECTION_MS_MIN + entropy.next_u64() % (span_ms + 1);
    clock.monotonic() + Duration::from_millis(life_ms)
}

/// Builds both clients with the same settings. It replaces all defaults that are wrong for callbacks.
fn pair(connector: &Connector, idle_per_target: usize) -> reqwest::Result<Arc<Pair>> {
    let idle_time = Duration::from_millis(KEPT_CONNECTION_IDLE_MS);
    let plain = Client::builder()
        .user_agent(AGENT)
        .connect_timeout(connector.time)
        .pool_idle_timeout(idle_time)
        .pool_max_idle_per_host(idle_per_target)
        // A redirect would turn the POST into a GET without a body, and its 200 would mean nothing.
        .redirect(redirect::Policy::none())
        // One attempt is one request. Only the retry policy repeats it.
        .retry(retry::never())
        // Otherwise HTTP_PROXY in the node's environment would receive every callback, even those to loopback.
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
        .build()?;
    let racing = legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(idle_time)
        .pool_max_idle_per_host(idle_per_target)
        .http1_max_headers(ANSWER_HEADERS_MAX)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true)
        .build(connector.clone());
    Ok(Arc::new(Pair { plain, racing }))
}
