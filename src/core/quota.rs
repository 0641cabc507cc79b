//! How much a namespace may have and do. The directory stores it, `router/quotas.rs` enforces the limits on tasks, and `fire`
//! those on callbacks.

use serde::{Deserialize, Serialize};

/// The limits on the tasks of one namespace. Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Most tasks that wait for a due time.
    pub pending: Option<u64>,
    /// Most tasks that are created in a second.
    pub creates_per_second: Option<u32>,
    /// Most bytes of one task as it is stored: its URL, headers, body and other fields.
    pub task_bytes: Option<u32>,
}

/// The limits on the callbacks of one namespace, in the whole cluster. Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FireQuota {
    /// Most attempts that begin in a second.
    pub attempts_per_second: Option<u32>,
    /// Most callbacks at the same time.
    pub callbacks_in_flight: Option<u32>,
}

/// All limits of one namespace, as JSON has them. Those on callbacks are left out unless they are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullQuota {
    pub pending: Option<u64>,
    pub creates_per_second: Option<u32>,
    pub task_bytes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts_per_second: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub callbacks_in_flight: Option<u32>,
}

impl FullQuota {
    pub fn new(tasks: Quota, fires: FireQuota) -> Self {
        Self {
            pending: tasks.pending,
            creates_per_second: tasks.creates_per_second,
            task_bytes: tasks.task_bytes,
            attempts_per_second: fires.attempts_per_second,
            callbacks_in_flight: fires.callbacks_in_flight,
        }
    }

    pub fn tasks(self) -> Quota {
        Quota {
            pending: self.pending,
            creates_per_second: self.creates_per_second,
            task_bytes: self.task_bytes,
        }
    }

    pub fn fires(self) -> FireQuota {
        FireQuota {
            attempts_per_second: self.attempts_per_second,
            callbacks_in_flight: self.callbacks_in_flight,
        }
    }

    /// Takes each limit that is not set from `default`.
    #[must_use]
    pub fn or(self, default: Self) -> Self {
        Self {
            pending: self.pending.or(default.pending),
            creates_per_second: self.creates_per_second.or(default.creates_per_second),
            task_bytes: self.task_bytes.or(default.task_bytes),
            attempts_per_second: self.attempts_per_second.or(default.attempts_per_second),
            callbacks_in_flight: self.callbacks_in_flight.or(default.callbacks_in_flight),
        }
    }

    /// Whether it has no limit at all.
    pub fn is_free(self) -> bool {
        self == Self::default()
    }
}

/// What a create has exceeded. Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Exceeded {
    #[error("the namespace has reached its quota of {0} pending tasks: delete some, or request a higher quota")]
    Pending(u64),
    #[error("the namespace has exceeded its quota of {0} creates per second")]
    Creates(u32),
    #[error("it has {bytes} bytes, but the namespace's quota allows {most} per task: shorten its body or its headers")]
    TaskBytes { bytes: u64, most: u32 },
}
