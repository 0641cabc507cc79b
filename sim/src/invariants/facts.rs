//! The history of a run, grouped by task. All invariants use it.

use std::collections::BTreeMap;

use xcron_core::task::{Api, Outcome, Overlap, Task as StoredTask, TaskState, Trigger};

use crate::history::runs::{Completion, Report, ShownRun, Status};
use crate::history::{
    Answered, Attempt, Call, CallResult, Fault, History, Op, START_WALL_MS, Task, Violation, When, calendars, chains,
    ledger, task_id, true_us,
};
use crate::invariants::view::{GroupView, NodeState};
use crate::targets::LAST_STATUS;

/// The error of a duration of some seconds on the worst monotonic clock.
const DRIFT_US: u64 = 300_000;

/// A task's row in the most advanced replica of its group.
pub type Stored<'a> = &'a (Option<StoredTask>, TaskState);

/// The part of a run that concerns one task.
pub struct Facts<'a> {
    /// Its id.
    pub id: &'a str,
    /// Calls for the task, in the order of their ends.
    pub ops: Vec<&'a Op>,
    /// The attempts of its schedule's fires, in the order of their starts.
    pub attempts: Vec<&'a Attempt>,
    /// The attempts of all other fires: backfills and redrives.
    pub replays: Vec<&'a Attempt>,
    /// Its stored state at the end of the run.
    pub stored: Option<Stored<'a>>,
    /// All its stored outcomes, oldest first.
    pub outcomes: Vec<&'a Outcome>,
    /// The reports of its jobs, each with the attempt whose URL it has used.
    pub reports: Vec<(&'a Report, &'a Attempt)>,
}

impl<'a> Facts<'a> {
    /// The most attempts that the task's retry policy allows for one run.
    pub fn attempts_max(&self, history: &History) -> u16 {
        if self.contents().iter().any(|task| task.rules.is_persistent) {
            u16::MAX
        } else {
            history.attempts_max
        }
    }

    /// Whether runs of the task may have been in flight together. The original API's `allow` does not permit that.
    pub fn may_be_concurrent(&self) -> bool {
        let stored = self.stored.and_then(|(task, _)| task.as_ref());
        if stored.is_some_and(|task| task.revision == 1 && task.definition.api() == Api::Original) {
            return false;
        }

        let is_recurring = |task: &Task| !matches!(task.when, When::Once(_) | When::After { .. });
        let mut contents = self.contents().into_iter();
        contents.any(|task| task.rules.overlap == Overlap::Allow && is_recurring(task))
    }

    /// Creates that succeeded, or that have an unknown result.
    pub fn creates(&self) -> impl Iterator<Item = (&'a Op, &'a Task)> {
        self.possible().filter_map(|op| match &op.call {
            Call::Create(task) => Some((op, task)),
            _ => None,
        })
    }

