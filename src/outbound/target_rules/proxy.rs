//! The setting `fire.proxy`: the URL of an HTTP proxy, whose user and password are never shown.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

const HIDDEN: &str = "***";

/// The raw value of `fire.proxy`; empty means no proxy. Validation is left to [`Self::server`], because flag and file
/// parsers would print a rejected value, including its password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ProxyUrl(String);

/// A proxy's address and credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyServer {
    pub host: Host,
    pub port: u16,
    /// The value of `Proxy-Authorization`. It is marked as sensitive, so it is never printed.
    pub authorization: Option<HeaderValue>,
}

/// The reason why a proxy URL is invalid. Messages never quote the URL, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAProxy {
    #[error(
        "must be http://host:port or http://user:password@host:port; encode / ? # \\ in the user or password as %2F \
         %3F %23 %5C"
    )]
    Form,
    #[error("only http:// proxies are supported; TLS to receivers is tunneled through unchanged")]
    Scheme,
    #[error("{HIDDEN} is a placeholder for a redacted user and password: replace it with the real ones")]
    Hidden,
}

impl ProxyUrl {
    /// Parses and validates the proxy URL. Returns `None` if no proxy is configured.
    pub fn server(&self) -> Result<Option<ProxyServer>, NotAProxy> {
        if self.0.is_empty() {
            return Ok(None);
        }

        let url = Url::parse(&self.0).map_err(|_| NotAProxy::Form)?;
        let host = url.host().ok_or(NotAProxy::Form)?.to_owned();
        if url.scheme() != "http" {
            return Err(NotAProxy::Scheme);
        }
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(NotAProxy::Form);
        }

        let authorization = match (url.username(), url.password()) {
            ("", None) => None,
            // The URL was copied from output in which xcron had replaced the credentials by `***`.
            (HIDDEN, None) => return Err(NotAProxy::Hidden),
            (user, password) => {
                let user = percent_decode_str(user).decode_utf8_lossy();
                let password = percent_decode_str(password.unwrap_or_default()).decode_utf8_lossy();
                Some(basic(&user, &password))
            }
        };
        Ok(Some(ProxyServer {
            host,
            port: url.port_or_known_default().ok_or(NotAProxy::Form)?,
            authorization,
        }))
    }
}

/// The value of a header for Basic authentication (RFC 7617).
pub fn basic(user: &str, password: &str) -> HeaderValue {
    let text = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
    let mut value = HeaderValue::try_from(text).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

/// Masks possible credentials: in each line, everything between `://` or ` = ` and the last `@`.
pub fn without_passwords(text: &str) -> String {
    let hidden = |line: &str| {
        let Some((before, after)) = line.rsplit_once('@') else {
            return line.to_owned();
        };
        let end_of = |mark: &str| before.find(mark).map(|at| at + mark.len());
        let start = end_of("://").or_else(|| end_of(" = ")).unwrap_or(0);
        format!("{}{HIDDEN}@{after}", &before[..start])
    };
    text.split_inclusive('\n').map(hidden).collect()
}

impl FromStr for ProxyUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl fmt::Display for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_passwords(&self.0))
    }
}

impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(text: &str) -> Result<Option<ProxyServer>, NotAProxy> {
        ProxyUrl(text.to_owned()).server()
    }

    #[test]
    fn a_url_gives_host_port_and_decoded_credentials() {
        let expected = ProxyServer {
            host: Host::Domain("proxy".to_owned()),
            port: 3128,
            authorization: Some(basic("a@b", "p+q&r=s/t@u")),
        };
        assert_eq!(server("http://a%40b:p+q&r=s%2Ft@u@Proxy:3128/"), Ok(Some(expected)));
        // The example of RFC 7617.
        assert_eq!(basic("Aladdin", "open sesame"), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert_eq!(server(""), Ok(None));
    }

    #[test]
    fn other_urls_are_refused() {
        for (text, fault) in [
            ("proxy:3128", NotAProxy::Form),
            ("10.0.0.1:3128", NotAProxy::Form),
            ("http://proxy/proxy.pac", NotAProxy::Form),
            ("http://ann:12/34@proxy", NotAProxy::Form),
            ("https://proxy", NotAProxy::Scheme),
            ("socks5://proxy:1080", NotAProxy::Scheme),
            ("http://***@proxy", NotAProxy::Hidden),
        ] {
            assert_eq!(server(text), Err(fault), "{text}");
        }
    }
}
