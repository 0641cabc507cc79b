//! Validates a bulk update, and applies it to one task's definition.

use crate::form::{read, url};
use crate::origin::{SEGMENT_ENDS, after_origin};
use crate::target::{Target, bare_target, target_of};
use crate::task::{Definition, HIDDEN, secret};
use xcron_types::json::{Fault, Invalid, JsonMembers, malformed, must_be, parse};
use xcron_types::limits::BULK_PATCH_BYTES_MAX;
use xcron_types::operations::BulkUpdate;
use xcron_types::v1::TaskPatch;

/// A valid [`BulkUpdate`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BulkEdit {
    pub url_move: Option<UrlMove>,
    pub patch: Option<String>,
    pub sends_secrets: bool,
    /// The new prefix, and the URLs that the patch sets.
    pub new_urls: Vec<String>,
}

/// The replacement of one URL prefix by another.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UrlMove {
    pub from: UrlPrefix,
    pub to: UrlPrefix,
}

/// The start of a URL, up to the end of its port or of a path segment.
#[derive(Clone, Debug)]
pub struct UrlPrefix {
    /// The scheme, host and port, as the name of a flow.
    pub origin: String,
    /// The prefix as the client wrote it, without a final slash.
    pub text: String,
    target: Target,
}

impl BulkEdit {
    pub fn read(given: &BulkUpdate, namespace: &str) -> Result<Self, Invalid> {
        let url_move = match (&given.from, &given.to) {
            (Some(from), Some(to)) => Some(UrlMove::read(from, to)?),
            (None, None) if given.patch.is_some() => None,
            _ => return Err(malformed("`update` needs both `from` and `to`, or only a `patch`")),
        };

        let mut new_urls = Vec::from_iter(given.to.clone());
        let mut patch = None;
        if let Some(json) = &given.patch {
            patch = Some(read_patch(json.as_str(), namespace)?);
            new_urls.extend(read_urls(json.as_str())?);
        }

        Ok(Self {
            url_move,
            patch,
            sends_secrets: given.send_secrets == Some(true),
            new_urls,
        })
    }

    /// Whether the update is meant for a task that matches its filter.
    pub fn concerns(&self, task: &Definition) -> bool {
        let Some(url_move) = &self.url_move else { return true };
        task.callback.urls().any(|(_, url)| url_move.moved(url).is_some())
    }

    /// Returns the task's new definition, with its secrets.
    pub fn apply(&self, old: &Definition, now_ms: u64) -> Result<Definition, Invalid> {
        if old.callback.has_sealed() {
            return Err(malformed("a node lacks the key that decrypts the secret headers"));
        }

        let mut new = old.clone();
        if let Some(url_move) = &self.url_move {
            for (_, url) in new.callback.urls_mut() {
                url_move.apply(url)?;
            }
        }

        // Most timers skip the costly round trip through JSON. It hides the stored secrets, checks placeholders, and
        // drops the ledger with which a task was imported.
        let has_secrets = old
            .callback
            .headers
            .iter()
            .any(|(name, _)| old.callback.is_secret(name));
        if self.patch.is_none() && !has_secrets && !old.callback.is_template() && old.period.is_none() {
            return Ok(new);
        }
        let (mut new, _) = read::patched(&new, self.patch.as_deref().unwrap_or("{}"), now_ms)?;

        let may_keep_secrets = self.sends_secrets || target_of(&old.callback.url) == target_of(&new.callback.url);
        match new.callback.restore_secrets(may_keep_secrets.then_some(&old.callback)) {
            Ok(()) => Ok(new),
            Err(name) if may_keep_secrets => Err(malformed(format!(
                "no header {name:?} is stored, for which {HIDDEN:?} could stand"
            ))),
            Err(name) => Err(malformed(format!(
                "the secret header {name:?} would go to another host: allow that with `send_secrets` (--send-secrets), or set its value in the patch"
            ))),
        }
    }
}

fn read_patch(patch: &str, namespace: &str) -> Result<String, Invalid> {
    if patch.len() > BULK_PATCH_BYTES_MAX {
        return Err(must_be(
            "update.patch",
            format_args!("at most {BULK_PATCH_BYTES_MAX} bytes long"),
        ));
    }

    let members = JsonMembers::parse(patch.as_bytes())?;
    if members.0.iter().any(|(name, _)| name == "schedule" || name == "period") {
        return Err(malformed(
            "`update.patch` cannot have `schedule` or `period`: a bulk update keeps due times and periods",
        ));
    }

    read::check_patch(patch.as_bytes(), namespace)
}