    /// Calls that may have created the task: creates, and updates without a revision.
    pub fn births(&self) -> impl Iterator<Item = &'a Op> {
        let makes = |op: &&Op| {
            matches!(
                op.call,
                Call::Create(_) | Call::Update { replaces: None, .. } | Call::Rearm { .. }
            )
        };
        self.possible().filter(makes)
    }

    /// Updates that succeeded, or that have an unknown result.
    pub fn updates(&self) -> impl Iterator<Item = (&'a Op, &'a Task)> {
        self.possible().filter_map(|op| match &op.call {
            Call::Update { task, .. } | Call::Patch { task, .. } | Call::Rearm { task, .. } => Some((op, task)),
            _ => None,
        })
    }

    /// Whether the task may have had more than one content.
    pub fn is_updated(&self) -> bool {
        self.updates().next().is_some()
    }

    /// Whether an update may have replaced the content between `from_us` and `to_us`.
    pub fn is_replaced(&self, from_us: u64, to_us: u64) -> bool {
        let is_over = |op: &Op| op.result == CallResult::Done && op.to_us < from_us;
        self.updates().any(|(op, _)| op.from_us <= to_us && !is_over(op))
    }

    /// The last content that is certain, and its acknowledged call. Only a delete can have removed it.
    pub fn certain(&self) -> Option<(&'a Op, &'a Task)> {
        if !self.is_updated() {
            return self.acked();
        }
        let done = self.updates().filter(|(op, _)| op.result == CallResult::Done);
        let (last, task) = done.max_by_key(|(op, _)| op.from_us)?;
        let mut others = self.updates().filter(|(op, _)| !std::ptr::eq(*op, last));
        others.all(|(op, _)| is_before(op, last)).then_some((last, task))
    }

    /// The contents that fit the URL and the body of an attempt.
    pub fn contents_of(&self, attempt: &Attempt) -> Vec<&'a Task> {
        let fits = |task: &&Task| attempt.url == task.url && attempt.body == task.body;
        let mut contents = self.contents();
        contents.retain(fits);
        contents
    }

    /// The first acknowledged create.
    pub fn acked(&self) -> Option<(&'a Op, &'a Task)> {
        let acked = self.creates().filter(|(op, _)| op.result == CallResult::Done);
        acked.min_by_key(|(op, _)| op.to_us)
    }

    /// The possible contents. There is only one if a create was acknowledged and no update was sent.
    pub fn contents(&self) -> Vec<&'a Task> {
        if let Some((_, task)) = self.acked().filter(|_| !self.is_updated()) {
            return vec![task];
        }
        let mut contents: Vec<&Task> = Vec::new();
        for (_, task) in self.creates().chain(self.updates()) {
            if !contents.contains(&task) {
                contents.push(task);
            }
        }
        contents
    }

    /// Deletes that succeeded, or that have an unknown result.
    pub fn deletes(&self) -> impl Iterator<Item = &'a Op> {
        self.possible().filter(|op| matches!(op.call, Call::Delete(_)))
    }

    /// Calls of one kind that succeeded, or that have an unknown result.
    pub fn asked(&self, is_kind: impl Fn(&Call) -> bool) -> impl Iterator<Item = &'a Op> {
        self.possible().filter(move |op| is_kind(&op.call))
    }

    /// All attempts, in the order of their starts.
    pub fn all_attempts(&self) -> Vec<&'a Attempt> {
        let mut all = [&self.attempts[..], &self.replays].concat();
        all.sort_by_key(|attempt| attempt.at_us);
        all
    }

    /// Whether a delete may have been applied by this time, and has not been undone by an acknowledged revival.
    pub fn is_deleted_by(&self, us: u64) -> bool {
        let is_undone = |delete: &Op| {
            self.revivals()
                .any(|op| op.result == CallResult::Done && is_before(delete, op) && op.to_us <= us)
        };
        self.deletes().any(|op| op.from_us <= us && !is_undone(op))
    }

    /// Revivals that succeeded, or that have an unknown result.
    pub fn revivals(&self) -> impl Iterator<Item = &'a Op> {
        self.asked(|call| matches!(call, Call::Rearm { revives: true, .. }))
    }

    /// Whether a revival that was sent by `us` may have been applied after this acknowledged delete.
    pub fn may_be_revived(&self, delete: &Op, us: u64) -> bool {
        self.revivals().any(|op| op.from_us <= us && !is_before(op, delete))
    }

    /// `callback.completion` of its first content that has one. Loads never change it.
    pub fn completion(&self) -> Option<Completion> {
        let mut writes = self.creates().chain(self.updates());
        writes.find_map(|(_, task)| task.rules.completion)
    }

    /// The reports for the run of this attempt. A redrive is another run, although it has the same id.
    pub fn reports_of(&self, attempt: &Attempt) -> impl Iterator<Item = (&'a Report, &'a Attempt)> {
        let is_its = |(_, of): &(&Report, &Attempt)| (&of.fire_id, of.trigger) == (&attempt.fire_id, attempt.trigger);
        self.reports.iter().copied().filter(is_its)
    }

    /// Whether such a report for the run of this attempt was sent by this time.
    pub fn has_reported(&self, attempt: &Attempt, status: Status, us: u64) -> bool {
        self.reports_of(attempt)
            .any(|(report, _)| report.status == status && report.from_us <= us)
    }

    /// How often a client may have redriven the fire with this id.
    pub fn redrives_of(&self, id: &str) -> usize {
        self.asked(|call| matches!(call, Call::Redrive { fire_id, .. } if fire_id == id))
            .count()
    }

    /// A stored outcome, as a client would read it. The id is right unless an update has kept the schedule.
    pub fn shown(&self, outcome: &Outcome) -> ShownRun {
        let key = task_id(self.id).expect("a task with outcomes has a good id").key();
        ShownRun {
            task: self.id.to_owned(),
            fire_id: outcome.run().id(key).to_string(),
            is_redrive: matches!(outcome.fire.trigger, Trigger::Redrive(_)),
            verdict: outcome.verdict.name().to_owned(),
            reason: outcome.reason.name().into_owned(),
            at_ms: outcome.at_ms,
        }
    }

    /// All its outcomes in that form.
    pub fn runs(&self) -> Vec<ShownRun> {
        self.outcomes.iter().map(|outcome| self.shown(outcome)).collect()
    }

    /// Whether a client may have cancelled a running job between these times.
    pub fn is_cancelled_between(&self, from_us: u64, to_us: u64) -> bool {
        let cancels = |call: &Call| matches!(call, Call::CancelRun(_) | Call::Delete(_) | Call::Update { .. });
        let is_over = |op: &Op| op.result == CallResult::Done && op.to_us < from_us;
        self.asked(cancels).any(|op| op.from_us <= to_us && !is_over(op))
    }

    /// Whether a target may have ended the task by this time, which takes a header.
    pub fn is_stopped_by(&self, us: u64) -> bool {
        let is_last = |attempt: &&&Attempt| attempt.answered == Answered::Status(LAST_STATUS);
        let all = self.attempts.iter().chain(&self.replays);
        all.filter(is_last).any(|attempt| attempt.at_us <= us)
    }

    /// The attempts for each due time and content.
    pub fn fires(&self) -> BTreeMap<(u64, &'a str), Vec<&'a Attempt>> {
        let mut fires: BTreeMap<(u64, &str), Vec<&Attempt>> = BTreeMap::new();
        for attempt in &self.attempts {
            fires.entry((attempt.due_ms, &attempt.body)).or_default().push(attempt);
        }
        fires
    }

    fn possible(&self) -> impl Iterator<Item = &'a Op> {
        let result = |op: &&Op| matches!(op.result, CallResult::Done | CallResult::Unknown);
        self.ops.clone().into_iter().filter(result)
    }
}

