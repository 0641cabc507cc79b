//! The egress proxy: which addresses are reached through it, and the tunnel to one of them (RFC 9110, 9.3.6).
//!
//! The proxy is given an address that this node has checked, never a name: it might resolve that differently.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use url::Host;

use crate::deliver::failure::{BoxError, Failure, chain};
use crate::deliver::headers::AGENT;
use crate::target_rules::{ProxyServer, Targets};
use xcron_core::reason::Cause;
use xcron_types::limits::PROXY_ANSWER_BYTES_MAX;

pub(super) type Stream = TokioIo<TcpStream>;
/// A connection, and the bytes that were read from it together with the proxy's response.
pub(super) type Opened = (Stream, Bytes);

/// The proxy's response to a CONNECT request.
enum ConnectReply {
    Tunnel(Opened),
    Refused(StatusCode),
}

#[derive(Debug)]
pub(super) struct Proxy {
    pub(super) server: ProxyServer,
    pub(super) exceptions: Targets,
}

impl Proxy {
    /// Whether this address of the host is reached without the proxy.
    pub(super) fn is_exception(&self, host: &str, address: SocketAddr) -> bool {
        // A proxy on another machine would interpret a loopback address as itself.
        let is_misread = is_here(address.ip()) && !is_this_machine(&self.server.host);
        is_misread || self.exceptions.includes(host, address.ip(), address.port())
    }

    /// Asks the proxy, over the open connection `stream`, for a tunnel to `address`, and returns the tunnel.
    pub(super) async fn tunnel(&self, stream: Stream, address: SocketAddr) -> Result<Opened, Failure> {
        let broken = |error: BoxError| Failure::caused(Cause::ProxyFailed, format!("the proxy: {}", chain(&*error)));
        let status = match self.send_connect(stream, address).await.map_err(broken)? {
            ConnectReply::Tunnel(tunnel) => return Ok(tunnel),
            ConnectReply::Refused(status) => status,
        };

        let cause = match status.as_u16() {
            401 | 407 => Cause::ProxyCredentials,
            400..=499 => Cause::ProxyDenied,
            _ => Cause::ProxyFailed,
        };
        Err(Failure::caused(
            cause,
            format!("the proxy responded to CONNECT with {status}"),
        ))
    }

    /// Sends a CONNECT request for `address` on `stream`, an open connection to the proxy, and waits for the reply.
    async fn send_connect(&self, stream: Stream, address: SocketAddr) -> Result<ConnectReply, BoxError> {
        let authority = address.to_string();
        let mut request = Request::connect(&authority)
            .header(HOST, &authority)
            .header(USER_AGENT, AGENT);
        if let Some(authorization) = &self.server.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new())?;

        let mut builder = http1::Builder::new();
        // Some proxies recognise header names only in title case.
        builder.title_case_headers(true).max_buf_size(PROXY_ANSWER_BYTES_MAX);
        let (mut sender, connection) = builder.handshake(stream).await?;

        let open_tunnel = async {
            let response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Ok(ConnectReply::Refused(response.status()));
            }

            // Take the TCP stream back from hyper, with any bytes that it has read beyond the response.
            let parts = hyper::upgrade::on(response).await?.downcast::<Stream>();
            let parts = parts.map_err(|_| "the tunnel is not a TCP connection")?;
            Ok(ConnectReply::Tunnel((parts.io, parts.read_buf)))
        };

        // hyper makes progress on the request only while its connection is polled. This future never completes, so
        // `open_tunnel` always provides the result.
        let drive_connection = async {
            // A connection error can be ignored here, because the request fails with it too.
            drop(connection.with_upgrades().await);
            std::future::pending().await
        };

        tokio::select! {
            result = open_tunnel => result,
            never = drive_connection => never,
        }
    }
}

/// Returns whether the host is `localhost`, a loopback address or an unspecified address.
pub(super) fn is_this_machine(host: &Host) -> bool {
    match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => is_here((*address).into()),
        Host::Ipv6(address) => is_here((*address).into()),
    }
}

fn is_here(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || address.is_unspecified()
}
