//! The frame of the pages that the node shows to people: the dashboard's style sheet, no script, and nothing from another host.

use std::fmt::Write;

use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};

use crate::http::output::{Output, media_response};
use crate::http::signature::Signature;
use crate::openapi::resources::RESOURCES;
use xcron_dashboard::asset_path;

const MEDIA_TYPE: &str = "text/html; charset=utf-8";
const POLICY: &str =
    "default-src 'none'; style-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A whole page, and its status.
pub(super) struct Html<const STATUS: u16>(String);

impl<const STATUS: u16> Html<STATUS> {
    /// `body` is HTML. The sidebar highlights `path`.
    pub(super) fn new(path: &str, title: &str, body: &str) -> Self {
        let (style, icon, title) = (asset_path("style.css"), asset_path("icon.svg"), escaped(title));
        Self(format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title} · xcron API</title>\n\
             <link rel=\"icon\" href=\"{icon}\">\n<link rel=\"stylesheet\" href=\"{style}\">\n</head>\n<body>\n\
             <nav id=\"menu\" class=\"sidebar\" popover aria-label=\"API reference\">\n\
             <a class=\"brand\" href=\"/\"><img src=\"{icon}\" alt=\"\" width=\"26\" height=\"26\">xcron</a>\n{}</nav>\n\
             <header class=\"top\"><button class=\"opener\" popovertarget=\"menu\">Menu</button><strong>API reference</strong>\
             <span class=\"grow\"></span><a class=\"button\" href=\"/\">Dashboard</a></header>\n\
             <main class=\"reference\">\n{body}</main>\n</body>\n</html>\n",
            sidebar(path)
        ))
    }
}

fn sidebar(current: &str) -> String {
    let link = |path: &str, text: &str| {
        let mark = if path == current { " aria-current=\"page\"" } else { "" };
        format!("<a href=\"{path}\"{mark}>{text}</a>\n")
    };
    let mut links = format!("<p>Start</p>\n{}<p>Resources</p>\n", link("/docs", "Introduction"));
    links.extend(
        RESOURCES
            .iter()
            .map(|resource| link(&format!("/docs/{}", resource.name), resource.title)),
    );
    // Writing to a `String` cannot fail.
    let _ = write!(
        links,
        "<p>More</p>\n{}{}",
        link("/problems", "Problems"),
        link("/openapi.json", "OpenAPI")
    );
    links
}

impl<const STATUS: u16> Output for Html<STATUS> {
    fn describe(signature: &mut Signature) {
        signature.media(STATUS, MEDIA_TYPE);
    }

    fn into_response(self) -> Response {
        let mut response = media_response(StatusCode::from_u16(STATUS).expect("a status"), MEDIA_TYPE, self.0);
        response
            .headers_mut()
            .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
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
