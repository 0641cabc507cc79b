//! Dependencies between tasks (`needs`): a child task's period waits until its parent tasks have closed their periods
//! for the same dates. A period is closed once it has succeeded or was marked as resolved.
//!
//! Days, weeks and months are matched by date, whatever their zones. If either task has hours, periods are matched by
//! time, so a day in Berlin waits for its own 23, 24 or 25 hours even if the parent is in UTC.
//!
//! The child's leader queries the parents, which store nothing about their children. This module also validates a
//! task's list of parents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::features::periods::dates::Dates;
use crate::features::periods::due::leader_op;
use crate::features::periods::ledger::{Entry, ParentStatus, PeriodLedger, Stage, Unmet};
use crate::op::Op;
use crate::op::period::Change;
use crate::task::{Task, TaskState};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
use xcron_types::id::{Namespace, TaskId, TaskKey};
use xcron_types::limits::ANCESTORS_MAX;

/// Asks whether a parent task (one listed in `needs`) has closed all its periods that overlap a period of its child,
/// meaning that each has succeeded or was marked as resolved. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ParentQuery {
    pub parent: TaskKey,
    /// The child's period has the dates `from..to`.
    from: Day,
    to: Day,
    /// The start and end of the child's period.
    span_ms: (u64, u64),
    is_hour: bool,
}

/// A [`ParentQuery`] without times, which a node of the previous release may send. Its encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DateQuery {
    pub parent: TaskKey,
    from: Day,
    to: Day,
}

impl DateQuery {
    /// The query for these dates in any time zone. A parent with hours thus lets no child start too early.
    pub fn in_any_zone(&self) -> ParentQuery {
        const OFFSET_MS_MAX: u64 = 14 * 3_600_000;

        let utc_start_ms = |day| Unit::Day.utc_start_ms(Unit::Day.index(day));
        let earliest_start_ms = utc_start_ms(self.from).saturating_sub(OFFSET_MS_MAX);
        let latest_end_ms = utc_start_ms(self.to) + OFFSET_MS_MAX;
        ParentQuery {
            parent: self.parent,
            from: self.from,
            to: self.to,
            span_ms: (earliest_start_ms, latest_end_ms),
            is_hour: false,
        }
    }
}

/// The parents' responses, by question. `None` means that the parent task has closed every period in the range.
pub type ParentAnswers = BTreeMap<ParentQuery, Option<Unmet>>;

impl ParentQuery {
    /// The query that asks `parent` about the child's period `entry`.
    fn new(parent: TaskKey, entry: &Entry) -> Self {
        Self {
            parent,
            from: entry.from,
            to: entry.run.unit.first_day(entry.run.index + 1),
            span_ms: entry.span_ms,
            is_hour: entry.run.unit == Unit::Hour,
        }
    }

    /// The query without its times. `None` if the child's period is an hour, which dates cannot describe.
    #[cfg(test)]
    pub(crate) fn dates_only(&self) -> Option<DateQuery> {
        (!self.is_hour).then_some(DateQuery {
            parent: self.parent,
            from: self.from,
            to: self.to,
        })
    }

    /// Returns the oldest unfinished period of `parent` that overlaps the child's, or `None` if the child may start.
    pub fn answer(&self, parent: Option<(&Task, &TaskState)>) -> Option<Unmet> {
        // A parent that is missing or has no `period` blocks its children, although there is no period to name.
        let parent_unavailable = Unmet::default();
        let Some((task, state)) = parent else {
            return Some(parent_unavailable);
        };

        // The ledger records which periods are done, and `dates` says when each is due.
        let Some((ledger, dates)) = state.ledger.as_deref().zip(Dates::of(task)) else {
            return Some(parent_unavailable);
        };

        // If no period is unfinished, `?` returns `None`, which lets the child start.
        let unfinished = self.oldest_unfinished_period(&dates, ledger, state)?;
        let due_ms = parent_due_ms(task, &dates, ledger, unfinished);
        Some(Unmet {
            period: Some(ledger.unit.label(unfinished)),
            due_ms,
        })
    }

    /// The parent's periods that share a date with the child's.
    fn periods_by_date(&self, ledger: &PeriodLedger) -> RangeInclusive<u32> {
        let last_day = Day(self.to.0 - 1);
        ledger.unit.index(self.from)..=ledger.unit.index(last_day)
    }