/// A finished run, for the checks.
pub struct Run<'a> {
    /// What clients and targets saw.
    pub history: &'a History,
    /// The nodes that run at the end.
    pub nodes: &'a [NodeState],
    /// Every task that a client named, except those that are judged apart.
    pub tasks: BTreeMap<&'a str, Facts<'a>>,
    /// The tasks with invariants of their own ([`is_apart`]) that have had an attempt.
    pub apart: Vec<Facts<'a>>,
    /// The stored state of each key, from the most advanced replica of its group.
    pub stored: BTreeMap<[u8; 16], Stored<'a>>,
}

impl<'a> Run<'a> {
    /// Groups the history by task.
    pub fn new(history: &'a History, nodes: &'a [NodeState]) -> Self {
        let mut newest: BTreeMap<u16, &GroupView> = BTreeMap::new();
        for view in nodes.iter().flat_map(|node| &node.groups) {
            let known = newest.entry(view.group).or_insert(view);
            if view.position() > known.position() {
                *known = view;
            }
        }
        let rows = newest.values().flat_map(|view| &view.tasks);
        let mut run = Self {
            history,
            nodes,
            tasks: BTreeMap::new(),
            apart: Vec::new(),
            stored: rows.map(|(key, stored)| (*key, stored)).collect(),
        };
        for op in &history.ops {
            run.task(op.call.task()).ops.push(op);
        }
        for report in &history.runs.reports {
            let attempt = &history.attempts[report.attempt];
            run.task(&attempt.task).reports.push((report, attempt));
        }
        for attempt in &history.attempts {
            let facts = run.task(&attempt.task);
            let own = if attempt.is_scheduled() {
                &mut facts.attempts
            } else {
                &mut facts.replays
            };
            own.push(attempt);
        }
        for facts in run.tasks.values_mut() {
            let (Some(id), Some((_, state))) = (task_id(facts.id), facts.stored) else {
                continue;
            };
            let pages = (id.key().0, 0)..=(id.key().0, u32::MAX);
            let pages = newest.values().flat_map(|view| view.pages.range(pages.clone()));
            facts.outcomes = pages
                .flat_map(|(_, page)| &page.outcomes)
                .chain(&state.outcomes)
                .collect();
        }
        run.apart = run
            .tasks
            .extract_if(.., |id, _| is_apart(id))
            .map(|(_, facts)| facts)
            .collect();
        run
    }

