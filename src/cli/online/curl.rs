//! `--curl`: a transport that prints each request as a curl command instead of sending it.

use std::path::PathBuf;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, Response};

use crate::exit::{CliError, Exit};
use crate::print;
use xcron_client::{Body, BoxError, Transport, TransportError};
use xcron_types::text::shell_word;

pub(super) struct Curl {
    pub(super) ca_file: Option<PathBuf>,
}

/// The "error" of a request that was printed instead of sent.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the request was printed, not sent")]
struct OnlyPrinted;

/// Whether a command ended only because `--curl` printed its request. Its exit code is then 0.
pub(crate) fn is_only_printed(error: &anyhow::Error) -> bool {
    error.chain().any(<dyn std::error::Error>::is::<OnlyPrinted>)
}

impl Transport for Curl {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, TransportError>> {
        let reason: BoxError = match print(&(self.command(&request) + "\n")) {
            Ok(()) => OnlyPrinted.into(),
            Err(error) => CliError::new(Exit::Failed, format!("cannot print the request: {error}")).into(),
        };
        Box::pin(std::future::ready(Err(TransportError::NotSent(reason))))
    }
}

impl Curl {
    /// Formats the request as a curl command that can be pasted into a shell.
    fn command(&self, request: &Request<Bytes>) -> String {
        let body = String::from_utf8_lossy(request.body());
        let mut words = vec!["curl -s".to_owned()];

        // curl infers the method from the presence of a body, so only another method needs `-X`.
        let default_method = if body.is_empty() { Method::GET } else { Method::POST };
        if request.method() != default_method {
            words.push(format!("-X {}", request.method()));
        }
        words.push(shell_word(&request.uri().to_string()));

        // Refer to the token by its variable, so that the command is safe to share.
        if request.headers().contains_key(AUTHORIZATION) {
            words.push("-H \"authorization: Bearer $XCRON_TOKEN\"".to_owned());
        }
        if let Some(file) = &self.ca_file {
            words.push(format!("--cacert {}", shell_word(&file.display().to_string())));
        }

        // The content type is left out, because the API does not need it for a JSON body.
        for (name, value) in request.headers() {
            if name != AUTHORIZATION && name != CONTENT_TYPE {
                let header = format!("{name}: {}", String::from_utf8_lossy(value.as_bytes()));
                words.push(format!("-H {}", shell_word(&header)));
            }
        }
        if !body.is_empty() {
            words.push(format!("-d {}", shell_word(&body)));
        }

        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: Method, body: &'static str) -> Request<Bytes> {
        let request = Request::builder().method(method).uri("http://h:1/v1/tasks/a");
        request.body(Bytes::from(body)).expect("valid")
    }

    #[test]
    fn the_method_is_printed_only_where_curl_needs_it() {
        for (method, body, line) in [
            (Method::GET, "", "curl -s 'http://h:1/v1/tasks/a'"),
            (Method::DELETE, "", "curl -s -X DELETE 'http://h:1/v1/tasks/a'"),
            (Method::POST, "", "curl -s -X POST 'http://h:1/v1/tasks/a'"),
            (
                Method::POST,
                r#"{"n":"it's"}"#,
                r#"curl -s 'http://h:1/v1/tasks/a' -d '{"n":"it'\''s"}'"#,
            ),
            (Method::PATCH, "{}", "curl -s -X PATCH 'http://h:1/v1/tasks/a' -d '{}'"),
        ] {
            assert_eq!(Curl { ca_file: None }.command(&request(method, body)), line);
        }
    }

    #[test]
    fn headers_are_printed_but_not_the_token() {
        let mut request = request(Method::GET, "");
        for (name, value) in [("idempotency-key", "k"), ("authorization", "Bearer secret")] {
            request.headers_mut().insert(name, value.parse().expect("valid"));
        }
        assert_eq!(
            Curl { ca_file: None }.command(&request),
            r#"curl -s 'http://h:1/v1/tasks/a' -H "authorization: Bearer $XCRON_TOKEN" -H 'idempotency-key: k'"#
        );
    }
}
