//! Decides from the nodes' [`Vitals`] whether this node's disk is an outlier, what slows a node down, and which peers
//! are free of this node's faults. Pure. See doc/design/membership.md#a-slow-disk.
//!
//! A peer must prove that it is free of a fault before it becomes a successor. It must:
//!
//! - after a slow disk, write five times faster;
//! - after a stalled store, finish a log write within a second;
//! - after lost leases, have lost fewer than half as many leases per group in the last minute;
//! - after blocked targets, connect to each of them that is up.
//!
//! A peer that does not respond is no successor.
//!
//! A node measures its disk with a probe in the log's queue. The probe shares the sync of other jobs; if there is
//! none, it rewrites and syncs the watermark file. An idle node therefore notices both a fault and its repair.
//!
//! Votes wait for fsyncs too. If a group has no majority without a slow disk, a candidate waits two to four times that
//! disk's latency before it stands again.
//!
//! The node gossips the state `store_behind`, which stands for any fault of a disk. The
//! measurements travel in requests, and only while a node shows a symptom.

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
    Measured(Vitals),
}

impl PeerReading {
    fn disk_ms(&self) -> Option<u64> {
        match self {
            Self::Unknown => None,
            Self::Measured(vitals) => Some(vitals.disk_worst_ms()),
        }
    }

    /// Whether the peer's disk is known to be much faster than this node's, whose measurements are `own`.
    fn has_much_faster_disk_than(&self, own: &Vitals) -> bool {
        self.disk_ms()
            .is_some_and(|peer_ms| is_own_disk_much_slower(own, peer_ms))
    }

    /// Whether the peer loses less than half as many leader leases as this node, whose measurements are `own`.
    ///
    /// Zero losses are not required, because even a sound leader loses some leases if its followers are faulty.
    fn loses_far_fewer_leases_than(&self, own: &Vitals) -> bool {
        match self {
            Self::Measured(peer) => peer.lost_leases < own.lost_leases / 2,
            Self::Unknown => false,
        }
    }

    /// Whether the peer's disk is fast enough that the peer is not about to stall.
    fn has_responsive_disk(&self) -> bool {
        match self {
            Self::Measured(peer) => peer.disk_worst_ms() < DISK_STALLING_MS,
            Self::Unknown => false,
        }
    }
}

/// Tracks whether this node's disk is much slower than the disks of at least half of its peers.
#[derive(Debug, Default)]
pub(super) struct DiskVerdict {
    state: DiskState,
    /// Number of consecutive health samples in which the disk was much slower than the peers' disks.
    outlier_samples: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskState {
    #[default]
    Normal,
    /// The disk is well again below `recovery_threshold_ms`. That limit is fixed when the fault begins, so that work
    /// does not return merely because the peers have become slow too.
    Slow { recovery_threshold_ms: u64 },
}

impl DiskVerdict {
    /// Adds a sample of this node's `own` measurements and its `peers`', and returns whether its disk counts as slow.
    ///
    /// To prevent flapping, a slow disk stays slow until its latency falls below a recovery threshold.
    pub fn observe(&mut self, own: &Vitals, peers: &BTreeMap<NodeId, PeerReading>) -> bool {
        let is_still_slow = match self.state {
            DiskState::Slow { recovery_threshold_ms } => own.disk_typical_ms >= recovery_threshold_ms,
            DiskState::Normal => false,
        };
        if !is_still_slow {
            self.state = self.track_against_peers(own, peers);
        }
        matches!(self.state, DiskState::Slow { .. })
    }

    /// Counts the consecutive samples in which this node's disk is much slower than its peers' median. Returns `Slow`
    /// if there are at least `OUTLIER_SAMPLES` of them, and the latest measurement is slow too.
    fn track_against_peers(&mut self, own: &Vitals, peers: &BTreeMap<NodeId, PeerReading>) -> DiskState {
        let Some(peer_median_ms) = median_disk_ms(peers) else {
            // Too few peers have reported their latency for a comparison.
            self.outlier_samples = 0;
            return DiskState::Normal;
        };

        let is_outlier = own.disk_typical_ms >= DISK_SLOW_MS && is_own_disk_much_slower(own, peer_median_ms);
        self.outlier_samples = if is_outlier {
            self.outlier_samples.saturating_add(1)
        } else {
            0
        };

        // The typical latency stays high for a while after a fault has ended, so check the latest measurement too.
        let is_slow_right_now = own.disk_latest_ms >= DISK_SLOW_MS;
        if self.outlier_samples >= OUTLIER_SAMPLES && is_slow_right_now {
            // The disk will count as slow until its typical latency falls below this threshold.
            let recovery_threshold_ms = DISK_WELL_MS.max(2 * peer_median_ms);
            DiskState::Slow { recovery_threshold_ms }
        } else {
            DiskState::Normal
        }
    }
}

/// The latency that at least half of the peers are known to achieve.
fn median_disk_ms(peers: &BTreeMap<NodeId, PeerReading>) -> Option<u64> {
    let mut known: Vec<u64> = peers.values().filter_map(PeerReading::disk_ms).collect();
    known.sort_unstable();
    known.get(peers.len().saturating_sub(1) / 2).copied()
}

/// Whether this node's disk takes at least `DISK_FACTOR` times as long as a peer's. A disk that is faster than
/// `DISK_WELL_MS` never counts as much slower.
fn is_own_disk_much_slower(own: &Vitals, peer_ms: u64) -> bool {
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
        // A mild lack of CPU time can explain other symptoms, but gets no entry of its own.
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
pub(super) struct Diagnosis {
    pub health: Health,
    pub vitals: Vitals,
    /// Whether the node stands down for its disk.
    pub has_slow_disk: bool,
    /// The peers that reach every callback target that this node cannot. `None` if no target is blocked.
    pub unblocked_peers: Option<BTreeSet<NodeId>>,
}

impl Diagnosis {
    /// Whether `peer` may take over this node's Raft leaderships, because it does not share this node's fault.
    ///
    /// A peer may not have noticed its own fault yet, so the health that it gossips is not enough. This checks its
    /// measurements too. A peer that has not responded recently fails any check of its measurements.
    pub(crate) fn may_hand_over_to(&self, peer: NodeId, peer_measurements: &PeerReading) -> bool {
        let own_measurements = &self.vitals;
        match self.health {
            // This node has no current fault, so it hands nothing over.
            Health::Healthy | Health::Busy | Health::Returning | Health::Recovering => false,
            Health::EgressBlocked => self.can_peer_reach_blocked_targets(peer),
            Health::LosingLeases => peer_measurements.loses_far_fewer_leases_than(own_measurements),
            Health::Stalled => peer_measurements.has_responsive_disk(),
            Health::StoreBehind if self.has_slow_disk => peer_measurements.has_much_faster_disk_than(own_measurements),
            // A peer always notices its own backlog or nearly full disk, and says so in gossip. No check is needed.
            Health::StoreBehind | Health::DiskReserve => true,
        }
    }

    /// Whether `peer` can connect to all callback targets from which this node is blocked.
    fn can_peer_reach_blocked_targets(&self, peer: NodeId) -> bool {
        self.unblocked_peers.as_ref().is_some_and(|peers| peers.contains(&peer))
    }
}
