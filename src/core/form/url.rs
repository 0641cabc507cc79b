//! Checks callback URLs. `fire` decides at each attempt whether the address is allowed.

use ::core::net::IpAddr;

use url::{Host, Url};

use crate::address::AddressKind;
use crate::origin::{LastOrigin, origin_of};
use crate::target::is_callable;
use xcron_types::limits::URL_BYTES_MAX;

/// Limits of the domain name system: bytes of a name, and of one label in it.
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

thread_local! {
    static CHECKED: LastOrigin<Result<(), UrlError>> = const { LastOrigin::none() };
}

/// Why a URL is not accepted. The message follows the name of its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("must have at most {URL_BYTES_MAX} bytes")]
    Length,
    /// A control character, or a space at the beginning or the end.
    #[error("must not contain control characters, or begin or end with a space")]
    Character,
    /// Another scheme, or none.
    #[error("must start with http:// or https://, followed by a host")]
    Scheme,
    /// A user name or a password.
    #[error("must not contain a user name or password: use the `authorization` header in `callback.headers`")]
    UserInfo,
    /// A host that is valid in a URL, but not in an HTTP request.
    #[error("has a host with a character that HTTP does not allow")]
    Unsendable,
    /// A host that no network can reach, for the given reason.
    #[error("is unreachable: {0}")]
    Never(&'static str),
    /// Another syntax error.
    #[error("is not a valid URL: {0}")]
    Syntax(url::ParseError),
}

/// Checks a URL as the client wrote it. The parser accepts many mistakes, such as missing slashes and stray spaces. They
/// would show only at the due time, so they are refused here.
pub fn check(text: &str) -> Result<(), UrlError> {
    if text.len() > URL_BYTES_MAX {
        return Err(UrlError::Length);
    }
    // Nearly all have only such bytes, and this way to look at them is much faster.
    let is_plain = text.bytes().fold(true, |all, byte| all & byte.is_ascii_graphic());
    if !is_plain && (text.chars().any(char::is_control) || text.trim() != text) {
        return Err(UrlError::Character);
    }
    CHECKED.with(|last| last.get(text, check_origin))
}

fn check_origin(text: &str) -> Result<(), UrlError> {
    let has_scheme = |scheme: &str| {
        text.get(..scheme.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    };
    let after_scheme = ["http://", "https://"]
        .iter()
        .find(|scheme| has_scheme(scheme))
        .map(|scheme| &text[scheme.len()..]);
    let Some(after_scheme) = after_scheme.filter(|rest| !rest.is_empty() && !rest.starts_with(['/', '\\'])) else {
        return Err(UrlError::Scheme);
    };
    // Searched in the text, because the parser drops an empty user name. Like the parser, this treats a backslash as a slash.
    let authority = after_scheme.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        return Err(UrlError::UserInfo);
    }
    let url = origin_of(text).map_err(UrlError::Syntax)?;
    // The same check is made again before each attempt.
    if !is_callable(&url) {
        return Err(UrlError::UserInfo);
    }
    if url.host_str().is_none_or(str::is_empty) {
        return Err(UrlError::Scheme);
    }
    if let Some(why) = never(&url) {
        return Err(UrlError::Never(why));
    }
    // The HTTP library accepts fewer hosts than the URL parser. Each attempt to such a URL would fail.
    http::Uri::try_from(url.as_str()).map_err(|_| UrlError::Unsendable)?;
    Ok(())
}

/// Why no connection to this URL is possible, if so.
fn never(url: &Url) -> Option<&'static str> {
    if url.port() == Some(0) {
        return Some("port 0 is not a valid port");
    }
    match url.host()? {
        Host::Domain(name) => {
            let name = name.strip_suffix('.').unwrap_or(name);
            if name.len() > HOST_BYTES_MAX {
                return Some("its host is longer than 253 characters");
            }
            let mut labels = name.split('.');
            if labels.clone().any(str::is_empty) {
                return Some("its host has an empty label: two dots in a row, or a leading dot");
            }
            labels
                .any(|label| label.len() > LABEL_BYTES_MAX)
                .then_some("a part of its host is longer than 63 characters")
        }
        Host::Ipv4(address) if address.is_multicast() || address.is_broadcast() => {
            Some("its host is a multicast or broadcast address")
        }
        Host::Ipv6(address) if address.is_multicast() => Some("its host is a multicast or broadcast address"),
        Host::Ipv4(address) => forbidden(address.into()),
        Host::Ipv6(address) => forbidden(address.into()),
    }
}

