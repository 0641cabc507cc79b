//! Defines how fit a node is to lead Raft groups, and when it hands its leaderships to a healthier node. Does no I/O.
//! Each node gossips its own health; `cluster/admin/health.rs` measures it. See
//! doc/design/membership.md#leadership-follows-health.

/// How fit a node is to lead groups. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    #[default]
    Healthy,
    /// The node's store has had a large backlog recently.
    Busy,
    /// The node gave up its leaderships after a network or disk fault, and now gets them back a few at a time.
    Returning,
    /// The node recently had a store or disk fault, and gets no leaderships back yet.
    Recovering,
    /// The node's store cannot keep up with writes, and rejects new tasks. Also the state of a node that stands down
    /// because its disk is much slower than its peers'.
    StoreBehind,
    /// The node gives up its leaderships because it kept losing its leader leases.
    LosingLeases,
    /// The node gives up its leaderships because it cannot connect to a callback target that a peer can reach.
    EgressBlocked,
    /// The node's disk is full except for the reserved space.
    DiskReserve,
    /// The node has stopped applying log entries.
    Stalled,
}

impl Health {
    pub const ALL: [Self; 9] = [
        Self::Healthy,
        Self::Busy,
        Self::Returning,
        Self::Recovering,
        Self::StoreBehind,
        Self::LosingLeases,
        Self::EgressBlocked,
        Self::DiskReserve,
        Self::Stalled,
    ];

    /// Returns the state's name in gossip and in `GET /v1/cluster`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Busy => "busy",
            Self::Returning => "returning",
            Self::Recovering => "recovering",
            Self::StoreBehind => "store_behind",
            Self::LosingLeases => "losing_leases",
            Self::EgressBlocked => "egress_blocked",
            Self::DiskReserve => "disk_reserve",
            Self::Stalled => "stalled",
        }
    }

    /// Parses a state's name. An unknown name from a later release becomes `Recovering`, so that the node neither loses
    /// nor gains leaderships.
    pub(crate) fn of_label(label: &str) -> Self {
        let known = Self::ALL.into_iter().find(|health| health.label() == label);
        known.unwrap_or(Self::Recovering)
    }

    /// Whether the node is healthy enough to receive the leaderships that the placement plan assigns to it.
    pub(crate) fn takes_leaderships(self) -> bool {
        self <= Self::Busy
    }

    /// Whether the node has a fault for which it gives up its leaderships.
    pub(crate) fn is_unfit_to_lead(self) -> bool {
        self >= Self::StoreBehind
    }

    /// Whether the node gives up its leaderships because of its network.
    pub(crate) fn has_network_fault(self) -> bool {
        matches!(self, Self::LosingLeases | Self::EgressBlocked)
    }

    /// Whether a node in this state hands its leaderships to a voter in the state `other`.
    pub(crate) fn yields_to(self, other: Self) -> bool {
        match self {
            Self::Healthy | Self::Busy | Self::Returning | Self::Recovering => false,
            // Hand over only to a fully healthy node. Raft followers write as much as their leader, so a `Busy` node
            // would soon be behind too.
            Self::StoreBehind => other == Self::Healthy,
            Self::LosingLeases | Self::EgressBlocked | Self::DiskReserve => other <= Self::Recovering,
            Self::Stalled => other < Self::Stalled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leadership_that_was_handed_over_has_no_reason_to_return() {
        for from in Health::ALL {
            for to in Health::ALL.into_iter().filter(|to| from.yields_to(*to)) {
                assert!(to < from && !from.takes_leaderships(), "{from:?} to {to:?}");
            }
        }
    }

    #[test]
    fn the_labels_are_frozen() {
        let labels = "healthy busy returning recovering store_behind losing_leases egress_blocked disk_reserve stalled";
        assert_eq!(Health::ALL.map(Health::label).join(" "), labels);
        assert!(labels.split(' ').map(Health::of_label).eq(Health::ALL));
        assert_eq!(Health::of_label("of a later release"), Health::Recovering);
    }
}
