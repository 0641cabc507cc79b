//! Tests of the invariants. Each holds for a good run, and fails for the same run with one fault.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::apply::{digest_of_row, timers_of};
use xcron_core::reason::Reason;
use xcron_core::secondary_index::{id_text, label, periodic};
use xcron_core::stored::encode_state;
use xcron_core::target::Target;
use xcron_core::task::{
    Bounds, Callback, Counts, Definition, Delivery, FireKey, HistoryLimit, Life, LiveFire, Misfire, Outcome, Overlap,
    Phase, Schedule, Task as StoredTask, TaskState, Verdict,
};
use xcron_types::id::{TaskId, TaskKey};

use super::{GroupView, NodeState, judge};
use crate::history::{
    Answered, Attempt, Call, CallResult, Fault, History, Membership, Op, Rules, START_WALL_MS, ShownTask, Task, When,
};
use crate::position::Voters;

mod backfills;
mod ledger;
mod outside;
mod runs;
mod state;
mod updated;
mod watching;

/// A run of 150 s with four tasks: one fires once, one fires twice by a crontab line, one is deleted, and one fires after a
/// retry.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) history: History,
    pub(super) nodes: Vec<NodeState>,
}

pub(super) fn wall(ms: u64) -> u64 {
    START_WALL_MS + ms
}

pub(super) fn once(id: &str, at_ms: u64) -> Task {
    Task {
        id: id.into(),
        when: When::Once(wall(at_ms) / 1_000),
        url: format!("http://ok.test/{id}"),
        body: format!("{{\"id\":\"{id}\"}}"),
        at_most_once: false,
        rules: Rules::default(),
    }
}

pub(super) fn cron(id: &str) -> Task {
    Task {
        when: When::Cron {
            line: "* * * * *".into(),
            zone: "UTC".into(),
        },
        ..once(id, 0)
    }
}

pub(super) fn op(from_ms: u64, to_ms: u64, call: Call, result: CallResult) -> Op {
    Op {
        client: 0,
        node: 0,
        call,
        from_us: from_ms * 1_000,
        to_us: to_ms * 1_000,
        result,
    }
}

pub(super) fn query(from_ms: u64, task: &Task, run_count: u64) -> Op {
    let format = match &task.when {
        When::Once(second) => second.to_string(),
        When::Cron { line, .. } => line.clone(),
        When::Every { secs } => format!("@every {secs}s"),
        When::Mixed { .. } | When::After { .. } => String::new(),
    };
    let shown = ShownTask {
        is_paused: false,
        next_due_ms: None,
        format,
        url: task.url.clone(),
        body: task.body.clone(),
        run_count,
        revision: None,
    };
    op(
        from_ms,
        from_ms + 100,
        Call::Query(task.id.clone()),
        CallResult::Shown(shown),
    )
}

pub(super) fn attempt(at_ms: u64, task: &Task, due_ms: u64, number: u16, run: u64, status: u16) -> Attempt {
    Attempt {
        decided_us: at_ms * 1_000,
        at_us: at_ms * 1_000,
        ended_us: Some(at_ms * 1_000 + 20_000),
        node: 0,
        run_of_node: 1,
        node_wall_ms: wall(at_ms),
        group: 0,
        task: task.id.clone(),
        fire_id: format!("{}-{due_ms}", task.id),
        trigger: "schedule",
        due_ms: wall(due_ms),
        attempt: number,
        run,
        generation: 1,
        url: task.url.clone(),
        body: task.body.clone(),
        is_sent: true,
        answered: Answered::Status(status),
    }
}

pub(super) fn outcome(due_ms: u64, attempts: u16, verdict: Verdict) -> Outcome {
    Outcome {
        revision: 1,
        fire: FireKey::scheduled(wall(due_ms)),
        count: 1,
        attempts,
        verdict,
        reason: match verdict {
            Verdict::Delivered | Verdict::Failed => Reason::Http(200),
            Verdict::Skipped if attempts > 0 => Reason::Unknown,
            Verdict::Skipped => Reason::Misfire,
            Verdict::Cancelled => Reason::Deleted,
        },
        is_sent: true,
        at_ms: wall(due_ms + 100),
        edits: 0,
        has_reported_doubt: false,
    }
}

