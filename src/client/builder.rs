//! The settings of a client.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use http::{HeaderValue, Uri};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;

use crate::client::Client;
use crate::error::{BoxError, Error, Result};
use crate::sender::{KeyGenerator, RESPONSE_BYTES_MAX, Sender, crypto_provider, header_value, random_hex_id};
use crate::transport::{Http, Transport};
use xcron_types::id::Namespace;
use xcron_types::text_file;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Configures a [`Client`]. Only an endpoint is required.
#[must_use]
#[derive(Clone)]
pub struct Builder {
    endpoints: Vec<String>,
    token: Option<String>,
    namespace: Option<Namespace>,
    timeout: Duration,
    retries: u32,
    response_bytes_max: usize,
    idempotency_keys: Option<KeyGenerator>,
    ca_file: Option<PathBuf>,
    tls: Option<ClientConfig>,
    transport: Option<Arc<dyn Transport>>,
}

impl Client {
    /// A client with default settings for the node at `endpoint`, such as `http://127.0.0.1:8000`.
    pub fn new(endpoint: &str) -> Result<Self> {
        Self::builder().endpoint(endpoint).build()
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder {
            endpoints: Vec::new(),
            token: None,
            namespace: None,
            timeout: DEFAULT_TIMEOUT,
            retries: 4,
            response_bytes_max: RESPONSE_BYTES_MAX,
            idempotency_keys: Some(KeyGenerator(Arc::new(random_hex_id))),
            ca_file: None,
            tls: None,
            transport: None,
        }
    }

    /// A client for a server in the same process.
    ///
    /// The transport gets paths without scheme and host. Each request is sent once, without a timeout or a generated idempotency key,
    /// so the client uses no clock, thread or random number.
    pub fn with_transport(transport: impl Transport) -> Self {
        let sender = Sender {
            transport: Arc::new(transport),
            endpoints: vec![String::new()],
            current: AtomicUsize::new(0),
            authorization: None,
            timeout: None,
            retries: 0,
            keys: None,
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        Self::from_sender(sender, None)
    }
}

impl Builder {
    /// Adds the URL of a node. Without a scheme, `http://` is assumed.
    ///
    /// Requests go to the first endpoint. When it fails, the client moves to the next one and stays there.
    pub fn endpoint(mut self, url: &str) -> Self {
        self.endpoints.push(endpoint_url(url));
        self
    }

    /// Adds the URLs of several nodes of one cluster.
    pub fn endpoints(self, urls: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        urls.into_iter().fold(self, |this, url| this.endpoint(url.as_ref()))
    }

    /// The API token, sent as `Authorization: Bearer`. Default: none.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// The namespace of tasks, runs and flows. Default: the token's namespace, or `default`.
    pub fn namespace(mut self, namespace: Namespace) -> Self {
        self.namespace = Some(namespace);
        self
    }

    /// The time limit of one attempt, including its response. Default: 10 seconds.
    ///
    /// Connecting may take up to half of this time. For a stream, the limit covers only the response's headers.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The maximum number of retries with backoff. Default: 4.
    ///
    /// The first attempt at each endpoint does not count, so failover also works with 0.
    pub fn retries(mut self, retries: u32) -> Self {
        self.retries = retries;
        self
    }

    /// The size limit of a response, or of one line of a stream. Default: 128 MiB.
    pub fn max_response_bytes(mut self, bytes: usize) -> Self {
        self.response_bytes_max = bytes;
        self
    }

    /// Generates the idempotency key of each write that has none. Default: 128 random bits.
    pub fn idempotency_keys(mut self, generate: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.idempotency_keys = Some(KeyGenerator(Arc::new(generate)));
        self
    }

    /// Turns off the automatic idempotency keys. A write that needs a key to be repeated safely is then not retried if
    /// a node may already have applied it.
    pub fn no_idempotency_keys(mut self) -> Self {
        self.idempotency_keys = None;
        self
    }

    /// A PEM file of certificate authorities to trust, in addition to the system's.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Your own TLS settings, for example with a client certificate. They replace [`ca_file`](Self::ca_file).
    pub fn tls(mut self, config: ClientConfig) -> Self {
        self.tls = Some(config);
        self
    }

