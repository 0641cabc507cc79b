//! The headers that name what a request had and its endpoint has ignored.

use axum::response::Response;
use hyper::header::{HeaderName, HeaderValue};

/// Names the fields of a createTask.
pub(crate) const FIELDS: HeaderName = HeaderName::from_static("xcron-ignored-fields");
/// Names parameters of the query string.
pub(crate) const PARAMETERS: HeaderName = HeaderName::from_static("xcron-ignored-parameters");
/// Limits of such a header: number of names, and characters of each name.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Adds the header if there are names: the first ones only, with a question mark for each character that a header cannot hold.
pub(crate) fn name_in(response: &mut Response, header: HeaderName, names: &[String]) {
    let plain = |name: &String| -> String {
        let kept = name.chars().take(NAME_CHARS_MAX);
        kept.map(|c| if c.is_ascii_graphic() && c != ',' { c } else { '?' })
            .collect()
    };
    let names: Vec<String> = names.iter().take(NAMES_MAX).map(plain).collect();
    if !names.is_empty() {
        let value = HeaderValue::try_from(names.join(", ")).expect("it has only visible ASCII and spaces");
        response.headers_mut().insert(header, value);
    }
}