    /// The parent's periods that share some time with the child's. All arguments belong to the parent.
    fn periods_by_time(&self, dates: &Dates<'_>, ledger: &PeriodLedger) -> RangeInclusive<u32> {
        /// Zones differ by up to 26 hours, so an edit of the zone moves a time by at most this many periods.
        const SHIFT_MAX: u32 = 2;

        let (start_ms, end_ms) = self.span_ms;
        let mut first = dates.period_containing(start_ms);
        let mut last = dates.period_containing(end_ms.saturating_sub(1)).max(first);

        // After an edit of the parent's zone, its opened periods keep their times, and the next begins where they end.
        let nearby = ledger.entries.range(first.saturating_sub(SHIFT_MAX)..=last + SHIFT_MAX);
        for (index, entry) in nearby {
            if entry.span_ms.0 < end_ms && start_ms < entry.end_ms() {
                first = first.min(*index);
                last = last.max(*index);
            }
        }
        if ledger.end_ms != 0 && ledger.end_ms < end_ms {
            last = last.max(ledger.next);
        }

        first..=last
    }

    /// Finds the parent's oldest unfinished period that overlaps the child's. All arguments belong to the parent.
    fn oldest_unfinished_period(&self, dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState) -> Option<u32> {
        let overlapping = if self.is_hour || ledger.unit == Unit::Hour {
            self.periods_by_time(dates, ledger)
        } else {
            self.periods_by_date(ledger)
        };
        let first = ledger.first.max(*overlapping.start());
        let last = *overlapping.end();
        let first_index_after_schedule = dates.first_period_after_end(ledger, state).unwrap_or(u32::MAX);

        (first..=last).find(|index| {
            // The ledger records a period once it gets a run, is missed, or is marked as resolved by a person.
            if ledger.is_recorded(*index) {
                let has_succeeded_or_is_resolved = ledger.is_closed(*index);
                return !has_succeeded_or_is_resolved;
            }

            // Any other period is still to be run, unless it lies beyond the parent's schedule or is a day off.
            *index < first_index_after_schedule && dates.must_process(ledger, *index)
        })
    }
}

/// When the period `index` of the `parent` task is or was due, or 0 if that is unknown. A child's wait for the period
/// is timed from then.
fn parent_due_ms(parent: &Task, dates: &Dates<'_>, ledger: &PeriodLedger, index: u32) -> u64 {
    let scheduled_ms = dates.due_ms_within_search_budget(index);
    let Some(entry) = ledger.entries.get(&index) else {
        return scheduled_ms.unwrap_or(0);
    };

    // A due time from before the parent existed does not make the parent late.
    let scheduled_ms = scheduled_ms.filter(|due_ms| *due_ms >= parent.created_ms);
    entry.due_ms_before_retries(scheduled_ms).max(entry.not_before_ms)
}

/// The result of checking a child task's waiting periods against the responses received from its parents so far.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct DependencyCheck {
    /// Questions that must still be sent to parents. The other fields are incomplete until this set is empty.
    pub unanswered: BTreeSet<ParentQuery>,
    pub op: Option<Op<'static>>,
    /// Questions whose responses block a period. Check the child again when one of these responses changes, or at
    /// `alert_ms`.
    pub blocked_by: BTreeSet<ParentQuery>,
    pub alert_ms: Option<u64>,
}

impl DependencyCheck {
    /// Asks the caller to check the child again no later than `at_ms`.
    fn check_again_by(&mut self, at_ms: u64) {
        if self.alert_ms.is_none_or(|earliest_ms| at_ms < earliest_ms) {
            self.alert_ms = Some(at_ms);
        }
    }
}

