//! Parks runs with persistent retries, and defines the index by which their leader finds them again.
//!
//! | From | Event | To |
//! |---|---|---|
//! | in flight | the attempt fails, and the next one is over 30 s away | parked |
//! | parked | the leader wakes the run, or a person retries it | due |
//! | parked | the task is edited, or something holds the run, such as a pause | due, once nothing holds it |
//! | parked | the backoff ends | due |
//!
//! For example, an order has failed ten times, and is parked for eight minutes. A minute later another order succeeds,
//! so the leader wakes the first one. `fire/recovery.rs` decides when to wake which run.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::op::{AttemptResult, RecordAttempt};
use crate::retry::{RetryDecision, RetryPlan};
use crate::secondary_index;
use crate::task::parked::{ParkedRun, Route, is_unavailable};
use crate::task::{TaskState, Trigger};

/// A run whose next attempt is at most this far away resumes soon enough without being woken.
const UNPARKED_DELAY_MS_MAX: u64 = 30_000;
/// Minimum time between an attempt of a run and its use as a trial run.
const TRIAL_RUN_GAP_MS_MIN: u64 = 25_000;
/// Most trial runs in one run's life, which keeps the number of its attempts within 16 bits.
const TRIALS_PER_RUN_MAX: u64 = 60_000;
/// Most routes for one flow and host. Each route is tested, so paths that differ for each task must not get one each.
const ROUTES_PER_HOST: u64 = 16;

/// The order of one half of the index. The store scans only forwards, so each parked run has a row in both orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ParkedOrder {
    OldestFirst,
    NewestFirst,
}

impl ParkedOrder {
    /// The bytes with which all sort keys of this order begin.
    pub fn prefix(self) -> &'static [u8] {
        match self {
            Self::OldestFirst => b"parked<",
            Self::NewestFirst => b"parked>",
        }
    }

    /// Converts a run's position into a number that rises in this order.
    pub fn rank(self, position: u128) -> u128 {
        match self {
            Self::OldestFirst => position,
            Self::NewestFirst => !position,
        }
    }

    pub fn sort_key(self, route: Route, position: u128) -> Vec<u8> {
        let mut key = self.prefix().to_vec();
        key.extend(route.namespace.to_be_bytes());
        key.extend(route.number.to_be_bytes());
        key.extend(self.rank(position).to_be_bytes());
        key
    }
}

/// An entry of the index of parked runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ParkedRow {
    pub run: ParkedRun,
}

impl AuxRow for ParkedRow {
    const KIND: AuxKind = AuxKind::Tracking;
}

/// The keys of a parked run's two entries in the index.
pub fn index_keys(run: &ParkedRun) -> [AuxKey; 2] {
    [ParkedOrder::OldestFirst, ParkedOrder::NewestFirst]
        .map(|order| ParkedRow::key(order.sort_key(run.route, run.position()), run.key))
}

/// The route of a task's requests with this `trigger` to `url`. Path segments that contain a digit are taken for ids, and ignored.
pub fn route_of(namespace: &str, state: &TaskState, trigger: Trigger, url: &str) -> Route {
    let without_query = url.split(['?', '#']).next().unwrap_or_default();
    let mut path_hash = 0;
    for segment in without_query.split('/').skip(3) {
        if !segment.bytes().any(|byte| byte.is_ascii_digit()) {
            path_hash = xxh3_64_with_seed(segment.as_bytes(), path_hash);
        }
    }

    route_number(namespace, state, trigger, path_hash % ROUTES_PER_HOST)
}

/// All routes with the flow and the host of a task's requests with this `trigger`.
pub fn routes_of_target(namespace: &str, state: &TaskState, trigger: Trigger) -> impl Iterator<Item = Route> {
    (0..ROUTES_PER_HOST).map(move |path| route_number(namespace, state, trigger, path))
}

fn route_number(namespace: &str, state: &TaskState, trigger: Trigger, path: u64) -> Route {
    let flow = state.lane(trigger);
    let host = if trigger == Trigger::Result { flow } else { state.target };
    let flow_and_host = [flow.0, host.0];
    let number = xxh3_64_with_seed(flow_and_host.as_flattened(), path);
    Route::new(secondary_index::namespace(namespace), number)
}

/// Builds the record that *parks* a run after `failed_attempt`. A parked run waits out a long backoff, but its leader
/// can retry it early, once the endpoint (`route`) works again.
///
/// `decision` says from when early retries are allowed.
/// Returns `None` if the run will not be retried, or if an early retry would gain little.
pub fn park(
    failed_attempt: &RecordAttempt,
    state: &TaskState,
    plan: &RetryPlan,
    route: Route,
    decision: &RetryDecision,
) -> Option<ParkedRun> {
    let not_before_ms = decision.not_before_ms;
    let AttemptResult::Retry { at_ms: retry_ms } = failed_attempt.result else {
        return None;
    };
    let can_retry_earlier = not_before_ms < retry_ms;
    if !can_retry_earlier || is_backoff_short(failed_attempt, retry_ms) {
        return None;
    }

    let attempted_run = &failed_attempt.of;
    Some(ParkedRun {
        key: attempted_run.key,
        fire: attempted_run.fire,
        route,
        flow: state.lane(attempted_run.fire.trigger),
        attempts: failed_attempt.attempt,
        revision: attempted_run.revision,
        retry_ms,
        not_before_ms,
        // The leader may also send the run early as a trial run, to test whether the endpoint works.
        probe_from_ms: earliest_trial_run_ms(failed_attempt, plan).max(decision.probe_from_ms),
        was_unavailable: is_unavailable(failed_attempt.reason),
    })
}

/// The earliest time after `failed_attempt` at which its run may be sent as a trial run, to test the endpoint.
fn earliest_trial_run_ms(failed_attempt: &RecordAttempt, plan: &RetryPlan) -> u64 {
    // A run that may be retried for very long needs wider gaps, to stay within its limit of trial runs.
    let gap_ms = TRIAL_RUN_GAP_MS_MIN.max(plan.age_max_ms() / TRIALS_PER_RUN_MAX);
    failed_attempt.at_ms + gap_ms
}

/// Whether the retry at `retry_ms` follows `failed_attempt` so soon that parking is not worth its cost.
fn is_backoff_short(failed_attempt: &RecordAttempt, retry_ms: u64) -> bool {
    retry_ms <= failed_attempt.at_ms + UNPARKED_DELAY_MS_MAX
}

#[cfg(test)]
mod tests;