/// A finished task with one outcome.
fn over(life: Life, outcome: Outcome) -> TaskState {
    TaskState {
        life,
        next_due_ms: None,
        dues_past: 1,
        counts: Counts {
            delivered: u64::from(outcome.verdict == Verdict::Delivered),
            cancelled: u64::from(outcome.verdict == Verdict::Cancelled),
            ..Counts::default()
        },
        outcomes: vec![outcome],
        expire_ms: Some(wall(90_000_000)),
        ..TaskState::new(0, Target([7; 16]))
    }
}

pub(super) fn key(id: &str) -> [u8; 16] {
    TaskId::parse(id).expect("a good id").key().0
}

pub(super) fn spec(task: &Task, created_ms: u64) -> StoredTask {
    let schedule = match &task.when {
        When::Once(second) => Schedule::Once { at_ms: second * 1_000 },
        When::After { secs, .. } => Schedule::After { after_ms: secs * 1_000 },
        When::Cron { line, zone } => Schedule::Cron {
            expression: line.clone(),
            timezone: zone.clone(),
        },
        When::Every { secs } | When::Mixed { secs, .. } => Schedule::Every {
            interval_ms: secs * 1_000,
            anchor_ms: None,
        },
    };
    StoredTask {
        id: TaskId::parse(&task.id).expect("a good id"),
        definition: Definition {
            outset: None,
            period: None,
            overdue_after_ms: None,
            unexpected_api: None,
            owner: None,
            name: String::new(),
            labels: Vec::new(),
            bounds: Bounds::default(),
            misfire: Misfire::default(),
            overlap: Overlap::default(),
            retry: None,
            retention_ms: None,
            flow: None,
            history: HistoryLimit::default(),
            schedule,
            callback: Callback {
                url: task.url.clone(),
                body: task.body.clone().into_bytes(),
                ..Callback::default()
            },
            delivery: if task.at_most_once {
                Delivery::AtMostOnce
            } else {
                Delivery::AtLeastOnce
            },
        },
        created_ms: wall(created_ms),
        revision: 1,
    }
}

fn view() -> GroupView {
    let cron_state = TaskState {
        dues_past: 2,
        counts: Counts {
            delivered: 2,
            ..Counts::default()
        },
        outcomes: vec![
            outcome(60_000, 1, Verdict::Delivered),
            outcome(120_000, 1, Verdict::Delivered),
        ],
        ..TaskState::new(wall(180_000), Target([7; 16]))
    };
    let delivered = |due_ms, attempts| over(Life::Finished, outcome(due_ms, attempts, Verdict::Delivered));
    let deleted = over(Life::Deleted, outcome(30_000, 0, Verdict::Cancelled));
    let mut view = GroupView {
        applied: vec![2, 1, 30],
        generation: 1,
        leader: Some(9),
        tasks: BTreeMap::from([
            (
                key("once"),
                (Some(spec(&once("once", 10_000), 1_050)), delivered(10_000, 1)),
            ),
            (key("cron"), (Some(spec(&cron("cron"), 2_050)), cron_state)),
            (key("gone"), (None, deleted)),
            (
                key("flaky"),
                (Some(spec(&once("flaky", 40_000), 4_050)), delivered(40_000, 2)),
            ),
        ]),
        low_water_ms: wall(140_000),
        ..GroupView::default()
    };
    reindex(&mut view);
    view
}

/// Recomputes index and digest as the product would.
pub(super) fn reindex(view: &mut GroupView) {
    let entries = view.tasks.iter().flat_map(|(key, (_, state))| {
        let timers_of = timers_of(state).into_iter();
        timers_of.map(|(at_ms, entry)| (at_ms, *key, entry.kind as u8))
    });
    view.dues = entries.collect();
    view.dues.sort_unstable();
    (view.index_terms, view.ids, view.index_counts) = Default::default();
    for (key, (spec, state)) in view.tasks.iter().filter(|(_, (_, state))| state.life != Life::Deleted) {
        let spec = spec.as_ref().expect("it is not deleted");
        view.ids.insert(id_text(None, spec.id.id()));
        if spec.definition.schedule.is_periodic() {
            view.index_terms.insert((1, periodic(), *key));
        }
        let target = u64::from_be_bytes([state.target.0[0]; 8]);
        view.index_terms.insert((2, target, *key));
        view.index_counts.entry((2, target)).or_default().0 += 1;
        view.index_terms.extend(state.retrying().next().map(|_| (9, 0, *key)));
        if state.life == Life::Pending {
            let pending = (7, label("", spec.id.namespace()));
            view.index_counts.entry(pending).or_default().0 += 1;
        }
    }
    let rows = view
        .tasks
        .iter()
        .map(|(key, (_, state))| digest_of_row(TaskKey(*key), &encode_state(state)));
    view.digest = rows.fold(0, u64::wrapping_add);
}

