//! xcron, a timer service.
//!
//! This crate re-exports the crates below `src/`, under the paths that programs use;
//! doc/design/architecture.md has their layers.
//!
//! The division into crates has these reasons:
//!
//! - The simulation is a member of the workspace, so it shares the lock file, the built dependencies and the lint
//!   pass.
//! - `outbound` does not depend on `cluster`, so the two build in parallel.
//! - `worker` and `backup` do not depend on `server`, so they build in parallel with it. Their commands are in `cli`.
//!   So is the restore of a backup, which opens a store through `server`.
//! - `cli` and `bench` are separate because they are optimised differently.
//! - `events` is in `runtime` because both `cluster` and `fire` publish events.
//! - Explanations are pure functions, so they are in `core`, with their translations in `types`.
//! - Ids and limits have no crate below `types`, because `core` needs the request types anyway, to apply a merge patch
//!   on the leader.
//!
//! Some code deliberately uses none of the extension points of doc/design/code.md:
//!
//! - Permits for callbacks nest by host and health, and permits for DNS lookups can be preempted, so each has its own
//!   accounting.
//! - Create, delete and settle have several forms in `core/op.rs`. The forms are public, and each says which release's
//!   rules apply.
//! - The encodings of log operations are in `core/op/`, not with their features, so that one folder shows what is
//!   frozen.

pub use xcron_cli as cli;
pub use xcron_cluster::{admin as cluster, format1, gossip as membership, net, peer, placement, router};
pub use xcron_fire::{self as fire, target_rules, throttle as pace};
pub use xcron_runtime::{
    blocking, clock, disk as space, entropy, events, failure, log_limit, metrics, networks, open_files, readiness,
    recent, searches, secret, trust, trusted_clock, version,
};
pub use xcron_server::{self as api, config, node};
pub use xcron_storage::{header_keys, identity, store, wal};
pub use xcron_types::{id, limits, signature, webhook};

/// The domain of xcron without any I/O.
pub mod core {
    pub use xcron_core::secondary_index as facet;
    pub use xcron_core::{
        access, activity, address, alert, apply, auxiliary, backup, batch, burst, calendar, channel, directory, drift,
        due, explain, export, features, flow, forecast, form, intent, job, op, origin, plan, quota, reason, reconcile,
        release, retry, rule, runs, schedule, secondary_index, share, stored, target, task, template, verify,
    };
    pub use xcron_types::{instant, language, text};

    /// The steps by which a group reaches its members.
    pub mod walk {
        pub use xcron_core::reconcile::safety as law;
        pub use xcron_core::reconcile::{Replica, Situation, Step, next_step, safety};
    }
}

/// The replication of groups.
pub mod raft {
    pub use xcron_cluster::raft::compact_logs as shorten_logs;
    pub use xcron_cluster::raft::{
        AppliedHook, ApplyProgress, BACKLOG_FULL, Bar, ChangeError, DRAIN_TIMEOUT, FireGuard, Group, Groups,
        Leadership, LogSteps, MemberState, Members, Metrics, ProposeError, RaftParts, Standing, StartError,
        TransferMode, Unrecorded, compact_followed_logs, compact_logs, records, recover, wire,
    };
}
