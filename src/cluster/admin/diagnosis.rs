//! Decides from the nodes' [`Vitals`] whether this node's disk is an outlier, what slows a node down, and which peers
//! are free of this node's faults. Pure. See doc/design/membership.md#a-slow-disk.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::vitals::{Bottleneck, Vitals};
use crate::gossip::Health;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::id::NodeId;

/// A disk below this latency is never slow, however fast its peers are.
pub(super) const DISK_SLOW_MS: u64 = 250;
/// A slow disk is well again below this latency. The gap to [`DISK_SLOW_MS`] prevents flapping.
const DISK_WELL_MS: u64 = DISK_SLOW_MS / 2;
/// A disk is much slower than another from this factor on. Equal disks can differ by a factor of three, because a probe
/// may queue behind two other syncs.
const DISK_FACTOR: u64 = 5;
/// Consecutive health samples for which a disk must be much slower than its peers'.
const OUTLIER_SAMPLES: u32 = 10;
/// A stalled node assumes that a peer with this latency is about to stall too.
const DISK_STALLING_MS: u64 = 1_000;
/// From this average delay of its timers on, a lack of CPU time explains a node's other symptoms.
const CPU_SHORT_MS: u64 = 75;
/// From this average delay on, the lack of CPU time is reported even without another symptom.
const CPU_STARVED_MS: u64 = 250;

/// A peer's condition, as far as this node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerReading {
    /// The peer has not responded recently.
    Unknown,
    /// The peer's release has no vitals. `log_sync_ms` is the duration of its last log sync, if that sync was recent.
    OlderRelease {
        log_sync_ms: Option<u64>,
    },
    Measured(Vitals),
}

impl PeerReading {
    fn disk_ms(&self) -> Option<u64> {
        match self {
            Self::Unknown => None,
            Self::OlderRelease { log_sync_ms } => *log_sync_ms,
            Self::Measured(vitals) => Some(vitals.disk_worst_ms()),
        }
    }

    /// Whether the peer's vitals pass `check`. A peer that has not responded recently fails. A peer on an older release
    /// passes, because it has no vitals and can be judged only by the health that it gossips.
    fn passes(&self, check: impl FnOnce(&Vitals) -> bool) -> bool {
        match self {
            Self::Unknown => false,
            Self::OlderRelease { .. } => true,
            Self::Measured(vitals) => check(vitals),
        }
    }
}

/// Tracks whether this node's disk is much slower than the disks of at least half of its peers.
#[derive(Debug, Default)]
pub(super) struct DiskVerdict {
    outlier_samples: u32,
    /// While the disk counts as slow, the latency below which it is well again. The limit is fixed when the fault
    /// begins, so that work does not return merely because the peers have become slow too.
    recovery_threshold_ms: Option<u64>,
}

impl DiskVerdict {
    /// Adds a health sample, and returns whether the disk counts as slow.
    ///
    /// The disk counts as slow after `OUTLIER_SAMPLES` consecutive samples far above the peers' median latency. To
    /// prevent flapping, it then stays slow until its latency falls below a separate recovery threshold.
    pub fn observe(&mut self, own: &Vitals, peers: &BTreeMap<NodeId, PeerReading>) -> bool {
        if let Some(threshold_ms) = self.recovery_threshold_ms
            && own.disk_typical_ms >= threshold_ms
        {
            return true;
        }
        self.recovery_threshold_ms = None;

        let is_outlier =
            |peer_median_ms: &u64| own.disk_typical_ms >= DISK_SLOW_MS && is_much_slower(own, *peer_median_ms);
        let Some(peer_median_ms) = median_disk_ms(peers).filter(is_outlier) else {
            self.outlier_samples = 0;
            return false;
        };

        self.outlier_samples = self.outlier_samples.saturating_add(1);
        // The typical latency covers several probes, so it stays high for a while after a fault has ended.
        let may_have_recovered = own.disk_latest_ms < DISK_SLOW_MS;
        if self.outlier_samples < OUTLIER_SAMPLES || may_have_recovered {
            return false;
        }

        self.recovery_threshold_ms = Some(DISK_WELL_MS.max(2 * peer_median_ms));
        true
    }
}

