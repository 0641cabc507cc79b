//! Summarises a node's recent disk latency, CPU delay and lost leases as its [`Vitals`], which nodes compare with each
//! other. Pure. `checkup.rs` takes the measurements, and `diagnosis.rs` draws the conclusions.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Number of disk probes whose median is the disk's typical latency.
const PROBES_KEPT: usize = 9;
/// A probe that is unfinished after this long means that the disk hangs. A shorter wait may be one long fsync.
const HUNG_AFTER: Duration = Duration::from_secs(10);
/// Number of health samples over which the CPU delay is averaged.
const DELAYS_KEPT: usize = 30;
/// The most that one sample adds to the CPU delay, so that a single pause of the process does not dominate the average.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Number of health samples for which a lost lease counts.
const LOSSES_KEPT: usize = 120;

/// The part of a machine that slows its node down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Bottleneck {
    Disk,
    Cpu,
}

/// A node's measurements of itself. Sent to peers as JSON, so a new field needs a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Vitals {
    /// The median time to make a log write durable. If the disk hangs, the time for which it has hung.
    pub disk_typical_ms: u64,
    /// The duration of the last finished probe, or the age of the unfinished one if that is greater.
    pub disk_latest_ms: u64,
    /// How late the node's timers fire, on average.
    pub cpu_delay_ms: u64,
    /// Leases lost in the last minute, per thousand groups led.
    pub lost_leases: u64,
    /// The resource that slows the node down, or did so when the node became unfit to lead.
    pub bottleneck: Option<Bottleneck>,
}

impl Vitals {
    /// The latency to assume before giving this node work. It rises as soon as a fault begins, and falls slowly.
    pub(crate) fn disk_worst_ms(&self) -> u64 {
        self.disk_typical_ms.max(self.disk_latest_ms)
    }
}

/// The state of the disk probe at one health sample.
#[derive(Clone, Copy, Debug)]
pub(super) enum ProbeState {
    Started,
    Waiting,
    Finished(Duration),
}

/// Computes [`Vitals`] from a series of health samples.
#[derive(Debug, Default)]
pub(super) struct VitalsHistory {
    disk_probes_ms: VecDeque<u64>,
    /// The age of the unfinished probe. It grows by samples, so that a paused process does not blame its disk.
    pending_probe_age: Duration,
    cpu_delays_ms: VecDeque<u64>,
    lease_losses: VecDeque<u64>,
}

impl VitalsHistory {
    /// Adds a health sample to the sliding windows, and returns the vitals over those windows.
    ///
    /// `disk_probe` is the state of a timed log sync. `cpu_delay` is how late the sample was taken, which shows a lack
    /// of CPU time. `lost_permille` is the number of leader leases lost since the last sample, per thousand groups
    /// led. The caller fills in the result's `bottleneck`.
    pub fn observe(&mut self, disk_probe: ProbeState, cpu_delay: Duration, lost_permille: u64) -> Vitals {
        match disk_probe {
            // The probe began at this sample, so it has no age yet.
            ProbeState::Started => {}
            // The probe is still running. Its age grows by samples and not by the clock, so that a paused process does
            // not blame its disk.
            ProbeState::Waiting => self.pending_probe_age += SAMPLE_INTERVAL,
            ProbeState::Finished(took) => {
                self.pending_probe_age = Duration::ZERO;
                push_bounded(&mut self.disk_probes_ms, millis(took), PROBES_KEPT);
            }
        }
        push_bounded(&mut self.cpu_delays_ms, millis(cpu_delay.min(DELAY_MAX)), DELAYS_KEPT);
        push_bounded(&mut self.lease_losses, lost_permille, LOSSES_KEPT);

        // The unfinished probe counts too, so that a hung disk shows before any slow probe has finished.
        let last_probe_ms = self.disk_probes_ms.back().copied().unwrap_or(0);
        let disk_latest_ms = last_probe_ms.max(millis(self.pending_probe_age));

        Vitals {
            disk_typical_ms: self.disk_typical_ms(),
            disk_latest_ms,
            cpu_delay_ms: self.cpu_delays_ms.iter().sum::<u64>() / DELAYS_KEPT as u64,
            // Despite its name, this field is a rate: the leases lost in the window, per thousand groups led.
            lost_leases: self.lease_losses.iter().sum(),
            bottleneck: None,
        }
    }

    /// Whether the disk has been measured at all since the node started.
    pub(crate) fn has_measured_disk(&self) -> bool {
        !self.disk_probes_ms.is_empty() || !self.pending_probe_age.is_zero()
    }

    fn disk_typical_ms(&self) -> u64 {
        if self.pending_probe_age >= HUNG_AFTER {
            return millis(self.pending_probe_age);
        }

        // Count from the slow end, so that a node that has just started needs as many slow probes as any other.
        let mut sorted = Vec::from(self.disk_probes_ms.clone());
        sorted.sort_unstable();
        sorted.into_iter().nth_back(PROBES_KEPT / 2).unwrap_or(0)
    }
}

fn push_bounded(window: &mut VecDeque<u64>, value: u64, kept: usize) {
    if window.len() == kept {
        window.pop_front();
    }
    window.push_back(value);
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
