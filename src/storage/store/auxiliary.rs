//! Reads a group's auxiliary rows: replicated data outside the tasks, such as responses and listed runs. They are
//! stored in the table of the secondary indexes, so that they need no new files.

use std::sync::Arc;

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::kv::{Row, Scanned};
use xcron_core::apply::View;
use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::features::alerts::rules::RuleSet;

impl GroupStore {
    /// The group's copy of the cluster's alert rules, which may lag behind them.
    pub fn alert_rules(&self) -> Result<Arc<RuleSet>, StoreError> {
        match self.auxiliary(&RuleSet::row(self.home()))? {
            Some(bytes) => self.decoded(self.decode_alert_rules(&bytes)),
            None => Ok(Arc::default()),
        }
    }

    pub fn row<R: AuxRow>(&self, key: &AuxKey) -> Result<Option<R>, StoreError> {
        let row = self.auxiliary(key)?.map(|bytes| R::decode(&bytes));
        self.decoded(row.transpose())
    }

    /// Scans up to `limit` rows of type `R` whose [`position`](key::auxiliary_position) begins with `prefix`, in order,
    /// starting at `from`. The scan may stop early, and then returns the position to continue from.
    pub fn rows_bounded<R: AuxRow>(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Scanned<(AuxKey, R), Vec<u8>>, StoreError> {
        let start = key::auxiliary_start(self.group(), R::KIND);
        let first = [&start[..], prefix.max(from)].concat();
        self.scan_rows(&first, &successor([&start[..], prefix].concat()), limit)
    }

    /// Like [`Self::rows_bounded`], but scans the positions in `from..to`.
    pub fn rows_between<R: AuxRow>(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Scanned<(AuxKey, R), Vec<u8>>, StoreError> {
        let start = key::auxiliary_start(self.group(), R::KIND);
        self.scan_rows(&[&start[..], from].concat(), &[&start[..], to].concat(), limit)
    }

    /// Reads and decodes up to `limit` rows of type `R` whose storage keys are in `first..end`. Fails if a row cannot
    /// be decoded, because the store is then corrupt.
    fn scan_rows<R: AuxRow>(&self, first: &[u8], end: &[u8], limit: usize) -> Result<ScannedRows<R>, StoreError> {
        if first >= end {
            return Ok(Scanned {
                found: Vec::new(),
                stopped_at: None,
            });
        }

        // Auxiliary rows are stored in the table of the secondary indexes.
        let encoded = self.kv().scan_bounded(Table::IndexTerm, first, end, limit)?;

        let common_prefix = key::auxiliary_start(self.group(), R::KIND);
        decode_scan(encoded, common_prefix.len()).ok_or_else(|| StoreError::Torn {
            group: self.group(),
            what: format!("an auxiliary row of kind {:?} is unreadable", R::KIND),
        })
    }
}

/// The decoded rows of a scan, and the position from which to continue if the scan has stopped early.
type ScannedRows<R> = Scanned<(AuxKey, R), Vec<u8>>;

/// Decodes the result of a scan of auxiliary rows. Returns `None` if any part of it is malformed.
///
/// All scanned storage keys share their first `prefix_bytes`, which name the group and the kind of row. Callers page by
/// the rest of the key, which is called the row's position.
fn decode_scan<R: AuxRow>(encoded: Scanned<Row, Bytes>, prefix_bytes: usize) -> Option<ScannedRows<R>> {
    let position_of = |storage_key: Bytes| storage_key.get(prefix_bytes..).map(<[u8]>::to_vec);
    // The first function converts each row. The second converts the key at which the scan has stopped early, if any.
    encoded.parse(decode_row::<R>, position_of)
}

fn decode_row<R: AuxRow>((storage_key, value): Row) -> Option<(AuxKey, R)> {
    let row_key = key::parse_auxiliary(&storage_key)?;
    let row = R::decode(&value).ok()?;
    Some((row_key, row))
}

/// Returns the lowest key that is greater than every key beginning with `prefix`.
fn successor(mut prefix: Vec<u8>) -> Vec<u8> {
    while prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
    if let Some(last) = prefix.last_mut() {
        *last += 1;
    }
    prefix
}

#[cfg(test)]
mod tests;
