//! Tests the state machine against a plain map: the meaning of each operation, and laws that hold after any sequence of them.

mod held;
mod history;
mod laws;
mod replay;
mod results;
mod retries;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use super::*;
use crate::op::{
    AttemptResult, Claim, Create, Delete, FireRef, Passed, Pause, RecordAttempt, Replace, Resume, Run, Skipped, Stamp,
    Touch,
};
use crate::reason::Reason;
use crate::secondary_index::{IndexTerm, index_terms_of, label};
use crate::stored;
use crate::target::Target;
use crate::task::testing::{once, task};
use crate::task::{Counts, FireKey, HistoryPage, LiveFire, Phase, Task, Trigger, Verdict};
use xcron_types::id::TaskId;
use xcron_types::limits::{FAILED_KEPT, IDEMPOTENCY_RECORDS_KEPT, LIVE_FIRES_MAX, OUTCOMES_KEPT, REPLAYS_MAX};

const TARGET: Target = Target([9; 16]);
const OTHER_TARGET: Target = Target([10; 16]);

/// Tasks, states and index as the store would hold them after each batch.
#[derive(Default)]
struct Model {
    states: RefCell<BTreeMap<TaskKey, TaskState>>,
    tasks: RefCell<BTreeMap<TaskKey, Task>>,
    dues: RefCell<BTreeMap<(u64, TaskKey), DueEntry>>,
    pages: RefCell<BTreeMap<(TaskKey, u32), HistoryPage>>,
    index_terms: RefCell<BTreeSet<(TaskKey, IndexTerm)>>,
    group: RefCell<GroupState>,
}

impl View for Model {
    type Error = Infallible;
    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Infallible> {
        Ok(self.states.borrow().get(&key).cloned())
    }
    fn task(&self, key: TaskKey) -> Result<Option<Task>, Infallible> {
        Ok(self.tasks.borrow().get(&key).cloned())
    }
    fn page(&self, key: TaskKey, number: u32) -> Result<Option<HistoryPage>, Infallible> {
        Ok(self.pages.borrow().get(&(key, number)).cloned())
    }
}

