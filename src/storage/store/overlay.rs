//! A store that keeps its changes in memory, on top of another store that stays unchanged. It shows what a data
//! directory would contain after its log was applied.
//!
//! Created by `node/recover.rs`, to read a directory while no node runs on it.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::key::Table;
use crate::store::kv::{Kv, KvError, ReadKv, Row, Write};

/// The changed rows of each table. `None` is a removed row.
type Changed = [BTreeMap<Bytes, Option<Bytes>>; Table::ALL.len()];

/// A store with changes in memory.
pub struct Overlay {
    below: Arc<dyn ReadKv>,
    changed: Mutex<Changed>,
}

struct NoRows;

impl ReadKv for NoRows {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, KvError> {
        Ok(None)
    }

    fn scan(&self, _: Table, _: &[u8], _: &[u8], _: usize) -> Result<Vec<Row>, KvError> {
        Ok(Vec::new())
    }
}

impl Overlay {
    /// An overlay on nothing.
    pub fn empty() -> Self {
        Self::new(Arc::new(NoRows))
    }

    /// Creates an overlay without changes.
    pub fn new(below: Arc<dyn ReadKv>) -> Self {
        Self {
            below,
            changed: Mutex::default(),
        }
    }
}

impl Debug for Overlay {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overlay").finish_non_exhaustive()
    }
}

impl ReadKv for Overlay {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let changed = self.changed.lock();
        match changed[table as usize].get(key) {
            Some(value) => Ok(value.clone()),
            None => self.below.get(table, key),
        }
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let changed = self.changed.lock();
        let (mut from, to) = (Bytes::copy_from_slice(from), Bytes::copy_from_slice(to));
        let mut found = Vec::new();
        while from < to && found.len() < limit {
            let below = self.below.scan(table, &from, &to, limit)?;
            // Up to this key both stores are known: it is the last row that was read, or the end of the range.
            let end = match below.last() {
                Some((last, _)) if below.len() == limit => Bytes::from([last.as_ref(), &[0]].concat()),
                _ => to.clone(),
            };
            let mut rows: BTreeMap<Bytes, Option<Bytes>> =
                below.into_iter().map(|(key, value)| (key, Some(value))).collect();
            let over = changed[table as usize].range(from..end.clone());
            rows.extend(over.map(|(key, value)| (key.clone(), value.clone())));
            found.extend(rows.into_iter().filter_map(|(key, value)| Some((key, value?))));
            from = end;
        }
        found.truncate(limit);
        Ok(found)
    }
}

impl Kv for Overlay {
    fn commit(&self, writes: Vec<Write>) -> Result<(), KvError> {
        let mut changed = self.changed.lock();
        for Write { table, key, value } in writes {
            changed[table as usize].insert(key.into(), value.map(Into::into));
        }
        Ok(())
    }

    fn persist(&self) -> Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn check(&self) -> Result<(), KvError> {
        Ok(())
    }

    fn view(&self) -> Arc<dyn ReadKv> {
        Arc::new(Self {
            below: self.below.clone(),
            changed: Mutex::new(self.changed.lock().clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(key: u8, value: Option<u8>) -> Write {
        Write {
            table: Table::Task,
            key: vec![key],
            value: value.map(|value| vec![value]),
        }
    }

    fn rows(kv: &dyn ReadKv, from: u8, to: u8, limit: usize) -> Vec<(u8, u8)> {
        let found = kv.scan(Table::Task, &[from], &[to], limit).expect("memory");
        found.iter().map(|(key, value)| (key[0], value[0])).collect()
    }

    #[test]
    fn changes_are_visible_in_the_overlay_and_not_in_the_store_below() {
        let below = Arc::new(Overlay::new(Arc::new(Nothing)));
        below
            .commit((0..10).map(|key| write(key * 2, Some(0))).collect())
            .expect("memory");
        let above = Overlay::new(below.clone());
        // Removed, changed and new rows, also after the last one.
        let changes = [(0, None), (2, None), (4, Some(1)), (5, Some(1)), (30, Some(1))];
        above
            .commit(changes.map(|(key, value)| write(key, value)).into())
            .expect("memory");
        let all = [
            (4, 1),
            (5, 1),
            (6, 0),
            (8, 0),
            (10, 0),
            (12, 0),
            (14, 0),
            (16, 0),
            (18, 0),
            (30, 1),
        ];
        for limit in 0..12 {
            assert_eq!(rows(&above, 0, 99, limit), all[..limit.min(all.len())], "{limit}");
        }
        assert_eq!(rows(&above, 5, 8, 9), [(5, 1), (6, 0)]);
        assert_eq!(rows(&above, 9, 3, 9), [], "a reversed range is empty");
        assert_eq!(above.get(Table::Task, &[2]).expect("memory"), None);
        assert_eq!(above.get(Table::Task, &[4]).expect("memory").as_deref(), Some(&[1][..]));
        assert_eq!(rows(below.as_ref(), 0, 99, 99).len(), 10);
    }

    struct Nothing;

    impl ReadKv for Nothing {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, KvError> {
            Ok(None)
        }

        fn scan(&self, _: Table, _: &[u8], _: &[u8], _: usize) -> Result<Vec<Row>, KvError> {
            Ok(Vec::new())
        }
    }
}
