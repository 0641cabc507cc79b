//! Replaces the secrets of a request in what its target sent back, before that is stored.
//!
//! Targets echo requests in error pages, so a secret is also found without its scheme, and under any mix of escapes
//! (`redact/unescape.rs`). The work grows with the text plus the secrets, not with their product.

use std::collections::BTreeSet;
use std::ops::Bound;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use url::form_urlencoded;

use xcron_core::task::{Callback, HIDDEN, secret};

use self::unescape::{MappedText, unescaped, without_open_escape};

mod unescape;

/// The most bytes that one escape takes for one byte, as in `&#x002f;`.
const ESCAPED_BYTES_MAX: usize = 8;
/// Minimum length at which a part of a secret, such as one cookie's value, is redacted by itself. A shorter part would
/// match ordinary words, such as the `en` of a cookie `lang=en`.
const PART_BYTES_MIN: usize = 4;
/// Stands for the end of a secret at an offset where none starts. Lower than any real end.
const NO_SECRET: usize = 0;

/// Redacts the task's secrets and the target's `credentials` from a text in a job report, and truncates it to `limit`
/// bytes.
pub fn redact_report(callback: &Callback, credentials: &[(String, String)], text: &str, limit: usize) -> String {
    if text.is_empty() {
        return String::new();
    }
    secrets_of_job(callback, credentials).redact_text(text.as_bytes(), limit)
}

/// Like [`redact_report`], for output that a job is still writing. The start of a secret at its end is redacted too.
pub fn redact_live_output(callback: &Callback, credentials: &[(String, String)], text: &str, limit: usize) -> String {
    let is_whole = text.ends_with('\n');
    let (redacted, _) = secrets_of_job(callback, credentials).redact(text.as_bytes(), limit, is_whole);
    String::from_utf8_lossy(&redacted).into_owned()
}

/// Collects the secrets that a job may echo: its secret headers and URL parameters, and its target's `credentials`.
fn secrets_of_job(callback: &Callback, credentials: &[(String, String)]) -> Secrets {
    let mut secrets = Secrets::default();
    for (name, value) in &callback.headers {
        if secret::is_secret(name) || callback.secret_headers.contains(name) {
            secrets.add_header(name, value);
        }
    }
    for (name, value) in credentials {
        secrets.add_header(name, value);
    }
    secrets.add_query(&callback.url);
    secrets
}

/// The secret values of a request, which are redacted from a response or an error before it is stored.
#[derive(Default)]
pub(super) struct Secrets(BTreeSet<Vec<u8>>);

impl Secrets {
    /// Adds a header's value as a secret. Also adds the credentials within it, because a target may echo only those.
    pub(super) fn add_header(&mut self, name: &str, value: &str) {
        let value = value.trim();
        self.add(value);

        if name == "cookie" {
            self.add_cookie_values(value);
        } else if let Some((scheme, token)) = value.split_once(' ') {
            self.add_auth_token(scheme, token.trim());
        }
    }

    /// Adds each value of a `Cookie` header, such as `lang=en; sid="abc123"`.
    fn add_cookie_values(&mut self, header: &str) {
        for (_name, value) in header.split(';').filter_map(|cookie| cookie.split_once('=')) {
            self.add_unless_short(value.trim().trim_matches('"'));
        }
    }

    /// Adds the token of a header such as `Bearer TOKEN`. For Basic authentication, also adds the decoded password.
    fn add_auth_token(&mut self, scheme: &str, token: &str) {
        self.add_unless_short(token);

        if scheme.eq_ignore_ascii_case("basic")
            && let Ok(login) = STANDARD.decode(token)
            && let Some((user, password)) = String::from_utf8_lossy(&login).split_once(':')
        {
            // Some services take an API key as the user name, with an empty password.
            self.add_unless_short(if password.is_empty() { user } else { password });
        }
    }

    /// Adds the secret parameters of a callback URL.
    pub(super) fn add_query(&mut self, url: &str) {
        for value in secret::values(url) {
            self.add_unless_short(value);
            for (decoded, _) in form_urlencoded::parse(value.replace('=', "%3D").as_bytes()) {
                self.add_unless_short(&decoded);
            }
        }
    }

    /// Adds a long job's report URL as a secret. The URL's token (its longest part) is added separately, because the
    /// token alone is enough to report to any node.
    pub(super) fn add_report_url(&mut self, url: &str) {
        self.add(url);
        let parts = url.split(['/', '?', '&', '=']).skip(3);
        self.add_unless_short(parts.max_by_key(|part| part.len()).unwrap_or_default());
    }

    fn add_unless_short(&mut self, part: &str) {
        if part.len() >= PART_BYTES_MIN {
            self.add(part);
        }
    }

