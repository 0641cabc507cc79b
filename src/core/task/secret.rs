//! Which headers and which parameters of a URL are secret by their names, and how a URL is shown without its secrets.
//!
//! A URL is handled as text, so every other byte of it stays as its client wrote it. It has no user name or password: those are
//! refused. See doc/decisions/045-secrets-in-tasks.md.

use std::borrow::Cow;
use std::ops::Range;

use url::form_urlencoded;

/// A header or a parameter whose name has one of these parts, or ends like this, has a secret value.
const SECRET_PARTS: [&str; 7] = ["auth", "cookie", "credential", "passw", "secret", "session", "token"];
const SECRET_END: &str = "key";
/// A parameter with one of these names is secret too, and so is one whose name has this part.
const SECRET_PARAMETERS: [&str; 7] = ["code", "hmac", "jwt", "pass", "pwd", "sig", "sign"];
const SECRET_PARAMETER_PART: &str = "signature";

/// Stands for a secret value in answers.
pub const HIDDEN: &str = "***";
/// What many URL libraries make of [`HIDDEN`].
const HIDDEN_ENCODED: &str = "%2A%2A%2A";
/// Three asterisks in a URL that stand for themselves.
pub const ASTERISKS: &str = "**%2A";

/// Whether the value of a header is secret by its name, which is in lower case.
pub fn is_secret(header: &str) -> bool {
    header.ends_with(SECRET_END) || SECRET_PARTS.iter().any(|part| header.contains(part))
}

/// How much somebody sees of a task's URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sight {
    Whole,
    /// The secrets in the query are hidden.
    Masked,
}

impl Sight {
    pub fn url(self, url: &str) -> Cow<'_, str> {
        match self {
            Self::Whole => url.into(),
            Self::Masked => masked(url).into(),
        }
    }
}

/// A secret parameter of a URL that has a value.
struct Secret {
    /// Decoded, and in lower case.
    name: String,
    /// Where its value is in the URL.
    value: Range<usize>,
}

fn secrets(url: &str) -> Vec<Secret> {
    let sent = url.split_once('#').map_or(url, |(sent, _)| sent);
    let Some((before, query)) = sent.split_once('?') else {
        return Vec::new();
    };
    let (mut found, mut start) = (Vec::new(), before.len() + 1);
    for pair in query.split('&') {
        if let Some((written, value)) = pair.split_once('=').filter(|(_, value)| !value.is_empty()) {
            let name = form_urlencoded::parse(written.as_bytes()).next();
            let name = name.map(|(name, _)| name.to_ascii_lowercase()).unwrap_or_default();
            if is_secret(&name) || SECRET_PARAMETERS.contains(&name.as_str()) || name.contains(SECRET_PARAMETER_PART) {
                let end = start + pair.len();
                let value = end - value.len()..end;
                found.push(Secret { name, value });
            }
        }
        start += pair.len() + 1;
    }
    found
}

/// The values of a URL's secret parameters, as they are written.
pub fn values(url: &str) -> impl Iterator<Item = &str> {
    secrets(url).into_iter().map(|secret| &url[secret.value])
}

fn is_hidden(value: &str) -> bool {
    value == HIDDEN || value.eq_ignore_ascii_case(HIDDEN_ENCODED)
}

/// The URL with other values for its secrets. `value` gets the name and the value of each.
fn with_values<'v>(url: &'v str, mut value: impl FnMut(String, &'v str) -> &'v str) -> String {
    let (mut new, mut done) = (String::with_capacity(url.len()), 0);
    for secret in secrets(url) {
        new += &url[done..secret.value.start];
        done = secret.value.end;
        new += value(secret.name, &url[secret.value]);
    }
    new + &url[done..]
}

/// The URL with [`HIDDEN`] for each secret.
pub fn masked(url: &str) -> String {
    with_values(url, |_, _| HIDDEN)
}

/// Whether a secret of the URL stands for a stored one.
pub fn has_hidden(url: &str) -> bool {
    secrets(url).into_iter().any(|secret| is_hidden(&url[secret.value]))
}

/// A stored URL as a client must write it to create the same task: nothing in it stands for another value.
pub fn literal(url: &str) -> String {
    with_values(url, |_, value| if is_hidden(value) { ASTERISKS } else { value })
}

/// The URL with each hidden value replaced by that of the same parameter in `old`. If a name is repeated, its values are matched
/// in their order. The error is the name of a parameter that `old` lacks.
pub fn restored(url: &str, old: &str) -> Result<String, String> {
    let (mut known, mut missing) = (secrets(old), None);
    let restored = with_values(url, |name, value| {
        let at = known.iter().position(|secret| secret.name == name);
        let stored = at.map(|at| &old[known.remove(at).value]);
        if !is_hidden(value) {
            return value;
        }
        stored.unwrap_or_else(|| {
            missing.get_or_insert(name);
            value
        })
    });
    missing.map_or(Ok(restored), Err)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_name_of_a_header_tells_of_its_secret() {
        for name in [
            "authorization",
            "proxy-authorization",
            "x-auth-token",
            "apikey",
            "x-password",
            "set-cookie",
        ] {
            assert!(is_secret(name), "{name}");
        }
        assert!(!is_secret("accept") && !is_secret("x-keys"));
    }

    #[test]
    fn only_the_values_of_secret_parameters_are_masked() {
        for (url, shown) in [
            ("/a?page=2&token=s&b", "/a?page=2&token=***&b"),
            ("?API_Key=a=b?c;d#key=e", "?API_Key=***#key=e"),
            ("/?%74oken=s&X-Amz-Signature=t", "/?%74oken=***&X-Amz-Signature=***"),
            ("/?sig=a&code=b&zipcode=c&&key=", "/?sig=***&code=***&zipcode=c&&key="),
            ("/token=a#?token=b", "/token=a#?token=b"),
            ("/ü?é=ü&pwd=ü", "/ü?é=ü&pwd=***"),
        ] {
            assert_eq!(masked(&format!("http://h{url}")), format!("http://h{shown}"));
        }
    }

    #[test]
    fn a_hidden_parameter_stands_for_the_one_of_its_name() {
        let old = "http://h/?key=a&sig=b&key=c";
        for (query, whole) in [
            ("sig=***&n=1&key=***", Ok("sig=b&n=1&key=a")),
            ("key=new&key=%2a%2A%2A", Ok("key=new&key=c")),
            ("q=***&token=**%2A", Ok("q=***&token=**%2A")),
            ("token=***", Err("token")),
            ("sig=***&sig=***", Err("sig")),
        ] {
            let whole = whole.map(|query| format!("http://h/b?{query}")).map_err(str::to_owned);
            assert_eq!(restored(&format!("http://h/b?{query}"), old), whole);
        }
    }

    proptest! {
        #[test]
        fn a_masked_url_stands_for_the_whole_one(url in r"http://h/\??((key|sig|n|)=?(a|ü|\*\*\*|=|\?|)[&#]?){0,6}") {
            prop_assert_eq!(restored(&masked(&url), &url), Ok(url.clone()));
            prop_assert!(!has_hidden(&literal(&url)));
        }
    }
}
