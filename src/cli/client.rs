//! Sends single requests to a node's API, and says what an error answer means. `online.rs` adds what commands need; `dev/` uses
//! this directly.
//!
//! `bench` has its own client, because it must count requests with an unknown result.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore, crypto};

use crate::cli::exit::{CliError, Exit, usage};
use xcron_runtime::trust::{Trust, certificates_in};
use xcron_types::text::escaped;

/// Longest time for an answer. `/v1/cluster` waits up to a second for each node that does not answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How many characters of an unexpected answer are shown.
const SHOWN_CHARS_MAX: usize = 200;
/// Largest answer in bytes: enough for thousands of nodes and groups.
const ANSWER_BYTES_MAX: usize = xcron_types::limits::PEER_PARTS_BYTES_MAX;

/// A client for the API of one node.
#[derive(Clone, Debug)]
pub(super) struct Client {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

/// How a user proves who they are, and which certificates they trust.
#[derive(Clone, Debug, Default)]
pub(super) struct Credentials {
    pub(super) token: Option<String>,
    /// Certificates in PEM that are trusted besides those of the machine.
    pub(super) ca_file: Option<PathBuf>,
}

impl Client {
    /// A client for this API. Only one with https reads certificates.
    pub(super) fn new(api: &str, credentials: &Credentials) -> anyhow::Result<Self> {
        let tls = if api.starts_with("https://") {
            trusted(credentials.ca_file.as_deref())?
        } else {
            ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()?
                .with_root_certificates(RootCertStore::empty())
                .with_no_client_auth()
        };
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = connector.https_or_http().enable_http1().build();
        let bearer = |token: &String| HeaderValue::try_from(format!("Bearer {token}"));
        let authorization = credentials.token.as_ref().map(bearer).transpose();
        Ok(Self {
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            authorization: authorization.map_err(|_| usage("the token has a character that no header may have"))?,
        })
    }

    pub(super) fn has_token(&self) -> bool {
        self.authorization.is_some()
    }

    /// Sends a request and reads the answer. An error status is an error.
    pub(super) async fn send(&self, url: &str, method: Method, body: Bytes) -> anyhow::Result<Bytes> {
        let (status, headers, body) = self.ask(url, method, HeaderMap::new(), body).await?;
        success(url, status, &headers, body)
    }

    /// Sends a request and reads the answer, whatever its status.
    pub(super) async fn ask(
        &self,
        url: &str,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, HeaderMap, Bytes)> {
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            .body(Full::new(body))
            .with_context(|| {
                CliError::new(
                    Exit::Usage,
                    format!("{url} is not the URL of a node's API, such as http://127.0.0.1:8000"),
                )
            })?;
        *request.headers_mut() = headers;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        let exchange = async {
            let response = self
                .http
                .request(request)
                .await
                .map_err(|error| unanswered(url, error))?;
            let (status, headers) = (response.status(), response.headers().clone());
            let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|error| {
                let complaint = CliError::new(Exit::Unavailable, format!("the answer of {url} is not whole"));
                anyhow::anyhow!(error).context(complaint)
            })?;
            anyhow::Ok((status, headers, body.to_bytes()))
        };
        tokio::time::timeout(ANSWER_TIMEOUT, exchange).await.with_context(|| {
            let seconds = ANSWER_TIMEOUT.as_secs();
            CliError::new(Exit::Unavailable, format!("{url} did not answer within {seconds} s"))
                .next("'xcron cluster status' with --api of another node says what is wrong")
        })?
    }
}

/// The error for a request without an answer.
fn unanswered(url: &str, error: legacy::Error) -> anyhow::Error {
    let complaint = if !error.is_connect() {
        CliError::new(Exit::Unavailable, format!("{url} broke off without an answer"))
    } else if is_tls(&error) {
        CliError::new(Exit::Unavailable, format!("no safe connection to {url}"))
            .next("does the node speak https with a certificate for this name that you trust? Name its authority with --ca-file")
    } else {
        CliError::new(Exit::Unavailable, format!("cannot reach {url}"))
            .next("is a node running there? 'xcron' starts one; the API of another one: --api")
    };
    anyhow::Error::new(error).context(complaint)
}

/// Whether the server was reached, and its certificate or its TLS is the problem.
fn is_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    // The source of an I/O error leaves out the error that it wraps.
    let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match wrapped {
        Some(wrapped) => is_tls(wrapped),
        None => error.is::<rustls::Error>() || error.source().is_some_and(is_tls),
    }
}

/// TLS that trusts the certificates of this machine, and those in the file.
fn trusted(ca_file: Option<&Path>) -> anyhow::Result<ClientConfig> {
    let extra = match ca_file {
        None => Vec::new(),
        Some(path) => {
            let pem = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            certificates_in(&pem).ok_or_else(|| usage(format!("{} holds no certificate in PEM", path.display())))?
        }
    };
    let provider = Arc::new(crypto::ring::default_provider());
    let verifier = Trust::new(extra, provider.clone())
        .context("this machine has no trusted certificates: install ca-certificates, or name some with --ca-file")?;
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Ok(config.with_no_client_auth())
}

