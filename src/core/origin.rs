//! Parses scheme, host and port of a callback URL, once for many URLs.
//!
//! Each thread remembers the last one: the tasks of a batch or a burst mostly have the same, and parsing a host is a twentieth of a
//! create. The result never depends on what is remembered.

use std::cell::RefCell;
use std::rc::Rc;

use url::{ParseError, Position, Url};

/// The latest origin that a thread has seen, and what was computed from it.
pub struct LastOrigin<T>(RefCell<Option<Known<T>>>);

struct Known<T> {
    start: String,
    /// Otherwise `start` is a whole URL.
    ends_before_path: bool,
    result: T,
}

thread_local! {
    static PARSED: LastOrigin<Result<Rc<Url>, ParseError>> = const { LastOrigin::none() };
}

impl<T: Clone> LastOrigin<T> {
    pub const fn none() -> Self {
        Self(RefCell::new(None))
    }

    /// The result of `compute` for the start of the URL, which has at least scheme, host and port. It must not depend on the rest.
    pub fn get(&self, url: &str, compute: impl FnOnce(&str) -> T) -> T {
        let mut last = self.0.borrow_mut();
        let is_its =
            |known: &&Known<T>| url.starts_with(&known.start) && (known.ends_before_path || url == known.start);
        if let Some(known) = last.as_ref().filter(is_its) {
            return known.result.clone();
        }
        let start = before_path(url);
        let known = last.insert(Known {
            start: start.unwrap_or(url).to_owned(),
            ends_before_path: start.is_some(),
            result: compute(start.unwrap_or(url)),
        });
        known.result.clone()
    }
}

/// As [`Url::parse`], but everything behind the port may be missing.
pub fn origin_of(url: &str) -> Result<Rc<Url>, ParseError> {
    PARSED.with(|last| last.get(url, |start| Url::parse(start).map(Rc::new)))
}

/// The scheme, host and port of a URL, as the API shows them.
pub fn origin_text(url: &str) -> Option<String> {
    Some(origin_of(url).ok()?.origin().ascii_serialization())
}

/// The URL parser reads a backslash as a slash.
pub(crate) const SEGMENT_ENDS: [char; 4] = ['/', '\\', '?', '#'];

/// The path, query and fragment of a URL.
pub(crate) fn after_origin(url: &str) -> &str {
    let (_, from_host) = url.split_once("://").unwrap_or_default();
    from_host.find(SEGMENT_ENDS).map_or("", |start| &from_host[start..])
}

/// As [`Url::parse`].
pub fn url_of(url: &str) -> Result<Url, ParseError> {
    let path = before_path(url).map(|start| &url[start.len() - 1..]);
    // Anything else behind the slash might be read as another host.
    let is_plain = |path: &&str| path.as_bytes().get(1).is_none_or(u8::is_ascii_alphanumeric);
    let Some(path) = path.filter(is_plain) else {
        return Url::parse(url);
    };
    let origin = origin_of(url)?;
    if &origin[Position::BeforePath..] == "/" {
        origin.join(path)
    } else {
        Url::parse(url)
    }
}

/// The bytes that no parser escapes or changes.
const PLAIN: [bool; 256] = {
    let (mut plain, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        plain[byte as usize] =
            byte.is_ascii_alphanumeric() || matches!(byte, b'+'..=b'/' | b':' | b'_' | b'~' | b'?' | b'=' | b'&');
        byte += 1;
    }
    plain
};

/// The path and query of a URL as a request has them, if they need no normalisation.
pub fn plain_path(url: &str) -> Option<&str> {
    let start = before_path(url)?;
    let path = &url[start.len() - 1..];
    let is_plain = url.bytes().all(|byte| PLAIN[usize::from(byte)]);
    let is_kept = is_plain && !start.as_bytes().contains(&b'?') && !path.as_bytes().windows(2).any(|two| two == b"/.");
    is_kept.then_some(path)
}

/// The text up to the first slash of the path. `None` if the parser might see the end of the host elsewhere.
fn before_path(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let path = &rest[rest.bytes().position(|byte| byte == b'/')? + 1..];
    let is_plain = rest.starts_with(|first: char| first.is_ascii_alphanumeric());
    is_plain.then(|| &url[..url.len() - path.len()])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_path_changes_nothing(
            urls in prop::collection::vec(r"https?://[ab/\\\t :@?#{]{0,3}/([ab]|[a/\\.?#\t ]{0,6}|[ -~é\t]{0,12})", 1..40),
        ) {
            let seen = |url: &Url| (url[..Position::AfterPort].to_owned(), http::Uri::try_from(url.as_str()).is_ok());
            for url in urls {
                prop_assert_eq!(origin_of(&url).map(|url| seen(&url)), Url::parse(&url).map(|url| seen(&url)), "{}", url);
                prop_assert_eq!(url_of(&url), Url::parse(&url), "{}", url);
            }
        }

        #[test]
        fn a_plain_path_is_what_the_parser_makes_of_it(url in r"https?://a[b?:.]{0,2}/[ab/.?=&,:+~%'# -]{0,8}") {
            if let (Some(path), Ok(parsed)) = (plain_path(&url), Url::parse(&url)) {
                prop_assert_eq!(path, &parsed[Position::BeforePath..]);
            }
        }
    }
}
