//! The sorted rows of one table in a memtable.
//!
//! Keys begin with the number of a shard or a group. That number selects one of many small trees, called buckets, so a
//! lookup skips the upper levels that a single large tree would have.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use fjall::Slice;

use crate::store::key::Table;
use xcron_types::limits::SHARDS;

/// A bucket for each shard would waste megabytes on nearly empty nodes.
const SHARDS_PER_BUCKET: u16 = 16;
const HEAD_BYTES: usize = 16;

/// The key of a row, with the order of its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RowKey {
    /// The first bytes, filled up with zeros. They decide nearly every comparison, without a look at other memory.
    head: (u64, u64),
    pub(super) bytes: Slice,
}

impl RowKey {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let mut head = [[0; 8]; 2];
        match bytes.first_chunk::<HEAD_BYTES>() {
            Some(start) => head.as_flattened_mut().copy_from_slice(start),
            None => head.as_flattened_mut()[..bytes.len()].copy_from_slice(bytes),
        }
        Self {
            head: (u64::from_be_bytes(head[0]), u64::from_be_bytes(head[1])),
            bytes: bytes.into(),
        }
    }

    /// Compares two keys with equal heads. Not inlined, so that the usual comparison stays small enough to be.
    #[inline(never)]
    fn cmp_tail(&self, other: &Self) -> Ordering {
        let own: &[u8] = &self.bytes;
        let other: &[u8] = &other.bytes;
        match (own.get(HEAD_BYTES..), other.get(HEAD_BYTES..)) {
            (Some(own), Some(other)) => own.cmp(other),
            // A key that ends within its head is a prefix of the longer key.
            _ => own.len().cmp(&other.len()),
        }
    }
}

impl Ord for RowKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.head.cmp(&other.head).then_with(|| self.cmp_tail(other))
    }
}

impl PartialOrd for RowKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The value of a row. `None` hides an older row with the same key.
pub(super) type Value = Option<Slice>;
pub(super) type RowRef<'a> = (&'a RowKey, &'a Value);

type Bucket = BTreeMap<RowKey, Value>;

#[derive(Clone, Debug)]
pub(super) struct RowMap {
    /// The number of consecutive shards or groups that share a bucket.
    bucket_width: u16,
    /// In key order, up to the highest bucket that was ever used.
    buckets: Vec<Bucket>,
    /// The rows whose keys begin above every shard and group: the directory, and the facts about groups.
    reserved: Bucket,
}

impl RowMap {
    pub(super) fn new(table: Table) -> Self {
        let bucket_width = match table {
            Table::Task | Table::State | Table::History => SHARDS_PER_BUCKET,
            Table::Due | Table::IndexTerm => 1,
        };
        Self {
            bucket_width,
            buckets: Vec::new(),
            reserved: Bucket::new(),
        }
    }

    /// Returns `None` for a reserved key.
    fn bucket_index(&self, key: &RowKey) -> Option<usize> {
        let prefix = (key.head.0 >> 48) as u16;
        (prefix < SHARDS).then(|| usize::from(prefix / self.bucket_width))
    }

    /// Sets a row, and returns the value that it replaces.
    pub(super) fn insert(&mut self, key: RowKey, value: Value) -> Option<Value> {
        let bucket = match self.bucket_index(&key) {
            Some(index) => {
                if index >= self.buckets.len() {
                    self.buckets.resize_with(index + 1, Bucket::new);
                }
                &mut self.buckets[index]
            }
            None => &mut self.reserved,
        };
        bucket.insert(key, value)
    }

    pub(super) fn get(&self, key: &RowKey) -> Option<&Value> {
        let bucket = match self.bucket_index(key) {
            Some(index) => self.buckets.get(index)?,
            None => &self.reserved,
        };
        bucket.get(key)
    }

    pub(super) fn len(&self) -> usize {
        self.buckets.iter().map(Bucket::len).sum::<usize>() + self.reserved.len()
    }

    /// Returns the rows from the key `from` on, in order.
    pub(super) fn rows_from<'a>(&'a self, from: &RowKey) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let numbered = self.bucket_index(from).and_then(|index| self.buckets.get(index..));
        let mut buckets = numbered.unwrap_or_default().iter().chain([&self.reserved]);

        // Only the first bucket can have rows before `from`.
        let first = buckets.next().expect("the reserved bucket always follows");
        let later = buckets.filter(|bucket| !bucket.is_empty());
        first.range(from..).chain(later.flatten())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Short keys near the edges of buckets, and near the start of the reserved range.
    fn key() -> impl Strategy<Value = RowKey> {
        let prefix = prop_oneof![0..40_u16, SHARDS - 2..SHARDS + 2, Just(u16::MAX)];
        (prefix, 0..3_u8, 0..=3_usize).prop_map(|(prefix, last, length)| {
            let [high, low] = prefix.to_be_bytes();
            RowKey::new(&[high, low, last][..length])
        })
    }

    proptest! {
        #[test]
        fn buckets_behave_like_a_single_tree(
            table in prop::sample::select(&Table::ALL[..]),
            rows in prop::collection::vec((key(), any::<Option<u8>>()), 0..40),
            probe in key(),
        ) {
            let mut map = RowMap::new(table);
            let mut model = BTreeMap::new();
            for (key, byte) in rows {
                let value = byte.map(|byte| Slice::from(&[byte][..]));
                prop_assert_eq!(map.insert(key.clone(), value.clone()), model.insert(key, value));
            }

            prop_assert_eq!(map.len(), model.len());
            prop_assert_eq!(map.get(&probe), model.get(&probe));
            prop_assert!(map.rows_from(&probe).eq(model.range(&probe..)));
        }

        #[test]
        fn keys_have_the_order_of_their_bytes(
            common in prop::collection::vec(0_u8..2, 0..20),
            ends in prop::array::uniform2(prop::collection::vec(0_u8..3, 0..12)),
        ) {
            let [one, other] = ends.map(|end| [common.clone(), end].concat());
            prop_assert_eq!(RowKey::new(&one).cmp(&RowKey::new(&other)), one.cmp(&other));
        }
    }
}
