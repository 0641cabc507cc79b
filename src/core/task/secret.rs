//! Recognises secret headers and URL parameters by name, and masks them in URLs.
//!
//! URLs are edited as text, so all other bytes stay as the client wrote them. URLs with a user name or password are
//! rejected earlier. See doc/design/isolation.md#secrets-in-tasks.

use std::borrow::Cow;
use std::ops::Range;

use url::form_urlencoded;

/// A header or URL parameter is secret if its name contains one of these strings, or ends with `SECRET_END`.
const SECRET_PARTS: [&str; 7] = ["auth", "cookie", "credential", "passw", "secret", "session", "token"];
const SECRET_END: &str = "key";
/// A URL parameter is also secret if it has exactly one of these names, or its name contains `SECRET_PARAMETER_PART`.
const SECRET_PARAMETERS: [&str; 7] = ["code", "hmac", "jwt", "pass", "pwd", "sig", "sign"];
const SECRET_PARAMETER_PART: &str = "signature";

/// Shown in place of a secret value in API responses.
pub const HIDDEN: &str = "***";
/// [`HIDDEN`] in percent-encoded form, as many URL libraries send it back.
const HIDDEN_ENCODED: &str = "%2A%2A%2A";
/// How to write three literal asterisks in a URL, so that they are not taken for a hidden secret.
pub(crate) const ASTERISKS: &str = "**%2A";

/// Whether a header's name marks its value as secret. `header` must be in lower case.
pub fn is_secret(header: &str) -> bool {
    header.ends_with(SECRET_END) || SECRET_PARTS.iter().any(|part| header.contains(part))
}

/// Whether a caller sees a task's URLs in full, or with their secrets masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlVisibility {
    Whole,
    /// The secrets in the query are hidden, but responses and the output of jobs are not.
    OnlyUrlsMasked,
    /// The secrets in the query are hidden, and so is free text that could contain secrets, such as responses.
    Masked,
}

impl UrlVisibility {
    pub fn url(self, url: &str) -> Cow<'_, str> {
        match self {
            Self::Whole => url.into(),
            Self::OnlyUrlsMasked | Self::Masked => masked(url).into(),
        }
    }

    /// Whether the caller sees the text of responses, errors and reports.
    pub fn shows_text(self) -> bool {
        self != Self::Masked
    }
}

/// A secret parameter of a URL that has a value.
struct SecretParameter {
    /// The parameter's name, percent-decoded and in lower case.
    name: String,
    /// The byte range of the parameter's value in the URL.
    value_range: Range<usize>,
}

/// Finds the secret parameters in the query of `url`, such as `token` in `/hook?page=2&token=abc`, with the position of
/// each value in `url`. Parameters without a value are skipped.
fn secrets(url: &str) -> Vec<SecretParameter> {
    let without_fragment = url.split_once('#').map_or(url, |(before_fragment, _)| before_fragment);
    let Some((before_query, query)) = without_fragment.split_once('?') else {
        return Vec::new();
    };

    let mut secrets = Vec::new();
    let mut next_pair_start = before_query.len() + "?".len();
    for pair in query.split('&') {
        let pair_end = next_pair_start + pair.len();
        next_pair_start = pair_end + "&".len();

        let Some((encoded_name, value)) = pair.split_once('=') else {
            continue;
        };
        if !value.is_empty()
            && let Some(name) = secret_name(encoded_name)
        {
            let value_start = pair_end - value.len();
            secrets.push(SecretParameter {
                name,
                value_range: value_start..pair_end,
            });
        }
    }
    secrets
}

/// The decoded, lower-case name of a URL parameter, if that name marks its value as secret.
fn secret_name(encoded: &str) -> Option<String> {
    let (name, _) = form_urlencoded::parse(encoded.as_bytes()).next()?;
    let name = name.to_ascii_lowercase();

    let marks_secret =
        is_secret(&name) || SECRET_PARAMETERS.contains(&name.as_str()) || name.contains(SECRET_PARAMETER_PART);
    marks_secret.then_some(name)
}

/// The values of a URL's secret parameters, as they are written.
pub fn values(url: &str) -> impl Iterator<Item = &str> {
    secrets(url).into_iter().map(|secret| &url[secret.value_range])
}

fn is_hidden(value: &str) -> bool {
    value == HIDDEN || value.eq_ignore_ascii_case(HIDDEN_ENCODED)
}

/// Replaces the value of each secret parameter in `url` with the result of `value`, which gets the parameter's name and
/// current value.
fn replace_secret_values<'v>(url: &'v str, mut value: impl FnMut(String, &'v str) -> &'v str) -> String {
    let mut new = String::with_capacity(url.len());
    let mut copied_until = 0;
    for secret in secrets(url) {
        new += &url[copied_until..secret.value_range.start];
        copied_until = secret.value_range.end;
        new += value(secret.name, &url[secret.value_range]);
    }
    new + &url[copied_until..]
}

/// The URL with [`HIDDEN`] for each secret.
pub fn masked(url: &str) -> String {
    replace_secret_values(url, |_, _| HIDDEN)
}

/// Whether any secret parameter of the URL is `***`, which means "keep the stored value".
pub fn has_hidden(url: &str) -> bool {
    secrets(url)
        .into_iter()
        .any(|secret| is_hidden(&url[secret.value_range]))
}

/// Escapes literal `***` values in a stored URL, so that a client can send the URL back without them being taken for
/// hidden secrets.
pub fn literal(url: &str) -> String {
    replace_secret_values(url, |_, value| if is_hidden(value) { ASTERISKS } else { value })
}

/// Replaces each `***` in the query of `url` with the secret that the same parameter has in the stored URL `old`. If a
/// name is repeated, its values are matched in their order. Fails with the name of the first `***` parameter that `old`
/// lacks.
///
/// For example, `?page=2&token=***` becomes `?page=2&token=abc` if `old` has `?token=abc`.
pub fn restored(url: &str, old: &str) -> Result<String, String> {
    let mut old_secrets = secrets(old);
    let mut first_missing = None;

    let restored = replace_secret_values(url, |name, value| {
        // A parameter uses up its stored value even if it is not `***`, so that repeated names stay aligned.
        let old_secret = take_first_named(&mut old_secrets, &name);
        if !is_hidden(value) {
            return value;
        }

        let Some(old_secret) = old_secret else {
            first_missing.get_or_insert(name);
            return value;
        };
        &old[old_secret.value_range]
    });

    match first_missing {
        Some(name) => Err(name),
        None => Ok(restored),
    }
}

fn take_first_named(secrets: &mut Vec<SecretParameter>, name: &str) -> Option<SecretParameter> {
    let index = secrets.iter().position(|secret| secret.name == name)?;
    Some(secrets.remove(index))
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