/// Whether the node may have got the request that failed with this error.
pub(super) fn may_have_been_sent(error: &anyhow::Error) -> bool {
    let sending = error.chain().find_map(|cause| cause.downcast_ref::<legacy::Error>());
    let is_unavailable = error
        .downcast_ref::<CliError>()
        .is_some_and(|complaint| complaint.exit == Exit::Unavailable);
    is_unavailable && !sending.is_some_and(legacy::Error::is_connect)
}

/// The body of a successful answer. Any other answer is an error with its exit code and advice.
pub(super) fn success(url: &str, status: StatusCode, headers: &HeaderMap, body: Bytes) -> anyhow::Result<Bytes> {
    if status.is_success() {
        return Ok(body);
    }
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let words = ["detail", "message", "reason"];
    let Some(words) = words.iter().find_map(|field| json[*field].as_str()) else {
        let shown = first_line(&body);
        return Err(
            CliError::new(Exit::of(status), format!("{url} answered {status}: {shown:?}"))
                .next("is that the API of a node? --api names another one")
                .into(),
        );
    };
    let mut complaint = CliError::new(Exit::of(status), escaped(words));
    let wait = headers.get(RETRY_AFTER).and_then(|seconds| seconds.to_str().ok());
    complaint.next = match (wait, json["code"].as_str()) {
        (Some(seconds), _) => Some(format!("wait {seconds} s, and try again")),
        (None, Some(code)) => advice(code).map(str::to_owned),
        (None, None) => None,
    };
    Err(complaint.into())
}

/// What to do after an error with this `code`, in terms of the command line.
fn advice(code: &str) -> Option<&'static str> {
    Some(match code {
        "unauthorised" => {
            "set XCRON_TOKEN, or name a file with --token-file; on a node's machine 'xcron token operator' prints one"
        }
        "not_allowed" => "'xcron token whoami' shows what your token allows",
        "token_not_found" => "'xcron token list' shows which tokens there are",
        "task_not_found" => "'xcron task list' shows which tasks there are",
        "id_taken" => {
            "'xcron task show ID' shows what has the id, 'xcron task update ID' changes it; or choose another --id"
        }
        "deleted" => "choose another --id: this one is free again when the retention of the deleted task ends",
        "finished" => "'xcron task run ID' fires it once more, 'xcron task update ID' gives it a new schedule",
        "firing" => "try again when the fire has its outcome: 'xcron task explain ID' says how far it is",
        "past" => "--after 5s counts from now; an instant without an offset of its own ends with Z and is UTC",
        "bad_schedule" => "'xcron cron next LINE --human' tries a crontab line without a node",
        "node_not_found" => "'xcron cluster status' lists the nodes",
        "unavailable" => "'xcron cluster status' says what is wrong",
        _ => return None,
    })
}

/// The first line of a text that no node writes.
fn first_line(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let line = text.trim().lines().next().unwrap_or_default();
    line.chars().take(SHOWN_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use super::*;
    use crate::cli::exit::explain;

    fn refused(status: u16, body: &str) -> (String, ExitCode) {
        let status = StatusCode::from_u16(status).expect("a status");
        let body = Bytes::copy_from_slice(body.as_bytes());
        explain(&success("http://a", status, &HeaderMap::new(), body).expect_err("refused"))
    }

    #[test]
    fn a_refusal_says_why_and_what_to_do_next() {
        let (text, code) = refused(
            404,
            r#"{"title":"t","detail":"no task has this id","code":"task_not_found"}"#,
        );
        assert_eq!(code, ExitCode::from(3));
        assert_eq!(
            text,
            "xcron: no task has this id\n  next: 'xcron task list' shows which tasks there are"
        );
        let (text, _) = refused(404, r#"{"code":404,"message":"no such path"}"#);
        assert_eq!(text, "xcron: no such path");
    }

    #[test]
    fn an_answer_that_is_not_of_a_node_is_shown_in_short() {
        let page = format!("<html>{}\n<p>", "x".repeat(5_000));
        let (shown, code) = refused(502, &page);
        assert!(shown.len() < 400 && shown.contains("the API of a node?"), "{shown}");
        assert_eq!(code, ExitCode::from(5));
    }

    #[test]
    fn a_limit_says_how_long_to_wait() {
        let headers = HeaderMap::from_iter([(RETRY_AFTER, hyper::header::HeaderValue::from_static("7"))]);
        let body = Bytes::from_static(br#"{"detail":"too many","code":"too_many_requests"}"#);
        let error = success("http://a", StatusCode::TOO_MANY_REQUESTS, &headers, body).expect_err("refused");
        let (text, code) = explain(&error);
        assert!(text.ends_with("next: wait 7 s, and try again"), "{text}");
        assert_eq!(code, ExitCode::from(7));
    }
}
