//! Requests and connections for alert channels and the watchdog. They obey the same rules about allowed targets as
//! callbacks, and use the same DNS resolver, proxy and certificates. The credentials file applies only to callbacks.

use std::io;
use std::pin::pin;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use url::Url;

use crate::deliver::HttpDeliver;
use crate::deliver::failure::{Failure, Fault};
use crate::deliver::service::ServiceRequest;
use xcron_core::features::alerts::channel::{NotSent, ServiceReply};
use xcron_core::reason::NoAnswer;
use xcron_types::limits::CHANNEL_REPLY_BYTES_MAX;

impl HttpDeliver {
    /// Posts JSON to an alert channel on a new connection, within the usual time. Any HTTP status counts as `Ok`.
    pub(crate) async fn post(&self, url: Url, mut headers: HeaderMap, json: Vec<u8>) -> Result<ServiceReply, NotSent> {
        self.ensure_target_allowed(&url)?;

        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/json; charset=utf-8"),
        );
        let request = ServiceRequest {
            url: &url,
            headers,
            body: Some(json),
            response_bytes_max: CHANNEL_REPLY_BYTES_MAX,
        };

        match request.send(&self.0.clients).await {
            // If the body is cut short, the part that arrived is used.
            Ok(response) => Ok(ServiceReply {
                status: response.status.as_u16(),
                retry_after_ms: response.retry_after_ms,
                body: response.body.bytes,
            }),
            // The request was sent but got no response. The service may have received the message, so the error says
            // that delivery is unconfirmed.
            Err(error) if error.is_sent => Err(NotSent::unconfirmed(error.failure.in_words())),
            Err(error) => Err(to_channel_error(error.failure)),
        }
    }

    /// Sends a GET on a new connection, and expects a 2xx within the usual time. The error text omits the
    /// URL's path and query, which may contain secrets.
    pub async fn ping(&self, url: Url) -> Result<(), String> {
        self.ensure_target_allowed(&url).map_err(|refusal| refusal.cause)?;
        let request = ServiceRequest {
            url: &url,
            headers: HeaderMap::new(),
            body: None,
            // Only the status matters.
            response_bytes_max: 0,
        };

        match request.send(&self.0.clients).await {
            Ok(response) if response.status.is_success() => Ok(()),
            Ok(response) => Err(format!("the response was {}", response.status)),
            Err(error) => Err(to_channel_error(error.failure).cause),
        }
    }

    /// A connection to the host and port of an `http` URL, and the bytes that the server has already sent on it.
    pub(crate) async fn connect(&self, server: &Url) -> Result<(TcpStream, Bytes), NotSent> {
        self.ensure_target_allowed(server)?;
        let connector = self.0.clients.connector();
        let host = server.host_str().unwrap_or_default();
        let port = server.port_or_known_default().unwrap_or_default();

        let time = pin!(sleep(connector.time));
        let opened = connector.open(host, port, time);
        let (stream, early) = opened.await.map_err(to_channel_error)?;
        Ok((stream.into_inner(), early))
    }

    /// Makes the TLS handshake with the host of `server`.
    pub(crate) async fn encrypt(&self, server: &Url, stream: TcpStream) -> Result<TlsStream<TcpStream>, NotSent> {
        let failed = |error: io::Error| NotSent::transient(format!("TLS failed: {error}"));
        let host = server.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(io::Error::other(error)))?;
        let tls = TlsConnector::from(self.0.clients.connector().tls.clone());
        tls.connect(name, stream).await.map_err(failed)
    }

    fn ensure_target_allowed(&self, url: &Url) -> Result<(), NotSent> {
        if !self.0.clients.permits(url) {
            return Err(to_channel_error(Failure::new(NoAnswer::NotAllowed, "")));
        }
        Ok(())
    }
}

/// Converts a failed request into an alert channel's error. Only a forbidden address is a permanent error.
fn to_channel_error(failure: Failure) -> NotSent {
    match failure.fault {
        Fault::Failed(NoAnswer::NotAllowed) => NotSent::permanent(
            "the node's rules for targets do not allow this address or port: see fire.allow_targets and fire.deny_targets",
        ),
        _ => NotSent::transient(failure.text),
    }
}
