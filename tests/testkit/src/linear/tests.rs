//! The checker is checked: histories whose verdict is known, agreement with a slow and obvious checker, and random
//! good histories that are broken on purpose.

mod long {
    mod at_random;
}

use super::api::State;
use super::{
    Call, Content, DELETED, Dues, Histories, NOT_FOUND, OPERATIONS_MAX, OUTDATED, Operation, Outcome, PAST, Revision,
    TAKEN, Task,
};

const ABSENT: Outcome = Outcome::Refused(NOT_FOUND);
const CONFLICT: Outcome = Outcome::Refused(TAKEN);
const DONE: Outcome = Outcome::Done;
const OPEN: Outcome = Outcome::Unknown;

/// The judgement where no due is near, in words.
fn check(history: &[Operation]) -> Result<(), String> {
    super::check(history, Dues::Far).map_err(|unexplained| unexplained.tell(|place| history[place]))
}

fn op(from: u64, to: u64, call: Call, outcome: Outcome) -> Operation {
    Operation {
        client: from,
        call,
        outcome,
        from,
        to,
    }
}

fn create(from: u64, to: u64, content: Content, outcome: Outcome) -> Operation {
    op(from, to, Call::Create(content), outcome)
}

fn delete(from: u64, to: u64, outcome: Outcome) -> Operation {
    op(from, to, Call::Delete, outcome)
}

fn query(from: u64, to: u64, outcome: Outcome) -> Operation {
    op(from, to, Call::Query, outcome)
}

fn update(from: u64, to: u64, content: Content, replaces: Option<Revision>, outcome: Outcome) -> Operation {
    op(from, to, Call::Update(content, replaces), outcome)
}

fn seen(from: u64, to: u64, content: Content, revision: Revision) -> Operation {
    op(from, to, Call::Show, Outcome::Seen(task(content, revision)))
}

fn task(content: Content, revision: Revision) -> Task {
    Task {
        revision,
        ..Task::new(content)
    }
}

fn shown(from: u64, to: u64, content: Content) -> Operation {
    query(from, to, Outcome::Shown(content))
}

#[test]
fn the_model_is_the_api_s() {
    let (absent, present, deleted) = (State::Absent, State::Present(task(1, 4)), State::Deleted(4));
    let paused = State::Present(Task {
        is_paused: true,
        ..task(1, 4)
    });
    let touched = State::Present(Task { later: 3, ..task(1, 4) });
    for (state, call, outcome, next) in [
        (absent, Call::Create(1), DONE, State::Present(task(1, 1))),
        (absent, Call::Update(1, None), DONE, State::Present(task(1, 1))),
        (absent, Call::Update(1, Some(1)), ABSENT, absent),
        (absent, Call::Show, ABSENT, absent),
        (present, Call::Update(1, None), DONE, present),
        (present, Call::Update(2, None), DONE, State::Present(task(2, 5))),
        (present, Call::Update(1, Some(3)), DONE, present),
        (present, Call::Update(2, Some(3)), Outcome::Refused(OUTDATED), present),
        (present, Call::Update(1, Some(4)), DONE, State::Present(task(1, 5))),
        (present, Call::Update(2, Some(4)), DONE, State::Present(task(2, 5))),
        (present, Call::Update(1, Some(5)), Outcome::Refused(OUTDATED), present),
        (present, Call::Show, Outcome::Seen(task(1, 4)), present),
        (present, Call::Patch(1, None), DONE, present),
        (present, Call::Patch(1, Some(3)), DONE, present),
        (present, Call::Patch(2, Some(3)), Outcome::Refused(OUTDATED), present),
        (present, Call::Patch(1, Some(4)), DONE, present),
        (present, Call::Patch(2, Some(4)), DONE, State::Present(task(2, 5))),
        (present, Call::Pause, DONE, paused),
        (present, Call::Resume, DONE, present),
        (present, Call::Touch(3), DONE, touched),
        (paused, Call::Resume, DONE, present),
        (touched, Call::Create(1), DONE, touched),
        (
            touched,
            Call::Patch(2, None),
            DONE,
            State::Present(Task { later: 3, ..task(2, 5) }),
        ),
        (
            touched,
            Call::Update(2, None),
            DONE,
            State::Present(Task { later: 3, ..task(2, 5) }),
        ),
        (absent, Call::Pause, ABSENT, absent),
        (deleted, Call::Patch(1, None), ABSENT, deleted),
        (deleted, Call::Touch(3), ABSENT, deleted),
        (deleted, Call::Update(1, None), Outcome::Refused(DELETED), deleted),
        (deleted, Call::Show, ABSENT, deleted),
        (deleted, Call::Revive(2), DONE, State::Present(task(2, 5))),
        (present, Call::Revive(1), DONE, present),
        (absent, Call::Revive(1), DONE, State::Present(task(1, 1))),
        (absent, Call::Delete, ABSENT, absent),
        (absent, Call::Query, ABSENT, absent),
        (present, Call::Create(1), DONE, present),
        (present, Call::Create(2), CONFLICT, present),
        (present, Call::Delete, DONE, deleted),
        (present, Call::Query, Outcome::Shown(1), present),
        (deleted, Call::Create(1), CONFLICT, deleted),
        (deleted, Call::Create(2), CONFLICT, deleted),
        (deleted, Call::Delete, DONE, deleted),
        (deleted, Call::Query, ABSENT, deleted),
    ] {
        assert_eq!(state.apply(call), (outcome, next), "{call:?} on {state:?}");
    }
}