impl Model {
    fn apply(&self, ops: &[Op<'_>]) -> (Vec<Reply>, Changes) {
        let mut batch = Batch::new(self, *self.group.borrow());
        let replies = ops.iter().map(|op| batch.apply(op).expect("infallible")).collect();
        let (group, changes) = batch.finish();
        *self.group.borrow_mut() = group;
        for (key, value) in &changes.tasks {
            let task = value
                .as_ref()
                .map(|bytes| stored::decode_task(bytes).expect("just encoded"));
            put(&mut self.tasks.borrow_mut(), *key, task);
        }
        for (key, value) in &changes.states {
            let state = value
                .as_ref()
                .map(|bytes| stored::decode_state(bytes).expect("just encoded"));
            put(&mut self.states.borrow_mut(), *key, state);
        }
        for (key, number, value) in &changes.pages {
            let page = value
                .as_ref()
                .map(|bytes| stored::decode_page(bytes).expect("just encoded"));
            put(&mut self.pages.borrow_mut(), (*key, *number), page);
        }
        for IndexChange {
            index_term,
            key,
            is_there,
        } in &changes.index_terms
        {
            let mut index_terms = self.index_terms.borrow_mut();
            let is_changed = if *is_there {
                index_terms.insert((*key, *index_term))
            } else {
                index_terms.remove(&(*key, *index_term))
            };
            let is_counted = matches!(index_term, IndexTerm::Target(_) | IndexTerm::Failed);
            assert!(is_changed || !is_counted, "the store counts the tasks by the changes");
        }
        for due in &changes.dues {
            let at = (due.at_ms, due.key);
            let before = self.dues.borrow().get(&at).copied();
            assert_eq!(before, due.before, "the entry before the batch");
            put(&mut self.dues.borrow_mut(), at, due.after);
        }
        (replies, changes)
    }

    fn one(&self, op: Op<'_>) -> Reply {
        self.apply(&[op]).0[0]
    }

    fn state_of(&self, id: &str) -> TaskState {
        self.states.borrow()[&key(id)].clone()
    }

    /// Index conservation (I18): the index holds exactly the timers of all tasks.
    fn check(&self) {
        let mut wanted = BTreeMap::new();
        for (key, state) in self.states.borrow().iter() {
            for (at, kind) in timers_of(state) {
                wanted.insert((at, *key), kind);
            }
            let scheduled = |live: &&LiveFire| live.fire.trigger == Trigger::Schedule;
            assert_eq!(
                state.dues_past,
                state.counts.total() + state.live.iter().filter(scheduled).count() as u64,
                "every due time has an outcome or is pending: {state:?}"
            );
            assert!(state.live.is_sorted_by_key(|live| live.fire));
            assert!(state.live.iter().filter(|live| live.is_claimed()).count() <= 1);
            assert!(state.idempotency_records.len() <= IDEMPOTENCY_RECORDS_KEPT);
            assert_eq!(state.life == Life::Pending, state.expire_ms.is_none());
            assert!(state.waiting() <= LIVE_FIRES_MAX && state.outcomes.len() <= OUTCOMES_KEPT);
            assert!(state.replays() <= REPLAYS_MAX && state.failures.recent().len() <= FAILED_KEPT);
            assert_eq!(state.life == Life::Deleted, !self.tasks.borrow().contains_key(key));
        }
        assert_eq!(*self.dues.borrow(), wanted);
        let states = self.states.borrow();
        let index_terms = states
            .iter()
            .flat_map(|(key, state)| index_terms_of(state).map(|index_term| (*key, index_term)));
        assert_eq!(
            *self.index_terms.borrow(),
            index_terms.collect(),
            "the index terms are those of the states"
        );
        let pages = states.iter().flat_map(|(key, state)| {
            let numbers = state.pages.first..state.pages.end;
            numbers.map(|number| (*key, number))
        });
        assert!(
            pages.eq(self.pages.borrow().keys().copied()),
            "the pages are those that the states name"
        );
        let rows = self.states.borrow();
        let parts = rows
            .iter()
            .map(|(key, state)| digest_of_row(*key, &stored::encode_state(state)));
        let scanned = parts.fold(0, u64::wrapping_add);
        assert_eq!(
            self.group.borrow().digest,
            scanned,
            "the digest is that of a scan (I17)"
        );
        let pending = self
            .states
            .borrow()
            .values()
            .filter(|state| state.life == Life::Pending)
            .count();
        assert_eq!(self.group.borrow().pending, pending as u64);
    }
}

fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn key(id: &str) -> TaskKey {
    TaskId::parse(id).expect("valid").key()
}

fn encoded(id: &str, url: &str) -> Vec<u8> {
    stored::encode_task(&task(id, once(100, url)))
}

fn create(id: &str, due_ms: u64) -> Op<'static> {
    Op::Create(Create {
        key: key(id),
        task: encoded(id, "http://x/").into(),
        due_ms,
        target: TARGET,
        stamp: None,
    })
}

fn delete(id: &str, revision: u32, at_ms: u64, expire_ms: u64) -> Op<'static> {
    Op::Delete(Delete {
        key: key(id),
        revision,
        passed: None,
        at_ms,
        expire_ms,
    })
}

fn stamp(request: u128, at_ms: u64) -> Stamp {
    Stamp { request, at_ms }
}

/// Replaces the revision before `revision` by a task with this URL.
fn replace(id: &str, url: &str, due_ms: u64, revision: u32) -> Op<'static> {
    let mut task = task(id, once(100, url));
    task.revision = revision;
    Op::Replace(Replace {
        key: key(id),
        task: stored::encode_task(&task).into(),
        revision,
        due_ms,
        target: OTHER_TARGET,
        passed: None,
        stamp: stamp(u128::from(revision), 60),
        seen: None,
    })
}

/// The fire of the first revision at 100.
fn first(id: &str, generation: u64) -> FireRef {
    at(id, generation, 100, None)
}

/// The fire at `due_ms`, the next due, and the one after it.
fn at(id: &str, generation: u64, due_ms: u64, next_due_ms: Option<u64>) -> FireRef {
    FireRef {
        key: key(id),
        generation,
        revision: 1,
        fire: FireKey::scheduled(due_ms),
        expected_ms: due_ms,
        skipped: Skipped::default(),
        next_due_ms,
    }
}