    /// Sends requests through `transport` instead of the built-in HTTP transport, so the builder's TLS settings are not
    /// used. Timeouts, retries and failover still apply.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Some(Arc::new(transport));
        self
    }

    /// Checks the settings and reads the certificates. It does not connect.
    pub fn build(self) -> Result<Client> {
        if self.endpoints.is_empty() {
            return Err(Error::Invalid("a client needs at least one endpoint".to_owned()));
        }
        if let Some(url) = self.endpoints.iter().find(|url| !is_endpoint(url)) {
            let message = format!("{url} is not the URL of a node's API, such as http://127.0.0.1:8000");
            return Err(Error::Invalid(message));
        }

        let authorization = self.token.as_deref().map(bearer_header).transpose()?;
        // A batch waits for its slowest item, and after a failure each create needs a retry. A caller's transport may
        // expect certain routes, or work without a Tokio runtime.
        let may_share = self.timeout >= DEFAULT_TIMEOUT && self.retries > 0 && self.transport.is_none();
        let transport = if let Some(transport) = self.transport {
            transport
        } else {
            let http = self
                .http_transport()
                .map_err(|error| Error::Invalid(format!("cannot set up TLS: {error}")))?;
            Arc::new(http)
        };

        let sender = Sender {
            transport,
            endpoints: self.endpoints,
            current: AtomicUsize::new(0),
            authorization,
            timeout: Some(self.timeout),
            retries: self.retries,
            keys: self.idempotency_keys,
            response_bytes_max: self.response_bytes_max,
        };
        let client = Client::from_sender(sender, self.namespace);
        Ok(if may_share { client.sharing_creates() } else { client })
    }

    fn http_transport(&self) -> Result<Http, BoxError> {
        let tls = match &self.tls {
            Some(tls) => tls.clone(),
            None => self.default_tls()?,
        };
        let connect_timeout = self.timeout / 2;
        Ok(Http::new(tls, connect_timeout)?)
    }

    /// Builds TLS settings that trust the system's root certificates, and those in `ca_file`.
    fn default_tls(&self) -> Result<ClientConfig, BoxError> {
        let provider = Arc::new(crypto_provider());
        let config = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;

        // If no endpoint uses HTTPS, do not load the system's certificates, so that plain HTTP works on a machine that
        // has none.
        if !self.endpoints.iter().any(|url| url.starts_with("https://")) {
            let config = config.with_root_certificates(RootCertStore::empty());
            return Ok(config.with_no_client_auth());
        }

        let roots = match &self.ca_file {
            Some(path) => read_certificates(path)?,
            None => Vec::new(),
        };
        let verifier = Arc::new(Verifier::new_with_extra_roots(roots, provider)?);
        // rustls calls every custom verifier dangerous. This one verifies certificates as the platform does.
        let config = config.dangerous().with_custom_certificate_verifier(verifier);
        Ok(config.with_no_client_auth())
    }
}

fn bearer_header(token: &str) -> Result<HeaderValue> {
    let mut value = header_value("the token", &format!("Bearer {token}")).map_err(Error::Invalid)?;
    value.set_sensitive(true);
    Ok(value)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, BoxError> {
    let name = path.display();
    let bytes = text_file::bytes_at(path).map_err(|error| format!("{name}: {error}"))?;
    let pem = text_file::as_text_if_possible(bytes);

    let certificates = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| format!("{name}: {error}"))?;
    if certificates.is_empty() {
        return Err(format!("{name} contains no PEM certificate").into());
    }
    Ok(certificates)
}

/// Normalises a node's URL: adds `http://` if there is no scheme, and removes trailing slashes.
pub fn endpoint_url(endpoint: &str) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    if endpoint.contains("://") {
        endpoint.to_owned()
    } else {
        format!("http://{endpoint}")
    }
}

fn is_endpoint(url: &str) -> bool {
    let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    url.parse().is_ok_and(is_http) && !url.contains(['?', '#'])
}
