//! Classifies HTTP client, TLS and system errors for requests that got no response.
//!
//! A failure is either a reason to store in the task's history or a local resource shortage, together with a text for
//! the log.

use std::error::Error;
use std::io;

use rustix::io::Errno;
use rustls::{AlertDescription, CertificateError, InvalidMessage};

use crate::deliver::LocalLimit;
use crate::deliver::names::{LookupError, NotAllowed};
use xcron_core::reason::{Cause, NoAnswer};

type AnyError = dyn Error + 'static;

/// A boxed error of any type that occurred while making a request.
pub(super) type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failure {
    pub(super) fault: Fault,
    /// Description for the log. Never contains credentials, or a URL's path or query.
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// This node lacked a resource. That says nothing about the target.
    Lacks(LocalLimit),
    Failed(NoAnswer),
}

impl Failure {
    pub(super) fn new(kind: NoAnswer, text: impl Into<String>) -> Self {
        Self {
            fault: Fault::Failed(kind),
            text: text.into(),
        }
    }

    pub(super) fn caused(cause: Cause, text: impl Into<String>) -> Self {
        Self::new(NoAnswer::Caused(cause), text)
    }

    /// Classifies an error. `is_sent` means that part of the request may already have been sent.
    pub(super) fn of(error: &AnyError, is_sent: bool) -> Self {
        let fault = if is_sent {
            Fault::Failed(classify_error_after_sending(error))
        } else if let Some(known) = causes_of_type::<Self>(error).next() {
            return known.clone();
        } else if let Some(limit) = local_limit(error) {
            Fault::Lacks(limit)
        } else {
            Fault::Failed(classify_error_before_sending(error))
        };

        let text = chain(error);
        Self { fault, text }
    }

    /// Classifies an error from before any part of the request was sent.
    pub(super) fn unsent(error: &AnyError) -> Self {
        Self::of(error, false)
    }

    /// Attributes the failure to `who`, a server that the attempt depends on, such as the proxy. A local resource
    /// shortage keeps its classification.
    pub(super) fn at(self, who: &str, cause: Cause) -> Self {
        let fault = match self.fault {
            Fault::Lacks(_) => self.fault,
            Fault::Failed(_) => Fault::Failed(NoAnswer::Caused(cause)),
        };
        let text = format!("{who}: {}", self.text);
        Self { fault, text }
    }

    /// Formats the failure for the task's history: a plain summary, followed by the underlying error messages.
    pub(super) fn in_words(&self) -> String {
        let summary = match self.fault {
            Fault::Failed(NoAnswer::Dns) => "cannot resolve the host name",
            Fault::Failed(NoAnswer::Refused) => "connection refused",
            Fault::Failed(NoAnswer::Unreachable) | Fault::Lacks(LocalLimit::Route) => "no route to the host",
            Fault::Failed(NoAnswer::Reset) => "the connection was closed before a response",
            Fault::Failed(NoAnswer::BadAnswer) => "the response is not valid HTTP",
            Fault::Failed(NoAnswer::Caused(cause)) if is_tls_cause(cause) => "the TLS handshake failed",
            _ => "",
        };

        // Drop the generic prefixes that the HTTP clients add to every error.
        let is_noise = |part: &&str| *part == "error sending request" || part.starts_with("client error (");
        let parts = [summary].into_iter().chain(self.text.split(": "));
        let parts: Vec<&str> = parts.filter(|part| !part.is_empty() && !is_noise(part)).collect();
        parts.join(": ")
    }

    /// Returns whether the connection was closed before a response arrived.
    pub(super) fn is_reset(&self) -> bool {
        self.fault == Fault::Failed(NoAnswer::Reset)
    }

    /// Whether the attempt got as far as trying one of the target's IP addresses. False if it failed earlier, for
    /// example at the DNS lookup, the OAuth token request or the connection to the proxy.
    pub(super) fn has_tried_target(&self) -> bool {
        let Fault::Failed(kind) = self.fault else { return true };
        let is_before = matches!(
            kind,
            NoAnswer::Caused(Cause::TokenFailed | Cause::TokenRefused | Cause::ProxyUnreachable)
        );
        !is_before && self.suggests_stale_dns()
    }

    /// For an unsent request, returns whether the failure suggests that the cached DNS addresses are out of date.
    pub(super) fn suggests_stale_dns(&self) -> bool {
        match self.fault {
            Fault::Failed(kind) => !matches!(kind, NoAnswer::Dns | NoAnswer::BadUrl | NoAnswer::NotAllowed),
            Fault::Lacks(limit) => limit == LocalLimit::Route,
        }
    }
}