/// Works out which waiting periods of a task are still blocked by its parents (the tasks in its `needs`).
///
/// The caller has to ask the parents, so this can take two calls:
///
/// 1. If `answers` lacks a parent's answer, the result lists the questions to send.
/// 2. Once `answers` is complete, the result has the operation that stores any changes.
///
/// A wait counts only from `paused_until_ms`, the end of a pause of the task's flows.
pub fn judge(
    task: &Task,
    state: &TaskState,
    answers: &ParentAnswers,
    paused_until_ms: u64,
    now_ms: u64,
) -> DependencyCheck {
    let mut next_steps = DependencyCheck::default();
    let Some((ledger, rule)) = state.ledger.as_deref().zip(task.definition.period.as_deref()) else {
        return next_steps;
    };

    let parents = parents_of(task, &rule.needs);
    let checker = ParentChecker {
        parents: &parents,
        answers,
        alert_after_ms: rule.alert_after_ms,
        paused_until_ms,
        now_ms,
    };

    // This also adds to `next_steps` the questions to send, and when to check again.
    let changed_statuses = checker.check_waiting_periods(ledger, &mut next_steps);

    // A parent that has not responded yet may still block a period, so store nothing until all have.
    if !changed_statuses.is_empty() && next_steps.unanswered.is_empty() {
        next_steps.op = Some(leader_op(task, ledger, now_ms, Change::Parents(changed_statuses)));
    }
    next_steps
}

/// A task that is listed in another task's `needs`.
struct Parent<'a> {
    name: &'a str,
    key: TaskKey,
}

/// The parent tasks of `child` that `needs` names. Leaves out names that are not valid ids.
fn parents_of<'a>(child: &Task, needs: &'a [String]) -> Vec<Parent<'a>> {
    needs
        .iter()
        .filter_map(|name| {
            let key = sibling(&child.id, name)?.key();
            Some(Parent { name, key })
        })
        .collect()
}

/// An unfinished period of a parent task, which keeps a period of the child from starting.
#[derive(Clone, Copy)]
struct Blocker<'a> {
    parent: &'a str,
    parent_period: &'a Unmet,
}

/// Returns the status in `entry` if it already marks the wait for `blocker` as overdue. A blocker is an unfinished
/// period of a parent task.
fn stored_status_if_overdue_for<'e>(entry: &'e Entry, blocker: Blocker<'_>) -> Option<&'e ParentStatus> {
    let Stage::Waiting(status) = &entry.stage else {
        return None;
    };
    let ParentStatus::Unmet {
        task: awaited_parent,
        unmet: awaited,
        is_overdue: true,
    } = status
    else {
        return None;
    };

    let blocking_label = &blocker.parent_period.period;
    let is_same_blocker = awaited_parent == blocker.parent && awaited.period == *blocking_label;
    is_same_blocker.then_some(status)
}

/// What a parent task has responded when asked whether it has finished a range of dates.
enum ParentProgress<'a> {
    NotAnsweredYet,
    Finished,
    /// The parent's oldest unfinished period in the range.
    Unfinished(&'a Unmet),
}

/// Checks the waiting periods of one child task against its parents' responses.
struct ParentChecker<'a> {
    parents: &'a [Parent<'a>],
    answers: &'a ParentAnswers,
    /// How long a period may wait for a parent before it is overdue.
    alert_after_ms: u64,
    paused_until_ms: u64,
    now_ms: u64,
}

impl<'a> ParentChecker<'a> {
    /// Checks each period that waits for the parent tasks, and returns the index and new status of those whose status
    /// has changed.
    ///
    /// `next_steps` collects what the caller must do next: which parents to ask about their progress, and when to check
    /// again.
    fn check_waiting_periods(
        &self,
        ledger: &PeriodLedger,
        next_steps: &mut DependencyCheck,
    ) -> Vec<(u32, ParentStatus)> {
        let waiting_for_parents = ledger.unmet();

        let mut changed_statuses = Vec::new();
        for entry in waiting_for_parents {
            let status = self.check_period(entry, next_steps);

            let is_unchanged = matches!(&entry.stage, Stage::Waiting(stored) if *stored == status);
            if !is_unchanged {
                changed_statuses.push((entry.run.index, status));
            }
        }
        changed_statuses
    }

