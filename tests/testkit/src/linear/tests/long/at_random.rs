//! The checker against a slow and obvious one, and histories that happened, whole and broken on purpose.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::linear::tests::*;

/// Tries every order of every choice of open calls: slow, and obviously right.
fn is_explained_by_some_order(history: &[Operation], dues: Dues) -> bool {
    fn extend(history: &[Operation], dues: Dues, order: &mut Vec<usize>) -> bool {
        let must = (0..history.len()).filter(|&place| history[place].outcome != OPEN);
        if must.clone().all(|place| order.contains(&place)) && is_valid(history, dues, order) {
            return true;
        }
        for place in 0..history.len() {
            if !order.contains(&place) {
                order.push(place);
                let found = extend(history, dues, order);
                order.pop();
                if found {
                    return true;
                }
            }
        }
        false
    }
    extend(history, dues, &mut Vec::new())
}

fn is_valid(history: &[Operation], dues: Dues, order: &[usize]) -> bool {
    let end = |place: usize| match history[place].outcome {
        OPEN => u64::MAX,
        _ => history[place].to,
    };
    let is_in_time =
        |(at, &place): (usize, &usize)| order[at + 1..].iter().all(|&later| end(later) > history[place].from);
    let mut states = vec![State::Absent];
    for operation in order.iter().map(|&place| history[place]) {
        let late = |state: &State| state.apply_late(operation.call).filter(|_| dues == Dues::Pass);
        let nexts = states
            .iter()
            .flat_map(|state| [Some(state.apply(operation.call)), late(state)])
            .flatten();
        let fits = |(outcome, _): &(Outcome, State)| operation.outcome == OPEN || operation.outcome == *outcome;
        states = nexts.filter(fits).map(|(_, next)| next).collect();
    }
    order.iter().enumerate().all(is_in_time) && !states.is_empty()
}

/// Calls at random with answers at random.
fn nonsense(random: &mut StdRng) -> Vec<Operation> {
    let mut times: Vec<u64> = (0..16).collect();
    let mut take = |random: &mut StdRng| times.swap_remove(random.random_range(0..times.len()));
    (0..random.random_range(1..=5))
        .map(|_| {
            let (a, b) = (take(random), take(random));
            let replaces = [None, Some(1), Some(2)][random.random_range(0..3)];
            let call = match random.random_range(0..9) {
                0 | 1 => Call::Create(random.random_range(1..=2)),
                7 => Call::Patch(random.random_range(1..=2), replaces),
                8 => Call::Pause,
                2 => Call::Delete,
                3 => Call::Update(random.random_range(1..=2), replaces),
                4 => Call::Show,
                _ => Call::Query,
            };
            let outcome = match (call, random.random_range(0..4)) {
                (_, 0) => OPEN,
                (Call::Create(_) | Call::Update(..) | Call::Patch(..) | Call::Pause | Call::Delete, 1 | 2) => DONE,
                (Call::Create(_), _) => CONFLICT,
                (Call::Query, 1 | 2) => Outcome::Shown(random.random_range(1..=2)),
                (Call::Show, 1 | 2) => Outcome::Seen(Task {
                    is_paused: random.random_range(0..4) == 0,
                    ..task(random.random_range(1..=2), random.random_range(1..=2))
                }),
                (Call::Update(_, Some(_)), _) => Outcome::Refused(OUTDATED),
                (Call::Update(_, None), _) => Outcome::Refused(DELETED),
                _ => ABSENT,
            };
            op(a.min(b), a.max(b), call, outcome)
        })
        .collect()
}

#[test]
fn it_agrees_with_the_slow_checker() {
    let mut random = StdRng::seed_from_u64(31);
    let mut counts = [0, 0];
    let mut only_late = 0;
    for _ in 0..6_000 {
        let mut history = nonsense(&mut random);
        let expected = is_explained_by_some_order(&history, Dues::Far);
        assert_eq!(check(&history).is_ok(), expected, "{history:?}");
        counts[usize::from(expected)] += 1;
        for operation in &mut history {
            if matches!(operation.call, Call::Create(_) | Call::Update(..)) && random.random_range(0..4) == 0 {
                operation.outcome = Outcome::Refused(PAST);
            }
        }
        let with_dues = is_explained_by_some_order(&history, Dues::Pass);
        assert_eq!(
            crate::linear::check(&history, Dues::Pass).is_ok(),
            with_dues,
            "{history:?}"
        );
        only_late += usize::from(with_dues && check(&history).is_err());
    }
    println!("bad, good: {counts:?}; good where dues pass alone: {only_late}");
    assert!(
        counts.iter().all(|&count| count > 500) && only_late > 200,
        "{counts:?}, {only_late}"
    );
}

