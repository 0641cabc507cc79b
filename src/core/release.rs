//! Which release reads what.
//!
//! A replica stops at an operation or a section that it cannot read, and a node takes an unknown call for damaged bytes. So each node
//! announces a release by gossip, and a [`Feature`] is used only if the oldest announced release reads it.
//!
//! Every section, operation, call and field of a task names its feature, in a declaration or an exhaustive pattern: a new one does not
//! compile until it has one. Only the table here knows releases.

/// Version 0.1.0.
pub const FIRST: u16 = 1;
/// Version 0.2.0.
pub const SECOND: u16 = 2;
/// Version 0.3.0.
pub const THIRD: u16 = 3;
/// Version 0.4.0.
pub const FOURTH: u16 = 4;
/// Version 0.5.0.
pub const FIFTH: u16 = 5;
/// Version 0.6.0.
pub const SIXTH: u16 = 6;

/// The number of this release.
pub const RELEASE: u16 = 7;
/// What a node with `allow_downgrade` announces.
pub const PREVIOUS: u16 = RELEASE - 1;

/// The version of each release, from [`FIRST`] on.
pub const VERSIONS: [&str; RELEASE as usize] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0"];

macro_rules! features {
    ($($(#[$about:meta])* $name:ident since $release:ident,)+) => {
        /// Something that is stored or sent between nodes. Ordered by release, so the greatest of several is the one to wait for.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[$about])* $name,)+
        }

        const SINCE: &[u16] = &[$($release),+];
    };
}

// Append-only. An addition to a released feature is a new row.
features! {
    /// All that release 0.1.0 has.
    Base since FIRST,
    /// Channels, alert rules and their messages.
    Alerts since SECOND,
    BatchDelivery since SECOND,
    Calendars since SECOND,
    /// The default quota, and limits on a namespace's callbacks.
    CallbackQuotas since SECOND,
    /// Edits and reads of the directory that name a revision.
    DirectoryRevisions since SECOND,
    /// The exact cause of a failed attempt or a refused write.
    ExactCauses since SECOND,
    FiringHold since SECOND,
    /// The last callback of a slow flow, so that its rate survives a failover.
    FlowTurns since SECOND,
    HistoryTrim since SECOND,
    /// A task that is created paused, or with the progress of an export.
    InitialState since SECOND,
    Jobs since SECOND,
    /// Verdicts of deletes, revivals, restarts, and creates that belong to an idempotency key.
    Lifecycle since SECOND,
    /// Log entries of data format 1.
    Migration since SECOND,
    /// Lists and forecasts of one namespace, and their sealed page tokens.
    NamespaceLists since SECOND,
    Owners since SECOND,
    /// Calls that pass through a third node.
    Relays since SECOND,
    RemovedNodes since SECOND,
    /// Captured responses, and `success_if`.
    Responses since SECOND,
    /// The list of runs, its counts, and the indexes of a task's health.
    Runs since SECOND,
    /// Dialects, added cron syntax, manual schedules, a schedule's own time zone, and rounded anchors.
    Schedules since SECOND,
    /// `secret_headers`, and `***` for a stored secret in a URL.
    SecretMarks since SECOND,
    Templates since SECOND,
    /// Run ids that survive edits, claims, open failures, the alert condition `lost`, and `if_unsent`.
    Tracking since THIRD,
    /// Alert events that rules share, edits of single rules, messages that are given up, the quota on output, and measurements.
    Charging since THIRD,
    ResourceOwners since THIRD,
    /// `period` and `needs`.
    Periods since THIRD,
    /// Reads of the logs for a backup, freezes, withheld runs, and sampled forecasts.
    Continuity since THIRD,
    /// `overdue_after`, alerts for overdue work, and the requests behind the health report.
    Overdue since FOURTH,
    /// Ledgers that outlive their definition and store ranges, and a retry or a resolve between two attempts.
    Ledgers since FOURTH,
    /// Placement that keeps every zone a minority, split gossip messages, and nodes that stand down.
    Zones since FOURTH,
    /// Undoing a delete, and the state that a tombstone keeps for it.
    Undeletes since FOURTH,
    /// The request that asks a leader whether its adaptive limit is holding back a flow.
    AdaptiveLimit since FOURTH,
    /// The persistent retry policy, bulk retries of waiting runs, and nodes that stand down for a slow disk.
    Recovery since FIFTH,
    /// Incidents, the options of alert rules that concern them, and findings that name their alert rules.
    Incidents since FIFTH,
    /// Flows of timers' handlers, busy responses, and requests for a flow's slots that name their oldest run.
    HandlerFlows since FIFTH,
    /// `schedule.fixed_delay`.
    FixedDelay since FIFTH,
    /// The output of running jobs, and open failures that keep their output.
    JobOutput since FIFTH,
    /// A `PUT` that leaves a countdown or a finished task as it is, on which bulk updates rely.
    KeptRuns since SIXTH,
}

impl Feature {
    /// The first release that reads it.
    pub const fn since(self) -> u16 {
        SINCE[self as usize]
    }

    pub const fn is_read_by(self, release: u16) -> bool {
        self.since() <= release
    }

    /// This feature if it is used, and otherwise [`Self::Base`].
    pub(crate) const fn used_if(self, is_used: bool) -> Self {
        if is_used { self } else { Self::Base }
    }

    /// The one to wait for.
    pub(crate) fn newest(features: impl IntoIterator<Item = Self>) -> Self {
        features.into_iter().fold(Self::Base, Self::max)
    }
}

/// Whether a release reads every feature, so that a write need not be inspected.
pub const fn reads_all(release: u16) -> bool {
    SINCE[SINCE.len() - 1] <= release
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_ordered_by_release() {
        assert!(SINCE.is_sorted() && reads_all(RELEASE) && !reads_all(FIRST));
    }

    #[test]
    fn a_published_release_gains_no_feature() {
        let count = |release| SINCE.iter().filter(|since| **since == release).count();
        assert_eq!((FIRST..RELEASE).map(count).collect::<Vec<_>>(), [1, 22, 5, 5, 5, 1]);
    }

    #[test]
    fn this_release_has_the_version_of_the_package() {
        let minor = concat!(
            env!("CARGO_PKG_VERSION_MAJOR"),
            ".",
            env!("CARGO_PKG_VERSION_MINOR"),
            ".0"
        );
        assert_eq!(VERSIONS.last(), Some(&minor));
    }
}
