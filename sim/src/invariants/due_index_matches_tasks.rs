//! I18: the due index of every replica has exactly the entries that the states of its tasks require.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::task::{LiveFire, Phase, TaskState, Trigger};

use crate::history::Violation;
use crate::invariants::facts::Run;
use crate::invariants::view::GroupView;

/// The invariant.
pub const NAME: &str = "I18 due index matches tasks";

/// Timer kinds, as stored. If a task has two timers for the same instant, the lowest kind is kept.
const FIRE: u8 = 1;
const RETRY: u8 = 2;
const EXPIRE: u8 = 3;
const JOB: u8 = 5;

/// Checks every replica of every group.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (node, view) in run.replicas() {
        found.extend(wrong(view).map(|what| Violation {
            invariant: NAME,
            task: None,
            what: format!("node {node}, group {}: {what}", view.group),
        }));
    }
    found
}

fn wrong(view: &GroupView) -> Option<String> {
    let entries = view.tasks.iter().flat_map(|(key, (_, state))| {
        let wakes = wakes(state).into_iter();
        wakes.map(|(at_ms, wake)| (at_ms, *key, wake))
    });
    let wanted: BTreeSet<_> = entries.collect();
    let held: BTreeSet<_> = view.dues.iter().copied().collect();
    let name = |key: &[u8; 16]| {
        let spec = view.tasks.get(key).and_then(|(spec, _)| spec.as_ref());
        spec.map_or_else(|| format!("{key:02x?}"), |spec| spec.id.to_string())
    };
    if let Some((at_ms, key, wake)) = wanted.difference(&held).next() {
        return Some(format!(
            "{} must be looked at at {at_ms} (wake {wake}), and has no entry",
            name(key)
        ));
    }
    if let Some((at_ms, key, wake)) = held.difference(&wanted).next() {
        return Some(format!(
            "the entry at {at_ms} (wake {wake}) of {} has no reason",
            name(key)
        ));
    }
    None
}

fn wakes(state: &TaskState) -> BTreeMap<u64, u8> {
    let is_paused = state.pause.is_some();
    // A pause holds the fires of the schedule, except those with an attempt that may be in flight.
    let is_held = |live: &&LiveFire| is_paused && !live.is_claimed() && live.fire.trigger == Trigger::Schedule;
    // With `queue_one`, all later fires of the schedule wait for the first one, unless that is owed and waits for a retry.
    let scheduled = state.live.iter().filter(|live| live.fire.trigger == Trigger::Schedule);
    let first = scheduled
        .filter(|live| !(state.has_owed_retries && matches!(live.phase, Phase::Retrying { .. })))
        .map(|live| live.fire)
        .min()
        .filter(|_| state.definition_summary.is_queued);
    let must_wait =
        |live: &&LiveFire| live.fire.trigger == Trigger::Schedule && first.is_some_and(|first| first != live.fire);
    let running = state
        .live
        .iter()
        .filter(|live| live.is_running())
        .map(|live| (live.fire, live.at_ms()));
    let holding = state
        .tracking
        .executions
        .iter()
        .filter_map(|job| Some((job.fire, job.holds_until_ms()?)));
    let jobs: Vec<_> = running.chain(holding).collect();
    // Unless `overlap` allows it, no run starts beside a job. None ever starts beside its own.
    let is_behind_job = |live: &&LiveFire| {
        let is_own = state.tracking.holders().any(|job| job.run == state.run(live.fire));
        (is_own || state.definition_summary.has_exclusive_jobs && !jobs.is_empty())
            && live.fire.trigger != Trigger::Result
            && !live.is_claimed()
    };
    let live = (state.live.iter()).filter(|live| !is_held(live) && !must_wait(live) && !is_behind_job(live));
    let live = live.filter_map(|live| match live.phase {
        Phase::Queued { at_ms } | Phase::Retrying { at_ms, .. } | Phase::Claimed { at_ms, .. } => Some((at_ms, RETRY)),
        Phase::Running { .. } => None,
    });
    let resume = state.pause.iter().filter_map(|pause| pause.until_ms);
    // Lower kinds are inserted last, so that they replace the others.
    let mut wakes: BTreeMap<u64, u8> = state.expire_ms.map(|at_ms| (at_ms, EXPIRE)).into_iter().collect();
    wakes.extend(live.chain(resume.map(|at_ms| (at_ms, RETRY))));
    let waits_for_job = jobs.iter().any(|(fire, _)| {
        state.definition_summary.is_queued || state.definition_summary.has_exclusive_jobs && fire.trigger.is_replay()
    });
    let next_ms = state.next_due_ms.map(|due_ms| due_ms + state.delay_ms);
    wakes.extend(
        next_ms
            .filter(|_| !is_paused && first.is_none() && !waits_for_job)
            .map(|at_ms| (at_ms, FIRE)),
    );
    // One entry stands for all running jobs. It gives way to the others.
    let free_ms = jobs
        .iter()
        .map(|(_, at_ms)| *at_ms)
        .min()
        .and_then(|at_ms| (at_ms..u64::MAX).find(|at_ms| !wakes.contains_key(at_ms)));
    wakes.extend(free_ms.map(|at_ms| (at_ms, JOB)));
    wakes
}
