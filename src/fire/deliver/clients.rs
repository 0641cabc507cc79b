//! The HTTP clients for all attempts: one keeps connections, the other makes a new one for each attempt.
//!
//! Owns the settings of the client (timeouts, redirects, proxies, limits of its parser), TLS, and the highest age of a
//! connection. Used only by `deliver.rs`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, ClientBuilder, redirect, retry};
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;
use url::{Host, Position, Url};

use crate::clock::Clock;
use crate::core::origin::origin_of;
use crate::entropy::Entropy;
use crate::fire::deliver::kept::{Slot, Slots};
use crate::fire::deliver::names::{Names, PeerNames, SystemLookup, TargetNames};
use crate::fire::deliver::{DeliverBuildError, DeliverOptions, chain};
use crate::limits::{ANSWER_HEADERS_MAX, KEPT_CONNECTION_IDLE_MS, KEPT_CONNECTION_MS_MAX, KEPT_CONNECTION_MS_MIN};

const USER_AGENT: &str = concat!("xcron/", env!("CARGO_PKG_VERSION"));

/// A client certificate with its chain, and its key.
pub(super) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Both clients. They have the same settings and share TLS sessions.
#[derive(Debug)]
pub(super) struct Clients {
    /// Tells its connections from those of others to the same target.
    name: String,
    options: DeliverOptions,
    tls: ClientConfig,
    names: TargetNames,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// It never uses a connection twice.
    fresh: Client,
    kept: Mutex<Kept>,
    slots: Arc<Slots>,
}

/// The client that keeps connections. It is replaced as a whole after a while, and its connections close: idle ones immediately,
/// the others after their attempt.
#[derive(Debug)]
struct Kept {
    client: Client,
    until: Duration,
}

