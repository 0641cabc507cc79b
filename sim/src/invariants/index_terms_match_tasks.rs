//! I29: the indexes of every replica have exactly the ids, labels, targets, pauses, running jobs, retries and failed fires of its tasks.
//! Targets that have had many tasks have no rows, and are not counted.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::Violation;
use crate::invariants::facts::Run;
use crate::invariants::view::GroupView;
use xcron_core::features::calendars::CalendarId;
use xcron_core::secondary_index::{IndexTerm, flow, id_text, label, owner, periodic};
use xcron_core::task::{Life, LiveFire, Phase, Task as StoredTask, TaskState, Trigger};

/// The invariant.
pub const NAME: &str = "I29 index terms match tasks";

/// Kinds of index terms, as stored.
const LABEL: u8 = 1;
const TARGET: u8 = 2;
const FAILED: u8 = 3;
const FAILED_AT: u8 = 4;
const PAUSED: u8 = 5;
/// It is counted, and has no rows.
const PENDING: u8 = 7;
const RUNNING: u8 = 8;
const RETRYING: u8 = 9;
/// Like [`PENDING`].
const JOBS: u8 = 10;
const CALENDAR: u8 = 11;

/// Checks every replica of every group.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.replicas().filter_map(|(node, view)| {
        let what = wrong(view)?;
        Some(Violation {
            invariant: NAME,
            task: None,
            what: format!("node {node}, group {}: {what}", view.group),
        })
    });
    wrong.collect()
}

fn wrong(view: &GroupView) -> Option<String> {
    let listed = view.tasks.values().filter(|(_, state)| state.life != Life::Deleted);
    let ids = listed.filter_map(|(spec, _)| {
        let id = &spec.as_ref()?.id;
        Some(id_text(id.other_namespace(), id.id()))
    });
    let ids: BTreeSet<_> = ids.collect();
    if let Some(id) = ids.symmetric_difference(&view.ids).next() {
        return Some(format!(
            "the id {id} is in the index, or among the tasks, and not in both"
        ));
    }
    let index_terms = view.tasks.iter().flat_map(|(key, (spec, state))| {
        let own = index_terms(spec.as_ref(), state).into_iter();
        own.map(|(kind, value)| (kind, value, *key))
    });
    let mut wanted: BTreeSet<_> = index_terms.collect();
    let mut counts: BTreeMap<(u8, u64), u64> = BTreeMap::new();
    for (kind, value, _) in wanted
        .iter()
        .filter(|(kind, ..)| [TARGET, FAILED, PENDING, JOBS, CALENDAR].contains(kind))
    {
        *counts.entry((*kind, *value)).or_default() += 1;
    }
    let (common, stored): (BTreeMap<_, _>, BTreeMap<_, _>) =
        view.index_counts.iter().partition(|(_, (_, is_common))| *is_common);
    let stored = stored
        .into_iter()
        .map(|(index_term, (tasks, _))| (index_term, tasks))
        .collect();
    counts.retain(|index_term, _| !common.contains_key(index_term));
    if counts != stored {
        return Some(format!(
            "there are {counts:?} tasks with these index terms, and {stored:?} are counted"
        ));
    }
    wanted
        .retain(|(kind, value, _)| ![PENDING, JOBS, CALENDAR].contains(kind) && !common.contains_key(&(*kind, *value)));
    let differ = wanted.symmetric_difference(&view.index_terms).next();
    differ.map(|(kind, value, key)| {
        let side = if view.index_terms.contains(&(*kind, *value, *key)) {
            "has no reason"
        } else {
            "is missing"
        };
        format!("the row of index term {kind} {value:x} of {key:02x?} {side}")
    })
}

fn index_terms(spec: Option<&StoredTask>, state: &TaskState) -> BTreeSet<(u8, u64)> {
    if state.life == Life::Deleted {
        return BTreeSet::new();
    }
    let target = state.target.0.first_chunk().expect("a target has 16 bytes");
    let labels = spec.iter().flat_map(|spec| &spec.definition.labels);
    let mut index_terms: BTreeSet<_> = labels.map(|(name, value)| (LABEL, label(name, value))).collect();
    let other_namespace = spec.and_then(|spec| spec.id.other_namespace());
    index_terms.extend(other_namespace.map(|name| (LABEL, label("", name))));
    let own_flow = spec.and_then(|spec| spec.definition.flow.as_deref());
    index_terms.extend(own_flow.map(|name| (LABEL, flow(name))));
    if let Some((spec, used)) = spec.and_then(|spec| Some((spec, spec.definition.bounds.calendar.as_ref()?))) {
        let calendar = CalendarId::of(spec.id.namespace(), &used.name);
        index_terms.insert((LABEL, calendar.label()));
        for counted in [calendar.users(), calendar.users_as_of(state.calendar_ms)] {
            if let (IndexTerm::Calendar(value), Life::Pending) = (counted, state.life) {
                index_terms.insert((CALENDAR, value));
            }
        }
    }
    index_terms.extend(
        spec.and_then(|spec| spec.definition.owner.as_deref())
            .map(|name| (LABEL, owner(name))),
    );
    let is_periodic = spec.is_some_and(|spec| spec.definition.schedule.is_periodic());
    index_terms.extend(is_periodic.then(|| (LABEL, periodic())));
    let delay_ms = spec.and_then(|spec| spec.definition.schedule.fixed_delay_ms());
    index_terms.extend(delay_ms.map(|_| (LABEL, xcron_core::secondary_index::WITH_FIXED_DELAY)));
    // I45 has nothing open or waiting at the end, so no other index term of a ledger may be left.
    index_terms.extend(
        state
            .ledger
            .iter()
            .map(|_| (LABEL, xcron_core::secondary_index::WITH_PERIOD)),
    );
    index_terms.extend(state.pause.iter().map(|_| (PAUSED, 0)));
    index_terms.insert((TARGET, u64::from_be_bytes(*target)));
    let failures = state.open_failures();
    index_terms.extend(
        failures
            .iter()
            .map(|failure| (FAILED_AT, failure.range_ms.unwrap_or(failure.outcome.at_ms))),
    );
    let namespace = spec.map_or("default", |spec| spec.id.namespace());
    index_terms.extend((state.life == Life::Pending).then(|| (PENDING, label("", namespace))));
    let is_failed = failures
        .iter()
        .any(|failure| !failure.is_being_retried || failure.range_ms.is_some());
    index_terms.extend(is_failed.then_some((FAILED, 0)));
    index_terms.extend(state.live.iter().any(LiveFire::is_running).then_some((RUNNING, 0)));
    // Each running or stopping job counts for its flow and for all flows. The last byte tells the jobs of one task apart.
    let flow = u64::from_be_bytes(
        *state
            .lane(Trigger::Schedule)
            .0
            .first_chunk()
            .expect("a target has 16 bytes"),
    );
    let running = state.live.iter().filter(|live| live.is_running());
    for (place, ()) in (0..).zip(running.map(drop).chain(state.tracking.holders().map(drop))) {
        index_terms.extend([(JOBS, flow & !0xff | place), (JOBS, place)]);
    }
    let is_retrying = |live: &LiveFire| matches!(live.phase, Phase::Retrying { .. });
    index_terms.extend(state.live.iter().any(is_retrying).then_some((RETRYING, 0)));
    index_terms
}