/// No node calls such an address, whatever its settings are.
fn forbidden(address: IpAddr) -> Option<&'static str> {
    (AddressKind::of(address) == AddressKind::Forbidden)
        .then_some("its host is a link-local address, where clouds keep the credentials of their machines")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A URL whose host has a label of this length.
    fn label(bytes: usize) -> String {
        format!("http://{}.example/", "a".repeat(bytes))
    }

    fn name(bytes: usize) -> String {
        let mut host = "a.".repeat(bytes / 2);
        host.truncate(bytes - 2);
        host.push_str("b".repeat(bytes - host.len()).as_str());
        format!("http://{host}/")
    }

    #[test]
    fn unreachable_urls_are_refused() {
        for (text, part) in [
            ("http://h:0/", "port 0"),
            ("https://a.example:0/x", "port 0"),
            ("http://a..b/", "empty label"),
            ("http://.a/", "empty label"),
            ("http://./", "empty label"),
            ("http://a.example../", "empty label"),
            (label(64).as_str(), "63"),
            (name(254).as_str(), "253"),
            ("http://224.0.0.1/", "multicast or broadcast"),
            ("http://255.255.255.255/", "multicast or broadcast"),
            ("http://[ff02::1]/", "multicast or broadcast"),
            ("http://169.254.169.254/latest", "link-local"),
            ("http://0xa9fea9fe/", "link-local"),
            ("http://[::ffff:a9fe:a9fe]/", "link-local"),
        ] {
            let error = check(text).expect_err(text);
            assert!(
                matches!(error, UrlError::Never(_)) && error.to_string().contains(part),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn good_urls_pass() {
        let longest = format!("http://h/{}", "x".repeat(URL_BYTES_MAX - 9));
        for text in [
            "http://127.0.0.1:8080/hook",
            "https://example.com",
            "HTTP://EXAMPLE.COM/a%20b?c=d#e",
            "http://[::1]:9000/x",
            "http://[2001:db8::1]/",
            "https://bücher.example/straße",
            "http://例え.jp/",
            "http://h/a b",
            "http://h/@x",
            "http://h?a@b",
            "http://h\\@x",
            "http://a_b.example/{c}|^`\"<>[]?{c}|^`\"<>[]#{c}",
            "http://0x7f.1/",
            "http://127.1:65535",
            "http://a.example./",
            "http://0.0.0.0:9/",
            &label(63),
            &name(253),
            &longest,
        ] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn bad_urls_are_refused_with_the_right_reason() {
        let too_long = format!("http://h/{}", "x".repeat(URL_BYTES_MAX - 8));
        for (text, error) in [
            (too_long.as_str(), UrlError::Length),
            ("http://h/\r\nx: y", UrlError::Character),
            ("http://h/\0", UrlError::Character),
            ("ht\ttp://h/", UrlError::Character),
            ("http://h/\u{85}", UrlError::Character),
            (" http://h/", UrlError::Character),
            ("http://h/\u{a0}", UrlError::Character),
            ("ftp://h/", UrlError::Scheme),
            ("file:///etc/passwd", UrlError::Scheme),
            ("javascript:alert(1)", UrlError::Scheme),
            ("example.com/hook", UrlError::Scheme),
            ("http:h", UrlError::Scheme),
            ("http:///h", UrlError::Scheme),
            ("http://\\h", UrlError::Scheme),
            ("http://", UrlError::Scheme),
            ("http://user@h/", UrlError::UserInfo),
            ("http://user:secret@h/", UrlError::UserInfo),
            ("http://:secret@h/", UrlError::UserInfo),
            ("http://@h/", UrlError::UserInfo),
            ("http://:@h", UrlError::UserInfo),
            ("http://a@b@h?c", UrlError::UserInfo),
            ("http://a{b}/", UrlError::Unsendable),
            ("http://a\"b/", UrlError::Unsendable),
            ("http://[::1/", UrlError::Syntax(url::ParseError::InvalidIpv6Address)),
            ("http://h:99999/", UrlError::Syntax(url::ParseError::InvalidPort)),
            ("http://?x", UrlError::Syntax(url::ParseError::EmptyHost)),
        ] {
            assert_eq!(check(text), Err(error), "{text}");
        }
    }
}
