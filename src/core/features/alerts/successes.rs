//! Records when a run last succeeded at each target that has unfinished work. That tells an outage from a few stuck runs.
//!
//! A node records only the targets that a review of incidents has asked for, so healthy namespaces cost one lookup.

use std::collections::BTreeMap;

use crate::features::alerts::event;
use xcron_types::health::HealthFinding;

/// A target is forgotten when no review has asked for it for this long.
const KEPT_MS: u64 = 10 * 60_000;
const TARGETS_PER_NAMESPACE_MAX: usize = 256;

/// The time of the latest success, in milliseconds since the Unix epoch, by namespace and target. 0 if none is known.
pub type Successes = BTreeMap<(String, String), u64>;

/// The targets of the findings, with no success yet.
pub fn targets_of(findings: &[HealthFinding]) -> Successes {
    let mut targets = Successes::new();
    for finding in findings.iter().filter(|finding| finding.needs_attention()) {
        if let (Some(namespace), Some(target)) = (&finding.namespace, &finding.target) {
            targets.insert((namespace.clone(), target.clone()), 0);
        }
    }
    targets
}

/// The targets that one node records, by namespace.
#[derive(Debug, Default)]
pub struct WatchedTargets(BTreeMap<String, BTreeMap<String, WatchedTarget>>);

#[derive(Debug, Default)]
struct WatchedTarget {
    succeeded_ms: u64,
    /// On the monotonic clock.
    asked_ms: u64,
}

impl WatchedTargets {
    pub fn note_success(&mut self, namespace: &str, url: &str, at_ms: u64) {
        if let Some(targets) = self.0.get_mut(namespace)
            && let Some(target) = targets.get_mut(&event::target(url))
        {
            target.succeeded_ms = at_ms;
        }
    }

    /// Fills in this node's latest success for each of the targets, and records them from now on.
    pub fn read(&mut self, mut successes: Successes, monotonic_ms: u64) -> Successes {
        for ((namespace, origin), succeeded_ms) in &mut successes {
            let targets = self.0.entry(namespace.clone()).or_default();
            if targets.len() < TARGETS_PER_NAMESPACE_MAX || targets.contains_key(origin) {
                let target = targets.entry(origin.clone()).or_default();
                target.asked_ms = monotonic_ms;
                *succeeded_ms = target.succeeded_ms;
            }
        }
        successes
    }

    pub fn forget_unused(&mut self, monotonic_ms: u64) {
        self.0.retain(|_, targets| {
            targets.retain(|_, target| monotonic_ms < target.asked_ms + KEPT_MS);
            !targets.is_empty()
        });
    }
}