/// A history that happened, with updates or without: each call has an instant between its ends at which the model answered it.
fn happened(random: &mut StdRng, has_updates: bool) -> Vec<Operation> {
    let (mut calls, mut instants) = (Vec::new(), Vec::new());
    for client in 0..random.random_range(2..=8) {
        let mut time = random.random_range(0..100);
        for _ in 0..random.random_range(1..=7) {
            let replaces = [None, Some(random.random_range(1..=4))][random.random_range(0..2)];
            let call = match random.random_range(0..if has_updates { 19 } else { 10 }) {
                0..4 => Call::Create(random.random_range(1..=3)),
                4 => Call::Delete,
                5..10 => Call::Query,
                10..13 => Call::Update(random.random_range(1..=3), replaces),
                13 => Call::Patch(random.random_range(1..=3), replaces),
                14 => Call::Pause,
                15 => Call::Resume,
                16 => Call::Touch(random.random_range(1..=3)),
                _ => Call::Show,
            };
            let is_open = random.random_range(0..6) == 0;
            let (from, instant) = (time, time + random.random_range(0..if is_open { 400 } else { 40 }));
            let to = instant + random.random_range(0..40);
            time = if is_open { from + 10 } else { to } + random.random_range(1..20);
            // An open call may never happen.
            if !is_open || random.random() {
                instants.push((instant, calls.len()));
            }
            // Ends before the beginnings of the same time, so that equal times count as at once.
            calls.push((client, call, is_open, from * 2, to * 2 + 1));
        }
    }
    instants.sort_unstable();
    let (mut state, mut outcomes) = (State::Absent, vec![OPEN; calls.len()]);
    for (_, place) in instants {
        let outcome;
        (outcome, state) = state.apply(calls[place].1);
        if !calls[place].2 {
            outcomes[place] = outcome;
        }
    }
    let operations = calls.into_iter().zip(outcomes);
    operations
        .map(|((client, call, _, from, to), outcome)| Operation {
            client,
            call,
            outcome,
            from,
            to,
        })
        .collect()
}

/// Changes one answer of a good history into one that no order explains; `None` if it has no place for that.
type Breakage = fn(&[Operation]) -> Option<(usize, Outcome)>;

/// The first operation that began after one like `first` was answered, and for which `then` holds.
fn after(
    history: &[Operation],
    first: impl Fn(&Operation) -> bool,
    then: impl Fn(&Operation, &Operation) -> bool,
) -> Option<(Operation, usize)> {
    history.iter().filter(|operation| first(operation)).find_map(|before| {
        let mut rest = history.iter().enumerate();
        let place = rest.find(|(_, later)| later.outcome != OPEN && later.from > before.to && then(before, later))?;
        Some((*before, place.0))
    })
}

fn is_acked_create(operation: &Operation) -> bool {
    matches!(operation.call, Call::Create(_)) && operation.outcome == DONE
}

fn is_acked_delete(operation: &Operation) -> bool {
    operation.call == Call::Delete && operation.outcome == DONE
}

const BREAKAGES: [(&str, Breakage); 6] = [
    ("invented", |history| {
        let place = history
            .iter()
            .position(|op| op.call == Call::Query && op.outcome != OPEN)?;
        Some((place, Outcome::Shown(99)))
    }),
    ("stale read", |history| {
        let deleted = history
            .iter()
            .filter(|op| op.call == Call::Delete)
            .map(|op| op.from)
            .min();
        let is_before_deletes = |query: &Operation| deleted.is_none_or(|from| query.to < from);
        let found = after(history, is_acked_create, |_, op| {
            op.call == Call::Query && is_before_deletes(op)
        })?;
        Some((found.1, ABSENT))
    }),
    ("lost write", |history| {
        let found = after(history, is_acked_create, |_, op| op.call == Call::Delete)?;
        Some((found.1, ABSENT))
    }),
    ("resurrected in a query", |history| {
        let created = history.iter().find(|op| is_acked_create(op))?;
        let Call::Create(content) = created.call else {
            return None;
        };
        let found = after(history, is_acked_delete, |_, op| op.call == Call::Query)?;
        Some((found.1, Outcome::Shown(content)))
    }),
    ("resurrected by a create", |history| {
        let is_create = |_: &Operation, op: &Operation| matches!(op.call, Call::Create(_));
        Some((after(history, is_acked_delete, is_create)?.1, DONE))
    }),
    ("two contents", |history| {
        let is_other = |first: &Operation, op: &Operation| matches!(op.call, Call::Create(_)) && op.call != first.call;
        Some((after(history, is_acked_create, is_other)?.1, DONE))
    }),
];

#[test]
fn a_good_history_is_explained_and_a_broken_one_is_not() {
    let mut random = StdRng::seed_from_u64(32);
    let mut broken = [0; BREAKAGES.len()];
    for _ in 0..3_000 {
        assert_eq!(check(&happened(&mut random, true)), Ok(()));
        let history = happened(&mut random, false);
        assert_eq!(check(&history), Ok(()));
        for (count, (name, breakage)) in broken.iter_mut().zip(BREAKAGES) {
            let Some((place, outcome)) = breakage(&history) else {
                continue;
            };
            let mut bad = history.clone();
            bad[place].outcome = outcome;
            assert!(check(&bad).is_err(), "{name} at {place} is not seen in {bad:?}");
            *count += 1;
        }
    }
    println!("broken: {broken:?}");
    assert!(broken.iter().all(|&count| count > 100), "{broken:?}");
}
