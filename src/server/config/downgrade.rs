//! The settings that keep a downgrade possible.

use std::fmt;
use std::str::FromStr;

use crate::config::Config;
use xcron_core::release::{FIRST, PREVIOUS, RELEASE, VERSIONS};

/// An earlier xcron release, parsed from a version such as `0.3.0`. An empty string means that none is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EarlierRelease(Option<u16>);

xcron_types::as_text!(EarlierRelease);

impl FromStr for EarlierRelease {
    type Err = String;

    /// Parses a version into its release number: `0.3.0` is release 3. Only versions older than this build are valid.
    /// An empty string means that no release is set.
    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self(None));
        }

        // `PREVIOUS` is the number of the release before this build. Releases are numbered from 1 (`FIRST`), so it is
        // also the count of earlier releases.
        let earlier_count = usize::from(PREVIOUS);
        let earlier_versions = &VERSIONS[..earlier_count];
        for (release, version) in (FIRST..).zip(earlier_versions) {
            if *version == text {
                return Ok(Self(Some(release)));
            }
        }

        let choices = earlier_versions.join(" or ");
        Err(format!("{text:?} is not an earlier release: use {choices}"))
    }
}

impl fmt::Display for EarlierRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.map_or("", |release| VERSIONS[usize::from(release - FIRST)]))
    }
}

impl Config {
    /// Returns the release that this node announces to its peers. Announcing an earlier one keeps the cluster from
    /// storing data that would prevent a downgrade.
    pub(crate) fn announced_release(&self) -> u16 {
        let implied = if self.allow_downgrade { PREVIOUS } else { RELEASE };
        self.downgrade_to.0.unwrap_or(implied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_announces_the_release_that_it_may_return_to() {
        for (allow_downgrade, version, release) in [
            (false, "", RELEASE),
            (true, "", RELEASE - 1),
            (true, "0.1.0", 1),
            (false, "0.2.0", 2),
            (false, "0.3.0", 3),
            (false, "0.4.0", 4),
            (false, "0.5.0", 5),
        ] {
            let config = Config {
                allow_downgrade,
                downgrade_to: version.parse().expect("a release"),
                ..Config::default()
            };
            assert_eq!(config.announced_release(), release);
            assert_eq!(config.downgrade_to.to_string(), version);
        }
    }

    #[test]
    fn only_an_earlier_release_is_accepted() {
        for text in [env!("CARGO_PKG_VERSION"), "true", "1"] {
            assert!(
                text.parse::<EarlierRelease>()
                    .is_err_and(|error| error.contains("use 0.1.0 or")),
                "{text}"
            );
        }
    }
}