    fn add(&mut self, secret: &str) {
        if secret.is_empty() {
            return;
        }
        self.0.insert(secret.into());

        let plain = unescaped(secret.as_bytes()).bytes;
        if !plain.is_empty() {
            self.0.insert(plain);
        }
    }

    /// Returns how many bytes to read past a truncation point to recognise a secret that starts before it.
    pub(super) fn lookahead_bytes(&self) -> usize {
        self.0.iter().map(Vec::len).max().unwrap_or(0) * ESCAPED_BYTES_MAX
    }

    /// Returns, for each offset in `text`, the end of the longest secret that starts there, or `NO_SECRET`. A secret
    /// is also found if it is URL-, JSON- or HTML-escaped.
    ///
    /// If `is_whole` is false, `text` was truncated, so a partial secret at its end counts too.
    fn secret_end_at_each_offset(&self, text: &[u8], is_whole: bool) -> Vec<usize> {
        let mut ends = vec![NO_SECRET; text.len()];
        if self.0.is_empty() || text.is_empty() {
            return ends;
        }

        let matcher = self.build_matcher();

        // Search the verbatim text too, because unescaping can destroy a secret. If the secret `41abc` happens to
        // follow a `%`, unescaping turns the two into `Aabc`.
        for haystack in [MappedText::verbatim(text), unescaped(text)] {
            for secret in matcher.find_overlapping_iter(&haystack.bytes) {
                // Convert the match's offsets in `haystack` to offsets in `text`. A match at the end of `haystack`
                // extends to the end of `text`.
                let start = haystack.source_offsets[secret.start()];
                let end = haystack.source_offsets.get(secret.end()).copied().unwrap_or(text.len());
                // `NO_SECRET` is 0, so any real end replaces it.
                ends[start] = ends[start].max(end);
            }

            if !is_whole {
                self.mark_trailing_partial_secret(&haystack, &mut ends);
            }
        }

        ends
    }

    /// Builds an automaton that searches for all secrets at once.
    fn build_matcher(&self) -> AhoCorasick {
        // The faster kinds of automaton take longer to build than they save on a single text. Building fails only
        // for huge patterns, and these all come from one request.
        AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::NoncontiguousNFA))
            .dense_depth(1)
            .build(&self.0)
            .expect("the headers of a request are far below its limits")
    }

    /// If the truncated text `haystack` ends with the beginning of a secret, records that part as a secret.
    ///
    /// `secret_ends` has an entry for each byte of the original text: the end of the secret that starts there.
    fn mark_trailing_partial_secret(&self, haystack: &MappedText, secret_ends: &mut [usize]) {
        let text_length = secret_ends.len();

        // The cut may also be inside an escape, as in `SEC%5`, so try again without the incomplete escape.
        for bytes in [haystack.bytes.as_slice(), without_open_escape(&haystack.bytes)] {
            if let Some(start) = (0..bytes.len()).find(|start| self.is_prefix_of_secret(&bytes[*start..])) {
                secret_ends[haystack.source_offsets[start]] = text_length;
            }
        }
    }

    fn is_prefix_of_secret(&self, start: &[u8]) -> bool {
        let mut later = self.0.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        later.next().is_some_and(|secret| secret.starts_with(start))
    }

    /// Returns up to `limit` bytes of `text` with secrets redacted, and whether the result is truncated. If `is_whole`
    /// is false, `text` was already cut, so a partial secret at its end is redacted too.
    pub(super) fn redact(&self, text: &[u8], limit: usize, is_whole: bool) -> (Vec<u8>, bool) {
        let mut redacted = self.replace_secrets(text, limit, is_whole);

        // A placeholder can be longer than the secret that it replaces, so the result may exceed the limit.
        let is_truncated = !is_whole || text.len() > limit || redacted.len() > limit;
        redacted.truncate(limit);
        if is_truncated {
            remove_partial_character(&mut redacted);
        }

        (redacted, is_truncated)
    }

    /// Copies the first `limit` bytes of `text`, with a placeholder instead of each secret. Overlapping secrets share
    /// one placeholder. If `is_whole` is false, a partial secret at the end of `text` is replaced too.
    fn replace_secrets(&self, text: &[u8], limit: usize, is_whole: bool) -> Vec<u8> {
        let mut redacted = Vec::with_capacity(text.len().min(limit));
        // For each byte of `text`, this holds the end offset of the secret that starts at that byte, or `NO_SECRET`.
        let secret_ends = self.secret_end_at_each_offset(text, is_whole);

        let mut hidden_until = 0;
        for (offset, secret_end) in secret_ends.into_iter().enumerate().take(limit) {
            let starts_secret = secret_end != NO_SECRET;
            let is_inside_earlier_secret = offset < hidden_until;

            if starts_secret {
                if !is_inside_earlier_secret {
                    redacted.extend_from_slice(HIDDEN.as_bytes());
                }
                hidden_until = hidden_until.max(secret_end);
            } else if !is_inside_earlier_secret {
                redacted.push(text[offset]);
            }
        }
        redacted
    }

    /// Like [`Self::redact`], but takes a complete text and returns a string.
    pub(super) fn redact_text(&self, text: &[u8], limit: usize) -> String {
        let text = String::from_utf8_lossy(text);
        String::from_utf8_lossy(&self.redact(text.as_bytes(), limit, true).0).into_owned()
    }
}