    /// Checks whether the parent tasks let the child's period `entry` start, and if not, which parent blocks it.
    ///
    /// `next_steps` collects what the caller must do next: which parents to ask about their progress, and when to check
    /// again.
    fn check_period(&self, entry: &Entry, next_steps: &mut DependencyCheck) -> ParentStatus {
        let Some(blocker) = self.check_parents(entry, next_steps) else {
            return ParentStatus::Met;
        };

        // An overdue wait stays overdue, even if an edit has since given the parent's period a later due time.
        if let Some(overdue_status) = stored_status_if_overdue_for(entry, blocker) {
            return overdue_status.clone();
        }

        // The wait begins once both the parent's period and the child's could have started.
        let child_ready_ms = entry.due_ms.max(entry.not_before_ms).max(self.paused_until_ms);
        let waiting_since_ms = blocker.parent_period.due_ms.max(child_ready_ms);
        let overdue_ms = waiting_since_ms + self.alert_after_ms;
        let is_overdue = overdue_ms <= self.now_ms;
        if !is_overdue {
            next_steps.check_again_by(overdue_ms);
        }

        ParentStatus::Unmet {
            task: blocker.parent.to_owned(),
            unmet: blocker.parent_period.clone(),
            is_overdue,
        }
    }

    /// Finds the period of a parent task that blocks the child's `entry`. If several do, returns the one due first.
    ///
    /// Also notes in `next_steps`, the caller's to-do list, which parents have yet to answer and which are unfinished.
    fn check_parents(&self, entry: &Entry, next_steps: &mut DependencyCheck) -> Option<Blocker<'a>> {
        let mut earliest: Option<Blocker<'a>> = None;

        for parent in self.parents {
            let question = ParentQuery::new(parent.key, entry);

            match self.look_up_answer(&question) {
                ParentProgress::Finished => {}
                ParentProgress::NotAnsweredYet => {
                    next_steps.unanswered.insert(question);
                }
                ParentProgress::Unfinished(parent_period) => {
                    next_steps.blocked_by.insert(question);
                    if earliest.is_none_or(|other| parent_period.due_ms < other.parent_period.due_ms) {
                        earliest = Some(Blocker {
                            parent: parent.name,
                            parent_period,
                        });
                    }
                }
            }
        }

        earliest
    }

    fn look_up_answer(&self, question: &ParentQuery) -> ParentProgress<'a> {
        match self.answers.get(question) {
            None => ParentProgress::NotAnsweredYet,
            Some(None) => ParentProgress::Finished,
            Some(Some(parent_period)) => ParentProgress::Unfinished(parent_period),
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

    /// Takes one step in the breadth-first search of a task's ancestors: the tasks that it needs, directly or
    /// indirectly.
    ///
    /// The caller loops: [`Self::wanted`] names an ancestor, the caller reads that task, and passes its `needs` list
    /// here as `parents`. It passes `None` if the ancestor does not exist or has no `period`.
    ///
    /// Fails on a cycle, an unknown direct parent or too many ancestors.
    pub fn found(&mut self, parents: Option<Vec<String>>) -> Result<(), String> {
        // `paths` queues the ancestors to read, each as a path: `[A, B]` if the task needs A, which needs B. It is not
        // empty here, because `wanted` has just named its front.
        let path_to_ancestor = self.paths.pop_front().unwrap_or_default();
        self.reject_cycle(&path_to_ancestor)?;

        match parents {
            Some(parents) => self.queue_unseen_parents(&path_to_ancestor, parents),
            None => reject_missing_direct_parent(&path_to_ancestor)?,
        }

        if self.seen.len() > ANCESTORS_MAX {
            return Err(format!("`needs.tasks` leads to more than {ANCESTORS_MAX} tasks"));
        }
        Ok(())
    }

    /// Fails if the chain of `needs` in `path` has led back to the task from which the search began.
    fn reject_cycle(&self, path: &[String]) -> Result<(), String> {
        if path.last() == Some(&self.child) {
            let chain = path.join(", which needs ");
            return Err(format!("`needs.tasks` makes a cycle: {} needs {chain}", self.child));
        }
        Ok(())
    }

    /// Queues the `parents` of the ancestor at the end of `path` to be read, except those that the search has met
    /// before.
    fn queue_unseen_parents(&mut self, path: &[String], parents: Vec<String>) {
        for parent in parents {
            let is_new = self.seen.insert(parent.clone());
            if is_new {
                let path_to_parent = [path, &[parent]].concat();
                self.paths.push_back(path_to_parent);
            }
        }
    }
}

/// Fails if the missing task at the end of `path` is a direct parent. A more distant ancestor may be missing.
fn reject_missing_direct_parent(path: &[String]) -> Result<(), String> {
    if let [direct_parent] = path {
        return Err(format!(
            "`needs.tasks`: this namespace has no task {direct_parent:?} with `period`; create that first"
        ));
    }
    Ok(())
}
