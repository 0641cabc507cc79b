//! Refuses requests before they reach a route: requests with a bad `Host` or an unknown transfer coding, and requests that a
//! foreign web page has sent.
//!
//! On loopback the API needs no token, and a browser lets any web page send requests to any address that the machine can
//! reach. `Origin` and `Sec-Fetch-Site` identify such a page. If the page's owner lets a domain name resolve to this machine
//! (DNS rebinding), the name in `Host` identifies it.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use axum::response::Response;
use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN, TRANSFER_ENCODING};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Version};
use uuid::Uuid;

use crate::http::error::ApiError;
use crate::http::operation::{ALIVE_PATH, READY_PATH};
use xcron_types::jobs::REPORTS_PATH;
use xcron_types::problem::Code;

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");

/// What the checks compare a request with.
#[derive(Clone, Debug)]
pub struct Guard {
    /// The server listens on loopback only. A request with another host name in `Host` is then suspicious.
    pub is_loopback: bool,
    /// Names that `Host` may have on loopback, besides `localhost` and its like. In lower case. A name that begins with a dot
    /// allows all names below it.
    pub hosts: Arc<[String]>,
}

/// A connection's first `Host`, if that is acceptable for every path. Clients repeat it in every request.
#[derive(Debug, Default)]
pub(crate) struct AcceptedHost(OnceLock<Option<Box<[u8]>>>);

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Refused {
    /// `Host` is missing, repeated, or not a host.
    Host,
    /// The transfer coding is not supported.
    Coding,
    /// A web page of another origin sent the request.
    Origin,
    /// `Host` has a name that this server does not accept.
    Name(String),
}

impl Guard {
    /// Whether the request passes without the full checks of [`Self::refuse`]: it has the connection's accepted `Host`,
    /// and nothing else for which a request can be refused.
    pub(crate) fn is_ordinary<B>(&self, request: &Request<B>, accepted: &AcceptedHost) -> bool {
        let mut given_host = None;
        for (name, value) in request.headers() {
            if name == ORIGIN || name == TRANSFER_ENCODING || name == SEC_FETCH_SITE {
                return false;
            }
            if name == HOST && given_host.replace(value.as_bytes()).is_some() {
                return false;
            }
        }
        let Some(given_host) = given_host else { return false };

        let accepted = accepted
            .0
            .get_or_init(|| match host(request.headers(), request.version()) {
                Ok(Some(host)) if !self.is_loopback || self.is_own(&host) => Some(given_host.into()),
                _ => None,
            });
        accepted.as_deref() == Some(given_host) && request.uri().authority().is_none()
    }

    /// The response to a request that is refused. `None` if the request may pass. `is_proxied`: a trusted proxy has forwarded it.
    pub(crate) fn refuse<B>(&self, request: &Request<B>, is_proxied: bool, id: Uuid) -> Option<Response> {
        let refused = self.check(request, is_proxied).err()?;
        let (code, message) = match refused {
            Refused::Host => (
                Code::BadHost,
                "the request must have exactly one valid Host header".to_owned(),
            ),
            Refused::Coding => (
                Code::NotImplemented,
                "only Transfer-Encoding: chunked is supported".to_owned(),
            ),
            Refused::Origin => (
                Code::ForeignOrigin,
                "cross-origin requests from a web page are not allowed (Origin or Sec-Fetch-Site)".to_owned(),
            ),
            Refused::Name(name) => (
                Code::ForeignHost,
                format!(
                    "Host {name:?} is not allowed, because this node listens only on loopback: use 127.0.0.1, [::1] or localhost, or \
                     add the name to allowed_hosts"
                ),
            ),
        };
        Some(ApiError::new(code, message).refusal(request.uri().path(), id))
    }

