//! Tells the simulation which groups a leadership transfer has paused. A transfer that is given up leaves no trace
//! outside its node, but delays callbacks, and the simulation's checks must tell that delay from a lost run.

use std::cell::RefCell;
use std::collections::BTreeSet;

use xcron_types::id::GroupId;

thread_local! {
    // A simulation runs all its nodes on one thread, so simulations that run in parallel stay apart.
    static PAUSED: RefCell<BTreeSet<GroupId>> = const { RefCell::new(BTreeSet::new()) };
}

pub(super) fn note_pause(group: GroupId) {
    PAUSED.with_borrow_mut(|groups| groups.insert(group));
}

/// Returns the groups whose pause has begun on this thread since the last call.
pub fn take_paused() -> BTreeSet<GroupId> {
    PAUSED.take()
}