/// Removes an incomplete UTF-8 character from the end of a truncated text, which would otherwise be treated as binary.
fn remove_partial_character(text: &mut Vec<u8>) {
    // `error_len` is `None` if the input ends in the middle of a character.
    if let Err(error) = str::from_utf8(text)
        && error.error_len().is_none()
    {
        text.truncate(error.valid_up_to());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(headers: &[(&str, &str)]) -> Secrets {
        let mut secrets = Secrets::default();
        for (name, value) in headers {
            secrets.add_header(name, value);
        }
        secrets
    }

    #[test]
    fn a_secret_is_found_in_the_forms_in_which_targets_echo_it() {
        for (name, value, echo, stored) in [
            ("authorization", "Bearer t0ken", "got Bearer t0ken.", "got ***."),
            ("authorization", "Bearer t0ken", "bad token t0ken", "bad token ***"),
            ("authorization", "Basic YW5uOmh1bnRlcjI=", "ann:hunter2", "ann:***"),
            ("authorization", "Basic c2tfbGl2ZTo=", "key sk_live", "key ***"),
            ("cookie", "lang=en; sid=abc123", "en abc123", "en ***"),
            (
                "x-key",
                r#"a/b"c"#,
                r#"a\/b\"c a/b\"c a%2Fb%22c a/b&quot;c"#,
                "*** *** *** ***",
            ),
            ("x-key", "", "text", "text"),
            (
                "x-key",
                "a+b/c=",
                r"a\u002Bb/c\u003d a&#43;b&#x2F;c&equals; a%252bb%2fc%3D",
                "*** *** ***",
            ),
            ("x-key", "a&é😀", r"a\\u0026amp;\u00e9\ud83d\ude00.", "***."),
            ("x-key", "41abc", "%41abc", "%***"),
        ] {
            assert_eq!(of(&[(name, value)]).redact_text(echo.as_bytes(), 100), stored);
        }
    }

    #[test]
    fn the_secrets_of_urls_are_found() {
        let mut secrets = Secrets::default();
        secrets.add_query("http://h/p?page=1234&token=a%2Bb1==");
        secrets.add_report_url("http://a-very-long-host.example/v1/reports/s1gned-t0ken");
        let echo =
            b"1234 a%2Bb1== a+b1== http://a-very-long-host.example/v1/reports/s1gned-t0ken /reports/s1gned-t0ken";
        assert_eq!(secrets.redact_text(echo, 200), "1234 *** *** *** /reports/***");
    }

    #[test]
    fn overlapping_secrets_leave_nothing() {
        let secrets = of(&[("a-key", "abcd"), ("b-key", "cdef")]);
        assert_eq!(secrets.redact_text(b"<abcdef>", 100), "<***>");
    }

    #[test]
    fn a_secret_at_a_cut_leaves_nothing() {
        let secrets = of(&[("x-key", "SECRET")]);
        assert_eq!(secrets.redact(b"key SECRET", 8, true), (b"key ***".to_vec(), true));
        assert_eq!(secrets.redact(b"key SECR", 99, false), (b"key ***".to_vec(), true));
        assert_eq!(secrets.redact(b"key S%45C%5", 99, false), (b"key ***".to_vec(), true));
        assert_eq!(secrets.redact(b"key SECR", 99, true), (b"key SECR".to_vec(), false));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn text_stays_text_within_its_limit_and_has_no_byte_of_a_secret(
            parts in prop::collection::vec("[a-zé账😀]{0,5}", 1..6),
            secret in "[A-Z]{1,9}",
            limit in 0_usize..60,
        ) {
            let (kept, _) = of(&[("x-key", &secret)]).redact(parts.join(&secret).as_bytes(), limit, true);
            prop_assert!(kept.len() <= limit && str::from_utf8(&kept).is_ok());
            prop_assert!(!kept.iter().any(u8::is_ascii_uppercase));
        }
    }
}
