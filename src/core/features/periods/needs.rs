//! Dependencies between tasks (`needs`): a child task's period waits until its parent tasks have closed their periods
//! for the same dates. A period is closed once it has succeeded or was marked as resolved.
//!
//! The child's leader queries the parents, which store nothing about their children. This module also validates a
//! task's list of parents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::features::periods::dates::Dates;
use crate::features::periods::due::leader_op;
use crate::features::periods::ledger::{Entry, Mark, ParentStatus, Stage, Unmet};
use crate::op::Op;
use crate::op::period::Change;
use crate::task::{Task, TaskState};
use xcron_schedule::Day;
use xcron_types::id::{Namespace, TaskId, TaskKey};
use xcron_types::limits::ANCESTORS_MAX;

/// Asks whether a parent task (one listed in `needs`) has closed all its periods for the dates `from..to`, meaning that
/// each has succeeded or was marked as resolved. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Question {
    pub parent: TaskKey,
    from: Day,
    to: Day,
}

/// The parents' responses, by question. `None` means that the parent task has closed every period in the range.
pub type ParentAnswers = BTreeMap<Question, Option<Unmet>>;

impl Question {
    /// Answers a child task's question whether its `parent` has finished the dates `from..to`. Returns the parent's
    /// oldest period in that range that has neither succeeded nor been resolved, or `None` if the child may start.
    ///
    /// The period's due time, from which the child's wait is timed, is 0 if it is unknown.
    pub fn answer(&self, parent: Option<(&Task, &TaskState)>) -> Option<Unmet> {
        // A parent that is missing or has no `period` blocks its children, although there is no period to name.
        let parent_unavailable = Unmet::default();
        let Some((task, state)) = parent else {
            return Some(parent_unavailable);
        };
        let Some((ledger, dates)) = state.ledger.as_deref().zip(Dates::of(task)) else {
            return Some(parent_unavailable);
        };

        let first = ledger.unit.index(self.from).max(ledger.first);
        let last = ledger.unit.index(Day(self.to.0 - 1));
        let schedule_end = dates.first_period_after_end(ledger, state).unwrap_or(u32::MAX);
        let blocking = (first..=last).find(|index| match ledger.mark(*index) {
            // A period without a run blocks the child, unless it lies beyond the parent's schedule or is a day off.
            Mark::Unopened => *index < schedule_end && dates.must_process(ledger, *index),
            _ => !ledger.is_closed(*index),
        })?;

        let scheduled_ms = dates.due_ms_within_search_budget(blocking);
        let due_ms = match ledger.entries.get(&blocking) {
            Some(entry) => {
                // A due time from before the parent existed does not make the parent late.
                let scheduled_ms = scheduled_ms.filter(|due_ms| *due_ms >= task.created_ms);
                entry.due_ms_before_retries(scheduled_ms).max(entry.not_before_ms)
            }
            None => scheduled_ms.unwrap_or(0),
        };

        Some(Unmet {
            period: Some(ledger.unit.label(blocking)),
            due_ms,
        })
    }
}

/// The result of checking a child task's waiting periods against the responses received from its parents so far.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Judged {
    /// Questions that must still be sent to parents. The other fields are incomplete until this set is empty.
    pub unanswered: BTreeSet<Question>,
    pub op: Option<Op<'static>>,
    /// Questions whose responses block a period. Check the child again when one of these responses changes, or at
    /// `alert_ms`.
    pub blocked_by: BTreeSet<Question>,
    pub alert_ms: Option<u64>,
}

/// Works out which waiting periods of a task are still blocked by its parents (the tasks in its `needs`). `answers` has
/// the parents' responses so far. The result has the queries still to send, or else the operation that stores any
/// changes.
pub fn judge(task: &Task, state: &TaskState, answers: &ParentAnswers, now_ms: u64) -> Judged {
    let mut result = Judged::default();
    let Some((ledger, rule)) = state.ledger.as_deref().zip(task.definition.period.as_deref()) else {
        return result;
    };
    let parents: Vec<(&str, TaskKey)> = rule
        .needs
        .iter()
        .filter_map(|name| Some((name.as_str(), sibling(&task.id, name)?.key())))
        .collect();

    let mut updates = Vec::new();
    for entry in ledger.unmet() {
        let period_index = entry.run.index;
        let end = ledger.unit.first_day(period_index + 1);
        let status = match result.find_blocker_and_queue_queries(&parents, entry.from, end, answers) {
            Some((parent, unmet)) => result.record_wait(entry, parent, unmet, rule.alert_after_ms, now_ms),
            None => ParentStatus::Met,
        };

        let is_stored = matches!(&entry.stage, Stage::Waiting(stored) if *stored == status);
        if !is_stored {
            updates.push((period_index, status));
        }
    }

    // A parent that has not responded yet may still block a period, so store nothing until all have.
    if !updates.is_empty() && result.unanswered.is_empty() {
        result.op = Some(leader_op(task, ledger, now_ms, Change::Parents(updates)));
    }
    result
}

