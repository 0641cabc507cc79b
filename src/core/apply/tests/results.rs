//! The calls that tell a client of outcomes (`on_result`).

use super::*;
use crate::target::target_of;
use crate::task::OnResult;
use xcron_types::limits::RESULTS_MAX;

const TOLD_AT: &str = "http://told/";

/// A task that wants to be told of these outcomes, with its first attempt at 100.
fn telling(verdicts: &[Verdict]) -> Model {
    let model = Model::default();
    model.one(Op::Lead { node: 1 });
    let mut definition = once(100, "http://h/");
    definition.callback.on_result = Some(OnResult {
        url: TOLD_AT.to_owned(),
        when: verdicts.iter().copied().collect(),
    });
    let create = Create {
        key: key("a"),
        task: stored::encode_task(&task("a", definition)).into(),
        due_ms: 100,
        target: TARGET,
        stamp: None,
    };
    model.one(Op::Create(create));
    model
}

/// Reports the first attempt of this fire.
fn end(model: &Model, fire: FireKey, result: AttemptResult) {
    let of = FireRef {
        fire,
        ..at("a", 1, fire.due_ms, None)
    };
    assert_eq!(model.one(settle(of, 1, result)), Reply::Done);
}

fn results(state: &TaskState) -> Vec<FireKey> {
    let fires = state.live.iter().map(|live| live.fire);
    fires.filter(|fire| fire.trigger == Trigger::Result).collect()
}

#[test]
fn an_outcome_is_told_by_a_fire_of_its_own_with_its_own_target() {
    let model = telling(&[Verdict::Delivered]);
    end(&model, FireKey::scheduled(100), AttemptResult::Delivered);
    let state = model.state_of("a");
    let [told] = results(&state)[..] else {
        panic!("{state:?}");
    };
    assert_eq!(state.results, [(told.number, state.outcomes[0])]);
    assert_eq!((state.life, state.counts.delivered), (Life::Pending, 1));
    let entries: Vec<_> = timers_of(&state).into_values().collect();
    let expected = DueEntry {
        kind: TimerKind::Result,
        target: target_of(TOLD_AT),
    };
    assert_eq!(entries, [expected]);
    model.check();
    end(&model, told, AttemptResult::Delivered);
    let state = model.state_of("a");
    assert_eq!(
        (state.life, state.counts.delivered),
        (Life::Finished, 1),
        "it is no due time"
    );
    assert_eq!((state.results.len(), state.outcomes.len()), (0, 2));
    model.check();
}

#[test]
fn only_the_wanted_outcomes_are_told_and_a_failed_call_is_no_failed_fire() {
    let model = telling(&[Verdict::Failed]);
    end(&model, FireKey::scheduled(100), AttemptResult::Delivered);
    assert_eq!(model.state_of("a").life, Life::Finished);
    let model = telling(&[Verdict::Failed]);
    // The target ends the task; the client is told of it all the same.
    end(&model, FireKey::scheduled(100), AttemptResult::Stop);
    let told = results(&model.state_of("a"))[0];
    end(&model, told, AttemptResult::Failed);
    let state = model.state_of("a");
    assert_eq!((state.life, state.failures.recent().len()), (Life::Finished, 1));
    model.check();
}

#[test]
fn a_client_that_is_not_reached_delays_nothing_and_the_calls_that_wait_are_bounded() {
    let model = telling(&[Verdict::Skipped]);
    for n in 0..2 * RESULTS_MAX as u64 {
        model.one(Op::Run(Run {
            key: key("a"),
            revision: 1,
            stamp: Stamp {
                request: 1 + u128::from(n),
                at_ms: 50,
            },
        }));
        let queued = model.state_of("a").live;
        let manual = queued.iter().find(|live| live.fire.trigger == Trigger::Manual);
        let manual = manual.expect("just queued").fire;
        end(&model, manual, AttemptResult::Skipped);
    }
    let state = model.state_of("a");
    assert_eq!((results(&state).len(), state.waiting()), (RESULTS_MAX, 0));
    model.check();
    model.one(Op::Delete(Delete {
        key: key("a"),
        revision: 1,
        at_ms: 60,
        expire_ms: 99,
        passed: None,
    }));
    let state = model.state_of("a");
    assert_eq!((state.live.len(), state.results.len()), (0, 0));
    model.check();
}
