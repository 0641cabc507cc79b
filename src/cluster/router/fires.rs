//! Reads the history of a task: its fires that have an outcome, with their attempts, newest first.
//!
//! The fires are numbered by their order, from 0. The newest are in the task's state, the others in pages of the same size.

use serde::{Deserialize, Serialize};

use crate::raft::Group;
use crate::router::read::look_up;
use crate::router::refusal::Refusal;
use xcron_core::apply::View;
use xcron_core::task::{AttemptRecord, HistoryPage, Outcome, TaskState};
use xcron_types::id::TaskId;
use xcron_types::limits::HISTORY_PAGE_OUTCOMES;

/// A fire with its final outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedFire {
    pub outcome: Outcome,
    /// Its newest attempts, oldest first.
    #[serde(serialize_with = "send_attempts", deserialize_with = "receive_attempts")]
    pub attempts: Vec<AttemptRecord>,
}

pub(super) fn send_attempts<S: serde::Serializer>(
    attempts: &[AttemptRecord],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (attempts, AttemptRecord::log_indexes(attempts)).serialize(serializer)
}

pub(super) fn receive_attempts<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<AttemptRecord>, D::Error> {
    Deserialize::deserialize(deserializer).map(|(attempts, indexes)| AttemptRecord::with_log_indexes(attempts, indexes))
}

/// Some fires of a task, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fires {
    pub fires: Vec<EndedFire>,
    /// All further fires have lower numbers than this one. `None` at the end.
    pub next: Option<u64>,
}

/// Reads up to `limit` fires with numbers below `before`. `None` if the task does not exist.
pub(super) fn read_fires(group: &Group, id: &TaskId, before: u64, limit: usize) -> Result<Option<Fires>, Refusal> {
    let view = look_up(group, id)?;
    view.map(|view| read_finished_runs(group, id, view.state, before, limit))
        .transpose()
}

/// Like [`read_fires`], for a task whose `state` has already been read.
pub(super) fn read_finished_runs(
    group: &Group,
    id: &TaskId,
    state: TaskState,
    before: u64,
    limit: usize,
) -> Result<Fires, Refusal> {
    let (limit_of, least) = (state.definition_summary.history, state.history_min() as u64);
    let size = HISTORY_PAGE_OUTCOMES as u64;
    let (first, stored) = (u64::from(state.pages.first) * size, u64::from(state.pages.end) * size);
    let newest = HistoryPage {
        outcomes: state.outcomes,
        attempts: state.attempts,
    };
    let total = stored + newest.outcomes.len() as u64;
    // Pages are removed as a whole, so there may be more than the task is to keep.
    let first = first.max(total.saturating_sub(limit_of.fires.into()));
    let newest_ms = newest.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    let is_old = |outcome: &Outcome| outcome.at_ms.saturating_add(limit_of.ms) < newest_ms;
    let mut end = before.min(total);
    let mut fires = Vec::new();
    while end > first && fires.len() < limit {
        let (start, page) = if end > stored {
            (stored, newest.clone())
        } else {
            let number = (end - 1) / size;
            let page = u32::try_from(number).map_or(Ok(None), |number| group.store().page(id.key(), number))?;
            // It may have been removed since the state was read.
            (number * size, page.unwrap_or_default())
        };
        let older = page
            .outcomes
            .iter()
            .take(usize::try_from(end - start).unwrap_or(usize::MAX));
        end = start;
        for (at, outcome) in older.enumerate().collect::<Vec<_>>().into_iter().rev() {
            if start + (at as u64) < first || (is_old(outcome) && start + (at as u64) + least < total) {
                return Ok(Fires { fires, next: None });
            }
            if fires.len() == limit {
                end = start + at as u64 + 1;
                break;
            }
            fires.push(EndedFire {
                outcome: *outcome,
                attempts: attempts_of(at, &page),
            });
        }
    }
    Ok(Fires {
        fires,
        next: (end > first).then_some(end),
    })
}

/// The attempts of this outcome of the page. A due time has two fires if the task has got another schedule in between: the attempts
/// until the end of the first are its own.
fn attempts_of(at: usize, page: &HistoryPage) -> Vec<AttemptRecord> {
    let (earlier, rest) = page.outcomes.split_at(at);
    let Some((outcome, later)) = rest.split_first().filter(|(outcome, _)| outcome.attempts > 0) else {
        return Vec::new();
    };
    let is_same = |other: &&Outcome| other.fire == outcome.fire;
    let from_ms = earlier.iter().rfind(is_same).map(|other| other.at_ms);
    let to_ms = later.iter().find(is_same).map(|_| outcome.at_ms);
    let is_own = |attempt: &&AttemptRecord| {
        let is_later = from_ms.is_none_or(|from_ms| attempt.at_ms > from_ms);
        attempt.fire == outcome.fire && is_later && to_ms.is_none_or(|to_ms| attempt.at_ms <= to_ms)
    };
    page.attempts.iter().filter(is_own).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::reason::Reason;
    use xcron_core::task::{FireKey, Verdict};

    #[test]
    fn two_fires_of_one_due_time_have_attempts_of_their_own() {
        let outcome = |at_ms, attempts| Outcome {
            fire: FireKey::scheduled(1),
            revision: 1,
            count: 1,
            attempts,
            verdict: Verdict::Failed,
            reason: Reason::Http(503),
            is_sent: true,
            at_ms,
            edits: 0,
            has_reported_doubt: false,
        };
        let attempt = |at_ms| AttemptRecord {
            log_index: 0,
            fire: FireKey::scheduled(1),
            number: 1,
            at_ms,
            took_ms: 1,
            node: 1,
            generation: 1,
            reason: Reason::Http(503),
            is_sent: true,
        };
        let page = HistoryPage {
            outcomes: vec![outcome(10, 1), outcome(20, 2), outcome(30, 0)],
            attempts: vec![attempt(9), attempt(15), attempt(20)],
        };
        let times = |at| -> Vec<u64> { attempts_of(at, &page).iter().map(|attempt| attempt.at_ms).collect() };
        assert_eq!([times(0), times(1), times(2)], [vec![9], vec![15, 20], vec![]]);
    }
}