fn claim(of: FireRef, attempt: u16) -> Op<'static> {
    Op::Claim(Claim {
        of,
        attempt,
        at_ms: 101,
    })
}

fn settled(of: FireRef, attempt: u16, result: AttemptResult) -> RecordAttempt {
    RecordAttempt {
        took_ms: None,
        of,
        attempt,
        result,
        reason: Reason::Http(200),
        is_sent: true,
        at_ms: 101,
        expire_ms: 1_000,
    }
}

fn settle(of: FireRef, attempt: u16, result: AttemptResult) -> Op<'static> {
    Op::RecordAttempt(settled(of, attempt, result))
}

fn led_with_task() -> Model {
    let model = Model::default();
    assert_eq!(model.one(Op::Lead { node: 1 }), Reply::Generation(1));
    assert_eq!(model.one(create("a", 100)), Reply::Done);
    model
}

fn expire(id: &str, at_ms: u64) -> Op<'static> {
    Op::Expire { key: key(id), at_ms }
}

#[test]
fn a_one_shot_is_delivered_kept_and_expires() {
    let model = led_with_task();
    let delivered = settle(first("a", 1), 1, AttemptResult::Delivered);
    assert_eq!(model.one(delivered), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.delivered, state.life, state.expire_ms),
        (1, Life::Finished, Some(1_000))
    );
    let late = settle(first("a", 1), 1, AttemptResult::Failed);
    assert_eq!(model.one(late), Reply::Repeat);
    assert_eq!(model.state_of("a").counts.delivered, 1, "the first final outcome wins");
    assert_eq!(model.one(expire("a", 999)), Reply::Changed);
    assert_eq!(model.one(expire("a", 1_000)), Reply::Done);
    model.check();
    assert!(model.states.borrow().is_empty() && model.tasks.borrow().is_empty());
}

#[test]
fn the_labels_follow_the_definition() {
    let labelled = |revision| {
        let mut task = task("l", once(100, "http://x/"));
        task.revision = revision;
        task.definition.labels = vec![("team".to_owned(), format!("{revision}"))];
        stored::encode_task(&task)
    };
    let model = led_with_task();
    assert_eq!(model.state_of("a").definition_summary.labels, [0_u64; 0]);
    let Op::Create(plain) = create("l", 100) else {
        unreachable!()
    };
    model.one(Op::Create(Create {
        task: labelled(1).into(),
        ..plain
    }));
    assert_eq!(model.state_of("l").definition_summary.labels, [label("team", "1")]);
    let Op::Replace(plain) = replace("l", "http://x/", 100, 2) else {
        unreachable!()
    };
    model.one(Op::Replace(Replace {
        task: labelled(2).into(),
        ..plain
    }));
    assert_eq!(model.state_of("l").definition_summary.labels, [label("team", "2")]);
    model.check();
}

#[test]
fn a_create_does_not_replace_a_task() {
    let model = led_with_task();
    assert_eq!(model.one(create("a", 100)), Reply::Changed);
    assert_eq!(
        model.apply(&[create("b", 5), create("b", 5)]).0,
        [Reply::Done, Reply::Changed],
        "in one batch too"
    );
    model.check();
}

#[test]
fn a_deleted_id_stays_taken_until_it_expires() {
    let model = led_with_task();
    let (replies, changes) = model.apply(&[delete("a", 1, 50, 500)]);
    assert_eq!(replies, [Reply::Done]);
    assert_eq!(changes.cancelled, [key("a")]);
    assert_eq!(model.state_of("a").counts.cancelled, 1);
    assert_eq!(model.one(create("a", 100)), Reply::Changed);
    assert_eq!(model.one(delete("a", 1, 50, 500)), Reply::Changed);
    let late = settle(first("a", 1), 1, AttemptResult::Delivered);
    assert_eq!(model.one(late), Reply::Repeat);
    assert_eq!(model.one(delete("b", 1, 50, 500)), Reply::Changed);
    assert_eq!(model.one(expire("a", 500)), Reply::Done);
    assert_eq!(model.one(create("a", 100)), Reply::Done);
    model.check();
}