    fn check<B>(&self, request: &Request<B>, is_proxied: bool) -> Result<(), Refused> {
        let headers = request.headers();
        if !knows_codings(headers) {
            return Err(Refused::Coding);
        }
        let host = host(headers, request.version())?;
        // Its signature is all that a report needs, and it may come through any name in `public_url`.
        if request.method() == Method::POST && request.uri().path().starts_with(REPORTS_PATH) {
            return Ok(());
        }
        let host = request.uri().authority().cloned().or(host);
        let lower = host.as_ref().map(|host| lower_case(host.as_str()));
        if is_foreign_page(headers, lower.as_deref(), is_proxied) && !is_visit(request) {
            return Err(Refused::Origin);
        }
        // Balancers send these with the name of the service, and the responses tell nothing of tasks.
        let is_probe = [ALIVE_PATH, READY_PATH].contains(&request.uri().path());
        match host {
            Some(host) if self.is_loopback && !is_probe && !self.is_own(&host) => {
                Err(Refused::Name(host.as_str().to_ascii_lowercase()))
            }
            _ => Ok(()),
        }
    }

    /// Whether `host` is a name of a server on loopback. A name without a dot is accepted: no public name
    /// server has an address for it, so no page of the internet can use it.
    fn is_own(&self, host: &Authority) -> bool {
        let name = &*lower_case(host.host());
        let bare = name.trim_start_matches('[').trim_end_matches(']');
        if let Ok(address) = bare.parse::<IpAddr>() {
            return address.to_canonical().is_loopback();
        }
        let name = name.strip_suffix('.').unwrap_or(name);
        let is_allowed =
            |allowed: &String| allowed == name || (allowed.starts_with('.') && name.ends_with(allowed.as_str()));
        !name.contains('.') || name.ends_with(".localhost") || self.hosts.iter().any(is_allowed)
    }
}

/// The header `Host`. HTTP/1.1 requires exactly one.
fn host(headers: &HeaderMap, version: Version) -> Result<Option<Authority>, Refused> {
    let mut all = headers.get_all(HOST).iter();
    let (first, second) = (all.next(), all.next());
    let Some(first) = first else {
        // Before HTTP/1.1 it is optional.
        return if version < Version::HTTP_11 {
            Ok(None)
        } else {
            Err(Refused::Host)
        };
    };
    let text = first.to_str().map_err(|_| Refused::Host)?;
    // A port without a host is refused too.
    let is_host = |host: &Authority| !host.as_str().starts_with(':') && !host.as_str().contains('@');
    let host = text.parse().ok().filter(|host| second.is_none() && is_host(host));
    host.map(Some).ok_or(Refused::Host)
}

fn lower_case(text: &str) -> Cow<'_, str> {
    if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        text.to_ascii_lowercase().into()
    } else {
        text.into()
    }
}

fn knows_codings(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(TRANSFER_ENCODING).iter();
    values.all(|value| {
        let text = value.to_str().unwrap_or_default();
        text.split(',')
            .all(|coding| coding.trim().eq_ignore_ascii_case("chunked"))
    })
}

/// Whether somebody follows a link to a page of this node. The page with the link learns nothing of the response, and no `GET` changes
/// anything.
fn is_visit<B>(request: &Request<B>) -> bool {
    let has = |name: HeaderName, value: &str| request.headers().get(name).is_some_and(|found| found == value);
    request.method() == Method::GET
        && !request.headers().contains_key(ORIGIN)
        && has(SEC_FETCH_MODE, "navigate")
        && has(SEC_FETCH_DEST, "document")
}

