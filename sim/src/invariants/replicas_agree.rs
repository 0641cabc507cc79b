//! I17: replicas of a group at the same log position are equal, and the rows of each match its stored digest.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::apply::digest_of_row;
use xcron_core::auxiliary::AuxKind;
use xcron_core::stored;
use xcron_types::id::TaskKey;

use crate::history::Violation;
use crate::invariants::facts::Run;
use crate::invariants::view::GroupView;

/// The invariant.
pub const NAME: &str = "I17 replicas agree";

/// Compares all replicas at the end of the run.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (node, view) in run.replicas() {
        let digest = digest(view);
        if digest != view.digest {
            let (group, stored) = (view.group, view.digest);
            found.push(violation(format!(
                "node {node}, group {group}: the digest of its rows is {digest}, the one stored {stored}"
            )));
        }
        let named = view.tasks.iter().flat_map(|(key, (_, state))| {
            let numbers = state.pages.first..state.pages.end;
            numbers.map(|number| (*key, number))
        });
        if !named.eq(view.pages.keys().copied()) {
            let group = view.group;
            found.push(violation(format!(
                "node {node}, group {group}: the pages of the histories are not those that the tasks name"
            )));
        }
        if !has_named_details(view) {
            let group = view.group;
            found.push(violation(format!(
                "node {node}, group {group}: the details of attempts are not those that the tasks name"
            )));
        }
    }
    let mut firsts: BTreeMap<(u16, &[u8]), (usize, &GroupView)> = BTreeMap::new();
    for (node, view) in run.replicas() {
        let (first_node, first) = *firsts.entry((view.group, &view.applied)).or_insert((node, view));
        if let Some(what) = difference(first, view) {
            let at = view.position();
            let group = view.group;
            found.push(violation(format!(
                "group {group} at {at:?}: nodes {first_node} and {node} differ in {what}"
            )));
        }
    }
    found
}

fn has_named_details(view: &GroupView) -> bool {
    let tasks = view.tasks.iter();
    let named = tasks.flat_map(|(key, (_, state))| state.details.iter().map(|attempt| attempt.row(TaskKey(*key))));
    let stored = view.auxiliary.keys().filter(|key| key.kind == AuxKind::AttemptDetail);
    named.collect::<BTreeSet<_>>().iter().eq(stored)
}

fn violation(what: String) -> Violation {
    Violation {
        invariant: NAME,
        task: None,
        what,
    }
}

/// The digest computed from the rows.
fn digest(view: &GroupView) -> u64 {
    let parts = view.tasks.iter().map(|(key, (_, state))| {
        let row = stored::encode_state(state);
        digest_of_row(TaskKey(*key), &row)
    });
    let auxiliary = view.auxiliary.iter().map(|(key, value)| key.digest(value));
    parts.chain(auxiliary).fold(0, u64::wrapping_add)
}

fn difference(one: &GroupView, other: &GroupView) -> Option<String> {
    let group = |view: &GroupView| (view.generation, view.leader, view.digest);
    if group(one) != group(other) {
        let (one, other) = (group(one), group(other));
        return Some(format!("generation, leader, digest: {one:?} and {other:?}"));
    }
    let keys = one.tasks.keys().chain(other.tasks.keys());
    if let Some(key) = keys
        .into_iter()
        .find(|key| one.tasks.get(*key) != other.tasks.get(*key))
    {
        let (one, other) = (one.tasks.get(key), other.tasks.get(key));
        return Some(format!("the task {key:02x?}: {one:?} and {other:?}"));
    }
    if one.pages != other.pages {
        return Some("the pages of the histories".to_owned());
    }
    let mut keys = one.auxiliary.keys().chain(other.auxiliary.keys());
    if let Some(key) = keys.find(|key| one.auxiliary.get(*key) != other.auxiliary.get(*key)) {
        return Some(format!("the auxiliary row {key:?}"));
    }
    let is_in = |view: &GroupView, entry| view.dues.binary_search(entry).is_ok();
    let entry = one.dues.iter().find(|entry| !is_in(other, entry));
    let entry = entry.or_else(|| other.dues.iter().find(|entry| !is_in(one, entry)));
    entry.map(|entry| format!("the entry {entry:02x?} of the due index"))
}
