//! Tracks suspects: the callback targets to which this node has failed to connect. The dispatcher adds them, and
//! `egress.rs` finds out whether the node or the target is at fault.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use xcron_core::origin::origin_text;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::NodeId;

/// Maximum number of unreachable callback targets that are tracked per namespace. Further targets are ignored until
/// they fail again when there is room.
const PER_NAMESPACE_MAX: usize = 8;
const NAMESPACES_MAX: usize = 256;
/// How often this node tries again to connect to a callback target that a peer can reach but it cannot.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long this node remembers a callback target that a peer can reach but it cannot, counted from the last failed
/// callback attempt. A node that has given up its leaderships makes no attempts. Only by forgetting the target, and so
/// leading again, can it find out whether the target is still in use.
const FAILURE_KEPT: Duration = Duration::from_hours(1);

/// A callback target to which this node has failed to connect. Times are on the monotonic clock.
#[derive(Clone, Debug)]
pub(super) struct Suspect {
    pub namespace: String,
    /// Scheme, host and port. The rest of a URL may be secret.
    pub origin: String,
    /// A peer that can connect to the target. `None` until probes have shown that this node is blocked.
    pub witness: Option<NodeId>,
    failed: Duration,
    probe_at: Duration,
}

/// The targets to which this node has failed to connect, by namespace.
#[derive(Debug, Default)]
pub struct SuspectTargets {
    by_namespace: Mutex<BTreeMap<String, Vec<Suspect>>>,
    /// Whether there may be any suspect. While there is none, successful callbacks skip the lock.
    has_any: AtomicBool,
}

impl SuspectTargets {
    /// Records that an attempt could not resolve or connect to its target.
    pub fn note_failure(&self, namespace: &str, url: &str, now: Duration) {
        let Some(origin) = origin_text(url) else { return };
        let mut all = self.by_namespace.lock();
        if all.len() >= NAMESPACES_MAX && !all.contains_key(namespace) {
            return;
        }
        self.has_any.store(true, Ordering::Relaxed);
        let suspects = all.entry(namespace.to_owned()).or_default();
        if let Some(known) = suspects.iter_mut().find(|known| known.origin == origin) {
            known.failed = now;
        } else if suspects.len() < PER_NAMESPACE_MAX {
            suspects.push(Suspect {
                namespace: namespace.to_owned(),
                origin,
                witness: None,
                failed: now,
                probe_at: now,
            });
        }
    }

    /// Removes a target from the suspects because it has responded. A target that responds to some attempts is
    /// overloaded or unreliable, but not blocked.
    pub fn note_response(&self, namespace: &str, url: &str) {
        if self.has_any.load(Ordering::Relaxed)
            && let Some(suspects) = self.by_namespace.lock().get_mut(namespace)
            && let Some(origin) = origin_text(url)
        {
            suspects.retain(|suspect| suspect.origin != origin);
        }
    }

    /// Returns the unreachable callback targets that are due for a connection probe, those that have waited longest
    /// first.
    pub(super) fn due(&self, now: Duration) -> Vec<Suspect> {
        let mut all = self.by_namespace.lock();
        all.retain(|_, suspects| !suspects.is_empty());
        self.has_any.store(!all.is_empty(), Ordering::Relaxed);
        let mut due: Vec<_> = all
            .values()
            .flatten()
            .filter(|suspect| suspect.probe_at <= now)
            .cloned()
            .collect();
        due.sort_by_key(|suspect| suspect.probe_at);
        due
    }

    /// Records the result of probing a callback target, unless the target has responded meanwhile. `witness` is the
    /// peer that could connect while this node could not. `None` means that the probes did not show this node to be at
    /// fault, and the target is forgotten.
    pub(super) fn conclude(&self, probed: &Suspect, witness: Option<NodeId>, now: Duration) {
        if let Some(suspects) = self.by_namespace.lock().get_mut(&probed.namespace) {
            suspects.retain_mut(|suspect| {
                if suspect.origin != probed.origin || suspect.probe_at != probed.probe_at {
                    return true;
                }
                (suspect.witness, suspect.probe_at) = (witness, now + RECHECK_INTERVAL);
                witness.is_some() && now < suspect.failed + FAILURE_KEPT
            });
        }
    }

    /// Returns an entry for the health report for each callback target that a peer can reach and this node cannot.
    pub(super) fn findings(&self) -> Vec<HealthFinding> {
        let finding = |Suspect { namespace, origin, .. }: &Suspect| {
            let message =
                format!("Cannot connect to {origin}, although another node can. Check the firewall, routes and DNS");
            HealthFinding::new(FindingKind::Node, Some(namespace), message)
        };
        let all = self.by_namespace.lock();
        all.values()
            .flatten()
            .filter(|suspect| suspect.witness.is_some())
            .map(finding)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);
    const URL: &str = "http://shop.test/release?key=secret";

    fn one_suspect() -> (SuspectTargets, Suspect) {
        let targets = SuspectTargets::default();
        targets.note_failure("shop", URL, NOW);
        let suspect = targets.due(NOW).remove(0);
        (targets, suspect)
    }

    #[test]
    fn a_finding_belongs_to_its_namespace_and_shows_only_the_origin() {
        let (targets, suspect) = one_suspect();
        targets.conclude(&suspect, Some(2), NOW);
        let finding = targets.findings().remove(0);
        assert_eq!(finding.namespace.as_deref(), Some("shop"));
        assert!(finding.message.starts_with("Cannot connect to http://shop.test, "));
    }

    #[test]
    fn a_response_during_the_probes_overrules_them() {
        let (targets, suspect) = one_suspect();
        targets.note_response("shop", URL);
        targets.note_failure("shop", URL, 2 * NOW);
        targets.conclude(&suspect, Some(2), 3 * NOW);
        assert!(targets.findings().is_empty());
    }

    #[test]
    fn one_namespace_cannot_crowd_out_another() {
        let targets = SuspectTargets::default();
        for number in 0..1_000 {
            targets.note_failure("noisy", &format!("http://host-{number}.test/"), NOW);
        }
        targets.note_failure("shop", URL, NOW);
        assert_eq!(targets.due(NOW).len(), PER_NAMESPACE_MAX + 1);
    }
}