/// Whether the browser reports that the request comes from a page of another origin than `host`.
fn is_foreign_page(headers: &HeaderMap, host: Option<&str>, is_proxied: bool) -> bool {
    let site = headers.get(SEC_FETCH_SITE);
    let is_site = |wanted: &[u8]| site.is_some_and(|site| site.as_bytes().eq_ignore_ascii_case(wanted));
    if is_site(b"cross-site") {
        return true;
    }
    // No page can set this header, and the browser knows the address that it has called. A proxy may have changed `Host`.
    if is_site(b"same-origin") {
        return false;
    }
    // Over plain HTTP browsers do not send it, and nginx's `Host $host` has no port.
    let may_lack_port = is_proxied && site.is_none();
    let is_own = |authority: &str, host: &str| {
        let has_name = |authority: Authority| authority.host().eq_ignore_ascii_case(host);
        authority.eq_ignore_ascii_case(host) || (may_lack_port && authority.parse().is_ok_and(has_name))
    };
    let is_foreign = |origin: &HeaderValue| {
        let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        // Pages without an origin, such as sandboxed ones, send `null`.
        authority.is_none_or(|(_, authority)| host.is_none_or(|host| !is_own(authority, host)))
    };
    headers.get_all(ORIGIN).iter().any(is_foreign)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn guard(is_loopback: bool) -> Guard {
        Guard {
            is_loopback,
            hosts: Arc::from(["timer.example".to_owned(), ".inner.example".to_owned()]),
        }
    }

    fn check(is_loopback: bool, headers: &[(&str, &str)]) -> Result<(), Refused> {
        let mut request = Request::builder().uri("/metrics");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        guard(is_loopback).check(&request.body(Body::empty()).expect("a request"), false)
    }

    #[test]
    fn exactly_one_host_is_required() {
        assert_eq!(check(false, &[]), Err(Refused::Host));
        assert_eq!(check(false, &[("host", "a"), ("host", "a")]), Err(Refused::Host));
        for wrong in ["", ":8000", "a b", "a/b", "u@a", "a:b:c"] {
            assert_eq!(check(false, &[("host", wrong)]), Err(Refused::Host), "{wrong}");
            assert_eq!(check(true, &[("host", wrong)]), Err(Refused::Host), "{wrong}");
        }
        for right in ["a", "a.example:8000", "[::1]:8000", "10.0.0.1"] {
            assert_eq!(check(false, &[("host", right)]), Ok(()), "{right}");
        }
        let old = Request::builder()
            .version(Version::HTTP_10)
            .body(())
            .expect("a request");
        assert_eq!(guard(true).check(&old, false), Ok(()));
    }

    #[test]
    fn only_chunked_is_supported() {
        for (coding, known) in [
            ("chunked", true),
            ("Chunked", true),
            ("gzip, chunked", false),
            ("identity", false),
        ] {
            let got = check(false, &[("host", "a"), ("transfer-encoding", coding)]);
            assert_eq!(got.is_ok(), known, "{coding}: {got:?}");
        }
    }

    #[test]
    fn a_foreign_page_is_refused() {
        for (host, origin, own) in [
            ("127.0.0.1:8000", "http://127.0.0.1:8000", true),
            ("LocalHost:8000", "http://localhost:8000", true),
            ("timer.example", "https://timer.example", true),
            ("127.0.0.1:8000", "http://localhost:8000", false),
            ("127.0.0.1:8000", "http://127.0.0.1:3000", false),
            ("127.0.0.1:8000", "https://evil.example", false),
            ("127.0.0.1:8000", "null", false),
            ("127.0.0.1:8000", "", false),
        ] {
            let got = check(true, &[("host", host), ("origin", origin)]);
            assert_eq!(got.is_ok(), own, "{host} {origin}: {got:?}");
        }
        for (site, own) in [("cross-site", false), ("same-origin", true), ("none", true)] {
            let got = check(false, &[("host", "a"), ("sec-fetch-site", site)]);
            assert_eq!(got.is_ok(), own, "{site}");
        }
    }

    #[test]
    fn a_page_is_its_own_although_a_proxy_has_changed_host() {
        let page = "http://timer.example:8080";
        for (host, origin, site, is_proxied, own) in [
            ("timer.example", page, Some("same-origin"), false, true),
            ("127.0.0.1:8000", page, Some("same-origin"), false, true),
            ("timer.example", page, Some("same-site"), true, false),
            ("timer.example", page, None, true, true),
            ("timer.example", page, None, false, false),
            ("timer.example:81", page, None, true, false),
            (
                "timer.example",
                "http://timer.example.evil.example:8080",
                None,
                true,
                false,
            ),
            ("[::1]", "http://[::1]:8080", None, true, true),
        ] {
            let mut request = Request::builder().header(HOST, host).header(ORIGIN, origin);
            if let Some(site) = site {
                request = request.header(SEC_FETCH_SITE, site);
            }
            let got = guard(true).check(&request.body(()).expect("a request"), is_proxied);
            assert_eq!(got.is_ok(), own, "{host} {origin} {site:?} {is_proxied}");
        }
    }

    #[test]
    fn a_link_on_a_foreign_page_may_be_followed() {
        let link = [
            ("host", "a"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", "document"),
        ];
        assert_eq!(check(false, &link), Ok(()));
        for (at, other) in [(2, ("sec-fetch-mode", "no-cors")), (3, ("sec-fetch-dest", "iframe"))] {
            let mut other_use = link;
            other_use[at] = other;
            assert_eq!(check(false, &other_use), Err(Refused::Origin), "{other:?}");
        }
        let form = [&link[..], &[("origin", "https://evil.example")]].concat();
        assert_eq!(check(false, &form), Err(Refused::Origin));
    }

    #[test]
    fn on_loopback_a_foreign_host_name_is_refused() {
        for (host, own) in [
            ("127.0.0.1:8000", true),
            ("127.9.9.9", true),
            ("[::1]:8000", true),
            ("[::ffff:127.0.0.1]", true),
            ("localhost:8000", true),
            ("LOCALHOST.", true),
            ("a.localhost", true),
            ("xcron", true),
            ("timer.example:8000", true),
            ("a.inner.example", true),
            ("evil.example:8000", false),
            ("inner.example", false),
            ("localhost.evil.example", false),
            ("10.0.0.1:8000", false),
            ("0.0.0.0", false),
        ] {
            assert_eq!(check(true, &[("host", host)]).is_ok(), own, "{host}");
            assert_eq!(check(false, &[("host", host)]), Ok(()), "{host}");
        }
    }

    #[test]
    fn only_a_report_may_be_posted_under_any_name_and_origin() {
        for (path, wanted) in [("/v1/reports/a.b", Ok(())), ("/v1/tasks", Err(Refused::Origin))] {
            let request = Request::post(path).header("host", "public.example");
            let request = request.header("origin", "https://other.example").body(());
            assert_eq!(guard(true).check(&request.expect("a request"), false), wanted);
        }
    }

    #[test]
    fn health_is_answered_under_any_name() {
        for path in ["/healthz", "/readyz"] {
            let request = Request::builder().uri(path).header("host", "service.example");
            assert_eq!(
                guard(true).check(&request.body(()).expect("a request"), false),
                Ok(()),
                "{path}"
            );
        }
    }

    #[test]
    fn an_absolute_target_has_priority_over_host() {
        let request = Request::builder()
            .uri("http://evil.example/metrics")
            .header("host", "localhost");
        let request = request.body(()).expect("a request");
        assert_eq!(
            guard(true).check(&request, false),
            Err(Refused::Name("evil.example".to_owned()))
        );
    }

    #[test]
    fn an_accepted_request_opens_its_connection_to_no_refused_one() {
        let guard = Guard {
            is_loopback: true,
            hosts: Arc::default(),
        };
        let get = |target: &str, host: &str| Request::get(target).header(HOST, host);
        let accepted = AcceptedHost::default();
        assert!(guard.is_ordinary(&get("/", "localhost").body(()).expect("valid"), &accepted));

        for refused in [
            Request::get("/"),
            get("/", "evil.example"),
            get("http://evil.example/", "localhost"),
            get("/", "localhost").header(HOST, "localhost"),
            get("/", "localhost").header(ORIGIN, "http://evil.example"),
            get("/", "localhost").header(SEC_FETCH_SITE, "cross-site"),
            get("/", "localhost").header(TRANSFER_ENCODING, "gzip"),
        ] {
            let request = refused.body(()).expect("valid");
            assert!(guard.check(&request, false).is_err(), "{request:?}");
            assert!(!guard.is_ordinary(&request, &accepted), "{request:?}");
            assert!(!guard.is_ordinary(&request, &AcceptedHost::default()), "{request:?}");
        }
    }
}
