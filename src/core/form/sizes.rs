//! The limits of a callback that a stored task may exceed, because the release that stored it did not enforce them. They are checked
//! apart from the form: such a task stays valid as long as the value does not grow.

use crate::task::Callback;
use xcron_types::json::{Fault, Invalid, malformed};
use xcron_types::limits::{CONTENT_TYPE_BYTES_MAX, HEADER_BYTES_MAX, HEADERS_MAX, URL_BYTES_MAX};

/// Refuses a callback that exceeds a limit, unless it only keeps what the `stored` one has.
pub fn check(callback: &Callback, stored: Option<&Callback>) -> Result<(), Invalid> {
    let content_type = &callback.content_type;
    if content_type.as_ref().map_or(0, String::len) > CONTENT_TYPE_BYTES_MAX
        && stored.is_none_or(|stored| stored.content_type != *content_type)
    {
        return Err(malformed(format!(
            "`callback.content_type` must have at most {CONTENT_TYPE_BYTES_MAX} bytes"
        )));
    }
    if callback.header_bytes() > HEADER_BYTES_MAX.max(stored.map_or(0, Callback::header_bytes)) {
        return Err(too_many_headers());
    }
    // The form has checked the URLs as they were written. A stored secret in place of `***` makes them longer.
    match callback.urls().find(|(_, url)| url.len() > URL_BYTES_MAX) {
        Some((field, _)) => Err(Invalid::new(
            Fault::BadUrl,
            format!("`{field}` must have at most {URL_BYTES_MAX} bytes, including its stored secrets"),
        )),
        None => Ok(()),
    }
}

pub(super) fn too_many_headers() -> Invalid {
    malformed(format!(
        "`callback.headers` must have at most {HEADERS_MAX} headers and {HEADER_BYTES_MAX} bytes in total"
    ))
}
