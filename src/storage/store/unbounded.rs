//! Scans that skip any number of tombstones (markers of deleted rows), for programs that use xcron as a library. The
//! node itself uses the bounded variants, which stop early when they meet too many.

use crate::store::error::StoreError;
use crate::store::group::{GroupStore, TaskRow};
use crate::store::kv::Scanned;
use xcron_core::secondary_index::Facet;
use xcron_types::id::TaskKey;

/// Repeats `scan` until it has found `limit` rows or reached the end of its range.
///
/// One call of `scan` stops early if it meets too many deleted rows. It then sets `stopped_at` to the key at which to
/// continue.
fn scan_to_end<T, K>(
    mut from: K,
    limit: usize,
    mut scan: impl FnMut(K, usize) -> Result<Scanned<T, K>, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let mut all = Vec::new();
    loop {
        let Scanned { found, stopped_at } = scan(from, limit - all.len())?;
        all.extend(found);
        match stopped_at {
            Some(next) if all.len() < limit => from = next,
            _ => return Ok(all),
        }
    }
}

impl GroupStore {
    /// Like [`Self::states_bounded`], but never stops early because of tombstones.
    pub fn states(&self, from: &[u8], limit: usize) -> Result<Vec<TaskRow>, StoreError> {
        scan_to_end(from.to_vec(), limit, |from, limit| {
            let (found, stopped_at) = self.states_bounded(&from, limit)?;
            Ok(Scanned { found, stopped_at })
        })
    }

    /// Like [`Self::with_facet_bounded`], but never stops early because of tombstones.
    pub fn with_facet(&self, facet: Facet, from: &[u8], limit: usize) -> Result<Option<Vec<TaskKey>>, StoreError> {
        let mut is_indexed = true;
        let found = scan_to_end(from.to_vec(), limit, |from, limit| {
            let scanned = self.with_facet_bounded(facet, &from, limit)?;
            is_indexed &= scanned.is_some();
            Ok(scanned.unwrap_or(Scanned {
                found: Vec::new(),
                stopped_at: None,
            }))
        })?;
        Ok(is_indexed.then(|| found.into_iter().map(|(_, key)| key).collect()))
    }

    /// Like [`Self::with_ids_bounded`], but never stops early because of tombstones.
    pub fn with_ids(&self, start: &str, from: &[u8], limit: usize) -> Result<Vec<(Vec<u8>, TaskKey)>, StoreError> {
        scan_to_end(from.to_vec(), limit, |from, limit| {
            self.with_ids_bounded(start, &from, limit)
        })
    }

    /// Like [`Self::failed_fires_bounded`], but never stops early because of tombstones.
    pub fn failed_fires(
        &self,
        from: (u64, TaskKey),
        to_ms: u64,
        limit: usize,
    ) -> Result<Vec<(u64, TaskKey)>, StoreError> {
        scan_to_end(from, limit, |from, limit| self.failed_fires_bounded(from, to_ms, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_that_stops_early_is_continued_up_to_the_limit() {
        // Only every tenth row exists, and each scan stops after three positions.
        let scan = |from: usize, limit| {
            let found = (from..from + 3).filter(|row| row % 10 == 9).take(limit).collect();
            let stopped_at = Some(from + 3).filter(|next| *next < 30);
            Ok(Scanned { found, stopped_at })
        };
        assert_eq!(scan_to_end(0, 2, scan).ok(), Some(vec![9, 19]));
        assert_eq!(scan_to_end(0, usize::MAX, scan).ok(), Some(vec![9, 19, 29]));
    }
}
