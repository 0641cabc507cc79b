//! Parses scheme, host and port of a callback URL, for all who do not need its path.
//!
//! Each thread remembers the last one: the tasks of a batch or a burst mostly have the same, and parsing a host is a twentieth of a
//! create. The result never depends on what is remembered.

use std::cell::RefCell;
use std::rc::Rc;

use url::{ParseError, Url};

thread_local! {
    static LAST: RefCell<Option<(String, Rc<Url>)>> = const { RefCell::new(None) };
}

/// As [`Url::parse`], but everything behind the port may be missing.
pub fn origin_of(url: &str) -> Result<Rc<Url>, ParseError> {
    let start = before_path(url).unwrap_or(url);
    LAST.with_borrow_mut(|last| match last {
        Some((text, origin)) if text == start => Ok(origin.clone()),
        _ => Ok(last.insert((start.to_owned(), Url::parse(start)?.into())).1.clone()),
    })
}

/// The text up to the first slash of the path. `None` if the parser might see the end of the host elsewhere.
fn before_path(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let (_, path) = rest.split_once('/')?;
    let is_plain = rest.starts_with(|first: char| first.is_ascii_alphanumeric());
    is_plain.then(|| &url[..url.len() - path.len()])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use url::Position;

    use super::*;

    proptest! {
        #[test]
        fn the_path_changes_nothing(
            urls in prop::collection::vec(r"https?://[ab/\\\t :@?#{]{0,3}/([ab]|[ -~é\t]{0,12})", 1..40),
        ) {
            let seen = |url: &Url| (url[..Position::AfterPort].to_owned(), http::Uri::try_from(url.as_str()).is_ok());
            for url in urls {
                prop_assert_eq!(origin_of(&url).map(|url| seen(&url)), Url::parse(&url).map(|url| seen(&url)), "{}", url);
            }
        }
    }
}
