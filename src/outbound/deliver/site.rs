//! A callback's origin (scheme, host and port), cached so that URLs with the same origin are parsed once.

use std::borrow::Cow;
use std::sync::Arc;

use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use url::{Position, Url};

use xcron_core::origin::{LastOrigin, plain_path, url_of};
use xcron_core::target::is_callable;

thread_local! {
    static LAST: LastOrigin<Option<Arc<Site>>> = const { LastOrigin::none() };
}

#[derive(Debug)]
pub(super) struct Site {
    /// The origin as a URL, without the callback's path.
    pub(super) url: Url,
    /// The origin to connect to. `name` is the same origin as text.
    pub(super) uri: Uri,
    pub(super) name: Arc<str>,
    /// The value of the `Host` header for requests to this origin.
    pub(super) host: HeaderValue,
}

impl Site {
    /// Returns the parsed origin of `url`, or `None` if it is not a valid callback URL.
    pub(super) fn of(url: &str) -> Option<Arc<Self>> {
        LAST.with(|last| last.get(url, Self::parse))
    }

    pub(super) fn has_tls(&self) -> bool {
        self.url.scheme() == "https"
    }

    fn parse(start: &str) -> Option<Arc<Self>> {
        let url = Url::parse(start).ok().filter(is_callable)?;
        let name = &url[..Position::BeforePath];
        Some(Arc::new(Self {
            uri: name.parse().ok()?,
            name: name.into(),
            host: url[Position::BeforeHost..Position::BeforePath].parse().ok()?,
            url,
        }))
    }
}

/// Returns the path and query for the request line, or `None` if `url` is not a valid callback URL.
pub(super) fn path_of(url: &str) -> Option<Cow<'_, str>> {
    if let Some(path) = plain_path(url) {
        return Some(path.into());
    }
    let path = PathAndQuery::try_from(&url_of(url).ok()?[Position::BeforePath..Position::AfterQuery]);
    Some(path.ok()?.as_str().to_owned().into())
}
