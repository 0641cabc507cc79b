//! Tracks suspects: the callback targets to which this node has failed to connect. The dispatcher adds them, and
//! `egress.rs` finds out whether the node or the target is at fault.

use std::collections::{BTreeMap, BTreeSet};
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
    /// `None` until probes have shown that this node is blocked.
    pub block_evidence: Option<BlockEvidence>,
    last_failed_at: Duration,
    probe_at: Duration,
}

impl Suspect {
    /// Whether probes have shown that a peer could connect to the target while this node could not.
    fn is_fault_of_this_node(&self) -> bool {
        self.block_evidence.is_some()
    }
}

/// The evidence that this node is at fault, and not the target.
#[derive(Clone, Debug)]
pub(super) struct BlockEvidence {
    /// The last peer that could connect while this node could not.
    pub witness: NodeId,
    /// The peers that connected in the latest round of probes. Empty while the target is down for everyone.
    pub reached_by: BTreeSet<NodeId>,
}

impl BlockEvidence {
    /// Whether no peer could connect to the target in the latest round of probes.
    fn is_down_for_everyone(&self) -> bool {
        self.reached_by.is_empty()
    }
}

/// Says that this node is blocked from at least one callback target, and which peers are not.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EgressBlock {
    /// The peers that can connect to all of those targets. Empty if no peer is known to.
    pub(super) unblocked_peers: BTreeSet<NodeId>,
}

/// Returns the nodes that are in all `sets`. Returns no nodes if there are no sets.
fn intersection<'a>(mut sets: impl Iterator<Item = &'a BTreeSet<NodeId>>) -> BTreeSet<NodeId> {
    let mut common = sets.next().cloned().unwrap_or_default();
    for set in sets {
        common.retain(|node| set.contains(node));
    }
    common
}

/// The targets to which this node has failed to connect, by namespace.
#[derive(Debug, Default)]
pub struct SuspectTargets {
    by_namespace: Mutex<BTreeMap<String, Vec<Suspect>>>,
    /// Whether there may be any suspect. While there is none, successful callbacks skip the lock.
    has_any: AtomicBool,
}

