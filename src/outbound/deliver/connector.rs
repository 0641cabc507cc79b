//! Opens connections. One connect timeout covers name lookup, TCP, the proxy tunnel and TLS.

use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Uri;
use http::uri::Scheme;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::Semaphore;
use tokio::time::{Sleep, sleep};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::deliver::failure::Failure;
use crate::deliver::names::{Names, NotAllowed, TargetNames};
use crate::deliver::race::race;
use crate::deliver::tunnel::{Opened, Proxy, Stream};
use xcron_core::reason::{Cause, NoAnswer};

/// Silence before the first TCP keepalive probe, and between two probes. The kernel of a live machine acknowledges them
/// however long its handler takes.
const KEEPALIVE: Duration = Duration::from_secs(3);
/// A connection fails after so many probes without a reply, 12 s after the machine's last packet.
const KEEPALIVE_PROBES: u32 = 3;
/// The same limit for a request that the machine has not acknowledged, because no probes are sent meanwhile.
#[cfg(target_os = "linux")]
pub(super) const UNACKNOWLEDGED: Duration = Duration::from_secs(12);

#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) names: TargetNames,
    pub(super) proxy: Option<Arc<Proxy>>,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) second_sockets: Arc<Semaphore>,
    /// The connect timeout.
    pub(super) time: Duration,
}

impl Connector {
    /// Connects to `uri`, with TLS for `https`. Calls `on_tcp_connected` once TCP or the proxy's tunnel is established,
    /// before the TLS handshake.
    pub(super) async fn connect(
        self,
        uri: Uri,
        on_tcp_connected: impl FnOnce(),
    ) -> Result<MaybeHttpsStream<Stream>, Failure> {
        let connect_timeout = self.time;
        let mut deadline = pin!(sleep(connect_timeout));
        let is_https = uri.scheme() == Some(&Scheme::HTTPS);
        let host = uri.host().unwrap_or_default();
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });

        let (stream, bytes_after_proxy_response) = self.open(host, port, deadline.as_mut()).await?;
        on_tcp_connected();
        if !bytes_after_proxy_response.is_empty() {
            // In HTTP and TLS the client speaks first, so the target cannot have sent these bytes.
            let text = "the proxy: it sent data before the request";
            return Err(Failure::caused(Cause::ProxyFailed, text));
        }

        if is_https {
            start_tls(self.tls, host, stream, deadline).await
        } else {
            Ok(MaybeHttpsStream::Http(stream))
        }
    }

    fn dns_cache(&self) -> &Names {
        &self.names.names
    }

    /// Resolves `host` and connects to one of its addresses, skipping those that the node's rules for callback targets
    /// forbid.
    pub(super) async fn open(&self, host: &str, port: u16, deadline: Pin<&mut Sleep>) -> Result<Opened, Failure> {
        let mut addresses = self.addresses(host, port).await?;
        addresses.retain(|address| self.names.rules.permits(host, address.ip()));
        if addresses.is_empty() {
            return Err(Failure::unsent(&NotAllowed));
        }
        self.connect_to_any(host, &addresses, deadline).await
    }

    /// Resolves a URL's host, which may be an IP literal, to all its addresses. The lookup times out before the connect
    /// timeout does.
    async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Failure> {
        if let Ok(address) = without_brackets(host).parse::<IpAddr>() {
            return Ok(vec![(address, port).into()]);
        }
        let resolved = self.dns_cache().addresses(host).await;
        let resolved = resolved.map_err(|error| Failure::unsent(&error))?;
        Ok(resolved.iter().map(|address| (*address, port).into()).collect())
    }

    /// Connects to one of `addresses`, directly or through a proxy tunnel. If some of the addresses are exempt from the
    /// proxy, only those are tried.
    ///
    /// Returns the stream, and any bytes that have already been read from it. There can be some only with a proxy,
    /// whose response may arrive together with the target's first bytes, such as a mail server's greeting.
    async fn connect_to_any(
        &self,
        host: &str,
        addresses: &[SocketAddr],
        deadline: Pin<&mut Sleep>,
    ) -> Result<Opened, Failure> {
        let mut direct_addresses = addresses.to_vec();
        if let Some(proxy) = &self.proxy {
            direct_addresses.retain(|address| proxy.is_exception(host, *address));
            if direct_addresses.is_empty() {
                return self.connect_through_proxy(proxy, addresses, deadline).await;
            }
        }

        let (_address, stream) = race(&direct_addresses, &self.second_sockets, deadline, connect_tcp).await?;
        let bytes_read_ahead = Bytes::new();
        Ok((stream, bytes_read_ahead))
    }

    /// Connects to the proxy, and asks it for a tunnel to one of `addresses`.
    async fn connect_through_proxy(
        &self,
        proxy: &Proxy,
        addresses: &[SocketAddr],
        mut deadline: Pin<&mut Sleep>,
    ) -> Result<Opened, Failure> {
        let proxy_host = proxy.server.host.to_string();
        let on_proxy_unreachable = |failure: Failure| {
            // The proxy's cached addresses may be out of date.
            self.dns_cache().look_up_again_soon(&proxy_host);
            failure.at("the proxy", Cause::ProxyUnreachable)
        };

        let proxy_addresses = self
            .addresses(&proxy_host, proxy.server.port)
            .await
            .map_err(on_proxy_unreachable)?;
        let (proxy_address, stream) = race(&proxy_addresses, &self.second_sockets, deadline.as_mut(), connect_tcp)
            .await
            .map_err(on_proxy_unreachable)?;

        // `race` may try several of the target's addresses, and each try needs its own connection to the proxy. The
        // first try takes the connection that is already open.
        let mut unused_stream = Some(stream);
        let open_tunnel = |address| {
            let existing = unused_stream.take();
            async move {
                let stream = match existing {
                    Some(stream) => stream,
                    None => connect_tcp(proxy_address).await.map_err(on_proxy_unreachable)?,
                };
                proxy.tunnel(stream, address).await
            }
        };

        let (_address, tunnel) = race(addresses, &self.second_sockets, deadline, open_tunnel).await?;
        Ok(tunnel)
    }
}

/// Makes the TLS handshake with `host` on `stream`, before `deadline` expires.
async fn start_tls(
    config: Arc<ClientConfig>,
    host: &str,
    stream: Stream,
    deadline: Pin<&mut Sleep>,
) -> Result<MaybeHttpsStream<Stream>, Failure> {
    let name = ServerName::try_from(without_brackets(host).to_owned());
    let name = name.map_err(|_| Failure::caused(Cause::CertificateName, "invalid TLS server name"))?;

    let handshake = TlsConnector::from(config).connect(name, TokioIo::new(stream));
    tokio::select! {
        biased;
        tls = handshake => match tls {
            Ok(tls) => Ok(MaybeHttpsStream::Https(TokioIo::new(tls))),
            Err(error) => Err(Failure::unsent(&error)),
        },
        () = deadline => Err(Failure::new(NoAnswer::ConnectTimeout, "TLS handshake timed out")),
    }
}

/// Removes the brackets that a URL puts around an IPv6 address.
fn without_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

async fn connect_tcp(address: SocketAddr) -> Result<Stream, Failure> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(KEEPALIVE));
    connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
    let uri = Uri::try_from(format!("http://{address}")).map_err(|error| Failure::unsent(&error))?;
    connector.call(uri).await.map_err(|error| Failure::unsent(&error))
}
