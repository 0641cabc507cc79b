//! Removes the rows of a group whose replica on this node is removed, and keeps the promises of that replica for a
//! later one. An interrupted removal is finished at the next start.
//!
//! The promises are opaque bytes here: `cluster/raft/tombstone.rs` defines them, and removes the log.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::install::wait_for_store;
use crate::store::key::{self, Fact, Table};
use crate::store::kv::{Kv, Write};
use xcron_core::stored;
use xcron_runtime::blocking::Blocking;
use xcron_types::id::{GroupCount, GroupId};

const DEPARTURE_V1: u8 = 1;

/// The removal of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// Whether the removal is finished.
    pub is_done: bool,
    /// The promises of the replica.
    pub promised: Vec<u8>,
}

/// The last removal of a replica of the group on this node, if there was one.
pub fn load(kv: &dyn Kv, group: GroupId) -> Result<Option<Departure>, StoreError> {
    let row = kv.get(Table::State, &key::fact(Fact::Departed, group))?;
    let decode = |bytes: &[u8]| {
        stored::decode("departure", DEPARTURE_V1, bytes).map_err(|error| StoreError::Record { group, error })
    };
    row.map(|bytes| decode(&bytes)).transpose()
}

/// Stores the removal. It is on disk when this completes.
pub async fn keep(kv: &dyn Kv, group: GroupId, departure: &Departure) -> Result<(), StoreError> {
    kv.commit_fact(Write {
        table: Table::State,
        key: key::fact(Fact::Departed, group).to_vec(),
        value: Some(stored::versioned(DEPARTURE_V1, departure)),
    })?;
    Ok(kv.persist().await?)
}

/// Forgets the removal, if there was one. The change is on disk when this completes.
pub async fn forget(kv: &dyn Kv, group: GroupId) -> Result<(), StoreError> {
    if load(kv, group)?.is_some() {
        kv.commit_fact(Write {
            table: Table::State,
            key: key::fact(Fact::Departed, group).to_vec(),
            value: None,
        })?;
        kv.persist().await?;
    }
    Ok(())
}

/// Removes every row and fact of the group, except the record of its removal. The change is on disk when this
/// completes. No other code may write these rows. Works in short steps, so that other users of the disk are not
/// blocked.
pub async fn remove(
    kv: &Arc<dyn Kv>,
    groups: GroupCount,
    group: GroupId,
    blocking: &Arc<dyn Blocking>,
) -> Result<(), StoreError> {
    remove_paced(kv, groups, group, blocking, Duration::ZERO).await
}

/// The same with a pause after each step, for a node that is serving.
pub async fn remove_paced(
    kv: &Arc<dyn Kv>,
    groups: GroupCount,
    group: GroupId,
    blocking: &Arc<dyn Blocking>,
    pause: Duration,
) -> Result<(), StoreError> {
    let store = Arc::new(GroupStore::unchecked(kv.clone(), groups, group));
    for table in Table::ALL {
        let mut from = Some(Vec::new());
        while let Some(next) = from {
            let store = store.clone();
            from = blocking.run(move || store.remove_rows(table, next)).await?;
            if from.is_some() && !pause.is_zero() {
                tokio::time::sleep(pause).await;
                wait_for_store(kv.as_ref()).await;
            }
        }
    }
    blocking.run(move || remove_facts(&store)).await?;
    Ok(kv.persist().await?)
}

fn remove_facts(store: &GroupStore) -> Result<(), StoreError> {
    let facts = [Fact::Applied, Fact::LowWater, Fact::Installing, Fact::Damaged];
    let facts = facts
        .into_iter()
        .flat_map(|fact| Table::ALL.map(|table| (table, key::fact(fact, store.group()))));
    let remove = |(table, key): (Table, [u8; 5])| Write {
        table,
        key: key.to_vec(),
        value: None,
    };
    Ok(store.kv().commit(facts.map(remove).collect())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::GroupMeta;
    use crate::store::commits::Commits;
    use crate::store::fjall_kv::FjallKv;
    use crate::store::fjall_kv::StoreMemory;
    use xcron_core::apply::GroupState;
    use xcron_runtime::blocking::Threads;

    /// Number of rows of tasks. Facts have greater keys and are not counted.
    fn rows(kv: &dyn Kv) -> usize {
        let all = |table| kv.scan(table, &[0], &[0xff], 1_000_000).expect("readable").len();
        Table::ALL.into_iter().map(all).sum()
    }

    #[tokio::test]
    async fn only_the_rows_of_the_group_are_removed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kv: Arc<dyn Kv> = Arc::new(
            FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("an empty store"),
        );
        let groups = GroupCount::new(32).expect("a divisor");
        let meta = GroupMeta {
            applied: vec![7],
            state: GroupState::default(),
        };
        for group in [GroupId(2), GroupId(3), GroupId(4)] {
            kv.commit(Commits::default().rows(group, &meta)).expect("there is room");
            for shard in groups.shards_of(group) {
                let key = [&key::shard(shard)[..], &[9; 16]].concat();
                let put = |table, key| Write {
                    table,
                    key,
                    value: Some(vec![1]),
                };
                let due = key::due(group, u64::from(shard), xcron_types::id::TaskKey([9; 16])).to_vec();
                let writes = vec![
                    put(Table::Task, key.clone()),
                    put(Table::State, key),
                    put(Table::Due, due),
                ];
                kv.commit(writes).expect("there is room");
            }
        }
        let before = rows(kv.as_ref());
        let blocking: Arc<dyn Blocking> = Arc::new(Threads::start().expect("threads"));
        let departure = Departure {
            is_done: false,
            promised: vec![1, 2],
        };
        keep(kv.as_ref(), GroupId(3), &departure).await.expect("there is room");
        remove(&kv, groups, GroupId(3), &blocking).await.expect("there is room");
        assert_eq!(before - rows(kv.as_ref()), 3 * groups.shards_of(GroupId(3)).len());
        assert_eq!(load(kv.as_ref(), GroupId(3)).expect("readable"), Some(departure));
        let (_, empty) = GroupStore::open(kv.clone(), groups, GroupId(3)).expect("undamaged");
        assert_eq!(empty, GroupMeta::default());
        let (_, kept) = GroupStore::open(kv.clone(), groups, GroupId(4)).expect("undamaged");
        assert_eq!(kept, meta);
    }
}
