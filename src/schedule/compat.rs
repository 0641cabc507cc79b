//! Public functions of earlier releases that the product no longer calls.

use crate::{Cron, CronError, Seed};
use xcron_types::task::Dialect;

impl Cron {
    /// Parses a cron expression whose times are excluded from a schedule. Like [`Self::covering_in`], but always uses
    /// the Linux dialect.
    pub fn covering(expression: &str, timezone: &str, seed: Seed) -> Result<Self, CronError> {
        Self::covering_in(expression, timezone, Dialect::Linux, seed)
    }
}