#[test]
fn an_older_generation_is_refused() {
    let model = led_with_task();
    model.one(Op::Lead { node: 2 });
    let old = settle(first("a", 1), 1, AttemptResult::Delivered);
    assert_eq!(model.one(old), Reply::Stale);
    assert_eq!(model.state_of("a").counts.delivered, 0);
}

#[test]
fn a_retry_waits_in_the_index_beside_the_next_due() {
    let model = led_with_task();
    let of = at("a", 1, 100, Some(200));
    assert_eq!(
        model.one(settle(of, 1, AttemptResult::Retry { at_ms: 150 })),
        Reply::Done
    );
    let due: Vec<_> = model
        .dues
        .borrow()
        .iter()
        .map(|((at, _), entry)| (*at, entry.kind))
        .collect();
    assert_eq!(due, [(150, TimerKind::Retry), (200, TimerKind::Fire)]);
    let old = settle(of, 1, AttemptResult::Delivered);
    assert_eq!(model.one(old), Reply::Repeat, "a late report");
    assert_eq!(model.one(settle(of, 2, AttemptResult::Delivered)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.delivered, state.next_due_ms, state.life),
        (1, Some(200), Life::Pending)
    );
    assert_eq!(state.outcomes[0].attempts, 2);
    model.check();
}

#[test]
fn missed_dues_are_recorded_as_skipped() {
    let model = led_with_task();
    let late = FireRef {
        fire: FireKey::scheduled(400),
        skipped: Skipped {
            misfires: 2,
            overlaps: 1,
            overlaps_from_ms: 300,
        },
        next_due_ms: Some(500),
        ..first("a", 1)
    };
    let (replies, changes) = model.apply(&[settle(late, 1, AttemptResult::Delivered)]);
    assert_eq!(replies, [Reply::Done]);
    assert_eq!((changes.tally.skipped_misfire, changes.tally.skipped_overlap), (2, 1));
    let state = model.state_of("a");
    assert_eq!(
        (
            state.counts.skipped,
            state.counts.delivered,
            state.dues_past,
            state.next_due_ms
        ),
        (3, 1, 4, Some(500))
    );
    let ended = state.outcomes.iter().map(|o| (o.fire.due_ms, o.count, o.reason));
    assert_eq!(
        ended.collect::<Vec<_>>(),
        [
            (100, 2, Reason::Misfire),
            (300, 1, Reason::Overlap),
            (400, 1, Reason::Http(200))
        ]
    );
    model.check();
}

#[test]
fn stop_ends_the_task_and_cancels_its_open_fires() {
    let model = led_with_task();
    model.one(settle(
        at("a", 1, 100, Some(200)),
        1,
        AttemptResult::Retry { at_ms: 300 },
    ));
    let stop = settle(at("a", 1, 200, Some(300)), 1, AttemptResult::Stop);
    assert_eq!(model.one(stop), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.failed, state.counts.cancelled, state.life),
        (1, 2, Life::Finished)
    );
    model.check();
}

#[test]
fn a_replacement_cancels_the_fires_of_the_old_revision() {
    let model = led_with_task();
    model.one(settle(
        at("a", 1, 100, Some(200)),
        1,
        AttemptResult::Retry { at_ms: 300 },
    ));
    let (replies, changes) = model.apply(&[replace("a", "http://y/", 300, 2)]);
    assert_eq!(
        (&replies[..], &changes.cancelled[..]),
        (&[Reply::Done][..], &[key("a")][..])
    );
    let due = changes
        .dues
        .iter()
        .find(|due| due.at_ms == 300)
        .expect("reported again");
    let entry = |kind, target| Some(DueEntry { kind, target });
    assert_eq!(
        due.before,
        entry(TimerKind::Retry, TARGET),
        "the window must drop the fire that it took"
    );
    assert_eq!(due.after, entry(TimerKind::Fire, OTHER_TARGET));
    let state = model.state_of("a");
    assert_eq!(
        (
            state.revision,
            state.counts.cancelled,
            state.dues_past,
            state.next_due_ms
        ),
        (2, 2, 2, Some(300))
    );
    assert_eq!(model.tasks.borrow()[&key("a")].definition.callback.url, "http://y/");
    let old = settle(first("a", 1), 2, AttemptResult::Delivered);
    assert_eq!(model.one(old), Reply::Repeat, "a report for the old revision");
    model.check();
}