    fn task(&mut self, id: &'a str) -> &mut Facts<'a> {
        self.tasks.entry(id).or_insert_with(|| {
            let key = task_id(id).map(|id| id.key().0);
            Facts {
                id,
                ops: Vec::new(),
                attempts: Vec::new(),
                replays: Vec::new(),
                stored: key.and_then(|key| self.stored.get(&key).copied()),
                outcomes: Vec::new(),
                reports: Vec::new(),
            }
        })
    }

    /// Every replica of every group, with its machine.
    pub fn replicas(&self) -> impl Iterator<Item = (usize, &'a GroupView)> {
        let nodes = self.nodes.iter();
        nodes.flat_map(|node| node.groups.iter().map(|view| (node.node, view)))
    }

    /// The faults that overlap this time.
    pub fn faults(&self, from_us: u64, to_us: u64) -> impl Iterator<Item = &'a Fault> {
        let touches = move |fault: &&Fault| fault.from_us <= to_us && fault.to_us >= from_us;
        self.history.faults.iter().filter(touches)
    }

    /// Whether there was no fault in this time.
    pub fn is_fault_free(&self, from_us: u64, to_us: u64) -> bool {
        self.faults(from_us, to_us).next().is_none()
    }

    /// By how much two clocks may differ, in microseconds. A node also measures durations by a clock that drifts.
    pub fn clock_error_us(&self) -> u64 {
        2 * self.history.skew_ms_max * 1_000 + DRIFT_US
    }

    /// The end of an attempt, or of the run if it has not ended.
    pub fn end_of(&self, attempt: &Attempt) -> u64 {
        attempt.ended_us.unwrap_or(self.history.ended_us)
    }
}

/// Whether a task has invariants of its own, and its calls are not recorded.
pub fn is_apart(id: &str) -> bool {
    id.starts_with(calendars::PREFIX) || id.starts_with(ledger::PREFIX) || id.starts_with(chains::PREFIX)
}

/// A violation that concerns a task.
pub fn broken(invariant: &'static str, task: &str, what: String) -> Violation {
    Violation {
        invariant,
        task: Some(task.to_owned()),
        what,
    }
}

/// Whether one call was acknowledged before the other was sent.
pub fn is_before(one: &Op, other: &Op) -> bool {
    one.result == CallResult::Done && one.to_us <= other.from_us
}

/// Whether the target answered 2xx, and the node received the answer. Not if it only accepts a job, or its body is rejected.
pub fn is_heard_2xx(attempt: &Attempt) -> bool {
    matches!(attempt.answered, Answered::Status(200..=299))
}

/// The wall time of a correct clock at a true time.
pub fn wall_ms(us: u64) -> u64 {
    START_WALL_MS + us / 1_000
}

/// A due time as text: wall time, and true time of the run.
pub fn due(due_ms: u64) -> String {
    format!("due {due_ms} (true {})", ms(true_us(due_ms)))
}

/// A true time as text.
pub fn ms(us: u64) -> String {
    format!("{}.{:03} ms", us / 1_000, us % 1_000)
}

/// An attempt as text.
pub fn describe_attempt(attempt: &Attempt) -> String {
    let Attempt {
        node,
        run_of_node,
        group,
        attempt: number,
        run,
        generation,
        answered,
        ..
    } = attempt;
    let end = attempt.ended_us.map_or("never".to_owned(), ms);
    format!(
        "attempt {number} of {} (run {run}) at {}..{end} by node {node} in its run {run_of_node}, group {group} generation \
         {generation}: {answered:?}",
        due(attempt.due_ms),
        ms(attempt.at_us),
    )
}

/// A report as text, with the attempt whose URL it has used.
pub fn describe_report(report: &Report, of: &Attempt) -> String {
    format!(
        "the report {:?} for attempt {} of {} ({}) to node {} at {}..{}: {:?}",
        report.status,
        of.attempt,
        due(of.due_ms),
        of.trigger,
        report.node,
        ms(report.from_us),
        ms(report.to_us),
        report.receipt
    )
}
