//! Size limits of a callback that a stored task may exceed. They are checked separately from other validation, so
//! that a stored task which exceeds one stays valid as long as the value does not grow.

use crate::task::Callback;
use xcron_types::json::{Fault, Invalid, malformed};
use xcron_types::limits::{CONTENT_TYPE_BYTES_MAX, HEADER_BYTES_MAX, HEADERS_MAX, URL_BYTES_MAX};

/// Rejects a callback whose content type, headers or URLs exceed their size limits.
///
/// A stored task may have a larger content type or headers. So that it can still be edited, it may keep the
/// content type of its `stored` callback, and headers up to their stored size.
pub fn check(callback: &Callback, stored: Option<&Callback>) -> Result<(), Invalid> {
    let content_type = &callback.content_type;
    let is_too_long = content_type.as_ref().map_or(0, String::len) > CONTENT_TYPE_BYTES_MAX;
    if is_too_long && stored.is_none_or(|stored| stored.content_type != *content_type) {
        return Err(malformed(format!(
            "`callback.content_type` must have at most {CONTENT_TYPE_BYTES_MAX} bytes"
        )));
    }

    let stored_header_bytes = stored.map_or(0, Callback::header_bytes);
    if callback.header_bytes() > HEADER_BYTES_MAX.max(stored_header_bytes) {
        return Err(too_many_headers());
    }

    // Parsing has checked each URL as the client sent it, but replacing `***` with a stored secret can make it longer.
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
