//! Dependencies between tasks (`needs`): a child task's period waits until its parent tasks have closed their periods
//! for the same dates. A period is closed once it has succeeded or was marked as resolved.
//!
//! The child's leader queries the parents, which store nothing about their children. This module also validates a
//! task's list of parents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::features::periods::dates::Dates;
use crate::features::periods::due::op;
use crate::features::periods::ledger::{Mark, Parents, Stage, Unmet};
use crate::op::period::Change;
use crate::op::{Op, Stamp};
use crate::task::{Task, TaskState};
use xcron_schedule::{Day, steps};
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
    pub fn answer(&self, parent: Option<(&Task, &TaskState)>) -> Option<Unmet> {
        let Some((ledger, dates)) = parent.and_then(|(task, state)| state.ledger.as_deref().zip(Dates::of(task)))
        else {
            return Some(Unmet::default());
        };
        let mut shared = ledger.unit.index(self.from).max(ledger.first)..=ledger.unit.index(Day(self.to.0 - 1));
        let end = parent
            .and_then(|(_, state)| dates.owed_before(ledger, state))
            .unwrap_or(u32::MAX);
        let index = shared.find(|index| {
            !ledger.is_closed(*index)
                && (ledger.mark(*index) != Mark::Unopened || *index < end && dates.owes(ledger, *index))
        })?;
        let scheduled_ms = steps::quickly(|| dates.due_of(index)).flatten();
        let created_ms = parent.map_or(0, |(task, _)| task.created_ms);
        let due_ms = ledger.entries.get(&index).map(|entry| {
            let first_ms = entry.first_due_ms(scheduled_ms.filter(|due_ms| *due_ms >= created_ms));
            first_ms.max(entry.not_before_ms)
        });
        Some(Unmet {
            period: Some(ledger.unit.label(index)),
            due_ms: due_ms.or(scheduled_ms).unwrap_or(0),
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

pub fn judge(task: &Task, state: &TaskState, answers: &ParentAnswers, now_ms: u64) -> Judged {
    let (mut judged, mut changed) = (Judged::default(), Vec::new());
    let Some((ledger, rule)) = state.ledger.as_deref().zip(task.definition.period.as_deref()) else {
        return judged;
    };
    let parents: Vec<_> = rule
        .needs
        .iter()
        .filter_map(|name| Some((name, sibling(&task.id, name)?.key())))
        .collect();
    for entry in ledger.unmet() {
        let (mut first, to) = (
            None::<(u64, &String, &Unmet)>,
            ledger.unit.first_day(entry.run.index + 1),
        );
        for &(name, parent) in &parents {
            let question = Question {
                parent,
                from: entry.from,
                to,
            };
            match answers.get(&question) {
                None => drop(judged.unanswered.insert(question)),
                Some(None) => {}
                Some(Some(unmet)) => {
                    judged.blocked_by.insert(question);
                    first = first
                        .filter(|(due_ms, ..)| *due_ms <= unmet.due_ms)
                        .or(Some((unmet.due_ms, name, unmet)));
                }
            }
        }
        let now = first.map_or(Parents::Met, |(due_ms, task, unmet)| {
            // An edit can give the parent's period a later due time, which must not make an overdue child look healthy.
            if let Stage::Waiting(
                old @ Parents::Unmet {
                    task: parent,
                    unmet: awaited,
                    is_overdue: true,
                },
            ) = &entry.stage
                && (parent, &awaited.period) == (task, &unmet.period)
            {
                return old.clone();
            }
            let alert_ms = due_ms.max(entry.due_ms).max(entry.not_before_ms) + rule.alert_after_ms;
            judged.alert_ms = judged
                .alert_ms
                .into_iter()
                .chain((alert_ms > now_ms).then_some(alert_ms))
                .min();
            Parents::Unmet {
                task: task.clone(),
                unmet: unmet.clone(),
                is_overdue: alert_ms <= now_ms,
            }
        });
        changed.extend((entry.stage != Stage::Waiting(now.clone())).then_some((entry.run.index, now)));
    }
    let is_news = !changed.is_empty() && judged.unanswered.is_empty();
    judged.op = is_news.then(|| {
        op(
            task,
            ledger,
            Stamp {
                request: 0,
                at_ms: now_ms,
            },
            Change::Parents(changed),
        )
    });
    judged
}

/// The full id of the parent task `name`, which is always in the child's namespace. `None` if `name` is not a valid id.
pub fn sibling(child: &TaskId, name: &str) -> Option<TaskId> {
    Some(
        TaskId::parse(name)
            .ok()?
            .within(&Namespace::parse(child.namespace()).ok()?),
    )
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
            return Err(format!(
                "`needs.tasks` makes a cycle: {} needs {}",
                self.child,
                path.join(", which needs ")
            ));
        }
        if let ([parent], None) = (&path[..], &parents) {
            return Err(format!(
                "`needs.tasks`: this namespace has no task {parent:?} with `period`; create that first"
            ));
        }
        for parent in parents
            .into_iter()
            .flatten()
            .filter(|parent| self.seen.insert(parent.clone()))
        {
            self.paths.push_back([&path[..], &[parent]].concat());
        }
        if self.seen.len() > ANCESTORS_MAX {
            return Err(format!("`needs.tasks` leads to more than {ANCESTORS_MAX} tasks"));
        }
        Ok(())
    }
}
