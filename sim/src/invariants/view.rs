//! Reads the state of a node from its store, without the product's readers, because those skip unexpected rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use xcron_core::auxiliary::AuxKey;
use xcron_core::stored;
use xcron_core::task::{HistoryPage, Task as StoredTask, TaskState};
use xcron_storage::store::GroupMeta;
use xcron_storage::store::key::{self, Fact, Table};
use xcron_storage::store::kv::{ReadKv, Row};
use xcron_types::id::{GroupCount, GroupId};

use crate::position::Position;

/// The kind of the rows of ids, as stored.
const IDS: u8 = 6;
/// Rows per scan.
const PAGE: usize = 1_024;

/// The state of a running node at the end of a run.
#[derive(Clone, Debug)]
pub struct NodeState {
    /// Number of the machine.
    pub node: usize,
    /// The node's id.
    pub node_id: u64,
    /// The groups that it has.
    pub groups: Vec<GroupView>,
}

/// One replica of a group.
#[derive(Clone, Debug, Default)]
pub struct GroupView {
    /// The group.
    pub group: u16,
    /// The log position, encoded by the product.
    pub applied: Vec<u8>,
    /// The generation, which is the fencing token.
    pub generation: u64,
    /// The leader of this generation.
    pub leader: Option<u64>,
    /// The digest of the state.
    pub digest: u64,
    /// Tasks by key.
    pub tasks: BTreeMap<[u8; 16], (Option<StoredTask>, TaskState)>,
    /// Pages of histories, by key and number.
    pub pages: BTreeMap<([u8; 16], u32), HistoryPage>,
    /// The due index in order: instant, key, kind of timer.
    pub dues: Vec<(u64, [u8; 16], u8)>,
    /// The secondary index: kind, value, key of the task.
    pub index_terms: BTreeSet<(u8, u64, [u8; 16])>,
    /// The index of ids, in the form of `core/secondary_index.rs`.
    pub ids: BTreeSet<String>,
    /// How many tasks have an index term, and whether they have no rows.
    pub index_counts: BTreeMap<(u8, u64), (u64, bool)>,
    /// The auxiliary rows.
    pub auxiliary: BTreeMap<AuxKey, Bytes>,
    /// The low-water mark: the index must be empty before this instant.
    pub low_water_ms: u64,
}

impl GroupView {
    /// The position in the log.
    pub fn position(&self) -> Option<Position> {
        Position::decode(&self.applied).ok().flatten()
    }
}

/// Decodes what is stored about a group as a whole.
pub fn meta(bytes: &[u8]) -> Option<GroupMeta> {
    GroupMeta::decode(bytes).ok()
}

/// Reads every group of a node's store.
///
/// Panics if a row cannot be read, because no fault may leave such a row in the store of a serving node.
pub fn read(kv: &dyn ReadKv, groups: GroupCount) -> Vec<GroupView> {
    groups
        .iter()
        .filter_map(|group| read_group(kv, groups, group))
        .collect()
}

fn read_group(kv: &dyn ReadKv, groups: GroupCount, group: GroupId) -> Option<GroupView> {
    let get = |table, fact| {
        kv.get(table, &key::fact(fact, group))
            .expect("a serving node's store can be read")
    };
    let is_leaving = get(Table::State, Fact::Departed).is_some_and(|bytes| bytes.get(1) == Some(&0));
    if is_leaving || get(Table::State, Fact::Installing).is_some() {
        // Partly removed or partly received: this replica is not in use.
        return None;
    }
    let meta = meta(&get(Table::State, Fact::Applied)?).expect("the store's facts of a group decode");
    let low_water = get(Table::Due, Fact::LowWater);
    let low_water = low_water.and_then(|bytes| bytes.as_ref().try_into().ok().map(u64::from_be_bytes));
    let shards = groups.shards_of(group);
    let (from, to) = (key::shard(shards.start), key::shard(shards.end));
    let mut specs = BTreeMap::new();
    for (row, value) in rows(kv, Table::Task, &from, &to) {
        let spec = stored::decode_task(&value).expect("a stored spec decodes");
        specs.insert(task_key(&row), spec);
    }
    let mut tasks = BTreeMap::new();
    for (row, value) in rows(kv, Table::State, &from, &to) {
        let key = task_key(&row);
        let state = stored::decode_state(&value).expect("a stored state decodes");
        tasks.insert(key, (specs.remove(&key), state));
    }
    assert!(specs.is_empty(), "group {group}: specs without a state: {specs:?}");
    let pages = rows(kv, Table::History, &from, &to).into_iter().map(|(row, value)| {
        let (task, number) = row.split_last_chunk::<4>().expect("keys of pages have one layout");
        let page = stored::decode_page(&value).expect("a stored page decodes");
        ((task_key(task), u32::from_be_bytes(*number)), page)
    });
    let pages = pages.collect();
    let (from, to) = (key::due_from(group, 0), key::due_from(GroupId(group.0 + 1), 0));
    let dues = rows(kv, Table::Due, &from, &to).into_iter().map(|(row, value)| {
        let (_, at_ms, key) = key::parse_due(&row).expect("keys of the due index have one layout");
        let entry = key::parse_due_entry(&value).expect("entries of the due index decode");
        (at_ms, key.0, entry.kind as u8)
    });
    let mut view = GroupView {
        group: group.0,
        applied: meta.applied,
        generation: meta.state.generation,
        leader: meta.state.leader,
        digest: meta.state.digest,
        tasks,
        pages,
        dues: dues.collect(),
        low_water_ms: low_water.unwrap_or(0),
        ..GroupView::default()
    };
    read_index_terms(kv, &mut view);
    Some(view)
}

/// Reads the table of the indexes, which also has the auxiliary rows.
fn read_index_terms(kv: &dyn ReadKv, view: &mut GroupView) {
    let (from, to) = (key::shard(view.group), key::shard(view.group + 1));
    for (row, value) in rows(kv, Table::IndexTerm, &from, &to) {
        let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("8 bytes"));
        match row[2] {
            0 => {
                let count = (number(&value[..8]), value[8] != 0);
                view.index_counts.insert((row[3], number(&row[4..])), count);
            }
            _ if key::is_auxiliary(&row) => {
                let key = key::parse_auxiliary(&row).expect("auxiliary keys have one layout");
                view.auxiliary.insert(key, value);
            }
            IDS => {
                view.ids.insert(String::from_utf8_lossy(&row[3..]).into_owned());
            }
            kind => {
                let key = row[row.len() - 16..].try_into().expect("16 bytes");
                view.index_terms.insert((kind, number(&row[3..11]), key));
            }
        }
    }
}

fn task_key(row: &[u8]) -> [u8; 16] {
    row[2..].try_into().expect("a shard and 16 bytes of a key")
}

/// All rows from `from` to before `to`.
fn rows(kv: &dyn ReadKv, table: Table, from: &[u8], to: &[u8]) -> Vec<Row> {
    let mut all = Vec::new();
    let mut from = from.to_vec();
    loop {
        let page = kv
            .scan(table, &from, to, PAGE)
            .expect("a serving node's store can be read");
        let is_last = page.len() < PAGE;
        all.extend(page);
        let Some((last, _)) = all.last().filter(|_| !is_last) else {
            return all;
        };
        from = [last.as_ref(), &[0]].concat();
    }
}
