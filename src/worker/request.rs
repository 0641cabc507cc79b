//! Verifies a request to the worker, and extracts the data needed to run its job. No I/O.
//!
//! The signature covers only `webhook-id`, `webhook-timestamp` and the body. The job is therefore named in the body,
//! and a run is identified by its `webhook-id` alone.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

use xcron_client::{JobHeaders, SignatureError, is_test_call, verify_callback};
use xcron_types::id::FireId;
use xcron_types::signature::SigningSecret;
use xcron_types::webhook;

/// The request headers that are passed to the command as environment variables. The list is fixed, so that an injected
/// header such as `xcron-api` cannot redirect a command that calls xcron.
const FORWARDED_HEADERS: [&str; 9] = [
    webhook::ID,
    webhook::TASK_ID,
    webhook::NAMESPACE,
    webhook::DUE,
    webhook::TRIGGER,
    webhook::PERIOD,
    webhook::ATTEMPT,
    webhook::RUN,
    webhook::GENERATION,
];

/// A parsed request whose signature is valid and recent.
#[derive(Debug)]
pub(crate) struct RunRequest {
    /// The request's `webhook-id`. It has been checked to be 32 hexadecimal digits, so it is safe to use as a file
    /// name.
    pub(crate) id: String,
    pub(crate) sent_secs: u64,
    pub(crate) is_test: bool,
    pub(crate) job: String,
    pub(crate) headers: JobHeaders,
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// The status and body of a response that refuses a request. xcron shows the body in the task's history.
#[derive(Debug)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) String);

#[derive(Deserialize)]
struct Body {
    job: String,
}

impl RunRequest {
    /// Verifies the signature of a request from xcron, and reads which job to run and where to report the result.
    pub(crate) fn parse(
        secrets: &[SigningSecret],
        now_ms: u64,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Self, Refusal> {
        authenticate(secrets, now_ms, headers, &body)?;

        let id = header(headers, webhook::ID).unwrap_or_default();
        if FireId::parse(id).is_none() {
            return Err(bad_request("webhook-id must be 32 hexadecimal digits"));
        }
        // `authenticate` has already refused a missing or malformed timestamp.
        let timestamp = header(headers, webhook::TIMESTAMP).unwrap_or_default();

        Ok(Self {
            id: id.to_owned(),
            sent_secs: timestamp.parse().unwrap_or_default(),
            job: job_name(&body)?,
            is_test: is_test_call(headers).map_err(bad_request)?,
            headers: JobHeaders::parse(headers).map_err(bad_request)?,
            variables: forwarded_variables(headers),
            body,
        })
    }

    /// Adds an environment variable for the command.
    pub(crate) fn set_variable(&mut self, name: &str, value: impl Display) {
        self.variables.push((name.to_owned(), format!("{value}")));
    }
}

fn bad_request(reason: impl Display) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, format!("{reason}"))
}

fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn job_name(body: &[u8]) -> Result<String, Refusal> {
    if body.starts_with(b"\"") {
        return Err(bad_request(
            "the body is a JSON string, but must be an object that names a job: remove the quotes around it",
        ));
    }

    match serde_json::from_slice(body) {
        Ok(Body { job }) => Ok(job),
        Err(_) => Err(bad_request(
            r#"the body must be JSON that names a job, such as {"job":"backup"}"#,
        )),
    }
}

fn forwarded_variables(headers: &HeaderMap) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    for name in FORWARDED_HEADERS {
        if let Some(value) = header(headers, name) {
            variables.push((name.to_uppercase().replace('-', "_"), value.to_owned()));
        }
    }
    variables
}

/// Accepts a request that has a recent signature by any of the `secrets`.
fn authenticate(secrets: &[SigningSecret], now_ms: u64, headers: &HeaderMap, body: &[u8]) -> Result<(), Refusal> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms);

    for secret in secrets {
        match verify_callback(secret, headers, body, now) {
            Ok(()) => return Ok(()),
            Err(SignatureError::Mismatch) => {}
            Err(error) => return Err(unauthorized(&error)),
        }
    }
    Err(unauthorized(&SignatureError::Mismatch))
}

fn unauthorized(error: &SignatureError) -> Refusal {
    let advice = match error {
        SignatureError::Header(_) => "only signed requests of xcron are accepted",
        SignatureError::Mismatch => {
            "the worker needs what 'xcron secret' prints for the task's URL (or `sign_with`) and namespace"
        }
        SignatureError::Stale => "check the worker's clock",
    };
    Refusal(StatusCode::UNAUTHORIZED, format!("{error}: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";
    const BODY: &str = r#"{"job":"a","n":1}"#;

    /// Signs a request with `secret` at second 1000, and parses it as a worker with the secrets `old` and `new`.
    fn parse(secret: &str, id: &str, body: &'static str, now_secs: u64) -> Result<RunRequest, Refusal> {
        let signature = SigningSecret::new(secret.as_bytes()).sign(id, "1000", body.as_bytes());
        let headers = [
            ("webhook-id", id),
            ("webhook-timestamp", "1000"),
            ("webhook-signature", &signature),
            ("xcron-report-url", &format!("http://a/v1/reports/{id}.x")),
            ("xcron-task-id", "t"),
            ("xcron-period", "2027-03"),
            ("xcron-api", "http://b"),
        ];
        let headers = headers.map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
        let secrets = [b"old", b"new"].map(|secret| SigningSecret::new(secret));
        RunRequest::parse(&secrets, now_secs * 1_000, &HeaderMap::from_iter(headers), body.into())
    }

    #[test]
    fn either_secret_is_accepted_and_only_known_headers_become_variables() {
        for secret in ["old", "new"] {
            let request = parse(secret, ID, BODY, 1_000).expect("authentic");
            let variables = [
                ("WEBHOOK_ID".to_owned(), ID.to_owned()),
                ("XCRON_TASK_ID".to_owned(), "t".to_owned()),
                ("XCRON_PERIOD".to_owned(), "2027-03".to_owned()),
            ];
            assert_eq!((request.job.as_str(), &request.variables[..]), ("a", &variables[..]));
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (result, status, cause) in [
            (parse("other", ID, BODY, 1_000), 401, "no signature matches"),
            (parse("new", ID, BODY, 1_301), 401, "clock"),
            (parse("new", "../lock", BODY, 1_000), 401, "no signature matches"),
            (parse("new", "/run/lock", BODY, 1_000), 400, "webhook-id"),
            (parse("new", ID, r#"{"command":"ls"}"#, 1_000), 400, "names a job"),
            (parse("new", ID, r#""{}""#, 1_000), 400, "remove the quotes"),
        ] {
            let Refusal(actual, text) = result.expect_err(cause);
            assert!(actual == status && text.contains(cause), "{actual} {text}");
        }
    }
}
