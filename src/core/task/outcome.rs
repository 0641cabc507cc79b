//! The final outcomes of fires, as they are kept for queries.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::fire::{FireKey, RunRef, Trigger};
use crate::widened;
use xcron_types::task::Verdict;

/// A set of verdicts. The bits are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdicts(u8);

impl Verdicts {
    /// Those that a task can ask to be told of. A cancelled fire was ended by a client, or by the target that ended its task.
    pub const TOLD: [(&'static str, Verdict); 3] = [
        ("delivered", Verdict::Delivered),
        ("failed", Verdict::Failed),
        ("skipped", Verdict::Skipped),
    ];

    pub fn includes(self, verdict: Verdict) -> bool {
        self.0 & (1 << verdict as u8) != 0
    }

    pub fn names(self) -> Vec<&'static str> {
        let included = Self::TOLD.iter().filter(|(_, verdict)| self.includes(*verdict));
        included.map(|(name, _)| *name).collect()
    }
}

impl FromIterator<Verdict> for Verdicts {
    fn from_iter<I: IntoIterator<Item = Verdict>>(verdicts: I) -> Self {
        Self(verdicts.into_iter().fold(0, |bits, verdict| bits | 1 << verdict as u8))
    }
}

/// The HTTP status that fails a run without a retry.
pub const GONE: u16 = 410;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Outcome {
    /// The fire; for several skipped due times the first one.
    pub fire: FireKey,
    /// The revision of the task that was fired.
    pub revision: u32,
    /// How many consecutive due times this outcome covers; more than 1 only for skipped ones.
    pub count: u64,
    pub attempts: u16,
    pub verdict: Verdict,
    pub reason: Reason,
    /// Whether a byte of the last attempt may have been sent.
    pub is_sent: bool,
    /// When it became final, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// How far the revision in its id is behind `revision`.
    pub edits: u32,
    /// Its job has reported that it may have done some or all of its work.
    pub has_reported_doubt: bool,
}

/// Frozen. The two widened fields (`widened.rs`) began as a `u32` and a `bool`.
type Stored = (FireKey, u64, u64, u16, Verdict, Reason, u8, u64);

impl From<Outcome> for Stored {
    fn from(own: Outcome) -> Self {
        let revision = widened::join(own.revision, own.edits);
        let flags = u8::from(own.is_sent) | u8::from(own.has_reported_doubt) << 1;
        (
            own.fire,
            revision,
            own.count,
            own.attempts,
            own.verdict,
            own.reason,
            flags,
            own.at_ms,
        )
    }
}

impl From<Stored> for Outcome {
    fn from((fire, revision, count, attempts, verdict, reason, flags, at_ms): Stored) -> Self {
        let (revision, edits) = widened::split(revision);
        Self {
            fire,
            revision,
            count,
            attempts,
            verdict,
            reason,
            is_sent: flags & 1 != 0,
            at_ms,
            edits,
            has_reported_doubt: flags & 2 != 0,
        }
    }
}

impl Outcome {
    /// The revision in its `webhook-id`.
    pub fn id_revision(&self) -> u32 {
        self.revision.saturating_sub(self.edits)
    }

    pub fn run(&self) -> RunRef {
        self.fire.run(self.id_revision())
    }

    /// Whether it tells how the task's own work is going. A notification does not, nor does a run with its own body.
    pub(crate) fn is_of_tasks_work(&self) -> bool {
        self.fire.trigger != Trigger::Result && !self.fire.has_own_body()
    }

    /// Whether its job may have done its work, or still be doing it.
    pub fn is_in_doubt(&self) -> bool {
        self.has_reported_doubt
            || self.reason.is_incomplete_success()
            || matches!(self.reason, Reason::HeartbeatLost | Reason::Restored)
    }

    /// Whether it stands for the open failures that were too old or too many to keep.
    pub fn is_count(&self) -> bool {
        self.verdict == Verdict::Failed && self.attempts == 0 && self.fire.trigger.period().is_none()
    }

    /// The HTTP status of the last attempt, if it had one.
    pub fn http_status(&self) -> Option<u16> {
        match (self.verdict, self.reason) {
            (_, Reason::Http(status) | Reason::Rejected(status)) => Some(status),
            (Verdict::Failed, Reason::Gone) => Some(GONE),
            _ => None,
        }
    }
}