/// The latency that at least half of the peers are known to achieve.
fn median_disk_ms(peers: &BTreeMap<NodeId, PeerReading>) -> Option<u64> {
    let mut known: Vec<u64> = peers.values().filter_map(PeerReading::disk_ms).collect();
    known.sort_unstable();
    known.get(peers.len().saturating_sub(1) / 2).copied()
}

fn is_much_slower(own: &Vitals, peer_ms: u64) -> bool {
    own.disk_typical_ms >= DISK_WELL_MS && own.disk_typical_ms / DISK_FACTOR >= peer_ms
}

/// Returns what slows down the node with these vitals, if anything does.
pub(super) fn bottleneck(vitals: &Vitals) -> Option<Bottleneck> {
    let is_cpu_short = vitals.cpu_delay_ms >= CPU_SHORT_MS;
    // The log's writer waits for the CPU too, which lengthens the disk probes.
    let cpu_explains_probes = is_cpu_short && vitals.disk_typical_ms / DISK_FACTOR < vitals.cpu_delay_ms;

    if vitals.disk_typical_ms >= DISK_SLOW_MS && !cpu_explains_probes {
        Some(Bottleneck::Disk)
    } else if is_cpu_short {
        Some(Bottleneck::Cpu)
    } else {
        None
    }
}

/// Returns the health report's entry for a slow disk or a severe lack of CPU time, if this node has either.
pub(super) fn finding(vitals: &Vitals) -> Option<HealthFinding> {
    let (cause, message) = match bottleneck(vitals)? {
        Bottleneck::Disk => (
            "disk",
            format!("The disk is slow: a log write waits {} ms", vitals.disk_typical_ms),
        ),
        Bottleneck::Cpu if vitals.cpu_delay_ms >= CPU_STARVED_MS => (
            "cpu",
            format!(
                "The process is short of CPU time: it wakes up {} ms late",
                vitals.cpu_delay_ms
            ),
        ),
        Bottleneck::Cpu => return None,
    };

    let mut finding = HealthFinding::new(FindingKind::Node, None, message);
    // This is only a note, because the cluster's status has its own warning if the node gives up its leaderships.
    finding.severity = FindingSeverity::Note;
    finding.cause = Some(cause.to_owned());
    Some(finding)
}

/// Everything that is wrong with this node.
#[derive(Debug, Default)]
pub(super) struct Symptoms {
    pub health: Health,
    pub vitals: Vitals,
    /// Whether the node stands down for its disk.
    pub has_slow_disk: bool,
    /// The peers that reach every callback target that this node cannot. `None` if no target is blocked.
    pub unblocked_peers: Option<BTreeSet<NodeId>>,
}

impl Symptoms {
    /// Whether `peer` may take over this node's Raft leaderships, because it does not share this node's fault.
    ///
    /// Placement separately checks the health that the peer gossips. That alone is not enough, because a peer may not
    /// have noticed its own fault yet. So this compares the peer's measurements (`reading`) with this node's.
    pub fn may_hand_over_to(&self, peer: NodeId, reading: &PeerReading) -> bool {
        match self.health {
            // This node has no current fault, so it hands nothing over.
            Health::Healthy | Health::Busy | Health::Returning | Health::Recovering => false,
            Health::EgressBlocked => self.unblocked_peers.as_ref().is_some_and(|peers| peers.contains(&peer)),
            Health::StoreBehind if self.has_slow_disk => reading
                .disk_ms()
                .is_some_and(|peer_ms| is_much_slower(&self.vitals, peer_ms)),
            // A peer with a backlog or a nearly full disk says so in gossip, so there is nothing to compare.
            Health::StoreBehind | Health::DiskReserve => true,
            // Even a sound leader loses some leases if its followers are faulty, so do not require zero losses.
            Health::LosingLeases => reading.passes(|other| other.lost_leases < self.vitals.lost_leases / 2),
            Health::Stalled => reading.passes(|other| other.disk_worst_ms() < DISK_STALLING_MS),
        }
    }
}
