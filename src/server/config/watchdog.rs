//! The setting `watchdog_url`: a URL that the node calls regularly, to tell an external monitor that the cluster works.
//! Anyone who knows the URL can call it and so hide an outage, which is why it is never printed.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use url::Url;

const HIDDEN: &str = "***";

/// The raw value of `watchdog_url`; empty means no watchdog. Parsing accepts any text and validation comes later,
/// because the flag and file parsers would print a rejected value, and this one is secret.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchdogUrl(String);

xcron_types::as_text!(WatchdogUrl);

impl WatchdogUrl {
    /// Validates and returns the URL. Returns `Ok(None)` if none is set.
    pub(crate) fn url(&self) -> Result<Option<Url>, &'static str> {
        if self.0.is_empty() {
            return Ok(None);
        }
        if self.0 == HIDDEN {
            return Err("*** is a placeholder for the redacted URL: replace it with the real one");
        }

        let url = match Url::parse(&self.0) {
            Ok(url) if matches!(url.scheme(), "http" | "https") => url,
            _ => return Err("must be an http:// or https:// URL"),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err("must not have a user or a password");
        }
        Ok(Some(url))
    }
}

/// Redacts all URLs in the source lines that a TOML error quotes. Any of them could be the secret watchdog URL under a
/// misspelt key.
pub(super) fn without_urls(error: &str) -> String {
    let hidden = |line: &str| match line.split_once("://") {
        Some((before, _)) if before.contains(" | ") => format!("{before}://{HIDDEN}\n"),
        _ => line.to_owned(),
    };
    error.split_inclusive('\n').map(hidden).collect()
}

impl FromStr for WatchdogUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl fmt::Display for WatchdogUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "" } else { HIDDEN })
    }
}

impl fmt::Debug for WatchdogUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