pub(super) fn good() -> Sample {
    let (one, two, three, four) = (
        once("once", 10_000),
        cron("cron"),
        once("gone", 30_000),
        once("flaky", 40_000),
    );
    let create = |at_ms, task: &Task| op(at_ms, at_ms + 100, Call::Create(task.clone()), CallResult::Done);
    let history = History {
        ops: vec![
            create(1_000, &one),
            create(2_000, &two),
            create(3_000, &three),
            create(4_000, &four),
            op(5_000, 5_100, Call::Delete("gone".into()), CallResult::Done),
            query(20_000, &one, 1),
            query(50_000, &four, 1),
            query(140_000, &two, 2),
        ],
        attempts: vec![
            attempt(10_000, &one, 10_000, 1, 1, 200),
            attempt(40_000, &four, 40_000, 1, 1, 500),
            attempt(45_000, &four, 40_000, 2, 1, 200),
            attempt(60_001, &two, 60_000, 1, 1, 200),
            attempt(120_001, &two, 120_000, 1, 2, 200),
        ],
        ended_us: 150_000_000,
        attempts_max: 3,
        memberships: vec![Membership {
            voters: Voters {
                index: 1,
                sets: vec![BTreeSet::from([9, 10])],
            },
            replicas: 3,
            ..Membership::default()
        }],
        ..History::default()
    };
    let state = |node| NodeState {
        node,
        node_id: 9 + node as u64,
        groups: vec![view()],
    };
    Sample {
        history,
        nodes: vec![state(0), state(1)],
    }
}

impl Sample {
    /// The invariants that the run violates.
    pub(super) fn breaks(&self) -> Vec<&'static str> {
        let found = judge(&self.history, &self.nodes);
        let mut names: Vec<_> = found.iter().map(|violation| violation.invariant).collect();
        names.dedup();
        names
    }

    /// The good run with one fault must violate the invariant.
    pub(super) fn shows(what: &str, invariant: &str, spoil: impl FnOnce(&mut Self)) {
        let mut sample = good();
        spoil(&mut sample);
        let names = sample.breaks();
        assert!(names.contains(&invariant), "{what}: breaks {names:?}, not {invariant}");
    }

    /// The good run with a harmless change must violate nothing.
    pub(super) fn accepts(what: &str, change: impl FnOnce(&mut Self)) {
        let mut sample = good();
        change(&mut sample);
        assert_eq!(judge(&sample.history, &sample.nodes), [], "{what}");
    }

    pub(super) fn add(&mut self, attempt: Attempt) {
        self.history.attempts.push(attempt);
        self.history.attempts.sort_by_key(|attempt| attempt.at_us);
    }

    pub(super) fn fault(&mut self, from_ms: u64, to_ms: u64) {
        self.history.faults.push(Fault {
            from_us: from_ms * 1_000,
            to_us: to_ms * 1_000,
            what: "a partition".into(),
            node: None,
        });
        self.history.healed_us = self.history.healed_us.max(to_ms * 1_000);
    }

    /// Changes the state of a task on every node.
    pub(super) fn change(&mut self, id: &str, change: impl Fn(&mut (Option<StoredTask>, TaskState))) {
        for node in &mut self.nodes {
            let view = &mut node.groups[0];
            change(view.tasks.get_mut(&key(id)).expect("one of the sample's tasks"));
            reindex(view);
        }
    }
}

/// A fire that waits for its second attempt.
pub(super) fn waiting(due_ms: u64, retry_ms: u64) -> LiveFire {
    let phase = Phase::Retrying {
        at_ms: wall(retry_ms),
        reason: Reason::Http(500),
        is_sent: true,
    };
    LiveFire {
        fire: FireKey::scheduled(wall(due_ms)),
        run: 1,
        attempts: 1,
        phase,
    }
}

#[test]
fn a_good_run_is_good() {
    Sample::accepts("as it is", |_| {});
    Sample::accepts("without the states", |sample| sample.nodes.clear());
}
