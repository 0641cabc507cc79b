//! Public functions of earlier releases that the product no longer calls.

use crate::node::replay::Replaying;
use crate::node::restore::RestoreError;
use xcron_core::backup::log::LogRead;

impl Replaying {
    /// Like [`Self::replay_with`], but does not report deleted tasks.
    pub fn replay(&mut self, read: &LogRead) -> Result<(), RestoreError> {
        self.replay_with(read, None)
    }
}
