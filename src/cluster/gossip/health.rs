//! How fit a node is to lead groups, and the rules by which leaderships follow that. Pure. Each node gossips its own health;
//! `cluster/admin/health.rs` measures it. See doc/decisions/041-health.md.

/// The health of a node, the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    #[default]
    Healthy,
    /// Its store has had a large backlog recently.
    Busy,
    /// The node has stood down, and now gets its leaderships back a few at a time.
    Returning,
    /// It was in one of the states below recently.
    Recovering,
    /// Its store refuses creates.
    StoreBehind,
    /// The node stands down because it kept losing its leases.
    LosingLeases,
    /// The node stands down because it could not connect to a target that a peer reaches.
    EgressBlocked,
    /// Only the reserve of its disk is free.
    DiskReserve,
    /// It applies no log entries.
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

    /// Its name in gossip and in `GET /v1/cluster`.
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

    /// A state that only a later release knows moves no leadership away, and attracts none.
    pub(super) fn of_label(label: &str) -> Self {
        let known = Self::ALL.into_iter().find(|health| health.label() == label);
        known.unwrap_or(Self::Recovering)
    }

    /// Whether the node gets the leaderships that the plan has for it.
    pub fn takes_leaderships(self) -> bool {
        self <= Self::Busy
    }

    /// Whether the node gives up its leaderships because of its network.
    pub(crate) fn stands_down(self) -> bool {
        matches!(self, Self::LosingLeases | Self::EgressBlocked)
    }

    /// Whether a node in this state hands its leaderships to a voter in the state `other`.
    pub fn yields_to(self, other: Self) -> bool {
        match self {
            Self::Healthy | Self::Busy | Self::Returning | Self::Recovering => false,
            // Followers write as much as their leader, so a busy one would soon be behind too.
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
