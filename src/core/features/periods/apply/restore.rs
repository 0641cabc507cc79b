//! Reads and writes the row that tells a group's period ledgers of its latest restore from a backup.

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::periods::ledger::{PeriodLedger, RestoredLedgers};

impl<V: View> Batch<'_, V> {
    pub(crate) fn note_restored(&mut self, ledger: &PeriodLedger) -> Result<(), V::Error> {
        let (row, mut restored) = self.latest_restore()?;
        restored.epoch = restored.epoch.max(ledger.handled_restore_epoch + 1);
        self.put_row(row, &restored)
    }

    pub(in crate::features::periods) fn latest_restore(&mut self) -> Result<(AuxKey, RestoredLedgers), V::Error> {
        let row = RestoredLedgers::key([], self.group_key());
        let restored = self.row(&row)?;
        Ok((row, restored.unwrap_or_default()))
    }

    /// Records when the first ledger handled the group's latest restore from a backup. The old cluster may have run
    /// periods until then.
    pub(super) fn record_restore_time_once(
        &mut self,
        row: AuxKey,
        mut restore: RestoredLedgers,
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let was_ever_restored = restore.epoch > 0;
        if was_ever_restored && restore.at_ms.is_none() {
            restore.at_ms = Some(at_ms);
            self.put_row(row, &restore)?;
        }
        Ok(())
    }
}
