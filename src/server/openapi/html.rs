//! The frame of the pages that the node shows to people: one style sheet, no script, and nothing from another host.

use std::sync::LazyLock;

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use sha2::{Digest, Sha256};

use crate::http::output::{Output, media_response};
use crate::http::signature::Signature;

const MEDIA_TYPE: &str = "text/html; charset=utf-8";
const STYLE: &str = include_str!("style.css");

/// Nothing is allowed except this style sheet.
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let digest = STANDARD.encode(Sha256::digest(STYLE));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{digest}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    HeaderValue::try_from(policy).expect("letters, digits and signs")
});

/// A whole page, and its status.
pub(super) struct Html<const STATUS: u16>(String);

impl<const STATUS: u16> Html<STATUS> {
    /// `body` is HTML.
    pub(super) fn new(title: &str, body: &str) -> Self {
        Self(format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{}</title>\n<style>{STYLE}</style>\n\
             </head>\n<body>\n<nav><a href=\"/\">xcron</a> <a href=\"/docs\">API</a> <a href=\"/problems\">Problems</a></nav>\n\
             <main>\n{body}</main>\n</body>\n</html>\n",
            escaped(title)
        ))
    }
}

impl<const STATUS: u16> Output for Html<STATUS> {
    fn describe(signature: &mut Signature) {
        signature.media(STATUS, MEDIA_TYPE);
    }

    fn into_response(self) -> Response {
        let mut response = media_response(StatusCode::from_u16(STATUS).expect("a status"), MEDIA_TYPE, self.0);
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, POLICY.clone());
        response
    }
}

/// Text for HTML, also inside of an attribute.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Prose as HTML. What stands in back quotes becomes code.
pub(super) fn prose(text: &str) -> String {
    let part = |(at, part): (usize, &str)| match at % 2 {
        0 => escaped(part),
        _ => format!("<code>{}</code>", escaped(part)),
    };
    text.split('`').enumerate().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        assert_eq!(escaped("<a b=\"c\">&'"), "&lt;a b=&quot;c&quot;&gt;&amp;&#39;");
        assert_eq!(prose("a `<b>` & `c`"), "a <code>&lt;b&gt;</code> &amp; <code>c</code>");
    }
}
