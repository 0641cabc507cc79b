//! The response headers that list the parts of a request that the endpoint has ignored.

use axum::response::Response;
use hyper::header::{HeaderName, HeaderValue};

/// The response header that lists the ignored body fields of a createTask request.
pub(crate) const FIELDS: HeaderName = HeaderName::from_static("xcron-ignored-fields");
/// The response header that lists the ignored query parameters.
pub(crate) const PARAMETERS: HeaderName = HeaderName::from_static("xcron-ignored-parameters");
/// Maximum number of ignored fields or parameters that one header lists.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Lists the first `NAMES_MAX` of `names` in a response header, replacing unsafe characters with `?`. Adds no header if
/// `names` is empty.
pub(crate) fn name_in(response: &mut Response, header: HeaderName, names: &[String]) {
    if names.is_empty() {
        return;
    }

    let names: Vec<String> = names.iter().take(NAMES_MAX).map(|name| sanitized(name)).collect();
    let value = HeaderValue::try_from(names.join(", ")).expect("it has only visible ASCII and spaces");
    response.headers_mut().insert(header, value);
}

fn sanitized(name: &str) -> String {
    name.chars()
        .take(NAME_CHARS_MAX)
        .map(|c| if c.is_ascii_graphic() && c != ',' { c } else { '?' })
        .collect()
}
