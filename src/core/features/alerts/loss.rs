//! The kinds of work that can be lost without leaving an open failure.

use xcron_types::health::{FindingKind, HealthFinding};

/// Work that is lost without an open failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    SkippedRun,
    Notification,
}

impl Loss {
    pub(crate) fn cause(self) -> &'static str {
        match self {
            Self::SkippedRun => "skipped",
            Self::Notification => "notification_dropped",
        }
    }

    /// Whether `finding` reports this kind of loss.
    pub(crate) fn is_reported_by(self, finding: &HealthFinding) -> bool {
        finding.kind == FindingKind::LostWork && finding.cause.as_deref() == Some(self.cause())
    }
}
