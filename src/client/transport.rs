//! How one request reaches a node: over HTTP, or through a [`Transport`] of the caller.

use std::fmt;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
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
pub(crate) struct Http(reqwest::Client);

impl Http {
    /// Creates the HTTP transport, with `tls` for `https` endpoints. An attempt that has no connection after
    /// `connect_timeout` counts as not sent.
    pub(crate) fn new(tls: ClientConfig, connect_timeout: std::time::Duration) -> reqwest::Result<Self> {
        let builder = reqwest::Client::builder()
            .user_agent("xcron-rust")
            .connect_timeout(connect_timeout)
            // A redirect could turn a write into a GET, whose 200 would look like the write's success.
            .redirect(reqwest::redirect::Policy::none())
            // Disable reqwest's retries: only `Sender` knows which requests are safe to repeat.
            .retry(reqwest::retry::never())
            .no_proxy()
            .http1_only()
            .tls_backend_preconfigured(tls);
        builder.build().map(Self)
    }
}

impl Transport for Http {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<http::Response<Body>, TransportError>> {
        // Strip the URL from errors, because a job's report URL is a secret.
        let cause = |error: reqwest::Error| BoxError::from(error.without_url());
        Box::pin(async move {
            let request = reqwest::Request::try_from(request).map_err(|error| TransportError::NotSent(cause(error)))?;
            match self.0.execute(request).await {
                Ok(response) => Ok(http::Response::from(response).map(|body| body.map_err(cause).boxed_unsync())),
                Err(error) if error.is_connect() => Err(TransportError::NotSent(cause(error))),
                Err(error) => Err(TransportError::Interrupted(cause(error))),
            }
        })
    }
}
