//! The numbers by which nodes announce their releases to each other.
//!
//! A replica stops at an operation or a section that it cannot read, and a node takes an unknown request for damaged
//! bytes. So each node announces a release by gossip, and may write only what the oldest announced release reads and
//! applies alike. Each group records the end of an upgrade in its log (`history.rs`).

/// The number of this release, 0.8.0.
pub const RELEASE: u16 = 8;
/// The oldest release that can share a cluster with this one. A node with `allow_downgrade` announces it.
pub const PREVIOUS: u16 = RELEASE - 1;
/// The version of [`PREVIOUS`], for messages.
pub const PREVIOUS_VERSION: &str = "0.7.0";

/// The first release that stores the `overdue` of an alert rule even if it equals its default.
pub const STATED_OVERDUE_SINCE: u16 = 8;
/// The first release that applies the limits of a pattern, such as `customer-*`, to the matching flows.
pub const FLOW_PATTERNS_SINCE: u16 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_follow_the_version_of_the_package() {
        assert_eq!(RELEASE.to_string(), env!("CARGO_PKG_VERSION_MINOR"));
        assert_eq!(PREVIOUS_VERSION, format!("0.{PREVIOUS}.0"));
    }
}