#[test]
fn where_dues_pass_more_answers_are_right() {
    let (absent, present, deleted) = (State::Absent, State::Present(task(1, 4)), State::Deleted(4));
    let past = |state| Some((Outcome::Refused(PAST), state));
    for (state, call, late) in [
        (absent, Call::Create(1), past(absent)),
        (absent, Call::Update(1, None), past(absent)),
        (absent, Call::Update(1, Some(1)), None),
        (present, Call::Create(1), None),
        (present, Call::Create(2), past(present)),
        (present, Call::Update(1, None), Some((DONE, State::Present(task(1, 5))))),
        (present, Call::Update(1, Some(3)), None),
        (present, Call::Update(1, Some(4)), None),
        (present, Call::Update(2, None), past(present)),
        (present, Call::Update(2, Some(3)), past(present)),
        (present, Call::Query, None),
        (present, Call::Delete, None),
        (deleted, Call::Create(1), past(deleted)),
        (deleted, Call::Update(1, None), None),
        (deleted, Call::Revive(1), past(deleted)),
    ] {
        assert_eq!(state.apply_late(call), late, "{call:?} on {state:?}");
    }
}

type Named = (&'static str, Vec<Operation>);

#[track_caller]
fn explained(histories: impl IntoIterator<Item = Named>) {
    for (name, history) in histories {
        assert_eq!(check(&history), Ok(()), "{name}");
    }
}

#[track_caller]
fn not_explained(histories: impl IntoIterator<Item = Named>) {
    for (name, history) in histories {
        assert!(check(&history).is_err(), "{name}");
    }
}

#[test]
fn good_histories_are_explained() {
    explained([
        ("nothing", vec![]),
        (
            "one after the other",
            vec![
                query(0, 1, ABSENT),
                create(2, 3, 1, DONE),
                shown(4, 5, 1),
                delete(6, 7, DONE),
                query(8, 9, ABSENT),
                delete(10, 11, DONE),
                create(12, 13, 1, CONFLICT),
            ],
        ),
        (
            "a query beside a create may see either",
            vec![
                create(0, 9, 1, DONE),
                query(1, 2, ABSENT),
                shown(3, 4, 1),
                shown(5, 6, 1),
            ],
        ),
        (
            "of two creates at once one wins, in either order of their answers",
            vec![create(0, 5, 1, CONFLICT), create(1, 4, 2, DONE), shown(6, 7, 2)],
        ),
    ]);
}

#[test]
fn open_calls_take_effect_at_any_time_or_never() {
    explained([
        (
            "an unknown create took effect late",
            vec![create(0, 1, 1, OPEN), query(2, 3, ABSENT), shown(4, 5, 1)],
        ),
        (
            "an unknown create never took effect",
            vec![
                create(0, 1, 1, OPEN),
                query(2, 3, ABSENT),
                create(4, 5, 2, DONE),
                shown(6, 7, 2),
            ],
        ),
        (
            "an unknown delete took effect long after",
            vec![
                create(0, 1, 1, DONE),
                delete(2, 3, OPEN),
                shown(4, 5, 1),
                shown(6, 7, 1),
                query(8, 9, ABSENT),
            ],
        ),
        (
            "of two unknown creates the later one came first",
            vec![
                create(0, 1, 1, OPEN),
                create(2, 3, 2, OPEN),
                shown(4, 5, 2),
                shown(6, 7, 2),
            ],
        ),
        (
            "an unknown create and an unknown delete, both between two queries",
            vec![
                create(0, 1, 1, OPEN),
                delete(2, 3, OPEN),
                query(4, 5, ABSENT),
                create(6, 7, 2, CONFLICT),
                query(8, 9, ABSENT),
            ],
        ),
        (
            "an unknown query says nothing",
            vec![query(0, 1, OPEN), create(2, 3, 1, DONE)],
        ),
    ]);
}

#[test]
fn stale_and_lost_is_refused() {
    not_explained([
        ("a task that nobody made", vec![shown(0, 1, 1)]),
        ("a stale read", vec![create(0, 1, 1, DONE), query(2, 3, ABSENT)]),
        (
            "a stale read while the create is under way: it was seen already",
            vec![create(0, 9, 1, DONE), shown(1, 2, 1), query(3, 4, ABSENT)],
        ),
        (
            "a lost write: created, and then free for another",
            vec![create(0, 1, 1, DONE), create(2, 3, 2, DONE)],
        ),
        (
            "a lost write: nothing to delete",
            vec![create(0, 1, 1, DONE), delete(2, 3, ABSENT)],
        ),
    ]);
}

#[test]
fn updates_are_explained_or_not() {
    explained([
        (
            "an unknown update takes effect late",
            vec![
                create(0, 1, 1, DONE),
                update(2, 3, 2, None, OPEN),
                shown(4, 5, 1),
                seen(6, 7, 2, 2),
            ],
        ),
        (
            "of two of one revision one wins",
            vec![
                create(0, 1, 1, DONE),
                update(2, 9, 2, Some(1), Outcome::Refused(OUTDATED)),
                update(3, 8, 3, Some(1), DONE),
                seen(10, 11, 3, 2),
            ],
        ),
    ]);
    not_explained([
        (
            "a late try undoes what others did",
            vec![
                create(0, 1, 1, DONE),
                update(2, 9, 2, None, DONE),
                shown(3, 4, 2),
                update(5, 6, 3, None, DONE),
                shown(7, 8, 2),
            ],
        ),
        (
            "two replace one revision",
            vec![
                create(0, 1, 1, DONE),
                update(2, 9, 2, Some(1), DONE),
                update(2, 9, 3, Some(1), DONE),
            ],
        ),
        (
            "a stale read",
            vec![create(0, 1, 1, DONE), update(2, 3, 2, None, DONE), shown(4, 5, 1)],
        ),
        (
            "a revision too many",
            vec![create(0, 1, 1, DONE), update(2, 3, 2, None, DONE), seen(4, 5, 2, 3)],
        ),
        (
            "of a task that is gone",
            vec![create(0, 1, 1, DONE), delete(2, 3, DONE), update(4, 5, 2, None, DONE)],
        ),
    ]);
}

#[test]
fn resurrected_and_reordered_is_refused() {
    not_explained([
        (
            "resurrected in a query",
            vec![create(0, 1, 1, DONE), delete(2, 3, DONE), shown(4, 5, 1)],
        ),
        (
            "resurrected by a late repetition of its create",
            vec![create(0, 1, 1, DONE), delete(2, 3, DONE), create(4, 5, 1, DONE)],
        ),
        (
            "resurrected by an unknown create",
            vec![
                create(0, 1, 1, OPEN),
                create(2, 3, 1, DONE),
                delete(4, 5, DONE),
                query(6, 7, ABSENT),
                shown(8, 9, 1),
            ],
        ),
        (
            "reordered: seen before, not seen after",
            vec![
                create(0, 1, 1, OPEN),
                shown(2, 3, 1),
                query(4, 5, ABSENT),
                shown(6, 7, 1),
            ],
        ),
        (
            "reordered: the delete came before the create that it followed",
            vec![
                create(0, 1, 1, DONE),
                delete(2, 3, DONE),
                query(4, 5, Outcome::Shown(1)),
            ],
        ),
        (
            "two contents at once",
            vec![
                create(0, 9, 1, OPEN),
                create(1, 9, 2, OPEN),
                shown(10, 11, 1),
                shown(12, 13, 2),
            ],
        ),
        (
            "refused, and done all the same",
            vec![create(0, 1, 1, DONE), create(2, 3, 2, CONFLICT), shown(4, 5, 2)],
        ),
        (
            "deleted before it was there",
            vec![delete(0, 1, DONE), create(2, 3, 1, DONE)],
        ),
        (
            "an answer that no rule gives",
            vec![create(0, 1, 1, Outcome::Refused(1000))],
        ),
        (
            "an unknown delete cannot take effect before it is sent",
            vec![create(0, 1, 1, DONE), query(2, 3, ABSENT), delete(4, 5, OPEN)],
        ),
    ]);
}

#[test]
fn a_long_history_is_judged_to_its_end() {
    let looks = (1..).map(|at| shown(2 * at, 2 * at + 1, 1));
    let mut history = vec![create(0, 1, 1, DONE)];
    history.extend(looks.take(OPERATIONS_MAX - 1));
    assert_eq!(check(&history), Ok(()));
    history.last_mut().expect("a look").outcome = ABSENT;
    let complaint = check(&history).expect_err("the last look is stale");
    assert!(complaint.starts_with("511 of 512 answers"), "{complaint}");
}

#[test]
fn a_complaint_shows_the_history() {
    let complaint = check(&[create(0, 1, 7, DONE), query(2, 3, ABSENT)]).expect_err("a stale read");
    for part in [
        "1 of 2 answers",
        "+      0..1",
        "Create(7) -> Done",
        "Query -> Refused(1008)",
    ] {
        assert!(complaint.contains(part), "{part} in\n{complaint}");
    }
}

#[test]
fn histories_are_kept_apart_by_task() {
    let histories = Histories::default();
    for (task, call, outcome) in [
        ("a", Call::Create(1), DONE),
        ("b", Call::Query, ABSENT),
        ("a", Call::Query, Outcome::Shown(1)),
        ("b", Call::Create(2), OPEN),
    ] {
        let from = histories.begin();
        histories.end(task, 0, call, outcome, from);
    }
    assert_eq!(histories.tasks(), ["a", "b"]);
    assert_eq!(histories.counts(), (4, 1));
    assert_eq!(histories.violations(), Vec::<String>::new());
    let from = histories.begin();
    histories.end("b", 0, Call::Query, Outcome::Shown(1), from);
    let violations = histories.violations();
    assert!(
        violations.len() == 1 && violations[0].starts_with("b: "),
        "{violations:?}"
    );
}
