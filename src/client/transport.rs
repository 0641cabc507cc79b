//! How one request reaches a node: over HTTP, or through a [`Transport`] of the caller.

use std::fmt;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{HeaderValue, USER_AGENT};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;

use crate::error::BoxError;

/// The body of a response, read as it arrives.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Sends one attempt of a request. Retries, timeouts and decoding are the client's job.
pub trait Transport: Send + Sync + 'static {
    /// Returns the response, whatever its status, as soon as its head has arrived.
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<http::Response<Body>, TransportError>>;
}

impl fmt::Debug for dyn Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

/// Why an attempt got no response.
#[derive(Debug)]
pub enum TransportError {
    /// The node cannot have seen the request, so any request may be sent again.
    NotSent(BoxError),
    /// The node may have received the request.
    Interrupted(BoxError),
}

/// The default transport: HTTP/1.1 with a pool of connections. It needs a Tokio runtime, and uses no proxy.
#[derive(Clone, Debug)]
pub(crate) struct Http(Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl Http {
    /// `tls` applies to `https` endpoints. An attempt that has no TCP connection after `connect_timeout` counts as not sent.
    pub(crate) fn new(tls: ClientConfig, connect_timeout: std::time::Duration) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = connector.https_or_http().enable_http1().wrap_connector(tcp);
        Self(Client::builder(TokioExecutor::new()).build(connector))
    }
}

impl Transport for Http {
    fn send(&self, mut request: http::Request<Bytes>) -> BoxFuture<'_, Result<http::Response<Body>, TransportError>> {
        // Without this header, a node could mistake a replace for one from release 0.3.0's `xcron apply`, which removes `period`.
        request
            .headers_mut()
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static("xcron-rust"));
        Box::pin(async move {
            match self.0.request(request.map(Full::new)).await {
                Ok(response) => Ok(response.map(|body| body.map_err(Into::into).boxed_unsync())),
                Err(error) if error.is_connect() => Err(TransportError::NotSent(error.into())),
                Err(error) => Err(TransportError::Interrupted(error.into())),
            }
        })
    }
}
