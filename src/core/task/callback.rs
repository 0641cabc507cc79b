//! The HTTP request of a task, and the answers that it accepts.

use std::iter;

use crate::task::handling::{Completion, RareCallbackOptions, SuccessIf};
use crate::task::outcome::{GONE, Verdicts};
use crate::task::secret::{self, HIDDEN};
use xcron_types::task::{Capture, Method};

/// The paths of the fields that have a URL.
const URL_FIELD: &str = "callback.url";
const RESULT_URL_FIELD: &str = "callback.on_result.url";

/// The HTTP request of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callback {
    pub url: String,
    pub method: Method,
    /// The client's headers in lower case, sorted by name.
    pub headers: Vec<(String, String)>,
    /// The names of those that the client has marked as secret, sorted.
    pub secret_headers: Vec<String>,
    /// The client's body, byte for byte. May be empty.
    pub body: Vec<u8>,
    /// How the client has written the body.
    pub form: BodyForm,
    /// The header `content-type`; `None`: that of the form.
    pub content_type: Option<String>,
    /// Longest time of an attempt, in milliseconds; 0: the node's setting `fire.timeout_ms`.
    pub timeout_ms: u64,
    pub success: Success,
    pub on_result: Option<OnResult>,
    /// The name of the secret that signs the requests. `None`: the secret of each request's target.
    pub sign_with: Option<String>,
    /// Set it with [`RareCallbackOptions::boxed`].
    pub handling: Option<Box<RareCallbackOptions>>,
}

/// A call that tells the client of the outcome of each fire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnResult {
    pub url: String,
    /// The outcomes that are told.
    pub when: Verdicts,
}

impl Callback {
    /// `None`: the setting `fire.capture`.
    pub fn capture(&self) -> Option<Capture> {
        self.handling.as_ref()?.capture
    }

    pub fn success_if(&self) -> Option<&SuccessIf> {
        self.handling.as_ref()?.success_if.as_ref()
    }

    /// `Some` if its runs are long jobs.
    pub fn completion(&self) -> Option<Completion> {
        self.handling.as_ref()?.completion
    }

    /// The most runs in one request, if they are sent in batches.
    pub fn batch_max(&self) -> Option<u16> {
        self.handling.as_ref()?.batch_max
    }

    pub fn is_template(&self) -> bool {
        self.handling.as_ref().is_some_and(|handling| handling.is_template)
    }

    /// See [`RareCallbackOptions::moved_from`].
    pub fn moved_from(&self) -> &[String] {
        self.handling.as_ref().map_or(&[], |handling| &handling.moved_from)
    }

    pub fn set_moved_from(&mut self, moved_from: Vec<String>) {
        let others = self.handling.take().map_or_default(|handling| *handling);
        self.handling = RareCallbackOptions { moved_from, ..others }.boxed();
    }

    /// The header `content-type` of a request with a body.
    pub fn content_type(&self) -> &str {
        self.content_type.as_deref().unwrap_or(match self.form {
            BodyForm::Json => "application/json",
            BodyForm::Text => "text/plain; charset=utf-8",
            BodyForm::Bytes => "application/octet-stream",
        })
    }

    /// Bytes of the texts in it: how much of an answer or a page it fills.
    pub fn bytes(&self) -> usize {
        let urls = self.urls().map(|(_, url)| url.len());
        let others = self.content_type.iter().chain(&self.secret_headers).map(String::len);
        let condition = self.success_if().into_iter();
        let condition = condition.flat_map(|condition| iter::once(&condition.pointer).chain(&condition.values));
        self.body.len() + self.header_bytes() + urls.chain(others).chain(condition.map(String::len)).sum::<usize>()
    }

    /// Bytes of the names and values of the client's headers.
    pub fn header_bytes(&self) -> usize {
        self.headers.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// Its URLs, each after the path of its field.
    pub fn urls(&self) -> impl Iterator<Item = (&'static str, &String)> {
        iter::once((URL_FIELD, &self.url)).chain(self.on_result.iter().map(|told| (RESULT_URL_FIELD, &told.url)))
    }

    pub fn urls_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut String)> {
        let told = self.on_result.iter_mut().map(|told| (RESULT_URL_FIELD, &mut told.url));
        iter::once((URL_FIELD, &mut self.url)).chain(told)
    }

    pub fn has_header(&self, name: &str) -> bool {
        self.headers.iter().any(|(other, _)| other == name)
    }

    /// Whether the value of this header is not shown: by its name, or by the client's mark.
    pub fn is_secret(&self, header: &str) -> bool {
        secret::is_secret(header) || self.secret_headers.iter().any(|marked| marked == header)
    }

    /// Whether a header value or a secret in a URL stands for a stored one.
    pub fn has_hidden(&self) -> bool {
        self.headers.iter().any(|(_, value)| value == HIDDEN) || self.urls().any(|(_, url)| secret::has_hidden(url))
    }

    /// Whether a header value is encrypted with a key that this node does not have.
    pub fn has_sealed(&self) -> bool {
        self.headers.iter().any(|(_, value)| value.starts_with(SEALED))
    }

    /// Replaces each header value that stands for a hidden one by the value that `old` has. A marked value stays marked, or
    /// whoever may change the task could read it. The error is the name of a header without an old value.
    pub fn restore_secrets(&mut self, old: Option<&Self>) -> Result<(), String> {
        for (name, value) in self.headers.iter_mut().filter(|(_, value)| value == HIDDEN) {
            let known = old.and_then(|old| old.headers.iter().find(|(other, _)| other == name));
            let (_, known) = known.ok_or_else(|| name.clone())?;
            value.clone_from(known);
            if old.is_some_and(|old| old.secret_headers.contains(name))
                && let Err(at) = self.secret_headers.binary_search(name)
            {
                self.secret_headers.insert(at, name.clone());
            }
        }
        Ok(())
    }
}

/// Begins a stored header value that is encrypted. No value of a client has this character.
pub const SEALED: char = '\u{1}';

/// How a client has written the body. The ordinals are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum BodyForm {
    /// A JSON value.
    #[default]
    Json = 0,
    /// A text.
    Text = 1,
    /// Bytes in base64.
    Bytes = 2,
}

/// The HTTP statuses that mean "delivered": exact ones, and classes from 1 to 5. Sorted. Empty: 2xx.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Success(pub Vec<u16>);

impl Success {
    /// 410 is a success only if it is listed itself, not by its class.
    pub fn includes(&self, status: u16) -> bool {
        let class = status / 100;
        if self.0.is_empty() {
            return class == 2;
        }
        self.0.contains(&status) || (self.0.contains(&class) && status != GONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_is_a_class_or_an_exact_status() {
        let (standard, own) = (Success::default(), Success(vec![2, 4, 302]));
        for (status, by_standard, by_own) in [
            (200, true, true),
            (299, true, true),
            (302, false, true),
            (301, false, false),
            (404, false, true),
            (410, false, false),
            (500, false, false),
        ] {
            assert_eq!(
                (standard.includes(status), own.includes(status)),
                (by_standard, by_own),
                "{status}"
            );
        }
        assert!(Success(vec![410]).includes(410));
    }

    #[test]
    fn a_hidden_value_stands_for_the_old_one() {
        let with = |value: &str| Callback {
            headers: vec![("x-api-key".to_owned(), value.to_owned())],
            ..Callback::default()
        };
        let mut new = with(HIDDEN);
        assert_eq!(new.restore_secrets(None), Err("x-api-key".to_owned()));
        assert_eq!(new.restore_secrets(Some(&with("secret"))), Ok(()));
        assert_eq!(new, with("secret"));
    }
}