impl Clients {
    /// Reads the machine's root certificates, which takes some milliseconds.
    pub(super) fn new(
        options: &DeliverOptions,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, DeliverBuildError> {
        let lookup = Arc::new(SystemLookup::new(clock.clone()));
        let connect_time = Duration::from_millis(options.connect_timeout_ms);
        let names = TargetNames {
            names: Names::new(lookup, clock.clone(), options.lookups_max, connect_time),
            rules: Arc::new(options.targets.clone()),
        };
        let slots = Slots::new(clock.clone(), options.idle_total);
        let name = String::new();
        Self::build(name, options.clone(), None, names, clock, entropy, slots)
    }

    /// Clients for a target that wants a certificate, or has one of its own authority. The rest is shared with these.
    pub(super) fn beside(
        &self,
        name: String,
        roots_pem: Option<Vec<u8>>,
        identity: Option<Identity>,
    ) -> Result<Self, DeliverBuildError> {
        let mut options = self.options.clone();
        options.extra_roots_pem = roots_pem.or(options.extra_roots_pem);
        let (names, clock, entropy) = (self.names.clone(), self.clock.clone(), self.entropy.clone());
        Self::build(name, options, identity, names, clock, entropy, self.slots.clone())
    }

    fn build(
        name: String,
        options: DeliverOptions,
        identity: Option<Identity>,
        names: TargetNames,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        slots: Arc<Slots>,
    ) -> Result<Self, DeliverBuildError> {
        let tls = tls(options.extra_roots_pem.as_deref(), identity)?;
        let build = |idle_per_target| builder(&options, &tls, &names, idle_per_target).build();
        let fresh = build(0).map_err(DeliverBuildError::Client)?;
        let client = build(options.idle_per_target).map_err(DeliverBuildError::Client)?;
        let until = end_of_life(clock.as_ref(), entropy.as_ref());
        Ok(Self {
            name,
            options,
            tls,
            names,
            clock,
            entropy,
            fresh,
            kept: Mutex::new(Kept { client, until }),
            slots,
        })
    }

    /// A slot for a kept connection to this target, unless all slots are taken.
    pub(super) fn slot(&self, url: &Url) -> Option<Slot> {
        self.slots.take([&self.name, &url[..Position::BeforePath]].concat())
    }

    pub(super) fn peer_names(&self) -> PeerNames {
        PeerNames::beside(&self.names.names)
    }

    /// Whether the host of this URL has an address, or is known to have none.
    pub(super) async fn is_ready(&self, url: &str) -> bool {
        match name_in(url) {
            Some(name) => self.names.names.is_settled(&name).await,
            None => true,
        }
    }

    /// No server was reachable at the known address of this host: look it up again soon.
    pub(super) fn look_up_again_soon(&self, url: &str) {
        if let Some(name) = name_in(url) {
            self.names.names.look_up_again_soon(&name);
        }
    }

    /// Whether callbacks may go to the port of this URL, and to its address if it has one. The addresses of a name are checked when it is
    /// resolved.
    pub(super) fn permits(&self, url: &Url) -> bool {
        let rules = &self.names.rules;
        let address = match url.host() {
            Some(Host::Ipv4(address)) => Some(address.into()),
            Some(Host::Ipv6(address)) => Some(address.into()),
            Some(Host::Domain(_)) | None => None,
        };
        let host = url.host_str().unwrap_or_default();
        let is_port_allowed = url.port_or_known_default().is_none_or(|port| rules.permits_port(port));
        is_port_allowed && address.is_none_or(|address: IpAddr| rules.permits(host, address))
    }

    /// The client that makes a new connection for each request.
    pub(super) fn fresh(&self) -> Client {
        self.fresh.clone()
    }

    /// The client that keeps connections. None of them is older than [`KEPT_CONNECTION_MS_MAX`].
    pub(super) fn kept(&self) -> Client {
        let mut kept = self.kept.lock();
        if self.clock.monotonic() >= kept.until {
            match builder(&self.options, &self.tls, &self.names, self.options.idle_per_target).build() {
                Ok(client) => {
                    let until = end_of_life(self.clock.as_ref(), self.entropy.as_ref());
                    *kept = Kept { client, until };
                }
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "cannot build an HTTP client that keeps connections: each attempt makes a new one");
                    return self.fresh();
                }
            }
        }
        kept.client.clone()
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

/// Builds a client. It replaces all defaults that are wrong for callbacks.
fn builder(options: &DeliverOptions, tls: &ClientConfig, names: &TargetNames, idle_per_target: usize) -> ClientBuilder {
    Client::builder()
        .user_agent(USER_AGENT)
        .connect_timeout(Duration::from_millis(options.connect_timeout_ms))
        .timeout(Duration::from_millis(options.timeout_ms))
        .pool_idle_timeout(Duration::from_millis(KEPT_CONNECTION_IDLE_MS))
        .pool_max_idle_per_host(idle_per_target)
        // A redirect would turn the POST into a GET without a body, and its 200 would mean nothing.
        .redirect(redirect::Policy::none())
        // One attempt is one request. Only the retry policy repeats it.
        .retry(retry::never())
        // Otherwise HTTP_PROXY in the node's environment would receive every callback, even those to loopback.
        .no_proxy()
        // The machine's resolver blocks a thread for each name without an answer, and other work needs those threads.
        .dns_resolver(Arc::new(names.clone()))
        .http1_only()
        // The status line decides. Faulty headers must not hide it.
        .http1_max_headers(ANSWER_HEADERS_MAX)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true)
        .tls_backend_preconfigured(tls.clone())
}

/// The trusted root certificates: those of the machine, and the extra ones.
///
/// Without root certificates there is a warning and no error: http targets work, and https targets fail.
fn tls(extra_roots_pem: Option<&[u8]>, identity: Option<Identity>) -> Result<ClientConfig, DeliverBuildError> {
    let extra_roots = extra_roots(extra_roots_pem)?;
    let shipped = || Arc::new(crypto::ring::default_provider());
    let provider = CryptoProvider::get_default().map_or_else(shipped, Arc::clone);
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(DeliverBuildError::Tls)?;
    let config = match Verifier::new_with_extra_roots(extra_roots, provider) {
        Ok(verifier) => config.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
        Err(error) if extra_roots_pem.is_some() => return Err(DeliverBuildError::ExtraRoots(Some(Box::new(error)))),
        Err(error) => {
            tracing::warn!(
                error = %chain(&error),
                "no root certificates on this machine: callbacks to https fail; install ca-certificates or set SSL_CERT_FILE"
            );
            config.with_root_certificates(RootCertStore::empty())
        }
    };
    match identity {
        None => Ok(config.with_no_client_auth()),
        Some((chain, key)) => config.with_client_auth_cert(chain, key).map_err(DeliverBuildError::Tls),
    }
}

fn extra_roots(pem: Option<&[u8]>) -> Result<Vec<CertificateDer<'static>>, DeliverBuildError> {
    let Some(pem) = pem else { return Ok(Vec::new()) };
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let roots = roots.map_err(|error| DeliverBuildError::ExtraRoots(Some(Box::new(error))))?;
    if roots.is_empty() {
        return Err(DeliverBuildError::ExtraRoots(None));
    }
    Ok(roots)
}