#[test]
fn a_replacement_is_done_once_and_only_for_its_revision() {
    let model = led_with_task();
    assert_eq!(model.one(replace("a", "http://y/", 300, 3)), Reply::Changed);
    assert_eq!(model.one(replace("a", "http://y/", 300, 1)), Reply::Changed);
    let (one, other) = (replace("a", "http://y/", 300, 2), replace("a", "http://z/", 300, 2));
    assert_eq!(
        model.apply(&[one.clone(), other]).0,
        [Reply::Done, Reply::Changed],
        "in one batch too"
    );
    assert_eq!(model.one(replace("a", "http://z/", 300, 3)), Reply::Done);
    assert_eq!(model.one(one), Reply::Changed, "a late repetition");
    assert_eq!(model.one(replace("b", "http://z/", 300, 2)), Reply::Changed);
    assert_eq!(model.one(delete("a", 3, 50, 500)), Reply::Done);
    assert_eq!(model.one(replace("a", "http://y/", 300, 4)), Reply::Changed);
    model.check();
}

#[test]
fn a_replacement_restarts_a_finished_task() {
    let model = led_with_task();
    model.one(settle(first("a", 1), 1, AttemptResult::Delivered));
    assert_eq!(model.one(replace("a", "http://y/", 700, 2)), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.life, state.expire_ms, state.counts.delivered),
        (Life::Pending, None, 1)
    );
    model.check();
}

#[test]
fn a_claimed_fire_belongs_to_one_leadership_and_has_one_report() {
    let model = led_with_task();
    assert_eq!(model.one(claim(first("a", 0), 1)), Reply::Stale);
    assert_eq!(model.one(claim(first("a", 1), 1)), Reply::Done);
    model.check();
    assert_eq!(
        model.one(claim(first("a", 1), 1)),
        Reply::Existed,
        "the same claim again"
    );
    let entries: Vec<_> = model
        .dues
        .borrow()
        .iter()
        .map(|((at, _), entry)| (*at, entry.kind))
        .collect();
    assert_eq!(entries, [(101, TimerKind::Retry)], "the next leader must end it");
    model.one(Op::Lead { node: 2 });
    assert_eq!(
        model.one(claim(first("a", 2), 1)),
        Reply::Repeat,
        "another leadership has claimed it"
    );
    let late = settled(first("a", 1), 1, AttemptResult::Delivered);
    assert_eq!(model.one(Op::RecordAttempt(late.clone())), Reply::Stale);
    let unknown = Op::RecordAttempt(RecordAttempt {
        took_ms: None,
        result: AttemptResult::Unknown,
        reason: Reason::Unknown,
        of: first("a", 2),
        ..late
    });
    assert_eq!(model.one(unknown.clone()), Reply::Done);
    assert_eq!(model.one(unknown), Reply::Repeat);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.skipped, state.life, state.live.len()),
        (1, Life::Finished, 0)
    );
    assert_eq!(
        (state.outcomes[0].verdict, state.outcomes[0].reason),
        (Verdict::Skipped, Reason::Unknown)
    );
    model.check();
}

#[test]
fn a_delete_ends_a_claimed_fire() {
    let model = led_with_task();
    model.one(claim(at("a", 1, 100, Some(200)), 1));
    model.one(delete("a", 1, 150, 500));
    assert_eq!(model.state_of("a").counts.cancelled, 2);
    model.check();
}

#[test]
fn the_digest_follows_every_change() {
    let (one, two) = (led_with_task(), led_with_task());
    assert_eq!(one.group.borrow().digest, two.group.borrow().digest);
    one.one(delete("a", 1, 1, 9));
    two.one(delete("a", 1, 2, 9));
    assert_ne!(one.group.borrow().digest, two.group.borrow().digest);
}
