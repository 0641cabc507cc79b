//! The options of a run, and the length of a simulation step.

use xcron_cluster::raft::LogSteps;
use xcron_server::config::{Config, Retry};

use crate::disk::{Faults, OFF_CPU_US_MAX};
use crate::net::LinkConditions;

/// True time of one step in microseconds. Data needs at least this time to reach another host.
pub const STEP_US: u64 = 2_000;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// All random choices follow from the seed.
    pub seed: u64,
    /// Number of machines. The scenario starts them.
    pub nodes: usize,
    /// Raft groups.
    pub groups: u16,
    /// Replicas of a task.
    pub replicas: u8,
    /// The network without faults.
    pub link_conditions: LinkConditions,
    /// Speed of each node's clocks, in millionths.
    pub rates_ppm: Vec<u64>,
    /// The disks without faults.
    pub disk: Faults,
    /// Settings of all nodes.
    pub config: Config,
    /// Few entries between two snapshots, so that many snapshots are sent; and few in a message, so that many logs are incomplete.
    pub log_steps: LogSteps,
}

impl Options {
    /// Options for a run without faults.
    pub fn without_faults(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            groups: 4,
            replicas: 3,
            link_conditions: LinkConditions {
                latency_us_min: STEP_US,
                latency_us_max: 2 * STEP_US,
                loss_permille: 0,
                duplicate_permille: 0,
            },
            rates_ppm: vec![1_000_000; nodes],
            disk: Faults {
                sync_us_min: 50,
                sync_us_max: 500,
                off_cpu_us_max: OFF_CPU_US_MAX,
                ..Faults::default()
            },
            config: Config {
                // So few that a run sees the end of failed fires.
                retry: Retry {
                    attempts_max: 3,
                    factor_percent: 200,
                    ..Retry::default()
                },
                ..Config::default()
            },
            log_steps: LogSteps {
                snapshot_entries: 60,
                ..LogSteps::default()
            },
        }
    }
}

/// True time in seconds, for output.
#[expect(clippy::cast_precision_loss, reason = "for people")]
pub fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}