impl SuspectTargets {
    /// Records that a callback attempt could not resolve or connect to the host of `url`.
    ///
    /// The URL's target (its scheme, host and port) becomes a suspect. A new suspect is due for a connection probe at
    /// once. No suspect is added if too many namespaces or targets are already tracked.
    pub fn note_failure(&self, namespace: &str, url: &str, now: Duration) {
        let Some(origin) = origin_text(url) else { return };
        let mut by_namespace = self.by_namespace.lock();
        if by_namespace.len() >= NAMESPACES_MAX && !by_namespace.contains_key(namespace) {
            return;
        }

        // While this flag is `false`, `note_response` skips the lock, and so would not remove the suspect.
        self.has_any.store(true, Ordering::Relaxed);

        let suspects = by_namespace.entry(namespace.to_owned()).or_default();
        if let Some(known) = suspects.iter_mut().find(|known| known.origin == origin) {
            known.last_failed_at = now;
        } else if suspects.len() < PER_NAMESPACE_MAX {
            suspects.push(Suspect {
                namespace: namespace.to_owned(),
                origin,
                block_evidence: None,
                last_failed_at: now,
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
        let mut by_namespace = self.by_namespace.lock();
        by_namespace.retain(|_, suspects| !suspects.is_empty());
        self.has_any.store(!by_namespace.is_empty(), Ordering::Relaxed);

        let mut due: Vec<_> = by_namespace
            .values()
            .flatten()
            .filter(|suspect| suspect.probe_at <= now)
            .cloned()
            .collect();
        due.sort_by_key(|suspect| suspect.probe_at);
        due
    }

    /// Records the result of probing a callback target, unless the target has responded meanwhile. `None` means that
    /// the probes did not show this node to be at fault, and the target is forgotten.
    pub(super) fn conclude(&self, probed: &Suspect, block: Option<&BlockEvidence>, now: Duration) {
        if let Some(suspects) = self.by_namespace.lock().get_mut(&probed.namespace) {
            suspects.retain_mut(|suspect| {
                // Leave other targets alone. A different `probe_at` means that the target was removed and added again.
                if suspect.origin != probed.origin || suspect.probe_at != probed.probe_at {
                    return true;
                }

                suspect.block_evidence = block.cloned();
                suspect.probe_at = now + RECHECK_INTERVAL;
                block.is_some() && now < suspect.last_failed_at + FAILURE_KEPT
            });
        }
    }

    /// Returns `Some` if this node is blocked from any callback target, which means that a peer could connect to the
    /// target while this node could not. The result lists the peers that can connect to all such targets.
    pub(super) fn egress_block(&self) -> Option<EgressBlock> {
        let by_namespace = self.by_namespace.lock();
        let suspects = by_namespace.values().flatten();
        let mut all_evidence = suspects
            .filter_map(|suspect| suspect.block_evidence.as_ref())
            .peekable();
        let is_any_target_blocked = all_evidence.peek().is_some();
        if !is_any_target_blocked {
            return None;
        }

        // A target that has since gone down is reached by no peer, and would make the intersection empty. So leave it
        // out. If all targets are down, no peer is listed.
        let evidence_of_running_targets = all_evidence.filter(|evidence| !evidence.is_down_for_everyone());
        let unblocked_peers = intersection(evidence_of_running_targets.map(|evidence| &evidence.reached_by));
        Some(EgressBlock { unblocked_peers })
    }

    /// Returns an entry for the health report for each callback target that a peer can reach and this node cannot.
    pub(super) fn findings(&self) -> Vec<HealthFinding> {
        let finding = |Suspect { namespace, origin, .. }: &Suspect| {
            let message = format!(
                "Cannot connect to {origin}, although another node could. Check the network's firewall, routes and DNS"
            );
            HealthFinding::new(FindingKind::Node, Some(namespace), message)
        };
        let by_namespace = self.by_namespace.lock();
        by_namespace
            .values()
            .flatten()
            .filter(|suspect| suspect.is_fault_of_this_node())
            .map(finding)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);
    const URL: &str = "http://shop.test/release?key=secret";

    fn block(reached_by: &[NodeId]) -> BlockEvidence {
        BlockEvidence {
            witness: 2,
            reached_by: reached_by.iter().copied().collect(),
        }
    }

    fn one_suspect() -> (SuspectTargets, Suspect) {
        let targets = SuspectTargets::default();
        targets.note_failure("shop", URL, NOW);
        let suspect = targets.due(NOW).remove(0);
        (targets, suspect)
    }

    #[test]
    fn a_finding_belongs_to_its_namespace_and_shows_only_the_origin() {
        let (targets, suspect) = one_suspect();
        targets.conclude(&suspect, Some(&block(&[2])), NOW);
        let finding = targets.findings().remove(0);
        assert_eq!(finding.namespace.as_deref(), Some("shop"));
        assert!(finding.message.starts_with("Cannot connect to http://shop.test, "));
    }

    #[test]
    fn a_response_during_the_probes_overrules_them() {
        let (targets, suspect) = one_suspect();
        targets.note_response("shop", URL);
        targets.note_failure("shop", URL, 2 * NOW);
        targets.conclude(&suspect, Some(&block(&[2])), 3 * NOW);
        assert!(targets.findings().is_empty());
    }

    #[test]
    fn a_successor_must_reach_every_blocked_target_that_is_up() {
        let targets = SuspectTargets::default();
        for namespace in ["a", "b", "c"] {
            targets.note_failure(namespace, URL, NOW);
        }
        assert_eq!(targets.egress_block(), None);

        for (suspect, block) in targets
            .due(NOW)
            .iter()
            .zip([block(&[2, 3]), block(&[2, 4]), block(&[])])
        {
            targets.conclude(suspect, Some(&block), NOW);
        }
        let unblocked_peers = [2].into();
        assert_eq!(targets.egress_block(), Some(EgressBlock { unblocked_peers }));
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