fn read_urls(patch: &str) -> Result<Vec<String>, Invalid> {
    let mut urls = Vec::new();
    if let Some(callback) = parse::<TaskPatch>(patch.as_bytes())?.callback.value() {
        let result_url = callback.on_result.value().and_then(|on_result| on_result.url.value());
        for url in callback.url.value().into_iter().chain(result_url) {
            check_url("a URL in `update.patch`", url)?;
            urls.push(url.clone());
        }
    }
    Ok(urls)
}

fn check_url(subject: &str, url: &str) -> Result<(), Invalid> {
    url::check(url).map_err(|error| Invalid::new(Fault::BadUrl, format!("{subject} {error}")))
}

impl UrlMove {
    fn read(from: &str, to: &str) -> Result<Self, Invalid> {
        let from = UrlPrefix::read("`update.from`", from)?;
        let to = UrlPrefix::read("`update.to`", to)?;
        if from.strip_from(&to.text) == Some("") {
            return Err(malformed("`update.to` is the same prefix as `update.from`"));
        }
        Ok(Self { from, to })
    }

    /// Whether the move takes a secret in the query of one of the task's URLs to another scheme, host or port.
    pub fn exposes_url_secret(&self, task: &Definition) -> bool {
        let mut moved_urls = task.callback.urls().filter_map(|(_, url)| self.moved(url));
        self.from.target != self.to.target && moved_urls.any(|url| secret::values(&url).next().is_some())
    }

    /// Returns the new form of `url`, or `None` if it stays.
    fn moved(&self, url: &str) -> Option<String> {
        let rest = self.from.strip_from(url)?;

        // After a move from /api to /api/v2, a URL still has the old prefix. A repetition must not move it again.
        let goes_deeper = self.from.target == self.to.target && self.from.strip_from(&self.to.text).is_some();
        if goes_deeper && self.to.strip_from(url).is_some() {
            return None;
        }
        Some([&self.to.text, rest].concat())
    }

    fn apply(&self, url: &mut String) -> Result<(), Invalid> {
        let Some(moved) = self.moved(url) else { return Ok(()) };
        check_url("the new URL", &moved)?;
        if self.from.target == self.to.target && self.moved(&moved).is_some() {
            return Err(malformed(
                "the new URL would have the old prefix too, so a repetition would move it again",
            ));
        }

        *url = moved;
        Ok(())
    }
}

impl UrlPrefix {
    fn read(field: &str, text: &str) -> Result<Self, Invalid> {
        check_url(field, text)?;
        match bare_target(&text[..text.len() - after_origin(text).len()]) {
            Some(origin) if !text.contains(['?', '#']) => Ok(Self {
                origin,
                text: text.trim_end_matches('/').to_owned(),
                target: target_of(text),
            }),
            _ => Err(Invalid::new(
                Fault::BadUrl,
                format!("{field} must have no query or fragment"),
            )),
        }
    }

    /// Returns what follows this prefix in `url`. Any spelling of the scheme, host and port matches.
    fn strip_from<'u>(&self, url: &'u str) -> Option<&'u str> {
        let rest = after_origin(url).strip_prefix(after_origin(&self.text))?;
        let ends_segment = rest.is_empty() || rest.starts_with(SEGMENT_ENDS);
        (ends_segment && target_of(url) == self.target).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(from: &str, to: &str, url: &str) -> Result<String, Invalid> {
        let mut url = url.to_owned();
        UrlMove::read(from, to)?.apply(&mut url)?;
        Ok(url)
    }

    #[test]
    fn a_prefix_matches_whole_hosts_ports_and_segments() {
        for (url, wanted) in [
            ("http://OLD:80/api/a?b=1", "https://new/a?b=1"),
            ("http://old/api", "https://new"),
            ("http://old/apis", "http://old/apis"),
            ("http://old:8080/api", "http://old:8080/api"),
            ("http://older/api", "http://older/api"),
        ] {
            assert_eq!(moved("http://old/api/", "https://new", url).as_deref(), Ok(wanted));
        }
    }

    #[test]
    fn a_repeated_move_changes_nothing() {
        for url in ["http://x/a", "http://x/v2/a"] {
            assert_eq!(moved("http://x", "http://x/v2", url).as_deref(), Ok("http://x/v2/a"));
            assert_eq!(moved("http://x/v2", "http://x", url).as_deref(), Ok("http://x/a"));
        }
        assert!(moved("http://x/v2", "http://x", "http://x/v2/v2/a").is_err());
    }
}