impl Judged {
    /// Of the parent tasks that still have an unfinished period within the dates `from..to`, returns the one whose
    /// period was due first, with that period.
    ///
    /// Each parent is queried with a [`Question`]. Queries without a response in `answers` are added to
    /// `self.unanswered`, and those that found an unfinished period to `self.blocked_by`.
    fn find_blocker_and_queue_queries<'a>(
        &mut self,
        parents: &[(&'a str, TaskKey)],
        from: Day,
        to: Day,
        answers: &'a ParentAnswers,
    ) -> Option<(&'a str, &'a Unmet)> {
        let mut blocker: Option<(&str, &Unmet)> = None;

        for &(name, parent) in parents {
            let question = Question { parent, from, to };
            let Some(answer) = answers.get(&question) else {
                self.unanswered.insert(question);
                continue;
            };
            let Some(unfinished_period) = answer else {
                // This parent has finished all its periods for these dates.
                continue;
            };

            self.blocked_by.insert(question);
            if blocker.is_none_or(|(_, earliest)| unfinished_period.due_ms < earliest.due_ms) {
                blocker = Some((name, unfinished_period));
            }
        }

        blocker
    }

    /// Returns the status of the child task's period `entry`, which waits for `parent_period` of the task `parent`.
    /// Also records when that wait will become overdue.
    fn record_wait(
        &mut self,
        entry: &Entry,
        parent: &str,
        parent_period: &Unmet,
        alert_after_ms: u64,
        now_ms: u64,
    ) -> ParentStatus {
        // An edit can give the parent's period a later due time, which must not make an overdue child look healthy.
        if let Stage::Waiting(stored) = &entry.stage
            && let ParentStatus::Unmet {
                task,
                unmet: awaited,
                is_overdue: true,
            } = stored
            && task == parent
            && awaited.period == parent_period.period
        {
            return stored.clone();
        }

        let waiting_since_ms = parent_period.due_ms.max(entry.due_ms).max(entry.not_before_ms);
        let alert_ms = waiting_since_ms + alert_after_ms;
        let is_overdue = alert_ms <= now_ms;
        if !is_overdue && self.alert_ms.is_none_or(|earliest_ms| alert_ms < earliest_ms) {
            self.alert_ms = Some(alert_ms);
        }

        ParentStatus::Unmet {
            task: parent.to_owned(),
            unmet: parent_period.clone(),
            is_overdue,
        }
    }
}

/// The full id of the parent task `name`, which is always in the child's namespace. `None` if `name` is not a valid id.
pub fn sibling(child: &TaskId, name: &str) -> Option<TaskId> {
    let id = TaskId::parse(name).ok()?;
    let namespace = Namespace::parse(child.namespace()).ok()?;
    Some(id.within(&namespace))
}

/// Walks through the tasks that a task depends on through `needs`, directly or indirectly, so that a definition with an
/// unknown parent task or a cycle can be rejected.
#[derive(Debug)]
pub struct Ancestors {
    child: String,
    /// For each ancestor that is yet to be read, the chain of `needs` that leads to it from the child.
    paths: VecDeque<Vec<String>>,
    seen: BTreeSet<String>,
}

impl Ancestors {
    pub fn new(child: &str, parents: impl Iterator<Item = String>) -> Self {
        let seen: BTreeSet<String> = parents.collect();
        Self {
            child: child.to_owned(),
            paths: seen.iter().map(|parent| vec![parent.clone()]).collect(),
            seen,
        }
    }

    /// The id of the next ancestor that the caller must read and pass to [`Self::found`]. `None` when the walk is
    /// complete.
    pub fn wanted(&self) -> Option<&String> {
        self.paths.front()?.last()
    }

    /// Records the parents of the task that [`Self::wanted`] named. Pass `None` if that task does not exist or has no
    /// `period`. Fails on a cycle, an unknown direct parent or too many ancestors.
    pub fn found(&mut self, parents: Option<Vec<String>>) -> Result<(), String> {
        let path = self.paths.pop_front().unwrap_or_default();
        if path.last() == Some(&self.child) {
            let chain = path.join(", which needs ");
            return Err(format!("`needs.tasks` makes a cycle: {} needs {chain}", self.child));
        }

        if parents.is_none()
            && let [direct_parent] = &path[..]
        {
            return Err(format!(
                "`needs.tasks`: this namespace has no task {direct_parent:?} with `period`; create that first"
            ));
        }

        for parent in parents.unwrap_or_default() {
            let is_new = self.seen.insert(parent.clone());
            if is_new {
                self.paths.push_back([&path[..], &[parent]].concat());
            }
        }

        if self.seen.len() > ANCESTORS_MAX {
            return Err(format!("`needs.tasks` leads to more than {ANCESTORS_MAX} tasks"));
        }
        Ok(())
    }
}
