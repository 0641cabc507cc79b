//! Which headers a callback may have, besides those that xcron sets.

use http::{HeaderName, HeaderValue};

/// Headers that xcron sets itself, or that belong to the connection.
const HEADERS_REFUSED: [&str; 12] = [
    "connection",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "traceparent",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const HEADER_STARTS_REFUSED: [&str; 2] = ["webhook-", "xcron-"];

/// Why a callback cannot have this header, if it cannot. The name is in lower case.
pub fn header_fault(name: &str, value: &str) -> Option<&'static str> {
    let is_own = HEADERS_REFUSED.contains(&name) || HEADER_STARTS_REFUSED.iter().any(|start| name.starts_with(start));
    if is_own {
        Some("it is set by xcron")
    } else if HeaderName::from_bytes(name.as_bytes()).is_err() {
        Some("it is not a valid header name")
    } else if HeaderValue::from_bytes(value.as_bytes()).is_err() {
        Some("its value contains a character that HTTP does not allow")
    } else {
        None
    }
}