/// Formats an error followed by all its causes, because the outermost message alone often says only "error sending
/// request".
pub(super) fn chain(error: &AnyError) -> String {
    let errors = std::iter::successors(Some(error), |error| (*error).source());
    errors.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Returns the local resource, such as file descriptors or ports, whose shortage caused `error`. `None` if the error
/// has another cause.
fn local_limit(error: &AnyError) -> Option<LocalLimit> {
    let code = match causes_of_type::<LookupError>(error).next() {
        Some(LookupError::Local(code)) => *code,
        _ => causes_of_type::<io::Error>(error).find_map(io::Error::raw_os_error)?,
    };
    Some(match Errno::from_raw_os_error(code) {
        Errno::MFILE | Errno::NFILE => LocalLimit::Files,
        Errno::NOBUFS | Errno::NOMEM => LocalLimit::Memory,
        Errno::ADDRNOTAVAIL => LocalLimit::Ports,
        // `AFNOSUPPORT` comes from a kernel without IPv6.
        Errno::NETUNREACH | Errno::NETDOWN | Errno::AFNOSUPPORT => LocalLimit::Route,
        _ => return None,
    })
}

/// Classifies an error from before the first byte of the request was sent, trying the most specific causes first.
fn classify_error_before_sending(error: &AnyError) -> NoAnswer {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, HostUnreachable, UnexpectedEof};

    if causes_of_type::<reqwest::Error>(error).any(reqwest::Error::is_builder) {
        // The request could not be built, for example because its host is valid in a URL but not in an HTTP request.
        return NoAnswer::BadUrl;
    }
    if causes_of_type::<NotAllowed>(error).next().is_some() {
        return NoAnswer::NotAllowed;
    }
    if causes_of_type::<LookupError>(error).next().is_some() {
        return NoAnswer::Dns;
    }
    if is_timeout(error) {
        return NoAnswer::ConnectTimeout;
    }
    if let Some(tls_error) = causes_of_type::<rustls::Error>(error).next() {
        return NoAnswer::Caused(tls_cause(tls_error));
    }

    let innermost_io_error = causes_of_type::<io::Error>(error).last();
    match innermost_io_error.map(io::Error::kind) {
        Some(ConnectionRefused) => NoAnswer::Refused,
        Some(HostUnreachable) => NoAnswer::Unreachable,
        Some(ConnectionReset | ConnectionAborted) => NoAnswer::Reset,
        // A TCP connect never fails with `UnexpectedEof`, so the target closed the connection during the TLS handshake.
        Some(UnexpectedEof) => NoAnswer::Caused(Cause::Handshake),
        _ => NoAnswer::Connect,
    }
}

/// Classifies an error from after the target may have received part of the request.
fn classify_error_after_sending(error: &AnyError) -> NoAnswer {
    if is_timeout(error) {
        return NoAnswer::Timeout;
    }

    // A client certificate can be rejected after the request was sent, because a TLS 1.3 client does not wait for the
    // server's check.
    if causes_of_type::<rustls::Error>(error).any(|tls_error| tls_cause(tls_error) == Cause::ClientCertificate) {
        return NoAnswer::Caused(Cause::ClientCertificate);
    }

    if is_closed(error) {
        NoAnswer::Reset
    } else if causes_of_type::<hyper::Error>(error).any(hyper::Error::is_parse) {
        NoAnswer::BadAnswer
    } else {
        NoAnswer::Other
    }
}

/// Maps a TLS error to the cause shown to users, telling a bad server certificate from a rejected client certificate.
fn tls_cause(error: &rustls::Error) -> Cause {
    use AlertDescription as Alert;
    use CertificateError as Certificate;
    match error {
        rustls::Error::InvalidCertificate(fault) => match fault {
            // `BadSignature` means that the issuer has a trusted authority's name but a different key.
            Certificate::UnknownIssuer | Certificate::BadSignature => Cause::CertificateUntrusted,
            Certificate::Expired | Certificate::ExpiredContext { .. } => Cause::CertificateExpired,
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => Cause::CertificateNotYetValid,
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => Cause::CertificateName,
            _ => Cause::CertificateInvalid,
        },
        // The server sends these alerts when it rejects, or misses, this node's certificate.
        rustls::Error::AlertReceived(
            Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnknownCA
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate,
        ) => Cause::ClientCertificate,
        // The server speaks another protocol, such as plain HTTP.
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            Cause::NotTls
        }
        _ => Cause::Handshake,
    }
}

fn is_tls_cause(cause: Cause) -> bool {
    let category = cause.of();
    category == NoAnswer::Tls
}

fn is_timeout(error: &AnyError) -> bool {
    let is_late = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    causes_of_type(error).any(reqwest::Error::is_timeout) || causes_of_type(error).any(is_late)
}

/// Whether the error means that the target closed the connection, either gracefully or with a reset.
fn is_closed(error: &AnyError) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let is_http_closed =
        |error: &hyper::Error| error.is_incomplete_message() || error.is_canceled() || error.is_closed();
    let is_socket_closed = |error: &io::Error| {
        matches!(
            error.kind(),
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
        )
    };
    causes_of_type(error).any(is_http_closed) || causes_of_type(error).any(is_socket_closed)
}

/// Yields every error of type `E` in the cause chain, including those wrapped in an `io::Error`, which `source` skips.
fn causes_of_type<E: Error + 'static>(error: &AnyError) -> impl Iterator<Item = &E> {
    let all = std::iter::successors(Some(error), |error: &&AnyError| {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        match inner {
            Some(inner) => Some(inner as &AnyError),
            None => (*error).source(),
        }
    });
    all.filter_map(AnyError::downcast_ref)
}
