//! The target of a URL: scheme, host and port. All fires to one target share its limits.
//!
//! The due index stores the target of every entry, so a fire can be queued without reading its task. It stores a digest that is
//! long enough to identify the target: no client can make a URL that gets the digest of another target
//! (doc/design/isolation.md#shares-of-callbacks).

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use url::Url;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::origin::{LastOrigin, origin_of};

/// How long a target may take for a request, unless the task or the node states a timeout.
pub const DEFAULT_TIMEOUT_MS: u64 = 5 * 60 * 1_000;

thread_local! {
    static IN_DEFAULT: LastOrigin<Target> = const { LastOrigin::none() };
}

/// The first 16 bytes of the SHA-256 of a callback's scheme, host and port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Target(pub [u8; 16]);

/// [`target_in`] the namespace `default`.
pub fn target_of(url: &str) -> Target {
    target_in(None, url)
}

/// The target of a callback URL. Two spellings of one host (case, IDN, default port) have the same target. Each namespace has targets of
/// its own, so that the callbacks of one do not wait for those of another. `None`: the namespace `default`.
/// The API refuses a URL that does not parse; here it gets the default target.
pub fn target_in(namespace: Option<&str>, url: &str) -> Target {
    match namespace {
        None => IN_DEFAULT.with(|last| last.get(url, |origin| digest(None, origin))),
        Some(_) => digest(namespace, url),
    }
}

fn digest(namespace: Option<&str>, url: &str) -> Target {
    let Ok(url) = origin_of(url) else {
        return Target::default();
    };
    let mut hasher = Sha256::new();
    if let Some(namespace) = namespace {
        // No scheme has a zero byte.
        hasher.update([0]);
        hasher.update(namespace);
        hasher.update([0]);
    }
    hasher.update(url.scheme());
    hasher.update([0]);
    hasher.update(url.host_str().unwrap_or_default());
    hasher.update(url.port_or_known_default().unwrap_or(0).to_be_bytes());
    let mut target = Target::default();
    target.0.copy_from_slice(&hasher.finalize()[..16]);
    target
}

/// The limits that all tasks of a namespace with this flow share. No URL has the scheme `flow`.
pub fn flow_of(namespace: &str, name: &str) -> Target {
    let mut hasher = Sha256::new();
    // Neither has a zero byte.
    hasher.update(["flow", namespace, name].join("\0"));
    let mut target = Target::default();
    target.0.copy_from_slice(&hasher.finalize()[..16]);
    target
}

/// Tells the paths of one target apart. The query is ignored, and so are segments that contain a digit, which are taken
/// for ids.
pub fn path_hash(url: &str) -> u64 {
    let without_query = url.split(['?', '#']).next().unwrap_or_default();
    let mut hash = 0;
    for segment in without_query.split('/').skip(3) {
        if !segment.bytes().any(|byte| byte.is_ascii_digit()) {
            hash = xxh3_64_with_seed(segment.as_bytes(), hash);
        }
    }
    hash
}

/// Whether xcron can call the URL: http or https, without user name and password.
pub fn is_callable(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
}

/// Scheme, host and port of a text that has nothing else, such as `https://api.example:8443`. `None`: it is anything else.
pub fn bare_target(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(is_callable)?;
    let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    is_bare.then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_has_one_target() {
        for (one, other) in [
            ("http://A.example/x", "http://a.example:80/y?z"),
            ("https://bücher.example/", "https://xn--bcher-kva.example:443/"),
            ("http://[::1]:9/", "http://[0:0:0:0:0:0:0:1]:9/a"),
        ] {
            assert_eq!(target_of(one), target_of(other), "{one} {other}");
        }
    }

    #[test]
    fn each_namespace_has_targets_of_its_own() {
        let of = |namespace| target_in(namespace, "http://a.example/");
        assert_eq!(of(None), target_of("http://a.example/"));
        assert!(of(Some("billing")) != of(None) && of(Some("billing")) != of(Some("other")));
    }

    #[test]
    fn scheme_host_and_port_tell_targets_apart() {
        let base = target_of("http://a.example/");
        for other in ["https://a.example/", "http://b.example/", "http://a.example:81/"] {
            assert_ne!(base, target_of(other), "{other}");
        }
    }

    #[test]
    fn only_plain_http_urls_are_callable() {
        for (url, wanted) in [
            ("http://a.example/", true),
            ("https://[::1]:9/x", true),
            ("ftp://a.example/", false),
            ("http://user@a.example/", false),
            ("http://:secret@a.example/", false),
        ] {
            assert_eq!(is_callable(&Url::parse(url).expect("a URL")), wanted, "{url}");
        }
    }

    #[test]
    fn the_hash_is_frozen() {
        // The due index stores the digest.
        let name = [&b"http\x00127.0.0.1"[..], &9_000_u16.to_be_bytes()].concat();
        assert_eq!(target_of("http://127.0.0.1:9000/x").0, Sha256::digest(name)[..16]);
        assert_eq!(
            target_of("http://127.0.0.1:9000/x").0[..4],
            2_957_903_762_u32.to_be_bytes()
        );
    }
}
