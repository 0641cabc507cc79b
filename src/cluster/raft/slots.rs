//! The replicas of this node by the number of their group. `groups.rs` changes them, `engine.rs` reads them.

use parking_lot::RwLock;

use crate::raft::group::Group;
use xcron_types::id::{GroupCount, GroupId};

pub(super) struct Slots {
    count: GroupCount,
    slots: Box<[RwLock<Option<Group>>]>,
}

impl Slots {
    pub fn new(count: GroupCount) -> Self {
        Self {
            count,
            slots: count.with_directory().map(|_| RwLock::new(None)).collect(),
        }
    }

    pub fn get(&self, id: GroupId) -> Option<Group> {
        self.slots.get(self.count.position(id)?)?.read().clone()
    }

    /// In order of number. The directory group comes last.
    pub fn iter(&self) -> impl Iterator<Item = Group> + '_ {
        self.slots.iter().filter_map(|slot| slot.read().clone())
    }

    pub fn put(&self, id: GroupId, group: Option<Group>) {
        let slot = self.count.position(id).expect("the cluster has this group");
        *self.slots[slot].write() = group;
    }
}
